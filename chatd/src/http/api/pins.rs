//! The routes that pin and unpin messages as a user, and list the pins of a conversation.

use axum::{Json, http::StatusCode};
use chat_proto::{
    codec::Encoding,
    frame::{self, Body},
};
use chatd_core::base::level::Feature;
use chatd_core::rpc::request::{ConversationRead, GroupRead};
use serde::Serialize;
use utoipa::ToSchema;

use super::access::{Access, MESSAGES_READ, MESSAGES_WRITE};
use super::conversations::read_one;
use super::error::Error;
use super::groups;
use super::input::{Context, Page, PageQuery, id_bytes};
use super::messages::operate;
use crate::shards::caller::unexpected;
use crate::workers::app_json::{Event, Id};

/// A pinned message.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Pin {
    /// The message's id.
    id: Id,
    /// The id of the user who pinned it.
    pinned_by: Id,
    /// When it was pinned, in ms since 1970.
    pinned_ms: u64,
    /// The message as it is now. It is missing if only the user's history has its text.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    message: Option<Event>,
}

impl From<frame::PinnedMessage> for Pin {
    fn from(it: frame::PinnedMessage) -> Self {
        Self {
            id: Id::of_message(it.msg_id),
            pinned_by: Id(it.pinned_by),
            pinned_ms: it.pinned_ms,
            message: it.event.map(Event::from),
        }
    }
}

/// Lists the pinned messages that a user can see, the newest message first.
#[utoipa::path(get, path = "/users/{user}/conversations/{conversation}/pins", tag = "messages",
    security(("key" = ["messages:read"])), params(PageQuery),
    responses((status = OK, description = "The pins.", body = Page<Pin>)))]
pub(super) async fn list_pins(
    Access(context): Access<MESSAGES_READ>,
) -> Result<Json<Page<Pin>>, Error> {
    let (limit, before) = context.message_page()?;
    let read = ConversationRead::Pins { before };
    show_page(read_one(&context, Feature::Pins, read).await?, limit)
}

/// Lists the pinned messages of a group, including those that no current member can see.
#[utoipa::path(get, path = "/groups/{group}/pins", tag = "messages",
    security(("key" = ["messages:read"])), params(PageQuery),
    responses((status = OK, description = "The pins.", body = Page<Pin>)))]
pub(super) async fn list_group_pins(
    Access(context): Access<MESSAGES_READ>,
) -> Result<Json<Page<Pin>>, Error> {
    context.api.caller.check_feature(Feature::Pins)?;
    let (limit, before) = context.message_page()?;
    let read = GroupRead::Conversation {
        read: ConversationRead::Pins { before },
        encoding: Encoding::Proto,
    };
    show_page(groups::read(&context, read).await?, limit)
}

fn show_page(answer: Body, limit: u32) -> Result<Json<Page<Pin>>, Error> {
    let Body::PinsPage(mut page) = answer else {
        return Err(unexpected().into());
    };
    let more = page.more || page.pins.len() > limit as usize;
    page.pins.truncate(limit as usize);
    let next = page.pins.last().map_or(page.next, |it| it.msg_id);
    Ok(Json(Page::of_messages(page.pins, more, next)))
}

/// Pins a message for everyone, in the name of the user. No permission applies.
#[utoipa::path(put, path = "/users/{user}/conversations/{conversation}/pins/{message}", tag = "messages",
    security(("key" = ["messages:write"])), responses((status = NO_CONTENT, description = "The pin is durable.")))]
pub(super) async fn pin_message(
    Access(context): Access<MESSAGES_WRITE>,
) -> Result<StatusCode, Error> {
    change(&context, false).await
}

/// Unpins a message for everyone, in the name of the user. No permission applies.
#[utoipa::path(delete, path = "/users/{user}/conversations/{conversation}/pins/{message}", tag = "messages",
    security(("key" = ["messages:write"])), responses((status = NO_CONTENT, description = "The message is not pinned.")))]
pub(super) async fn unpin_message(
    Access(context): Access<MESSAGES_WRITE>,
) -> Result<StatusCode, Error> {
    change(&context, true).await
}

async fn change(context: &Context, remove: bool) -> Result<StatusCode, Error> {
    context.api.caller.check_feature(Feature::Pins)?;
    let pin = frame::Pin {
        op_id: id_bytes(context.operation_id()?),
        conversation: context.id("conversation")?,
        msg_id: context.id("message")?.cast_signed(),
        remove,
    };
    operate(context, Body::Pin(pin)).await
}
