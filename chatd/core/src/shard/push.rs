//! Stores the push subscriptions of devices, and decides which devices are notified of a message.
//!
//! A message for a user with a subscription enters the push queue. Five seconds later, the devices that
//! have not acknowledged it are its targets. Presence is not used, because a suspended phone still looks
//! connected.

use std::collections::{BTreeMap, BTreeSet};

use chat_wire::{
    event::Kind,
    frame::{self, content},
    ids::{ConversationId, DeviceId, UserId},
};

use super::{
    account::data::is_muted,
    block,
    changes::Changes,
    effects::Answer,
    erasure, inbox,
    keys::{self, Device, Head, Mark, Profile},
    overlay,
    queue::{self, Queue},
    view::{Stepped, View, user},
};
use crate::{
    command::{EventKind, Outcome, PushChange},
    service::{Item, PUSH_QUEUE, PushTarget, QueuedEvent, Reply},
    store::{Key, Range, ReadRows, Unreadable},
};

/// Above the highest limit on a user's devices.
const MAX_SUBSCRIPTIONS: usize = 128;
/// How much of a text a notification carries.
const PREVIEW_BYTES: usize = 256;

fn key(user: UserId, device: u64) -> Key {
    keys::push(user, DeviceId(device))
}

fn all(user: UserId) -> Range {
    keys::all(user.key(), keys::PUSH, &[], MAX_SUBSCRIPTIONS)
}

/// Sets or removes a device's subscription.
pub(super) fn change(shard: &View<'_>, change: &PushChange, changes: &mut Changes) -> Stepped<()> {
    let user = user(change.user)?;
    shard.owns(user.key())?;
    let is_known = shard.has(&keys::device(user.key(), DeviceId(change.device)))?;
    let new = change.subscription.clone().filter(|_| is_known);
    let remains = remove(shard, user, |it| it.device == change.device, changes)?;
    set_flag(shard, user, remains || new.is_some(), changes)?;
    if let Some(subscription) = new {
        let target = PushTarget {
            device: change.device,
            subscription,
            since_ms: shard.context.ts_ms,
        };
        changes.put(key(user, change.device), &target);
    }
    changes.answer(Answer::Service(Reply::Done));
    Ok(())
}

/// Deletes some subscriptions of a user, and returns whether any remain.
fn remove(
    shard: &View<'_>,
    user: UserId,
    is_removed: impl Fn(&PushTarget) -> bool,
    changes: &mut Changes,
) -> Stepped<bool> {
    let mut remains = false;
    for (key, row) in shard.range(&all(user))? {
        if is_removed(&keys::decode(&key, &row)?) {
            changes.delete(key);
        } else {
            remains = true;
        }
    }
    Ok(remains)
}

fn set_flag(shard: &View<'_>, user: UserId, push: bool, changes: &mut Changes) -> Stepped<()> {
    let head: Head = shard.read(&keys::head(user.key()))?.unwrap_or_default();
    if head.push != push {
        changes.put(keys::head(user.key()), &Head { push, ..head });
    }
    Ok(())
}

/// Queues the messages that the command has delivered to users with a subscription.
pub(super) fn enqueue(shard: &View<'_>, changes: &mut Changes) -> Stepped<()> {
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

/// Queues `push.needed` events, and deletes the subscriptions that their push service has ended.
pub(super) fn settled(
    shard: &View<'_>,
    outcomes: &[(&Outcome, QueuedEvent)],
    changes: &mut Changes,
) -> Stepped<()> {
    let mut needed: BTreeMap<u64, Vec<QueuedEvent>> = BTreeMap::new();
    for (outcome, event) in outcomes.iter().filter(|(it, _)| !it.native.is_empty()) {
        let user = UserId(event.recipient);
        let profile: Profile = shard.read(&keys::profile(user.key()))?.unwrap_or_default();
        let app = String::from_utf8_lossy(&profile.app);
        // A rewrite may have removed the names from the stored event on some replicas.
        if erasure::erased_seen_by(shard, UserId(event.sender))?.hides(event.msg_id)
            || event.msg_id <= erasure::erased_seen_by(shard, user)?.inbox_through
        {
            continue;
        }
        for queue in queue::subscribers(shard, &app, EventKind::PushNeeded) {
            for device in &outcome.native {
                let target: Option<PushTarget> = shard.read(&key(user, *device))?;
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
        let mut queue = Queue::open(shard, queue)?;
        for event in events {
            queue.push(event, None, changes)?;
        }
        queue.close(changes);
    }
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
        let remains = remove(shard, UserId(user), has_ended, changes)?;
        set_flag(shard, UserId(user), remains, changes)?;
    }
    Ok(())
}

/// Adds the targets and the preview to an item of the push queue.
pub(crate) fn resolve(store: &impl ReadRows, item: &mut Item) -> Result<(), Unreadable> {
    let (user, seq) = (UserId(item.event.recipient), item.event.inbox_seq);
    let owner: Profile = keys::load(store, &keys::profile(user.key()))?.unwrap_or_default();
    let mut targets = Vec::new();
    for (key, row) in store.range(&all(user))? {
        let target: PushTarget = keys::decode(&key, &row)?;
        let device =
            keys::load::<Device>(store, &keys::device(user.key(), DeviceId(target.device)))?;
        let is_behind = device.is_some_and(|device| seq == 0 || device.cursor < seq);
        // Revoking a user's tokens signs all devices out, so they must subscribe again.
        if is_behind && target.since_ms >= owner.tokens_not_before_ms {
            targets.push(target);
        }
    }
    if !targets.is_empty()
        && !erasure::is_closed(store, user)?
        && let Some(preview) = shown(store, &item.event)?
    {
        (item.targets, item.event.preview) = (targets, preview);
    }
    Ok(())
}

/// The preview, or `None` if the message is silent, muted, deleted or from a blocked user.
fn shown(store: &impl ReadRows, event: &QueuedEvent) -> Result<Option<String>, Unreadable> {
    let (user, sender) = (UserId(event.recipient), UserId(event.sender));
    let conversation = ConversationId(if event.group == 0 {
        event.sender
    } else {
        event.group
    });
    if is_muted(store, user, conversation)? || block::has_blocked(store, user, sender)? {
        return Ok(None);
    }
    if event.inbox_seq == 0 {
        // Nobody acknowledges a channel's messages, so the user's read mark decides. There is no
        // preview, because only the channel's home knows whether the text is still current.
        let mark = keys::load::<Mark>(store, &keys::mark(user.key(), conversation, user))?;
        return Ok(mark
            .is_none_or(|mark| mark.seen < event.msg_id)
            .then(String::new));
    }
    let key = keys::event(user.key(), event.inbox_seq);
    let Some(row) = store.get(&key)? else {
        return Ok(None);
    };
    let shown = overlay::show(
        store,
        overlay::Log::Inbox(user.key()),
        user,
        inbox::read::event(&key, &row)?,
    )?;
    let frame = shown
        .event
        .to_frame()
        .map_err(|error| Unreadable(error.to_string()))?;
    Ok(match frame.what {
        Some(frame::event::What::Message(message))
            if !(message.silent || frame.deleted || shown.hidden) =>
        {
            Some(preview(message.content))
        }
        _ => None,
    })
}

/// The start of a text, or nothing for other content.
fn preview(content: Option<frame::Content>) -> String {
    match content.and_then(|content| content.kind) {
        Some(content::Kind::Text(text)) => {
            text[..text.floor_char_boundary(PREVIEW_BYTES)].to_owned()
        }
        _ => String::new(),
    }
}
