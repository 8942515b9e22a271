//! Carries the mentions in a channel's message to the push queues of the members whom it names. A
//! channel writes to no inbox, so its other messages cause no notification.

use std::collections::{BTreeMap, BTreeSet};

use chat_proto::{
    body, frame,
    ids::{GroupId, UserId},
};
use prost::Message as _;

use super::Queue;
use crate::{
    access::relations,
    command::outbox::Effect,
    features::{
        messages::command::Send,
        queues::{
            command::{EventKind, Mention},
            rows::{PUSH_QUEUE, QueuedEvent},
        },
    },
    shard::{
        changes::Changes,
        effects::{Answer, Notice},
        keys::{self, Head, Values as _},
        outbox::Outboxes,
        view::{Stepped, View},
    },
};

/// The most users in one outbox entry, whose value must stay below 4 KiB.
const MAX_USERS: usize = 256;

/// Tells the shards of the mentioned members, if the SEND was just appended to a channel.
pub(crate) fn send(shard: &View<'_>, send: &Send, changes: &mut Changes) -> Stepped<()> {
    let is_in_channel = changes
        .effects
        .notices
        .iter()
        .any(|it| matches!(it, Notice::Channel(..)));
    let (true, Some(Answer::Sent(sent))) = (is_in_channel, &changes.effects.answer) else {
        return Ok(());
    };
    let opened = body::open(shard.context.body).ok();
    let message = opened.and_then(|body| frame::Message::decode(body.content).ok());
    let Some(message) = message.filter(|it| !it.silent && !it.mentions.is_empty()) else {
        return Ok(());
    };
    let mut by_shard: BTreeMap<_, Vec<u64>> = BTreeMap::new();
    for user in message
        .mentions
        .into_iter()
        .map(UserId)
        .collect::<BTreeSet<_>>()
    {
        if user.0 != send.sender && relations::is_member(shard, GroupId(send.to), user)? {
            by_shard
                .entry(shard.shard_of(user.key()))
                .or_default()
                .push(user.0);
        }
    }
    let mention = Mention {
        users: Vec::new(),
        group: send.to,
        msg_id: sent.msg_id,
        sender: send.sender,
        sender_name: send.sender_name.clone(),
    };
    let mut outboxes = Outboxes::read(shard, by_shard.keys().copied())?;
    for (destination, users) in &by_shard {
        for users in users.chunks(MAX_USERS).map(<[u64]>::to_vec) {
            let effect = Effect::Mention(Mention {
                users,
                ..mention.clone()
            });
            outboxes.push(shard.context.shard, *destination, effect, None, changes)?;
        }
    }
    outboxes.finish(changes);
    Ok(())
}

/// Queues a notification for each mentioned user who has a subscription.
pub(crate) fn arrive(shard: &View<'_>, mention: &Mention, changes: &mut Changes) -> Stepped<()> {
    let mut subscribed = Vec::new();
    for user in &mention.users {
        let head: Option<Head> = shard.load(&keys::head(UserId(*user).key()))?;
        subscribed.extend(head.filter(|head| head.push).map(|_| *user));
    }
    if subscribed.is_empty() {
        return Ok(());
    }
    let mut queue = Queue::open(shard, PUSH_QUEUE)?;
    for recipient in subscribed {
        let event = QueuedEvent {
            kind: EventKind::PushNeeded.into(),
            msg_id: mention.msg_id,
            sender: mention.sender,
            sender_name: mention.sender_name.clone(),
            group: mention.group,
            recipient,
            ..QueuedEvent::default()
        };
        queue.push(event, None, changes)?;
    }
    queue.close(changes);
    Ok(())
}
