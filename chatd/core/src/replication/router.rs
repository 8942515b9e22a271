//! Maps users, groups and conversations to their shards. The daemon then knows which thread or node
//! hosts a shard.

use chat_proto::ids::{ConversationId, GroupId, InboxKey, ShardId, UserId};

use super::placement::map::ShardMap;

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

/// The shard that numbers a message to a conversation: that of the receiver's inbox, or the group's home.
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

/// The key that decides which shard owns a conversation: that of the peer's inbox or of the group.
#[must_use]
pub(crate) fn home_of(conversation: ConversationId) -> InboxKey {
    InboxKey(chat_proto::ids::mix64(conversation.0))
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
