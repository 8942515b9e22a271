//! The messages between a node's state machines. The driver that carries them looks only at the recipient.

use std::sync::Arc;

use bytes::Bytes;
use chat_proto::ids::{NodeId, ShardId};
use chatd_core::replication::topology::Topology;
use chatd_core::rpc::peer::Segments;
use chatd_core::runtime::ToHost;
use chatd_core::runtime::compaction::DryRun;
use logstore::{
    engine::Append,
    flush::{FlushJob, Flushed},
    merge::{MergeJob, Merged},
    reads::ReadError,
    replicas::ReplicaKey,
    retire::Remains,
    shard::Retired,
    snapshot::{Arrived, LinkJob, Snapshot},
};

use crate::{
    preparer::Prepared,
    repair::{DiskDone, DiskJob},
    segments::{Copying, Writing, Written},
};

/// A message to a worker.
pub enum ToWorker {
    /// A message for the host, from a session, a shard or a background job.
    Host(ToHost),
    /// From the WAL writer: these Raft readies are durable.
    Persisted(Vec<(ShardId, u64)>),
    /// From the WAL writer: these segments are recorded in the WAL.
    Flushed(Box<Flushed>),
    /// By the flusher: the disk was full, try again.
    RetryFlush(ShardId),
    /// By the flusher: the flush cannot read an older segment.
    FlushBlocked(ShardId, Box<ReadError>),
    /// By the flusher: a job of the scrub or of a repair is done.
    Repair(ShardId, Box<DiskDone>),
    /// By another node's replica of this shard.
    Segments(NodeId, ShardId, Segments),
    /// By the flusher: a piece of what arrives for this shard is written.
    Written(ShardId, Written),
    /// By the merger: a merge of this shard has ended.
    Merge(ShardId, Lane, MergeOutcome),
    /// The node's cached topology, at start-up and after each change. It must be durable here.
    Topology(Arc<Topology>),
    /// From the WAL writer: the replica of a [`ToLog::Create`] is durable.
    Created(ReplicaKey),
    /// From the WAL writer: the retirement of this replica is durable.
    Retired(ReplicaKey),
    /// A step in handing a parent's segments to its child. The shard is the one on this worker.
    Fork(ShardId, Box<ForkStep>),
    /// The node is shutting down, so no new work may begin.
    Finish,
}

impl ToWorker {
    /// The bytes of its messages, log entries or piece of a segment.
    #[must_use]
    pub fn payload_bytes(&self) -> usize {
        match self {
            Self::Host(to) => to.payload_bytes(),
            Self::Segments(.., Segments::Piece { piece, .. }) => piece.len(),
            _ => 0,
        }
    }
}

/// The steps by which a child gets its parent's segments. The two may be on different workers.
pub enum ForkStep {
    /// To the child: the parent has flushed everything before its Split.
    Offered(Fork),
    /// To the child, from the flusher: the hard links are durable, or the disk was full.
    Linked(Option<Box<Arrived>>),
    /// To the parent: it may apply its Split to this epoch.
    Released(u32),
}

/// A parent's state before its Split.
pub struct Fork {
    pub(crate) parent: ShardId,
    pub(crate) epoch: u32,
    pub(crate) snapshot: Snapshot,
    /// Whether the parent leads here. The child then campaigns at once.
    pub(crate) leads: bool,
}

/// A message to the WAL writer.
pub enum ToLog {
    /// Make these durable, then say so.
    Commit(Commit),
    /// Records the segments that a flush wrote. The worker then receives [`ToWorker::Flushed`].
    Flushed(Box<Flushed>),
    /// A replica needs no entries up to here any more.
    Compacted {
        /// As the engine names it.
        key: ReplicaKey,
        /// Up to and with this position.
        position: u64,
        /// The term of the entry at that position.
        term: u64,
    },
    /// Records a new replica with this identity. The WAL writer numbers it, because numbers must rise in
    /// the order of the WAL.
    Create(ShardId, Bytes),
    /// Records the end of a replica. No record of it may follow.
    Retire(ReplicaKey),
    /// A replica is not stepped any more: it will not be flushed.
    Stuck(ReplicaKey),
    /// A replica that was stuck runs again.
    Resumed(ReplicaKey),
    /// This replica should be flushed, but its shard has no leader, or one that commits nothing.
    NoLeader(ReplicaKey),
    /// A flush has found the disk full, so ballast should be released.
    ReleaseBallast,
    /// Replaces all WAL files for this purge round, unless that has begun already.
    Purge(u64),
    /// A file was made, or not.
    Prepared(Prepared),
    /// Passes this on to the shard's worker, because workers have no reliable queues between them.
    Fork(ShardId, Box<ForkStep>),
    /// Sync and end.
    Stop,
}

/// The records that one pass of a worker needs to be durable. WAL space for its entries was reserved when
/// they were proposed.
#[derive(Default)]
pub struct Commit {
    /// What is written, in this order.
    pub appends: Vec<Append>,
    /// What is durable then, by shard: all of one worker.
    pub readies: Vec<(ShardId, u64)>,
}

/// A job for the flusher.
pub enum ToFlusher {
    /// A flush. A shard has one under way at most.
    Flush(Box<FlushJob>),
    /// A memtable to free, which takes longer than a worker should stop for.
    Free(Retired),
    /// Deletes the files of a retired replica that was down.
    Delete(Remains),
    /// A shard has committed its generation bump after a data loss.
    Renewed(ShardId),
    /// Read a piece of a segment for another node.
    Copy(Copying),
    /// Write a piece that has come from one.
    Write(Writing),
    /// Hard-links a parent's segments for this child.
    Link(ShardId, Box<LinkJob>),
    /// A job of the scrub or of a repair. A worker has one under way at most.
    Repair(Box<DiskJob>),
}

impl ToFlusher {
    /// Whether it belongs to a snapshot transfer. These jobs have their own queue, so that they delay no
    /// flush.
    #[must_use]
    pub const fn is_transfer(&self) -> bool {
        matches!(self, Self::Copy(_) | Self::Write(_) | Self::Link(..))
    }
}

/// One merge of each lane can run at a time, so that the flushes of all shards do not pile up behind a
/// merge that takes minutes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    /// Merges that take a few seconds at most.
    Small = 0,
    /// All other merges.
    Large = 1,
}

impl Lane {
    pub(crate) const ALL: [Self; 2] = [Self::Small, Self::Large];

    /// The lane of a merge that reads this many bytes at the node's pace.
    pub(crate) const fn of(bytes: u64, bytes_per_second: u64) -> Self {
        if bytes / 2 > bytes_per_second {
            Self::Large
        } else {
            Self::Small
        }
    }
}

/// A merge that a worker asks for. Each worker has at most [`MERGES_IN_FLIGHT`](crate::worker::MERGES_IN_FLIGHT).
pub struct Merge {
    pub(crate) lane: Lane,
    pub(crate) job: Job,
}

/// The work of the merger.
pub(crate) enum Job {
    Merge {
        job: Box<MergeJob>,
        /// Retention needs it, so it may use the space that is reserved for a full disk.
        frees_space: bool,
    },
    DryRun(ShardId, DryRun, Box<logstore::merge::DryRun>),
}

/// How a merge ended.
pub enum MergeOutcome {
    /// The output is durable, but the WAL does not name it yet.
    Written(Box<Merged>),
    /// A dry run has found whether its run needs the rewrite.
    DryRun(DryRun, bool),
    /// The disk has no space for the output.
    NoSpace,
    /// An input is corrupt.
    Unreadable(ReadError),
}
