//! Commits the operations that only the actor sees.

use chat_proto::{
    error::{Code, Refusal},
    event::Kind,
    ids::{ConversationId, GroupId, MsgId, UserId},
    limits::ID_AHEAD_MS,
};

use super::overlay::{check_action, load_overlay};
use super::{Committed, assign_id, copies};
use crate::access::no_such_message;
use crate::schema::command::operations::{Operation, OperationCopy};
use crate::schema::command::outbox::Effect;
use crate::schema::rows::channel::{Membership, membership_key};
use crate::schema::rows::group::load_join_id;
use crate::schema::rows::keys::Values as _;
use crate::schema::rows::log::{Log, Target};
use crate::schema::view::{Stepped, Stop, View};
use crate::shard::changes::Changes;
use crate::shard::conversation::received::find_in_inbox;
use crate::shard::outbox::Outboxes;

/// For this long after its commit, a message may still be on its way to its author's inbox.
const IN_TRANSIT_MS: u64 = 5_000;

pub(crate) fn hide(shard: &View<'_>, op: &Operation, changes: &mut Changes) -> Stepped<Committed> {
    let (actor, target) = (UserId(op.action.actor), MsgId(op.action.target));
    let conversation = ConversationId(op.conversation);
    if let Some(group) = conversation.group()
        && let Some(joined) = shard.load::<Membership>(&membership_key(actor, group))?
    {
        return hide_in_log(shard, op, group, joined.first_id(), changes);
    }
    let stored = find_in_inbox(shard, actor, conversation, target)?;
    if let Some(group) = conversation.group()
        && (stored.is_none() || !shard.context.rules.withdraws_earlier_copies())
        && target.0 < load_join_id(shard, actor.key(), conversation)?
    {
        return hide_in_log(shard, op, group, 0, changes);
    }
    let Some(header) = stored else {
        return missing(shard, target);
    };
    if header.kind == Kind::GroupChange {
        return no_such_message();
    }
    let committed = assign_id(shard, op, changes)?;
    let copy = OperationCopy::new(op, op.conversation, header.sender, committed.msg_id);
    copies::to_inbox(shard, actor, conversation, &copy, changes)?;
    // After a new join, the actor may read this message from the group's log.
    if let Some(group) = conversation
        .group()
        .filter(|_| shard.context.rules.has_permissions())
    {
        tell_home(shard, group, copy, changes)?;
    }
    Ok(committed)
}

/// Tells the actor's devices through the inbox, and the group's home through the outbox. Only the
/// home has the message, so any id that the member may read is accepted.
fn hide_in_log(
    shard: &View<'_>,
    op: &Operation,
    group: GroupId,
    first_id: i64,
    changes: &mut Changes,
) -> Stepped<Committed> {
    let is_future = MsgId(op.action.target).unix_ms() > shard.context.ts_ms + ID_AHEAD_MS;
    if op.action.target <= first_id || is_future {
        return no_such_message();
    }
    let committed = assign_id(shard, op, changes)?;
    let copy = OperationCopy::new(op, group.0, UserId(0), committed.msg_id);
    if copies::hide_unstored(shard, &copy, changes)? {
        tell_home(shard, group, copy, changes)?;
    }
    Ok(committed)
}

fn tell_home(
    shard: &View<'_>,
    group: GroupId,
    copy: OperationCopy,
    changes: &mut Changes,
) -> Stepped<()> {
    let home = shard.shard_of(group.key());
    let mut outboxes = Outboxes::read(shard, [home])?;
    outboxes.push(
        shard.context.shard,
        home,
        Effect::Operation(copy),
        None,
        changes,
    )?;
    outboxes.finish(changes);
    Ok(())
}

/// SENT can overtake the sent copy, so a client may know a recent message before its inbox does.
fn missing<T>(shard: &View<'_>, target: MsgId) -> Stepped<T> {
    if target.unix_ms().abs_diff(shard.context.ts_ms) > IN_TRANSIT_MS {
        return no_such_message();
    }
    Err(Stop::Refused(Refusal {
        retry_after_ms: Some(200),
        ..Refusal::new(
            Code::Unavailable,
            "the message has not reached your inbox yet: try again",
        )
    }))
}

/// Pins or unpins a direct message of which only the actor's copy is left.
pub(crate) fn pin(shard: &View<'_>, op: &Operation, changes: &mut Changes) -> Stepped<Committed> {
    let (actor, msg_id) = (UserId(op.action.actor), MsgId(op.action.target));
    let conversation = ConversationId(op.conversation);
    let Some(header) = find_in_inbox(shard, actor, conversation, msg_id)? else {
        return no_such_message();
    };
    let target = Target::new(Log::Inbox(actor.key()), conversation, msg_id);
    let overlay = load_overlay(shard, &target)?.unwrap_or_default();
    check_action(&overlay, &op.action)?;
    let committed = assign_id(shard, op, changes)?;
    let copy = OperationCopy::new(op, op.conversation, header.sender, committed.msg_id);
    copies::to_inbox(shard, actor, conversation, &copy, changes)?;
    Ok(committed)
}
