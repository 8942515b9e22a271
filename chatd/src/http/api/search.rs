//! The route that searches a user's messages. Its query is in the body, and so stays out of access logs.

use std::time::Duration;

use axum::{Json, body::Bytes};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use chat_proto::frame::{self, Body};
use chatd_core::base::level::Feature;
use chatd_core::rpc::parts::Part;
use chatd_core::rpc::search::cursor::{Cursor, Sequence};
use chatd_core::rpc::session::ToSession;
use chatd_core::session::search_pager::Pager;
use serde::Deserialize;
use tokio::time::Instant;
use utoipa::ToSchema;

use super::access::{Access, MESSAGES_READ};
use super::error::Error;
use super::input::{self, Context, Page};
use super::messages::Recipient;
use crate::shards::caller::{Caller, unexpected};
use crate::workers::app_json::Event;

/// The time after which a request returns what it has found so far.
const TIME_BUDGET: Duration = Duration::from_secs(1);
/// A page ends with the shard's answer that reaches this size.
const PAGE_BYTES: usize = 128 << 10;

/// What to search for. All fields but `limit` and `cursor` must stay the same in later pages.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Search {
    /// The words that must all occur. Quotes make a phrase. It may be empty if `sender` or `attachments` is set.
    #[serde(default)]
    #[schema(max_length = 512)]
    query: String,
    /// Searches only this conversation.
    #[schema(nullable = false)]
    conversation: Option<Recipient>,
    /// Finds only the messages of the user with this name.
    sender: Option<String>,
    /// Finds only messages with a file.
    #[serde(default)]
    attachments: bool,
    /// Items at most. The default is 50.
    #[schema(minimum = 1, maximum = 200)]
    limit: Option<u32>,
    /// The `next_cursor` of the previous page.
    cursor: Option<String>,
}

/// Searches the messages that a user can read. A page may be short or empty before the last one.
#[utoipa::path(post, path = "/users/{user}/search", tag = "messages", security(("key" = ["messages:read"])),
    request_body = Search, responses((status = OK, description = "The messages that match.", body = Page<Event>)))]
pub(super) async fn search_messages(
    Access(context): Access<MESSAGES_READ>,
    body: Bytes,
) -> Result<Json<Page<Event>>, Error> {
    let (caller, asked): (_, Search) = (&context.api.caller, input::json(&body)?);
    caller.check_feature(Feature::Search)?;
    let conversation = asked.conversation.as_ref().map(|it| it.resolve(&context));
    let sender = asked.sender.map(|name| context.user("sender", &name));
    let mut search = frame::Search {
        query: asked.query,
        conversation: conversation.transpose()?.map_or(0, |(id, _)| id.0),
        sender: sender.transpose()?.map_or(0, |user| user.0),
        attachments: asked.attachments,
        cursor: (URL_SAFE_NO_PAD.decode(asked.cursor.unwrap_or_default()))
            .map_err(|_| input::unknown_cursor())?
            .into(),
        limit: input::page_size(asked.limit)?,
    };
    let map = caller.shards.map();
    let deadline = Instant::now() + TIME_BUDGET;
    let actor = context.actor(context.name("user")?, &map);
    let mut events = Vec::new();
    let mut sequence = Sequence::default();
    let is_merged =
        caller.check_feature(Feature::MergedSearch).is_ok() && Pager::accepts(&search.cursor);
    loop {
        let (next, page) = if is_merged {
            let page = caller
                .under_one_map(|caller| merge_page(&context, caller, search.clone()))
                .await?;
            (page.more.then(|| page.next.clone()), page)
        } else {
            let cursor = Cursor::decode(&search.cursor).ok_or_else(input::unknown_cursor)?;
            let Body::SearchPage(page) =
                caller.frame(|origin| actor.search(&search, origin)).await?
            else {
                return Err(unexpected().into());
            };
            (sequence.next(cursor, &page), page)
        };
        let found = u32::try_from(page.events.len()).unwrap_or(u32::MAX);
        let more = next.is_some();
        events.extend(page.events);
        search.limit = search.limit.saturating_sub(found);
        search.cursor = next.unwrap_or_default();
        let bytes: usize = events.iter().map(prost::Message::encoded_len).sum();
        if !more || search.limit == 0 || bytes >= PAGE_BYTES || Instant::now() >= deadline {
            return Ok(Json(Page::of_shard(events, more, &search.cursor)));
        }
    }
}

/// Reads the next page of all of the user's logs.
async fn merge_page(
    context: &Context,
    caller: Caller,
    search: frame::Search,
) -> Result<frame::SearchPage, Error> {
    let map = caller.map();
    let actor = context.actor(context.name("user")?, &map);
    let mut pager = actor.begin_search(search)?;
    loop {
        let answer = match actor.plan_round(&mut pager) {
            Some(request) => caller.request(|origin| Ok(request(origin))).await?,
            None => break,
        };
        let ToSession::Part { part, .. } = answer else {
            return Err(unexpected().into());
        };
        let Part::Search(findings) = *part else {
            return Err(unexpected().into());
        };
        pager.take(*findings);
    }
    Ok(pager.finish(false))
}
