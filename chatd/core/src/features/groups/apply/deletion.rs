//! Deletes a group. Its messages are in many inboxes, so each shard that may have copies gets a cutoff. Reads
//! hide the events or names up to it at once, and the next purge round removes their texts, as for an erased user.

use std::collections::BTreeSet;

use chat_proto::{
    frame::group_change::Kind,
    ids::{GroupId, ShardId},
};

use crate::schema::command::groups::GroupOp;
use crate::schema::command::outbox::Effect;
use crate::schema::rows::family;
use crate::schema::rows::group::Group;
use crate::schema::rows::keys::{self, Values};
use crate::schema::rows::moderation::{DeletedGroup, deleted_key};
use crate::schema::view::{Stepped, View};
use crate::shard::changes::Changes;
use crate::shard::conversation::departures;
use crate::shard::outbox::Outboxes;
use crate::shard::{imported, purge};

/// Opens the outboxes of a change of a group. If that change begins a deletion, the events up to `through` are
/// hidden here, at the `destinations` and at the shards of former members.
pub(crate) fn open_outboxes(
    shard: &View<'_>,
    op: &GroupOp,
    row: &mut Group,
    mut destinations: BTreeSet<ShardId>,
    through: i64,
    changes: &mut Changes,
) -> Stepped<Outboxes> {
    if row.deleted_through > 0 && op.change == i32::from(Kind::Created) {
        // The log hides the removals of the deletion too. Inboxes keep them for devices that were offline.
        row.deleted_through = through;
    }
    let group = GroupId(row.group);
    let mut deleted = DeletedGroup {
        group: group.0,
        ..DeletedGroup::default()
    };
    if op.deletes_earlier_names() {
        (row.names_through, deleted.names_through) = (through, through);
    } else if op.deletes && !row.is_deleted {
        (row.is_deleted, row.deleted_through, row.sanctions) = (true, through, 0);
        row.name.clear();
        (row.avatar, row.name_origin) = (None, None);
        for (key, _) in shard.range(&keys::all(group.key(), family::SANCTION, &[], usize::MAX))? {
            changes.delete(key);
        }
        deleted.through = through;
    } else {
        return Outboxes::read(shard, destinations);
    }
    deleted.imported_app = imported::imported_app(shard, group)?;
    hide_events(shard, &deleted, changes)?;
    let former = departures::Former::all(shard, group)?.users;
    if row.knows_former_members && former.len() < departures::MAX_DEPARTURES {
        destinations.extend(former.iter().map(|it| shard.shard_of(it.key())));
    } else {
        destinations = shard.all_shards().collect();
    }
    let mut outboxes = Outboxes::read(shard, destinations.iter().copied())?;
    for to in destinations {
        outboxes.push(
            shard.context.shard,
            to,
            Effect::GroupDeleted(deleted),
            None,
            changes,
        )?;
    }
    Ok(outboxes)
}

/// Hides the events or the names of a group in this shard.
pub(crate) fn hide_events(
    shard: &View<'_>,
    deleted: &DeletedGroup,
    changes: &mut Changes,
) -> Stepped<()> {
    let (key, mut deleted) = (deleted_key(GroupId(deleted.group)), *deleted);
    imported::note_deleted_group(shard, std::mem::take(&mut deleted.imported_app), changes)?;
    if deleted.names_through > 0 {
        deleted.through = shard.load::<DeletedGroup>(&key)?.map_or(0, |it| it.through);
    }
    changes.put(key, &deleted);
    purge::schedule_group(shard, deleted.through.max(deleted.names_through), changes)
}
