//! Finds the shard that commits an edit, a deletion or a reaction. The id of a direct message tells which of its
//! two users has received it, unless the message has moved here from another cluster.

use chat_proto::ids::{ConversationId, MsgId, ShardId, UserId};

use super::{Request, ToShard};
use crate::base::level::{Feature, Level};
use crate::replication::placement::map::ShardMap;
use crate::replication::router::{of_conversation, of_user};
use crate::schema::command::operations::Operation;
use crate::schema::rows::action::Verb;
use crate::schema::rows::imported;

/// Whether either of two shards may have committed the target, and neither has been asked before.
pub(crate) fn is_undecided(map: &ShardMap, op: &Operation) -> bool {
    !op.is_received
        && !op.is_expired
        && !op.may_have_moved
        && may_be_received(map, op)
        && was_shared(map, op)
}

/// Whether the target's id fits a direct message to the actor.
pub(super) fn may_be_received(map: &ShardMap, op: &Operation) -> bool {
    let actor = UserId(op.action.actor);
    let target = MsgId(op.action.target);
    ConversationId(op.conversation)
        .user()
        .is_some_and(|peer| match target.is_imported() {
            true => imported::is_from(target, peer, actor),
            false => map
                .lineage(of_user(map, actor))
                .any(|it| it == target.shard()),
        })
}

/// Whether a doubling has separated two users who may have shared the shard that committed the target. The peer's
/// shard is then asked first, because the peer's inbox has deduplicated the operations of that time.
pub(super) fn was_shared(map: &ShardMap, op: &Operation) -> bool {
    let [own, other] = [op.action.actor, op.conversation].map(|it| of_user(map, UserId(it)));
    let target = MsgId(op.action.target);
    let mut shared = map
        .lineage(own)
        .filter(|it| map.lineage(other).any(|of_other| of_other == *it));
    own != other && shared.any(|it| target.is_imported() || it == target.shard())
}

/// Where an operation is committed. A message's id names the shard that committed the message, which
/// in a direct conversation is that of its receiver, whichever of the two users that was. An imported id
/// names the direction instead.
pub(crate) fn route(map: &ShardMap, op: &Operation) -> ShardId {
    let names_actor = may_be_received(map, op) && !was_shared(map, op);
    if op.is_own() || op.is_received || names_actor != op.may_have_moved {
        of_user(map, UserId(op.action.actor))
    } else {
        of_conversation(map, ConversationId(op.conversation))
    }
}

/// The request that follows NOT_FOUND in a direct conversation. After a doubling or a move, the other shard may have committed
/// the message. If not, a deletion returns to the peer's shard, where the message may have expired. A pin is at last
/// kept in the actor's inbox, because the committing inbox may have lost the message to retention or to an erasure.
pub(crate) fn build_fallback(map: &ShardMap, level: Level, first: &Request) -> Option<ToShard> {
    let Request::Operation { origin, op, body } = first else {
        return None;
    };
    let peer = ConversationId(op.conversation).user();
    let peer = peer.filter(|_| !op.is_own() && level.has(Feature::OwnCopies))?;
    let is_received = is_undecided(map, op);
    let is_expired = op.is_received && op.action.verb() == Verb::Delete;
    let has_asked_both = op.is_received || op.is_expired || op.may_have_moved;
    let may_have_moved = level.has(Feature::AppMoves)
        && !(is_received || has_asked_both || MsgId(op.action.target).is_imported())
        && of_user(map, peer) != of_user(map, UserId(op.action.actor));
    let is_local = !is_received && !may_have_moved && op.action.verb().is_about_pins();
    if !(is_received || is_expired || is_local || may_have_moved) {
        return None;
    }
    let origin = *origin;
    let mut op = op.clone();
    let body = body.clone();
    (op.is_received, op.is_expired, op.is_local) = (is_received, is_expired, is_local);
    op.may_have_moved = may_have_moved;
    Some(ToShard {
        shard: route(map, &op),
        epoch: map.epoch,
        request: Request::Operation { origin, op, body },
    })
}
