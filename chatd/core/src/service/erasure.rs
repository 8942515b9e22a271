//! The queries about erasures and exports, their answers, and the rows that those answers carry.

use chat_wire::{
    frame,
    ids::{GroupId, UserId},
};

use crate::command::{Erasure, Reopen};

/// The most sentences of a report that are stored, and the bytes of each.
const WAITING: usize = 10;
const WAITING_BYTES: usize = 300;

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
    /// At the user's shard: `erased` and `has_inbox`.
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
}

/// The answer to a [`Query`] or a step.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Found {
    /// The state of the purge rounds.
    #[prost(message, required, tag = "1")]
    pub ledger: Ledger,
    /// Erasures.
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
    /// Whether the user has an inbox.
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
}

/// The cluster's purge rounds, as shard 0 stores them. Times are in ms since 1970.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Ledger {
    /// The id of the newest erasure.
    #[prost(uint64, tag = "1")]
    pub last_id: u64,
    /// The newest round.
    #[prost(uint64, tag = "2")]
    pub round: u64,
    /// When it began.
    #[prost(uint64, tag = "3")]
    pub round_ms: u64,
    /// The newest round that all nodes have finished.
    #[prost(uint64, tag = "4")]
    pub ended_round: u64,
    /// When the oldest erasure that awaits the next round was requested, or 0.
    #[prost(uint64, tag = "5")]
    pub wanted_ms: u64,
    /// What the unfinished round waits for.
    #[prost(string, repeated, tag = "6")]
    pub waiting: Vec<String>,
}

/// How far an outbox has got.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct OutboxMark {
    /// The destination shard.
    #[prost(uint64, tag = "1")]
    pub destination: u64,
    /// The newest row.
    #[prost(uint64, tag = "2")]
    pub last: u64,
    /// The rows up to here are applied and deleted.
    #[prost(uint64, tag = "3")]
    pub confirmed: u64,
}

/// A group or channel that a user has joined at some time.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct GroupOfUser {
    /// Its id.
    #[prost(fixed64, tag = "1")]
    pub group: u64,
    /// The name that the user last saw.
    #[prost(string, tag = "2")]
    pub name: String,
    /// Whether the user is still a member.
    #[prost(bool, tag = "3")]
    pub is_member: bool,
}

/// What a shard knows of an erased user.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Erased {
    /// The id of the latest erasure.
    #[prost(uint64, tag = "1")]
    pub erasure: u64,
    /// That erasure is under way.
    #[prost(bool, tag = "2")]
    pub is_closed: bool,
    /// It includes the user's messages.
    #[prost(bool, tag = "3")]
    pub closes_messages: bool,
    /// Tokens that were issued before this time are refused.
    #[prost(uint64, tag = "4")]
    pub tokens_not_before_ms: u64,
    /// Messages to the user are erased up to this id.
    #[prost(int64, tag = "5")]
    pub inbox_through: i64,
    /// The user's messages and name are erased up to this id.
    #[prost(int64, tag = "6")]
    pub messages_through: i64,
    /// In the user's own shard, the id of the latest erasure that has deleted the inbox.
    #[prost(uint64, tag = "7")]
    pub emptied: u64,
}

/// How far a shard has got with erasures and purges.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct State {
    /// Whether any user was erased. Without one, reads look for no [`Erased`] row.
    #[prost(bool, tag = "1")]
    pub has_erasures: bool,
    /// Counts the commands that have deleted a message or erased a user.
    #[prost(uint64, tag = "2")]
    pub deletions: u64,
    /// The time of the oldest of them that no round covers, or 0.
    #[prost(uint64, tag = "3")]
    pub deleted_ms: u64,
    /// The last round that the shard has joined.
    #[prost(uint64, tag = "4")]
    pub round: u64,
    /// The runs up to the next flush are to be rewritten.
    #[prost(bool, tag = "5")]
    pub rewrites_next_flush: bool,
    /// The runs up to this position are to be rewritten.
    #[prost(uint64, tag = "6")]
    pub rewrite_through: u64,
    /// The rewrites of the runs up to this position are planned.
    #[prost(uint64, tag = "7")]
    pub planned_through: u64,
    /// Webhook events that were queued before this time lose the text of deleted messages.
    #[prost(uint64, tag = "8")]
    pub queued_before_ms: u64,
    /// The erasure whose inbox the next flush deletes.
    #[prost(message, optional, tag = "9")]
    pub emptying: Option<Reopen>,
    /// The log index of the last flush that deleted an inbox.
    #[prost(uint64, tag = "10")]
    pub emptied_at: u64,
}

impl State {
    pub(crate) const fn wants_flush(&self) -> bool {
        self.rewrites_next_flush || self.emptying.is_some()
    }

    pub(crate) const fn has_unplanned_rewrites(&self) -> bool {
        self.planned_through < self.rewrite_through
    }

    pub(crate) const fn count_deletion(&mut self, now_ms: u64) {
        self.deletions += 1;
        if self.deleted_ms == 0 {
            self.deleted_ms = now_ms;
        }
    }
}

impl Erased {
    /// Whether the user's message with this id is hidden, or the name that was stored then.
    pub(crate) const fn hides(&self, msg_id: i64) -> bool {
        self.closes_messages || self.messages_through > 0 && msg_id <= self.messages_through
    }
}

/// The part of a report that fits into the ledger's row.
pub(crate) fn stored_form(waiting: &[String]) -> Vec<String> {
    let cut = |text: &String| text[..text.floor_char_boundary(WAITING_BYTES)].to_owned();
    waiting.iter().take(WAITING).map(cut).collect()
}
