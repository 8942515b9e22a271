//! Names and revokes devices.
//!
//! A revoked device leaves a tombstone, because a device without a row could attach as a new one.

use chat_proto::{
    error::Code,
    ids::{DeviceId, UserId},
    limits::REVOKED_DEVICES,
};

use crate::features::mls;
use crate::schema::command::accounts::RevokeDevice;
use crate::schema::command::attach::Attach;
use crate::schema::rows::account::{
    DeviceName, RevokedDevice, device_name_key, revoked_device_key,
};
use crate::schema::rows::keys::{self, Values as _};
use crate::schema::rows::{family, queue};
use crate::schema::view::{Stepped, View, refuse};
use crate::shard::changes::Changes;
use crate::shard::effects::{AccountNotice, Notice};

/// Stores the name that a device gives itself when it attaches.
pub(crate) fn name(attach: &Attach, changes: &mut Changes) {
    if !attach.device_name.is_empty() {
        let key = device_name_key(UserId(attach.user), DeviceId(attach.device));
        let name = attach.device_name.clone();
        changes.put(key, &DeviceName { name });
    }
}

/// Deletes all rows of a device that was revoked or evicted.
pub(crate) fn forget_device(
    shard: &View<'_>,
    user: UserId,
    device: DeviceId,
    changes: &mut Changes,
) -> Stepped<()> {
    changes.delete(keys::device(user.key(), device));
    changes.delete(device_name_key(user, device));
    let failure = crate::schema::rows::account::push_failure_key(user, device);
    if shard.has(&failure)? {
        changes.delete(failure);
    }
    changes.delete(queue::subscription_key(user, device));
    mls::apply::key_packages::forget_device(shard, user, device, changes)
}

pub(crate) fn revoke(
    shard: &View<'_>,
    user: UserId,
    revoke: &RevokeDevice,
    changes: &mut Changes,
) -> Stepped<()> {
    let device = DeviceId(revoke.device);
    let tombstone = revoked_device_key(user, device);
    if shard.has(&tombstone)? {
        return Ok(());
    }
    if !revoke.even_unknown && !shard.has(&keys::device(user.key(), device))? {
        return refuse(
            Code::NotFound,
            "you have no such device: name a device that DEVICES lists",
        );
    }
    forget_device(shard, user, device, changes)?;
    if shard.context.rules.has_privacy() {
        forget_oldest_revocations(shard, user, changes)?;
    }
    let revoked_ms = shard.context.ts_ms;
    changes.put(tombstone, &RevokedDevice { revoked_ms });
    changes.notice(Notice::Account(user, AccountNotice::Revoked(device)));
    Ok(())
}

/// Makes room for one more tombstone. Refusing the revocation instead would leave a stolen device in use.
fn forget_oldest_revocations(shard: &View<'_>, user: UserId, changes: &mut Changes) -> Stepped<()> {
    // An older release may have stored more than the limit.
    let all = keys::all(user.key(), family::REVOKED_DEVICE, &[], 2 * REVOKED_DEVICES);
    let mut revoked = Vec::new();
    for (key, row) in shard.range(&all)? {
        revoked.push((keys::decode::<RevokedDevice>(&key, &row)?.revoked_ms, key));
    }
    revoked.sort_unstable();
    for (_, key) in revoked.into_iter().rev().skip(REVOKED_DEVICES - 1) {
        changes.delete(key);
    }
    Ok(())
}
