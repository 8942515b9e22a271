//! Applies Attach, which starts a device's session. A user's first Attach creates the inbox, and each
//! device gets a cursor. A device beyond the limit evicts the one that loses least by it.

use chat_proto::{
    error::Code,
    ids::{DeviceId, InboxKey, MsgId, UserId},
    limits::ID_AHEAD_MS,
};

use crate::access::{Actor, Connect, authorize};
use crate::features::{accounts, mls, presence};
use crate::schema::command::attach::Attach;
use crate::schema::rows::keys::{self, Device, Head, Values as _};
use crate::schema::rows::{family, progress, queue};
use crate::schema::view::{Stepped, View, refuse, user};
use crate::shard::changes::Changes;
use crate::shard::effects::Answer;
use crate::shard::profile::open_inbox;
use crate::shard::{compaction, erased_names, message_id};

pub(crate) fn attach(shard: &View<'_>, attach: &Attach, changes: &mut Changes) -> Stepped<()> {
    let user = user(attach.user)?;
    let inbox = user.key();
    shard.owns(inbox)?;
    if attach.device == 0 {
        return refuse(
            Code::InvalidArgument,
            "a device needs a number that is not 0",
        );
    }
    let device = DeviceId(attach.device);
    let limit = shard.devices() as usize;
    let all = keys::all(inbox, family::DEVICE, &[], limit + 1);
    if !open_inbox(shard, user, &attach.app, &attach.name, changes)? {
        return refuse(
            Code::NameCollision,
            "this name's id belongs to another name already: choose another name",
        );
    }
    let has_accounts = shard.context.rules.has_accounts_and_channels();
    let (actor, issued_ms) = (Actor::new(user, &attach.app), attach.issued_ms);
    let (permit, ()) = authorize(
        shard,
        actor,
        Connect {
            issued_ms,
            token: attach.token,
            has_accounts,
            now_ms: shard.context.ts_ms,
        },
        device,
    )?;
    if has_accounts {
        accounts::apply::devices::name(attach, changes);
    }
    let head: Head = shard.load(&keys::head(inbox))?.unwrap_or_default();
    let known: Option<Device> = shard.load(&keys::device(inbox, device))?;
    let generation = shard.settings().map_or(0, |settings| settings.generation);
    let same_generation = attach.generation == 0 || attach.generation == generation;
    let old = known.map(|device| device.cursor);
    let cursor = match attach.resume_seq {
        None => head.seq,
        // The cursor is not raised here. A later command raises it together with the marks that follow from
        // it. Otherwise a crash or a lost connection at this moment would lose those marks for ever.
        Some(_) if same_generation => old.unwrap_or(0),
        // The device's position is from another generation, so it gets GAP and continues from the head.
        Some(_) => old.unwrap_or(head.seq),
    };
    let dropped = if known.is_some() {
        None
    } else {
        choose_eviction(shard, user, &all, limit, &attach.present)?
    };
    match dropped {
        Some(dropped) if has_accounts => {
            accounts::apply::devices::keep_tokens(shard, user, dropped, changes)?;
            accounts::apply::devices::forget_device(shard, user, dropped, changes)?;
        }
        Some(dropped) => changes.delete(keys::device(inbox, dropped)),
        None => {}
    }
    // This follows the eviction, which can delete the tokens of a former device that returns.
    if let Some(token) = attach.token {
        accounts::apply::devices::record_token(shard, user, device, token, changes)?;
    }
    changes.put(
        keys::device(inbox, device),
        &Device {
            cursor,
            seen_ms: shard.context.ts_ms,
        },
    );
    if attach.foreground {
        presence::apply::arrives(shard, user, changes);
    }
    erased_names::claim_name(shard, user, changes)?;
    let last: keys::Last = shard.load(&keys::last())?.unwrap_or_default();
    changes.answer(
        permit,
        Answer::Attached {
            highest_id: MsgId(last.msg_id).max(message_id::highest_ahead(shard, &head)),
            inbox_bound: message_id::inbox_bound(shard, &head),
            head: head.seq,
            cursor,
            oldest: find_oldest_seq(
                shard,
                inbox,
                &head,
                attach.resume_seq.filter(|_| same_generation),
            )?,
            marks_version: head.marks_version,
            dropped,
            known: known.is_some(),
            seen_ms: known.map_or(0, |it| it.seen_ms),
        },
    );
    Ok(())
}

/// The oldest event of the inbox. If the device's next event is stored, no GAP follows and a lower
/// bound is enough, which saves a read of old data.
fn find_oldest_seq(
    shard: &View<'_>,
    inbox: InboxKey,
    head: &Head,
    resume_seq: Option<u64>,
) -> Stepped<u64> {
    let first_from = |seq| -> Stepped<u64> {
        let rows = shard.range(&compaction::first_event(inbox, seq))?;
        Ok(compaction::oldest_from(
            rows.first().map(|(key, _)| key),
            head,
        ))
    };
    if progress::progress(shard)?.expired_through == 0 {
        return Ok(head.oldest());
    }
    match resume_seq {
        Some(seq) if seq >= head.seq || first_from(seq + 1)? == seq + 1 => Ok(head.oldest()),
        _ => first_from(0),
    }
}

/// The device to evict if the limit is reached. Devices without a session go first, and among them those
/// without a push subscription, then those without keys. The least recently seen one is chosen, and the lowest id
/// breaks a tie.
fn choose_eviction(
    shard: &View<'_>,
    user: UserId,
    all: &crate::replication::store::Range,
    limit: usize,
    present: &[u64],
) -> Stepped<Option<DeviceId>> {
    let rows = shard.range(all)?;
    if rows.len() < limit {
        return Ok(None);
    }
    let mut ranks = Vec::with_capacity(rows.len());
    for (key, row) in &rows {
        let seen_ms = keys::decode::<Device>(key, row)?.seen_ms;
        let device = key.number(0);
        // A device that is dated in the future has not been seen since the clock was corrected.
        let is_credible = shard.context.rules.seen_times_only_rise()
            || seen_ms <= shard.context.ts_ms.saturating_add(ID_AHEAD_MS);
        let is_present = present.contains(&device);
        let device = DeviceId(device);
        let (mut is_subscribed, mut has_keys) = (false, false);
        if shard.context.rules.evicts_plain_devices_first() {
            is_subscribed = shard.has(&queue::subscription_key(user, device))?;
            has_keys = shard.has(&mls::rows::key_package_head(user, device))?;
        }
        ranks.push((
            is_present,
            is_subscribed,
            has_keys,
            is_credible,
            seen_ms,
            device,
        ));
    }
    Ok(ranks.into_iter().min().map(|(.., device)| device))
}

#[cfg(test)]
mod tests;
