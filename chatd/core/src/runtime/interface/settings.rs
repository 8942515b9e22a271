//! The settings of a host, and their defaults.

use std::sync::{Arc, atomic::AtomicU64};

use chat_proto::{ids::NodeId, limits::Limits};

use super::memory::MemoryUse;
use super::throttled::ThrottledConversations;
use crate::base::level::{Level, NodeLevel};
use crate::replication::placement::map::ShardMap;
use crate::runtime::compaction;
use crate::schema::command::MAX_ENTRY_BYTES;
use crate::schema::settings::Bootstrap;

/// The settings that a host is created with.
#[derive(Clone, Debug)]
pub struct HostSettings {
    /// This node.
    pub node: NodeId,
    /// A random value, drawn at every start. The ids of a new cluster and of new shards derive from it.
    pub seed: u64,
    /// Which shard owns which keys.
    pub map: Arc<ShardMap>,
    /// The first command of shard 0, from the initial cluster configuration. If absent, it derives from
    /// `seed`.
    pub bootstrap: Option<Arc<Bootstrap>>,
    /// The feature level of the data directory. The leader of shard 0 commits it for the cluster.
    pub level: NodeLevel,
    /// The limits that clients are told. `group_members`, `devices`, `content_bytes` and `mentions`
    /// become cluster settings at bootstrap, and are read from the log afterwards.
    pub limits: Limits,
    /// The most bytes in the outbox for one destination. It becomes a cluster setting at bootstrap.
    pub outbox_bytes: u64,
    /// Whether only users who have connected can receive messages. It becomes a cluster setting at
    /// bootstrap.
    pub known_users_only: bool,
    /// ACKs and MARKs of a shard go into its log at most this often.
    pub ack_flush_ms: u64,
    /// The time that a test node adds to the election timeout, and to a read's wait for sent copies.
    pub grace_ms: u64,
    /// The time without progress after which outbox entries and marks are resent.
    pub outbox_resend_ms: u64,
    /// How long confirmations from destinations are batched, unless many accumulate. Each is a command,
    /// so one for each message would double the log.
    pub confirm_ms: u64,
    /// The time for which changes of presence are coalesced.
    pub presence_coalesce_ms: u64,
    /// The time after which a session that is behind and sends no CREDIT or ACK is closed.
    pub slow_consumer_ms: u64,
    /// The number of applied bytes after which a flush is proposed.
    pub flush_bytes: u64,
    /// The budget for the unflushed bytes of all the node's shards. Beyond it, the largest are flushed.
    pub memory_bytes: u64,
    /// The number of hosts that share `memory_bytes`, at least 1.
    pub hosts: u64,
    /// The unflushed bytes of all hosts that share `memory_bytes`.
    pub held_bytes: Arc<AtomicU64>,
    /// The memory of the node's memtables, logs and queued commands at which writes are refused.
    pub max_memory_bytes: u64,
    /// The memory of the entries that a start may load.
    pub max_recovery_bytes: u64,
    /// The most slots in each shard's cache of small rows.
    pub cache_slots: usize,
    /// The memory that the node's hosts use.
    pub memory: Arc<MemoryUse>,
    /// The most shards to which the node's memory and settings allow a split.
    pub max_shards: u16,
    /// The size and pace of merges.
    pub compaction: compaction::Limits,
    /// A shard expires nothing while the revision of its settings is below this one. A node that starts
    /// from a disk snapshot thus waits for the pause of retention to be committed.
    pub expiry_needs_revision: u64,
    /// The most bytes in an entry, unless a single command is longer.
    pub entry_bytes: usize,
    /// The rows that one poll applies, apart from its last command. The other limits on work are multiples of it.
    pub step_rows: usize,
    /// The conversations whose writes wait at the node's hosts.
    pub throttled: Arc<ThrottledConversations>,
    /// Shard 0 repeats the settings to all shards this often.
    pub settings_repeat_ms: u64,
    /// A user's rate limit as a multiple of [`crate::rpc::cost::device_rate`].
    pub user_devices: u32,
    /// The most inboxes that one user may create in an hour.
    pub new_inboxes_per_hour: u32,
    /// The fair-queueing quantum of one user, in the units of [`crate::rpc::cost`].
    pub turn_units: u32,
    /// The units that all users together may use in one pass. A full batch of plain SENDs from the
    /// thread's queue fits.
    pub pass_units: u32,
    /// Whether messages between shards of this host are delivered directly. Simulations turn this off
    /// to inject loss.
    pub short_cut: bool,
}

impl HostSettings {
    /// Returns the default settings for a node.
    #[must_use]
    pub fn new(node: NodeId, seed: u64, map: Arc<ShardMap>) -> Self {
        Self {
            node,
            seed,
            map,
            bootstrap: None,
            level: NodeLevel::new(Level::SUPPORTED),
            limits: Limits::default(),
            outbox_bytes: 64 * 1024 * 1024,
            known_users_only: false,
            ack_flush_ms: 200,
            grace_ms: 0,
            outbox_resend_ms: 1_000,
            confirm_ms: 500,
            presence_coalesce_ms: 1_000,
            slow_consumer_ms: 30_000,
            flush_bytes: 16 * 1024 * 1024,
            memory_bytes: 48 * 1024 * 1024,
            hosts: 1,
            held_bytes: Arc::default(),
            max_memory_bytes: u64::MAX,
            max_recovery_bytes: u64::MAX,
            cache_slots: 4096,
            max_shards: u16::MAX,
            memory: Arc::default(),
            compaction: compaction::Limits::default(),
            expiry_needs_revision: 0,
            entry_bytes: MAX_ENTRY_BYTES,
            step_rows: 2_048,
            throttled: Arc::default(),
            settings_repeat_ms: 1_000,
            user_devices: 2,
            new_inboxes_per_hour: 5_000,
            turn_units: 2_000,
            pass_units: 32_000,
            short_cut: true,
        }
    }

    /// The estimated rows after which an entry takes no further command.
    #[must_use]
    pub const fn entry_rows(&self) -> usize {
        2 * self.step_rows
    }

    /// Whether writes may wait for deliveries. They must not take the memory at which all writes are refused.
    pub(crate) fn may_hold_writes(&self) -> bool {
        let [_, _, proposals, ..] = self.memory.bytes();
        proposals <= self.max_memory_bytes / 4
    }
}
