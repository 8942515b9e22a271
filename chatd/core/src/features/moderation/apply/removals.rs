//! Records who was removed from a group, and so cannot join it without being added.

use std::collections::BTreeSet;

use chat_proto::{
    frame::group_change::Kind,
    ids::{GroupId, MsgId, UserId},
    limits::GROUP_REMOVALS,
};

use crate::access::relations;
use crate::schema::command::groups::GroupOp;
use crate::schema::rows::family;
use crate::schema::rows::group::{self, Group, GroupHead};
use crate::schema::rows::keys::{self, Values as _};
use crate::schema::rows::moderation::{Removal, removal_key};
use crate::schema::view::{Stepped, View};
use crate::shard::changes::Changes;

/// The removals that stay when the limit is reached. Finding the oldest reads all rows, so it must be rare.
const KEPT_REMOVALS: usize = GROUP_REMOVALS as usize / 10 * 9;

/// Records why these memberships end. Neither an erasure nor a ban, which has its own end, counts as a removal.
/// The deletion of a group deletes its removals.
pub(crate) fn record(
    shard: &View<'_>,
    op: &GroupOp,
    row: &mut Group,
    left: &[UserId],
    MsgId(msg_id): MsgId,
    changes: &mut Changes,
) -> Stepped<()> {
    if !shard.context.rules.holds_removals() {
        return Ok(());
    }
    if row.is_deleted {
        return keep_newest(shard, row, &[], 0, changes);
    }
    let removes = op.change == i32::from(Kind::Removed) && op.sanction.is_none();
    let mut new = Vec::new();
    for user in left {
        let key = removal_key(GroupId(op.group), *user);
        if shard.has(&key)? {
            row.removals = row.removals.saturating_sub(1);
            changes.delete(key);
        }
        if removes && !(op.by_server && relations::is_closed(shard, user.key())?) {
            new.push(key);
        }
    }
    if row.removals as usize + new.len() > GROUP_REMOVALS as usize {
        keep_newest(
            shard,
            row,
            left,
            KEPT_REMOVALS.saturating_sub(new.len()),
            changes,
        )?;
    }
    for key in new {
        row.removals += 1;
        changes.put(key, &Removal { msg_id });
    }
    Ok(())
}

/// Records the removal of users who are no members, as of the group's newest event.
pub(crate) fn bar_join(
    shard: &View<'_>,
    op: &GroupOp,
    row: &mut Group,
    changes: &mut Changes,
) -> Stepped<()> {
    let id = GroupId(op.group);
    let head: GroupHead = shard.load(&group::head_key(id))?.unwrap_or_default();
    let users = Vec::from_iter(op.members.iter().map(|it| UserId(it.user)));
    record(shard, op, row, &users, MsgId(head.msg_id), changes)?;
    changes.put(group::group_key(id), row);
    Ok(())
}

/// Deletes all removals but the newest `kept`. The command has already deleted those of the users who have `left`.
fn keep_newest(
    shard: &View<'_>,
    row: &mut Group,
    left: &[UserId],
    kept: usize,
    changes: &mut Changes,
) -> Stepped<()> {
    if row.removals == 0 {
        return Ok(());
    }
    let left: BTreeSet<_> = left.iter().map(|it| it.0).collect();
    let all = keys::all(GroupId(row.group).key(), family::REMOVAL, &[], usize::MAX);
    let mut stored = Vec::new();
    for (key, removal) in shard.range(&all)? {
        if !left.contains(&key.number(0)) {
            stored.push((keys::decode::<Removal>(&key, &removal)?.msg_id, key));
        }
    }
    stored.sort_unstable();
    for (_, key) in stored.into_iter().rev().skip(kept) {
        row.removals = row.removals.saturating_sub(1);
        changes.delete(key);
    }
    Ok(())
}
