//! The state of a group at its home shard: its members, their roles and its log. Changes and messages share
//! that log, so the membership at any message is defined without a clock.
//!
//! Each event produces one outbox entry for each shard that has members. A change that names more members
//! than fit one entry produces several, one of which carries the event.
//!
//! Known limit: the member counts per shard are stored in one row of at most 4 KiB, which limits a group to
//! about 1,300 shards. An addition beyond that gets LIMIT_EXCEEDED.

mod data;
pub(crate) mod deletion;
pub(crate) mod message;
pub(crate) mod reconcile;
pub(crate) mod roster;
mod rules;
pub(crate) mod shards;

use std::collections::BTreeMap;

use bytes::Bytes;
use chat_proto::{
    error::Code,
    event::{Header, Kind},
    frame,
    ids::{ConversationId, GroupId, MsgId, ShardId, UserId},
    limits::CREATED_GROUPS,
};
use prost::Message as _;

use self::rules::{GroupRequest, Plan};
use self::shards::{count, shards_of, store_shards};
use crate::access::{Home, digests, hook, masks};
use crate::features::{mls, moderation};
use crate::schema::command::groups::{GroupChanged, GroupMessage, GroupOp, imported_id_of};
use crate::schema::command::outbox::Effect;
use crate::schema::rows::channel::{Index, MembersSeq, load_members_sent, members_sent_key};
use crate::schema::rows::directory::{self, Data};
use crate::schema::rows::group::{self, Group, GroupHead, Member};
use crate::schema::rows::keys::{Answered, Avatar, MAX_VALUE_BYTES, OpAnswer, Values as _};
use crate::schema::settings::subscription::EventKind;
use crate::schema::view::{Stepped, View, client_id, refuse, user};
use crate::shard::changes::Changes;
use crate::shard::conversation::{channel_index, departures};
use crate::shard::dedup::Attempt;
use crate::shard::effects::Answer;
use crate::shard::message_id;
use crate::shard::outbox::Outboxes;

/// Encoded bytes of the members, the picture and the origin of the name in one outbox entry, at most.
const NAMED_BYTES: usize = 3072;
/// Members that one outbox entry removes at most: 9 bytes each.
const LEFT_MEMBERS: usize = 64;

/// A change of a group.
pub(crate) fn op(shard: &View<'_>, op: &GroupOp, changes: &mut Changes) -> Stepped<()> {
    let actor = user(op.actor)?;
    let id = client_id(&op.op_id)?;
    let Some(group) = ConversationId(op.group).group() else {
        return refuse(Code::InvalidArgument, "that is not the id of a group");
    };
    shard.owns(group.key())?;
    let mut home = Home::load(shard, group)?;
    if shard.context.rules.has_privacy() {
        home.mask(shard)?;
    }
    let attempt = Attempt {
        home: group.key(),
        sender: actor,
        id,
        digest: op.digest,
        previous: None,
        dedup_before_ms: home.dedup_before_ms(),
    };
    if let Some(mut first) = attempt.first_answer(shard)? {
        if let Some(answer) = &mut first.op {
            masks::of(shard).group_name(&mut answer.name, &mut answer.name_origin)?;
        }
        let mut row = home.into_row();
        let mut state = state(shard, &first, true, &row, changes)?;
        // These fields are current, and the actor may have left since the first answer.
        if !op.by_server && !shard.has(&group::member_key(group, actor.key()))? {
            (state.external_id, state.custom, state.permissions) = Default::default();
            row.name.clear();
            state.avatar_url.clear();
        }
        if digests::may_name_deleted_group(&row, &first) {
            state.name = String::from_utf8_lossy(&row.name).into_owned();
        }
        changes.repeat_answer(id, Answer::Group(state));
        return Ok(());
    }
    if let Some(code) = Code::from_number(op.exceeded_limit) {
        return refuse(
            code,
            "the change is beyond a limit of this server: see `limits` of WELCOME",
        );
    }
    let is_unchecked = !op.is_checked && op.public_texts().next().is_some();
    hook::check_verdict(
        shard,
        &op.app,
        op.veto.as_deref(),
        is_unchecked.then_some(EventKind::BeforePublish),
    )?;
    if op.is_over_group_limit {
        let many = format!("a user can create {CREATED_GROUPS} groups and channels");
        return refuse(Code::LimitExceeded, many);
    }
    if let Some((permit, row)) = data::find_existing(shard, op)? {
        let current = Answered {
            op: Some(OpAnswer {
                name: row.name.clone(),
                members: row.members,
                ..OpAnswer::default()
            }),
            ..Answered::default()
        };
        let state = state(shard, &current, true, &row, changes)?;
        changes.answer(permit, Answer::Group(state));
        return Ok(());
    }
    let found = GroupRequest {
        shard,
        op,
        actor,
        group,
    };
    let (permit, mut plan) = rules::plan(&found, home)?;
    if op.mls.is_some() || plan.row.is_encrypted() {
        let operation = mls::apply::commit::Operation {
            shard,
            group,
            actor,
            is_creation: op.change == i32::from(frame::group_change::Kind::Created),
            is_admin: plan.role > i32::from(frame::Role::Member),
            joined: &plan.joined,
            left: &plan.left,
        };
        plan.idle &=
            !mls::apply::commit::apply(&operation, op.mls.as_ref(), &mut plan.row, changes)?;
    }
    if let Some((target, change)) = op.members.first().zip(op.sanction.as_ref()) {
        let repeated = (op.author != 0).then_some(UserId(op.author));
        let (row, author) = (&mut plan.row, (!op.by_server).then_some(actor).or(repeated));
        moderation::apply::sanctions::in_group(shard, row, target, change, author, changes)?;
    }
    if op.bars_join {
        moderation::apply::removals::bar_join(shard, op, &mut plan.row, changes)?;
    }
    data::store_data(shard, op, &plan.row, changes)?;
    let state = apply(&found, &attempt, plan, changes)?;
    changes.answer(permit, Answer::Group(state));
    Ok(())
}

fn apply(
    found: &GroupRequest<'_>,
    attempt: &Attempt,
    mut plan: Plan,
    changes: &mut Changes,
) -> Stepped<frame::GroupState> {
    let (shard, group, op) = (found.shard, found.group, found.op);
    let mut head: GroupHead = shard.load(&group::head_key(group))?.unwrap_or_default();
    let mut msg_id = MsgId(0);
    let imported = imported_id_of(op, &head);
    if op.imported_id != 0 && imported.is_none() && !plan.idle {
        let taken = "a group with this id was deleted, so the id takes no import: use another id";
        return refuse(Code::Conflict, taken);
    }
    if !plan.idle {
        msg_id = match imported {
            Some(id) => {
                (head.seq, head.msg_id) = (head.seq + 1, id.0);
                id
            }
            None => next(shard, &mut head, None, 0, changes)?,
        };
        data::set_avatar(op, msg_id, &mut plan.row);
        if shard.context.rules.erases_group_texts() {
            data::set_name_origin(op, msg_id, &mut plan.row);
        }
        shards::follow_map(shard, &mut plan.row, changes)?;
        let before = shards_of(&plan.row)?;
        let after = count(shard, &before, &mut plan)?;
        let destinations = before.keys().chain(after.keys()).copied().collect();
        // Operations are not in the log, but their ids are below this one too.
        let mut outboxes = deletion::open_outboxes(
            shard,
            op,
            &mut plan.row,
            destinations,
            msg_id.0 - 1,
            changes,
        )?;
        reconcile::once_per_generation(shard, &plan.row, &mut head, &mut outboxes, changes)?;
        if head.seq > 1 && !plan.row.channel && shard.context.rules.reconciles_members() {
            for new in after.keys().filter(|it| !before.contains_key(it)) {
                reconcile::send_list(shard, &plan.row, *new, &[], &mut outboxes, changes)?;
            }
        }
        store_shards(&mut plan.row, &after);
        let has_privacy = shard.context.rules.has_privacy();
        if has_privacy && plan.row.is_encrypted() {
            plan.row.named_id = msg_id.0;
        }
        let joined_id = if plan.row.channel || has_privacy {
            msg_id.0
        } else {
            0
        };
        write_members(group, &plan, head.seq, joined_id, changes);
        if shard.context.rules.records_departures() && !plan.row.channel {
            departures::record_departures(shard, group, head.seq, &plan.left, changes)?;
        }
        moderation::apply::removals::record(shard, op, &mut plan.row, &plan.left, msg_id, changes)?;
        let event = GroupMessage {
            group: group.0,
            group_seq: head.seq,
            msg_id: msg_id.0,
            sender: found.actor.0,
            sender_name: op.actor_name.clone(),
        };
        tell(found, &plan, &event, &mut outboxes, changes)?;
        outboxes.finish(changes);
        if plan.row.channel {
            channel_index::index_entry(group, &head, &[Index::Changes], changes);
        }
        let header = Header {
            kind: Kind::GroupChange,
            flags: 0,
            msg_id,
            conversation: group.into(),
            sender: found.actor,
            group_seq: head.seq,
            sender_name: Bytes::copy_from_slice(op.actor_name.as_bytes()),
        };
        changes.put_bytes(
            group::log_key(group, head.seq),
            header.encode(),
            Some(shard.body(group.0, msg_id)),
        );
        let row = changes.encode(&plan.row);
        if row.len() > MAX_VALUE_BYTES {
            return refuse(
                Code::LimitExceeded,
                "the members would live in more shards than a group can have",
            );
        }
        changes.put_bytes(group::group_key(group), row, None);
        changes.put(group::head_key(group), &head);
    }
    let answer = OpAnswer {
        name: plan.row.name.clone(),
        members: plan.row.members,
        role: plan.role,
        epoch: plan.row.epoch,
        name_origin: plan.row.name_origin,
    };
    let answered = attempt.record(shard, head.seq, msg_id, Some(answer), changes)?;
    state(shard, &answered, false, &plan.row, changes)
}

/// The next place in a group's log.
pub(crate) fn next(
    shard: &View<'_>,
    head: &mut GroupHead,
    author: Option<UserId>,
    after: i64,
    changes: &mut Changes,
) -> Stepped<MsgId> {
    let Some(seq) = head.seq.checked_add(1) else {
        return refuse(
            Code::OutOfRange,
            "the group has run out of sequence numbers",
        );
    };
    let newest = MsgId(head.msg_id);
    let conversation = message_id::Conversation::Group { newest, author };
    let msg_id = message_id::next(shard, conversation, MsgId(after), changes)?;
    (head.seq, head.msg_id) = (seq, msg_id.0);
    Ok(msg_id)
}

fn write_members(
    group: GroupId,
    plan: &Plan,
    joined_seq: u64,
    joined_id: i64,
    changes: &mut Changes,
) {
    for member in &plan.joined {
        changes.put(
            group::member_key(group, UserId(member.user).key()),
            &Member {
                user: member.user,
                name: Bytes::copy_from_slice(member.name.as_bytes()),
                role: member.role,
                joined_seq,
                joined_id,
                sees_earlier: plan.shares_earlier,
            },
        );
    }
    // A departing member's mark stays, because marks never fall, even if the member returns.
    for user in &plan.left {
        changes.delete(group::member_key(group, user.key()));
    }
    if let Some(member) = &plan.changed {
        changes.put(group::member_key(group, UserId(member.user).key()), member);
    }
}

/// Puts a change into the outboxes of all shards that have, had or get members.
fn tell(
    found: &GroupRequest<'_>,
    plan: &Plan,
    event: &GroupMessage,
    outboxes: &mut Outboxes,
    changes: &mut Changes,
) -> Stepped<()> {
    let shard = found.shard;
    let mut parts: BTreeMap<ShardId, (Vec<frame::Member>, Vec<u64>)> = shards_of(&plan.row)?
        .into_keys()
        .filter(|_| !plan.row.channel)
        .map(|destination| (destination, Default::default()))
        .collect();
    for member in &plan.joined {
        let destination = shard.shard_of(UserId(member.user).key());
        parts.entry(destination).or_default().0.push(member.clone());
    }
    for user in &plan.left {
        let destination = shard.shard_of(user.key());
        parts.entry(destination).or_default().1.push(user.0);
    }
    let name = String::from_utf8_lossy(&plan.row.name).into_owned();
    let earlier_before_id = if plan.shares_earlier { event.msg_id } else { 0 };
    let part = |event, joined, left| {
        Effect::GroupChange(GroupChanged {
            event,
            app: found.op.app.clone(),
            name: name.clone(),
            name_origin: plan.row.name_origin,
            joined,
            left,
            group: found.group.0,
            encrypted: plan.row.is_encrypted(),
            avatar: plan.row.avatar.clone().map(Box::new),
            earlier_before_id,
            ..GroupChanged::default()
        })
    };
    for (destination, (joined, left)) in parts {
        if plan.row.channel {
            let previous = load_members_sent(shard, &shard.map(), found.group, destination)?;
            let change = GroupChanged {
                previous_seq: (shard.context.rules.reconciles_members()).then_some(previous),
                event: Some(event.clone()),
                app: found.op.app.clone(),
                name: name.clone(),
                name_origin: plan.row.name_origin,
                group: found.group.0,
                channel: true,
                earlier_before_id,
                ..GroupChanged::default()
            };
            tell_of_channel(
                found,
                destination,
                &change,
                joined,
                &left,
                outboxes,
                changes,
            )?;
            continue;
        }
        let mut push =
            |effect, body| outboxes.push(shard.context.shard, destination, effect, body, changes);
        let other_bytes = plan.row.avatar.as_ref().map_or(0, Avatar::encoded_len)
            + plan.row.name_origin.map_or(0, |it| it.encoded_len());
        let mut joined = in_parts(joined, NAMED_BYTES - other_bytes);
        let last = joined.pop().unwrap_or_default();
        for more in joined {
            push(part(None, more, Vec::new()), None)?;
        }
        let mut left = left.chunks(LEFT_MEMBERS).map(<[u64]>::to_vec);
        let first = left.next().unwrap_or_default();
        let body = shard.body(found.group.0, MsgId(event.msg_id));
        push(part(Some(event.clone()), last, first), Some(body))?;
        for more in left {
            push(part(None, Vec::new(), more), None)?;
        }
    }
    Ok(())
}

/// Puts a change of a channel into the outbox of a shard whose users join or leave.
fn tell_of_channel(
    found: &GroupRequest<'_>,
    destination: ShardId,
    change: &GroupChanged,
    joined: Vec<frame::Member>,
    left: &[u64],
    outboxes: &mut Outboxes,
    changes: &mut Changes,
) -> Stepped<()> {
    let (source, event) = (found.shard.context.shard, change.event.as_ref());
    let (seq, msg_id) = event.map_or((0, 0), |event| (event.group_seq, event.msg_id));
    let body = found.shard.body(found.group.0, MsgId(msg_id));
    let joins = in_parts(joined, NAMED_BYTES)
        .into_iter()
        .map(|it| (it, Vec::new()));
    let leaves = left
        .chunks(LEFT_MEMBERS)
        .map(|it| (Vec::new(), it.to_vec()));
    let mut parts = joins.chain(leaves).peekable();
    while let Some((joined, left)) = parts.next() {
        let part = Effect::GroupChange(GroupChanged {
            joined,
            left,
            is_continued: parts.peek().is_some(),
            ..change.clone()
        });
        outboxes.push(source, destination, part, Some(body), changes)?;
    }
    let sent = MembersSeq {
        seq,
        has_diverged: false,
    };
    changes.put(members_sent_key(found.group, destination), &sent);
    Ok(())
}

fn in_parts(members: Vec<frame::Member>, most_bytes: usize) -> Vec<Vec<frame::Member>> {
    let mut parts: Vec<Vec<_>> = Vec::new();
    let mut bytes = usize::MAX;
    for member in members {
        let len = member.encoded_len() + 4;
        if bytes.saturating_add(len) > most_bytes {
            parts.push(Vec::new());
            bytes = 0;
        }
        bytes += len;
        parts.last_mut().expect("pushed above").push(member);
    }
    parts
}

/// The answer to an operation, first or repeated.
fn state(
    shard: &View<'_>,
    answered: &Answered,
    duplicate: bool,
    row: &Group,
    changes: &Changes,
) -> Stepped<frame::GroupState> {
    let (op, key) = (
        answered.op.clone().unwrap_or_default(),
        directory::data_key(GroupId(row.group)),
    );
    let data: Data = changes
        .written(&key)?
        .or(shard.load(&key)?)
        .unwrap_or_default();
    Ok(frame::GroupState {
        group: row.group,
        external_id: data.external_id,
        custom: data.custom,
        avatar_url: Avatar::url_of(row.avatar.as_ref()),
        name: String::from_utf8_lossy(&op.name).into_owned(),
        members: op.members,
        my_role: op.role,
        group_seq: answered.seq,
        msg_id: answered.msg_id,
        duplicate,
        epoch: op.epoch,
        channel: row.channel,
        permissions: row.permissions,
    })
}
