//! The routes that list an app's users, groups, bans and mutes, and find the user behind an id.
//!
//! A page asks every shard for the ids of its newest entries, merges them, and then reads each item.

mod merge;

use axum::Json;
use chat_proto::{
    error::{Code, Refusal},
    frame::Body,
    ids::{ConversationId, UserId},
};
use chatd_core::base::level::Feature;
use chatd_core::rpc::request::account::AccountRead;
use chatd_core::rpc::request::{GroupRead, Read};
use chatd_core::rpc::service::{Call, Query, Reply};
use chatd_core::schema::rows::directory::{Entry, List};
use chatd_core::schema::settings::subscription::Subscription;
use futures_util::{StreamExt as _, stream};

use super::access::{Access, GROUPS_READ, USERS_READ};
use super::error::Error;
use super::groups::{self, Group};
use super::input::{BATCH_CONCURRENCY, Context, Page, PageQuery};
use super::sanctions::{self, Sanction};
use super::users::{self, User};
use crate::base::clock;
use crate::shards::caller::{Caller, unexpected};
use crate::workers::app_json::Id;

/// Lists the app's users, newest first.
#[utoipa::path(get, path = "/users", tag = "users", security(("key" = ["users:read"])),
    params(PageQuery), responses((status = OK, description = "The users.", body = Page<User>)))]
pub(super) async fn list_users(
    Access(context): Access<USERS_READ>,
) -> Result<Json<Page<User>>, Error> {
    page(
        &context,
        List::Users,
        |id| profile(&context, UserId(id)),
        |answer, created_ms| {
            let mut user = users::user_of(answer)?;
            user.created_ms = Some(created_ms);
            Ok(vec![user])
        },
    )
    .await
}

/// Lists the app's groups and channels, newest first.
#[utoipa::path(get, path = "/groups", tag = "groups", security(("key" = ["groups:read"])),
    params(PageQuery), responses((status = OK, description = "The groups.", body = Page<Group>)))]
pub(super) async fn list_groups(
    Access(context): Access<GROUPS_READ>,
) -> Result<Json<Page<Group>>, Error> {
    page(
        &context,
        List::Groups,
        |id| groups::read_of(&context, id, GroupRead::State),
        |answer, created_ms| {
            let Json(mut group) = groups::group_of(answer)?;
            group.created_ms = Some(created_ms);
            Ok(vec![group])
        },
    )
    .await
}

/// Lists the bans and mutes in the whole app, those of the newest user first. `limit` counts users.
#[utoipa::path(get, path = "/sanctions", tag = "moderation", security(("key" = ["users:read"])),
    params(PageQuery), responses((status = OK, description = "The bans and mutes that hold.", body = Page<Sanction>)))]
pub(super) async fn list_sanctions(
    Access(context): Access<USERS_READ>,
) -> Result<Json<Page<Sanction>>, Error> {
    let read = AccountRead::Sanctions {
        app: context.app.clone(),
        now_ms: clock::now().unix_ms,
    };
    let read = |id| users::read_of(&context, UserId(id), Read::Account(read.clone()));
    page(&context, List::Sanctioned, read, |answer, _| {
        Ok(sanctions::page_of(answer)?.0.items)
    })
    .await
}

/// Returns the user who has an id.
#[utoipa::path(get, path = "/user-ids/{id}", tag = "users", security(("key" = ["users:read"])),
    responses((status = OK, description = "The user.", body = User)))]
pub(super) async fn get_user_by_id(
    Access(context): Access<USERS_READ>,
) -> Result<Json<User>, Error> {
    let user = ConversationId(context.id("id")?).user();
    let user = user.ok_or_else(|| Refusal::new(Code::NotFound, "that is the id of a group"))?;
    users::user_of(profile(&context, user).await?).map(Json)
}

/// Reads the profile of a user. One of another app is not found.
pub(super) async fn profile(context: &Context, user: UserId) -> Result<Body, Refusal> {
    let app = context.app.clone();
    users::read_of(context, user, Read::Account(AccountRead::Profile { app })).await
}

/// A page of a list. It leaves out what has been deleted between its two steps.
async fn page<T, F: Future<Output = Result<Body, Refusal>>>(
    context: &Context,
    list: List,
    read: impl Fn(u64) -> F,
    items_of: impl Fn(Body, u64) -> Result<Vec<T>, Error>,
) -> Result<Json<Page<T>>, Error> {
    let caller = &context.api.caller;
    let app = Subscription::hash_of(&context.app);
    caller.check_feature(Feature::Directory)?;
    let (limit, below) = context.page(|text| {
        let (created_ms, id) = text.split_once('-')?;
        Some(Entry {
            created_ms: Id::parse(created_ms)?.0,
            id: Id::parse(id)?.0,
        })
    })?;
    let ask = |shard, below, limit| async move {
        let query = Query::Directory {
            app,
            list,
            below,
            limit,
        };
        match caller.call(shard, Call::Read(query)).await? {
            Reply::Directory(part) if part.is_incomplete => {
                let early = "the cluster is still listing the users and groups from before its upgrade: try again in a minute";
                Err(Error::from(Refusal::new(Code::Unavailable, early)))
            }
            Reply::Directory(part) => Ok(part.entries),
            _ => Err(unexpected().into()),
        }
    };
    let newest = |pinned: Caller| {
        let shards = pinned.map().shards().map(|it| (it, below)).collect();
        merge::newest(shards, limit + 1, ask)
    };
    let mut entries = caller.under_one_map(newest).await?;
    let more = entries.len() > limit as usize;
    entries.truncate(limit as usize);
    let pending: Vec<_> = entries.iter().map(|it| read(it.id)).collect();
    let answers: Vec<_> = stream::iter(pending)
        .buffered(BATCH_CONCURRENCY)
        .collect()
        .await;
    let mut items = Vec::new();
    for (entry, answer) in entries.iter().zip(answers) {
        match answer {
            Err(refusal) if refusal.code == Code::NotFound => {}
            answer => items.extend(items_of(answer?, entry.created_ms)?),
        }
    }
    let next_cursor = entries
        .last()
        .filter(|_| more)
        .map(|it| format!("{}-{}", it.created_ms, it.id));
    Ok(Json(Page { items, next_cursor }))
}
