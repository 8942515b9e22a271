//! The commands that move cursors and marks.

/// The command that stores a batch of device cursors and the marks that follow from them.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Acks {
    /// One item per device, or per user for a SEEN mark.
    #[prost(message, repeated, tag = "1")]
    pub devices: Vec<DeviceAck>,
    /// The users whose foreground sessions have ended. It is empty before feature level 4.
    #[prost(message, repeated, tag = "2")]
    pub departures: Vec<Departure>,
}

/// The end of a user's last foreground session.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Departure {
    /// The user who went offline.
    #[prost(fixed64, tag = "1")]
    pub user: u64,
    /// When the session ended, in ms since 1970.
    #[prost(uint64, tag = "2")]
    pub unix_ms: u64,
}

/// One device's acknowledgements since the previous batch.
#[derive(Clone, PartialEq, prost::Message)]
pub struct DeviceAck {
    /// The user whose inbox has the cursor.
    #[prost(fixed64, tag = "1")]
    pub user: u64,
    /// The device that has acknowledged.
    #[prost(fixed64, tag = "2")]
    pub device: u64,
    /// The device's cursor, which is merged by maximum. 0 leaves it unchanged.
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
    /// The message id up to which the conversation is delivered.
    #[prost(int64, tag = "2")]
    pub delivered: i64,
    /// The message id up to which the conversation is read. It also raises `delivered`.
    #[prost(int64, tag = "3")]
    pub seen: i64,
}

/// The command that merges marks from other shards into the inboxes and groups of this shard.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Marks {
    /// The marks, which the receiving shard merges by maximum.
    #[prost(message, repeated, tag = "1")]
    pub marks: Vec<RemoteMark>,
}

/// A mark on its way to a peer's inbox or to a group's home.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RemoteMark {
    /// The user or the group that receives the mark.
    #[prost(fixed64, tag = "1")]
    pub target: u64,
    /// The user whose mark it is.
    #[prost(fixed64, tag = "2")]
    pub user: u64,
    /// The message id up to which the conversation is delivered.
    #[prost(int64, tag = "3")]
    pub delivered: i64,
    /// The message id up to which the conversation is read.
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
