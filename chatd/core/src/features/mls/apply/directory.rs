//! Tells a user's encrypted groups which devices the user has. The user's shard sends the whole list when
//! the user joins a group and whenever the list changes. An outbox keeps the order, so a group's home
//! always ends with the newest list.

use std::collections::BTreeMap;

use bytes::Bytes;
use chat_proto::{
    frame::Member,
    ids::{GroupId, ShardId, UserId},
};

use crate::features::mls::rows::{self, Directory, encrypted_group};
use crate::schema::command::mls::DeviceList;
use crate::schema::command::outbox::Effect;
use crate::schema::rows::family::ENCRYPTED_GROUP;
use crate::schema::rows::keys::{self, Values as _};
use crate::schema::view::{Stepped, View};
use crate::shard::changes::Changes;
use crate::shard::outbox::Outboxes;

/// The most groups that one outbox entry names, with 8 bytes each.
const GROUPS_PER_ENTRY: usize = 128;
/// The membership rows that are read at once.
const GROUP_PAGE: usize = 1024;

/// Stores a list that has gained a device or a key. A full outbox refuses the command.
pub(crate) fn added(
    shard: &View<'_>,
    user: UserId,
    list: &Directory,
    changes: &mut Changes,
) -> Stepped<()> {
    let groups = groups_by_home(shard, user)?;
    let outboxes = Outboxes::read(shard, groups.keys().copied())?;
    store(shard, user, list, &groups, outboxes, changes)
}

/// Stores a list that has lost a device. A revocation must not fail, so it ignores the outbox limit.
pub(crate) fn removed(
    shard: &View<'_>,
    user: UserId,
    list: &Directory,
    changes: &mut Changes,
) -> Stepped<()> {
    let groups = groups_by_home(shard, user)?;
    let outboxes = Outboxes::read(shard, groups.keys().copied())?.without_limit();
    store(shard, user, list, &groups, outboxes, changes)
}

fn store(
    shard: &View<'_>,
    user: UserId,
    list: &Directory,
    groups: &BTreeMap<ShardId, Vec<u64>>,
    mut outboxes: Outboxes,
    changes: &mut Changes,
) -> Stepped<()> {
    changes.put(rows::directory(user), list);
    for (home, groups) in groups {
        for groups in groups.chunks(GROUPS_PER_ENTRY) {
            let effect = entry(user, list, groups);
            outboxes.push(shard.context.shard, *home, effect, None, changes)?;
        }
    }
    outboxes.finish(changes);
    Ok(())
}

fn entry(user: UserId, list: &Directory, groups: &[u64]) -> Effect {
    Effect::DeviceList(DeviceList {
        user: user.0,
        devices: list.devices.clone(),
        groups: groups.to_vec(),
    })
}

fn groups_by_home(shard: &View<'_>, user: UserId) -> Stepped<BTreeMap<ShardId, Vec<u64>>> {
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    let mut page = keys::all(user.key(), ENCRYPTED_GROUP, &[], GROUP_PAGE);
    loop {
        let rows = shard.range(&page)?;
        for (key, _) in &rows {
            let group = GroupId(key.number(0));
            let home = shard.shard_of(group.key());
            groups.entry(home).or_default().push(group.0);
        }
        match rows.last() {
            Some((last, _)) if rows.len() == GROUP_PAGE => page.from = keys::behind(last),
            _ => return Ok(groups),
        }
    }
}

/// Records who of this shard has joined or left an encrypted group, and sends the home the devices of
/// those who joined. `is_member` says whether the roster took a user.
///
/// These entries ignore the outbox limit, because two shards that refused each other's entries would wait
/// for ever. The home's own outbox limit bounds them.
pub(crate) fn roster_changed(
    shard: &View<'_>,
    group: GroupId,
    joined: &[Member],
    left: &[u64],
    is_member: impl Fn(UserId) -> bool,
    changes: &mut Changes,
) -> Stepped<()> {
    for user in left {
        changes.delete(encrypted_group(UserId(*user), group));
    }
    if joined.is_empty() {
        return Ok(());
    }
    let home = shard.shard_of(group.key());
    let mut outboxes = Outboxes::read(shard, [home])?.without_limit();
    let joined = joined.iter().map(|member| UserId(member.user));
    for user in joined.filter(|user| is_member(*user)) {
        changes.put_bytes(encrypted_group(user, group), Bytes::new(), None);
        let list = shard.load(&rows::directory(user))?.unwrap_or_default();
        let effect = entry(user, &list, &[group.0]);
        outboxes.push(shard.context.shard, home, effect, None, changes)?;
    }
    outboxes.finish(changes);
    Ok(())
}
