//! Tracks the devices of an encrypted group at its home: which are in the MLS group, and which a commit
//! must remove or add.

use chat_proto::ids::{GroupId, UserId};

use crate::access::{masks, relations};
use crate::features::mls::rows::{MemberDevices, member_devices};
use crate::schema::command::mls::DeviceList;
use crate::schema::rows::group::{self, Group};
use crate::schema::rows::keys::Values as _;
use crate::schema::view::{Stepped, View};
use crate::shard::changes::Changes;

/// Applies a member's device list to each of its groups, and flags those that need a commit.
pub(crate) fn list_arrives(
    shard: &View<'_>,
    list: &DeviceList,
    changes: &mut Changes,
) -> Stepped<()> {
    let user = UserId(list.user);
    for group in list.groups.iter().copied().map(GroupId) {
        let Some(mut row) = shard.load::<Group>(&group::group_key(group))? else {
            continue;
        };
        if !relations::is_member(shard, group, user)? {
            continue;
        }
        let mut member = MemberDevices::load(shard, group, user)?;
        member.take_list(&list.devices);
        store(&mut member, group, changes);
        if member.needs_commit() && !row.commit_needed {
            row.commit_needed = true;
            if shard.context.rules.has_privacy() {
                masks::of(shard).group(&mut row)?;
            }
            changes.put(group::group_key(group), &row);
        }
    }
    Ok(())
}

/// Writes the row without the devices about which nothing is left to know.
pub(super) fn store(member: &mut MemberDevices, group: GroupId, changes: &mut Changes) {
    member
        .devices
        .retain(|it| it.key_id != 0 || it.is_leaf() || it.to_add);
    let key = member_devices(group, UserId(member.user));
    if member.is_listed || !member.devices.is_empty() {
        changes.put(key, member);
    } else {
        changes.delete(key);
    }
}
