//! The effects that a host's poll returns.

use chat_proto::ids::{NodeId, SessionId, ShardId};

use crate::replication::replica::{PeerMessage, ToPersist};
use crate::rpc::between_shards::ShardMessage;
use crate::rpc::session::ToSession;
use crate::runtime::dispatch::lookup::Lookup;
use crate::runtime::dispatch::scan::Scan;

/// An action that the caller of a host must carry out, in the order returned.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "most effects are the largest")]
pub enum Effect {
    /// Write and sync, then step `ToHost::Persisted`. The entries are readable in the
    /// store already. Those of one poll go into one write and one sync.
    Persist(ShardId, ToPersist),
    /// Hand this message to a session, or drop it if the session has ended.
    ToSession {
        /// The destination, which may have ended meanwhile.
        session: SessionId,
        /// The message. The session's mailbox is bounded by credits.
        message: ToSession,
    },
    /// Hand this message to the host that leads its destination shard. It may be lost.
    ToShard(Box<ShardMessage>),
    /// Hand this message to another replica of a shard. It may be lost.
    ToPeer {
        /// The node of the receiving replica.
        node: NodeId,
        /// The shard that sender and receiver are replicas of.
        shard: ShardId,
        /// The message, which that node's host takes as `ToHost::Peer`.
        message: Box<PeerMessage>,
    },
    /// This host has gained or lost the leadership of a shard.
    Led {
        /// The shard.
        shard: ShardId,
        /// The term of the leadership, or `None` if it has ended.
        term: Option<u64>,
    },
    /// A follower needs entries that the log no longer has, and so needs a snapshot. This is repeated
    /// until it has caught up.
    Behind {
        /// The shard, which this host leads.
        shard: ShardId,
        /// The node of the follower.
        node: NodeId,
    },
    /// Write the memtable that was frozen before this log index as segments, then step
    /// `ToHost::Flushed`.
    Flush {
        /// The shard whose memtable was frozen.
        shard: ShardId,
        /// The log index of the flush.
        position: u64,
    },
    /// The shard has reached its Split. Once [`Host::awaits_child`](crate::runtime::host::Host::awaits_child) says so, give
    /// its segments to the local replica of its child.
    Fork {
        /// The parent.
        shard: ShardId,
        /// The shard that takes the upper half of its keys.
        child: ShardId,
    },
    /// The shard's merge plans have changed. Execute those that are ready, and step
    /// `ToHost::Merged` after each.
    MergePlanned {
        /// The shard whose plans have changed.
        shard: ShardId,
    },
    /// Find out whether a run needs a rewrite, and step `ToHost::DryRunEnded`. The leader repeats its request
    /// whenever its runs change.
    DryRun {
        /// The shard that has the run.
        shard: ShardId,
        /// The run and the round.
        request: crate::runtime::compaction::DryRun,
    },
    /// Run this lookup on the segments on another thread, so that its data is cached, then step `ToHost::Warmed`. At
    /// most [`MAX_WARMING`](crate::runtime::reads::cold_reads::MAX_WARMING) such reads are in flight.
    Warm {
        /// The shard whose rows are not cached.
        shard: ShardId,
        /// The number of the read in this host.
        ticket: u64,
        /// The lookup to run on the segments.
        lookup: Box<Lookup>,
    },
    /// Run this scan on a background thread, then step `ToHost::Scanned`. It counts against `MAX_WARMING`.
    Scan {
        /// The shard whose rows are scanned.
        shard: ShardId,
        /// The number of the scan in this host.
        ticket: u64,
        /// The scan to run.
        scan: Box<Scan>,
    },
    /// The shard stops: its data cannot be read, or needs a newer version.
    Stop {
        /// The shard, which is no longer stepped.
        shard: ShardId,
        /// The reason, for the operator.
        reason: String,
    },
}
