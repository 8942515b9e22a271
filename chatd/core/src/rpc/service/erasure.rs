//! The queries about erasures and exports, and their answers.

use chat_proto::{
    frame,
    ids::{GroupId, ShardId, UserId},
};

use crate::schema::command::erasure::Erasure;
use crate::schema::rows::account::Token;
use crate::schema::rows::erasure::{Erased, Ledger, State};

/// A read for an erasure or an export. It fills only the named fields of [`Found`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Query {
    /// At shard 0: `ledger`, and the `erasures` that are not removed yet.
    Open,
    /// At shard 0: `ledger`, `erasures` and `purged_ms`.
    Erasures {
        /// The lowest id.
        first: u64,
        /// The most erasures. The shard returns no more than 200.
        limit: u32,
    },
    /// At a data shard: `state`, `highest_id` and `outboxes`.
    Shard,
    /// At the user's shard: `erased`, `has_inbox`, `name` and `revoked_tokens`.
    User {
        /// The user.
        user: UserId,
    },
    /// At the user's shard: a page of `groups`, which is empty at the end.
    Groups {
        /// The user.
        user: UserId,
        /// The last group of the previous page, or 0.
        after: u64,
    },
    /// At the group's home: `successor`.
    Successor {
        /// The group.
        group: GroupId,
        /// The member who is about to be removed.
        user: UserId,
    },
    /// At the user's shard: a page of the inbox's `events`, which is empty at the end.
    Inbox {
        /// The user.
        user: UserId,
        /// The last `inbox_seq` of the previous page, or 0.
        after: u64,
    },
    /// At a channel's home: a page of the `events` that a user wrote, which is empty at the end.
    Written {
        /// The channel.
        group: GroupId,
        /// The author.
        user: UserId,
        /// The last message id of the previous page, or 0.
        after: u64,
    },
    /// At a channel's home: some `events` with the reactions of a user, and `next`, whose `seq` is a message id.
    Reacted {
        /// The channel.
        group: GroupId,
        /// The user.
        user: UserId,
        /// The last message that the previous page has examined, or 0.
        after: u64,
    },
    /// At a data shard: some imported `events` that a user wrote without being a member, and `next`.
    Imported {
        /// The shard whose groups are searched.
        shard: ShardId,
        /// The hash of the app.
        app: u64,
        /// The author.
        user: UserId,
        /// The `next` of the previous page, or the default.
        from: LogPlace,
    },
}

/// A place in the logs of an app's groups, which are ordered by their creation.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct LogPlace {
    /// When the group was created.
    #[prost(uint64, tag = "1")]
    pub created_ms: u64,
    /// The group.
    #[prost(fixed64, tag = "2")]
    pub group: u64,
    /// The next entry of its log, or 0 before the first.
    #[prost(uint64, tag = "3")]
    pub seq: u64,
}

/// The answer to a [`Query`] or a step.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Found {
    /// The state of the purge rounds.
    #[prost(message, required, tag = "1")]
    pub ledger: Ledger,
    /// The erasures that were read.
    #[prost(message, repeated, tag = "2")]
    pub erasures: Vec<Erasure>,
    /// For each erasure, when all nodes had purged it, or 0.
    #[prost(uint64, repeated, tag = "3")]
    pub purged_ms: Vec<u64>,
    /// The shard's progress.
    #[prost(message, required, tag = "4")]
    pub state: State,
    /// The highest message id that the shard has assigned.
    #[prost(int64, tag = "5")]
    pub highest_id: i64,
    /// The outboxes with unconfirmed entries.
    #[prost(message, repeated, tag = "6")]
    pub outboxes: Vec<OutboxMark>,
    /// The user's row, if the user was ever erased.
    #[prost(message, optional, tag = "7")]
    pub erased: Option<Erased>,
    /// Whether the user has an inbox, or other rows in its place.
    #[prost(bool, tag = "8")]
    pub has_inbox: bool,
    /// Groups, by id.
    #[prost(message, repeated, tag = "9")]
    pub groups: Vec<GroupOfUser>,
    /// The member who must become an owner first, or 0.
    #[prost(fixed64, tag = "10")]
    pub successor: u64,
    /// Events, oldest first.
    #[prost(message, repeated, tag = "11")]
    pub events: Vec<frame::Event>,
    /// Where a search continues, unless it has ended.
    #[prost(message, optional, tag = "18")]
    pub next: Option<LogPlace>,
    /// In every answer, the number of shards if they have ever doubled, and otherwise 0.
    #[prost(uint32, tag = "80")]
    pub shards: u32,
    /// The user's name. It is empty without a profile.
    #[prost(string, tag = "100")]
    pub name: String,
    /// The tokens that the user's revoked devices have used.
    #[prost(message, repeated, tag = "101")]
    pub revoked_tokens: Vec<Token>,
}

/// The progress of an outbox.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct OutboxMark {
    /// The destination shard.
    #[prost(uint64, tag = "1")]
    pub destination: u64,
    /// The newest row.
    #[prost(uint64, tag = "2")]
    pub last: u64,
    /// The last row that is applied and deleted.
    #[prost(uint64, tag = "3")]
    pub confirmed: u64,
}

/// A group or channel that a user has joined at some time.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct GroupOfUser {
    /// The group's id.
    #[prost(fixed64, tag = "1")]
    pub group: u64,
    /// The name that the user last saw.
    #[prost(string, tag = "2")]
    pub name: String,
    /// Whether the user is still a member.
    #[prost(bool, tag = "3")]
    pub is_member: bool,
    /// The picture that the user last saw. It is empty for a channel.
    #[prost(string, tag = "80")]
    pub avatar_url: String,
}
