//! The keys and values of the rows that record erasures and purge rounds.

use chat_proto::{
    frame::Sanction,
    ids::{InboxKey, UserId},
};
use logstore_types::erase::InboxFloors;
use prost::Message;

use super::family::{self, ERASED_USER, ERASURE, INBOX_FLOOR};
use super::keys::{self, Values};
use crate::replication::store::{Key, Range, ReadRows, Unreadable};

/// The cluster's purge rounds, as shard 0 stores them. Times are in ms since 1970.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Ledger {
    /// The id of the newest erasure.
    #[prost(uint64, tag = "1")]
    pub last_id: u64,
    /// The newest round.
    #[prost(uint64, tag = "2")]
    pub round: u64,
    /// When the newest round began.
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
    /// The newest round that a doubling has interrupted. Only a later one can end.
    #[prost(uint64, tag = "80")]
    pub abandoned_round: u64,
}

/// What a shard knows of an erased user.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Erased {
    /// The id of the latest erasure.
    #[prost(uint64, tag = "1")]
    pub erasure: u64,
    /// Whether the latest erasure is under way.
    #[prost(bool, tag = "2")]
    pub is_closed: bool,
    /// Whether the erasure under way includes the user's messages.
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
    /// No account has had the name since that erasure. It is false for erasures before feature level 4.
    #[prost(bool, tag = "8")]
    pub is_vacant: bool,
    /// The id of the latest erasure after which a new account was reported.
    #[prost(uint64, tag = "9")]
    pub taken_after: u64,
    /// If the shards did not adopt a cutoff in the future, the time from which all new ids are above it.
    #[prost(uint64, tag = "10")]
    pub free_ms: u64,
    /// How often the name was erased since feature level 6.
    #[prost(uint32, tag = "11")]
    pub erasures: u32,
    /// The id of the last erasure that has ended the user's bans and mutes, or 0. It is absent until one has kept them.
    #[prost(uint64, optional, tag = "12")]
    pub keeps_sanctions_from: Option<u64>,
    /// In the user's own shard, the ban from the app, unless the profile of a new account has taken it over.
    #[prost(message, optional, tag = "13")]
    pub ban: Option<Term>,
    /// The same for the mute in the app.
    #[prost(message, optional, tag = "14")]
    pub mute: Option<Term>,
    /// The id of the latest erasure with messages since feature level 7, which also covers the user's texts in groups, or 0.
    #[prost(uint64, tag = "15")]
    pub texts_erasure: u64,
}

impl Erased {
    /// The id up to which the user's messages are erased, or will be once the latest erasure has finished.
    pub(crate) const fn promised_through(&self) -> i64 {
        if self.closes_messages {
            i64::MAX
        } else {
            self.messages_through
        }
    }

    /// The id up to which an import counts the user's messages as erased in its source. That is any id if the latest
    /// erasure has included them, because an operator erases a user in two clusters at different times.
    #[must_use]
    pub const fn covers_messages_through(&self) -> i64 {
        if self.texts_erasure == self.erasure {
            i64::MAX
        } else {
            self.messages_through
        }
    }
}

/// What an erasure leaves of a ban or a mute in the app. Times are in ms since 1970.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Term {
    /// When it began.
    #[prost(uint64, tag = "1")]
    pub since_ms: u64,
    /// When it ends, or 0 for never.
    #[prost(uint64, tag = "2")]
    pub until_ms: u64,
}

impl Term {
    pub(crate) const fn of(sanction: &Sanction) -> Self {
        Self {
            since_ms: sanction.since_ms,
            until_ms: sanction.until_ms,
        }
    }

    /// The ban or the mute, without its user and its reason.
    pub(crate) fn to_sanction(self, ban: bool) -> Sanction {
        Sanction {
            ban,
            since_ms: self.since_ms,
            until_ms: self.until_ms,
            ..Sanction::default()
        }
    }
}

/// A shard's progress with erasures and purges.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct State {
    /// Whether any user was erased or any group deleted. Without one, reads look up no mask.
    #[prost(bool, tag = "1")]
    pub has_erasures: bool,
    /// Counts the commands that have deleted, replaced or expired a message, or erased a user.
    #[prost(uint64, tag = "2")]
    pub deletions: u64,
    /// The time of the oldest such command that no round covers, or 0.
    #[prost(uint64, tag = "3")]
    pub deleted_ms: u64,
    /// The last round that the shard has joined.
    #[prost(uint64, tag = "4")]
    pub round: u64,
    /// The runs up to the next flush are to be rewritten.
    #[prost(bool, tag = "5")]
    pub rewrites_next_flush: bool,
    /// The runs up to this log index are to be rewritten.
    #[prost(uint64, tag = "6")]
    pub rewrite_through: u64,
    /// The rewrites of the runs up to this log index are planned.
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
    /// Rewrites also remove what feature level 4 masks. No entry of an older format follows this flag.
    #[prost(bool, tag = "11")]
    pub rewrites_with_privacy: bool,
    /// Counts the erasures that have begun since feature level 4.
    #[prost(uint64, tag = "12")]
    pub closings: u64,
    /// Whether any group was deleted. Without one, reads look up no such mask.
    #[prost(bool, tag = "70")]
    pub has_deleted_groups: bool,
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
    /// Whether the message with this id is from the time of an erased account.
    pub(crate) const fn covers(&self, msg_id: i64) -> bool {
        self.is_closed || self.precedes_account(msg_id)
    }

    /// A watermark, or 0 if it is from the time of an erased account.
    pub(crate) const fn of_new_account(&self, msg_id: i64) -> i64 {
        if self.covers(msg_id) { 0 } else { msg_id }
    }

    /// Like [`Self::covers`], apart from an erasure that is under way.
    pub(crate) const fn precedes_account(&self, msg_id: i64) -> bool {
        self.inbox_through > 0 && msg_id <= self.inbox_through
    }

    /// Whether the user's message with this id is hidden, or the name that was stored then.
    pub(crate) const fn hides(&self, msg_id: i64) -> bool {
        self.closes_messages || self.messages_through > 0 && msg_id <= self.messages_through
    }

    /// Whether the name that a group got from the user, with the change of this id, is hidden.
    pub(crate) const fn hides_group_name(&self, msg_id: i64) -> bool {
        self.texts_erasure != 0 && self.hides(msg_id)
    }
}
/// The sub-key of [`State`] in the settings family.
const STATE: u8 = 0x28;

pub(crate) fn state_key() -> Key {
    Key::new(keys::SHARD.0, family::SETTINGS, &[STATE])
}

pub(crate) fn erased_key(inbox: InboxKey) -> Key {
    Key::append(keys::SHARD.0, ERASED_USER, inbox.0)
}

/// The state as of the last applied entry.
pub(crate) fn load_state(store: &impl Values) -> Result<State, Unreadable> {
    Ok(store.load(&state_key())?.unwrap_or_default())
}

/// The row of a user, if that user was ever erased.
pub(crate) fn load_erased(store: &impl Values, user: UserId) -> Result<Option<Erased>, Unreadable> {
    store.load(&erased_key(user.key()))
}

/// Reads the tombstones of all deleted inboxes.
pub(crate) fn read_tombstones(store: &impl ReadRows) -> Result<InboxFloors, Unreadable> {
    let rows = store.range(&keys::all(keys::SHARD, INBOX_FLOOR, &[], usize::MAX))?;
    let tombstones = rows.iter().map(|(key, _)| (key.number(0), key.number(8)));
    Ok(tombstones.collect())
}
// The first bytes of sub-keys.
pub(crate) const RECORD: u8 = 0;
pub(crate) const OPEN: u8 = 1;
pub(crate) const ROUND_END: u8 = 2;
pub(crate) const LEDGER: u8 = 3;
pub(crate) const ANSWERED_KEY: u8 = 4;

/// The most erasures that one read returns.
pub(crate) const PAGE: usize = 200;

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct RoundEnd {
    #[prost(uint64, tag = "1")]
    pub(crate) unix_ms: u64,
}

pub(crate) fn ledger_key(kind: u8, words: &[u64]) -> Key {
    let words = words.iter().flat_map(|word| word.to_be_bytes());
    let sub: Vec<_> = std::iter::once(kind).chain(words).collect();
    Key::new(keys::SHARD.0, ERASURE, &sub)
}

pub(crate) fn ledger_range(kind: u8, words: &[u64], limit: usize) -> Range {
    Range {
        from: ledger_key(kind, words),
        ..keys::all(keys::SHARD, ERASURE, &[kind], limit)
    }
}

pub(crate) fn load_ledger(store: &impl Values) -> Result<Ledger, Unreadable> {
    Ok(store.load(&ledger_key(LEDGER, &[]))?.unwrap_or_default())
}

/// The erasure whose inbox is deleted, or whose user is admitted again.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Reopen {
    /// The erasure's id.
    #[prost(uint64, tag = "1")]
    pub erasure: u64,
    /// The user's id.
    #[prost(fixed64, tag = "2")]
    pub user: u64,
    /// The highest message id of all shards and imports. Later messages belong to a new account.
    #[prost(int64, tag = "3")]
    pub through_id: i64,
    /// The number of shards if they have ever doubled, and otherwise 0. A shard with another number does not reopen.
    #[prost(uint32, tag = "80")]
    pub shards: u32,
}

/// An outbox entry which says that an erased name has a new account.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct NameTaken {
    /// The user's id.
    #[prost(fixed64, tag = "1")]
    pub user: u64,
    /// The id of the erasure that had freed the name.
    #[prost(uint64, tag = "2")]
    pub erasure: u64,
}
