//! Tracks the merges that a worker's shards owe.

use std::collections::{BTreeMap, BTreeSet};

use chat_proto::ids::ShardId;
use chatd_core::compaction::Pending;
use logstore::merge::Merged;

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

/// Where the current merge of a lane is.
#[derive(Default)]
pub(super) enum Stage {
    #[default]
    Idle,
    /// The merger has the job.
    Running,
    /// The record is in the commit with this number.
    Committing(Box<Merged>, usize),
}

/// The merges that a worker's shards owe. At most one of each lane is under way.
#[derive(Default)]
pub(super) struct Merges {
    pub(super) stages: [Stage; 2],
    /// Shards whose runs or plans have changed since `ready` was computed.
    pub(super) changed: BTreeSet<ShardId>,
    pub(super) ready: BTreeMap<ShardId, Pending>,
    /// The result of [`Layout::backlog_bytes`](chatd_core::compaction::Layout::backlog_bytes) from that time.
    pub(super) backlog_bytes: BTreeMap<ShardId, u64>,
    /// Shards whose last merge failed, and when they are tried again.
    pub(super) retry_ms: BTreeMap<ShardId, u64>,
}

impl Merges {
    /// The runs or the plans of a shard have changed.
    pub(super) fn changed(&mut self, shard: ShardId) {
        self.ready.remove(&shard);
        self.changed.insert(shard);
    }

    /// Whether the merger has a job of this worker.
    pub(super) fn is_running(&self) -> bool {
        self.stages.iter().any(|it| matches!(it, Stage::Running))
    }

    /// Whether the record of a shard's merge is on its way to the WAL. No snapshot or repair may replace
    /// that shard's runs meanwhile.
    pub(super) fn is_committing(&self, shard: ShardId) -> bool {
        self.stages.iter().any(|stage| stage.commits(shard))
    }

    /// The WAL drops the records of a shard whose log is corrupt, so the inputs must stay.
    pub(super) fn abandon(&mut self, shard: ShardId) {
        for stage in self.stages.iter_mut().filter(|it| it.commits(shard)) {
            *stage = Stage::Idle;
        }
    }
}

impl Stage {
    fn commits(&self, shard: ShardId) -> bool {
        matches!(self, Self::Committing(merged, _) if merged.key().shard == shard.0)
    }
}
