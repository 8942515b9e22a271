//! Names, lists and revokes devices, and decides whether a device and its token may attach.
//!
//! A revoked device leaves a tombstone, because a device without a row could attach as a new one.

use chat_wire::{
    error::{Code, Refusal},
    frame,
    ids::{DeviceId, UserId},
};

use crate::{
    command::{Attach, RevokeDevice},
    plant::is_planted,
    service::erasure::Erased,
    shard::{
        changes::Changes,
        effects::{AccountNotice, Notice},
        keys::{
            self, Device, Profile,
            account::{DeviceName, RevokedDevice, device_name, revoked_device},
        },
        mls::key_packages,
        view::{Stepped, Stop, View, refuse},
    },
    store::{ReadRows, Unreadable},
};

/// The error with which a revoked device is closed. Every client treats BAD_TOKEN as final.
pub(crate) fn revoked() -> Refusal {
    let revoked = "this device was revoked: sign in again as a new device";
    Refusal::new(Code::BadToken, revoked)
}

/// Checks a token's time of issue against its user's cutoff, which is 0 if there is none.
pub(crate) fn check_issued(issued_ms: Option<u64>, not_before_ms: u64) -> Result<(), Refusal> {
    let why = match issued_ms {
        _ if issued_ms.unwrap_or(0) >= not_before_ms => return Ok(()),
        Some(_) => "this token was revoked: sign in again to get a new one",
        None => "this user's older tokens were revoked, so a token needs the claim iat",
    };
    Err(Refusal::new(Code::BadToken, why))
}

/// Refuses an erased account's tokens, so that its devices do not create it again, and any token while
/// the erasure is under way.
pub(crate) fn check_erased(issued_ms: Option<u64>, erased: &Erased) -> Result<(), Refusal> {
    check_issued(issued_ms, erased.tokens_not_before_ms)?;
    if erased.is_closed {
        let busy = "an earlier account with this name is being erased: try again";
        return Err(Refusal::new(Code::Unavailable, busy));
    }
    Ok(())
}

/// Refuses a revoked device or token, and stores the device's name.
pub(crate) fn admit(shard: &View<'_>, attach: &Attach, changes: &mut Changes) -> Stepped<()> {
    let (user, device) = (UserId(attach.user), DeviceId(attach.device));
    if shard.has(&revoked_device(user, device))? && !is_planted!(ForgetsRevocation) {
        return Err(Stop::Refused(revoked()));
    }
    let owner = shard.read::<Profile>(&keys::profile(user.key()))?;
    let not_before_ms = owner.map_or(0, |owner| owner.tokens_not_before_ms);
    check_issued(attach.issued_ms, not_before_ms).map_err(Stop::Refused)?;
    if !attach.device_name.is_empty() {
        let name = attach.device_name.clone();
        changes.put(device_name(user, device), &DeviceName { name });
    }
    Ok(())
}

/// Deletes all rows of a device that was revoked or evicted.
pub(crate) fn forget_device(
    shard: &View<'_>,
    user: UserId,
    device: DeviceId,
    changes: &mut Changes,
) -> Stepped<()> {
    changes.delete(keys::device(user.key(), device));
    changes.delete(device_name(user, device));
    changes.delete(keys::push(user, device));
    key_packages::forget_device(shard, user, device, changes)
}

pub(super) fn revoke(
    shard: &View<'_>,
    user: UserId,
    revoke: &RevokeDevice,
    changes: &mut Changes,
) -> Stepped<()> {
    let device = DeviceId(revoke.device);
    let tombstone = revoked_device(user, device);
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
    let revoked_ms = shard.context.ts_ms;
    changes.put(tombstone, &RevokedDevice { revoked_ms });
    changes.notice(Notice::Account(user, AccountNotice::Revoked(device)));
    Ok(())
}

/// The user's devices, the most recently seen first. The device limit bounds them.
pub(super) fn page(
    store: &impl ReadRows,
    user: UserId,
    current: DeviceId,
) -> Result<frame::DevicesPage, Unreadable> {
    let mut devices = Vec::new();
    let all = keys::all(user.key(), keys::DEVICE, &[], usize::from(u16::MAX));
    for (key, row) in store.range(&all)? {
        let device = DeviceId(keys::word(key.sub(), 0));
        let name = keys::load::<DeviceName>(store, &device_name(user, device))?;
        devices.push(frame::Device {
            device: device.0,
            name: name.unwrap_or_default().name,
            last_seen_ms: keys::decode::<Device>(&key, &row)?.seen_ms,
            current: device == current,
        });
    }
    devices.sort_by_key(|device| std::cmp::Reverse(device.last_seen_ms));
    Ok(frame::DevicesPage { devices })
}
