//! Commits an operation on a group's message at the group's home. One outbox entry goes to each shard
//! that has members. The operation takes no `group_seq`, because it does not reach members who lack its
//! target, and they would see a gap. In a channel it is an entry of the log instead.

use chat_proto::{
    event::Header,
    ids::{GroupId, MsgId, UserId},
    limits::ID_AHEAD_MS,
};

use super::overlay::{check_action, fold_action, load_overlay, record_edit};
use super::{Committed, assign_id, copies, former, may_have_expired};
use crate::access::{
    ChangeMessage, GroupAccess, Home, Operate, Permit, authorize, no_such_message,
};
use crate::features::groups::apply::{reconcile, shards};
use crate::features::{groups, media, permissions};
use crate::schema::command::operations::{Operation, OperationCopy};
use crate::schema::command::outbox::Effect;
use crate::schema::rows::action::Verb;
use crate::schema::rows::group::{self, Group, GroupHead};
use crate::schema::rows::keys::Values as _;
use crate::schema::rows::log::{Log, Target};
use crate::schema::view::{Stepped, View};
use crate::shard::changes::Changes;
use crate::shard::conversation::departures::Former;
use crate::shard::conversation::received::{self, has_had, search_log};
use crate::shard::conversation::{channel_index, departures, hidings};
use crate::shard::fact::{Fact, Outcome};
use crate::shard::outbox::Outboxes;
use crate::shard::purge;

pub(crate) fn commit(
    shard: &View<'_>,
    op: &Operation,
    group: GroupId,
    changes: &mut Changes,
) -> Stepped<(Permit, Committed)> {
    let (actor, verb) = (super::actor_of(op), op.action.verb());
    let has_privacy = shard.context.rules.has_privacy();
    let operate = Operate {
        verb,
        is_text: op.is_text,
        rules: shard.context.rules,
        now_ms: shard.context.ts_ms,
    };
    let (_, mut access) = authorize(shard, actor, operate, Home::load(shard, group)?)?;
    shards::follow_map(shard, &mut access.row, changes)?;
    if op.is_text {
        permissions::apply::pace(shard, &access, changes)?;
    }
    let row = &access.row;
    let head = shard
        .load::<GroupHead>(&group::head_key(group))?
        .unwrap_or_default();
    let msg_id = MsgId(op.action.target);
    let mut action = ChangeMessage {
        verb,
        group: Some(&access),
        msg_id,
        was_received: true,
        has_privacy,
    };
    let first_seq = if verb == Verb::Delete && has_privacy {
        1
    } else {
        access.first_seq()
    };
    let Some(message) = search_log(shard, row, first_seq, head.seq, msg_id)? else {
        check_expired(shard, op, &access)?;
        let (permit, ()) = authorize(shard, actor, action, actor.user)?;
        let commit = if verb == Verb::Delete {
            delete_expired
        } else {
            pin_expired
        };
        return Ok((permit, commit(shard, op, &access, changes)?));
    };
    let author = message.sender;
    if has_privacy && author != actor.user {
        access.check_member()?;
        action.was_received = has_had(shard, &access, actor.user, &message)?;
    }
    let (permit, ()) = authorize(shard, actor, action, author)?;
    let target = Target::new(Log::Group(group), group.into(), msg_id);
    let stored = load_overlay(shard, &target)?;
    let mut overlay = stored.clone().unwrap_or_default();
    check_action(&overlay, &op.action)?;
    if verb == Verb::React && !op.by_server && shard.context.rules.limits_own_reactions() {
        super::overlay::check_own_reactions(shard, &target, &op.action)?;
    }
    let fact = |it: Committed, outcome| Fact::of_operation(&op.action, it.msg_id, target, outcome);
    if row.channel {
        changes.effects.reach.members = u32::try_from(row.shards.len() / 2).unwrap_or(u32::MAX);
        let seq = head.seq.saturating_add(u64::from(!op.is_imported));
        if !fold_action(&mut overlay, shard, &target, &op.action, seq, changes)? {
            return Ok((permit, assign_id(shard, op, changes)?));
        }
        if op.is_imported {
            let committed = assign_id(shard, op, changes)?;
            changes.record(fact(committed, Outcome::Logged));
            return Ok((permit, committed));
        }
        let committed = append(shard, op, group, head, author, changes)?;
        changes.record(fact(committed, Outcome::Announced));
        let id = committed.msg_id;
        record_edit(&mut overlay, shard, &target, &op.action, id, changes);
        return Ok((permit, committed));
    }
    changes.effects.reach.members = row.members;
    let committed = assign_id(shard, op, changes)?;
    // Members read their inboxes. This overlay decides which operations the message takes and whether the
    // log may keep its text, and serves those who join later.
    let seq = if has_privacy { head.seq } else { 0 };
    if stored.is_some_and(|it| it.is_edited()) {
        overlay.edit_seq = seq;
    }
    if !fold_action(&mut overlay, shard, &target, &op.action, seq, changes)? {
        return Ok((permit, committed));
    }
    let id = committed.msg_id;
    record_edit(&mut overlay, shard, &target, &op.action, id, changes);
    changes.record(fact(committed, Outcome::Logged));
    let copy = OperationCopy {
        hidden_by: hidings::read_for(shard, verb, row, &message, head.seq)?,
        ..OperationCopy::new(op, group.0, author, committed.msg_id)
    };
    keep_edit(shard, &target, &copy, message.group_seq, changes)?;
    let former = read_former(shard, verb, group, message.group_seq, changes)?;
    fan_out(shard, row, &copy, &former, changes)?;
    Ok((permit, committed))
}

/// The former members from whom an operation on the message `group_seq` takes something.
fn read_former(
    shard: &View<'_>,
    verb: Verb,
    group: GroupId,
    group_seq: u64,
    changes: &mut Changes,
) -> Stepped<Former> {
    let reaches_former = match verb {
        Verb::Delete => return Former::since(shard, group, group_seq),
        Verb::Unreact => shard.context.rules.removes_reactions(),
        Verb::Edit => shard.context.rules.drops_replaced_texts(),
        _ => false,
    };
    if !reaches_former {
        return Ok(Former::default());
    }
    let former = Former::since(shard, group, group_seq)?;
    changes.effects.reach.members += u32::try_from(former.users.len()).expect("it is bounded");
    Ok(former)
}

/// Keeps the current text of an edited message for those who join later. `group_seq` is the message's.
fn keep_edit(
    shard: &View<'_>,
    target: &Target,
    copy: &OperationCopy,
    group_seq: u64,
    changes: &mut Changes,
) -> Stepped<()> {
    let key = target.edit_key();
    match copy.action.verb() {
        Verb::Edit if shard.context.rules.has_permissions() => {
            let header = Header {
                group_seq,
                ..copies::header(copy, target.conversation, None)
            };
            let body = shard.body(copy.conversation, header.msg_id);
            changes.put_bytes(key, header.encode(), Some(body));
        }
        Verb::Delete if shard.has(&key)? => changes.delete(key),
        _ => {}
    }
    Ok(())
}

/// Refuses an operation whose target is missing, unless it deletes or pins a message that may have expired here.
fn check_expired(shard: &View<'_>, op: &Operation, access: &GroupAccess) -> Stepped<()> {
    let (actor, msg_id, row) = (
        UserId(op.action.actor),
        MsgId(op.action.target),
        &access.row,
    );
    // An id is at most a little older than the clock at which it was given out.
    let is_possible = !row.channel && msg_id.unix_ms() + ID_AHEAD_MS >= row.created_ms;
    let is_expired = is_possible
        && may_have_expired(shard, op, || received::has_older(shard, access.id, msg_id))?
        || op.action.verb().is_about_pins()
            && received::may_have_copy(shard, access, actor, msg_id)?;
    // An unrecorded departure cannot be checked, and a non-member deletes only the own messages.
    let was_member = shard.has(&group::former_member_key(access.id, actor))?
        || shard.context.rules.acts_on_expired_messages()
            && (row.may_have_unrecorded_leavers() && op.action.verb() == Verb::Delete);
    if !is_expired || !was_member {
        access.check_member()?;
    }
    if !is_expired {
        return no_such_message();
    }
    Ok(())
}

/// Pins or unpins a message that has expired here, for the members who still have it.
fn pin_expired(
    shard: &View<'_>,
    op: &Operation,
    access: &GroupAccess,
    changes: &mut Changes,
) -> Stepped<Committed> {
    let committed = assign_id(shard, op, changes)?;
    let target = Target::in_group(access.id, MsgId(op.action.target));
    changes.record(Fact::of_operation(
        &op.action,
        committed.msg_id,
        target,
        Outcome::Logged,
    ));
    let mut copy = OperationCopy::new(op, access.id.0, UserId(0), committed.msg_id);
    copy.is_unchecked = true;
    changes.effects.reach.members = access.row.members;
    fan_out(shard, &access.row, &copy, &Former::default(), changes)?;
    Ok(committed)
}

/// Deletes the copies of a message that has expired here. Its author is not known any more.
fn delete_expired(
    shard: &View<'_>,
    op: &Operation,
    access: &GroupAccess,
    changes: &mut Changes,
) -> Stepped<Committed> {
    let was_received = op.action.target > access.member.joined_id
        || shard.context.rules.acts_on_expired_messages()
            && (access.member.sees_earlier
                || departures::was_member_at(
                    shard,
                    access.id,
                    UserId(op.action.actor),
                    op.action.target,
                )?);
    let moderates = was_received && (op.by_server || access.is_moderator(shard)?);
    let author = UserId(if moderates { 0 } else { op.action.actor });
    let committed = assign_id(shard, op, changes)?;
    let copy = OperationCopy {
        is_unchecked: true,
        ..OperationCopy::new(op, access.id.0, author, committed.msg_id)
    };
    let target = Target::new(
        Log::Group(access.id),
        access.id.into(),
        MsgId(op.action.target),
    );
    let is_known = access.check_member().is_ok()
        || shard.has(&group::former_member_key(
            access.id,
            UserId(op.action.actor),
        ))?;
    if let Some(mut overlay) = load_overlay(shard, &target)?.filter(|_| is_known) {
        // A queued webhook may still have the text of an edit, which now counts as replaced.
        purge::schedule_texts(shard, overlay.texts(&target), changes)?;
        overlay.edit_id = committed.msg_id.0;
        changes.put(target.key(), &overlay);
        changes.record(Fact::of_operation(
            &op.action,
            committed.msg_id,
            target,
            Outcome::Logged,
        ));
    }
    let mut former = Former::all(shard, access.id)?;
    if access.row.may_have_unrecorded_leavers() && shard.context.rules.acts_on_expired_messages() {
        former = former.with_marked_users(shard, &access.row)?;
        former.users.extend(
            access
                .check_member()
                .is_err()
                .then_some(UserId(op.action.actor)),
        );
    }
    changes.effects.reach.members = access
        .row
        .members
        .saturating_add(u32::try_from(former.users.len()).unwrap_or(u32::MAX));
    fan_out(shard, &access.row, &copy, &former, changes)?;
    if shard.context.rules.counts_file_references() {
        media::apply::uses::delete_expired(shard, &target, author, changes)?;
    }
    Ok(committed)
}

/// Copies an operation to the shards of the group's members, and to the `former` members.
fn fan_out(
    shard: &View<'_>,
    row: &Group,
    copy: &OperationCopy,
    former: &Former,
    changes: &mut Changes,
) -> Stepped<()> {
    let members = shards::shards_of(row)?;
    let all = (members.keys().copied()).chain(former::destinations(shard, former));
    let body = Some(shard.body(copy.conversation, MsgId(copy.msg_id)));
    let mut outboxes = Outboxes::read(shard, all)?;
    let group = GroupId(row.group);
    let mut head: GroupHead = (shard.load(&group::head_key(group))?).unwrap_or_default();
    if reconcile::once_per_generation(shard, row, &mut head, &mut outboxes, changes)? {
        changes.put(group::head_key(group), &head);
    }
    for to in members.into_keys() {
        let is_there = |user: &u64| shard.shard_of(UserId(*user).key()) == to;
        let hiders = Vec::from_iter(copy.hidden_by.iter().copied().filter(is_there));
        let (named, others) = hiders.split_at(hiders.len().min(hidings::MAX_HIDERS));
        // An entry of their own restores the record of the others before the entry for all members arrives.
        let early = others.chunks(hidings::MAX_HIDERS).map(|it| (it, it));
        for (former, hidden_by) in early.chain([(&[][..], named)]) {
            let effect = Effect::Operation(OperationCopy {
                former: former.to_vec(),
                hidden_by: hidden_by.to_vec(),
                ..copy.clone()
            });
            outboxes.push(shard.context.shard, to, effect, body, changes)?;
        }
    }
    former::send(shard, copy, former, &mut outboxes, changes)?;
    outboxes.finish(changes);
    Ok(())
}

/// Appends an operation to a channel's log, from which the members read it.
fn append(
    shard: &View<'_>,
    op: &Operation,
    of: GroupId,
    mut head: GroupHead,
    author: UserId,
    changes: &mut Changes,
) -> Stepped<Committed> {
    let msg_id = groups::apply::next(shard, &mut head, Some(UserId(op.action.actor)), 0, changes)?;
    let copy = OperationCopy::new(op, of.0, author, msg_id);
    let header = Header {
        group_seq: head.seq,
        ..copies::header(&copy, of.into(), None)
    };
    let body = shard.body(of.0, msg_id);
    changes.put_bytes(group::log_key(of, head.seq), header.encode(), Some(body));
    changes.put(group::head_key(of), &head);
    if op.action.verb() == Verb::Delete {
        channel_index::index_deletion(of, author, MsgId(op.action.target), head.seq, changes);
    }
    channel_index::index_entry(of, &head, &[], changes);
    Ok(Committed {
        msg_id,
        group_seq: head.seq,
    })
}
