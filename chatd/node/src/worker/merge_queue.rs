//! Tracks the merges that a worker's shards owe.

use std::collections::{BTreeMap, BTreeSet};

use chat_proto::ids::ShardId;
use chatd_core::runtime::compaction::{DryRun, Pending};
use logstore::merge::Merged;

use crate::message::Lane;

/// The bytes that a worker's shards have written to segments.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SegmentWrites {
    /// The size of the outputs of flushes.
    pub flushed_bytes: u64,
    /// The size of the outputs of merges.
    pub merged_bytes: u64,
    /// The number of merges.
    pub merges: u64,
}

/// What a replica stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StorageUse {
    /// The number of its segment files.
    pub segments: u64,
    /// Their size.
    pub bytes: u64,
    /// The bytes that planned and due merges still have to read.
    pub backlog_bytes: u64,
}

/// The most merges that a worker has under way in one lane. Each waits for the worker's queue twice, so
/// with only one, a busy worker would merge less, have more runs to read, and become still busier.
const MERGES_PER_LANE: usize = 16;
/// The most merges that a worker has under way.
pub const MERGES_IN_FLIGHT: usize = Lane::ALL.len() * MERGES_PER_LANE;

/// Where a merge is.
pub(super) enum Stage {
    /// The merger has the job, which reads so many bytes.
    Running(u64),
    /// The record is in the commit with this number.
    Committing(Box<Merged>, usize),
}

/// The merges that a worker's shards owe. A shard has at most one of each lane under way.
#[derive(Default)]
pub(super) struct Merges {
    pub(super) stages: BTreeMap<(ShardId, Lane), Stage>,
    /// Shards whose runs or plans have changed since `ready` was computed.
    pub(super) changed: BTreeSet<ShardId>,
    pub(super) ready: BTreeMap<ShardId, Pending>,
    /// The result of [`Layout::backlog_bytes`](chatd_core::runtime::compaction::Layout::backlog_bytes) from that time.
    pub(super) backlog_bytes: BTreeMap<ShardId, u64>,
    /// The same for [`Layout::trimmed_epoch`](chatd_core::runtime::compaction::Layout::trimmed_epoch).
    pub(super) trimmed_epochs: BTreeMap<ShardId, Option<u32>>,
    /// The dry runs that leaders have asked for, until they start.
    pub(super) dry_runs: BTreeMap<ShardId, DryRun>,
    /// Shards whose last merge failed, and when they are tried again.
    pub(super) retry_ms: BTreeMap<ShardId, u64>,
}

impl Merges {
    /// The runs or the plans of a shard have changed.
    pub(super) fn changed(&mut self, shard: ShardId) {
        self.ready.remove(&shard);
        self.changed.insert(shard);
    }

    /// Whether a lane takes another merge. The merger gets about a second of work in advance.
    pub(super) fn has_room(&self, lane: Lane, bytes_per_second: u64) -> bool {
        let stages = self.stages.iter().filter(|((_, it), _)| *it == lane);
        let bytes = |(_, stage): (_, &Stage)| match stage {
            Stage::Running(bytes) => *bytes,
            Stage::Committing(..) => 0,
        };
        stages.clone().count() < MERGES_PER_LANE
            && stages.map(bytes).sum::<u64>() < bytes_per_second
    }

    fn of(&self, shard: ShardId) -> impl Iterator<Item = &Stage> {
        let lanes = Lane::ALL.into_iter();
        lanes.filter_map(move |lane| self.stages.get(&(shard, lane)))
    }

    /// Whether the merger has a job of this shard.
    pub(super) fn is_running(&self, shard: ShardId) -> bool {
        self.of(shard).any(|it| matches!(it, Stage::Running(_)))
    }

    /// Whether the record of a shard's merge is on its way to the WAL. No snapshot or repair may replace
    /// that shard's runs meanwhile.
    pub(super) fn is_committing(&self, shard: ShardId) -> bool {
        self.of(shard).any(|it| matches!(it, Stage::Committing(..)))
    }

    /// The WAL drops the records of a shard whose log is corrupt, so the inputs must stay.
    pub(super) fn abandon(&mut self, shard: ShardId) {
        self.stages
            .retain(|(of, _), stage| *of != shard || matches!(stage, Stage::Running(_)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lane_takes_many_small_merges_but_only_one_that_outlasts_a_second() {
        let taken = |bytes| {
            let mut merges = Merges::default();
            merges
                .stages
                .insert((ShardId(0), Lane::Large), Stage::Running(u64::MAX));
            let mut shards = (0..).map(ShardId);
            while merges.has_room(Lane::Small, 1_000) {
                let shard = shards.next().unwrap();
                merges
                    .stages
                    .insert((shard, Lane::Small), Stage::Running(bytes));
            }
            merges.stages.len() - 1
        };
        assert_eq!([1, 300, 1_000].map(taken), [MERGES_PER_LANE, 4, 1]);
    }
}
