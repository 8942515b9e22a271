//! Applies a SEND to a group. The message is appended to the group's log and answered with SENT, and one
//! outbox entry goes to each shard that has members.

use bytes::Bytes;
use chat_proto::{
    event::{Header, Kind},
    ids::{GroupId, MsgId, ShardId, UserId},
};

use crate::access::{Actor, Home, Post, authorize, relations};
use crate::base::plant::is_planted;
use crate::features::groups::apply;
use crate::features::messages::apply::{build_answer, check_new_message, parse_sender};
use crate::features::permissions;
use crate::schema::command::groups::GroupMessage;
use crate::schema::command::messages::Send;
use crate::schema::command::outbox::Effect;
use crate::schema::rows::group::{self, Group, GroupHead};
use crate::schema::rows::keys::Values as _;
use crate::schema::rows::log::Target;
use crate::schema::view::{Stepped, View};
use crate::shard::changes::Changes;
use crate::shard::conversation::channel_index;
use crate::shard::dedup::{self, Attempt};
use crate::shard::effects::Answer;
use crate::shard::fact::{Change, Fact, Outcome};
use crate::shard::outbox::Outboxes;

pub(crate) fn send(
    shard: &View<'_>,
    send: &Send,
    group: GroupId,
    changes: &mut Changes,
) -> Stepped<()> {
    let (sender, id) = parse_sender(shard, send)?;
    let home = group.key();
    shard.owns(home)?;
    let target = Home::load(shard, group)?;
    let attempt = Attempt {
        home,
        sender,
        id,
        digest: send.digest,
        previous: dedup::previous(&send.previous)?,
        dedup_before_ms: target.dedup_before_ms(),
    };
    let forgets = is_planted!(RightsBeforeDedup) && !relations::is_member(shard, group, sender)?;
    if let Some(first) = attempt.first_answer(shard)?.filter(|_| !forgets) {
        changes.repeat_answer(
            id,
            Answer::Sent(build_answer(send, &first, first.seq, true)),
        );
        return Ok(());
    }
    check_new_message(shard, send)?;
    let action = Post {
        epoch: send.epoch,
        by_server: send.by_server,
        now_ms: shard.context.ts_ms,
    };
    let (permit, access) = authorize(shard, Actor::new(sender, &send.app), action, target)?;

    if !send.by_server {
        permissions::apply::pace(shard, &access, changes)?;
    }
    let mut row = access.row;
    attempt.check_predecessor(shard)?;
    let mut head: GroupHead = shard.load(&group::head_key(group))?.unwrap_or_default();
    let mut outboxes = open(shard, &mut row, &mut head, changes)?;
    let msg_id = apply::next(shard, &mut head, Some(sender), send.after, changes)?;
    let message = GroupMessage {
        group: group.0,
        group_seq: head.seq,
        msg_id: msg_id.0,
        sender: sender.0,
        sender_name: send.sender_name.clone(),
    };
    append(shard, &row, &head, &message, &mut outboxes, changes)?;
    outboxes.finish(changes);
    let answered = attempt.record(shard, head.seq, msg_id, None, changes)?;
    changes.answer(
        permit,
        Answer::Sent(build_answer(send, &answered, head.seq, false)),
    );
    Ok(())
}

/// The shards that get a copy of each message. The members of a channel read its log instead.
fn destinations(row: &Group) -> impl Iterator<Item = ShardId> {
    group::shards(row).filter(|_| !row.channel)
}

/// Opens the outboxes for a message, and sends the members first if this generation has not.
pub(crate) fn open(
    shard: &View<'_>,
    row: &mut Group,
    head: &mut GroupHead,
    changes: &mut Changes,
) -> Stepped<Outboxes> {
    apply::shards::follow_map(shard, row, changes)?;
    let mut outboxes = Outboxes::read(shard, destinations(row))?;
    apply::reconcile::once_per_generation(shard, row, head, &mut outboxes, changes)?;
    Ok(outboxes)
}

/// Writes the command's body as the message that `head` now names, and copies it to the members' shards.
pub(crate) fn append(
    shard: &View<'_>,
    row: &Group,
    head: &GroupHead,
    message: &GroupMessage,
    outboxes: &mut Outboxes,
    changes: &mut Changes,
) -> Stepped<()> {
    let (group, msg_id, sender) = (
        GroupId(row.group),
        MsgId(head.msg_id),
        UserId(message.sender),
    );
    let body = shard.body(group.0, msg_id);
    let header = Header {
        kind: Kind::Message,
        flags: 0,
        msg_id,
        conversation: group.into(),
        sender,
        group_seq: head.seq,
        sender_name: Bytes::copy_from_slice(message.sender_name.as_bytes()),
    };
    changes.put_bytes(group::log_key(group, head.seq), header.encode(), Some(body));
    changes.put(group::head_key(group), head);
    changes.record(Fact {
        change: Change::Posted { seq: head.seq },
        message: Target::in_group(group, msg_id),
        actor: sender,
        outcome: if row.channel {
            Outcome::Announced
        } else {
            Outcome::Logged
        },
    });
    changes.effects.reach.members = row.members;
    if row.channel {
        // The sender pays for the announcement to each shard, and members pay for their own reads.
        changes.effects.reach.members = u32::try_from(row.shards.len() / 2).unwrap_or(u32::MAX);
        channel_index::index_entry(
            group,
            head,
            &channel_index::lists_of_message(sender),
            changes,
        );
    }
    for destination in destinations(row) {
        let effect = Effect::GroupMessage(message.clone());
        outboxes.push(
            shard.context.shard,
            destination,
            effect,
            Some(body),
            changes,
        )?;
    }
    Ok(())
}
