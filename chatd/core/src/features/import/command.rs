//! The commands of an import, and the ids of its messages.

use chat_proto::ids::{ConversationId, MsgId, UserId};

/// The most messages of one conversation with the same millisecond.
pub const ORDINALS: u16 = 512;

/// The id of the message that `sender` wrote to `to` as the `ordinal`th of the conversation in this millisecond.
/// The lowest bit of a direct message says who wrote it, because its id names no shard.
pub(super) fn id_of(unix_ms: u64, ordinal: u16, sender: UserId, to: ConversationId) -> MsgId {
    let is_from_higher = to.user().is_some_and(|receiver| sender > receiver);
    MsgId::imported(unix_ms, ordinal << 1 | u16::from(is_from_higher))
}

/// Whether `sender` wrote an imported direct message, and not `other`.
pub(crate) fn is_from(msg_id: MsgId, sender: UserId, other: UserId) -> bool {
    (msg_id.counter() & 1 == 1) == (sender > other)
}

/// The command that stores a message under an id of the past. The content is in the command's body.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ImportMessage {
    /// The app of both users, or of the group.
    #[prost(string, tag = "1")]
    pub app: String,
    /// The author's name.
    #[prost(string, tag = "2")]
    pub sender_name: String,
    /// The receiver or the group.
    #[prost(fixed64, tag = "3")]
    pub to: u64,
    /// The receiver's name. It is empty for a group.
    #[prost(string, tag = "4")]
    pub to_name: String,
    /// The message's id.
    #[prost(int64, tag = "5")]
    pub msg_id: i64,
    /// The id of the message before it that is still in flight, or 0. A group's log only grows at its end.
    #[prost(int64, tag = "6")]
    pub previous_id: i64,
}

/// The command that raises a user's read mark in a conversation, whose messages may still be on their way.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct ImportMark {
    /// The reader.
    #[prost(fixed64, tag = "1")]
    pub user: u64,
    /// The other user or the group.
    #[prost(fixed64, tag = "2")]
    pub conversation: u64,
    /// The user has read up to this id.
    #[prost(int64, tag = "3")]
    pub seen: i64,
}
