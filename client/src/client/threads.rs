//! Replies in threads, and the requests that list, read and mark threads.

use chat_proto::{
    capability::Capability,
    frame::{self, Body, thread_get::From},
};
use chat_wire::ids::ConversationId;

use super::requests::done;
use crate::{Client, DetailedEvent, HistoryFrom, Message, Page, Pending, RequestError, SendError};

/// A thread as the user sees it.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Thread {
    /// The id of the message that began it.
    pub root: i64,
    /// The number of replies that were not deleted for everyone.
    pub replies: u64,
    /// The newest reply that is not deleted. Only [`Client::threads`] sets it.
    pub last_reply: Option<DetailedEvent>,
    /// The user has written the root or a reply, is mentioned in a reply, or has the thread in a direct
    /// conversation.
    pub takes_part: bool,
    /// The replies above `seen_up_to`, or 0 unless the user takes part.
    pub unread: u64,
    /// The user's read mark in the thread.
    pub seen_up_to: i64,
}

impl Thread {
    fn from_frame(it: frame::Thread) -> Self {
        Self {
            root: it.root,
            replies: it.replies,
            last_reply: it.last_reply.map(DetailedEvent::from_frame),
            takes_part: it.takes_part,
            unread: it.unread,
            seen_up_to: it.seen_up_to,
        }
    }
}

/// A thread with a page of its replies.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct ThreadPage {
    /// The counts and the read mark.
    pub thread: Thread,
    /// The message that began the thread, if the user can see it.
    pub root: Option<DetailedEvent>,
    /// The replies.
    pub replies: Page<DetailedEvent>,
}

impl Client {
    /// Like [`Client::send_message`], as a reply in the thread of the message `root`. If the server has no
    /// threads, the message is not sent, and its [`Pending`] ends with UNSUPPORTED.
    ///
    /// # Errors
    /// [`SendError`] if it could not be queued.
    pub async fn send_in_thread(&self, root: i64, message: Message) -> Result<Pending, SendError> {
        self.queue_when_free(message, root).await
    }

    /// A page of a conversation's threads, the one with the newest root first. The roots are below
    /// `before`, unless that is 0. A `limit` of 0 is the server's page size.
    ///
    /// # Errors
    /// [`RequestError`], with UNSUPPORTED if the server has no threads.
    pub async fn threads(
        &self,
        conversation: ConversationId,
        before: i64,
        limit: u32,
    ) -> Result<Page<Thread>, RequestError> {
        let get = Body::Threads(frame::ThreadsGet {
            conversation: conversation.0,
            before,
            after: 0,
            limit,
        });
        match self.ask_with(Capability::Threads, get).await? {
            Body::ThreadsPage(page) => Ok(Page {
                items: page.threads.into_iter().map(Thread::from_frame).collect(),
                next: page.more.then_some(page.next),
            }),
            _ => Err(RequestError::UnexpectedAnswer),
        }
    }

    /// A page of one thread's replies, which is read like [`Client::history`].
    ///
    /// # Errors
    /// [`RequestError`]: NOT_FOUND if the user can see neither the root nor a reply, and UNSUPPORTED if
    /// the server has no threads.
    pub async fn thread(
        &self,
        conversation: ConversationId,
        root: i64,
        from: HistoryFrom,
        limit: u32,
    ) -> Result<ThreadPage, RequestError> {
        let get = Body::Thread(frame::ThreadGet {
            conversation: conversation.0,
            root,
            from: Some(match from {
                HistoryFrom::Before(msg_id) => From::Before(msg_id),
                HistoryFrom::After(msg_id) => From::After(msg_id),
            }),
            limit,
        });
        let Body::ThreadPage(page) = self.ask_with(Capability::Threads, get).await? else {
            return Err(RequestError::UnexpectedAnswer);
        };
        Ok(ThreadPage {
            thread: Thread::from_frame(page.thread.unwrap_or_default()),
            root: match page.root {
                Some(event) => Some(DetailedEvent::from_frame(event)),
                // A group's home lacks the text of a message that was changed before feature level 4.
                None => self.message(conversation, root).await?,
            },
            replies: Page::of_events(page.events, page.more.then_some(page.next)),
        })
    }

    /// Says that the user has read a thread up to the reply `seen_up_to`. The conversation's own read
    /// mark stays as it is.
    ///
    /// # Errors
    /// [`RequestError`], with UNSUPPORTED if the server has no threads.
    pub async fn mark_thread(
        &self,
        conversation: ConversationId,
        root: i64,
        seen_up_to: i64,
    ) -> Result<(), RequestError> {
        let mark = Body::ThreadMark(frame::ThreadMark {
            conversation: conversation.0,
            root,
            seen_up_to,
        });
        done(self.ask_with(Capability::Threads, mark).await?)
    }
}
