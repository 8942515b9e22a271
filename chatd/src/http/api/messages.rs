//! The routes that send, edit and delete messages as a user, and read a user's history.

use std::{collections::BTreeMap, time::Duration};

use axum::{Json, body::Bytes, http::StatusCode};
use chat_proto::{
    codec::Encoding,
    error::{Code, Refusal},
    frame::{self, Body, target::To},
    ids::{ClientId, ConversationId, GroupId, MsgId, UserId},
};
use chatd_core::base::level::Feature;
use chatd_core::replication::router;
use chatd_core::rpc::page::HistoryFrom;
use chatd_core::rpc::parts::Part;
use chatd_core::rpc::request::{GroupRead, Read, Request, ToShard};
use chatd_core::rpc::session::ToSession;
use chatd_core::schema::rows::moderation::ReportId;
use futures_util::{StreamExt as _, stream};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::access::{Access, MESSAGES_READ, MESSAGES_WRITE};
use super::error::Error;
use super::input::{self, BATCH_CONCURRENCY, Context, ItemResult, Page, PageQuery, id_bytes};
use super::reports;
use crate::base::clock;
use crate::shards::caller::{Caller, unexpected};
use crate::workers::app_json::{Content, Event, Id};
use crate::workers::erasure::SERVER_NAME;

/// Where a message goes. It has exactly one of these fields.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum Recipient {
    /// A user's name.
    User(String),
    /// The id of a group or channel, of which the sender must be a member.
    Group(Id),
    /// The app's own id of such a group.
    ExternalId(String),
}

impl Recipient {
    /// The conversation, and the user's name if it is a direct one.
    pub(super) fn resolve(&self, context: &Context) -> Result<(ConversationId, &str), Error> {
        Ok(match self {
            Self::User(name) => (context.user("user", name)?.into(), name),
            Self::ExternalId(id) => (GroupId::of_external(&context.app, id).into(), ""),
            Self::Group(Id(id)) if ConversationId(*id).group().is_some() => {
                (ConversationId(*id), "")
            }
            Self::Group(_) => return Err(Error::invalid("`group` is not the id of a group")),
        })
    }
}

/// A message to send.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct NewMessage {
    /// The sender's name.
    from: String,
    to: Recipient,
    content: Content,
    /// The message that this one answers.
    reply_to: Option<Id>,
    /// The message in whose thread this one is a reply. It is also the default of `reply_to`.
    thread: Option<Id>,
    /// The names of the users who are mentioned.
    #[serde(default)]
    mentions: Vec<String>,
    /// The message causes no push notification.
    #[serde(default)]
    silent: bool,
}

/// The new content of a message.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct MessageUpdate {
    content: Content,
    /// The names of the users who are mentioned. They replace the earlier mentions.
    #[serde(default)]
    mentions: Vec<String>,
}

/// The messages to send.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct MessageBatch {
    #[schema(min_items = 1, max_items = 1000)]
    messages: Vec<NewMessage>,
}

/// A message that is committed.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Sent {
    id: Id,
    /// The recipient's id, or the group's.
    conversation: Id,
    /// The time in the id, in ms since 1970.
    ts_ms: u64,
    /// An earlier attempt with the same idempotency key had committed it.
    duplicate: bool,
}

/// The results of a batch, in its order.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct MessageResults {
    pub results: Vec<ItemResult<Sent>>,
}

/// Sends a message as a user.
#[utoipa::path(post, path = "/messages", tag = "messages", security(("key" = ["messages:write"])),
    request_body = NewMessage, responses((status = OK, description = "The message is durable.", body = Sent)))]
pub(super) async fn send_message(
    Access(context): Access<MESSAGES_WRITE>,
    body: Bytes,
) -> Result<Json<Sent>, Error> {
    let message = input::json(&body)?;
    let id = context.operation_id()?;
    let sent = send(&context, message, id, MsgId(0)).await?;
    wait_for_clock(sent.ts_ms, 1).await;
    Ok(Json(sent))
}

/// Sends up to 1,000 messages. The batch is not atomic. Messages of one conversation keep their order.
#[utoipa::path(post, path = "/messages/batch", tag = "messages", security(("key" = ["messages:write"])),
    request_body = MessageBatch, responses((status = OK, description = "A result for each message.", body = MessageResults)))]
pub(super) async fn send_messages(
    Access(context): Access<MESSAGES_WRITE>,
    body: Bytes,
) -> Result<Json<MessageResults>, Error> {
    let MessageBatch { messages } = input::json(&body)?;
    input::check_batch("messages", messages.len())?;
    let batch = context.operation_id()?;
    let count = messages.len() as u64;
    let mut conversations: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (at, message) in (0..).zip(messages) {
        let from = &message.from;
        let conversation = match &message.to {
            Recipient::User(to) => (0, from.min(to).clone(), from.max(to).clone()),
            Recipient::ExternalId(id) => (
                GroupId::of_external(&context.app, id).0,
                String::new(),
                String::new(),
            ),
            Recipient::Group(group) => (group.0, String::new(), String::new()),
        };
        conversations
            .entry(conversation)
            .or_default()
            .push((at, message));
    }

    let done: Vec<_> = stream::iter(conversations.into_values())
        .map(|it| in_order(&context, batch, it))
        .buffer_unordered(BATCH_CONCURRENCY)
        .collect()
        .await;
    let by_position: BTreeMap<_, _> = done.into_iter().flatten().collect();
    let sent = by_position.values().flatten();
    wait_for_clock(sent.map(|it| it.ts_ms).max().unwrap_or(0), count).await;
    let results = by_position.into_values().map(ItemResult::from).collect();
    Ok(Json(MessageResults { results }))
}

/// Lists the messages of a conversation as a user sees them, newest first.
#[utoipa::path(get, path = "/users/{user}/conversations/{conversation}/messages", tag = "messages",
    security(("key" = ["messages:read"])), params(PageQuery),
    responses((status = OK, description = "Messages and group changes.", body = Page<Event>)))]
pub(super) async fn list_messages(
    Access(context): Access<MESSAGES_READ>,
) -> Result<Json<Page<Event>>, Error> {
    let user = context.user("user", context.name("user")?)?;
    let conversation = ConversationId(context.id("conversation")?);
    let (limit, before) = context.message_page()?;
    let caller = &context.api.caller;
    let map = caller.shards.map();
    let answer = caller.request(|origin| {
        let from = HistoryFrom::Before(before);
        let read = Read::History {
            conversation,
            from,
            limit,
        };
        Ok(ToShard::read_inbox(&map, origin, user, read))
    });
    let mut answer = answer.await?;
    // A channel's messages are stored at its home.
    if let ToSession::Part { part, .. } = &answer
        && let Part::AskHome { group, from, limit } = **part
    {
        let at_home = caller.request(|origin| {
            let read = GroupRead::History {
                from,
                limit,
                encoding: Encoding::Proto,
            };
            let request = Request::ReadGroup {
                origin,
                user,
                app: context.app.clone(),
                group,
                read,
            };
            Ok(ToShard::new(&map, router::of_group(&map, group), request))
        });
        answer = at_home.await?;
    }
    let ToSession::Answer {
        body: Body::HistoryPage(page),
        ..
    } = answer
    else {
        return Err(unexpected().into());
    };
    Ok(Json(Page::of_messages(page.events, page.more, page.next)))
}

/// Replaces the content of a message. The user must be its author.
#[utoipa::path(patch, path = "/users/{user}/conversations/{conversation}/messages/{message}", tag = "moderation",
    security(("key" = ["messages:write"])), request_body = MessageUpdate,
    responses((status = NO_CONTENT, description = "The edit is durable.")))]
pub(super) async fn edit_message(
    Access(context): Access<MESSAGES_WRITE>,
    body: Bytes,
) -> Result<StatusCode, Error> {
    let MessageUpdate { content, mentions } = input::json(&body)?;
    let edit = frame::Edit {
        op_id: id_bytes(context.operation_id()?),
        conversation: context.id("conversation")?,
        msg_id: context.id("message")?.cast_signed(),
        content: Some(context.content(content)?),
        mentions: context.mentions(&mentions)?,
    };
    operate(&context, Body::Edit(edit)).await
}

/// Deletes a message for everyone, in the name of the user. That is either user of a direct conversation, and
/// anybody in a group. A user who has reported the message is not named.
#[utoipa::path(delete, path = "/users/{user}/conversations/{conversation}/messages/{message}", tag = "moderation",
    security(("key" = ["messages:write"])), responses((status = NO_CONTENT, description = "The deletion is durable.")))]
pub(super) async fn delete_message(
    Access(context): Access<MESSAGES_WRITE>,
) -> Result<StatusCode, Error> {
    let named = context.name("user")?;
    let id = ReportId {
        msg_id: context.id("message")?.cast_signed(),
        reporter: context.user("user", named)?.0,
        conversation: context.id("conversation")?,
    };
    let op_id = id_bytes(context.operation_id()?);
    let report = reports::find_by_id(&context, id).await?;
    let (name, conversation) = match report.as_ref().map(|it| &*it.report.author_name) {
        Some(_) if ConversationId(id.conversation).group().is_some() => {
            (SERVER_NAME, id.conversation)
        }
        // An erased author gets no event.
        Some(author) if !author.is_empty() => (author, id.reporter),
        _ => (named, id.conversation),
    };
    let delete = |conversation| {
        Body::Delete(frame::Delete {
            op_id: op_id.clone(),
            conversation,
            msg_id: id.msg_id,
            for_everyone: true,
        })
    };
    match commit_operation(&context, name, None, &delete(conversation), |to| to).await {
        // The author was erased before the report.
        Err(refusal) if refusal.code == Code::NotFound && conversation != id.conversation => {
            commit_operation(&context, named, None, &delete(id.conversation), |to| to).await?;
        }
        deleted => deleted?,
    }
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn operate(context: &Context, frame: Body) -> Result<StatusCode, Error> {
    context.api.caller.check_feature(Feature::Moderation)?;
    commit_operation(context, context.name("user")?, None, &frame, |to| to).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Commits an operation as the user with this id, or else with this name. `adapt` completes its request.
pub(super) async fn commit_operation(
    context: &Context,
    name: &str,
    id: Option<UserId>,
    frame: &Body,
    adapt: impl Fn(ToShard) -> ToShard + Copy,
) -> Result<(), Refusal> {
    let commit = |caller: Caller| async move {
        let map = caller.map();
        let mut actor = context.actor(name, &map);
        if let Some(id) = id {
            actor = actor.with_id(id);
        }
        let build = |origin| actor.operation(frame.clone(), origin).map(adapt);
        let mut answer = caller.request(build).await;
        // An operation has at most two fallbacks.
        for step in 1..=2 {
            let Some(missing) = answer
                .as_ref()
                .err()
                .filter(|it| it.code == Code::NotFound)
                .cloned()
            else {
                break;
            };
            let fallback = |origin| -> Result<ToShard, Refusal> {
                let mut chain =
                    std::iter::successors(Some(build(origin)?), |it| actor.build_fallback(it));
                // An import keeps no pin of a message that is gone.
                let is_wanted = |to: &ToShard| !matches!(&to.request, Request::Operation { op, .. } if op.is_imported && op.is_local);
                chain
                    .nth(step)
                    .filter(is_wanted)
                    .ok_or_else(|| missing.clone())
            };
            answer = caller.request(fallback).await;
        }
        answer
    };
    context.api.caller.under_one_map(commit).await.map(drop)
}

/// Waits until the clock has passed the time of a request's newest id, so that the messages of the next
/// request sort after it. Each of its `messages` can have put the ids 1 ms ahead of the clock.
async fn wait_for_clock(newest_ms: u64, messages: u64) {
    let ahead_ms = (newest_ms + 1).saturating_sub(clock::now().unix_ms);
    if ahead_ms > 0 {
        tokio::time::sleep(Duration::from_millis(ahead_ms.min(messages))).await;
    }
}

/// Sends the messages of one conversation. Two shards number the two directions of a direct one, so each
/// message names the id that it must follow.
async fn in_order(
    context: &Context,
    batch: ClientId,
    messages: Vec<(u32, NewMessage)>,
) -> Vec<(u32, Result<Sent, Error>)> {
    let mut results = Vec::new();
    let mut is_held = false;
    let mut after = MsgId(0);
    for (at, message) in messages {
        // A later message must not overtake one that a repetition of the batch can still send.
        let result = if is_held {
            let text = "an earlier message of this conversation was not sent: repeat the batch";
            Err(Error::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "UNAVAILABLE",
                text,
            ))
        } else {
            send(context, message, item_id(batch, at), after).await
        };
        is_held = result.as_ref().is_err_and(Error::is_retryable);
        if let Ok(sent) = &result {
            after = after.max(MsgId(sent.id.0.cast_signed()));
        }
        results.push((at, result));
    }
    results
}

/// The id of a batch's item. It keeps the time, version and variant of the batch's id.
fn item_id(batch: ClientId, at: u32) -> ClientId {
    let hash = blake3::Hasher::new()
        .update(&batch.0)
        .update(&at.to_be_bytes())
        .finalize();
    let mut id = batch.0;
    id[7] = hash.as_bytes()[7];
    id[9..].copy_from_slice(&hash.as_bytes()[..7]);
    ClientId(id)
}

async fn send(
    context: &Context,
    message: NewMessage,
    id: ClientId,
    after: MsgId,
) -> Result<Sent, Error> {
    context.user("from", &message.from)?;
    let to = match message.to {
        Recipient::User(name) => context.user("to.user", &name).map(|_| To::Name(name))?,
        Recipient::Group(group) => To::Group(group.0),
        Recipient::ExternalId(id) => To::Group(GroupId::of_external(&context.app, &id).0),
    };
    if message.thread.is_some() {
        context.api.caller.check_feature(Feature::Threads)?;
    }
    let send = frame::Send {
        client_msg_id: id_bytes(id),
        to: Some(frame::Target { to: Some(to) }),
        content: Some(context.content(message.content)?),
        reply_to: input::message_id("reply_to", message.reply_to)?.0,
        thread: input::message_id("thread", message.thread)?.0,
        mentions: context.mentions(&message.mentions)?,
        silent: message.silent,
        after: after.0,
        ..frame::Send::default()
    };
    let api = &context.api;
    let map = api.caller.shards.map();
    let salt = rand::random();
    let actor = context.actor(&message.from, &map);
    let answer = api
        .caller
        .request(|origin| actor.send(send.clone(), origin, salt));
    let ToSession::Sent { sent, .. } = answer.await? else {
        return Err(unexpected().into());
    };
    Ok(sent.into())
}

impl From<frame::Sent> for Sent {
    fn from(sent: frame::Sent) -> Self {
        Self {
            id: Id::of_message(sent.msg_id),
            conversation: Id(sent.conversation),
            ts_ms: sent.ts_ms,
            duplicate: sent.duplicate,
        }
    }
}
