//! The commands in a shard's Raft log. Each command is a protobuf message, so that fields can be added. The
//! `batch` module lays them out in a log entry.

use bytes::{Bytes, BytesMut};

mod account;
mod backup;
mod batch;
mod compaction;
mod erase;
mod media;
mod mls;
mod operation;
mod ranking;
mod rules;
mod service;
mod settings;

pub use crate::topology::{
    PlacedReplica, Placement, RegisteredNode, Registry, Report, TopologyChange,
};
pub use account::{Account, AccountChange, RevokeDevice};
pub use backup::{BackupJob, BackupProgress, Backups, Cut, EndBackupJob, JobKind, ShardProgress};
pub use compaction::{Expire, Merge, RunName};
pub use erase::{Erase, EraseStep, Erasure, Reopen, Rewrite, RoundReport};
pub use media::{MediaChange, MediaFile, MediaReservation, MediaState, MediaStep};
pub use mls::{ClaimKeyPackages, DeviceList, ListedDevice, MlsOp, PutKeyPackages};
pub use operation::{Action, Block, Operation, OperationCopy, Verb};
pub use ranking::{RankSums, RankingChange, RankingMode, RankingModel};
pub use rules::Rules;
#[cfg(test)]
pub(crate) use rules::in_format;
pub use service::{
    ApiKey, ApiKeyChange, Endpoint, EventKind, Mention, Outcome, Purge, PushChange, Replay, Settle,
    Subscription, WebhookChange,
};
pub use settings::{LEVEL, SettingsChange};

pub use batch::{
    BATCH_HEADER_BYTES, Batch, BatchBuilder, BatchError, COMMAND_HEADER_BYTES, FLAG_SKIPPABLE,
    FORMAT, Item, MAX_COMMANDS, MAX_ENTRY_BYTES, decode,
};

pub(crate) use batch::frees_space;

macro_rules! commands {
    ($($(#[$doc:meta])* $kind:literal $name:ident,)*) => {
        /// A command whose protobuf part (`meta`) has been decoded.
        #[derive(Clone, Debug, PartialEq)]
        pub enum Command {
            $($(#[$doc])* $name($name),)*
        }

        impl Command {
            /// The number that identifies the command's kind in the log. It never changes.
            #[must_use]
            pub const fn kind(&self) -> u8 {
                match self { $(Self::$name(_) => $kind,)* }
            }

            fn decode_meta(kind: u8, meta: &[u8]) -> Option<Result<Self, prost::DecodeError>> {
                match kind {
                    $($kind => Some(<$name as prost::Message>::decode(meta).map(Self::$name)),)*
                    _ => None,
                }
            }

            fn meta_len(&self) -> usize {
                match self { $(Self::$name(meta) => prost::Message::encoded_len(meta),)* }
            }

            fn encode_meta(&self, out: &mut BytesMut) {
                match self {
                    $(Self::$name(meta) => prost::Message::encode(meta, out)
                        .expect("a BytesMut grows"),)*
                }
            }
        }

        $(impl From<$name> for Command {
            fn from(meta: $name) -> Self { Self::$name(meta) }
        })*
    };
}

commands! {
    /// Creates the cluster. It is the first command of shard 0.
    1 Bootstrap,
    /// Sets the cluster's settings from this entry on.
    2 Settings,
    /// A device begins a session.
    3 Attach,
    /// A message to a person or a group. Has a body.
    4 Send,
    /// A change of a group. Has a body: the `GroupChange` it becomes.
    5 GroupOp,
    /// An entry of another shard's outbox (or one's own). May have a body.
    6 Deliver,
    /// Records that a destination has applied the outbox up to a number.
    7 OutboxConfirm,
    /// Cursors of devices, and marks that follow from them.
    8 Acks,
    /// Marks from other shards.
    9 Marks,
    /// Deletes the pending rows of marks that their destination has applied.
    10 MarksConfirm,
    /// Writes everything before this log index to segments.
    11 Flush,
    /// Raises an inbox's retention low-water mark and the time before which client ids are too old.
    12 Floor,
    /// Starts a new incarnation of the outboxes after the shard was restored or its log was truncated.
    13 Incarnation,
    /// Records what a destination had applied from the previous incarnation.
    14 Handshake,
    /// Who votes in the shard from here on, and on which nodes.
    15 Placement,
    /// Every replica merges these runs. It stands alone in its entry.
    16 Merge,
    /// Changes the members or the desired placement, in shard 0.
    17 TopologyChange,
    /// The retention floor rises. It stands alone in its entry.
    18 Expire,
    /// A flush that marks the state for a backup. It stands alone in its entry.
    60 Cut,
    /// Starts a job on the backups, in shard 0.
    61 BackupJob,
    /// Records the progress of that job, in shard 0.
    62 BackupProgress,
    /// Ends that job, in shard 0.
    63 EndBackupJob,
    /// An edit, a deletion or a reaction. Has a body.
    24 Operation,
    /// A user blocks or unblocks another.
    25 Block,
    /// Records a shard's committed placement, in shard 0.
    19 Report,
    /// A change of a user's profile, devices, token cutoff or account data.
    28 Account,
    /// Records a step in the life of a user's file.
    48 MediaChange,
    /// A step of erasing a user, or of purging deleted data from the disks.
    64 Erase,
    /// Stores or deletes a key of the server API, in shard 0.
    36 ApiKeyChange,
    /// Stores or deletes a webhook endpoint, in shard 0.
    37 WebhookChange,
    /// Replaces or deletes an app's ranking model, in shard 0.
    58 RankingChange,
    /// Records the results of attempts to deliver webhooks or notifications.
    38 Settle,
    /// Queues dead letters again, or deletes them.
    39 Replay,
    /// Deletes rows of a queue whose endpoint is gone.
    40 Purge,
    /// Sets or removes a device's push subscription.
    41 PushChange,
}

impl Command {
    /// Whether the command adds, merges or hides runs. The host applies its entry separately.
    pub(crate) const fn changes_runs(&self) -> bool {
        matches!(
            self,
            Self::Flush(_) | Self::Cut(_) | Self::Merge(_) | Self::Expire(_)
        )
    }
}

/// The command that creates the cluster: its identity, shard count, members and desired placement.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Bootstrap {
    /// Random, 16 bytes.
    #[prost(bytes = "bytes", tag = "1")]
    pub cluster_id: Bytes,
    /// Random, never 0.
    #[prost(uint32, tag = "2")]
    pub generation: u32,
    /// How many ranges the map has.
    #[prost(uint32, tag = "3")]
    pub shards: u32,
    /// The member list, or `None` for a standalone node.
    #[prost(message, optional, tag = "4")]
    pub registry: Option<Registry>,
    /// In a cluster, the desired voters of each shard, the system shard first. The first voter is the
    /// preferred leader.
    #[prost(message, repeated, tag = "5")]
    pub plan: Vec<Placement>,
}

/// The cluster's settings. In shard 0 the command changes them. Every other shard logs a copy, so that
/// `step` finds them in its own log.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Settings {
    /// Orders changes of the generation and the shard map.
    #[prost(uint64, tag = "1")]
    pub version: u64,
    /// The cluster's generation.
    #[prost(uint32, tag = "2")]
    pub generation: u32,
    /// The epoch of the shard map.
    #[prost(uint32, tag = "3")]
    pub epoch: u32,
    /// How many ranges the map has.
    #[prost(uint32, tag = "4")]
    pub shards: u32,
    /// Members of a group.
    #[prost(uint32, tag = "5")]
    pub group_members: u32,
    /// Devices of a user.
    #[prost(uint32, tag = "6")]
    pub devices: u32,
    /// Encoded bytes of a content.
    #[prost(uint32, tag = "7")]
    pub content_bytes: u32,
    /// Users mentioned in a message.
    #[prost(uint32, tag = "8")]
    pub mentions: u32,
    /// Bytes of one destination's outbox, with the bodies it pins.
    #[prost(uint64, tag = "9")]
    pub outbox_bytes: u64,
    /// Random: the shard's first incarnation, taken only if it has none.
    #[prost(fixed64, tag = "10")]
    pub incarnation: u64,
    /// Whether messages can be sent only to users who have connected before. Naming a user then creates no
    /// inbox.
    #[prost(bool, tag = "11")]
    pub known_users_only: bool,
    /// The feature level: 0 until the cluster is finalized, then [`LEVEL`]. It never decreases.
    #[prost(uint32, tag = "20")]
    pub level: u32,
    /// Messages older than this are deleted; 0 keeps them. It is 0 until the cluster is finalized.
    #[prost(uint64, tag = "21")]
    pub retention_age_ms: u64,
    /// The size limit for one replica of all shards together; 0 is no limit. It is 0 until the
    /// cluster is finalized.
    #[prost(uint64, tag = "22")]
    pub retention_bytes: u64,
    /// Orders an administrator's changes of limits and retention. It is separate from `version`, which a shard raises
    /// by itself after a data loss.
    #[prost(uint64, tag = "23")]
    pub revision: u64,
    /// The number of the newest job that creates a backup. It never decreases.
    #[prost(uint64, tag = "52")]
    pub backup_begun: u64,
    /// The number of the newest such job that has ended. It never decreases.
    #[prost(uint64, tag = "53")]
    pub backup_ended: u64,
    /// What each webhook endpoint subscribes to. It is empty until the cluster is finalized.
    #[prost(message, repeated, tag = "32")]
    pub webhooks: Vec<Subscription>,
    /// Orders changes of `webhooks`.
    #[prost(uint64, tag = "33")]
    pub webhooks_revision: u64,
}

/// The command that starts a device's session. It creates the inbox and the device if they are new.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Attach {
    /// The app that the token names.
    #[prost(string, tag = "1")]
    pub app: String,
    /// The token's `sub`.
    #[prost(string, tag = "2")]
    pub name: String,
    /// `UserId::of(app, name)`.
    #[prost(fixed64, tag = "3")]
    pub user: u64,
    /// Which of the user's devices begins a session.
    #[prost(fixed64, tag = "4")]
    pub device: u64,
    /// The cursor the device resumes from, if it resumes.
    #[prost(uint64, optional, tag = "5")]
    pub resume_seq: Option<u64>,
    /// The generation that the device last saw, or 0 if it is unknown.
    #[prost(uint32, tag = "6")]
    pub generation: u32,
    /// The user's devices that have a session now. They are evicted last.
    #[prost(fixed64, repeated, tag = "7")]
    pub present: Vec<u64>,
    /// When the token was issued, in ms since 1970. It is absent until the cluster is finalized.
    #[prost(uint64, optional, tag = "25")]
    pub issued_ms: Option<u64>,
    /// The device's name, or empty to keep it. It is empty until the cluster is finalized.
    #[prost(string, tag = "26")]
    pub device_name: String,
}

/// The command that sends a message to a user or a group. The content is in the command's body.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Send {
    /// The sender's app.
    #[prost(string, tag = "1")]
    pub app: String,
    /// The user of the session that asked.
    #[prost(fixed64, tag = "2")]
    pub sender: u64,
    /// The sender's name.
    #[prost(string, tag = "3")]
    pub sender_name: String,
    /// The client message id, 16 bytes.
    #[prost(bytes = "bytes", tag = "4")]
    pub client_id: Bytes,
    /// A user id or group id: the conversation as the sender sees it.
    #[prost(fixed64, tag = "5")]
    pub to: u64,
    /// The receiver's name, if the client named one: its inbox may be created.
    #[prost(string, optional, tag = "6")]
    pub to_name: Option<String>,
    /// Highest msg_id seen by the sender; 0 for none.
    #[prost(int64, tag = "7")]
    pub after: i64,
    /// The client id of the preceding message in flight, or empty.
    #[prost(bytes = "bytes", tag = "8")]
    pub previous: Bytes,
    /// Digest of the decoded fields content, to, reply_to, mentions, silent.
    #[prost(fixed64, tag = "9")]
    pub digest: u64,
    /// The error code if the session found the message over a limit, otherwise 0. A limit may have been
    /// lowered since the first attempt, so such a SEND is still deduplicated. It has no body, and is
    /// refused with this error unless it is a retry.
    #[prost(uint32, tag = "10")]
    pub beyond: u32,
    /// The sender's session knows that the server has assigned an id at least as high as `after`.
    #[prost(bool, tag = "11")]
    pub after_is_vouched: bool,
    /// The epoch in which the content was encrypted, if it is. It is absent until the cluster is
    /// finalized.
    #[prost(uint64, optional, tag = "44")]
    pub epoch: Option<u64>,
}

/// The command that creates or changes a group. Creation is an operation on the group that
/// `GroupId::of(actor, op_id)` names.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GroupOp {
    /// The actor's app.
    #[prost(string, tag = "1")]
    pub app: String,
    /// The user who performs the operation.
    #[prost(fixed64, tag = "2")]
    pub actor: u64,
    /// The actor's name.
    #[prost(string, tag = "3")]
    pub actor_name: String,
    /// The op id, 16 bytes.
    #[prost(bytes = "bytes", tag = "4")]
    pub op_id: Bytes,
    /// The group that is made or changed.
    #[prost(fixed64, tag = "5")]
    pub group: u64,
    /// `chat_wire::frame::group_change::Kind`.
    #[prost(int32, tag = "6")]
    pub change: i32,
    /// Created or renamed: the group's name.
    #[prost(string, tag = "7")]
    pub name: String,
    /// The members concerned. Removals and role changes carry only ids, and the body has the names.
    #[prost(message, repeated, tag = "8")]
    pub members: Vec<chat_wire::frame::Member>,
    /// Digest of the decoded fields.
    #[prost(fixed64, tag = "9")]
    pub digest: u64,
    /// The same as [`Send::beyond`]. Such an operation names no members.
    #[prost(uint32, tag = "10")]
    pub beyond: u32,
    /// For an addition, the users whom the body omits because they were already members when it was
    /// proposed, in the order of `members`.
    #[prost(fixed64, repeated, tag = "11")]
    pub left_out: Vec<u64>,
    /// Whether a creation makes a channel. It is false until the cluster is finalized.
    #[prost(bool, tag = "25")]
    pub channel: bool,
    /// The server API asks, so the actor needs no membership and has the rights of an owner.
    #[prost(bool, tag = "30")]
    pub by_server: bool,
    /// The MLS commit or request to join. It is absent until the cluster is finalized.
    #[prost(message, optional, tag = "44")]
    pub mls: Option<MlsOp>,
}

/// The command that applies one entry of a source shard's outbox at its destination.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Deliver {
    /// The shard whose outbox it is.
    #[prost(uint32, tag = "1")]
    pub source: u32,
    /// The source's incarnation. Its entries are applied only after its handshake.
    #[prost(fixed64, tag = "2")]
    pub incarnation: u64,
    /// The entry's number in the outbox for this shard. Number 0 is the handshake, which asks what has been
    /// applied. Every incarnation but the first begins with it.
    #[prost(uint64, tag = "3")]
    pub number: u64,
    /// What to do; none with number 0.
    #[prost(message, optional, tag = "4")]
    pub effect: Option<OutboxEffect>,
    /// The highest number that the source has seen confirmed. A destination that has applied less was
    /// truncated or restored. The entries in between are lost, and it continues from here.
    #[prost(uint64, tag = "5")]
    pub confirmed: u64,
    /// In a handshake, when the incarnation began. The later incarnation wins, in whatever order handshakes
    /// arrive.
    #[prost(uint64, tag = "6")]
    pub since_ms: u64,
}

impl Deliver {
    /// The sender, if this entry is a sent copy, or the copy of an author's own operation.
    pub(crate) fn sent_copy_of(&self) -> Option<chat_wire::ids::UserId> {
        match self.effect.as_ref()?.effect.as_ref()? {
            Effect::SentCopy(copy) => Some(chat_wire::ids::UserId(copy.sender)),
            Effect::Operation(copy)
                if copy.group().is_none() && copy.author == copy.action.actor =>
            {
                Some(chat_wire::ids::UserId(copy.author))
            }
            Effect::GroupMessage(_)
            | Effect::GroupChange(_)
            | Effect::Operation(_)
            | Effect::Mention(_)
            | Effect::DeviceList(_)
            | Effect::Block(_) => None,
        }
    }
}

/// What an outbox entry does at its destination.
#[derive(Clone, PartialEq, prost::Message)]
pub struct OutboxEffect {
    /// The kind of the entry.
    #[prost(oneof = "Effect", tags = "1, 2, 3, 20, 21, 30, 44")]
    pub effect: Option<Effect>,
}

/// The kinds of outbox entry.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Effect {
    /// The sender's own history. Has the message's body.
    #[prost(message, tag = "1")]
    SentCopy(SentCopy),
    /// A group's message for the members who live here. Has its body.
    #[prost(message, tag = "2")]
    GroupMessage(GroupMessage),
    /// A group's change, with what it does to the roster. Has its body.
    #[prost(message, tag = "3")]
    GroupChange(GroupChanged),
    /// An edit, a deletion or a reaction. Has its body.
    #[prost(message, tag = "20")]
    Operation(OperationCopy),
    /// A user of the destination was blocked or unblocked.
    #[prost(message, tag = "21")]
    Block(Block),
    /// A channel's message mentions users of the destination.
    #[prost(message, tag = "30")]
    Mention(Mention),
    /// The devices of a member, for encrypted groups whose home is the destination.
    #[prost(message, tag = "44")]
    DeviceList(DeviceList),
}

/// An outbox entry that records a user's own message in that user's inbox.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SentCopy {
    /// The sender, whose inbox gets it.
    #[prost(fixed64, tag = "1")]
    pub sender: u64,
    /// The sender's app.
    #[prost(string, tag = "2")]
    pub app: String,
    /// The sender's name.
    #[prost(string, tag = "3")]
    pub sender_name: String,
    /// The receiver: the conversation as the sender sees it.
    #[prost(fixed64, tag = "4")]
    pub conversation: u64,
    /// The receiver's name.
    #[prost(string, tag = "5")]
    pub conversation_name: String,
    /// The message's number.
    #[prost(int64, tag = "6")]
    pub msg_id: i64,
    /// An earlier account of the receiver was erased, so the conversation's name is stored again.
    #[prost(bool, tag = "60")]
    pub renews_name: bool,
}

/// An outbox entry that delivers a group message to the members in the destination shard.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GroupMessage {
    /// The group whose roster says who gets it.
    #[prost(fixed64, tag = "1")]
    pub group: u64,
    /// Its place in the group's log.
    #[prost(uint64, tag = "2")]
    pub group_seq: u64,
    /// As the group's home numbered it: the same in every inbox.
    #[prost(int64, tag = "3")]
    pub msg_id: i64,
    /// The member whose own event it is.
    #[prost(fixed64, tag = "4")]
    pub sender: u64,
    /// The sender's name.
    #[prost(string, tag = "5")]
    pub sender_name: String,
}

/// An outbox entry that delivers a group change. The destination adds members, then delivers the event to
/// all members, then removes members.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GroupChanged {
    /// The event; none with entries that only carry more of `joined` or `left`.
    #[prost(message, optional, tag = "1")]
    pub event: Option<GroupMessage>,
    /// The app of the group and all its members.
    #[prost(string, tag = "2")]
    pub app: String,
    /// The group's name from now on.
    #[prost(string, tag = "3")]
    pub name: String,
    /// The users of the destination shard who join.
    #[prost(message, repeated, tag = "4")]
    pub joined: Vec<chat_wire::frame::Member>,
    /// The users of the destination shard who leave or are removed.
    #[prost(fixed64, repeated, tag = "5")]
    pub left: Vec<u64>,
    /// The group whose roster changes.
    #[prost(fixed64, tag = "6")]
    pub group: u64,
    /// Whether the group is a channel. Every entry then has the event, for those whom it names.
    #[prost(bool, tag = "25")]
    pub channel: bool,
    /// In a channel, whether the next entry carries more of the same change.
    #[prost(bool, tag = "26")]
    pub is_continued: bool,
    /// Whether the group is encrypted.
    #[prost(bool, tag = "44")]
    pub encrypted: bool,
}

/// The command that deletes the outbox entries which a destination has applied.
#[derive(Clone, PartialEq, prost::Message)]
pub struct OutboxConfirm {
    /// The shard that has applied the entries.
    #[prost(uint32, tag = "1")]
    pub destination: u32,
    /// Of which incarnation.
    #[prost(fixed64, tag = "2")]
    pub incarnation: u64,
    /// Everything up to here is applied there.
    #[prost(uint64, tag = "3")]
    pub number: u64,
}

/// The command that stores a batch of device cursors and the marks that follow from them.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Acks {
    /// One item per device, or per user for a SEEN mark.
    #[prost(message, repeated, tag = "1")]
    pub devices: Vec<DeviceAck>,
}

/// One device's acknowledgements since the previous batch.
#[derive(Clone, PartialEq, prost::Message)]
pub struct DeviceAck {
    /// The user whose inbox has the cursor.
    #[prost(fixed64, tag = "1")]
    pub user: u64,
    /// Whose cursor it is.
    #[prost(fixed64, tag = "2")]
    pub device: u64,
    /// Its cursor; merged by max. 0 leaves it.
    #[prost(uint64, tag = "3")]
    pub cursor: u64,
    /// Marks that follow from the cursor, and MARKs of the device.
    #[prost(message, repeated, tag = "4")]
    pub marks: Vec<ConversationMark>,
}

/// Watermarks of one user in one conversation, merged by max.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ConversationMark {
    /// The conversation as the user sees it.
    #[prost(fixed64, tag = "1")]
    pub conversation: u64,
    /// Delivered up to.
    #[prost(int64, tag = "2")]
    pub delivered: i64,
    /// Seen up to; raises `delivered`.
    #[prost(int64, tag = "3")]
    pub seen: i64,
}

/// The command that merges marks from other shards into the inboxes and groups of this shard.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Marks {
    /// Merged by max at the receiving shard.
    #[prost(message, repeated, tag = "1")]
    pub marks: Vec<RemoteMark>,
}

/// A mark on its way to a peer's inbox or to a group's home.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RemoteMark {
    /// Whose inbox or which group it goes to.
    #[prost(fixed64, tag = "1")]
    pub target: u64,
    /// Who has read.
    #[prost(fixed64, tag = "2")]
    pub user: u64,
    /// Delivered up to.
    #[prost(int64, tag = "3")]
    pub delivered: i64,
    /// Seen up to.
    #[prost(int64, tag = "4")]
    pub seen: i64,
}

/// The command that deletes the pending rows of marks which their destination has applied.
#[derive(Clone, PartialEq, prost::Message)]
pub struct MarksConfirm {
    /// The marks as they were sent. A pending row is deleted only if it still has this value.
    #[prost(message, repeated, tag = "1")]
    pub marks: Vec<RemoteMark>,
}

/// The command that makes every replica write the state before its entry to segments.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Flush {}

/// The command that raises the retention low-water mark and the deduplication limit of one inbox.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Floor {
    /// The key of the inbox.
    #[prost(fixed64, tag = "1")]
    pub inbox: u64,
    /// The first event that can still be read.
    #[prost(uint64, tag = "2")]
    pub oldest_seq: u64,
    /// Client ids dated before this (ms since 1970) are TOO_OLD.
    #[prost(uint64, tag = "3")]
    pub dedup_before_ms: u64,
}

/// The command that starts a new incarnation of a shard's outboxes after a restore or a truncated log.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Incarnation {
    /// A random number. The proposer draws it, because applying must be deterministic.
    #[prost(fixed64, tag = "1")]
    pub incarnation: u64,
}

/// The command that records a destination's answer to the handshake of a new incarnation.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Handshake {
    /// The destination that answers.
    #[prost(uint32, tag = "1")]
    pub destination: u32,
    /// The new incarnation it was told.
    #[prost(fixed64, tag = "2")]
    pub incarnation: u64,
    /// The last number that it applied from the previous incarnation.
    #[prost(uint64, tag = "3")]
    pub applied: u64,
}

#[cfg(test)]
mod tests;
