//! Routes TYPING from the sender's shard to the receiver's, or through a group's home to the shards of
//! its members. The signal is lossy, so anything beyond a thread's pace is dropped.

use chat_proto::{
    frame::{self, Body},
    ids::{ConversationId, GroupId, SessionId, ShardId, UserId},
};

use crate::access::relations;
use crate::replication::router;
use crate::replication::store::{ReadRows, ShardStore, Unreadable};
use crate::rpc::between_shards::ShardPayload;
use crate::schema::rows::{family, group, keys};
use crate::shard::conversation::{history, roster};
use crate::shard::leader::LeaderContext;

/// The most members of a group in one shard who are shown TYPING.
const MAX_TYPING: usize = 1024;
/// A group with more members in one shard leaves half of the pace to smaller conversations.
const FEW_MEMBERS: usize = 16;

/// A session here types.
pub(crate) fn typed<S: ShardStore>(
    cx: &mut LeaderContext<'_, S>,
    session: SessionId,
    conversation: ConversationId,
    on: bool,
) -> Result<(), Unreadable> {
    let Some(sender) = cx.delivery.feed(session).map(|feed| feed.user) else {
        return Ok(());
    };
    let Some(of) = conversation.group() else {
        let to = conversation.user().filter(|to| *to != sender);
        if let Some(to) = to {
            let shard = router::of_user(cx.map, to);
            let conversation = sender.into();
            cx.send_to_shard(
                shard,
                ShardPayload::Typing {
                    sender,
                    conversation,
                    to: Some(to),
                    on,
                },
            );
        }
        return Ok(());
    };
    let home = router::of_group(cx.map, of);
    if home == cx.shard {
        return relay(cx, sender, of, on);
    }
    cx.send_to_shard(
        home,
        ShardPayload::Typing {
            sender,
            conversation,
            to: None,
            on,
        },
    );
    Ok(())
}

/// Takes TYPING from another shard. It is for a user here, for a group whose home is here, or
/// relayed by a group's home to its members here.
pub(crate) fn arrives<S: ShardStore>(
    cx: &mut LeaderContext<'_, S>,
    from: ShardId,
    sender: UserId,
    conversation: ConversationId,
    to: Option<UserId>,
    on: bool,
) -> Result<(), Unreadable> {
    let body = |conversation: ConversationId| {
        Body::Typing(frame::Typing {
            conversation: conversation.0,
            on,
            user: sender.0,
        })
    };
    if cx.out.typing.passes(cx.now.mono_ms).is_err() {
        return Ok(());
    }
    if let Some(to) = to {
        if converse(cx.store, to, sender)? && !relations::separates(cx.store, to, sender)? {
            show(cx, to, &body(sender.into()));
        }
        return Ok(());
    }
    let Some(of) = conversation.group() else {
        return Ok(());
    };
    if router::of_group(cx.map, of) != from {
        return relay(cx, sender, of, on);
    }
    let is_ample = cx.out.typing.refill_and_check_half_full(cx.now.mono_ms);
    let members = roster::read_page(
        cx.store,
        of,
        None,
        if is_ample {
            MAX_TYPING
        } else {
            FEW_MEMBERS + 1
        },
    )?;
    if !is_ample && members.len() > FEW_MEMBERS {
        return Ok(());
    }
    for member in members {
        let is_online = !cx.delivery.of_user(member).is_empty();
        let store = cx.store;
        if member != sender && !(is_online && relations::separates(store, member, sender)?) {
            show(cx, member, &body(conversation));
        }
    }
    Ok(())
}

/// The sender pays for each member, but the work is for each device, so the pace bounds that work.
fn show<S: ShardStore>(cx: &mut LeaderContext<'_, S>, to: UserId, typing: &Body) {
    let delivery = &mut cx.delivery;
    let signals = delivery.of_user(to).len().max(1);
    cx.out.typing.take(cx.now.mono_ms, signals as u64);
    delivery.lossy_signal(to, typing);
}

fn relay<S: ShardStore>(
    cx: &mut LeaderContext<'_, S>,
    sender: UserId,
    of: GroupId,
    on: bool,
) -> Result<(), Unreadable> {
    let store = cx.store;
    if relations::is_member(store, of, sender)? && !group::is_channel(store, of)? {
        for shard in group::member_shards(store, cx.map, of)? {
            let conversation = of.into();
            cx.send_to_shard(
                shard,
                ShardPayload::Typing {
                    sender,
                    conversation,
                    to: None,
                    on,
                },
            );
        }
    }
    Ok(())
}

/// Whether a user here has a conversation with a peer.
fn converse(store: &impl ReadRows, owner: UserId, peer: UserId) -> Result<bool, Unreadable> {
    if history::has_written(store, owner, peer)? {
        return Ok(true);
    }
    let own = keys::newest_posting(owner.key(), family::OWN, peer.into());
    match store.range(&own)?.first() {
        Some((key, _)) => Ok(!history::is_from_erased(
            store,
            peer,
            key.number(8).cast_signed(),
        )?),
        None => Ok(false),
    }
}
