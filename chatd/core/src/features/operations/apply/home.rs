//! Commits an operation on a group's message at the group's home. One outbox entry goes to each shard
//! that has members. The operation takes no `group_seq`, because it does not reach members who lack its
//! target, and they would see a gap. In a channel it is an entry of the log instead.

use std::collections::{BTreeMap, BTreeSet};

use chat_proto::{
    event::{Header, Kind},
    ids::{GroupId, MsgId, UserId},
    limits::ID_AHEAD_MS,
};

use super::{Committed, copies, may_have_expired, no_such_message, unordered};
use crate::{
    access::{ChangeMessage, GroupAccess, Home, InGroup, Permit, authorize, sanctions},
    command::outbox::Effect,
    features::{
        channels, erasure,
        groups::{
            self,
            apply::{departures, reconcile},
            rows::{Group, GroupHead},
        },
        mls,
        operations::{
            apply,
            command::{Operation, OperationCopy, Verb},
            rows::{Log, Overlay, Target},
        },
    },
    shard::{
        changes::Changes,
        keys::{self, Values as _},
        outbox::Outboxes,
        view::{Stepped, View},
    },
};

/// The most former members that one outbox entry names, with 8 bytes each.
const FORMER_PER_ENTRY: usize = 256;

pub(crate) fn commit(
    shard: &View<'_>,
    op: &Operation,
    group: GroupId,
    changes: &mut Changes,
) -> Stepped<(Permit, Committed)> {
    let (actor, verb) = (super::actor_of(op), op.action.verb());
    let has_privacy = shard.context.rules.has_privacy();
    let in_group = match verb {
        Verb::Delete if has_privacy => InGroup::Delete,
        Verb::Edit => InGroup::Edit,
        Verb::Pin | Verb::Unpin => InGroup::Pin,
        _ => InGroup::Operate,
    };
    let (_, access) = authorize(shard, actor, in_group, Home::load(shard, group)?)?;
    let row = &access.row;
    if verb != Verb::Delete && !verb.is_about_pins() {
        mls::apply::admit_plaintext(row)?;
    }
    if verb.adds_content() && !op.by_server {
        sanctions::check_not_muted(shard, row, actor.user, shard.context.ts_ms)?;
    }
    let head = shard
        .load::<GroupHead>(&groups::rows::group_head(group))?
        .unwrap_or_default();
    let msg_id = MsgId(op.action.target);
    let mut action = ChangeMessage {
        verb,
        group: Some(&access),
        msg_id,
        was_received: true,
        has_privacy,
    };
    let first_seq = if in_group == InGroup::Delete {
        1
    } else {
        access.first_seq()
    };
    let Some(message) = find(shard, row, first_seq, head.seq, msg_id)? else {
        // An id is at most a little older than the clock at which it was given out.
        let is_possible = !row.channel && msg_id.unix_ms() + ID_AHEAD_MS >= row.created_ms;
        let is_expired =
            is_possible && may_have_expired(shard, op, || has_older(shard, group, msg_id))?;
        if !is_expired || !shard.has(&departures::former_member(group, actor.user))? {
            access.check_member()?;
        }
        if !is_expired {
            return no_such_message();
        }
        let (permit, ()) = authorize(shard, actor, action, actor.user)?;
        return Ok((permit, delete_expired(shard, op, &access, changes)?));
    };
    let author = message.sender;
    if has_privacy && author != actor.user {
        access.check_member()?;
        action.was_received = has_had(shard, &access, actor.user, &message)?;
    }
    let (permit, ()) = authorize(shard, actor, action, author)?;
    let target = Target::new(Log::Group(group), group.into(), msg_id);
    let stored = Overlay::load(shard, &target)?;
    let mut overlay = stored.clone().unwrap_or_default();
    overlay.admit(&op.action)?;
    if row.channel {
        changes.effects.reach.members = u32::try_from(row.shards.len() / 2).unwrap_or(u32::MAX);
        let seq = head.seq.saturating_add(u64::from(!op.is_imported));
        if !overlay.fold(shard, &target, &op.action, seq, changes)? || op.is_imported {
            return Ok((permit, unordered(shard, changes)?));
        }
        let committed = append(shard, op, group, head, author, changes)?;
        overlay.record_edit(shard, &target, &op.action, committed.msg_id, changes);
        return Ok((permit, committed));
    }
    changes.effects.reach.members = row.members;
    let committed = unordered(shard, changes)?;
    // Members read their inboxes. This overlay decides which operations the message takes and whether the
    // log may keep its text, and serves those who join later.
    let seq = if has_privacy { head.seq } else { 0 };
    if stored.is_some_and(|it| it.is_edited()) {
        overlay.edit_seq = seq;
    }
    if !overlay.fold(shard, &target, &op.action, seq, changes)? {
        return Ok((permit, committed));
    }
    overlay.record_edit(shard, &target, &op.action, committed.msg_id, changes);
    let copy = OperationCopy::new(op, group.0, author, committed.msg_id);
    keep_edit(shard, &target, &copy, message.group_seq, changes)?;
    let mut former = BTreeSet::new();
    if verb == Verb::Delete {
        former = departures::since(shard, group, message.group_seq)?;
    }
    fan_out(shard, row, &copy, former, changes)?;
    Ok((permit, committed))
}

/// Whether a user has had a message of the group, in the current membership or an earlier one.
fn has_had(
    shard: &View<'_>,
    access: &GroupAccess,
    user: UserId,
    message: &Header,
) -> Stepped<bool> {
    let (member, seq) = (&access.member, message.group_seq);
    Ok(
        access.check_member().is_ok() && (seq >= member.joined_seq || member.sees_earlier)
            || departures::was_member(shard, access.id, user, seq)?,
    )
}

/// The header of a message of the group that a user has had.
pub(crate) fn received(
    shard: &View<'_>,
    access: &GroupAccess,
    user: UserId,
    msg_id: MsgId,
) -> Stepped<Option<Header>> {
    let head: GroupHead = shard
        .load(&groups::rows::group_head(access.id))?
        .unwrap_or_default();
    Ok(match find(shard, &access.row, 1, head.seq, msg_id)? {
        Some(message) if has_had(shard, access, user, &message)? => Some(message),
        _ => None,
    })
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

/// Whether the group's log has an entry with an id up to this one.
fn has_older(shard: &View<'_>, group: GroupId, msg_id: MsgId) -> Stepped<bool> {
    let log = |seq| groups::rows::group_log(group, seq);
    let Some((oldest, _)) = shard.range(&keys::headers(log(0), log(u64::MAX), 1))?.pop() else {
        return Ok(false);
    };
    Ok(apply::header_at(shard, oldest)?.is_some_and(|it| it.msg_id <= msg_id))
}

/// Deletes the copies of a message that has expired here. Its author is not known any more.
fn delete_expired(
    shard: &View<'_>,
    op: &Operation,
    access: &GroupAccess,
    changes: &mut Changes,
) -> Stepped<Committed> {
    let moderates = access.is_moderator() && op.action.target > access.member.joined_id;
    let author = UserId(if moderates { 0 } else { op.action.actor });
    let committed = unordered(shard, changes)?;
    let copy = OperationCopy {
        is_unchecked: true,
        ..OperationCopy::new(op, access.id.0, author, committed.msg_id)
    };
    let target = Target::new(
        Log::Group(access.id),
        access.id.into(),
        MsgId(op.action.target),
    );
    if let Some(mut overlay) = Overlay::load(shard, &target)? {
        // A queued webhook may still have the text of an edit, which now counts as replaced.
        erasure::apply::text_removed(shard, overlay.texts(&target), changes)?;
        overlay.edit_id = committed.msg_id.0;
        changes.put(target.key(), &overlay);
    }
    let former = departures::all(shard, access.id)?;
    changes.effects.reach.members = access
        .row
        .members
        .saturating_add(u32::try_from(former.len()).unwrap_or(u32::MAX));
    fan_out(shard, &access.row, &copy, former, changes)?;
    Ok(committed)
}

/// Copies an operation to the shards of the group's members, and to the `former` members.
fn fan_out(
    shard: &View<'_>,
    row: &Group,
    copy: &OperationCopy,
    former: BTreeSet<UserId>,
    changes: &mut Changes,
) -> Stepped<()> {
    let mut by_shard: BTreeMap<_, Vec<u64>> = BTreeMap::new();
    for user in former {
        by_shard
            .entry(shard.shard_of(user.key()))
            .or_default()
            .push(user.0);
    }
    let to_members = groups::apply::shards_of(row)?
        .into_keys()
        .map(|to| (to, &[][..]));
    let to_former = by_shard
        .iter()
        .flat_map(|(to, users)| users.chunks(FORMER_PER_ENTRY).map(|users| (*to, users)));
    let entries: Vec<_> = to_members.chain(to_former).collect();
    let body = Some(shard.body(copy.conversation, MsgId(copy.msg_id)));
    let mut outboxes = Outboxes::read(shard, entries.iter().map(|(to, _)| *to))?;
    let group = GroupId(row.group);
    let mut head: GroupHead = (shard.load(&groups::rows::group_head(group))?).unwrap_or_default();
    if reconcile::once_per_generation(shard, row, &mut head, &mut outboxes, changes)? {
        changes.put(groups::rows::group_head(group), &head);
    }
    for (to, former) in entries {
        let effect = Effect::Operation(OperationCopy {
            former: former.to_vec(),
            ..copy.clone()
        });
        outboxes.push(shard.context.shard, to, effect, body, changes)?;
    }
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
    let msg_id = groups::apply::next(shard, &mut head, 0, changes)?;
    let copy = OperationCopy::new(op, of.0, author, msg_id);
    let header = Header {
        group_seq: head.seq,
        ..copies::header(&copy, of.into(), None)
    };
    let body = shard.body(of.0, msg_id);
    changes.put_bytes(
        groups::rows::group_log(of, head.seq),
        header.encode(),
        Some(body),
    );
    changes.put(groups::rows::group_head(of), &head);
    if op.action.verb() == Verb::Delete {
        channels::apply::deleted(of, author, MsgId(op.action.target), head.seq, changes);
    }
    channels::apply::appended(of, &head, &[], changes);
    Ok(Committed {
        msg_id,
        group_seq: head.seq,
    })
}

/// Finds a message in the group's log, whose ids rise with its numbers. A search costs a SEND no index
/// row, and also finds the messages that earlier releases stored. Most targets are recent, so the steps
/// back from the head double until they pass the target, and the search then bisects.
fn find(
    shard: &View<'_>,
    row: &Group,
    first_seq: u64,
    newest_seq: u64,
    msg_id: MsgId,
) -> Stepped<Option<Header>> {
    if msg_id.0 <= row.deleted_through {
        return Ok(None);
    }
    let group = GroupId(row.group);
    let (mut low, mut high, mut step) = (first_seq, newest_seq, 0_u64);
    while low <= high {
        let seq = high - step.min((high - low) / 2);
        step = step.saturating_mul(2).max(1);
        match apply::header_at(shard, groups::rows::group_log(group, seq))? {
            Some(header) if header.msg_id > msg_id => high = seq - 1,
            Some(header) if header.msg_id == msg_id => {
                return Ok(Some(header).filter(is_message));
            }
            // Retention removes the oldest rows, so a missing row is older than any that remains.
            _ if seq == high => break,
            _ => low = seq + 1,
        }
    }
    Ok(None)
}

fn is_message(header: &Header) -> bool {
    header.kind == Kind::Message && !header.is_operation()
}
