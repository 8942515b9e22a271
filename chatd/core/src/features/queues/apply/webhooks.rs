//! Derives the webhook event of a command that has committed, and queues it for each subscriber.
//!
//! The event is queued where the command commits: at the receiver's shard for a direct message, and at
//! the group's home otherwise. A repeated command has no event, nor has an import, or an MLS commit that
//! changes no member.

use chat_proto::ids::{ConversationId, MsgId, UserId};

use super::Queue;
use crate::access::hook;
use crate::schema::command::Command;
use crate::schema::rows::keys::{self, Profile, Values as _};
use crate::schema::rows::queue::QueuedEvent;
use crate::schema::settings::subscription::EventKind;
use crate::schema::view::{Stepped, View};
use crate::shard::changes::Changes;
use crate::shard::conversation::inbox;
use crate::shard::effects::Answer;
use crate::shard::fact::{Change, Outcome};

/// Whether the cluster has any webhook. Without one, a command does nothing for them.
pub(crate) fn exist(shard: &View<'_>) -> bool {
    shard
        .settings()
        .is_some_and(|it| !it.webhooks.is_empty() || it.policy_events != 0)
}

/// Queues the event of a SEND, an operation or a group change, after the command has been applied.
pub(crate) fn queue_command(
    shard: &View<'_>,
    command: &Command,
    changes: &mut Changes,
) -> Stepped<()> {
    let fact = changes.facts.first().copied();
    let is_withheld =
        fact.is_some_and(|it| matches!(it.outcome, Outcome::Blocked | Outcome::Withheld));
    let (app, to, event) = match (command, &changes.effects.answer) {
        (Command::GroupOp(op), _) if op.imported_id != 0 => return Ok(()),
        (Command::Operation(op), _) if op.is_imported => return Ok(()),
        (Command::Send(send), Some(Answer::Sent(sent))) if !sent.duplicate => {
            let event = QueuedEvent {
                kind: EventKind::MessageCreated.into(),
                msg_id: sent.msg_id,
                sender: send.sender,
                sender_name: send.sender_name.clone(),
                group_seq: sent.seq,
                recipient_name: send.to_name.clone().unwrap_or_default(),
                blocked: is_withheld,
                ..QueuedEvent::default()
            };
            (&send.app, send.to, event)
        }
        (Command::GroupOp(op), Some(Answer::Group(state)))
            if !state.duplicate
                && state.msg_id != 0
                && (op.change != 0 || op.permissions.is_some()) =>
        {
            let event = QueuedEvent {
                kind: EventKind::GroupChanged.into(),
                msg_id: state.msg_id,
                sender: op.actor,
                sender_name: op.actor_name.clone(),
                group_seq: state.group_seq,
                ..QueuedEvent::default()
            };
            (&op.app, op.group, event)
        }
        (Command::Operation(op), Some(Answer::Sent(sent))) => {
            let kind = match fact.map(|it| it.change) {
                Some(Change::Edited { .. }) => EventKind::MessageEdited,
                Some(Change::Deleted) => EventKind::MessageDeleted,
                Some(Change::Reacted) => EventKind::MessageReacted,
                _ => return Ok(()),
            };
            let event = QueuedEvent {
                kind: kind.into(),
                msg_id: sent.msg_id,
                sender: op.action.actor,
                sender_name: op.action.actor_name.clone(),
                blocked: kind == EventKind::MessageEdited
                    && shard.context.rules.has_privacy()
                    && is_withheld,
                ..QueuedEvent::default()
            };
            (&op.app, op.conversation, event)
        }
        _ => return Ok(()),
    };
    emit(shard, app, ConversationId(to), event, changes)
}

/// Queues an event that has no body.
pub(crate) fn queue(
    shard: &View<'_>,
    app: &str,
    event: &QueuedEvent,
    changes: &mut Changes,
) -> Stepped<()> {
    for queue in hook::find_subscribers(shard, app, event.kind())? {
        let mut queue = Queue::of_subscriber(shard, queue)?;
        queue.push(event.clone(), None, changes)?;
        queue.close(changes);
    }
    Ok(())
}

/// Queues an event with the command's body. `to` is the receiver or the group.
fn emit(
    shard: &View<'_>,
    app: &str,
    to: ConversationId,
    mut event: QueuedEvent,
    changes: &mut Changes,
) -> Stepped<()> {
    let queues = hook::find_subscribers(shard, app, event.kind())?;
    if queues.is_empty() {
        return Ok(());
    }
    let mut body_group = to.0;
    if let Some(recipient) = to.user() {
        event.recipient = recipient.0;
        body_group = inbox::pair_key(UserId(event.sender), recipient);
        if event.recipient_name.is_empty() {
            let profile: Profile = shard
                .load(&keys::profile(recipient.key()))?
                .unwrap_or_default();
            event.recipient_name = String::from_utf8_lossy(&profile.name).into_owned();
        }
    } else {
        event.group = to.0;
    }
    let body = shard.body(body_group, MsgId(event.msg_id));
    for queue in queues {
        let mut queue = Queue::of_subscriber(shard, queue)?;
        queue.push(event.clone(), Some(body), changes)?;
        queue.close(changes);
    }
    Ok(())
}
