//! Keeps the list of the shards in which a group has members.
//!
//! A doubling changes no group. The group's next event looks for one member in each new shard, so the work does not
//! grow with the members. The counts are lower bounds from then on, and one that runs out is checked again.

use std::collections::BTreeMap;

use chat_proto::{
    error::Code,
    ids::{GroupId, InboxKey, ShardId, UserId},
};
use prost::Message as _;

use super::rules::Plan;
use crate::access::masks;
use crate::schema::rows::channel::members_sent_key;
use crate::schema::rows::division::descendants;
use crate::schema::rows::family;
use crate::schema::rows::group::{self, Group};
use crate::schema::rows::keys::{self, MAX_VALUE_BYTES};
use crate::schema::view::{Stepped, View, refuse};
use crate::shard::changes::Changes;
use crate::shard::outbox;

/// Where a group's members live, and at least how many.
pub(crate) fn shards_of(row: &Group) -> Stepped<BTreeMap<ShardId, u32>> {
    let mut shards = BTreeMap::new();
    let mut shard = 0_u32;
    for &[distance, members] in row.shards.as_chunks().0 {
        shard = shard.saturating_add(distance);
        shards.insert(outbox::shard_id(shard)?, members);
    }
    Ok(shards)
}

pub(crate) fn store_shards(row: &mut Group, shards: &BTreeMap<ShardId, u32>) {
    row.shards.clear();
    let mut before = 0;
    for (shard, members) in shards {
        row.shards.extend([u32::from(shard.0) - before, *members]);
        before = u32::from(shard.0);
    }
}

/// Counts a change in the total of its row, and returns the shards after it.
pub(super) fn count(
    shard: &View<'_>,
    before: &BTreeMap<ShardId, u32>,
    plan: &mut Plan,
) -> Stepped<BTreeMap<ShardId, u32>> {
    let (mut shards, row) = (before.clone(), &mut plan.row);
    if row.doublings > 0 {
        let mut leaving: BTreeMap<ShardId, u32> = BTreeMap::new();
        for user in &plan.left {
            *leaving.entry(shard.shard_of(user.key())).or_default() += 1;
        }
        for (there, left) in leaving {
            if let Some(members) = shards.get_mut(&there).filter(|it| **it <= left) {
                *members = count_up_to(shard, GroupId(row.group), there, left + 1)?;
            }
        }
    }
    for member in &plan.joined {
        *shards
            .entry(shard.shard_of(UserId(member.user).key()))
            .or_default() += 1;
        row.members += 1;
    }
    for user in &plan.left {
        match shards.get_mut(&shard.shard_of(user.key())) {
            Some(members) if *members > 0 => *members -= 1,
            _ => return refuse(Code::Internal, "a group's count of members is wrong"),
        }
        row.members -= 1;
    }
    shards.retain(|_, members| *members > 0);
    Ok(shards)
}

/// Brings a group's rows to the current map. Every event does this before it uses the list of shards.
pub(crate) fn follow_map(shard: &View<'_>, row: &mut Group, changes: &mut Changes) -> Stepped<()> {
    let (map, group) = (shard.map(), GroupId(row.group));
    if row.doublings == map.doublings() {
        return Ok(());
    }
    let mut shards = BTreeMap::new();
    for there in group::shards(row).flat_map(|it| descendants(&map, it, row.doublings)) {
        if count_up_to(shard, group, there, 1)? > 0 {
            shards.insert(there, 1);
        }
    }
    // A child has inherited what its parent had applied, even if it has no member.
    for (key, sent) in shard.range(&keys::all(
        group.key(),
        family::MEMBERS_SENT,
        &[],
        map.len(),
    ))? {
        let parent = ShardId(u16::try_from(key.number(0) >> 48).expect("16 bits"));
        for child in descendants(&map, parent, row.doublings).skip(1) {
            changes.put_bytes(members_sent_key(group, child), sent.header.clone(), None);
        }
    }
    store_shards(row, &shards);
    row.doublings = map.doublings();
    // A rewrite may have masked the row on some replicas.
    let mut stored = row.clone();
    masks::of(shard).group(&mut stored)?;
    // If the row is too long, the next event looks for the members again.
    if stored.encoded_len() <= MAX_VALUE_BYTES {
        changes.put(group::group_key(group), &stored);
    }
    Ok(())
}

/// The number of a group's members in one shard, up to a limit.
fn count_up_to(shard: &View<'_>, group: GroupId, there: ShardId, limit: u32) -> Stepped<u32> {
    let (first, last) = shard.map().keys_of(there).into_inner();
    let [from, to] = [first, last].map(|it| group::member_key(group, InboxKey(it)));
    let members = shard.range(&keys::headers(from, to, limit as usize))?;
    Ok(u32::try_from(members.len()).unwrap_or(limit))
}
