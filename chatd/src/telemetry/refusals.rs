//! Records why this node refuses clients, for the log and for `GET /v1/refusals`.
//!
//! A cause is logged when it first occurs and then at most once a minute. Causes are constants and
//! each keeps only its latest occurrence, so clients cannot make the log or the memory grow.

pub(crate) mod causes;

use std::{
    collections::BTreeMap,
    fmt::Display,
    net::IpAddr,
    sync::{Mutex, MutexGuard, PoisonError},
};

use chat_admin::RefusalReport;

use crate::base::clock;

const LOG_INTERVAL_MS: u64 = 60_000;
const MAX_DETAIL_BYTES: usize = 400;

/// One reason for which clients are refused.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Cause {
    /// A stable name in snake case, unique among causes.
    pub name: &'static str,
    /// The setting that governs the refusal, or an empty string.
    pub setting: &'static str,
    /// What an operator can do about it.
    pub advice: &'static str,
}

/// The refusals since the process started, by cause.
#[derive(Default)]
pub(crate) struct Refusals(Mutex<BTreeMap<&'static str, Entry>>);

struct Entry {
    cause: &'static Cause,
    count: u64,
    last_ms: u64,
    client: Option<IpAddr>,
    detail: String,
    /// The value of `count` at the last log line.
    logged_count: u64,
    next_log_ms: u64,
}

impl Refusals {
    /// Records one refusal. `detail` may quote a client, but never a token.
    pub(crate) fn record(
        &self,
        cause: &'static Cause,
        client: Option<IpAddr>,
        detail: impl Display,
    ) {
        let client = client.map(|ip| ip.to_canonical());
        let detail = printable(&detail.to_string());
        if let Some(count) = self.count(cause, client, &detail, clock::mono_ms()) {
            tracing::warn!(
                cause = cause.name,
                count,
                client = client.map(tracing::field::display),
                detail,
                setting = Some(cause.setting).filter(|setting| !setting.is_empty()),
                advice = cause.advice,
                "clients are refused"
            );
        }
    }

    /// Returns the number of refusals since the last log line if another line is due.
    fn count(
        &self,
        cause: &'static Cause,
        client: Option<IpAddr>,
        detail: &str,
        now_ms: u64,
    ) -> Option<u64> {
        let mut entries = self.entries();
        let entry = entries.entry(cause.name).or_insert_with(|| Entry {
            cause,
            count: 0,
            last_ms: 0,
            client: None,
            detail: String::new(),
            logged_count: 0,
            next_log_ms: 0,
        });
        entry.count += 1;
        entry.last_ms = now_ms;
        entry.client = client;
        detail.clone_into(&mut entry.detail);
        (now_ms >= entry.next_log_ms).then(|| {
            entry.next_log_ms = now_ms + LOG_INTERVAL_MS;
            entry.count - std::mem::replace(&mut entry.logged_count, entry.count)
        })
    }

    /// Every cause that has occurred, ordered by name.
    pub(crate) fn reports(&self) -> Vec<RefusalReport> {
        let now_ms = clock::mono_ms();
        let report = |entry: &Entry| RefusalReport {
            cause: entry.cause.name.into(),
            count: entry.count,
            last_ago_ms: now_ms.saturating_sub(entry.last_ms),
            client: entry.client.map(|ip| ip.to_string()),
            detail: entry.detail.clone(),
            setting: entry.cause.setting.into(),
            advice: entry.cause.advice.into(),
        };
        self.entries().values().map(report).collect()
    }

    fn entries(&self) -> MutexGuard<'_, BTreeMap<&'static str, Entry>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Shortens a text and escapes its control characters, so that a client cannot forge a log line.
fn printable(text: &str) -> String {
    let mut shown = String::new();
    for character in text.chars() {
        if shown.len() >= MAX_DETAIL_BYTES {
            shown.push('…');
            break;
        }
        if character.is_control() {
            shown.extend(character.escape_default());
        } else {
            shown.push(character);
        }
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::causes::*;
    use super::*;

    #[test]
    fn each_cause_is_logged_once_a_minute_with_the_number_since_its_last_line() {
        let refusals = Refusals::default();
        let count = |cause, now_ms| refusals.count(cause, None, "", now_ms);
        assert_eq!(count(&ORIGIN, 5), Some(1));
        assert_eq!(count(&ORIGIN, 6), None);
        assert_eq!(count(&DRAINING, 7), Some(1));
        assert_eq!(count(&ORIGIN, LOG_INTERVAL_MS + 4), None);
        assert_eq!(count(&ORIGIN, LOG_INTERVAL_MS + 5), Some(3));
        let counts: Vec<_> = refusals.reports().iter().map(|it| it.count).collect();
        assert_eq!(counts, [1, 4]);
    }

    #[test]
    fn a_detail_is_one_line_of_bounded_length() {
        assert_eq!(printable("a\nb\u{1b}"), "a\\nb\\u{1b}");
        assert!(printable(&"é".repeat(10_000)).len() < MAX_DETAIL_BYTES + 8);
    }
}
