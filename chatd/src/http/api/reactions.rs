//! The route with which a moderator removes a reaction.

use axum::http::StatusCode;
use chat_proto::{
    error::{Code, Refusal},
    frame::{self, Body},
    ids::{ConversationId, MsgId, UserId},
};
use chatd_core::base::level::Feature;
use chatd_core::rpc::service::{Call, Query, Reply};
use futures_util::future::try_join_all;

use super::access::{Access, MESSAGES_WRITE};
use super::error::Error;
use super::input::{Context, id_bytes};
use super::messages::commit_operation;
use crate::shards::caller::unexpected;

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
