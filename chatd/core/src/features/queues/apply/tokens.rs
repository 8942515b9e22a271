//! Keeps each push token with one device, so that a phone which changes hands stops getting the previous
//! user's notifications.
//!
//! The devices that share a token can be in any shards, so the shard that the token hashes to records its
//! owner. A new subscription sends a claim there, and one that ends sends a release. Of two claims the
//! later subscription wins, and the other device's shard is told to delete its own.

use std::collections::BTreeMap;

use bytes::Bytes;
use chat_proto::{
    error::Code,
    frame::push_subscribe::To,
    ids::{DeviceId, InboxKey},
    limits::AFTER_AHEAD_MS,
};
use prost::Message as _;

use crate::access::relations;
use crate::rpc::service::Reply;
use crate::schema::command::Command;
use crate::schema::command::outbox::Effect;
use crate::schema::command::queues::{ClaimTokens, TokenOwner};
use crate::schema::rows::family;
use crate::schema::rows::keys::{self, Profile, Values as _};
use crate::schema::rows::queue::{self, PushTarget, TokenScan};
use crate::schema::view::{Stepped, View, refuse};
use crate::shard::changes::Changes;
use crate::shard::effects::{AccountNotice, Notice};
use crate::shard::outbox::Outboxes;

/// Sends the claims and releases for the subscriptions that a command has just written or deleted.
pub(crate) fn update_owners(
    shard: &View<'_>,
    command: &Command,
    changes: &mut Changes,
) -> Stepped<()> {
    if matches!(command, Command::Erase(_)) {
        unsubscribe_erased(shard, changes)?;
    }
    if !changes
        .writes
        .iter()
        .any(|it| it.key.family == family::PUSH)
    {
        return Ok(());
    }
    let writes = changes.writes.iter();
    let written: BTreeMap<_, _> = writes
        .filter(|it| it.key.family == family::PUSH)
        .map(|it| (it.key, it.value.as_ref().map(|value| value.header.clone())))
        .collect();
    let mut entries = Vec::new();
    for (key, value) in written {
        let new = value.map(PushTarget::decode).transpose();
        let new = new.map_err(|error| keys::no_value(&key, &error))?;
        // An import writes the profile in the same command.
        let (inbox, profile) = (InboxKey(key.inbox), keys::profile(InboxKey(key.inbox)));
        let profile: Profile = changes
            .written(&profile)?
            .or(shard.load(&profile)?)
            .unwrap_or_default();
        let owner = |it: Option<_>| it.map(|it| owner_in(&profile.app, inbox, &it));
        let (old, new) = (owner(shard.load(&key)?), owner(new));
        let old = old.filter(|old| new.as_ref().is_none_or(|new| new.token != old.token));
        entries.extend(old.map(|it| (home(&it), Effect::TokenRelease(it))));
        entries.extend(new.map(|it| (home(&it), Effect::TokenClaim(it))));
    }
    // Only a new subscription can be refused for a full outbox. It bounds the other entries.
    let is_limited = matches!(command, Command::PushChange(it) if it.subscription.is_some());
    send(shard, entries, is_limited, changes)
}

/// The deletion of an inbox does not pass through [`after`], so its subscriptions end before.
fn unsubscribe_erased(shard: &View<'_>, changes: &mut Changes) -> Stepped<()> {
    let closed = changes.effects.notices.iter().filter_map(|it| match it {
        Notice::Account(user, AccountNotice::Erased) => Some(user.key()),
        _ => None,
    });
    for inbox in closed.collect::<Vec<_>>() {
        super::push::remove(shard, inbox, |_| true, changes)?;
    }
    Ok(())
}

/// Claims the tokens of subscriptions that were stored before tokens had owners.
pub(crate) fn claim_stored(
    shard: &View<'_>,
    page: &ClaimTokens,
    changes: &mut Changes,
) -> Stepped<()> {
    if !shard.context.rules.push_tokens_have_owners() {
        let early = "this shard has not applied the finalization yet: try again";
        return refuse(Code::Unavailable, early);
    }
    let scan: TokenScan = shard.load(&queue::token_scan_key())?.unwrap_or_default();
    if scan.through < page.through {
        let mut entries = Vec::new();
        for inbox in page.inboxes.iter().copied().map(InboxKey) {
            if relations::is_closed(shard, inbox)? {
                continue;
            }
            for (key, row) in shard.range(&queue::subscriptions(inbox))? {
                let owner = owner(shard, inbox, &keys::decode(&key, &row)?)?;
                entries.push((home(&owner), Effect::TokenClaim(owner)));
            }
        }
        send(shard, entries, true, changes)?;
        let through = page.through;
        changes.put(queue::token_scan_key(), &TokenScan { through });
    }
    changes.reply(Reply::Done);
    Ok(())
}

/// Applies a claim at the token's shard.
pub(crate) fn claim(shard: &View<'_>, new: &TokenOwner, changes: &mut Changes) -> Stepped<()> {
    let key = queue::token_key(&new.token);
    let Some(old) = shard.load(&key)?.filter(|old| !is_same_device(old, new)) else {
        changes.put(key, new);
        return Ok(());
    };
    // A time in the future was written by a wrong clock, and must not keep the token for ever.
    let is_credible = old.since_ms <= shard.context.ts_ms.saturating_add(AFTER_AHEAD_MS);
    let loser = if is_credible && new.since_ms < old.since_ms {
        new.clone()
    } else {
        changes.put(key, new);
        old
    };
    let entry = (InboxKey(loser.inbox), Effect::TokenLost(loser));
    send(shard, vec![entry], false, changes)
}

/// Applies a release at the token's shard.
pub(crate) fn release(shard: &View<'_>, old: &TokenOwner, changes: &mut Changes) -> Stepped<()> {
    let key = queue::token_key(&old.token);
    if shard.load(&key)?.is_some_and(|it| is_same_device(&it, old)) {
        changes.delete(key);
    }
    Ok(())
}

/// Deletes a subscription whose token belongs to another device, unless it was renewed meanwhile.
pub(crate) fn lose(shard: &View<'_>, loser: &TokenOwner, changes: &mut Changes) -> Stepped<()> {
    let inbox = InboxKey(loser.inbox);
    let key = queue::subscription_in(inbox, DeviceId(loser.device));
    if let Some(target) = shard.load(&key)?
        && owner(shard, inbox, &target)? == *loser
    {
        let remains = super::push::remove(shard, inbox, |it| *it == target, changes)?;
        super::push::set_flag(shard, inbox, remains, changes)?;
    }
    Ok(())
}

/// Identifies a subscription's token. Each app calls APNs and FCM itself, so those tokens are its own. A
/// browser is known by its endpoint and its secret, without which nobody can take over its subscription.
fn owner(shard: &View<'_>, inbox: InboxKey, target: &PushTarget) -> Stepped<TokenOwner> {
    let profile: Profile = shard.load(&keys::profile(inbox))?.unwrap_or_default();
    Ok(owner_in(&profile.app, inbox, target))
}

fn owner_in(app: &[u8], inbox: InboxKey, target: &PushTarget) -> TokenOwner {
    let parts: [&[u8]; 3] = match &target.subscription.to {
        Some(To::Native(it)) => [
            app,
            crate::schema::command::queues::token_issuer(it).as_bytes(),
            it.token.as_bytes(),
        ],
        Some(To::Web(it)) => [&[], it.endpoint.as_bytes(), &it.auth],
        None => Default::default(),
    };
    let mut hash = blake3::Hasher::new();
    for part in parts {
        hash.update(&(part.len() as u64).to_be_bytes()).update(part);
    }
    TokenOwner {
        token: Bytes::copy_from_slice(&hash.finalize().as_bytes()[..16]),
        inbox: inbox.0,
        device: target.device,
        since_ms: target.since_ms,
    }
}

fn is_same_device(one: &TokenOwner, other: &TokenOwner) -> bool {
    (one.inbox, one.device) == (other.inbox, other.device)
}

/// The key that selects the token's shard.
fn home(owner: &TokenOwner) -> InboxKey {
    InboxKey(keys::word(&owner.token, 0))
}

/// Sends each entry to the shard of its key.
fn send(
    shard: &View<'_>,
    entries: Vec<(InboxKey, Effect)>,
    is_limited: bool,
    changes: &mut Changes,
) -> Stepped<()> {
    let destinations = entries.iter().map(|(key, _)| shard.shard_of(*key));
    let mut outboxes = Outboxes::read(shard, destinations)?.after(changes)?;
    if !is_limited {
        outboxes = outboxes.without_limit();
    }
    for (key, effect) in entries {
        let destination = shard.shard_of(key);
        outboxes.push(shard.context.shard, destination, effect, None, changes)?;
    }
    outboxes.finish(changes);
    Ok(())
}
