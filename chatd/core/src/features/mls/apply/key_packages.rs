//! Stores and hands out key packages at their user's shard. A package is handed out once, except for the
//! last-resort package, which covers exhaustion.

use chat_proto::{
    error::{Code, Refusal},
    frame,
    ids::{DeviceId, UserId},
    limits::{ENCRYPTION_DEVICES, KEY_PACKAGE_BYTES, KEY_PACKAGES},
};

use super::directory;
use crate::access::relations;
use crate::features::mls::rows::{
    self, Directory, KeyPackage, KeyPackageHead, key_package, key_package_head,
};
use crate::schema::command::mls::{ClaimKeyPackages, ListedDevice, PutKeyPackages};
use crate::schema::rows::keys::{self, Values as _};
use crate::schema::view::{Stepped, Stop, View, refuse};
use crate::shard::changes::Changes;

/// The claims per device whose retries get the same package. An older retry takes another one.
const REMEMBERED_CLAIMS: usize = 32;

/// Validates the sizes of a request.
pub(crate) fn check_put(put: &PutKeyPackages) -> Result<(), Refusal> {
    if put.packages.len() > KEY_PACKAGES {
        return Err(too_many());
    }
    let is_valid = |package: &bytes::Bytes| (1..=KEY_PACKAGE_BYTES).contains(&package.len());
    if !put.packages.iter().all(is_valid) || put.last_resort.len() > KEY_PACKAGE_BYTES {
        let size = format!("a key package has 1 to {KEY_PACKAGE_BYTES} bytes");
        return Err(Refusal::new(Code::InvalidArgument, size));
    }
    Ok(())
}

fn too_many() -> Refusal {
    let many = format!("a device stores at most {KEY_PACKAGES} unclaimed key packages");
    Refusal::new(Code::LimitExceeded, many)
}

/// The refusal of a claim. An unknown user gets it too.
pub(crate) fn none_left() -> Refusal {
    Refusal::new(
        Code::NoKeyPackage,
        "the user has no key package: a device of that user must first connect with encryption",
    )
}

pub(crate) fn put(
    shard: &View<'_>,
    user: UserId,
    put: &PutKeyPackages,
    changes: &mut Changes,
) -> Stepped<frame::KeyPackagesStored> {
    let device = DeviceId(put.device);
    if !shard.has(&keys::device(user.key(), device))? {
        return refuse(
            Code::NotFound,
            "this device was revoked or evicted: connect again",
        );
    }
    let mut list: Directory = shard.load(&rows::directory(user))?.unwrap_or_default();
    let listed = ListedDevice {
        device: put.device,
        key_id: put.key_id,
    };
    let is_same_key = list.devices.contains(&listed);
    let head_key = key_package_head(user, device);
    let mut head = current_head(shard, user, device, changes)?;
    let only_asks = put.packages.is_empty() && put.last_resort.is_empty();
    if only_asks && !is_same_key {
        return Ok(frame::KeyPackagesStored::default());
    }
    if only_asks && !put.replace || is_same_key && head.put_digest == put.digest {
        return Ok(stored(&head));
    }
    if put.replace || !is_same_key {
        delete_packages(user, device, &head, changes);
        head = KeyPackageHead {
            first: head.next,
            next: head.next,
            generation: head.generation,
            ..KeyPackageHead::default()
        };
    }
    if head.next - head.first + put.packages.len() as u64 > KEY_PACKAGES as u64 {
        return Err(Stop::Refused(too_many()));
    }
    for data in put.packages.iter().cloned() {
        changes.put(key_package(user, device, head.next), &KeyPackage { data });
        head.next += 1;
    }
    if !put.last_resort.is_empty() {
        head.last_resort = put.last_resort.clone();
    }
    head.put_digest = put.digest;
    changes.put(head_key, &head);
    if !is_same_key {
        list.devices.retain(|other| other.device != put.device);
        if list.devices.len() >= ENCRYPTION_DEVICES {
            return refuse(
                Code::LimitExceeded,
                format!(
                    "at most {ENCRYPTION_DEVICES} devices of a user use encryption: revoke one"
                ),
            );
        }
        list.devices.push(listed);
        directory::added(shard, user, &list, changes)?;
    }
    Ok(stored(&head))
}

/// Reads a device's head row, and discards the single-use packages of an earlier generation. A restore
/// brings back packages that were used after the backup, whose private keys the device has deleted.
fn current_head(
    shard: &View<'_>,
    user: UserId,
    device: DeviceId,
    changes: &mut Changes,
) -> Stepped<KeyPackageHead> {
    let mut current = KeyPackageHead {
        generation: shard.settings().map_or(0, |it| it.generation),
        ..KeyPackageHead::default()
    };
    match shard.load::<KeyPackageHead>(&key_package_head(user, device))? {
        Some(head) if head.generation == current.generation => return Ok(head),
        Some(old) => {
            delete_packages(user, device, &old, changes);
            (current.first, current.next) = (old.next, old.next);
            current.last_resort = old.last_resort;
            changes.put(key_package_head(user, device), &current);
        }
        None => {}
    }
    Ok(current)
}

fn stored(head: &KeyPackageHead) -> frame::KeyPackagesStored {
    frame::KeyPackagesStored {
        available: u32::try_from(head.next - head.first).unwrap_or(u32::MAX),
        has_last_resort: !head.last_resort.is_empty(),
    }
}

pub(crate) fn claim(
    shard: &View<'_>,
    user: UserId,
    claim: &ClaimKeyPackages,
    changes: &mut Changes,
) -> Stepped<frame::KeyPackagesClaimed> {
    let list: Directory = shard.load(&rows::directory(user))?.unwrap_or_default();
    // A claim that names devices keeps a shared group working, and cannot start a conversation.
    if claim.devices.is_empty()
        && shard.context.rules.has_privacy()
        && relations::has_blocked(shard, user, UserId(claim.claimer))?
    {
        return Err(Stop::Refused(none_left()));
    }
    let mut packages = Vec::new();
    for ListedDevice { device, .. } in list.devices {
        let is_claimer = (user.0, device) == (claim.claimer, claim.claimer_device);
        if !is_claimer && (claim.devices.is_empty() || claim.devices.contains(&device)) {
            packages.extend(take(shard, user, DeviceId(device), claim.digest, changes)?);
        }
    }
    if packages.is_empty() {
        return Err(Stop::Refused(none_left()));
    }
    Ok(frame::KeyPackagesClaimed {
        user: user.0,
        packages,
    })
}

/// Takes a device's oldest package, or the one that an earlier attempt of this claim took.
fn take(
    shard: &View<'_>,
    user: UserId,
    device: DeviceId,
    digest: u64,
    changes: &mut Changes,
) -> Stepped<Option<frame::KeyPackage>> {
    let head_key = key_package_head(user, device);
    let mut head = current_head(shard, user, device, changes)?;
    let package = |data, last_resort| frame::KeyPackage {
        device: device.0,
        data,
        last_resort,
    };
    let number = match head.claims.iter().position(|claim| *claim == digest) {
        Some(at) => oldest_row(&head) + at as u64,
        None if head.first == head.next => {
            let data = Some(head.last_resort).filter(|data| !data.is_empty());
            return Ok(data.map(|data| package(data, true)));
        }
        None => {
            if head.claims.len() == REMEMBERED_CLAIMS {
                changes.delete(key_package(user, device, oldest_row(&head)));
                head.claims.remove(0);
            }
            head.claims.push(digest);
            head.first += 1;
            changes.put(head_key, &head);
            head.first - 1
        }
    };
    let row = shard.load::<KeyPackage>(&key_package(user, device, number))?;
    Ok(row.map(|row| package(row.data, false)))
}

/// The number of the oldest package that still has a row.
fn oldest_row(head: &KeyPackageHead) -> u64 {
    head.first - head.claims.len() as u64
}

fn delete_packages(user: UserId, device: DeviceId, head: &KeyPackageHead, changes: &mut Changes) {
    for number in oldest_row(head)..head.next {
        changes.delete(key_package(user, device, number));
    }
}

/// Deletes the packages of a device that was revoked or evicted, and tells the user's encrypted groups.
pub(crate) fn forget_device(
    shard: &View<'_>,
    user: UserId,
    device: DeviceId,
    changes: &mut Changes,
) -> Stepped<()> {
    let head_key = key_package_head(user, device);
    let Some(head) = shard.load::<KeyPackageHead>(&head_key)? else {
        return Ok(());
    };
    delete_packages(user, device, &head, changes);
    changes.delete(head_key);
    let mut list: Directory = shard.load(&rows::directory(user))?.unwrap_or_default();
    list.devices.retain(|other| other.device != device.0);
    directory::removed(shard, user, &list, changes)
}
