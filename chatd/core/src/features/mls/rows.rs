//! The keys and values of the rows for end-to-end encryption.

use bytes::Bytes;
use chat_proto::{
    ids::{DeviceId, GroupId, UserId},
    limits::ENCRYPTED_GROUP_DEVICES,
};
use prost::Message;

use crate::replication::store::{Key, Range};
use crate::schema::command::mls::ListedDevice;
use crate::schema::rows::family::{
    ENCRYPTED_GROUP, ENCRYPTING_DEVICES, KEY_PACKAGE, MEMBER_DEVICES,
};
use crate::schema::rows::keys::{self, Values as _};
use crate::schema::view::{Stepped, View};

/// The list of a user's devices with key packages.
#[must_use]
pub fn directory(user: UserId) -> Key {
    Key::new(user.key().0, ENCRYPTING_DEVICES, &[])
}

/// The counters and the last-resort package of a device.
#[must_use]
pub fn key_package_head(user: UserId, device: DeviceId) -> Key {
    Key::new(user.key().0, KEY_PACKAGE, &device.0.to_be_bytes())
}

/// One key package of a device.
#[must_use]
pub fn key_package(user: UserId, device: DeviceId, number: u64) -> Key {
    Key::new(user.key().0, KEY_PACKAGE, &keys::two(device.0, number))
}

/// A user's membership of an encrypted group, at the user's shard. The row has no value.
#[must_use]
pub fn encrypted_group(user: UserId, group: GroupId) -> Key {
    Key::new(user.key().0, ENCRYPTED_GROUP, &group.0.to_be_bytes())
}

/// The devices of a member, at the group's home.
#[must_use]
pub fn member_devices(group: GroupId, user: UserId) -> Key {
    Key::new(group.key().0, MEMBER_DEVICES, &user.key().0.to_be_bytes())
}

/// A user's devices that have stored key packages.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Directory {
    /// The devices, in the order in which they first stored packages.
    #[prost(message, repeated, tag = "1")]
    pub devices: Vec<ListedDevice>,
}

/// The state of one device's key packages. Those numbered `first..next` are unclaimed.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct KeyPackageHead {
    /// The number of the package that the next claim takes.
    #[prost(uint64, tag = "1")]
    pub first: u64,
    /// The number that the next stored package gets.
    #[prost(uint64, tag = "2")]
    pub next: u64,
    /// The package that is handed out when no other is left, or empty.
    #[prost(bytes = "bytes", tag = "3")]
    pub last_resort: Bytes,
    /// The digest of the latest request that stored packages.
    #[prost(fixed64, tag = "4")]
    pub put_digest: u64,
    /// The digests of the latest claims, oldest first. They took the packages just below `first`,
    /// whose rows stay for retries.
    #[prost(fixed64, repeated, tag = "5")]
    pub claims: Vec<u64>,
    /// The cluster's generation in which the packages were stored.
    #[prost(uint32, tag = "6")]
    pub generation: u32,
}

/// A key package.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct KeyPackage {
    /// The package as the device stored it.
    #[prost(bytes = "bytes", tag = "1")]
    pub data: Bytes,
}

/// What the home of an encrypted group knows of one user's devices.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct MemberDevices {
    /// A member, or a former member whose devices are still in the MLS group.
    #[prost(fixed64, tag = "1")]
    pub user: u64,
    /// The user's shard has sent its list since the user joined.
    #[prost(bool, tag = "2")]
    pub is_listed: bool,
    /// The devices that are listed, in the MLS group, or waiting to be added.
    #[prost(message, repeated, tag = "3")]
    pub devices: Vec<MemberDevice>,
}

/// One device of a member.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct MemberDevice {
    /// The device's number.
    #[prost(fixed64, tag = "1")]
    pub device: u64,
    /// The digest of its signature key in the latest list, or 0 if that list omits the device.
    #[prost(fixed64, tag = "2")]
    pub key_id: u64,
    /// The first epoch whose keys it has, or 0 if it is not in the MLS group.
    #[prost(uint64, tag = "3")]
    pub joined_epoch: u64,
    /// It is in the MLS group, and a commit must remove it.
    #[prost(bool, tag = "4")]
    pub to_remove: bool,
    /// A commit must add or skip it.
    #[prost(bool, tag = "5")]
    pub to_add: bool,
}

impl MemberDevice {
    /// Whether the device is in the MLS group.
    pub(crate) const fn is_leaf(&self) -> bool {
        self.joined_epoch != 0
    }
}

impl MemberDevices {
    pub(crate) fn of(user: UserId) -> Self {
        Self {
            user: user.0,
            ..Self::default()
        }
    }

    pub(crate) fn load(shard: &View<'_>, group: GroupId, user: UserId) -> Stepped<Self> {
        let stored = shard.load(&member_devices(group, user))?;
        Ok(stored.unwrap_or_else(|| Self::of(user)))
    }

    /// The state of a device, which is added if it is unknown.
    pub(crate) fn entry(&mut self, device: u64) -> &mut MemberDevice {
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

    pub(crate) fn needs_commit(&self) -> bool {
        self.devices.iter().any(|it| it.to_remove || it.to_add)
    }

    /// The user is no longer a member, so all of the user's devices must go.
    pub(crate) fn depart(&mut self) {
        self.take_list(&[]);
        self.is_listed = false;
    }

    pub(crate) fn take_list(&mut self, list: &[ListedDevice]) {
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
pub(crate) fn all_rows(group: GroupId) -> Range {
    keys::all(
        group.key(),
        MEMBER_DEVICES,
        &[],
        2 * ENCRYPTED_GROUP_DEVICES,
    )
}
