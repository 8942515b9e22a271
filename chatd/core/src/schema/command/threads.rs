//! The command that marks a thread as read.

/// The command that raises a user's read mark in a thread.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ThreadMark {
    /// The reader's app.
    #[prost(string, tag = "1")]
    pub app: String,
    /// The reader.
    #[prost(fixed64, tag = "2")]
    pub user: u64,
    /// The other user or the group.
    #[prost(fixed64, tag = "3")]
    pub conversation: u64,
    /// The message that began the thread.
    #[prost(int64, tag = "4")]
    pub root: i64,
    /// The user has read up to this id.
    #[prost(int64, tag = "5")]
    pub seen: i64,
}
