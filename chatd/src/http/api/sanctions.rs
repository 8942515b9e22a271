//! The routes for bans and mutes, in the whole app and in one group.

use axum::{Json, body::Bytes, http::StatusCode};
use chat_proto::frame::{self, Body, target::To};
use chatd_core::base::level::Feature;
use chatd_core::rpc::request::account::AccountRead;
use chatd_core::rpc::request::{GroupRead, Read};
use chatd_core::schema::command::accounts::AccountChange;
use chatd_core::schema::command::sanction::SanctionChange;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::access::{Access, GROUPS_READ, GROUPS_WRITE, USERS_READ, USERS_WRITE};
use super::error::Error;
use super::input::{self, Context, Page, PageQuery, id_bytes};
use super::{groups, users};
use crate::base::clock;
use crate::shards::caller::unexpected;
use crate::workers::app_json::{Id, UserRef};
use crate::workers::erasure::SERVER_NAME;

/// A ban keeps a user out, and a mute refuses the user's messages, edits, reactions and speech.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum SanctionKind {
    Ban,
    Mute,
}

/// A ban or a mute that holds.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Sanction {
    user: UserRef,
    kind: SanctionKind,
    reason: String,
    /// When it began, in ms since 1970.
    since_ms: u64,
    /// When it ends. It is missing if the sanction lasts until it is lifted.
    #[serde(skip_serializing_if = "Option::is_none")]
    until_ms: Option<u64>,
}

/// The terms of a ban or a mute. They replace those of an existing one.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct SanctionRequest {
    /// The user is shown this. It has at most 1,000 bytes.
    reason: Option<String>,
    /// Without it, the sanction lasts until it is lifted.
    #[schema(minimum = 1, maximum = 4294967295u32, format = Int64)]
    duration_seconds: Option<u32>,
}

impl From<frame::Sanction> for Sanction {
    fn from(it: frame::Sanction) -> Self {
        Self {
            user: UserRef {
                id: Id(it.user),
                name: it.name,
            },
            kind: if it.ban {
                SanctionKind::Ban
            } else {
                SanctionKind::Mute
            },
            reason: it.reason,
            since_ms: it.since_ms,
            until_ms: Some(it.until_ms).filter(|ms| *ms > 0),
        }
    }
}

/// Lists a user's ban and mute in the whole app. They always fit one page.
#[utoipa::path(get, path = "/users/{user}/sanctions", tag = "moderation", security(("key" = ["users:read"])),
    responses((status = OK, description = "The ban and the mute that hold.", body = Page<Sanction>)))]
pub(super) async fn list_user_sanctions(
    Access(context): Access<USERS_READ>,
) -> Result<Json<Page<Sanction>>, Error> {
    context.api.caller.check_feature(Feature::Moderation)?;
    let app = context.app.clone();
    let now_ms = clock::now().unix_ms;
    page_of(
        users::read_inbox(
            &context,
            Read::Account(AccountRead::Sanctions { app, now_ms }),
        )
        .await?,
    )
}

/// Bans or mutes a user in the whole app. A ban closes the user's connections and refuses every token.
#[utoipa::path(put, path = "/users/{user}/sanctions/{kind}", tag = "moderation", security(("key" = ["users:write"])),
    request_body = Option<SanctionRequest>, responses((status = NO_CONTENT, description = "The sanction holds.")))]
pub(super) async fn sanction_user(
    Access(context): Access<USERS_WRITE>,
    body: Bytes,
) -> Result<StatusCode, Error> {
    in_app(&context, change(&context, Some(&body))?).await
}

/// Lifts a user's ban or mute in the whole app.
#[utoipa::path(delete, path = "/users/{user}/sanctions/{kind}", tag = "moderation", security(("key" = ["users:write"])),
    responses((status = NO_CONTENT, description = "The sanction no longer holds.")))]
pub(super) async fn lift_user_sanction(
    Access(context): Access<USERS_WRITE>,
) -> Result<StatusCode, Error> {
    in_app(&context, change(&context, None)?).await
}

/// Lists the bans and mutes of a group. A page omits those that have ended, so it may be short.
#[utoipa::path(get, path = "/groups/{group}/sanctions", tag = "moderation", security(("key" = ["groups:read"])),
    params(PageQuery), responses((status = OK, description = "The bans and mutes that hold.", body = Page<Sanction>)))]
pub(super) async fn list_group_sanctions(
    Access(context): Access<GROUPS_READ>,
) -> Result<Json<Page<Sanction>>, Error> {
    context.api.caller.check_feature(Feature::Moderation)?;
    let (limit, cursor) = context.shard_page()?;
    let now_ms = clock::now().unix_ms;
    page_of(
        groups::read(
            &context,
            GroupRead::Sanctions {
                cursor,
                limit,
                now_ms,
            },
        )
        .await?,
    )
}

/// Bans or mutes a user in a group. A ban removes a member, and refuses a return.
#[utoipa::path(put, path = "/groups/{group}/members/{user}/sanctions/{kind}", tag = "moderation",
    security(("key" = ["groups:write"])), request_body = Option<SanctionRequest>,
    responses((status = NO_CONTENT, description = "The sanction holds.")))]
pub(super) async fn sanction_member(
    Access(context): Access<GROUPS_WRITE>,
    body: Bytes,
) -> Result<StatusCode, Error> {
    in_group(&context, change(&context, Some(&body))?).await
}

/// Lifts a user's ban or mute in a group. It does not add the user again.
#[utoipa::path(delete, path = "/groups/{group}/members/{user}/sanctions/{kind}", tag = "moderation",
    security(("key" = ["groups:write"])), responses((status = NO_CONTENT, description = "The sanction no longer holds.")))]
pub(super) async fn lift_member_sanction(
    Access(context): Access<GROUPS_WRITE>,
) -> Result<StatusCode, Error> {
    in_group(&context, change(&context, None)?).await
}

/// The change that a request asks for. One without a body lifts the sanction.
fn change(context: &Context, body: Option<&Bytes>) -> Result<SanctionChange, Error> {
    context.api.caller.check_feature(Feature::Moderation)?;
    let ban = match context.param("kind") {
        "ban" => true,
        "mute" => false,
        _ => return Err(Error::invalid("`kind` must be ban or mute")),
    };
    let SanctionRequest {
        reason,
        duration_seconds,
    } = input::json(body.map_or(&[], |it| it))?;
    if duration_seconds == Some(0) {
        return Err(Error::invalid(
            "`duration_seconds` must be above 0: omit it for a sanction without an end",
        ));
    }
    Ok(SanctionChange {
        ban,
        lift: body.is_none(),
        duration_seconds: duration_seconds.unwrap_or(0),
        reason: reason.unwrap_or_default(),
    })
}

async fn in_app(context: &Context, change: SanctionChange) -> Result<StatusCode, Error> {
    users::change(
        context,
        context.name("user")?,
        AccountChange::Sanction(change),
    )
    .await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn in_group(context: &Context, change: SanctionChange) -> Result<StatusCode, Error> {
    let sanction = frame::GroupSanction {
        op_id: id_bytes(context.operation_id()?),
        group: context.id("group")?,
        user: Some(frame::Target {
            to: Some(To::Name(context.name("user")?.to_owned())),
        }),
        ban: change.ban,
        lift: change.lift,
        duration_seconds: change.duration_seconds,
        reason: change.reason,
    };
    groups::change(context, SERVER_NAME, Body::GroupSanction(sanction))
        .await
        .map(|_| StatusCode::NO_CONTENT)
}

pub(super) fn page_of(answer: Body) -> Result<Json<Page<Sanction>>, Error> {
    let Body::SanctionsPage(page) = answer else {
        return Err(unexpected().into());
    };
    Ok(Json(Page::of_shard(page.sanctions, page.more, &page.next)))
}
