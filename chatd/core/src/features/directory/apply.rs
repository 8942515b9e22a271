//! Writes the lists of users and groups, and a group's own id and data.

use std::collections::BTreeSet;

use chat_proto::{
    error::Code,
    frame,
    ids::{GroupId, InboxKey, UserId},
};

use super::{
    command::Backfill,
    rows::{self, Data, List, Scan},
};
use crate::{
    access::{Actor, Home, InGroup, Permit, authorize, relations},
    features::{
        groups::{
            command::GroupOp,
            rows::{Group, group, group_at},
        },
        messages::request::first_u64,
    },
    level::{Feature, Level},
    service::Reply,
    shard::{
        changes::Changes,
        keys::{self, Profile, Values as _},
        view::{Stepped, View, refuse},
    },
    store::Key,
};

/// Writes the row of a new user or group. The settings decide and not the entry's format, because entries of the
/// older format can follow the one that starts the scan.
pub(crate) fn list(shard: &View<'_>, key: Key, changes: &mut Changes) {
    if shard
        .settings()
        .is_some_and(|it| it.level().has(Feature::Directory))
    {
        changes.put(key, &());
    }
}

/// Removes a user whose inbox is being deleted from the lists.
pub(crate) fn unlist_user(shard: &View<'_>, user: UserId, changes: &mut Changes) -> Stepped<()> {
    if let Some(owner) = shard.load::<Profile>(&keys::profile(user.key()))? {
        for key in [List::Users, List::Sanctioned].map(|list| rows::of_user(&owner, list)) {
            if shard.has(&key)? {
                changes.delete(key);
            }
        }
    }
    Ok(())
}

/// Starts the scan for older users and groups when a shard that has run without the lists gets them.
pub(crate) fn level_changes(shard: &View<'_>, new: Level, changes: &mut Changes) {
    let lacked = shard
        .settings()
        .is_some_and(|it| !it.level().has(Feature::Directory));
    if lacked && new.has(Feature::Directory) && shard.context.shard.0 != 0 {
        changes.put(rows::scan(), &Scan::default());
    }
}

/// Applies a Backfill command. Repeating it changes nothing.
pub(crate) fn backfill(shard: &View<'_>, page: &Backfill, changes: &mut Changes) -> Stepped<()> {
    changes.reply(Reply::Done);
    if shard
        .load::<Scan>(&rows::scan())?
        .is_none_or(|it| it.through >= page.through)
    {
        return Ok(());
    }
    for inbox in page.inboxes.iter().copied().map(InboxKey) {
        if let Some(owner) = shard.load::<Profile>(&keys::profile(inbox))? {
            changes.put(rows::of_user(&owner, List::Users), &());
        } else if let Some(row) = shard
            .load::<Group>(&group_at(inbox))?
            .filter(|it| !it.is_deleted)
        {
            changes.put(rows::of_group(&row), &());
        }
    }
    match page.through {
        u64::MAX => changes.delete(rows::scan()),
        through => changes.put(rows::scan(), &Scan { through }),
    }
    Ok(())
}

/// The creator and the members that a creation names.
fn named(op: &GroupOp) -> BTreeSet<u64> {
    op.members
        .iter()
        .map(|it| it.user)
        .chain([op.actor])
        .collect()
}

fn digest(members: &BTreeSet<u64>) -> u64 {
    let bytes: Vec<_> = members.iter().flat_map(|it| it.to_be_bytes()).collect();
    first_u64(&blake3::hash(&bytes))
}

/// Stores what an operation sets. `row` is the group afterwards.
pub(crate) fn changed(
    shard: &View<'_>,
    op: &GroupOp,
    row: &Group,
    changes: &mut Changes,
) -> Stepped<()> {
    let (key, is_new) = (
        rows::data(GroupId(op.group)),
        op.change == i32::from(frame::group_change::Kind::Created),
    );
    if is_new {
        list(shard, rows::of_group(row), changes);
    } else if op.deletes {
        changes.delete(rows::of_group(row));
        changes.delete(key);
    }
    if let Some(set) = &op.data {
        let mut data: Data = shard.load(&key)?.unwrap_or_default();
        if let Some(id) = set.external_id.clone().filter(|_| is_new) {
            (data.external_id, data.members) = (id, digest(&named(op)));
        }
        data.custom = set.custom.clone().unwrap_or(data.custom);
        changes.put(key, &data);
    }
    Ok(())
}

/// The group that already has the app's id of a creation. It must have been created with the same members, or
/// have exactly those now.
pub(crate) fn existing(shard: &View<'_>, op: &GroupOp) -> Stepped<Option<(Permit, Group)>> {
    let (id, Some(external_id)) = (GroupId(op.group), op.external_id()) else {
        return Ok(None);
    };
    match shard.load::<Group>(&group(id))? {
        Some(row) if row.is_deleted && row.members > 0 => {
            return refuse(
                Code::Conflict,
                "a group with this id is being deleted: repeat its deletion first",
            );
        }
        Some(row) if !row.is_deleted => {}
        _ => return Ok(None),
    }
    let (permit, access) = authorize(
        shard,
        Actor::reader(UserId(0), &op.app),
        InGroup::Read,
        Home::load(shard, id)?,
    )?;
    let (data, members) = (
        shard.load::<Data>(&rows::data(id))?.unwrap_or_default(),
        named(op),
    );
    // A later export of the same group may have other members, whom the import then adds. Another
    // owner means another source, whose messages must not reach these members.
    if op.imported_id != 0
        && access.row.creator == op.actor
        && data.external_id == external_id
        && access.row.channel == op.channel
    {
        return Ok(Some((permit, access.row)));
    }
    let mut has_them = op.imported_id == 0 && members.len() == access.row.members as usize;
    for member in &members {
        has_them = has_them && relations::is_member(shard, id, UserId(*member))?;
    }
    if data.external_id != external_id
        || access.row.channel != op.channel
        || !has_them && data.members != digest(&members)
    {
        let other = format!(
            "a group with the id {external_id:?} exists, with other members, another owner or another type: use another id, or change that group"
        );
        return refuse(Code::Conflict, other);
    }
    Ok(Some((permit, access.row)))
}
