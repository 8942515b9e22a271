//! The batch of the next group commit, and the policies for WAL space: when to flush, when to rewrite
//! entries and when to report a full disk.
//!
//! There is one batch, called a round. It is written as a whole in arrival order, and nothing in it is
//! acknowledged before that. It never waits for the WAL budget, because workers propose only what fits. If
//! a full disk leaves no file even for the reserve, the round waits for one, and grows by at most what
//! workers may have in flight.

use bytes::Bytes;
use chat_proto::ids::ShardId;
use chatd_core::runtime::ENTRY_COST;
use logstore::{
    engine::{Append, Pin},
    flush::Flushed,
    replicas::ReplicaKey,
};

use crate::{message::Commit, wal_space::FreeWalSpace};

/// The records of one group commit, and the notifications to send when it is durable.
#[derive(Default)]
pub(crate) struct Round {
    /// What is written, in this order.
    pub appends: Vec<Append>,
    /// The Raft readies to report as durable, grouped by commit.
    pub persisted: Vec<Vec<(ShardId, u64)>>,
    /// The flushes to report as recorded.
    #[expect(clippy::vec_box, reason = "they go on as they came")]
    pub flushed: Vec<Box<Flushed>>,
    /// The worst sizes of its entries, as they were counted when they were proposed.
    pub counted_bytes: u64,
    /// Something in it lets files be reused.
    pub frees_wal_space: bool,
}

impl Round {
    /// Whether nobody waits for it.
    #[must_use]
    pub(crate) fn is_empty(&self) -> bool {
        self.appends.is_empty() && self.persisted.is_empty() && self.flushed.is_empty()
    }

    /// Adds what a worker wants durable.
    pub(crate) fn take_commit(&mut self, mut commit: Commit) {
        self.counted_bytes += commit.appends.iter().map(counted_bytes).sum::<u64>();
        self.appends.append(&mut commit.appends);
        self.persisted.push(commit.readies);
    }

    /// Adds what a flush wrote.
    pub(crate) fn take_flushed(&mut self, flushed: Box<Flushed>) {
        self.appends.push(Append::Segments {
            key: flushed.key,
            position: flushed.position,
            term: flushed.term,
            added: flushed.added(),
            removed: Vec::new(),
        });
        self.flushed.push(flushed);
    }

    /// Adds that entries up to a position are needed no more.
    pub(crate) fn take_compacted(&mut self, key: ReplicaKey, position: u64, term: u64) {
        self.appends.push(Append::CompactedTo {
            key,
            position,
            term,
        });
        self.frees_wal_space = true;
    }

    /// Adds a new replica. `next_replica` is the lowest number that the WAL has not given out.
    pub(crate) fn take_created(&mut self, shard: ShardId, name: Bytes, next_replica: u32) {
        let created = self.appends.iter().rev().find_map(|append| match append {
            Append::CreateReplica { key } => Some(key.replica + 1),
            _ => None,
        });
        let (shard, replica) = (shard.0, created.unwrap_or(next_replica));
        let key = ReplicaKey { shard, replica };
        self.appends.push(Append::CreateReplica { key });
        self.appends.push(Append::NameReplica { key, name });
    }

    /// Adds the end of a replica.
    pub(crate) fn take_retired(&mut self, key: ReplicaKey) {
        self.appends.push(Append::RetireReplica { key });
        self.frees_wal_space = true;
    }

    /// What it may take of the log at most, if that is known.
    pub(crate) fn worst_bytes(&self) -> Option<u64> {
        let block = ENTRY_COST.block;
        let others = self.appends.len() as u64 * block;
        let mut appends = self.appends.iter();
        let names_segments =
            appends.any(|it| matches!(it, Append::Segments { .. } | Append::Installed { .. }));
        (!names_segments).then_some(self.counted_bytes + others)
    }
}

/// The worst size of entries that go into the log together, as it was counted.
fn counted_bytes(append: &Append) -> u64 {
    match append {
        Append::Entries { entries, .. } => entries
            .iter()
            .map(|entry| ENTRY_COST.of(entry.payload.len()))
            .sum(),
        _ => 0,
    }
}

/// How many entries it writes.
#[must_use]
pub(crate) fn entries_in(append: &Append) -> usize {
    match append {
        Append::Entries { entries, .. } => entries.len(),
        _ => 0,
    }
}

/// How far a shard's oldest entry may lag behind the end of the WAL before the shard is flushed.
///
/// The limit is a third of the budget. Writes continue while the shards are flushed one after another, and
/// that leaves them more than half of the budget. When space is low, only the file being written may stay
/// pinned.
pub(crate) fn flush_behind(budget_bytes: u64, wal_space: FreeWalSpace, capacity_bytes: u64) -> u64 {
    if wal_space.budget_bytes < (capacity_bytes / 4).cast_signed() {
        0
    } else {
        budget_bytes / 3
    }
}

/// Whether the WAL should be rewritten. Replicas that are down or leaderless cannot flush, so their entries
/// are copied to the end of the WAL when they alone pin the oldest file and that file is due to be freed.
pub(crate) fn is_stuck(oldest: &[Pin], old: &[Pin], stuck: &[ReplicaKey]) -> bool {
    let kept_by_stuck = !oldest.is_empty() && oldest.iter().all(|pin| stuck.contains(&pin.key));
    kept_by_stuck && !old.is_empty()
}

/// Limits the bytes that WAL rewrites may write. If stuck replicas held nearly the whole WAL, rewriting
/// would never end. The allowance therefore starts at one WAL budget and grows only with other writes.
#[derive(Debug)]
pub(crate) struct CopyAllowance {
    left_bytes: u64,
    budget_bytes: u64,
}

impl CopyAllowance {
    /// One budget to begin with.
    #[must_use]
    pub(crate) const fn new(budget_bytes: u64) -> Self {
        Self {
            left_bytes: budget_bytes,
            budget_bytes,
        }
    }

    /// Others have written so much, or a copy has needed so much less than its file.
    pub(crate) fn written(&mut self, bytes: u64) {
        self.left_bytes = self.left_bytes.saturating_add(bytes).min(self.budget_bytes);
    }

    /// Whether a file of this size may be copied.
    pub(crate) fn take(&mut self, file_bytes: u64) -> bool {
        let left = self.left_bytes.checked_sub(file_bytes);
        self.left_bytes = left.unwrap_or(self.left_bytes);
        left.is_some()
    }
}

/// Whether writers are told that the disk is full. That is so if free space is below its threshold, if a
/// flush or the reserve has found no space, or if no file can be created and the existing ones are used up.
pub(crate) const fn is_disk_full(
    accepting: bool,
    waits: bool,
    no_file: bool,
    wal_space: FreeWalSpace,
    entry_bytes: u64,
) -> bool {
    !accepting || waits || (no_file && wal_space.ready_bytes < entry_bytes.cast_signed())
}

#[cfg(test)]
mod tests {
    use super::*;
    use logstore::log_index::{HardState, LogEntry};

    const A: ReplicaKey = ReplicaKey {
        shard: 1,
        replica: 1,
    };
    const B: ReplicaKey = ReplicaKey {
        shard: 2,
        replica: 2,
    };

    fn wal_space(ready_bytes: i64, budget_bytes: i64) -> FreeWalSpace {
        FreeWalSpace {
            ready_bytes,
            budget_bytes,
        }
    }

    fn entry(position: u64, bytes: usize) -> LogEntry {
        LogEntry {
            position,
            term: 1,
            kind: 0,
            payload: vec![0; bytes].into(),
        }
    }

    #[test]
    fn a_round_keeps_the_order_and_counts_its_entries_as_they_were_counted_when_proposed() {
        let mut round = Round::default();
        assert!(round.is_empty());
        for bytes in [0, 5_000, 100] {
            round.take_commit(Commit {
                appends: vec![
                    Append::Entries {
                        key: A,
                        entries: vec![entry(1, bytes)],
                    },
                    Append::HardState {
                        key: A,
                        state: HardState::default(),
                    },
                ],
                readies: vec![(ShardId(1), bytes as u64)],
            });
        }
        let told: Vec<_> = round.persisted.iter().map(|readies| readies[0].1).collect();
        assert_eq!(told, [0, 5_000, 100]);
        // What a leader begins with has no payload, and is not counted.
        assert_eq!(round.counted_bytes, (8192 + 4096) + 8192);
        assert_eq!(round.worst_bytes(), Some(5 * 4096 + 6 * 4096));
        assert!(!round.frees_wal_space);
        round.take_compacted(A, 7, 1);
        assert!(round.frees_wal_space && !round.is_empty());
        assert_eq!(round.appends.iter().map(entries_in).sum::<usize>(), 3);
    }

    #[test]
    fn shards_are_flushed_from_a_third_of_the_budget_on_and_all_of_them_when_little_is_left() {
        assert_eq!(flush_behind(900, wal_space(0, 500), 1_000), 300);
        assert_eq!(flush_behind(900, wal_space(0, 250), 1_000), 300);
        assert_eq!(flush_behind(900, wal_space(0, 249), 1_000), 0);
        assert_eq!(flush_behind(900, wal_space(0, -1), 1_000), 0);
    }

    #[test]
    fn entries_are_copied_when_nobody_who_could_be_flushed_keeps_the_oldest_file() {
        let pin = |key| Pin { key, position: 1 };
        let stuck = [A];
        assert!(is_stuck(&[pin(A)], &[pin(A), pin(B)], &stuck));
        assert!(!is_stuck(&[pin(A), pin(B)], &[pin(A)], &stuck), "B will be");
        assert!(!is_stuck(&[pin(B)], &[pin(B)], &stuck));
        assert!(
            !is_stuck(&[], &[pin(A)], &stuck),
            "it can be reused already"
        );
        assert!(!is_stuck(&[pin(A)], &[], &stuck), "it is not old");
    }

    #[test]
    fn copying_what_fills_the_log_ends() {
        let mut copies = CopyAllowance::new(100);
        assert!(copies.take(60) && !copies.take(60));
        copies.written(19);
        assert!(!copies.take(60));
        copies.written(1);
        assert!(copies.take(60));
        copies.written(1_000);
        assert!(copies.take(60) && !copies.take(60));
    }

    #[test]
    fn a_disk_is_full_by_its_thresholds_or_when_no_file_can_be_had() {
        let some = wal_space(10, 10);
        assert!(!is_disk_full(true, false, false, some, 10));
        assert!(is_disk_full(false, false, false, some, 10));
        assert!(is_disk_full(true, true, false, some, 10));
        assert!(
            !is_disk_full(true, false, true, some, 10),
            "not used up yet"
        );
        assert!(is_disk_full(true, false, true, some, 11));
        // A log without room is not a full disk.
        assert!(!is_disk_full(true, false, false, wal_space(0, 0), 10));
    }
}
