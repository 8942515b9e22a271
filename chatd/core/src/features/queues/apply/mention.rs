//! Carries the mentions in a channel's message to the push queues of the members whom it names. A
//! channel writes to no inbox, so its other messages cause no notification.

use std::collections::{BTreeMap, BTreeSet};

use chat_proto::ids::{GroupId, ShardId, UserId};

use super::Queue;
use crate::access::relations;
use crate::schema::command::messages::Send;
use crate::schema::command::outbox::Effect;
use crate::schema::command::queues::Mention;
use crate::schema::rows::keys::{self, Head, Values as _};
use crate::schema::rows::queue::{PUSH_QUEUE, QueuedEvent};
use crate::schema::settings::subscription::EventKind;
use crate::schema::view::{Stepped, View};
use crate::shard::changes::Changes;
use crate::shard::fact::{Outcome, References};

/// The most users in one outbox entry, whose value must stay below 4 KiB.
const MAX_USERS: usize = 256;

/// The outbox entries for the shards of the mentioned members, if the SEND was just appended to a channel.
pub(crate) fn entries(
    shard: &View<'_>,
    send: &Send,
    references: &References,
    changes: &Changes,
) -> Stepped<Vec<(ShardId, Effect)>> {
    let posted = changes
        .facts
        .first()
        .filter(|it| it.outcome == Outcome::Announced);
    let Some(msg_id) = posted
        .map(|it| it.message.msg_id.0)
        .filter(|_| !references.silent && !references.mentions.is_empty())
    else {
        return Ok(Vec::new());
    };
    let mut by_shard: BTreeMap<_, Vec<u64>> = BTreeMap::new();
    for user in references
        .mentions
        .iter()
        .copied()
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
        msg_id,
        sender: send.sender,
        sender_name: send.sender_name.clone(),
        thread: references.thread * i64::from(shard.context.rules.copies_thread_marks()),
    };
    let mut entries = Vec::new();
    for (destination, users) in &by_shard {
        for users in users.chunks(MAX_USERS).map(<[u64]>::to_vec) {
            let effect = Effect::Mention(Mention {
                users,
                ..mention.clone()
            });
            entries.push((*destination, effect));
        }
    }
    Ok(entries)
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
            thread: mention.thread,
            recipient,
            ..QueuedEvent::default()
        };
        queue.push(event, None, changes)?;
    }
    queue.close(changes);
    Ok(())
}
