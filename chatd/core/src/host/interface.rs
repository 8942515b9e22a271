//! What stands between a host and whoever drives it: settings and events in, effects and
//! figures out.

use chat_wire::{
    ids::{NodeId, ReplicaId, SessionId, ShardId},
    limits::Limits,
};
use std::sync::Arc;

use super::lookup::Lookup;
use crate::{
    command::MAX_ENTRY_BYTES,
    message::{ShardMessage, ToSession, ToShard},
    placement::map::ShardMap,
    replica::{PeerMessage, ReplicaError, ToPersist},
};

/// What a host is told once.
#[derive(Clone, Debug)]
pub struct HostSettings {
    /// This node.
    pub node: NodeId,
    /// Random, drawn anew at every start: ids of a new cluster and of new shards
    /// follow from it.
    pub seed: u64,
    /// Which shard owns which keys.
    pub map: Arc<ShardMap>,
    /// What clients are told; of it, `group_members`, `devices`, `content_bytes` and
    /// `mentions` are the cluster's settings at bootstrap, and later the log's.
    pub limits: Limits,
    /// Bytes of one destination's outbox; the cluster's setting at bootstrap.
    pub outbox_bytes: u64,
    /// Only who has connected once can be written to; the cluster's setting at bootstrap.
    pub known_users_only: bool,
    /// ACKs and MARKs of a shard go into its log at most this often.
    pub ack_flush_ms: u64,
    /// Outbox entries and marks without progress for so long are sent again.
    pub outbox_resend_ms: u64,
    /// What destinations have applied is collected for so long, unless it is much:
    /// each confirmation is a command, and one a message would double the log.
    pub confirm_ms: u64,
    /// Changes of presence are told at most this often.
    pub presence_coalesce_ms: u64,
    /// A session behind without credit or ACK for so long is closed.
    pub slow_consumer_ms: u64,
    /// Bytes applied after which a flush is proposed.
    pub flush_bytes: u64,
    /// Bytes of an entry at most, unless one command alone is longer.
    pub entry_bytes: usize,
    /// Shard 0 repeats the settings to all shards this often.
    pub settings_repeat_ms: u64,
    /// A user's devices together may do as much as so many of them: see
    /// [`crate::cost::device_rate`].
    pub user_devices: u32,
    /// Inboxes that one user may make in an hour.
    pub new_inboxes_per_hour: u32,
    /// What one user may have done on a thread before others have their turn, in the units of
    /// [`crate::cost`].
    pub turn_units: u32,
    /// What all users may have done in a pass: as many plain SENDs as a thread takes from its
    /// queue at once fit into it.
    pub pass_units: u32,
    /// Messages between shards of this host stay inside. A simulator that wants to
    /// lose them says no.
    pub short_cut: bool,
}

impl HostSettings {
    /// Defaults for a node.
    #[must_use]
    pub fn new(node: NodeId, seed: u64, map: Arc<ShardMap>) -> Self {
        Self {
            node,
            seed,
            map,
            limits: Limits::default(),
            outbox_bytes: 64 * 1024 * 1024,
            known_users_only: false,
            ack_flush_ms: 200,
            outbox_resend_ms: 1_000,
            confirm_ms: 500,
            presence_coalesce_ms: 1_000,
            slow_consumer_ms: 30_000,
            flush_bytes: 16 * 1024 * 1024,
            entry_bytes: MAX_ENTRY_BYTES,
            settings_repeat_ms: 1_000,
            user_devices: 2,
            new_inboxes_per_hour: 5_000,
            turn_units: 2_000,
            pass_units: 32_000,
            short_cut: true,
        }
    }
}

/// What happens to a host.
#[derive(Debug)]
pub enum ToHost {
    /// A session asks something.
    Session(ToShard),
    /// A shard says something.
    Shard(Box<ShardMessage>),
    /// Another replica of a shard says something.
    Peer {
        /// The shard that sender and receiver are replicas of.
        shard: ShardId,
        /// May be lost, repeated and passed by others.
        message: Box<PeerMessage>,
    },
    /// Everything up to this ready of a shard is on the disk.
    Persisted {
        /// Whose log it is in.
        shard: ShardId,
        /// As [`Effect::Persist`] has it.
        ready: u64,
    },
    /// What was frozen first cannot be written: the shard stops, or its log would grow for
    /// ever.
    CannotFlush {
        /// Whose memtable it was.
        shard: ShardId,
        /// For the person on call.
        reason: String,
    },
    /// What was frozen first is in segments.
    Flushed {
        /// Whose memtable it was.
        shard: ShardId,
    },
    /// The process of a node has ended, as its connections say.
    Gone {
        /// What it led needs another leader.
        node: NodeId,
    },
    /// Sessions of a node have nothing here any more: nothing of them comes until the node says so
    /// again.
    Left {
        /// Whose they are.
        node: NodeId,
    },
    /// The log's budget or the node's memory wants this shard flushed.
    FlushWanted {
        /// The one with the oldest entries, or with most in memory.
        shard: ShardId,
    },
    /// What [`Effect::Warm`] asked for was read, whatever came of it.
    Warmed {
        /// Whose rows were read.
        shard: ShardId,
        /// As the effect numbered it.
        ticket: u64,
    },
    /// The disk is full: writers are told DISK_FULL; or no longer.
    DiskFull(bool),
    /// Memory is short: the largest memtables are flushed.
    MemoryShort,
    /// Whether others are to lead, if they can: this node has another clock than they, or does not reach one that they
    /// reach.
    BetterNotLead(bool),
}

/// What a host wants done, in this order.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "most effects are the largest")]
pub enum Effect {
    /// Write and sync, then step [`ToHost::Persisted`]. The entries are readable in the
    /// store already. Those of one poll go into one write and one sync.
    Persist(ShardId, ToPersist),
    /// Hand this to a session; if it is gone, drop it.
    ToSession {
        /// As it was when the message was meant for it.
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
        /// The host there is told [`ToHost::Peer`].
        message: Box<PeerMessage>,
    },
    /// A shard is led here from now on, or no more.
    Led {
        /// Of this host.
        shard: ShardId,
        /// In which of its terms.
        term: Option<u64>,
    },
    /// A replica of a shard that is led here needs entries that the log has no more. Said again and again
    /// until it has them.
    Behind {
        /// Of this host.
        shard: ShardId,
        /// Where that replica is.
        node: NodeId,
    },
    /// Write what was frozen up to before this position as segments, then step
    /// [`ToHost::Flushed`].
    Flush {
        /// Whose memtable was frozen.
        shard: ShardId,
        /// The position of the flush.
        position: u64,
    },
    /// Read this from the segments on another thread, so that it is in memory, then
    /// step [`ToHost::Warmed`]. At most [`MAX_WARMING`](super::MAX_WARMING) are on their way.
    Warm {
        /// Whose rows are cold.
        shard: ShardId,
        /// Its number in this host.
        ticket: u64,
        /// To be run on what segments hold.
        lookup: Box<Lookup>,
    },
    /// The shard stops: its data cannot be read, or needs a newer version.
    Stop {
        /// It is not stepped any more.
        shard: ShardId,
        /// For the person on call.
        reason: String,
    },
}

/// Why a shard cannot be added.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HostError {
    /// It is here already.
    #[error("shard {0} is hosted by this thread already")]
    Twice(ShardId),
    /// Raft refuses its log.
    #[error(transparent)]
    Replica(#[from] ReplicaError),
}

/// What the shards of a host have done since it began.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// SENDs answered with SENT, duplicates included.
    pub acknowledged: u64,
    /// Events handed to sessions.
    pub delivered: u64,
    /// SENDs, operations and outbox entries that had been applied before.
    pub duplicates: u64,
    /// Entries proposed.
    pub entries: u64,
    /// Commands in them.
    pub commands: u64,
    /// Sessions attached.
    pub attached: u64,
    /// Sessions ended by a newer one of their device.
    pub replaced: u64,
    /// Sessions closed as SLOW_CONSUMER.
    pub slow_consumers: u64,
    /// Outbox entries sent, repetitions included.
    pub outbox_sent: u64,
    /// Roster rows refused because the id belongs to another name.
    pub name_collisions: u64,
    /// Outbox entries that a source had confirmed and this side has lost.
    pub outbox_lost: u64,
    /// Events for inboxes without a number left.
    pub undeliverable: u64,
    /// Reads that waited until another thread had read into memory what they need.
    pub cold_reads: u64,
    /// Of those, the ones that found it cold again, and waited for the disk here.
    pub cold_again: u64,
}

/// How a shard is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardStatus {
    /// 0 is the system shard.
    pub shard: ShardId,
    /// Its copy here.
    pub replica: ReplicaId,
    /// It leads and has its settings: requests are served.
    pub serves: bool,
    /// Who leads it, as far as is known here.
    pub led_by: Option<NodeId>,
    /// Entries that each other copy is not known to have, if it is led here.
    pub lags: Vec<(NodeId, u64)>,
    /// Since it began, this copy had all that was committed.
    pub caught_up: bool,
    /// Raft's term.
    pub term: u64,
    /// Last position of the log.
    pub last: u64,
    /// Last committed position.
    pub committed: u64,
    /// Last applied position.
    pub applied: u64,
    /// Last position that stands in segments.
    pub flushed: u64,
    /// Commands that wait to be proposed.
    pub queued: usize,
    /// Attached sessions.
    pub sessions: usize,
    /// Outbox entries that are not confirmed.
    pub outbox_entries: u64,
    /// For how long the oldest of them has waited, in ms.
    pub outbox_age_ms: u64,
    /// For how long the slowest connected device has not taken its next event, in ms.
    pub inbox_lag_ms: u64,
    /// For how long requests have found no room in the log, in ms, although the shard has
    /// no more of it than its part.
    pub no_room_ms: u64,
    /// The cluster's generation as the shard knows it; 0 before it does.
    pub generation: u32,
    /// Why it stopped, if it did.
    pub stopped: Option<String>,
}
