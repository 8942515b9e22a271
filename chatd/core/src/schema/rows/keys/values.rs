//! The values of the rows that a shard's mechanisms use, each a protobuf message. Texts are `bytes` here,
//! because they were validated where they entered, and are compared and passed on without a copy.

use bytes::Bytes;
use chat_proto::frame::Sanction;
use prost::Message;

/// The owner of an inbox.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Profile {
    /// The user's id, which is the hash of the app and the name.
    #[prost(fixed64, tag = "1")]
    pub user: u64,
    /// The user's app. Users of another app do not find this inbox.
    #[prost(bytes = "bytes", tag = "2")]
    pub app: Bytes,
    /// The user's name, which is kept so that a second name with the same id is refused.
    #[prost(bytes = "bytes", tag = "3")]
    pub name: Bytes,
    /// When the inbox was created, in ms since 1970.
    #[prost(uint64, tag = "4")]
    pub created_ms: u64,
    /// Tokens that were issued before this time are refused; 0 if none was revoked.
    #[prost(uint64, tag = "25")]
    pub tokens_not_before_ms: u64,
    /// The user's ban from the app, which may have ended.
    #[prost(message, optional, boxed, tag = "70")]
    pub ban: Option<Box<Sanction>>,
    /// The user's mute in the whole app, which may have ended.
    #[prost(message, optional, boxed, tag = "71")]
    pub mute: Option<Box<Sanction>>,
}

/// A device's cursor and the time at which it was last seen.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Device {
    /// The last event that the device has acknowledged.
    #[prost(uint64, tag = "1")]
    pub cursor: u64,
    /// When the device last attached or acknowledged, in ms since 1970.
    #[prost(uint64, tag = "2")]
    pub seen_ms: u64,
}

/// An inbox's counters, which change with every event, and its retention low-water mark.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Head {
    /// The number of the inbox's newest event.
    #[prost(uint64, tag = "1")]
    pub seq: u64,
    /// The version of the inbox's newest mark.
    #[prost(uint64, tag = "2")]
    pub marks_version: u64,
    /// The first event that can still be read, or 0 if the low-water mark was never raised.
    #[prost(uint64, tag = "3")]
    pub oldest_seq: u64,
    /// Client ids dated before this are TOO_OLD.
    #[prost(uint64, tag = "4")]
    pub dedup_before_ms: u64,
    /// The time part of the highest message id that an entry of format 3 or later put into the inbox.
    #[prost(uint64, tag = "10")]
    pub newest_ms: u64,
    /// Number of the newest operation. Later events have no overlay, so reads skip the lookup.
    #[prost(uint64, tag = "20")]
    pub operation_seq: u64,
    /// How many users the owner has blocked. With 0, a SEND reads no block row.
    #[prost(uint32, tag = "21")]
    pub blocks: u32,
    /// Whether a device of the user may have a push subscription.
    #[prost(bool, tag = "30")]
    pub push: bool,
    /// The groups and channels that the user has created since feature level 4.
    #[prost(uint32, tag = "40")]
    pub created_groups: u32,
    /// The highest id of a message that has mentioned the user. Above it, no mention is looked up.
    #[prost(int64, tag = "70")]
    pub mention_id: i64,
}

impl Head {
    /// The first event that can still be read.
    #[must_use]
    pub fn oldest(&self) -> u64 {
        self.oldest_seq.max(1)
    }
}

/// The metadata that the conversation list shows.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Conversation {
    /// The peer's or the group's name.
    #[prost(bytes = "bytes", tag = "1")]
    pub name: Bytes,
    /// Whether the conversation is an encrypted group.
    #[prost(bool, tag = "44")]
    pub encrypted: bool,
    /// The id of the change that wrote the row, or 0 before feature level 4.
    #[prost(int64, tag = "60")]
    pub since_id: i64,
    /// The picture of a group that is no channel.
    #[prost(message, optional, tag = "80")]
    pub avatar: Option<Avatar>,
    /// The origin of a group's name.
    #[prost(message, optional, tag = "100")]
    pub name_origin: Option<NameOrigin>,
}

/// The users with whose messages a group's name is erased. It is absent if the backend has set the name, and if the name is
/// from before feature level 7.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct NameOrigin {
    /// The user who has set the name.
    #[prost(fixed64, tag = "1")]
    pub set_by: u64,
    /// The other user of an encrypted one-to-one conversation, which is named after both, or 0.
    #[prost(fixed64, tag = "2")]
    pub peer: u64,
    /// The id of that change.
    #[prost(int64, tag = "3")]
    pub set_id: i64,
}

/// A group's picture. It is erased with the messages of the user who has set it.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Avatar {
    /// The picture's URL, which is never empty.
    #[prost(bytes = "bytes", tag = "1")]
    pub url: Bytes,
    /// The user who has set it, or 0 for the backend.
    #[prost(fixed64, tag = "2")]
    pub set_by: u64,
    /// The id of that change.
    #[prost(int64, tag = "3")]
    pub set_id: i64,
}

impl Avatar {
    /// The URL as frames have it, which is empty without a picture.
    pub(crate) fn url_of(avatar: Option<&Self>) -> String {
        avatar.map_or_else(String::new, |it| {
            String::from_utf8_lossy(&it.url).into_owned()
        })
    }
}

/// The first answer to a client id, stored for deduplication.
#[derive(Clone, PartialEq, Message)]
pub struct Answered {
    /// Sequence number in the inbox or group.
    #[prost(uint64, tag = "1")]
    pub seq: u64,
    /// The message id, or 0 if an operation changed nothing.
    #[prost(int64, tag = "2")]
    pub msg_id: i64,
    /// Digest of the fields that came with the id.
    #[prost(fixed64, tag = "3")]
    pub digest: u64,
    /// The rest of the answer, if the request was a group operation.
    #[prost(message, optional, tag = "4")]
    pub op: Option<OpAnswer>,
    /// The log index that wrote the row, if the id was below the shard's low-water mark then, and otherwise 0.
    #[prost(uint64, tag = "10")]
    pub position: u64,
}

/// The part of a stored answer that only group operations have.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct OpAnswer {
    /// The group's name.
    #[prost(bytes = "bytes", tag = "1")]
    pub name: Bytes,
    /// How many members the group had then.
    #[prost(uint32, tag = "2")]
    pub members: u32,
    /// The actor's role.
    #[prost(int32, tag = "3")]
    pub role: i32,
    /// The group's epoch.
    #[prost(uint64, tag = "4")]
    pub epoch: u64,
    /// The origin of the name.
    #[prost(message, optional, tag = "100")]
    pub name_origin: Option<NameOrigin>,
}

/// The state of the outbox for one destination. Row numbers are never reused, and the destination sees the
/// row number plus `shift`.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct OutboxState {
    /// The newest row.
    #[prost(uint64, tag = "1")]
    pub last: u64,
    /// The last row that the destination has applied. The rows up to it are deleted.
    #[prost(uint64, tag = "2")]
    pub confirmed: u64,
    /// Bytes of all entries up to `last`, since the outbox began.
    #[prost(uint64, tag = "3")]
    pub sum_bytes: u64,
    /// The bytes of all entries up to `confirmed`, since the outbox began.
    #[prost(uint64, tag = "4")]
    pub confirmed_bytes: u64,
    /// The offset from a row's number to the number that the destination sees.
    #[prost(uint64, tag = "5")]
    pub shift: u64,
    /// The incarnation is new, and the destination has not yet reported what it had applied. No entry is
    /// sent before it has.
    #[prost(bool, tag = "6")]
    pub handshake: bool,
    /// The last row from before the new incarnation.
    #[prost(uint64, tag = "7")]
    pub cut: u64,
}

/// How far this shard has applied a source's outbox.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Source {
    /// The source's incarnation. Entries of another one are not applied.
    #[prost(fixed64, tag = "1")]
    pub incarnation: u64,
    /// The number of the last applied entry.
    #[prost(uint64, tag = "2")]
    pub applied: u64,
    /// When that incarnation began, or 0 for the first. Earlier incarnations are ignored.
    #[prost(uint64, tag = "3")]
    pub since_ms: u64,
}

/// The message ids that a shard has used.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Last {
    /// The highest id that was used.
    #[prost(int64, tag = "1")]
    pub msg_id: i64,
    /// Ranges below it that were skipped, in ascending order.
    #[prost(message, repeated, tag = "2")]
    pub unused: Vec<UnusedIds>,
}

/// A range of message ids that a shard skipped.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct UnusedIds {
    /// The range begins above this id.
    #[prost(int64, tag = "1")]
    pub after: i64,
    /// The range ends before this time part of an id.
    #[prost(uint64, tag = "2")]
    pub before_ms: u64,
}

/// A shard's incarnation.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Incarnation {
    /// A random number. The proposer draws it, because applying must be deterministic.
    #[prost(fixed64, tag = "1")]
    pub incarnation: u64,
    /// The number of earlier incarnations. The outboxes of the first one need no handshake.
    #[prost(uint32, tag = "2")]
    pub earlier: u32,
    /// When the incarnation began, in ms since 1970. It is later than all earlier ones, even if the clock went back.
    #[prost(uint64, tag = "3")]
    pub since_ms: u64,
}

/// The value of a conversation row or a block row.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Named {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) name: Bytes,
    /// An id above the cutoff, if the name was stored after its user had been erased.
    #[prost(int64, tag = "60")]
    pub(crate) since_id: i64,
}

impl OutboxState {
    /// The bytes of the unconfirmed entries.
    #[must_use]
    pub const fn bytes(&self) -> u64 {
        self.sum_bytes - self.confirmed_bytes
    }

    pub(crate) fn wire(&self, row: u64) -> u64 {
        row.saturating_add(self.shift)
    }
}
