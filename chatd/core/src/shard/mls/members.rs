//! Tracks the devices of an encrypted group at its home: which are in the MLS group, and which a commit
//! must remove or add.

use chat_wire::{
    error::{Code, Refusal},
    frame::{self, MlsDevice},
    ids::{GroupId, UserId},
    limits::ENCRYPTED_GROUP_DEVICES,
};

use crate::{
    command::{DeviceList, ListedDevice},
    shard::{
        changes::Changes,
        keys::{
            self, Group,
            mls::{MEMBER_DEVICES, MemberDevice, MemberDevices, member_devices},
        },
        view::{Stepped, View},
    },
    store::{Range, ReadRows, Unreadable},
};

impl MemberDevice {
    /// Whether the device is in the MLS group.
    pub(super) const fn is_leaf(&self) -> bool {
        self.joined_epoch != 0
    }
}

impl MemberDevices {
    pub(super) fn of(user: UserId) -> Self {
        Self {
            user: user.0,
            ..Self::default()
        }
    }

    pub(super) fn load(shard: &View<'_>, group: GroupId, user: UserId) -> Stepped<Self> {
        let stored = shard.read(&member_devices(group, user))?;
        Ok(stored.unwrap_or_else(|| Self::of(user)))
    }

    /// Writes the row without the devices about which nothing is left to know.
    pub(super) fn store(&mut self, group: GroupId, changes: &mut Changes) {
        self.devices
            .retain(|it| it.key_id != 0 || it.is_leaf() || it.to_add);
        let key = member_devices(group, UserId(self.user));
        if self.is_listed || !self.devices.is_empty() {
            changes.put(key, self);
        } else {
            changes.delete(key);
        }
    }

    /// The state of a device, which is added if it is unknown.
    pub(super) fn entry(&mut self, device: u64) -> &mut MemberDevice {
        let known = self.devices.iter().position(|it| it.device == device);
        let at = known.unwrap_or(self.devices.len());
        if known.is_none() {
            self.devices.push(MemberDevice {
                device,
                ..MemberDevice::default()
            });
        }
        &mut self.devices[at]
    }

    pub(super) fn needs_commit(&self) -> bool {
        self.devices.iter().any(|it| it.to_remove || it.to_add)
    }

    /// The user is no longer a member, so all of the user's devices must go.
    pub(super) fn depart(&mut self) {
        self.take_list(&[]);
        self.is_listed = false;
    }

    fn take_list(&mut self, list: &[ListedDevice]) {
        self.is_listed = true;
        for known in &mut self.devices {
            if list.iter().all(|listed| listed.device != known.device) {
                (known.key_id, known.to_add) = (0, false);
                known.to_remove = known.is_leaf();
            }
        }
        for listed in list {
            let known = self.entry(listed.device);
            if known.key_id != listed.key_id {
                // A leaf without a key was added before its first listing, and is in order.
                known.to_remove |= known.is_leaf() && known.key_id != 0;
                known.to_add = !known.is_leaf() || known.to_remove;
                known.key_id = listed.key_id;
            }
        }
    }
}

/// The rows of all members, and of the former members whose devices are still in the MLS group.
pub(super) fn all_rows(group: GroupId) -> Range {
    keys::all(
        group.key(),
        MEMBER_DEVICES,
        &[],
        2 * ENCRYPTED_GROUP_DEVICES,
    )
}

/// Applies a member's device list to each of its groups, and flags those that need a commit.
pub(crate) fn list_arrives(
    shard: &View<'_>,
    list: &DeviceList,
    changes: &mut Changes,
) -> Stepped<()> {
    let user = UserId(list.user);
    for group in list.groups.iter().copied().map(GroupId) {
        let Some(mut row) = shard.read::<Group>(&keys::group(group))? else {
            continue;
        };
        if !shard.has(&keys::member(group, user.key()))? {
            continue;
        }
        let mut member = MemberDevices::load(shard, group, user)?;
        member.take_list(&list.devices);
        member.store(group, changes);
        if member.needs_commit() && !row.commit_needed {
            row.commit_needed = true;
            changes.put(keys::group(group), &row);
        }
    }
    Ok(())
}

/// Answers MLS_DEVICES for a member of the group.
///
/// # Errors
/// [`Unreadable`] if a row cannot be read or verified.
pub(crate) fn page(
    store: &impl ReadRows,
    group: &Group,
) -> Result<Result<frame::MlsDevicesPage, Refusal>, Unreadable> {
    if !group.is_encrypted() {
        return Ok(Err(Refusal::new(Code::Unsupported, super::NOT_ENCRYPTED)));
    }
    let mut page = frame::MlsDevicesPage {
        group: group.group,
        epoch: group.epoch,
        commit_needed: group.commit_needed,
        ..Default::default()
    };
    for (key, row) in store.range(&all_rows(GroupId(group.group)))? {
        let member: MemberDevices = keys::decode(&key, &row)?;
        for state in member.devices {
            let device = MlsDevice {
                user: member.user,
                device: state.device,
            };
            page.devices.extend(state.is_leaf().then_some(device));
            page.to_remove.extend(state.to_remove.then_some(device));
            page.to_add.extend(state.to_add.then_some(device));
        }
    }
    // The flag outlasts a commit that leaves devices waiting, so the next page lists the rest.
    page.to_add.truncate(ENCRYPTED_GROUP_DEVICES);
    Ok(Ok(page))
}
