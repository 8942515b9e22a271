//! Overlays, which record what edits, deletions and reactions have done to a message. A stored event
//! never changes, so each log that holds a message keeps an overlay row beside it, and reads apply it.
//!
//! An overlay is written after its message and expires with its own run, so it outlives the message.
//! It points to the event of the latest edit, because a row's value holds only 4 KiB.

use std::ops::RangeInclusive;

use prost::Message;

use super::log::Target;
use super::removed::ALL_IDS;

/// The result of all operations on a message.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Overlay {
    /// The number of the newest operation's event.
    #[prost(uint64, tag = "1")]
    pub(crate) as_of_seq: u64,
    /// The number of the newest edit's event, or 0.
    #[prost(uint64, tag = "2")]
    pub(crate) edit_seq: u64,
    #[prost(bool, tag = "3")]
    pub(crate) deleted: bool,
    /// The owner of the inbox has deleted the message for themselves, or had blocked its sender.
    #[prost(bool, tag = "4")]
    pub(crate) hidden: bool,
    /// The count of each emoji, in the order of first use.
    #[prost(message, repeated, tag = "5")]
    pub(crate) reactions: Vec<Count>,
    /// The sender was blocked, so this row is all that the inbox has of the message.
    #[prost(bool, tag = "6")]
    pub(crate) blocked: bool,
    /// The id of the newest edit, or 0 if there is none since feature level 4.
    #[prost(int64, tag = "7")]
    pub(crate) edit_id: i64,
    /// One more than the shard's `closings` when erased users were last taken out of `reactions`, or 0.
    #[prost(uint64, tag = "8")]
    pub(crate) counted_at: u64,
    /// The id of the newest edit if a block kept it out of the inbox, or 0. Before feature level 7, the owner
    /// keeps the earlier text, but queues and digests do not.
    #[prost(int64, tag = "9")]
    pub(crate) dropped_edit_id: i64,
    /// The inbox has not got the edit `edit_id`, and so has no current text of the message.
    #[prost(bool, tag = "10")]
    pub(crate) lacks_text: bool,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Count {
    #[prost(string, tag = "1")]
    pub(crate) emoji: String,
    #[prost(uint32, tag = "2")]
    pub(crate) users: u32,
}

/// One user's reactions to a message.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Reactions {
    #[prost(string, repeated, tag = "1")]
    pub(crate) emoji: Vec<String>,
    /// If a new account reacts to a message from before the erasure of its name, the id of that erasure. Otherwise 0.
    #[prost(uint64, tag = "2")]
    pub(crate) erasure: u64,
    /// The digests of the texts that the backend has removed, and that the user has not added again.
    #[prost(fixed32, repeated, tag = "3")]
    pub(crate) withdrawn: Vec<u32>,
}

impl Overlay {
    /// The overlay of a message that a block kept out of the inbox. The sender can still edit and
    /// delete that message, and so does not learn of the block.
    pub(crate) fn of_blocked() -> Self {
        Self {
            hidden: true,
            blocked: true,
            ..Self::default()
        }
    }

    /// Whether the content must not be served.
    pub(crate) const fn is_withdrawn(&self) -> bool {
        self.deleted || self.hidden
    }

    /// Whether the stored overlay may stand for an edit. Before feature level 4, a group's home recorded
    /// only that there was some operation. An edit that was dropped before level 7 does not count, so rewrites keep the blocker's text.
    pub(crate) const fn is_edited(&self) -> bool {
        let is_from_old_home = self.as_of_seq == 0 && !self.blocked && self.dropped_edit_id == 0;
        self.edit_id != 0 || self.edit_seq != 0 || is_from_old_home
    }

    /// Whether the author has deleted or replaced the message's first text.
    pub(crate) const fn is_superseded(&self) -> bool {
        self.deleted || self.is_edited() || self.dropped_edit_id != 0
    }

    /// The ids of the message and of the edits that are not purged yet because they are current. The id of
    /// an edit from before feature level 4 is not known, and can be lower than that of its message.
    pub(crate) fn texts(
        &self,
        target: &Target,
    ) -> impl Iterator<Item = RangeInclusive<i64>> + use<> {
        let id = target.msg_id.0;
        let has_unknown_edit = self.edit_id == 0 && self.edit_seq != 0;
        let edits = [self.edit_id, self.dropped_edit_id].into_iter();
        let edits = edits.filter(|id| *id != 0).map(|id| id..=id);
        edits.chain([if has_unknown_edit { ALL_IDS } else { id..=id }])
    }

    /// Whether the message or edit with this id is neither deleted for everyone nor known to be replaced.
    pub(crate) const fn shows_version(&self, id: i64) -> bool {
        !self.deleted && (self.edit_id == 0 || self.edit_id == id)
    }

    /// Whether the edit with this number is the message's current text.
    pub(crate) const fn shows_edit(&self, seq: u64) -> bool {
        self.edit_seq == seq && !self.is_withdrawn() && !self.lacks_text
    }
}
