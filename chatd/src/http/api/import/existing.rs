//! Compares an import with the groups and the erasures that the cluster has.

use chat_proto::{
    error::{Code, Refusal},
    ids::{GroupId, UserId},
};
use chatd_core::features::import::request::Checked;
use chatd_core::rpc::request::GroupRead;
use chatd_core::rpc::service::{self, Call, Query, Reply};
use chatd_core::schema::rows::directory::{Entry, List};
use chatd_core::schema::settings::subscription::Subscription;

use crate::http::api::groups::read_of;
use crate::http::api::input::Context;
use crate::shards::caller::unexpected;

/// Refuses a name that was ever erased.
pub(super) async fn check_not_erased(context: &Context, name: &str) -> Result<(), Refusal> {
    let query = service::erasure::Query::User {
        user: UserId::of(&context.app, name),
    };
    match context.api.eraser.ask(query).await?.erased {
        Some(_) => Err(Refusal::new(Code::NotFound, "this user was erased")),
        None => Ok(()),
    }
}

/// Refuses a message that an existing group neither has nor takes any more.
///
/// The message is offered after one that cannot exist, so it is never stored.
pub(super) async fn check_place(context: &Context, message: &Checked) -> Result<(), Refusal> {
    match read_of(context, message.command.to, GroupRead::State).await {
        Err(it) if it.code == Code::NotFound => return Ok(()),
        found => found?,
    };
    let caller = &context.api.caller;
    let map = caller.shards.map();
    let answer = caller.request(|origin| Ok(message.request(i64::MAX, &map, origin)));
    match answer.await {
        Err(it) if it.code != Code::OutOfOrder => Err(it),
        _ => Ok(()),
    }
}

/// Whether the directory lists a group with this time of creation.
pub(super) async fn is_created_at(
    context: &Context,
    group: u64,
    created_ms: u64,
) -> Result<bool, Refusal> {
    let query = Query::Directory {
        app: Subscription::hash_of(&context.app),
        list: List::Groups,
        below: Some(Entry {
            created_ms,
            id: group.saturating_add(1),
        }),
        limit: 1,
    };
    let caller = &context.api.caller;

    let Reply::Directory(part) = caller
        .call_home(GroupId(group).key(), Call::Read(query))
        .await?
    else {
        return Err(unexpected());
    };
    let is_same = |it: &Entry| (it.created_ms, it.id) == (created_ms, group);
    Ok(part.entries.iter().any(is_same))
}
