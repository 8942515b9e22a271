//! Limits the rate of a shard's log, so that a replica which receives snapshots can catch up.
//!
//! Entries are charged after they are proposed. While the bucket is overdrawn, requests are refused as
//! OVERLOADED, and deliveries from other shards wait in their outboxes.

use chat_proto::error::{Code, Refusal};

/// The burst, as the time in which the rate refills it.
const BURST_MS: u64 = 200;
/// An overdraft that would take longer to refill is forgiven.
const MAX_OVERDRAFT_MS: u64 = 5_000;

/// A leader's write throttle. It is off by default.
#[derive(Debug, Default)]
pub(crate) struct Throttle {
    pub(crate) bytes_per_second: Option<u64>,
    /// The time up to which the rate is spent, in microseconds.
    spent_until_us: u64,
}

impl Throttle {
    /// Charges entries that were appended to the log.
    pub(crate) fn charge(&mut self, now_ms: u64, bytes: impl FnOnce() -> usize) {
        if let Some(rate) = self.bytes_per_second {
            let cost_us = bytes() as u64 * 1_000_000 / rate.max(1);
            let since_us = now_ms.saturating_sub(BURST_MS) * 1_000;
            let until_us = self.spent_until_us.max(since_us) + cost_us;
            self.spent_until_us = until_us.min((now_ms + MAX_OVERDRAFT_MS) * 1_000);
        }
    }

    /// Whether a write may be queued now.
    pub(crate) const fn is_open(&self, now_ms: u64) -> bool {
        self.bytes_per_second.is_none() || self.spent_until_us <= now_ms * 1_000
    }

    /// The refusal of a request while the throttle is closed.
    pub(crate) fn refusal(&self, now_ms: u64) -> Refusal {
        let wait_ms = self.spent_until_us.div_ceil(1_000).saturating_sub(now_ms);
        let why = "writes to the shard are throttled while a replica catches up: try again";
        Refusal {
            retry_after_ms: u32::try_from(wait_ms.max(BURST_MS)).ok(),
            ..Refusal::new(Code::Overloaded, why)
        }
    }
}
