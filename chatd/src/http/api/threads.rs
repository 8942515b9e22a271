//! The routes that read a conversation's threads as a user sees them, and mark a thread as read.

use axum::{Json, body::Bytes, http::StatusCode};
use chat_proto::{
    frame::{self, Body},
    ids::MsgId,
};
use chatd_core::base::level::Feature;
use chatd_core::rpc::page::HistoryFrom;
use chatd_core::rpc::request::ConversationRead;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::access::{Access, MESSAGES_READ, MESSAGES_WRITE};
use super::conversations::read_one;
use super::error::Error;
use super::input::{self, Page, PageQuery};
use crate::shards::caller::unexpected;
use crate::workers::app_json::{Event, Id};

/// A thread as one user sees it.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Thread {
    /// The id of the message that began it.
    id: Id,
    /// The replies that were not deleted for everyone.
    replies: u64,
    /// The newest reply that is not deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    last_reply: Option<Event>,
    /// The user has written in the thread or is mentioned in a reply, or the conversation is a direct one.
    takes_part: bool,
    /// The replies that the user has not read. It is 0 unless the user takes part.
    unread: u64,
}

/// How far a user has read a thread.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ThreadRead {
    /// The id of a reply.
    seen_up_to: Id,
}

impl From<frame::Thread> for Thread {
    fn from(it: frame::Thread) -> Self {
        Self {
            id: Id::of_message(it.root),
            replies: it.replies,
            last_reply: it.last_reply.map(Event::from),
            takes_part: it.takes_part,
            unread: it.unread,
        }
    }
}

/// Lists the threads of a conversation, the one that began with the newest message first. A page may be short.
#[utoipa::path(get, path = "/users/{user}/conversations/{conversation}/threads", tag = "messages",
    security(("key" = ["messages:read"])), params(PageQuery),
    responses((status = OK, description = "The threads.", body = Page<Thread>)))]
pub(super) async fn list_threads(
    Access(context): Access<MESSAGES_READ>,
) -> Result<Json<Page<Thread>>, Error> {
    let (limit, before) = context.message_page()?;
    let after = MsgId(0);
    let read = ConversationRead::Threads {
        before,
        after,
        limit,
    };
    let Body::ThreadsPage(page) = read_one(&context, Feature::Threads, read).await? else {
        return Err(unexpected().into());
    };
    Ok(Json(Page::of_messages(page.threads, page.more, page.next)))
}

/// Lists the replies in a thread, newest first.
#[utoipa::path(get, path = "/users/{user}/conversations/{conversation}/threads/{thread}/messages", tag = "messages",
    security(("key" = ["messages:read"])), params(PageQuery),
    responses((status = OK, description = "The replies.", body = Page<Event>)))]
pub(super) async fn list_replies(
    Access(context): Access<MESSAGES_READ>,
) -> Result<Json<Page<Event>>, Error> {
    let (limit, before) = context.message_page()?;
    let read = ConversationRead::Thread {
        root: input::message_id("thread", Some(Id(context.id("thread")?)))?,
        from: HistoryFrom::Before(before),
        limit,
    };
    let Body::ThreadPage(page) = read_one(&context, Feature::Threads, read).await? else {
        return Err(unexpected().into());
    };
    Ok(Json(Page::of_messages(page.events, page.more, page.next)))
}

/// Raises a user's read mark in a thread. A mark never falls.
#[utoipa::path(put, path = "/users/{user}/conversations/{conversation}/threads/{thread}/read", tag = "messages",
    security(("key" = ["messages:write"])), request_body = ThreadRead,
    responses((status = NO_CONTENT, description = "The mark is durable.")))]
pub(super) async fn mark_thread(
    Access(context): Access<MESSAGES_WRITE>,
    body: Bytes,
) -> Result<StatusCode, Error> {
    let caller = &context.api.caller;
    let ThreadRead { seen_up_to } = input::json(&body)?;
    caller.check_feature(Feature::Threads)?;
    let mark = frame::ThreadMark {
        conversation: context.id("conversation")?,
        root: input::message_id("thread", Some(Id(context.id("thread")?)))?.0,
        seen_up_to: input::message_id("seen_up_to", Some(seen_up_to))?.0,
    };
    let map = caller.shards.map();
    let actor = context.actor(context.name("user")?, &map);
    caller
        .request(|origin| actor.mark_thread(mark, origin))
        .await?;
    Ok(StatusCode::NO_CONTENT)
}
