//! What shards and sessions exchange to answer UNREAD_THREADS.

use std::cmp::Reverse;

use chat_proto::{
    frame,
    ids::{ConversationId, MsgId, UserId},
};
use prost::Message as _;

use super::page::{Space, cursor_at};
use crate::base::codec::{codec_protobuf, codec_struct};

/// A thread's root and conversation. The list is sorted by these, in descending order.
pub(crate) type Position = (u64, u64);

/// The query for a page of unread threads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ThreadQuery {
    /// The highest position in the page.
    pub(crate) from: Position,
    pub(crate) limit: u32,
    /// The user blocks somebody. The inbox sets this for the homes.
    pub(crate) has_blocks: bool,
}

/// The unread threads of one shard, or of several.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct FoundThreads {
    pub(crate) threads: Vec<FoundThread>,
    /// The highest position that was not examined.
    pub(crate) next: Option<Position>,
    /// The threads whose marks were read, which the user is charged.
    pub(crate) examined: u32,
}

/// A thread that is unread, unless the user's inbox knows otherwise.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct FoundThread {
    pub(crate) conversation: ConversationId,
    pub(crate) thread: frame::Thread,
    /// In an encrypted group, the newest replies.
    pub(crate) replies: Vec<OutlinedReply>,
    /// In another group, the authors of the newest unread replies, if the user blocks somebody.
    pub(crate) authors: Vec<UserId>,
}

/// A reply as its group's home knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OutlinedReply {
    pub(crate) id: MsgId,
    pub(crate) is_deleted: bool,
}

impl FoundThread {
    pub(crate) const fn position(&self) -> Position {
        (self.thread.root.cast_unsigned(), self.conversation.0)
    }

    pub(crate) fn bytes(&self) -> usize {
        self.thread.encoded_len() + size_of_val(&*self.replies) + size_of_val(&*self.authors)
    }
}

impl FoundThreads {
    /// Adds the threads of another shard. The result ends where the first incomplete part does.
    pub(crate) fn merge(&mut self, other: Self) {
        self.next = self.next.max(other.next);
        self.threads.extend(other.threads);
        self.threads.retain(|it| Some(it.position()) > self.next);
        self.threads.sort_by_key(|it| Reverse(it.position()));
    }

    /// Leaves the threads that exceed a page for the next one.
    pub(crate) fn truncate(&mut self, limit: usize, mut space: Space) {
        let fits = |it: &&FoundThread| it.thread.last_reply.iter().all(|it| space.take(it));
        let kept = self.threads.iter().take(limit).take_while(fits).count();
        self.next = self
            .threads
            .get(kept)
            .map(FoundThread::position)
            .or(self.next);
        self.threads.truncate(kept);
    }

    /// The replies that the inbox has to check.
    pub(crate) fn count_unchecked(&self) -> usize {
        let threads = self.threads.iter();
        threads.map(|it| it.replies.len() + it.authors.len()).sum()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.threads.iter().map(FoundThread::bytes).sum()
    }
}

impl From<FoundThreads> for frame::UnreadThreadsPage {
    fn from(found: FoundThreads) -> Self {
        let threads = found.threads.into_iter().map(|it| frame::UnreadThread {
            conversation: it.conversation.0,
            thread: Some(it.thread),
        });
        Self {
            threads: threads.collect(),
            next: found
                .next
                .map(|it| cursor_at(it.0, it.1))
                .unwrap_or_default(),
            more: found.next.is_some(),
        }
    }
}

codec_struct! {
    OutlinedReply { id, is_deleted }
    ThreadQuery { from, limit, has_blocks }
    FoundThreads { threads, next, examined }
    FoundThread { conversation, thread, replies, authors }
}

codec_protobuf!(frame::Thread);
