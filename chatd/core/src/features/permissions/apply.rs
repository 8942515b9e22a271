//! Stores an app's policy in every shard, changes a group's permissions, and keeps the times of slow mode.

use chat_proto::{
    error::{Code, Refusal},
    frame::{Allowed, GroupPermissions},
    ids::UserId,
};

use crate::access::GroupAccess;
use crate::base::rules::Rules;
use crate::rpc::service::Reply;
use crate::schema::command::outbox::Effect;
use crate::schema::command::permissions::{PolicyChange, home_of};
use crate::schema::rows::group::Group;
use crate::schema::rows::keys::{self, Values as _};
use crate::schema::rows::permissions;
use crate::schema::rows::policy::AppLimits;
use crate::schema::rows::policy::{
    self, LastPost, Policy, Right, last_post_key, policy_key, restricted_bit,
};
use crate::schema::rows::{family, queue::QueueState};
use crate::schema::view::{Stepped, View, refuse};
use crate::shard::changes::Changes;
use crate::shard::effects::Notice;
use crate::shard::outbox::Outboxes;

/// Applies a PolicyChange command, and sends the result to all other shards.
pub(crate) fn change(
    shard: &View<'_>,
    change: &PolicyChange,
    changes: &mut Changes,
) -> Stepped<()> {
    shard.owns(home_of(change.app))?;
    let old = policy::load_policy(shard, change.app)?;
    let kept = old.limits.clone().unwrap_or_default();
    let limits = change.limits.clone().map(|new| AppLimits {
        sends_per_second: new.sends_per_second.or(kept.sends_per_second),
        suspended: new.suspended.or(kept.suspended),
        ..new
    });
    let (denied, explicit) = change_rights(shard, &old, change);
    let webhooks = [old.webhooks, change.webhooks.clone()]
        .into_iter()
        .flatten();
    let policy = Policy {
        limits: limits.or(old.limits),
        webhooks: webhooks.max_by_key(|it| it.revision),
        denied,
        explicit,
        // The clock keeps a change newer than one that this shard has lost and other shards kept.
        version: (old.version + 1).max(shard.context.ts_ms),
        ..old
    };
    store(shard, &policy, changes)?;
    let others: Vec<_> = shard
        .all_shards()
        .filter(|it| *it != shard.context.shard)
        .collect();
    let mut outboxes = Outboxes::read(shard, others.iter().copied())?;
    for other in others {
        outboxes.push(
            shard.context.shard,
            other,
            Effect::Policy(policy.clone()),
            None,
            changes,
        )?;
    }
    outboxes.finish(changes);
    changes.reply(Reply::Policy(policy));
    Ok(())
}

/// The policy's `denied` and `explicit` after a change. A user who may not start a conversation of one kind must not
/// reach strangers through the next.
fn change_rights(shard: &View<'_>, old: &Policy, change: &PolicyChange) -> (u32, Option<u32>) {
    if change.explicit.is_some() {
        return (change.deny, change.explicit);
    }
    let (mut denied, mut changed) = (
        old.denied & !change.allow | change.deny,
        change.allow | change.deny,
    );
    if changed == 0 || !shard.context.rules.derives_unset_rights() {
        return (denied, old.explicit);
    }
    let [direct, groups, channels] = [
        Right::StartDirect,
        Right::CreateGroups,
        Right::CreateChannels,
    ]
    .map(Right::bit);
    // Below feature level 7, only the backend can have denied a right.
    let explicit = (old.explicit.unwrap_or(old.denied) | changed) & (groups | channels);
    for (source, derived) in [(direct, groups), (groups, channels)] {
        if changed & source != 0 && explicit & derived == 0 {
            denied = if denied & source == 0 {
                denied & !derived
            } else {
                denied | derived
            };
            changed |= derived;
        }
    }
    (denied, Some(explicit))
}

/// Stores this shard's copy of a policy, unless it has a newer one.
pub(crate) fn store(shard: &View<'_>, policy: &Policy, changes: &mut Changes) -> Stepped<()> {
    let old = policy::load_policy(shard, policy.app)?;
    if policy.version <= old.version {
        return Ok(());
    }
    changes.put(policy_key(policy.app), policy);
    for ended in old.subscriptions() {
        let key = keys::of_shard(family::QUEUE, &[ended.queue]);
        if policy
            .subscriptions()
            .iter()
            .all(|it| it.queue != ended.queue)
            && let Some(state) = shard.load::<QueueState>(&key)?
        {
            // That leaves the queue orphaned.
            changes.put(
                key,
                &QueueState {
                    is_in_policy: false,
                    ..state
                },
            );
        }
    }
    let is_restricted = !policy.allows(Right::StartDirect);
    let is_followed = policy.limits.is_some() || policy.webhooks.is_some();
    if (is_restricted || is_followed)
        && let Some(mut settings) = shard.settings().cloned()
    {
        if is_restricted {
            settings.restricted_apps |= restricted_bit(policy.app);
        }
        settings.policy_changes += u64::from(is_followed);
        for subscription in policy.subscriptions() {
            settings.policy_events |= subscription.events;
        }
        changes.put(keys::settings(), &settings);
        changes.notice(Notice::Settings(settings));
    }
    Ok(())
}

/// Changes the permissions in a group's row.
pub(crate) fn configure(
    rules: Rules,
    row: &mut Group,
    change: GroupPermissions,
    by_server: bool,
) -> Stepped<()> {
    if change.manage() == Allowed::Backend && !by_server {
        let own = "only the app's backend can take the management of a group from its owners";
        return refuse(Code::NotAllowed, own);
    }
    if row.is_encrypted() && (change.open() || change.earlier_history()) {
        return refuse(
            Code::Unsupported,
            "an encrypted group cannot be open or share earlier messages, because only its members have the keys",
        );
    }
    if rules.protects_reserved_permissions() {
        reserve(row, &change, by_server)?;
    }
    row.permissions = permissions::apply_change(row.permissions(), change);
    Ok(())
}

/// Records which permissions the backend has reserved for itself, and refuses a user's change of them.
fn reserve(row: &mut Group, change: &GroupPermissions, by_server: bool) -> Stepped<()> {
    for (at, allowed) in permissions::roles(change).into_iter().enumerate() {
        let (bit, is_backend) = (1 << at, allowed == i32::from(Allowed::Backend));
        if by_server && is_backend {
            row.reserved |= bit;
        } else if allowed != 0 && !is_backend && row.reserved & bit != 0 {
            if !by_server {
                let own =
                    "the app's backend has reserved this permission, and only it may change that";
                return refuse(Code::NotAllowed, own);
            }
            row.reserved &= !bit;
        }
    }
    Ok(())
}

/// Refuses a message that comes too early in slow mode, and otherwise records its time.
pub(crate) fn pace(shard: &View<'_>, access: &GroupAccess, changes: &mut Changes) -> Stepped<()> {
    let seconds = access.row.permissions().slow_mode_seconds();
    if seconds == 0 || access.member.role >= i32::from(Allowed::Admins) {
        return Ok(());
    }
    let (key, unix_ms) = (
        last_post_key(access.id, UserId(access.member.user)),
        shard.context.ts_ms,
    );
    let (last, pause_ms) = (shard.load::<LastPost>(&key)?, u64::from(seconds) * 1000);
    let last =
        last.filter(|it| it.unix_ms >= access.row.created_ms || access.row.deleted_through == 0);
    // A time that is further ahead than the pause was written by a clock that was ahead.
    if let Some(last) = last.filter(|it| it.unix_ms.abs_diff(unix_ms) < pause_ms) {
        let wait_ms = last.unix_ms + pause_ms - unix_ms;
        let early = format!(
            "this group takes one message every {seconds} s from each member: send it again in {} s",
            wait_ms.div_ceil(1000)
        );
        return Err(Refusal {
            retry_after_ms: u32::try_from(wait_ms).ok(),
            ..Refusal::new(Code::SlowMode, early)
        }
        .into());
    }
    changes.put(key, &LastPost { unix_ms });
    Ok(())
}
