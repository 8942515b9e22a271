//! The commands of an import.

/// The most messages of one conversation with the same millisecond.
pub const ORDINALS: u16 = 512;

/// The command that stores a message under an id of the past. The content is in the command's body.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ImportMessage {
    /// The app of both users, or of the group.
    #[prost(string, tag = "1")]
    pub app: String,
    /// The author's name. It is empty, like the body, if the leader has found that an erasure covers the message.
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
