//! The routes for users, their devices and their tokens.

use axum::{Extension, Json, body::Bytes, http::StatusCode};
use chat_proto::{
    error::{Code, Refusal},
    frame::{self, Body},
    ids::{DeviceId, UserId},
};
use chatd_core::features::accounts;
use chatd_core::replication::router;
use chatd_core::rpc::request::account::AccountRead;
use chatd_core::rpc::request::{Read, Request, ToShard};
use chatd_core::rpc::service::erasure::Query;
use chatd_core::schema::command::accounts::{Account, AccountChange, RevokeDevice};
use futures_util::{StreamExt as _, stream};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::access::{Access, TOKENS_WRITE, USERS_READ, USERS_WRITE};
use super::error::Error;
use super::input::{self, BATCH_CONCURRENCY, Context, ItemResult};
use crate::base::clock;
use crate::shards::caller::unexpected;
use crate::telemetry::logging::audit::Detail;
use crate::workers::app_json::Id;
use crate::workers::erasure::SERVER_NAME;

const DEFAULT_TOKEN_SECONDS: u32 = 3_600;
const MAX_TOKEN_SECONDS: u32 = 30 * 86_400;

/// A user with the profile.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct User {
    id: Id,
    name: String,
    display_name: String,
    avatar_url: String,
    /// A text that the app defines.
    custom: String,
    /// When the user was created, in ms since 1970. Only a list has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created_ms: Option<u64>,
}

/// The profile fields to set. A missing field keeps its value.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct UserUpdate {
    display_name: Option<String>,
    avatar_url: Option<String>,
    custom: Option<String>,
}

/// A user in a batch. A missing field keeps its value.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct NamedUserUpdate {
    name: String,
    display_name: Option<String>,
    avatar_url: Option<String>,
    custom: Option<String>,
}

/// The users to create or update.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct UserBatch {
    #[schema(min_items = 1, max_items = 1000)]
    users: Vec<NamedUserUpdate>,
    /// A name that was ever erased gets `NOT_FOUND`, so that an old copy of its profile is not stored again.
    #[serde(default)]
    skip_erased: bool,
}

/// The results of a batch, in its order.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct UserResults {
    results: Vec<ItemResult<User>>,
}

/// The properties of a new token.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct TokenRequest {
    /// For how long the token is valid. The default is one hour.
    #[schema(minimum = 1, maximum = 2592000)]
    ttl_seconds: Option<u32>,
    /// Binds the token to one device, so that no other device can use it.
    device: Option<Id>,
}

/// A token with which a client connects.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Token {
    token: String,
    /// When it expires, in ms since 1970.
    expires_ms: u64,
}

/// Returns a user.
#[utoipa::path(get, path = "/users/{user}", tag = "users", security(("key" = ["users:read"])),
    responses((status = OK, description = "The user.", body = User)))]
pub(super) async fn get_user(Access(context): Access<USERS_READ>) -> Result<Json<User>, Error> {
    let app = context.app.clone();
    user_of(read(&context, AccountRead::Profile { app }).await?).map(Json)
}

/// Creates a user, or updates the profile.
#[utoipa::path(put, path = "/users/{user}", tag = "users", security(("key" = ["users:write"])),
    request_body = Option<UserUpdate>, responses((status = OK, description = "The user.", body = User)))]
pub(super) async fn put_user(
    Access(context): Access<USERS_WRITE>,
    body: Bytes,
) -> Result<Json<User>, Error> {
    let UserUpdate {
        display_name,
        avatar_url,
        custom,
    } = input::json(&body)?;
    let name = context.name("user")?.to_owned();
    upsert(
        &context,
        NamedUserUpdate {
            name,
            display_name,
            avatar_url,
            custom,
        },
    )
    .await
    .map(Json)
}

/// Creates or updates up to 1,000 users. The batch is not atomic.
#[utoipa::path(post, path = "/users", tag = "users", security(("key" = ["users:write"])),
    request_body = UserBatch, responses((status = OK, description = "A result for each user.", body = UserResults)))]
pub(super) async fn put_users(
    Access(context): Access<USERS_WRITE>,
    body: Bytes,
) -> Result<Json<UserResults>, Error> {
    let UserBatch { users, skip_erased } = input::json(&body)?;
    input::check_batch("users", users.len())?;
    let pending: Vec<_> = users
        .into_iter()
        .map(|user| upsert_unless_erased(&context, user, skip_erased))
        .collect();
    let results = stream::iter(pending)
        .buffered(BATCH_CONCURRENCY)
        .map(ItemResult::from);
    let results = results.collect::<Vec<_>>().await;
    Ok(Json(UserResults { results }))
}

/// Issues a token. The user need not exist yet.
#[utoipa::path(post, path = "/users/{user}/tokens", tag = "tokens", security(("key" = ["tokens:write"])),
    request_body = Option<TokenRequest>, responses((status = OK, description = "The token.", body = Token)))]
pub(super) async fn issue_token(
    Access(context): Access<TOKENS_WRITE>,
    body: Bytes,
) -> Result<(Extension<Detail>, Json<Token>), Error> {
    let TokenRequest {
        ttl_seconds,
        device,
    } = input::json(&body)?;
    let name = context.name("user")?;
    if name == SERVER_NAME {
        return Err(Error::invalid(format!(
            "the name {SERVER_NAME} is the backend's own: give the user another one"
        )));
    }
    let seconds = ttl_seconds.unwrap_or(DEFAULT_TOKEN_SECONDS);
    if !(1..=MAX_TOKEN_SECONDS).contains(&seconds) {
        return Err(Error::invalid(format!(
            "`ttl_seconds` must be from 1 to {MAX_TOKEN_SECONDS}"
        )));
    }
    if device == Some(Id(0)) {
        return Err(Error::invalid("`device` must be above 0"));
    }
    let issuer = context.api.issuer.as_ref().ok_or_else(|| {
        Refusal::new(
            Code::Unsupported,
            "this server issues no tokens: its operator must set api.signing_key_file",
        )
    })?;
    let now_ms = clock::now().unix_ms;
    let expires_s = now_ms.div_ceil(1000) + u64::from(seconds);
    let device = device.map(|device| DeviceId(device.0));
    let token = Token {
        token: issuer.issue(&context.app, name, device, now_ms, expires_s),
        expires_ms: expires_s * 1000,
    };
    Ok((
        Extension(Detail("ttl_seconds", seconds.into())),
        Json(token),
    ))
}

/// Revokes every token that was issued before now, by any issuer, and closes the user's connections.
#[utoipa::path(delete, path = "/users/{user}/tokens", tag = "tokens", security(("key" = ["tokens:write"])),
    responses((status = NO_CONTENT, description = "The tokens are revoked.")))]
pub(super) async fn revoke_tokens(
    Access(context): Access<TOKENS_WRITE>,
) -> Result<StatusCode, Error> {
    // The cutoff is above every token of this millisecond, and the response leaves after it.
    let cutoff = AccountChange::TokensNotBefore(clock::now().unix_ms + 1);
    change(&context, context.name("user")?, cutoff).await?;
    tokio::time::sleep(std::time::Duration::from_millis(1)).await;
    Ok(StatusCode::NO_CONTENT)
}

/// Revokes a device with the tokens that it has used, and closes its connection.
#[utoipa::path(delete, path = "/users/{user}/devices/{device}", tag = "tokens", security(("key" = ["tokens:write"])),
    responses((status = NO_CONTENT, description = "The device is revoked.")))]
pub(super) async fn revoke_device(
    Access(context): Access<TOKENS_WRITE>,
) -> Result<StatusCode, Error> {
    let revoke = RevokeDevice {
        device: context.id("device")?,
        even_unknown: true,
        ..RevokeDevice::default()
    };
    change(
        &context,
        context.name("user")?,
        AccountChange::RevokeDevice(revoke),
    )
    .await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn upsert(context: &Context, user: NamedUserUpdate) -> Result<User, Error> {
    let profile = frame::ProfileSet {
        display_name: user.display_name,
        avatar_url: user.avatar_url,
        custom: user.custom,
    };
    user_of(change(context, &user.name, AccountChange::Profile(profile)).await?)
}

/// Changes an account. A revocation also creates it, because a token may precede the first connection.
pub(super) async fn change(
    context: &Context,
    name: &str,
    change: AccountChange,
) -> Result<Body, Error> {
    let user = context.user("name", name)?;
    let caller = &context.api.caller;
    accounts::check::check(&change)?;
    let account = Account {
        app: context.app.clone(),
        user: user.0,
        // Lifting a ban or a mute creates no user.
        name: match &change {
            AccountChange::Sanction(it) if it.lift => String::new(),
            _ => name.to_owned(),
        },
        change: Some(change),
    };
    caller.check_feature(account.feature())?;
    let map = caller.map();
    let answer = caller.frame(|origin| {
        let account = Box::new(account.clone());
        Ok(ToShard::new(
            &map,
            router::of_user(&map, user),
            Request::Account { origin, account },
        ))
    });
    Ok(answer.await?)
}

async fn read(context: &Context, read: AccountRead) -> Result<Body, Error> {
    read_inbox(context, Read::Account(read)).await
}

/// Reads at the shard of the user in the path.
pub(super) async fn read_inbox(context: &Context, read: Read) -> Result<Body, Error> {
    let user = context.user("user", context.name("user")?)?;
    Ok(read_of(context, user, read).await?)
}

pub(super) async fn read_of(context: &Context, user: UserId, read: Read) -> Result<Body, Refusal> {
    let caller = &context.api.caller;
    let map = caller.map();
    let answer = caller.frame(|origin| Ok(ToShard::read_inbox(&map, origin, user, read.clone())));
    answer.await
}

pub(super) fn user_of(answer: Body) -> Result<User, Error> {
    let Body::ProfilesPage(mut page) = answer else {
        return Err(unexpected().into());
    };
    let profile = page.profiles.pop().ok_or_else(unexpected)?;
    Ok(User {
        id: Id(profile.user),
        name: profile.name,
        display_name: profile.display_name,
        avatar_url: profile.avatar_url,
        custom: profile.custom,
        created_ms: None,
    })
}

async fn upsert_unless_erased(
    context: &Context,
    update: NamedUserUpdate,
    checks: bool,
) -> Result<User, Error> {
    let query = Query::User {
        user: context.user("name", &update.name)?,
    };
    if checks && context.api.eraser.ask(query).await?.erased.is_some() {
        return Err(Refusal::new(Code::NotFound, "this user was erased").into());
    }
    upsert(context, update).await
}
