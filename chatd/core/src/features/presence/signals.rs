//! Routes a backend's signal to the sessions of a conversation. It is never stored, and anything beyond a thread's pace
//! is dropped.

use chat_proto::{
    error::Code,
    frame::{self, Body},
    ids::{ConversationId, GroupId, UserId},
};

use crate::access::{Actor, Home, InGroup, authorize, relations};
use crate::replication::store::{ShardStore, Unreadable};
use crate::rpc::between_shards::ShardPayload;
use crate::rpc::cost;
use crate::rpc::service::TYPING;
use crate::schema::rows::group;
use crate::schema::view::{Stepped, refuse};
use crate::shard::conversation::roster;
use crate::shard::leader::LeaderContext;

/// The most members of a group in one shard who get a signal.
const MAX_MEMBERS: usize = 1024;
/// A group with more members in one shard leaves half of the pace to smaller conversations.
const FEW_MEMBERS: usize = 16;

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
    for shard in group::member_shards(cx.store, cx.map, of)? {
        cx.send_to_shard(shard, ShardPayload::Signal(signal.clone()));
    }
    Ok(access.row.members)
}

/// Takes a signal from a group's home, for its members here.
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
    if is_ample || members.len() <= FEW_MEMBERS {
        members
            .into_iter()
            .try_for_each(|it| show(cx, it, signal))?;
    }
    Ok(())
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
