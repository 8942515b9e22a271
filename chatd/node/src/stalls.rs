//! Detects replicas that are asked to flush and cannot, because their shard commits nothing.
//!
//! A flush is a log entry, and a follower with a full WAL accepts none of the entries before it. If the
//! shard has no quorum without that follower, the flush that would free its WAL never commits. The WAL
//! writer is therefore told to rewrite the entries that these replicas need from the oldest file, without
//! the padding and flushed entries between them.
//!
//! Known limit: a rewrite frees nothing in a WAL that holds only such entries.

use std::collections::BTreeMap;

use chat_proto::ids::ShardId;

/// A shard that works commits a flush much sooner.
const STALLED_MS: u64 = 1_000;

/// For each shard, the commit index at the last flush request, and since when it has been unchanged.
#[derive(Debug, Default)]
pub(crate) struct Stalls(BTreeMap<ShardId, (u64, u64)>);

impl Stalls {
    /// Records a flush request, which the WAL writer repeats until it is met. Returns true if the shard is
    /// stalled.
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
