//! The command with which users are erased and disks are purged. `features::erasure::procedure` orders its steps.

use crate::schema::rows::erasure::Reopen;

/// The request to erase a user, with its progress. Shard 0 keeps it for ever. It holds no user name.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Erasure {
    /// The erasure's id, or 0 in a new request. Ids rise with time.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// The user's app.
    #[prost(string, tag = "2")]
    pub app: String,
    /// The user's id.
    #[prost(fixed64, tag = "3")]
    pub user: u64,
    /// Whether the user's messages and name also leave the conversations of others.
    #[prost(bool, tag = "4")]
    pub messages: bool,
    /// When the erasure was requested. All times are in ms since 1970.
    #[prost(uint64, tag = "5")]
    pub requested_ms: u64,
    /// When the data must have left the disks.
    #[prost(uint64, tag = "6")]
    pub deadline_ms: u64,
    /// When every shard had hidden the data, or 0.
    #[prost(uint64, tag = "7")]
    pub hidden_ms: u64,
    /// When the groups, the media and the inbox were removed, or 0.
    #[prost(uint64, tag = "8")]
    pub removed_ms: u64,
    /// The first purge round that covers it, or 0 before it is removed.
    #[prost(uint64, tag = "9")]
    pub round: u64,
    /// The name had no account, and no earlier erasure has found one.
    #[prost(bool, tag = "20")]
    pub is_unknown: bool,
    /// In a new request, a hash of its idempotency key, or 0.
    #[prost(fixed64, tag = "21")]
    pub key: u64,
}

/// One step of an erasure or a purge round. Repeating a step changes nothing.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Erase {
    /// The step.
    #[prost(oneof = "EraseStep", tags = "1, 2, 3, 4, 5, 6, 7, 8, 9")]
    pub step: Option<EraseStep>,
}

/// The kinds of step.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum EraseStep {
    /// In shard 0, records an erasure. One with an id is applied again after a restore.
    #[prost(message, tag = "1")]
    Request(Erasure),
    /// In every data shard, hides the user's data and refuses commands by and for the user.
    #[prost(message, tag = "2")]
    Close(Erasure),
    /// In shard 0, records that the erasure with this id is hidden everywhere.
    #[prost(uint64, tag = "3")]
    Hidden(u64),
    /// In every data shard, makes the erasure final and frees the name. The user's own shard does so only
    /// after it has deleted the inbox.
    #[prost(message, tag = "4")]
    Reopen(Reopen),
    /// In shard 0, records that the erasure with this id only awaits a purge.
    #[prost(uint64, tag = "5")]
    Removed(u64),
    /// In shard 0, begins the purge round with this number.
    #[prost(uint64, tag = "6")]
    BeginRound(u64),
    /// In every data shard, schedules the rewrite of the runs if anything was deleted.
    #[prost(message, tag = "7")]
    Rewrite(Rewrite),
    /// In shard 0, records what a round still waits for.
    #[prost(message, tag = "8")]
    Report(RoundReport),
    /// In the user's own shard, makes the next flush delete the inbox. The user stays closed.
    #[prost(message, tag = "9")]
    Empty(Reopen),
}

/// See [`EraseStep::Rewrite`].
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Rewrite {
    /// The round's number.
    #[prost(uint64, tag = "1")]
    pub round: u64,
    /// The shard's count of deletions before its outboxes were drained. Later ones need another round.
    #[prost(uint64, tag = "2")]
    pub deletions: u64,
}

/// See [`EraseStep::Report`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RoundReport {
    /// The round's number.
    #[prost(uint64, tag = "1")]
    pub round: u64,
    /// One sentence for each node that has not finished. Without any, the round has ended.
    #[prost(string, repeated, tag = "2")]
    pub waiting: Vec<String>,
}
