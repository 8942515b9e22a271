//! The keys and values of marks.

use chat_proto::ids::{ConversationId, GroupId, InboxKey, ShardId, UserId};
use prost::Message;

use super::family::{MARK, MARK_VERSION, MEMBER_MARK, PENDING_MARK};
use super::keys::{SHARD, two};
use crate::replication::store::Key;

/// The key of the mark of `user` in `conversation`, as the owner of the inbox sees it.
#[must_use]
pub fn mark_key(inbox: InboxKey, conversation: ConversationId, user: UserId) -> Key {
    Key::new(inbox.0, MARK, &two(conversation.0, user.0))
}

/// The mark that a version of an inbox changed.
#[must_use]
pub(crate) fn mark_version_key(inbox: InboxKey, version: u64) -> Key {
    Key::new(inbox.0, MARK_VERSION, &version.to_be_bytes())
}

/// The key of a member's mark, at the group's home.
#[must_use]
pub(crate) fn member_mark_key(group: GroupId, member: InboxKey) -> Key {
    Key::new(group.key().0, MEMBER_MARK, &member.0.to_be_bytes())
}

/// A mark on its way to another shard.
#[must_use]
pub(crate) fn pending_mark_key(destination: ShardId, target: u64, user: UserId) -> Key {
    let mut sub = [0; 18];
    sub[..2].copy_from_slice(&destination.0.to_be_bytes());
    sub[2..].copy_from_slice(&two(target, user.0));
    Key::new(SHARD.0, PENDING_MARK, &sub)
}

/// A user's watermarks in one conversation, as stored in an inbox.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Mark {
    /// The message id up to which the conversation is delivered.
    #[prost(int64, tag = "1")]
    pub delivered: i64,
    /// The message id up to which the conversation is read.
    #[prost(int64, tag = "2")]
    pub seen: i64,
    /// The version of the inbox's marks that set this one, or 0 if no device is told of it.
    #[prost(uint64, tag = "3")]
    pub version: u64,
}

/// An index row that names the mark which a version changed.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct MarkOf {
    /// The conversation: the id of a peer, of the inbox's owner or of a group.
    #[prost(fixed64, tag = "1")]
    pub conversation: u64,
    /// The user whose mark it is.
    #[prost(fixed64, tag = "2")]
    pub user: u64,
}

/// Watermarks without an inbox version: a member's mark at the group's home, or a pending mark.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct MemberMark {
    /// The message id up to which the conversation is delivered.
    #[prost(int64, tag = "1")]
    pub delivered: i64,
    /// The message id up to which the conversation is read.
    #[prost(int64, tag = "2")]
    pub seen: i64,
}
