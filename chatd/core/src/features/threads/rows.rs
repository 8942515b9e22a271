//! The rows of threads. A reply's postings are written with it, so both expire together.

use chat_proto::ids::{ConversationId, GroupId, InboxKey, MsgId, UserId, mix64};
use prost::Message;

use crate::replication::store::{Direction, Key, Range};
use crate::rpc::unread::Position;
use crate::schema::rows::log::{Log, Target};
pub(super) use crate::schema::rows::thread_mark::{Mark, mark};
use crate::schema::rows::{family, keys};

/// A list of postings about the replies to one root.
#[derive(Clone, Copy)]
pub(super) enum List {
    /// All replies, with their numbers in the log.
    Replies = 1,
    /// Those that were deleted for everyone.
    Deleted = 2,
}

/// The posting of a reply. Lists are hashes of 64 bits within one log, so they do not collide in practice.
pub(super) fn posting(root: &Target, list: List, reply: i64) -> Key {
    let thread = mix64(root.conversation.0 ^ mix64(root.msg_id.0.cast_unsigned()));
    let number = thread.wrapping_add(list as u64);
    Key::posting(
        root.log.key().0,
        family::THREAD_INDEX,
        number,
        reply.cast_unsigned(),
    )
}

/// The first replies with ids in `low ..= high`.
pub(super) fn replies(
    root: &Target,
    low: i64,
    high: i64,
    direction: Direction,
    limit: usize,
) -> Range {
    Range {
        from: posting(root, List::Replies, low),
        to: posting(root, List::Replies, high),
        direction,
        limit: if low <= high { limit } else { 0 },
        body_bytes: 0,
    }
}

/// The posting that has the root of a reply.
pub(super) fn root_of(reply: &Target) -> Key {
    reply.key_in(family::THREAD_INDEX)
}

/// The row that lists a thread in its conversation.
pub(super) fn thread(root: &Target) -> Key {
    root.key_in(family::THREAD)
}

/// The value of that row.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(super) struct Thread {
    /// The thread is in the [`Followed`] list of everyone who takes part.
    #[prost(bool, tag = "1")]
    pub(super) is_indexed: bool,
}

/// A list of the threads in which a user takes part, whether they are unread or not.
#[derive(Clone, Copy)]
pub(super) enum Followed {
    /// Those of the groups whose home is this shard.
    InGroups(UserId),
    /// Those of the direct conversations of an inbox.
    Direct(InboxKey),
}

impl Followed {
    pub(super) fn key(self, (root, conversation): Position) -> Key {
        let (owner, family, user) = match self {
            Self::InGroups(user) => (keys::SHARD, family::FOLLOWED_THREAD, user.0),
            Self::Direct(inbox) => (inbox, family::DIRECT_THREAD, 0),
        };
        let sub = [user, root, conversation].map(u64::to_be_bytes);
        Key::new(owner.0, family, sub.as_flattened())
    }

    pub(super) fn key_of(self, root: &Target) -> Key {
        self.key((root.msg_id.0.cast_unsigned(), root.conversation.0))
    }

    pub(super) const fn root_at(self, (root, conversation): Position) -> Target {
        let log = match self {
            Self::InGroups(_) => Log::Group(GroupId(conversation)),
            Self::Direct(inbox) => Log::Inbox(inbox),
        };
        Target::new(log, ConversationId(conversation), MsgId(root.cast_signed()))
    }
}

/// The id in the key of a thread or of a posting.
pub(super) fn id_in(key: &Key) -> MsgId {
    MsgId(key.number(8).cast_signed())
}
