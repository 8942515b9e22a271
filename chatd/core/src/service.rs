//! The calls that the server API and the webhook dispatcher make to shards, and their replies.
//!
//! A call travels like a session's request, so it reaches the shard's leader from any node. Every call
//! is idempotent, and its caller repeats it after a timeout or a leader change.

pub mod address;
pub mod erasure;
pub mod lane;
pub mod media;

use bytes::Bytes;
use chat_wire::frame;

use crate::command::{
    ApiKey, ApiKeyChange, Endpoint, EventKind, Purge, PushChange, RankingChange, RankingModel,
    Replay, Settle, WebhookChange,
};
use crate::ranking::{Policy, Sample};

/// The queue of messages that may need a push notification. Webhook queues have higher ids.
pub const PUSH_QUEUE: u64 = 1;
/// The most API keys of a cluster.
pub const MAX_API_KEYS: usize = 2_000;
/// The most webhook endpoints of a cluster. Their subscriptions must fit into the settings row.
pub const MAX_ENDPOINTS: usize = 150;
/// The most webhook endpoints of one app.
pub const MAX_ENDPOINTS_PER_APP: usize = 10;
/// The most events that one call reads or changes.
pub const MAX_BATCH: usize = 256;

/// What is asked of a shard.
#[derive(Clone, Debug, PartialEq)]
pub enum Call {
    /// At shard 0. The reply is [`Reply::ApiKeys`] with the stored key, or [`Reply::Done`].
    ApiKey(ApiKeyChange),
    /// At shard 0. The reply is [`Reply::Backups`].
    BeginBackupJob(Box<crate::command::BackupJob>),
    /// At shard 0. The reply is [`Reply::Done`].
    BackupProgress(crate::command::BackupProgress),
    /// At shard 0. The reply is [`Reply::Backups`].
    EndBackupJob(crate::command::EndBackupJob),
    /// At shard 0. The reply is [`Reply::Endpoints`] with the stored endpoint, if any.
    Webhook(WebhookChange),
    /// At shard 0. The reply is [`Reply::Models`] with the app's model afterwards, if it has one.
    Ranking(RankingChange),
    /// Sets the leader's ranking policies, and takes some of its samples. The reply is
    /// [`Reply::Samples`]. The samples of a lost reply are lost.
    Sample(Vec<Policy>),
    /// The reply is [`Reply::Count`] of the new dead letters.
    Settle(Settle),
    /// The reply is [`Reply::Count`] of the dead letters that were found.
    Replay(Replay),
    /// The reply is [`Reply::Count`] of the deleted events, which is 0 at the end.
    Purge(Purge),
    /// At the user's shard. The reply is [`Reply::Done`].
    Push(PushChange),
    /// At the user's shard. The reply is [`Reply::Media`] with the file, if it still has a row.
    Media(crate::command::MediaChange),
    /// The reply is [`Reply::Erasure`].
    Erase(crate::command::Erase),
    /// A linearizable read.
    Read(Query),
    /// A read of the leader's applied state, which needs no round trip and may be stale.
    Peek(Query),
    /// Waits until a queue has new work. The reply is [`Reply::Done`]. It may never come, so the
    /// caller sets a timeout.
    Watch {
        /// The queue.
        queue: u64,
        /// The [`Batch::version`] that the caller has seen.
        version: u64,
    },
}

/// A read of a shard's rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Query {
    /// One API key or all of them, at shard 0.
    ApiKeys(Option<u64>),
    /// The jobs on the backups, at shard 0.
    Backups {
        /// Whether to read the progress of the running job too.
        with_progress: bool,
    },
    /// All webhook endpoints, at shard 0.
    Endpoints,
    /// The rows of uploaded files.
    Media(media::MediaQuery),
    /// A read for an erasure or an export. The reply is [`Reply::Erasure`].
    Erasure(erasure::Query),
    /// All ranking models, at shard 0.
    Models,
    /// The state of all queues.
    Queues,
    /// The events of a queue whose next attempt is due.
    Due {
        /// The queue.
        queue: u64,
        /// Events at most.
        limit: u32,
    },
    /// The dead letters of a queue, oldest first.
    DeadLetters {
        /// The queue.
        queue: u64,
        /// The last number of the previous page, or 0.
        after: u64,
        /// Events at most.
        limit: u32,
    },
}

/// The answer to a [`Call`].
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    /// The call is complete.
    Done,
    /// How many events the call affected.
    Count(u64),
    /// The rows of uploaded files.
    Media(media::MediaRows),
    /// The answer to a step or a read of an erasure.
    Erasure(Box<erasure::Found>),
    /// API keys, by id.
    ApiKeys(Vec<ApiKey>),
    /// The jobs on the backups.
    Backups(Box<crate::command::Backups>),
    /// Ranking models.
    Models(Vec<RankingModel>),
    /// Training samples for ranking.
    Samples {
        /// Oldest first.
        samples: Vec<Sample>,
        /// The sends that wait for a further call.
        waiting: u64,
        /// The sends that found the leader's queue full since the last call.
        dropped: u64,
    },
    /// Webhook endpoints.
    Endpoints {
        /// The revision of the subscriptions that includes them.
        revision: u64,
        /// By id.
        endpoints: Vec<Endpoint>,
    },
    /// The queues of a shard.
    Queues {
        /// The revision of the subscriptions that the shard has applied.
        revision: u64,
        /// By id.
        queues: Vec<QueueStatus>,
    },
    /// Events of one queue.
    Batch(Batch),
}

/// An event in a queue. The row's body, if it has one, is that of the message or change.
#[derive(Clone, PartialEq, prost::Message)]
pub struct QueuedEvent {
    /// The type of the event.
    #[prost(enumeration = "EventKind", tag = "1")]
    pub kind: i32,
    /// The cluster's generation, which keeps event ids unique after a data loss.
    #[prost(uint32, tag = "2")]
    pub generation: u32,
    /// When it was queued, in ms since 1970.
    #[prost(uint64, tag = "3")]
    pub queued_ms: u64,
    /// The id of the message, operation or change.
    #[prost(int64, tag = "4")]
    pub msg_id: i64,
    /// The user who acted.
    #[prost(fixed64, tag = "5")]
    pub sender: u64,
    /// That user's name.
    #[prost(string, tag = "6")]
    pub sender_name: String,
    /// The group, or 0 in a direct conversation.
    #[prost(fixed64, tag = "7")]
    pub group: u64,
    /// The event's place in the group's log.
    #[prost(uint64, tag = "8")]
    pub group_seq: u64,
    /// The receiver of a direct message or of a notification, or 0.
    #[prost(fixed64, tag = "9")]
    pub recipient: u64,
    /// That user's name.
    #[prost(string, tag = "10")]
    pub recipient_name: String,
    /// In the push queue, the message's place in the recipient's inbox, or 0 in a channel.
    #[prost(uint64, tag = "11")]
    pub inbox_seq: u64,
    /// The recipient has blocked the sender, so the message was not delivered.
    #[prost(bool, tag = "12")]
    pub blocked: bool,
    /// For `push.needed`, the device.
    #[prost(message, optional, tag = "13")]
    pub target: Option<PushTarget>,
    /// For a notification, the start of the message's text.
    #[prost(string, tag = "14")]
    pub preview: String,
    /// What the event counts towards its queue's limit.
    #[prost(uint32, tag = "15")]
    pub bytes: u32,
}

/// A device with its push subscription.
#[derive(Clone, PartialEq, prost::Message)]
pub struct PushTarget {
    /// The device.
    #[prost(fixed64, tag = "1")]
    pub device: u64,
    /// Where its notifications go.
    #[prost(message, required, tag = "2")]
    pub subscription: frame::PushSubscribe,
    /// When it subscribed, in ms since 1970.
    #[prost(uint64, tag = "3")]
    pub since_ms: u64,
}

/// The failed attempts of an event.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Failure {
    /// Their number since the event was queued or replayed.
    #[prost(uint32, tag = "1")]
    pub attempts: u32,
    /// When the event was queued or replayed, in ms since 1970.
    #[prost(uint64, tag = "2")]
    pub since_ms: u64,
    /// When the next attempt is due. For a dead letter, when the last one failed.
    #[prost(uint64, tag = "3")]
    pub due_ms: u64,
    /// Why the last attempt failed.
    #[prost(string, tag = "4")]
    pub error: String,
}

/// An event as it is read for delivery or for a list.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Item {
    /// Its number in the queue.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// The event.
    #[prost(message, required, tag = "2")]
    pub event: QueuedEvent,
    /// Its sealed body, or empty.
    #[prost(bytes = "bytes", tag = "3")]
    pub body: Bytes,
    /// `None` before the first attempt.
    #[prost(message, optional, tag = "4")]
    pub failure: Option<Failure>,
    /// In the push queue, the devices that still need a notification.
    #[prost(message, repeated, tag = "5")]
    pub targets: Vec<PushTarget>,
}

/// Events of one queue.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Batch {
    /// The events.
    #[prost(message, repeated, tag = "1")]
    pub items: Vec<Item>,
    /// The [`QueueState::version`].
    #[prost(uint64, tag = "2")]
    pub version: u64,
    /// The time until an event that is not in this batch becomes due.
    #[prost(uint64, optional, tag = "3")]
    pub wait_ms: Option<u64>,
    /// Whether a list continues after these events.
    #[prost(bool, tag = "4")]
    pub more: bool,
}

/// The cursor and the counters of a queue in one shard.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct QueueState {
    /// The number of the newest event. Events are numbered from 1.
    #[prost(uint64, tag = "1")]
    pub last: u64,
    /// Every event up to here has had an attempt, or was dropped.
    #[prost(uint64, tag = "2")]
    pub cursor: u64,
    /// Rises whenever an event is queued or replayed.
    #[prost(uint64, tag = "3")]
    pub version: u64,
    /// The size of all stored events, including dead letters.
    #[prost(uint64, tag = "4")]
    pub bytes: u64,
    /// Events that wait for a retry.
    #[prost(uint64, tag = "5")]
    pub retrying: u64,
    /// Dead letters.
    #[prost(uint64, tag = "6")]
    pub dead: u64,
    /// Events that were dropped because the queue was full.
    #[prost(uint64, tag = "7")]
    pub dropped: u64,
    /// No stored event has a lower number. A scan starts here and so skips the tombstones.
    #[prost(uint64, tag = "8")]
    pub oldest: u64,
    /// No retry is due earlier. It serves the same purpose.
    #[prost(uint64, tag = "9")]
    pub earliest_ms: u64,
}

impl QueueState {
    /// The events that wait for their first attempt or for a retry.
    #[must_use]
    pub const fn pending(&self) -> u64 {
        self.last - self.cursor + self.retrying
    }
}

/// A queue of one shard.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct QueueStatus {
    /// Its id.
    #[prost(fixed64, tag = "1")]
    pub queue: u64,
    /// Its counters.
    #[prost(message, required, tag = "2")]
    pub state: QueueState,
    /// Its endpoint was deleted, so its rows are to be purged.
    #[prost(bool, tag = "3")]
    pub is_orphaned: bool,
}
