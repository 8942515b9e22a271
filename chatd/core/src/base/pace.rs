//! Limits the rate at which a shard thread sends signals that can wait. When many sessions watch many
//! users, each change fans out widely, and would otherwise delay all other work.

use super::bucket::{Bucket, Rate};

/// A token bucket for one kind of signal, shared by all shards of a thread. It may be overdrawn.
#[derive(Debug)]
pub(crate) struct Pace {
    rate: Rate,
    /// The bucket, which is created full on first use.
    bucket: Option<Bucket>,
}

impl Pace {
    /// Creates a pace of `signals` per second, with a burst of the same size.
    pub(crate) const fn per_second(signals: u64) -> Self {
        Self {
            rate: Rate::per_second(signals, signals),
            bucket: None,
        }
    }

    /// Checks whether a signal may be sent.
    ///
    /// # Errors
    /// The time in ms until one may.
    pub(crate) fn passes(&mut self, now_ms: u64) -> Result<(), u32> {
        let rate = self.rate;
        let bucket = self
            .bucket
            .get_or_insert_with(|| Bucket::full(rate, now_ms));
        bucket.passes(rate, now_ms)
    }

    /// Whether more than half of the burst is left.
    pub(crate) fn refill_and_check_half_full(&mut self, now_ms: u64) -> bool {
        let half = i64::try_from(self.rate.burst / 2).unwrap_or(i64::MAX);
        self.bucket
            .as_mut()
            .is_none_or(|it| it.units(self.rate, now_ms) > half)
    }

    /// Charges signals that were sent.
    pub(crate) fn take(&mut self, now_ms: u64, signals: u64) {
        if let Some(bucket) = &mut self.bucket {
            bucket.take(self.rate, now_ms, signals);
        }
    }
}
