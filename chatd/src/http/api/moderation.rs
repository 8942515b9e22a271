//! The routes with which a moderator reads the surroundings of a message, resolves all its reports, and deletes what a
//! user has recently sent.

use axum::{Json, body::Bytes, http::StatusCode};
use chat_proto::{
    error::{Code, Refusal},
    frame::{self, Body, event::What},
    ids::{ConversationId, GroupId, MsgId, UserId},
};
use chatd_core::base::level::Feature;
use chatd_core::rpc::page::HistoryFrom;
use chatd_core::rpc::request::{GroupRead, Read};
use chatd_core::rpc::service::{Call, erasure::Query};
use chatd_core::schema::command::moderation::Resolve;
use chatd_core::schema::rows::moderation::ReportId;
use chatd_core::schema::settings::subscription::Subscription;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{
    access::{Access, MESSAGES_READ, MESSAGES_WRITE},
    error::Error,
    groups,
    input::{self, BATCH_CONCURRENCY, Context, Page},
    messages::commit_operation,
    reports, users,
};
use crate::shards::caller::{Caller, unexpected};
use crate::workers::app_json::{Event, Id};

/// Real times are in this range in milliseconds, and outside it in seconds or microseconds.
const PLAUSIBLE_MS: std::ops::Range<u64> = 100_000_000_000..100_000_000_000_000;
/// The events on each side of a reported message.
const CONTEXT_EVENTS: u32 = 5;
/// The most reads of one request that deletes messages. It also ends with the first read that finds some.
const READS: usize = 32;

/// Which page of a group's log is wanted.
#[derive(Debug, Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct LogQuery {
    /// Items at most. The default is 50.
    #[param(minimum = 1, maximum = 200, nullable = false)]
    limit: Option<u32>,
    /// The `next_cursor` of the previous page.
    #[param(nullable = false)]
    cursor: Option<String>,
    /// Without a cursor, the page has this message in its middle.
    #[param(nullable = false, value_type = Option<String>)]
    around: Option<Id>,
}

/// The messages to delete.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct DeletionRequest {
    /// The time of the oldest one, in ms since 1970, or 0 for all. A time in seconds or microseconds is refused.
    since_ms: u64,
    /// The `next_cursor` of the previous response.
    cursor: Option<String>,
}

/// The progress of a deletion.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Deletions {
    /// The messages that this request has deleted.
    deleted: usize,
    /// The `cursor` of the next request, or null if no message is left.
    next_cursor: Option<String>,
}

pub(super) async fn read_log(
    context: &Context,
    group: u64,
    from: HistoryFrom,
    limit: u32,
) -> Result<frame::HistoryPage, Error> {
    context.api.caller.check_feature(Feature::Backend)?;
    history_of(groups::read_of(context, group, GroupRead::Log { from, limit }).await?)
}

fn history_of(answer: Body) -> Result<frame::HistoryPage, Error> {
    match answer {
        Body::HistoryPage(page) => Ok(page),
        _ => Err(unexpected().into()),
    }
}

/// A page, newest first, that has up to `newer` events after a message.
async fn read_around<F: Future<Output = Result<frame::HistoryPage, Error>>>(
    id: MsgId,
    newer: u32,
    limit: u32,
    read: impl Fn(HistoryFrom, u32) -> F,
) -> Result<Page<Event>, Error> {
    let mut events = Vec::new();
    if newer > 0 {
        events.extend(
            read(HistoryFrom::After(id), newer)
                .await?
                .events
                .into_iter()
                .rev(),
        );
    }
    let older = read(
        HistoryFrom::Before(MsgId(id.0.saturating_add(1))),
        limit - newer,
    )
    .await?;
    events.extend(older.events);
    Ok(Page::of_messages(events, older.more, older.next))
}

/// Lists the messages of a group or a channel, newest first, without naming a member. A page may be short.
#[utoipa::path(get, path = "/groups/{group}/messages", tag = "messages", security(("key" = ["messages:read"])),
    params(LogQuery), responses((status = OK, description = "Messages and group changes.", body = Page<Event>)))]
pub(super) async fn list_group_messages(
    Access(context): Access<MESSAGES_READ>,
) -> Result<Json<Page<Event>>, Error> {
    let LogQuery {
        limit,
        cursor,
        around,
    } = context.query()?;
    let (group, limit) = (context.id("group")?, input::page_size(limit)?);
    let cursor = cursor
        .filter(|it| !it.is_empty())
        .map(|it| Id::parse(&it).ok_or_else(input::unknown_cursor));
    let read = |from, limit| read_log(&context, group, from, limit);
    Ok(Json(match cursor.transpose()? {
        None if around.is_some() => {
            read_around(input::message_id("around", around)?, limit / 2, limit, read).await?
        }
        before => {
            let page = read(
                HistoryFrom::Before(input::message_id("cursor", before)?),
                limit,
            )
            .await?;
            Page::of_messages(page.events, page.more, page.next)
        }
    }))
}

/// Lists a reported message as it is now with five events on each side, newest first. They always fit one page.
#[utoipa::path(get, path = "/reports/{report}/context", tag = "moderation", security(("key" = ["messages:read"])),
    responses((status = OK, description = "Messages and group changes.", body = Page<Event>)))]
pub(super) async fn list_context(
    Access(context): Access<MESSAGES_READ>,
) -> Result<Json<Page<Event>>, Error> {
    let (id, context) = (reports::find(&context).await?.report.id, &context);
    let conversation = ConversationId(id.conversation);
    let read = |from, limit| async move {
        if conversation.group().is_some() {
            return read_log(context, conversation.0, from, limit).await;
        }
        let read = Read::History {
            conversation,
            from,
            limit,
        };
        history_of(users::read_of(context, UserId(id.reporter), read).await?)
    };
    let page = read_around(
        MsgId(id.msg_id),
        CONTEXT_EVENTS,
        2 * CONTEXT_EVENTS + 1,
        read,
    )
    .await?;
    Ok(Json(Page {
        next_cursor: None,
        ..page
    }))
}

/// Resolves all reports of the message that this report is about. Repeat the request after a timeout.
#[utoipa::path(delete, path = "/reports/{report}/all", tag = "moderation", security(("key" = ["messages:write"])),
    responses((status = NO_CONTENT, description = "The message has no report.")))]
pub(super) async fn resolve_all(
    Access(context): Access<MESSAGES_WRITE>,
) -> Result<StatusCode, Error> {
    let (named, caller) = (reports::named(&context)?, &context.api.caller);
    let app = Subscription::hash_of(&context.app);
    let mut from = ReportId {
        reporter: 0,
        conversation: 0,
        ..named
    };
    loop {
        let at_home = |pinned: Caller| {
            reports::read(&context, pinned.map().shard_of(named.home()), from, 200)
        };
        let page = caller.under_one_map(at_home).await?;
        let ids = Vec::from_iter(page.items.iter().map(|it| it.report.id));
        // Imported messages of different conversations can have one id.
        let is_same = |id: &ReportId| {
            (id.msg_id, id.conversation, id.home())
                == (named.msg_id, named.conversation, named.home())
        };
        let resolve =
            |id: ReportId| caller.call_home(id.home(), Call::Resolve(Resolve { app, id }));
        let calls = Vec::from_iter(ids.iter().copied().filter(is_same).map(resolve));
        stream::iter(calls)
            .buffered(BATCH_CONCURRENCY)
            .try_collect::<Vec<_>>()
            .await?;
        match ids.last() {
            Some(last) if page.more && last.msg_id == named.msg_id => {
                from = ReportId {
                    conversation: last.conversation.saturating_add(1),
                    ..*last
                };
            }
            _ => return Ok(StatusCode::NO_CONTENT),
        }
    }
}

/// Deletes for everyone what a user has sent since a time, in all conversations. Repeat the request with its
/// `next_cursor` until that is null. Mute or ban the user first.
#[utoipa::path(post, path = "/users/{user}/message-deletions", tag = "moderation", security(("key" = ["messages:write"])),
    request_body = DeletionRequest, responses((status = OK, description = "The progress.", body = Deletions)))]
pub(super) async fn delete_recent_messages(
    Access(context): Access<MESSAGES_WRITE>,
    body: Bytes,
) -> Result<Json<Deletions>, Error> {
    context.api.caller.check_feature(Feature::Moderation)?;
    let DeletionRequest { since_ms, cursor } = input::json(&body)?;
    context.audit.add("since_ms", since_ms);
    if since_ms != 0 && !PLAUSIBLE_MS.contains(&since_ms) {
        return Err(Error::invalid(
            "`since_ms` has another unit: give milliseconds since 1970, or 0 for all messages",
        ));
    }
    let name = context.name("user")?;
    let user = context.user("user", name)?;
    let mut place = Some(match cursor {
        Some(cursor) => Place::parse(&cursor).ok_or_else(input::unknown_cursor)?,
        None => Place::Groups(0),
    });
    let mut found = Vec::new();
    for _ in 0..READS {
        let Some(from) = place.filter(|_| found.is_empty()) else {
            break;
        };
        (found, place) = from.read(&context, user).await?;
        found.retain(|it| {
            it.sender == user.0
                && it.ts_ms >= since_ms
                && !it.deleted
                && matches!(it.what, Some(What::Message(_)))
        });
    }
    let deletions = Vec::from_iter(found.iter().map(|it| delete(&context, name, it)));
    let deleted: Vec<_> = stream::iter(deletions)
        .buffered(BATCH_CONCURRENCY)
        .try_collect()
        .await?;
    Ok(Json(Deletions {
        deleted: deleted.into_iter().filter(|it| *it).count(),
        next_cursor: place.map(Place::to_cursor),
    }))
}

/// Returns false if the message is gone already.
async fn delete(context: &Context, name: &str, message: &frame::Event) -> Result<bool, Refusal> {
    let frame = Body::Delete(frame::Delete {
        op_id: input::new_op_id(),
        conversation: message.conversation,
        msg_id: message.msg_id,
        for_everyone: true,
    });
    match commit_operation(context, name, None, &frame, |to| to).await {
        Err(refusal) if matches!(refusal.code, Code::NotFound | Code::MessageDeleted) => Ok(false),
        deleted => deleted.map(|()| true),
    }
}

/// Where the search for a user's messages continues. Each channel lists them, and the inbox has all others.
#[derive(Clone, Copy)]
enum Place {
    Groups(u64),
    Channel(u64, u64),
    Inbox(u64),
}

impl Place {
    fn parse(text: &str) -> Option<Self> {
        let (list, after) = text.split_once('.')?;
        let after = Id::parse(after)?.0;
        Some(match list {
            "groups" => Self::Groups(after),
            "inbox" => Self::Inbox(after),
            group => Self::Channel(Id::parse(group)?.0, after),
        })
    }

    fn to_cursor(self) -> String {
        match self {
            Self::Groups(after) => format!("groups.{after}"),
            Self::Channel(group, after) => format!("{group}.{after}"),
            Self::Inbox(after) => format!("inbox.{after}"),
        }
    }

    async fn read(
        self,
        context: &Context,
        user: UserId,
    ) -> Result<(Vec<frame::Event>, Option<Self>), Refusal> {
        let eraser = &context.api.eraser;
        Ok(match self {
            Self::Groups(after) => {
                let next = eraser
                    .ask(Query::Groups { user, after })
                    .await?
                    .groups
                    .into_iter()
                    .next();
                (
                    Vec::new(),
                    Some(next.map_or(Self::Inbox(0), |it| Self::Channel(it.group, 0))),
                )
            }
            Self::Channel(id, after) => {
                let events = eraser
                    .ask(Query::Written {
                        group: GroupId(id),
                        user,
                        after,
                    })
                    .await?
                    .events;
                let next = events.last().map_or(Self::Groups(id), |it| {
                    Self::Channel(id, it.msg_id.cast_unsigned())
                });
                (events, Some(next))
            }
            Self::Inbox(after) => {
                let events = eraser.ask(Query::Inbox { user, after }).await?.events;
                let next = events.last().map(|it| Self::Inbox(it.inbox_seq));
                (events, next)
            }
        })
    }
}
