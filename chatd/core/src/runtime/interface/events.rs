//! The events that a host takes as input.

use std::collections::BTreeSet;

use chat_proto::ids::{NodeId, ShardId};

use crate::replication::replica::PeerMessage;
use crate::replication::store::Unreadable;
use crate::rpc::between_shards::ShardMessage;
use crate::rpc::request::{Request, ToShard};
use crate::runtime::dispatch::scan::Scanned;

/// An input to a host.
#[derive(Debug)]
pub enum ToHost {
    /// A request of a session.
    Session(ToShard),
    /// A message from a shard's leader.
    Shard(Box<ShardMessage>),
    /// A Raft message from another replica.
    Peer {
        /// The shard that sender and receiver are replicas of.
        shard: ShardId,
        /// The message, which may be lost, duplicated or reordered.
        message: Box<PeerMessage>,
    },
    /// A shard's Raft `Ready`s are durable up to and including this one.
    Persisted {
        /// The shard whose log was written.
        shard: ShardId,
        /// The number of the `Ready`, as in `Effect::Persist`.
        ready: u64,
    },
    /// The oldest frozen memtable cannot be written. The shard stops, because its log would grow
    /// without bound.
    CannotFlush {
        /// The shard whose memtable cannot be written.
        shard: ShardId,
        /// The reason, for the operator.
        reason: String,
    },
    /// The oldest frozen memtable is now in segments.
    Flushed {
        /// The shard whose memtable was written.
        shard: ShardId,
    },
    /// The output of a merge has replaced its inputs.
    Merged {
        /// The shard whose runs were merged.
        shard: ShardId,
    },
    /// A dry run has ended.
    DryRunEnded {
        /// The shard that has the run.
        shard: ShardId,
        /// The request from `Effect::DryRun`.
        request: crate::runtime::compaction::DryRun,
        /// Whether the run needs its rewrite.
        is_affected: bool,
    },
    /// The failure detector reports that a node is down.
    Gone {
        /// The node. The shards that it led need another leader.
        node: NodeId,
    },
    /// The sessions of a node are detached. They get nothing more until they attach again.
    Left {
        /// The node of the sessions.
        node: NodeId,
    },
    /// These shards have a new leader, or the link to their leader is new. That leader may have missed
    /// presence watches, outbox entries and marks.
    Moved {
        /// The shards, on any node.
        shards: BTreeSet<ShardId>,
    },
    /// The WAL's budget or the node's memory requires a flush of this shard.
    FlushWanted {
        /// The shard with the oldest entries, or with the most bytes in memory.
        shard: ShardId,
    },
    /// The read of an `Effect::Warm` has ended, whatever its result.
    Warmed {
        /// The shard whose rows were read.
        shard: ShardId,
        /// The ticket from `Effect::Warm`.
        ticket: u64,
    },
    /// The result of `Effect::Scan`.
    Scanned {
        /// The shard whose rows were scanned.
        shard: ShardId,
        /// The ticket from `Effect::Scan`.
        ticket: u64,
        /// What the scan has found.
        scanned: Result<Scanned, Unreadable>,
    },
    /// Whether the disk is full. While it is, writers get DISK_FULL.
    DiskFull(bool),
    /// Memory is short: the largest memtables are flushed.
    MemoryShort,
    /// Whether other nodes should lead if they can: this node is drained, has a wrong clock, or is
    /// partially partitioned.
    DeclinesLeadership(bool),
}

impl ToHost {
    /// The bytes of the messages and log entries in the event. Everything else in it is short.
    #[must_use]
    pub fn payload_bytes(&self) -> usize {
        match self {
            Self::Session(to) => match &to.request {
                Request::Send { body, .. }
                | Request::GroupOp { body, .. }
                | Request::Operation { body, .. }
                | Request::Report { body, .. }
                | Request::Import { body, .. } => body.len(),
                _ => 0,
            },
            Self::Shard(message) => message.payload.outbox_bytes(),
            Self::Peer { message, .. } => message.payloads().map(<[u8]>::len).sum(),
            _ => 0,
        }
    }
}
