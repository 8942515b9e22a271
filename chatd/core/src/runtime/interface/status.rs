//! The counters of a host, and the status of its shards.

use chat_proto::ids::{NodeId, ReplicaId, ShardId};

use super::settings::HostSettings;
use crate::base::level::Level;
use crate::runtime::work::ROW_BYTES;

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
    /// Commands in the proposed entries.
    pub commands: u64,
    /// Sessions attached.
    pub attached: u64,
    /// Sessions ended by a newer one of their device.
    pub replaced: u64,
    /// Sessions closed as SLOW_CONSUMER.
    pub slow_consumers: u64,
    /// Outbox entries sent, repetitions included.
    pub outbox_sent: u64,
    /// Times that an outbox was sent again because its resend timer fired.
    pub outbox_resends: u64,
    /// Roster rows refused because the id belongs to another name.
    pub name_collisions: u64,
    /// Outbox entries that their source holds as confirmed and that this shard has lost.
    pub outbox_lost: u64,
    /// Events for inboxes that have run out of sequence numbers.
    pub undeliverable: u64,
    /// Reads that waited for a reader thread to load their data.
    pub cold_reads: u64,
    /// Cold reads that missed the cache again, and blocked the shard thread on the disk.
    pub repeated_misses: u64,
    /// Membership changes proposed.
    pub membership_changes: u64,
    /// Writes that waited for the delivery of earlier ones.
    pub writes_delayed: u64,
    /// Writes that were refused because of undelivered ones.
    pub writes_refused: u64,
    /// The most rows of one command.
    pub largest_command_rows: usize,
    /// The most rows that were applied at once.
    pub largest_step_rows: usize,
    /// The most bytes of row values that were applied at once. Bodies stay in the log.
    pub largest_step_bytes: usize,
    /// The most rows of one entry, apart from those that a follower has applied within a batch.
    pub largest_entry_rows: usize,
}

impl Counters {
    /// Whether no step has exceeded its limit by more than a command, and no entry by more than one request and one
    /// background command. A step must also have at most `ROW_BYTES` of values per permitted row, as in the tests.
    #[must_use]
    pub const fn are_within_bounds(&self, settings: &HostSettings) -> bool {
        let step_rows = settings.step_rows + self.largest_command_rows;
        self.largest_step_rows <= step_rows
            && self.largest_step_bytes <= step_rows * ROW_BYTES
            && self.largest_entry_rows <= settings.entry_rows() + 2 * self.largest_command_rows
    }
}

/// The status of one shard's replica on this host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShardStatus {
    /// The shard. 0 is the system shard.
    pub shard: ShardId,
    /// The id of this replica.
    pub replica: ReplicaId,
    /// Whether the replica is a learner, as far as it has applied its log.
    pub learner: bool,
    /// Whether the replica leads and has its settings, so that it serves requests.
    pub serves: bool,
    /// The node of the leader, if it is known here.
    pub led_by: Option<NodeId>,
    /// For how long the shard has had no serving leader, in ms; 0 while it has one. `None` until
    /// this replica has first been caught up under a serving leader.
    pub leaderless_ms: Option<u64>,
    /// On the leader, the number of entries that each follower is not known to have.
    pub lags: Vec<(NodeId, u64)>,
    /// The bytes of the entries in `lags`, as far as the log still has them.
    pub lag_bytes: Vec<(NodeId, u64)>,
    /// The terms in which this replica was a candidate against others, including transfers. This
    /// counter and the next two restart at 0 when the replica installs a snapshot.
    pub elections: u64,
    /// The leadership transfers that this replica started.
    pub transfers: u64,
    /// The ReadIndex rounds that this replica started.
    pub read_rounds: u64,
    /// Whether this replica has had all committed entries at some time since it started.
    pub caught_up: bool,
    /// Raft's term.
    pub term: u64,
    /// The last log index.
    pub last: u64,
    /// The commit index.
    pub committed: u64,
    /// The last applied log index.
    pub applied: u64,
    /// Whether the first commands of the next entry are applied too.
    pub has_unfinished_entry: bool,
    /// The last log index that is flushed to segments.
    pub flushed: u64,
    /// Commands that wait to be proposed.
    pub queued: usize,
    /// Attached sessions.
    pub sessions: usize,
    /// Outbox entries that are not confirmed.
    pub outbox_entries: u64,
    /// For how long the oldest unconfirmed outbox entry has waited, in ms.
    pub outbox_age_ms: u64,
    /// For how long the slowest connected device has not taken its next event, in ms.
    pub inbox_lag_ms: u64,
    /// For how long requests have found no WAL space although the shard is within its share, in ms.
    pub no_room_ms: u64,
    /// How far the highest message id is ahead of the clock, in ms.
    pub ids_ahead_ms: u64,
    /// The size of the replica's segments.
    pub segment_bytes: u64,
    /// The cluster's generation as the shard knows it, or 0 if it knows none yet.
    pub generation: u32,
    /// Whether the shard's settings pause retention.
    pub retention_paused: bool,
    /// The feature level that the shard has applied. A follower may report 0 instead.
    pub level: Level,
    /// Why the replica has stopped, if it has.
    pub stopped: Option<String>,
    /// The snapshot that is being received. The host's caller receives it, and fills this in.
    pub transfer: Option<TransferStatus>,
    /// On the leader, the rate to which writes are limited so that another replica can catch up.
    pub throttled_bytes_per_second: Option<u64>,
}

/// The progress of an incoming snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransferStatus {
    /// The node that sends the snapshot.
    pub from: NodeId,
    /// The size of the snapshot's segments.
    pub total_bytes: u64,
    /// The bytes of those segments that are on this node's disk.
    pub received_bytes: u64,
    /// Why the transfer cannot proceed.
    pub error: Option<String>,
}
