//! The routes that list the reactions to a message, and remove one.

use axum::Json;
use axum::http::StatusCode;
use chat_proto::{
    error::{Code, Refusal},
    frame::{self, Body},
    ids::{ConversationId, MsgId, UserId},
};
use chatd_core::base::level::Feature;
use chatd_core::rpc::page::HistoryFrom;
use chatd_core::rpc::service::{Call, Query, Reply};
use futures_util::future::try_join_all;

use super::access::MESSAGES_READ;
use super::access::{Access, MESSAGES_WRITE};
use super::error::Error;
use super::input::{Context, id_bytes};
use super::input::{Page, PageQuery};
use super::messages::commit_operation;
use crate::shards::caller::unexpected;
use crate::workers::app_json::Id;

/// Removes a reaction from a message, whoever has added it. Repeat the request after a timeout.
#[utoipa::path(delete, path = "/users/{user}/conversations/{conversation}/messages/{message}/reactions/{reaction}",
    tag = "moderation", security(("key" = ["messages:write"])),
    responses((status = NO_CONTENT, description = "The message does not have the reaction.")))]
pub(super) async fn delete_reaction(
    Access(context): Access<MESSAGES_WRITE>,
) -> Result<StatusCode, Error> {
    let caller = &context.api.caller;
    caller.check_feature(Feature::PublicTexts)?;
    let user = context.user("user", context.name("user")?)?;
    let react = frame::React {
        op_id: id_bytes(context.operation_id()?),
        conversation: context.id("conversation")?,
        msg_id: context.id("message")?.cast_signed(),
        emoji: context.param("reaction").to_owned(),
        remove: true,
    };
    // This request also checks the app and the message.
    take_back(&context, user, &react).await?;
    let Some(group) = ConversationId(react.conversation).group() else {
        let peer = UserId(react.conversation);
        return match take_back(
            &context,
            peer,
            &frame::React {
                conversation: user.0,
                ..react
            },
        )
        .await
        {
            // A peer who was erased, or who never had the message, has no reaction.
            Err(refusal) if refusal.code != Code::NotFound => Err(refusal.into()),
            _ => Ok(StatusCode::NO_CONTENT),
        };
    };
    let home = group.key();
    let msg_id = MsgId(react.msg_id);
    let mut after = UserId(0);
    loop {
        let query = Query::Reactions {
            group,
            msg_id,
            after,
        };
        let Reply::Reactions(users) = caller.call_home(home, Call::Read(query)).await? else {
            return Err(unexpected().into());
        };
        let mut removals = Vec::new();
        for (user, reactions) in &users {
            after = *user;
            if reactions.contains(&react.emoji) {
                removals.push(take_back(&context, *user, &react));
            }
        }
        try_join_all(removals).await?;
        if users.is_empty() {
            return Ok(StatusCode::NO_CONTENT);
        }
    }
}

/// Removes one user's reaction in that user's name, so that every client counts it correctly.
async fn take_back(context: &Context, user: UserId, react: &frame::React) -> Result<(), Refusal> {
    let frame = Body::React(react.clone());
    commit_operation(context, context.param("user"), Some(user), &frame, |to| to).await
}

/// The reactions of one user to a message.
#[derive(Debug, serde::Serialize, utoipa::ToSchema)]
pub(super) struct Reactor {
    user: Id,
    reactions: Vec<String>,
}

/// Lists who has reacted to a message of a group or a channel. The last page is empty.
#[utoipa::path(get, path = "/groups/{group}/messages/{message}/reactions", tag = "messages", security(("key" = ["messages:read"])),
    params(PageQuery), responses((status = OK, description = "The users with their reactions.", body = Page<Reactor>)))]
pub(super) async fn list_reactors(
    Access(context): Access<MESSAGES_READ>,
) -> Result<Json<Page<Reactor>>, Error> {
    let (limit, after) = context.page(Id::parse)?;
    let (id, msg_id) = (
        context.id("group")?,
        MsgId(context.id("message")?.cast_signed()),
    );
    // This read checks the app, and that the message is visible.
    let from = HistoryFrom::Before(MsgId(msg_id.0.saturating_add(1)));
    let found = super::moderation::read_log(&context, id, from, 1)
        .await?
        .events;
    let group = ConversationId(id)
        .group()
        .filter(|_| found.iter().any(|it| it.msg_id == msg_id.0));
    let group =
        group.ok_or_else(|| Refusal::new(Code::NotFound, "the group has no such message"))?;
    let after = UserId(after.map_or(0, |it| it.0));
    let query = Query::Reactions {
        group,
        msg_id,
        after,
    };
    let Reply::Reactions(mut users) = context
        .api
        .caller
        .call_home(group.key(), Call::Read(query))
        .await?
    else {
        return Err(unexpected().into());
    };
    users.truncate(limit as usize);
    let next_cursor = users.last().map(|it| it.0.0.to_string());
    users.retain(|it| !it.1.is_empty());
    let items = users.into_iter().map(|(user, reactions)| Reactor {
        user: Id(user.0),
        reactions,
    });
    Ok(Json(Page {
        items: items.collect(),
        next_cursor,
    }))
}
