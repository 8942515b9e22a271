//! Routes a backend's signal to the sessions of a conversation. It is never stored, and anything beyond a thread's pace
//! is dropped.

use std::collections::BTreeMap;

use chat_proto::{
    error::Code,
    frame::{self, Body},
    ids::{ConversationId, GroupId, UserId},
};

use crate::access::{Actor, Home, InGroup, authorize, relations};
use crate::base::level::Feature;
use crate::replication::store::{ShardStore, Unreadable};
use crate::rpc::between_shards::ShardPayload;
use crate::rpc::cost;
use crate::rpc::service::TYPING;
use crate::schema::rows::group::{self, Member};
use crate::schema::rows::{family, keys};
use crate::schema::view::{Stepped, refuse};
use crate::shard::conversation::roster;
use crate::shard::leader::LeaderContext;

/// The most members of a group in one shard who get a signal.
const MAX_MEMBERS: usize = 1024;
/// A group with more members in one shard leaves half of the pace to smaller conversations.
const FEW_MEMBERS: usize = 16;
/// Reading so many members at the home takes as much of the pace as showing one signal.
const ROWS_PER_SIGNAL: usize = 8;

/// Sends a signal from the receiver's shard or the group's home. Returns the number of users whom it is for.
pub(crate) fn send<S: ShardStore>(
    cx: &mut LeaderContext<'_, S>,
    app: &str,
    signal: &frame::Signal,
) -> Stepped<u32> {
    let Some(of) = ConversationId(signal.conversation).group() else {
        if relations::is_vacant(cx.store, UserId(signal.user))? {
            return refuse(Code::NotFound, "the sender was erased");
        }
        let conversation = signal.user;
        let shown = frame::Signal {
            conversation,
            ..signal.clone()
        };
        show(cx, UserId(signal.conversation), &shown)?;
        return Ok(1);
    };
    let (actor, home) = (
        Actor::new(UserId(signal.user), app),
        Home::load(cx.store, of)?,
    );
    let (_, access) = authorize(cx.store, actor, InGroup::SendForBackend, home)?;
    if access.row.channel || access.row.is_encrypted() {
        return refuse(
            Code::NotAllowed,
            "channels and encrypted groups take no signals: send a message",
        );
    }
    let shards = group::member_shards(cx.store, cx.map, of)?;
    if cx.level.has(Feature::SignalRecipients) {
        let members = access.row.members as usize;
        if members <= FEW_MEMBERS * shards.len()
            || cx.out.signals.refill_and_check_half_full(cx.now.mono_ms)
        {
            send_to_members(cx, of, members, signal)?;
        }
    } else {
        for shard in shards {
            cx.send_to_shard(shard, ShardPayload::Signal(signal.clone()));
        }
    }
    Ok(access.row.members)
}

/// Names the recipients, because a signal can overtake the removal that changes a shard's roster.
fn send_to_members<S: ShardStore>(
    cx: &mut LeaderContext<'_, S>,
    group: GroupId,
    members: usize,
    signal: &frame::Signal,
) -> Result<(), Unreadable> {
    if cx.out.signals.passes(cx.now.mono_ms).is_err() {
        return Ok(());
    }
    cx.out
        .signals
        .take(cx.now.mono_ms, (members / ROWS_PER_SIGNAL) as u64);
    let mut by_shard: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (key, row) in cx
        .store
        .range(&keys::all(group.key(), family::MEMBER, &[], members))?
    {
        let user = UserId(keys::decode::<Member>(&key, &row)?.user);
        by_shard
            .entry(cx.map.shard_of(user.key()))
            .or_default()
            .push(user);
    }
    for (shard, mut users) in by_shard {
        users.truncate(MAX_MEMBERS);
        cx.send_to_shard(shard, ShardPayload::SignalTo(signal.clone(), users));
    }
    Ok(())
}

/// Takes a signal from a group's home, for the members whom that names.
pub(crate) fn arrives_for<S: ShardStore>(
    cx: &mut LeaderContext<'_, S>,
    signal: &frame::Signal,
    users: &[UserId],
) -> Result<(), Unreadable> {
    if users.len() <= FEW_MEMBERS || cx.out.signals.refill_and_check_half_full(cx.now.mono_ms) {
        users.iter().try_for_each(|it| show(cx, *it, signal))?;
    }
    Ok(())
}

/// Takes a signal from a home below feature level 7, for the members in this shard's roster.
pub(crate) fn arrives<S: ShardStore>(
    cx: &mut LeaderContext<'_, S>,
    signal: &frame::Signal,
) -> Result<(), Unreadable> {
    let is_ample = cx.out.signals.refill_and_check_half_full(cx.now.mono_ms);
    let limit = if is_ample {
        MAX_MEMBERS
    } else {
        FEW_MEMBERS + 1
    };
    let members = roster::read_page(cx.store, GroupId(signal.conversation), None, limit)?;
    arrives_for(cx, signal, &members)
}

fn show<S: ShardStore>(
    cx: &mut LeaderContext<'_, S>,
    to: UserId,
    signal: &frame::Signal,
) -> Result<(), Unreadable> {
    let (sender, sessions) = (UserId(signal.user), cx.delivery.of_user(to).len() as u64);
    if to == sender || cx.out.signals.passes(cx.now.mono_ms).is_err() {
        return Ok(());
    }
    cx.out.signals.take(
        cx.now.mono_ms,
        (sessions * u64::from(cost::signal_copy(signal.data.len()))).max(1),
    );
    if sessions == 0 || relations::separates(cx.store, to, sender)? {
        return Ok(());
    }
    let body = match &signal.r#type[..] {
        TYPING => Body::Typing(frame::Typing {
            conversation: signal.conversation,
            on: signal.data == "true",
            user: signal.user,
        }),
        _ => Body::Signal(signal.clone()),
    };
    cx.delivery.lossy_signal(to, &body);
    Ok(())
}
