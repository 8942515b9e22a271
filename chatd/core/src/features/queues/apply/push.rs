//! Stores the push subscriptions of devices, and queues the messages for users who have one.

use std::collections::{BTreeMap, BTreeSet};

use chat_proto::{
    event::Kind,
    ids::{DeviceId, InboxKey, MsgId, UserId},
};

use super::Queue;
use crate::access::{Actor, UseInbox, authorize, hook};
use crate::replication::store::Key;
use crate::rpc::service::Reply;
use crate::schema::command::queues::{Outcome, PushChange};
use crate::schema::rows::account::{PushFailure, push_failure_key};
use crate::schema::rows::keys::{self, Head, Profile, Values as _};
use crate::schema::rows::queue::{self, PUSH_QUEUE, PushTarget, QueuedEvent, subscriptions};
use crate::schema::rows::{erasure, family};
use crate::schema::settings::subscription::EventKind;
use crate::schema::view::{Stepped, View, user};
use crate::shard::changes::Changes;
use crate::shard::effects::NewEvent;

/// The push queue is long from this many unattempted events, which take about as long to send as each has to wait.
pub(crate) const LONG_QUEUE: u64 = 8_192;
/// A group is paced if it has this many members to notify in the shard.
pub(crate) const PACED_MEMBERS: usize = 16;
/// A paced group notifies its members of its first message in each such interval.
pub(crate) const PACED_INTERVAL_MS: u64 = 10_000;

fn key(user: UserId, device: u64) -> Key {
    queue::subscription_key(user, DeviceId(device))
}

/// Sets or removes a device's subscription.
pub(crate) fn change(shard: &View<'_>, change: &PushChange, changes: &mut Changes) -> Stepped<()> {
    let user = user(change.user)?;
    shard.owns(user.key())?;
    if shard.context.rules.push_tokens_have_owners() {
        authorize(shard, Actor::owner(user), UseInbox, user)?;
    }
    let is_known = shard.has(&keys::device(user.key(), DeviceId(change.device)))?;
    let new = change.subscription.clone().filter(|_| is_known);
    let remains = remove(shard, user.key(), |it| it.device == change.device, changes)?;
    set_flag(shard, user.key(), remains || new.is_some(), changes)?;
    if let Some(subscription) = new {
        let target = PushTarget {
            device: change.device,
            subscription,
            since_ms: shard.context.ts_ms,
        };
        changes.put(key(user, change.device), &target);
    }
    changes.reply(Reply::Done);
    Ok(())
}

/// Deletes some subscriptions of a user, and returns whether any remain.
pub(super) fn remove(
    shard: &View<'_>,
    inbox: InboxKey,
    is_removed: impl Fn(&PushTarget) -> bool,
    changes: &mut Changes,
) -> Stepped<bool> {
    let mut remains = false;
    for (key, row) in shard.range(&subscriptions(inbox))? {
        if is_removed(&keys::decode(&key, &row)?) {
            changes.delete(key);
        } else {
            remains = true;
        }
    }
    Ok(remains)
}

pub(super) fn set_flag(
    shard: &View<'_>,
    inbox: InboxKey,
    push: bool,
    changes: &mut Changes,
) -> Stepped<()> {
    let head: Head = shard.load(&keys::head(inbox))?.unwrap_or_default();
    if head.push != push {
        changes.put(keys::head(inbox), &Head { push, ..head });
    }
    Ok(())
}

/// Whether the command's message notifies only those whom it mentions. All apps share the queue, which one busy group
/// would otherwise fill.
fn is_paced(shard: &View<'_>, changes: &Changes) -> Stepped<bool> {
    if changes.pushed.len() < PACED_MEMBERS
        || !shard.context.rules.paces_notifications()
        || Queue::open(shard, PUSH_QUEUE)?.state.unattempted() < LONG_QUEUE
    {
        return Ok(false);
    }
    // All members but the sender have the group's previous message as an incoming one, unless it was their own.
    let mut events = changes.pushed.iter().map(|at| &changes.effects.events[*at]);
    let Some(NewEvent { user, header, .. }) = events.find(|it| it.user != it.header.sender) else {
        return Ok(false);
    };
    let interval = |id: MsgId| id.unix_ms() / PACED_INTERVAL_MS;
    // The command does not see its own postings.
    let previous = keys::newest_posting_up_to(
        user.key(),
        family::INCOMING,
        header.conversation,
        header.msg_id,
    );
    let previous = shard.range(&previous)?.pop();
    Ok(previous.is_some_and(|(key, _)| {
        interval(MsgId(key.number(8).cast_signed())) == interval(header.msg_id)
    }))
}

/// Queues the messages that the command has delivered to users with a subscription.
pub(crate) fn enqueue(shard: &View<'_>, mentions: &[u64], changes: &mut Changes) -> Stepped<()> {
    if is_paced(shard, changes)? {
        let events = &changes.effects.events;
        changes
            .pushed
            .retain(|at| mentions.contains(&events[*at].user.0));
    }
    let mut queue = None;
    for at in std::mem::take(&mut changes.pushed) {
        let new = &changes.effects.events[at];
        let header = &new.header;
        if header.kind != Kind::Message || header.is_operation() || header.sender == new.user {
            continue;
        }
        let event = QueuedEvent {
            kind: EventKind::PushNeeded.into(),
            msg_id: header.msg_id.0,
            sender: header.sender.0,
            sender_name: String::from_utf8_lossy(&header.sender_name).into_owned(),
            group: header.group().map_or(0, |group| group.0),
            recipient: new.user.0,
            inbox_seq: new.inbox_seq,
            ..QueuedEvent::default()
        };
        let open = match &mut queue {
            Some(open) => open,
            None => queue.insert(Queue::open(shard, PUSH_QUEUE)?),
        };
        open.push(event, None, changes)?;
    }
    if let Some(queue) = queue {
        queue.close(changes);
    }
    Ok(())
}

/// Stores the last result of each device, if it differs from the one before.
fn record_results(
    shard: &View<'_>,
    outcomes: &[(Outcome, QueuedEvent)],
    changes: &mut Changes,
) -> Stepped<()> {
    let results = outcomes.iter().flat_map(|(outcome, event)| {
        let results = outcome.results.iter();
        results.map(|it| ((event.recipient, it.device), &it.failure))
    });
    for ((user, device), reason) in BTreeMap::from_iter(results) {
        let (user, device, now_ms) = (UserId(user), DeviceId(device), shard.context.ts_ms);
        let key = push_failure_key(user, device);
        let new = match shard
            .load::<PushFailure>(&key)?
            .filter(|it| it.recovered_ms == 0)
        {
            Some(old) if reason.is_empty() => PushFailure {
                recovered_ms: now_ms,
                ..old
            },
            old if reason.is_empty() || old.as_ref().is_some_and(|it| it.reason == *reason) => {
                continue;
            }
            _ => PushFailure {
                reason: reason.clone(),
                since_ms: now_ms,
                recovered_ms: 0,
            },
        };
        if shard.has(&keys::device(user.key(), device))?
            && !crate::access::relations::is_closed(shard, user.key())?
        {
            changes.put(key, &new);
        }
    }
    Ok(())
}

/// Queues `push.needed` events, and deletes the subscriptions that their push service has ended.
pub(crate) fn settled(
    shard: &View<'_>,
    outcomes: &[(Outcome, QueuedEvent)],
    changes: &mut Changes,
) -> Stepped<()> {
    let mut needed: BTreeMap<u64, Vec<QueuedEvent>> = BTreeMap::new();
    for (outcome, event) in outcomes.iter().filter(|(it, _)| !it.native.is_empty()) {
        let user = UserId(event.recipient);
        let profile: Profile = shard.load(&keys::profile(user.key()))?.unwrap_or_default();
        let app = String::from_utf8_lossy(&profile.app);
        // A rewrite may have removed the names from the stored event on some replicas.
        if erasure::load_erased(shard, UserId(event.sender))?
            .unwrap_or_default()
            .hides(event.msg_id)
            || event.msg_id
                <= erasure::load_erased(shard, user)?
                    .unwrap_or_default()
                    .inbox_through
        {
            continue;
        }
        for queue in hook::find_subscribers(shard, &app, EventKind::PushNeeded)? {
            for device in &outcome.native {
                let target: Option<PushTarget> = shard.load(&key(user, *device))?;
                needed
                    .entry(queue)
                    .or_default()
                    .extend(target.map(|target| QueuedEvent {
                        recipient_name: String::from_utf8_lossy(&profile.name).into_owned(),
                        target: Some(target),
                        preview: outcome.preview.clone(),
                        ..event.clone()
                    }));
            }
        }
    }
    for (queue, events) in needed {
        let mut queue = Queue::of_subscriber(shard, queue)?;
        for event in events {
            queue.push(event, None, changes)?;
        }
        queue.close(changes);
    }
    record_results(shard, outcomes, changes)?;
    let users: BTreeSet<_> = outcomes.iter().map(|(_, event)| event.recipient).collect();
    for user in users {
        // A subscription that is newer than the message may have replaced the one that ended.
        let has_ended = |target: &PushTarget| {
            outcomes.iter().any(|(outcome, event)| {
                event.recipient == user
                    && outcome.gone.contains(&target.device)
                    && target.since_ms <= event.queued_ms
            })
        };
        let remains = remove(shard, UserId(user).key(), has_ended, changes)?;
        set_flag(shard, UserId(user).key(), remains, changes)?;
    }
    Ok(())
}
