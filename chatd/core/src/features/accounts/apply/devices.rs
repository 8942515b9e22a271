//! Names and revokes devices.
//!
//! A revoked device leaves a tombstone, because a device without a row could attach as a new one. Its tokens
//! are refused too, because a client chooses its own device number. The tokens of a device that was evicted or has
//! signed out stay valid, and are remembered in case somebody revokes that device later.

use chat_proto::{
    error::Code,
    ids::{DeviceId, UserId},
    limits::{DEVICE_TOKENS, FORMER_DEVICES, REVOKED_DEVICES, REVOKED_TOKENS},
};

use crate::features::mls;
use crate::replication::store::Key;
use crate::schema::command::accounts::RevokeDevice;
use crate::schema::command::attach::Attach;
use crate::schema::rows::account::{
    DeviceName, RevokedDevice, Token, Tokens, device_name_key, device_tokens_key,
    revoked_device_key, revoked_tokens_key,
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

/// Records a token that a device has presented.
pub(crate) fn record_token(
    shard: &View<'_>,
    user: UserId,
    device: DeviceId,
    token: Token,
    changes: &mut Changes,
) -> Stepped<()> {
    let key = device_tokens_key(user, device);
    add_tokens(shard, key, &[token], DEVICE_TOKENS, 0, changes)
}

/// Adds tokens to a list. Beyond the limit it drops those that expire first, so no clock can shorten it.
fn add_tokens(
    shard: &View<'_>,
    key: Key,
    new: &[Token],
    limit: usize,
    revoked_ms: u64,
    changes: &mut Changes,
) -> Stepped<()> {
    let old: Tokens = shard.load(&key)?.unwrap_or_default();
    let mut all = [&old.all[..], new].concat();
    all.sort_unstable_by(|one, other| other.cmp(one));
    all.dedup();
    all.truncate(limit);
    let revoked_ms = revoked_ms.max(old.revoked_ms);
    let new = Tokens { all, revoked_ms };
    // An eviction by the same command may have deleted the row.
    if new != old || changes.writes.iter().any(|it| it.key == key) {
        changes.put(key, &new);
    }
    Ok(())
}

/// Deletes the rows of a device that was revoked or evicted, except its tokens.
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

/// Makes room for the tokens of a device that leaves, by deleting those of the former devices that expire first.
pub(crate) fn keep_tokens(
    shard: &View<'_>,
    user: UserId,
    leaving: DeviceId,
    changes: &mut Changes,
) -> Stepped<()> {
    if !shard.has(&device_tokens_key(user, leaving))? {
        return Ok(());
    }
    let rows = shard.range(&keys::all(user.key(), family::TOKENS, &[], usize::MAX))?;
    if rows.len() <= FORMER_DEVICES {
        return Ok(());
    }
    let mut former = Vec::new();
    for (key, row) in rows {
        if key == revoked_tokens_key(user) {
            continue;
        }
        let device = DeviceId(key.number(0));
        if device != leaving && !shard.has(&keys::device(user.key(), device))? {
            let tokens: Tokens = keys::decode(&key, &row)?;
            former.push((tokens.all.first().copied(), key));
        }
    }
    former.sort_unstable();
    for (_, key) in former.into_iter().rev().skip(FORMER_DEVICES - 1) {
        changes.delete(key);
    }
    Ok(())
}

pub(crate) fn revoke(
    shard: &View<'_>,
    user: UserId,
    revoke: &RevokeDevice,
    changes: &mut Changes,
) -> Stepped<()> {
    let device = DeviceId(revoke.device);
    let (tombstone, tokens) = (
        revoked_device_key(user, device),
        device_tokens_key(user, device),
    );
    let used = shard.load::<Tokens>(&tokens)?;
    let is_known = used.is_some() || shard.has(&keys::device(user.key(), device))?;
    // The device's own sessions end first, because they get another error than those that share a token.
    changes.notice(Notice::Account(user, AccountNotice::Revoked(device)));
    if revoke.is_sign_out {
        keep_tokens(shard, user, device, changes)?;
    } else if used.is_some() || !revoke.tokens.is_empty() {
        add_tokens(
            shard,
            revoked_tokens_key(user),
            &[&used.unwrap_or_default().all[..], &revoke.tokens].concat(),
            REVOKED_TOKENS,
            shard.context.ts_ms,
            changes,
        )?;
        changes.delete(tokens);
        changes.notice(Notice::TokensRevoked(user));
    }
    let new = RevokedDevice {
        revoked_ms: shard.context.ts_ms,
        is_sign_out: revoke.is_sign_out,
    };
    if let Some(old) = shard.load::<RevokedDevice>(&tombstone)? {
        if old.is_sign_out && !new.is_sign_out {
            changes.put(tombstone, &new);
        }
        return Ok(());
    }
    if !revoke.even_unknown && !is_known {
        return refuse(
            Code::NotFound,
            "you have no such device: name a device that DEVICES lists",
        );
    }
    forget_device(shard, user, device, changes)?;
    if !shard.context.rules.has_privacy() || make_room(shard, user, new, changes)? {
        changes.put(tombstone, &new);
    }
    Ok(())
}

/// Makes room for one more tombstone, and returns whether it has. Refusing the revocation instead would leave a stolen
/// device in use. One token can sign out any number of devices, so a sign-out never displaces a revocation.
fn make_room(
    shard: &View<'_>,
    user: UserId,
    new: RevokedDevice,
    changes: &mut Changes,
) -> Stepped<bool> {
    // An older release may have stored more than the limit.
    let all = keys::all(user.key(), family::REVOKED_DEVICE, &[], 2 * REVOKED_DEVICES);
    let mut revoked = Vec::new();
    for (key, row) in shard.range(&all)? {
        let old: RevokedDevice = keys::decode(&key, &row)?;
        revoked.push((!old.is_sign_out, old.revoked_ms, key));
    }
    revoked.sort_unstable();
    revoked.truncate(revoked.len().saturating_sub(REVOKED_DEVICES - 1));
    if new.is_sign_out && revoked.iter().any(|(is_revocation, ..)| *is_revocation) {
        return Ok(false);
    }
    for (.., key) in revoked {
        changes.delete(key);
    }
    Ok(true)
}
