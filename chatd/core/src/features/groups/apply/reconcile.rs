//! Makes the rosters of a group equal to the members at its home after a data loss.
//!
//! Shards can lose different parts of their logs, so a roster may keep a user whom the home has removed.
//! Every loss begins a new generation, and the first event of a group in a generation follows a complete
//! list of its members. A shard without members gets no events, and gets its list before its first join.

use std::collections::{BTreeMap, BTreeSet};

use chat_proto::{
    frame,
    ids::{GroupId, InboxKey, ShardId, UserId},
};

use super::roster::group_change;
use super::shards::shards_of;
use crate::access::masks;
use crate::replication::store::Range;
use crate::schema::command::groups::{CompleteList, GroupChanged};
use crate::schema::command::outbox::Effect;
use crate::schema::rows::erasure::load_erased;
use crate::schema::rows::group::{self, Group, GroupHead, Member};
use crate::schema::rows::{family, keys};
use crate::schema::view::{Stepped, View};
use crate::shard::changes::Changes;
use crate::shard::conversation::roster::{decode_user, page_range};
use crate::shard::outbox::Outboxes;

/// So many members with the longest names fit into one outbox entry.
const MEMBERS_PER_ENTRY: usize = 16;

/// Sends the members to their shards, unless that was done in this generation. Returns whether `head`
/// has changed.
pub(crate) fn once_per_generation(
    shard: &View<'_>,
    row: &Group,
    head: &mut GroupHead,
    outboxes: &mut Outboxes,
    changes: &mut Changes,
) -> Stepped<bool> {
    let generation = shard.settings().map_or(0, |it| it.generation);
    if head.generation == generation || row.channel || !shard.context.rules.reconciles_members() {
        return Ok(false);
    }
    head.generation = generation;
    let mut row = row.clone();
    masks::of(shard).group(&mut row)?;
    let mut members: BTreeMap<ShardId, Vec<_>> = BTreeMap::new();
    let all = keys::all(GroupId(row.group).key(), family::MEMBER, &[], usize::MAX);
    for (key, stored) in shard.range(&all)? {
        let member: Member = keys::decode(&key, &stored)?;
        let here = members.entry(shard.shard_of(UserId(member.user).key()));
        here.or_default().push(member);
    }
    for destination in shards_of(&row)?.into_keys() {
        // A refusal would be repeated for ever if the list alone exceeds the limit.
        outboxes.lift_limit();
        let members = members.remove(&destination).unwrap_or_default();
        send_list(shard, &row, destination, &members, outboxes, changes)?;
    }
    Ok(true)
}

/// Sends all members of one shard, which are in the order of their inbox keys.
pub(super) fn send_list(
    shard: &View<'_>,
    row: &Group,
    destination: ShardId,
    members: &[Member],
    outboxes: &mut Outboxes,
    changes: &mut Changes,
) -> Stepped<()> {
    // A picture can take half of an entry.
    let per_entry = MEMBERS_PER_ENTRY / if row.avatar.is_some() { 2 } else { 1 };
    let mut parts = members.chunks(per_entry).peekable();
    let mut first = 0;
    loop {
        let listed = parts.next().unwrap_or_default();
        let named = |it: &Member| frame::Member {
            user: it.user,
            name: String::from_utf8_lossy(&it.name).into_owned(),
            role: it.role,
        };
        let next = parts.peek().and_then(|it| it.first());
        let next = next.map(|it| UserId(it.user).key().0);
        let last = next.map_or(u64::MAX, |it| it - 1);
        let part = Effect::GroupChange(GroupChanged {
            app: String::from_utf8_lossy(&row.app).into_owned(),
            name: String::from_utf8_lossy(&row.name).into_owned(),
            name_origin: row.name_origin,
            joined: listed.iter().map(named).collect(),
            group: row.group,
            encrypted: row.is_encrypted(),
            avatar: row.avatar.clone().map(Box::new),
            list: Some(CompleteList {
                first,
                last,
                joined_ids: listed.iter().map(|it| it.joined_id).collect(),
            }),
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
    change: &GroupChanged,
    list: &CompleteList,
    changes: &mut Changes,
) -> Stepped<()> {
    let group = GroupId(change.group);
    let here = Range {
        from: group::roster_key(group, InboxKey(list.first)),
        to: group::roster_key(group, InboxKey(list.last)),
        limit: usize::MAX,
        ..page_range(group, None)
    };
    let mut unlisted = BTreeSet::new();
    for (key, row) in shard.range(&here)? {
        unlisted.insert(decode_user(&key, &row)?.0);
    }
    let mut joined = Vec::new();
    for (member, joined_id) in change.joined.iter().zip(&list.joined_ids) {
        // The home may have lost the removal of an erased account, which must not return. A join from
        // before feature level 4 has no id, and counts as that of the erased account.
        if !unlisted.remove(&member.user)
            && !load_erased(shard, UserId(member.user))?.is_some_and(|it| it.covers(*joined_id))
        {
            joined.push(member.clone());
        }
    }
    if joined.is_empty() && unlisted.is_empty() {
        return Ok(());
    }
    let difference = GroupChanged {
        joined,
        left: unlisted.into_iter().collect(),
        ..change.clone()
    };
    group_change(shard, &difference, changes)
}

#[cfg(test)]
mod tests;
