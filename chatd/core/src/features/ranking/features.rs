//! Turns the message times and counts of a conversation into the model's features.

use crate::rpc::service::ranking::Features;

pub(crate) const DAY_MS: u64 = 86_400_000;
pub(crate) const MONTH_MS: u64 = 30 * DAY_MS;

/// The messages of a conversation in one direction.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Activity {
    /// The age of the newest one.
    pub(crate) age_ms: Option<u64>,
    /// Their number within the last day.
    pub(crate) day: u64,
    /// Their number within the last 30 days.
    pub(crate) month: u64,
}

/// The features of the conversation at `position` in the order of recency.
///
/// Read marks are left out on purpose. A user opens a conversation before writing to it, so they would
/// reveal the answer in training and be useless when a page is ranked.
pub(crate) fn features(
    position: usize,
    is_group: bool,
    sent: Activity,
    received: Activity,
) -> Features {
    // The divisor brings ages and counts to about the range of the other features.
    let scaled = |value: f64| value.ln_1p() / 4.0;
    let age = |ms: u64| scaled(ms.min(MONTH_MS) as f64 / 60_000.0);
    let [sent_ms, received_ms] = [sent, received].map(|it| it.age_ms.unwrap_or(u64::MAX));
    [
        (position as f64).ln_1p(),
        age(sent_ms.min(received_ms)),
        age(sent_ms),
        age(received_ms),
        f64::from(received_ms < sent_ms),
        f64::from(sent.age_ms.is_none()),
        scaled(sent.day as f64),
        scaled(sent.month as f64),
        scaled(received.day as f64),
        scaled(received.month as f64),
        f64::from(is_group),
    ]
}
