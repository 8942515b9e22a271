//! Makes the rosters of a group equal to the members at its home after a data loss.
//!
//! Shards can lose different parts of their logs, so a roster may keep a user whom the home has removed.
//! Every loss begins a new generation, and the first event of a group in a generation follows a complete
//! list of its members. A shard without members gets no events, and gets its list before its first join.

use std::collections::{BTreeMap, BTreeSet};

use chat_wire::latest::{
    frame,
    ids::{GroupId, ShardId, UserId},
};

use super::{
    in_parts,
    roster::{group_change, members_here},
    shards_of,
};
use crate::{
    command::outbox::Effect,
    features::{
        erasure::rows::erased,
        groups::{
            command::{GroupChanged, InboxKeys},
            rows::{Group, GroupHead, Member},
        },
    },
    rows::family,
    shard::{
        changes::Changes,
        keys,
        outbox::Outboxes,
        view::{Stepped, View},
    },
};

/// Sends the members to their shards, unless that was done in this generation. Returns whether `head`
/// has changed.
pub(crate) fn once_per_generation(
    shard: &View<'_>,
    (row, head): (&Group, &mut GroupHead),
    outboxes: &mut Outboxes,
    changes: &mut Changes,
) -> Stepped<bool> {
    let generation = shard.settings().map_or(0, |it| it.generation);
    if head.generation == generation || row.channel || !shard.context.rules.reconciles_members() {
        return Ok(false);
    }
    head.generation = generation;
    let mut members: BTreeMap<ShardId, Vec<_>> = BTreeMap::new();
    let all = keys::all(GroupId(row.group).key(), family::MEMBER, &[], usize::MAX);
    for (key, stored) in shard.range(&all)? {
        let Member { user, name, .. } = keys::decode(&key, &stored)?;
        let (name, role) = (String::from_utf8_lossy(&name).into_owned(), 0);
        let here = members.entry(shard.shard_of(UserId(user).key()));
        here.or_default().push(frame::Member { user, name, role });
    }
    for destination in shards_of(row)?.into_keys() {
        let members = members.remove(&destination).unwrap_or_default();
        send_list(shard, row, (destination, members), outboxes, changes)?;
    }
    Ok(true)
}

/// Sends all members of one shard, which are in the order of their inbox keys.
pub(super) fn send_list(
    shard: &View<'_>,
    row: &Group,
    (destination, members): (ShardId, Vec<frame::Member>),
    outboxes: &mut Outboxes,
    changes: &mut Changes,
) -> Stepped<()> {
    let mut parts = in_parts(members).into_iter().peekable();
    let mut first = 0;
    loop {
        let joined = parts.next().unwrap_or_default();
        let next = parts.peek().and_then(|it| it.first());
        let next = next.map(|it| UserId(it.user).key().0);
        let last = next.map_or(u64::MAX, |it| it - 1);
        let part = Effect::GroupChange(GroupChanged {
            app: String::from_utf8_lossy(&row.app).into_owned(),
            name: String::from_utf8_lossy(&row.name).into_owned(),
            joined,
            group: row.group,
            encrypted: row.is_encrypted(),
            is_complete_for: Some(InboxKeys { first, last }),
            ..GroupChanged::default()
        });
        outboxes.push(shard.context.shard, destination, part, None, changes)?;
        let Some(next) = next else {
            return Ok(());
        };
        first = next;
    }
}

/// Makes this shard's roster equal to a list, within a range of keys.
pub(crate) fn list_arrives(
    shard: &View<'_>,
    (list, keys): (&GroupChanged, InboxKeys),
    changes: &mut Changes,
) -> Stepped<()> {
    let here = members_here(shard, GroupId(list.group))?.into_iter();
    let here = here.filter(|it| (keys.first..=keys.last).contains(&it.key().0));
    let mut unlisted: BTreeSet<_> = here.map(|it| it.0).collect();
    let mut joined = Vec::new();
    for member in &list.joined {
        // The home may have lost the removal of an erased user, who must not get an inbox again.
        if !unlisted.remove(&member.user) && erased(shard, UserId(member.user))?.is_none() {
            joined.push(member.clone());
        }
    }
    if joined.is_empty() && unlisted.is_empty() {
        return Ok(());
    }
    let difference = GroupChanged {
        joined,
        left: unlisted.into_iter().collect(),
        ..list.clone()
    };
    group_change(shard, &difference, changes)
}

#[cfg(test)]
mod tests;
