//! An open-loop load of real clients, which reconnect and retry. It is the load of the fault tests, so
//! their checker verifies every message.

use std::{
    ops::RangeBounds,
    sync::atomic::{AtomicU32, Ordering::Relaxed},
    time::{Duration, Instant},
};

use anyhow::Result;
use chat_tests::chatter::{Chatter, Participants, Timing};
use chat_wire::ids::mix64;

use super::text::Text;
use crate::{node::Node, service::TEXT_BYTES};

const USERS: u32 = 128;

/// Each load has users of its own, whose inboxes are empty.
static LOADS: AtomicU32 = AtomicU32::new(0);

/// Starts `rate` sends a second between pairs of users on different nodes.
pub(crate) async fn begin(nodes: &[Node], rate: u32) -> Result<Chatter> {
    Chatter::begin_with(participants(nodes, rate)?).await
}

/// The users of [`begin`].
pub(crate) fn participants(nodes: &[Node], rate: u32) -> Result<Participants> {
    Ok(Participants {
        people: USERS,
        pace: Duration::from_secs(1) * USERS / rate,
        prefix: format!("load {}", LOADS.fetch_add(1, Relaxed)),
        is_open_loop: true,
        text: |number| {
            let mut text = format!("{number} {}", Text::Words.sample(mix64(number.into())));
            text.truncate(TEXT_BYTES);
            text
        },
        ..Participants::on(nodes)?
    })
}

/// A percentile of the timings that began in a range, in ms. It is not a number if there are none.
pub(crate) fn percentile_ms(
    timings: &[Timing],
    during: impl RangeBounds<Instant>,
    percent: usize,
) -> f64 {
    let within = timings.iter().filter(|(sent, _)| during.contains(sent));
    let mut sorted: Vec<_> = within.map(|(_, took)| *took).collect();
    sorted.sort_unstable();
    let at = (sorted.len() * percent / 100).min(sorted.len().saturating_sub(1));
    sorted.get(at).map_or(f64::NAN, |it| it.as_secs_f64() * 1e3)
}
