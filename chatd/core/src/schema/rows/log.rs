//! Names a log of events, and a message in such a log.

use chat_proto::ids::{ConversationId, GroupId, InboxKey, MsgId, UserId};

use super::{family, group, keys};
use crate::replication::store::{Key, Range};

/// A numbered log of events with its overlays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Log {
    /// A user's inbox, numbered by `inbox_seq`.
    Inbox(InboxKey),
    /// A group's log at its home, numbered by `group_seq`.
    Group(GroupId),
}

impl Log {
    pub(crate) fn key(self) -> InboxKey {
        match self {
            Self::Inbox(inbox) => inbox,
            Self::Group(group) => group.key(),
        }
    }

    pub(crate) fn event(self, seq: u64) -> Key {
        match self {
            Self::Inbox(inbox) => keys::event(inbox, seq),
            Self::Group(group) => group::log_key(group, seq),
        }
    }
}

/// A message in one log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Target {
    pub(crate) log: Log,
    pub(crate) conversation: ConversationId,
    pub(crate) msg_id: MsgId,
}

impl Target {
    pub(crate) const fn new(log: Log, conversation: ConversationId, msg_id: MsgId) -> Self {
        Self {
            log,
            conversation,
            msg_id,
        }
    }

    /// A message at its group's home.
    pub(crate) const fn in_group(group: GroupId, msg_id: MsgId) -> Self {
        Self::new(Log::Group(group), ConversationId(group.0), msg_id)
    }

    /// Another message of the same conversation in the same log.
    pub(crate) const fn with_id(&self, msg_id: MsgId) -> Self {
        Self { msg_id, ..*self }
    }

    /// Whether this is a member's copy of a group's message. The group's home has its thread and its pin.
    pub(crate) const fn is_members_copy(&self) -> bool {
        matches!(self.log, Log::Inbox(_)) && self.conversation.group().is_some()
    }

    /// The key of the message's overlay.
    pub(crate) fn key(&self) -> Key {
        let order = self.msg_id.0.cast_unsigned();
        Key::posting(
            self.log.key().0,
            family::OVERLAY,
            self.conversation.0,
            order,
        )
    }

    /// The key of another family's row about the message.
    pub(crate) fn key_in(&self, family: u8) -> Key {
        Key::new(self.log.key().0, family, self.key().sub())
    }

    /// The key of the message's newest edit, at the home of a group that is not a channel.
    pub(crate) fn edit_key(&self) -> Key {
        self.key_in(family::GROUP_EDIT)
    }

    /// The reactions of the first `limit` users.
    pub(crate) fn all_reactions(&self, limit: usize) -> Range {
        let from = UserId(0);
        let to = UserId(u64::MAX);
        keys::headers(self.reactions_key(from), self.reactions_key(to), limit)
    }

    pub(crate) fn reactions_key(&self, user: UserId) -> Key {
        let words = [self.conversation.0, self.msg_id.0.cast_unsigned(), user.0];
        let sub = words.map(u64::to_be_bytes);
        Key::new(self.log.key().0, family::REACTIONS, sub.as_flattened())
    }
}
