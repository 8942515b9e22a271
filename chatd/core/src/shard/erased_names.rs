//! Keeps an erased name off the disks until a new account takes it. Every shard knows whether the name is
//! vacant, because any of them can be the home of a group to which somebody adds it.

use chat_proto::{
    error::Code,
    ids::{MsgId, UserId},
    limits::AFTER_AHEAD_MS,
};

use super::changes::Changes;
use super::message_id;
use super::outbox::Outboxes;
use crate::schema::command::outbox::Effect;
use crate::schema::rows::erasure::{self, Erased, NameTaken, erased_key};
use crate::schema::rows::keys::{self, Values as _};
use crate::schema::view::{Stepped, View, refuse};

/// Like [`announce_account`], for a request that can be refused. The erasure would cover the messages of a new account
/// as long as their ids are below its cutoff.
pub(crate) fn claim_name(shard: &View<'_>, user: UserId, changes: &mut Changes) -> Stepped<()> {
    let Some(erased) = find_unannounced(shard, user)? else {
        return Ok(());
    };
    // `free_ms` is 0 after an erasure at level 3, or if this shard's clock was ahead too. A shard that
    // has adopted the cutoff gives out ids above it once its clock is near.
    let cutoff = MsgId(erased.inbox_through);
    let free_ms = erased.free_ms.max(if message_id::highest(shard)? < cutoff {
        cutoff.unix_ms() + AFTER_AHEAD_MS
    } else {
        cutoff.unix_ms() - AFTER_AHEAD_MS
    });
    if shard.context.ts_ms < free_ms && !shard.has(&keys::profile(user.key()))? {
        let seconds = (free_ms - shard.context.ts_ms).div_ceil(1_000);
        let reason = format!(
            "this name was erased while a wrong clock had put message ids into the future: it is free again in {seconds} s"
        );
        return refuse(Code::Unavailable, reason);
    }
    announce_account(shard, user, changes)
}

/// The last erasure of a user, if the shards do not know of a new account yet. The own row does not say
/// whether the name is vacant elsewhere, because shards are finalized at different times.
fn find_unannounced(shard: &View<'_>, user: UserId) -> Stepped<Option<Erased>> {
    if !shard.context.rules.has_privacy() {
        return Ok(None);
    }
    Ok(erasure::load_erased(shard, user)?
        .filter(|it| !it.is_closed && it.taken_after != it.erasure))
}

/// Tells every shard that a user of this one has a new account, once after each erasure.
pub(crate) fn announce_account(
    shard: &View<'_>,
    user: UserId,
    changes: &mut Changes,
) -> Stepped<()> {
    let Some(erased) = find_unannounced(shard, user)? else {
        return Ok(());
    };
    let name = NameTaken {
        user: user.0,
        erasure: erased.erasure,
    };
    record_account(shard, &name, changes)?;
    let others: Vec<_> = shard
        .all_shards()
        .filter(|it| *it != shard.context.shard)
        .collect();
    let mut outboxes = Outboxes::read(shard, others.iter().copied())?
        .after(changes)?
        .without_limit();
    for other in others {
        outboxes.push(
            shard.context.shard,
            other,
            Effect::NameTaken(name),
            None,
            changes,
        )?;
    }
    outboxes.finish(changes);
    Ok(())
}

/// Records a new account, unless it has been erased meanwhile.
pub(crate) fn record_account(
    shard: &View<'_>,
    name: &NameTaken,
    changes: &mut Changes,
) -> Stepped<()> {
    let user = UserId(name.user);
    if let Some(mut erased) =
        erasure::load_erased(shard, user)?.filter(|it| it.erasure == name.erasure)
    {
        (erased.is_vacant, erased.taken_after) = (false, name.erasure);
        changes.put(erased_key(user.key()), &erased);
    }
    Ok(())
}

/// Refuses the tokens of a name without an account that were issued before this time. Returns false if the
/// name was never erased.
pub(crate) fn revoke_tokens(
    shard: &View<'_>,
    user: UserId,
    unix_ms: u64,
    changes: &mut Changes,
) -> Stepped<bool> {
    let Some(mut erased) = erasure::load_erased(shard, user)? else {
        return Ok(false);
    };
    erased.tokens_not_before_ms = erased.tokens_not_before_ms.max(unix_ms);
    changes.put(erased_key(user.key()), &erased);
    Ok(true)
}
