//! Finds the groups, members and webhooks that are newer than a removal, which must then leave them alone.
//!
//! The list of removals cannot decide that, because a crash can lose the record of a creation.

use chat_proto::{
    error::Refusal,
    frame::{Body, Event, event::What, group_change::Kind},
    ids::{GroupId, MSG_ID_EPOCH_MS, MSG_ID_MAX_MS, MsgId, ShardId, UserId},
    limits::PAGE,
};
use chatd_core::replication::placement::map::SYSTEM;
use chatd_core::replication::router;
use chatd_core::rpc::page::HistoryFrom;
use chatd_core::rpc::request::{GroupRead, Request, ToShard};
use chatd_core::rpc::service::{Call, Query, Reply};
use chatd_core::schema::command::queues::Endpoint;
use chatd_core::schema::rows::directory::List;
use chatd_core::schema::settings::subscription::Subscription;

use crate::shards::caller::{Caller, unexpected};
use crate::shards::removals::Removal;

/// Reads a group as this user, or as the server if that is 0.
pub(super) async fn read_group(
    caller: &Caller,
    app: &str,
    group: GroupId,
    user: u64,
    read: GroupRead,
) -> Result<Body, Refusal> {
    let map = caller.map();
    let build = |origin| {
        let request = Request::ReadGroup {
            origin,
            user: UserId(user),
            app: app.to_owned(),
            group,
            read: read.clone(),
        };
        Ok(ToShard::new(&map, router::of_group(&map, group), request))
    };
    caller.frame(build).await
}

/// The id of the removal's event, or else the lowest id of its time.
fn id_of(removal: &Removal) -> MsgId {
    let id = MsgId(removal.msg_id);
    if id.0 != 0 && !id.is_imported() {
        return id;
    }
    let ms = removal.unix_ms.saturating_sub(MSG_ID_EPOCH_MS);
    MsgId::new(ms.min(MSG_ID_MAX_MS), ShardId(0), 0)
}

/// The earlier one of the removal's two times, so that a wrong clock deletes nothing.
fn time_of(removal: &Removal) -> u64 {
    removal.unix_ms.min(id_of(removal).unix_ms())
}

/// The webhook with this name. Its id and its URL tell whether it is newer.
pub(super) async fn find_webhook(
    caller: &Caller,
    app: &str,
    name: &str,
) -> Result<Option<Endpoint>, Refusal> {
    let read = caller.call(SYSTEM, Call::Read(Query::Endpoints)).await?;
    let Reply::Endpoints { endpoints, .. } = read else {
        return Err(unexpected());
    };
    Ok(endpoints
        .into_iter()
        .find(|it| it.app == app && it.name == name))
}

/// Whether the group was created after the removal.
pub(super) async fn has_group(
    caller: &Caller,
    removal: &Removal,
    group: GroupId,
) -> Result<bool, Refusal> {
    let (since_ms, mut below) = (time_of(removal), None);
    loop {
        let query = Query::Directory {
            app: Subscription::hash_of(&removal.app),
            list: List::Groups,
            below,
            limit: PAGE,
        };
        let Reply::Directory(page) = caller.call_home(group.key(), Call::Read(query)).await? else {
            return Err(unexpected());
        };
        if let Some(entry) = page.entries.iter().find(|it| it.id == group.0) {
            return Ok(entry.created_ms >= since_ms);
        }
        below = page.entries.last().copied();
        if below.is_none_or(|it| it.created_ms < since_ms) {
            return Ok(false);
        }
    }
}

/// Whether the user has joined the group after the removal, or retention has deleted the events that would tell.
pub(super) async fn has_member(
    caller: &Caller,
    removal: &Removal,
    group: GroupId,
    user: u64,
) -> Result<bool, Refusal> {
    let expired = caller.call_home(group.key(), Call::Peek(Query::ExpiredBefore));
    if matches!(expired.await?, Reply::Count(ms) if ms > time_of(removal)) {
        return Ok(true);
    }
    let adds = |event: &Event| {
        matches!(&event.what, Some(What::GroupChange(change))
            if matches!(change.kind(), Kind::Created | Kind::Added)
                && change.members.iter().any(|it| it.user == user))
    };
    let mut after = id_of(removal);
    loop {
        let read = GroupRead::Log {
            from: HistoryFrom::After(after),
            limit: PAGE,
        };
        let Body::HistoryPage(page) = read_group(caller, &removal.app, group, 0, read).await?
        else {
            return Err(unexpected());
        };
        let has_joined = page.events.iter().any(adds);
        if has_joined || !page.more {
            return Ok(has_joined);
        }
        after = MsgId(page.next);
    }
}
