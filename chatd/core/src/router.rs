//! Maps users, groups and conversations to their shards. The daemon then knows which thread or node
//! hosts a shard.

use chat_proto::ids::{ConversationId, GroupId, MsgId, ShardId, UserId};

use crate::{
    features::{
        import,
        operations::command::{Operation, Verb},
    },
    message::home_of,
    placement::map::ShardMap,
};

/// The shard of a user's inbox.
#[must_use]
pub fn of_user(map: &ShardMap, user: UserId) -> ShardId {
    map.shard_of(user.key())
}

/// The home of a group.
#[must_use]
pub fn of_group(map: &ShardMap, group: GroupId) -> ShardId {
    map.shard_of(group.key())
}

/// Where a message to a conversation is numbered: the receiver's inbox, or the home
/// of the group.
#[must_use]
pub fn of_conversation(map: &ShardMap, conversation: ConversationId) -> ShardId {
    map.shard_of(home_of(conversation))
}

/// Where the floor of a user's conversation is kept: at the home of a group, or at the inbox with the
/// lower key, which both users of a direct conversation agree on.
#[must_use]
pub fn of_floor(map: &ShardMap, user: UserId, conversation: ConversationId) -> ShardId {
    match conversation.user() {
        Some(peer) => map.shard_of(user.key().min(peer.key())),
        None => of_conversation(map, conversation),
    }
}

/// Where an operation is committed. A message's id names the shard that committed the message, which
/// in a direct conversation is that of its receiver, whichever of the two users that was. An imported id
/// names the direction instead.
#[must_use]
pub fn of_operation(map: &ShardMap, op: &Operation) -> ShardId {
    let conversation = ConversationId(op.conversation);
    let own = of_user(map, UserId(op.action.actor));
    let target = MsgId(op.action.target);
    let is_received = conversation
        .user()
        .is_some_and(|peer| match target.is_imported() {
            true => import::command::is_from(target, peer, UserId(op.action.actor)),
            false => target.shard() == own,
        });
    if is_received || op.action.verb() == Verb::Hide {
        own
    } else {
        of_conversation(map, conversation)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_conversation_lives_where_its_user_or_group_does() {
        let map = ShardMap::even(64);
        let user = UserId::of("default", "ann");
        let group = GroupId(1 << 63 | 77);
        assert_eq!(of_conversation(&map, user.into()), of_user(&map, user));
        assert_eq!(of_conversation(&map, group.into()), of_group(&map, group));
    }
}
