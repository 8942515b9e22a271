//! What the id of a direct message tells about which of the two users has received it.

use chat_proto::ids::{ConversationId, MsgId, UserId};

use super::command::Operation;
use crate::{conversation::imported, placement::map::ShardMap, router::of_user};

/// Whether either of two shards may have committed the target, and neither has been asked before.
pub(super) fn is_undecided(map: &ShardMap, op: &Operation) -> bool {
    !op.is_received && !op.is_expired && may_be_received(map, op) && was_shared(map, op)
}

/// Whether the target's id fits a direct message to the actor.
pub(super) fn may_be_received(map: &ShardMap, op: &Operation) -> bool {
    let (actor, target) = (UserId(op.action.actor), MsgId(op.action.target));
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
