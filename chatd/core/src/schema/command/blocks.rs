//! The command that blocks or unblocks a user.

/// The command that blocks or unblocks a user. As an outbox entry, it tells that user's shard.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Block {
    /// The user who blocks.
    #[prost(fixed64, tag = "1")]
    pub user: u64,
    /// The user who is blocked.
    #[prost(fixed64, tag = "2")]
    pub other: u64,
    /// That user's name, if the client gave it.
    #[prost(string, tag = "3")]
    pub other_name: String,
    /// True to block, and false to unblock.
    #[prost(bool, tag = "4")]
    pub blocked: bool,
}
