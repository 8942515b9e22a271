//! Finds replicas that are asked to flush and cannot, since their shard commits nothing.
//!
//! A flush is an entry. A follower whose log is full takes none of the entries before it; if the shard has no majority
//! without that follower, the flush that would free its log is never committed. So the log is told, and copies what these
//! replicas need of its oldest file to its end, without the padding and the flushed entries between.
//!
//! Known limit: that gains nothing in a log that holds nothing but such entries.

use std::collections::BTreeMap;

use chat_wire::ids::ShardId;

/// A shard that works commits a flush much sooner.
const STALLED_MS: u64 = 1_000;

/// By shard: what was committed when a flush was wanted last, and since when that is so.
#[derive(Debug, Default)]
pub(crate) struct Stalls(BTreeMap<ShardId, (u64, u64)>);

impl Stalls {
    /// The log wants a flush, as it does again and again until it has one. True if none is to be expected.
    pub(crate) fn flush_wanted(&mut self, now_ms: u64, shard: ShardId, committed: u64) -> bool {
        let (known, since_ms) = self.0.entry(shard).or_insert((committed, now_ms));
        if *known != committed {
            (*known, *since_ms) = (committed, now_ms);
        }
        now_ms >= *since_ms + STALLED_MS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_is_stalled_a_second_after_its_last_commit() {
        let mut stalls = Stalls::default();
        let wanted = [(5_000, 7), (5_999, 7), (6_000, 7), (6_001, 8), (7_001, 8)];
        let stalled = wanted.map(|(ms, committed)| stalls.flush_wanted(ms, ShardId(1), committed));
        assert_eq!(stalled, [false, false, true, false, true]);
    }
}
