//! The effects that a host's poll returns.

use chat_proto::ids::{NodeId, SessionId, ShardId};

use crate::{
    features::{lookup::Lookup, scan::Scan},
    message::{ShardMessage, ToSession},
    replica::{PeerMessage, ToPersist},
};

/// An action that the caller of a host must carry out, in the order returned.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "most effects are the largest")]
pub enum Effect {
    /// Write and sync, then step `ToHost::Persisted`. The entries are readable in the
    /// store already. Those of one poll go into one write and one sync.
    Persist(ShardId, ToPersist),
    /// Hand this to a session; if it is gone, drop it.
    ToSession {
        /// The destination, which may have ended meanwhile.
        session: SessionId,
        /// Its mailbox is bounded by credits.
        message: ToSession,
    },
    /// Hand this to the host where its destination is led. May be lost.
    ToShard(Box<ShardMessage>),
    /// Hand this to another replica of a shard. May be lost.
    ToPeer {
        /// Where that replica is.
        node: NodeId,
        /// The shard that sender and receiver are replicas of.
        shard: ShardId,
        /// The host there is told `ToHost::Peer`.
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
        /// Where that replica is.
        node: NodeId,
    },
    /// Write the memtable that was frozen before this log index as segments, then step
    /// `ToHost::Flushed`.
    Flush {
        /// Whose memtable was frozen.
        shard: ShardId,
        /// The position of the flush.
        position: u64,
    },
    /// The shard has reached its Split. Once [`Host::awaits_child`](crate::host::Host::awaits_child) says so, give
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
        /// Whose plans they are.
        shard: ShardId,
    },
    /// Find out whether a run needs a rewrite, and step `ToHost::DryRunEnded`. The leader repeats its request
    /// whenever its runs change.
    DryRun {
        /// Whose run it is.
        shard: ShardId,
        /// The run and the round.
        request: crate::compaction::DryRun,
    },
    /// Read this from the segments on another thread, so that it is in memory, then
    /// step `ToHost::Warmed`. At most [`MAX_WARMING`](crate::host::MAX_WARMING) are on their way.
    Warm {
        /// Whose rows are cold.
        shard: ShardId,
        /// Its number in this host.
        ticket: u64,
        /// To be run on what segments hold.
        lookup: Box<Lookup>,
    },
    /// Run this scan on a background thread, then step `ToHost::Scanned`. It counts as one of those reads.
    Scan {
        /// Whose rows are scanned.
        shard: ShardId,
        /// Its number in this host.
        ticket: u64,
        /// What is scanned.
        scan: Box<Scan>,
    },
    /// The shard stops: its data cannot be read, or needs a newer version.
    Stop {
        /// It is not stepped any more.
        shard: ShardId,
        /// The reason, for the operator.
        reason: String,
    },
}
