//! The keys and values of a group's rows, at its home and in the rosters of its members' shards.

use bytes::Bytes;
use chat_proto::{
    frame::GroupPermissions,
    ids::{ConversationId, GroupId, InboxKey, ShardId, UserId},
};
use prost::Message;

use super::division::descendants;
use super::family::{FORMER_MEMBER, GROUP, GROUP_HEAD, GROUP_LOG, MEMBER, ROSTER};
use super::keys::{Avatar, NameOrigin, SHARD, Values, two};
use super::permissions::{DEFAULTS, apply_change};
use crate::replication::placement::map::ShardMap;
use crate::replication::store::{Key, ReadRows, Unreadable};

/// The metadata of a group.
#[must_use]
pub fn group_key(group: GroupId) -> Key {
    group_key_at(group.key())
}

/// The metadata of the group with this inbox key.
pub(crate) fn group_key_at(home: InboxKey) -> Key {
    Key::new(home.0, GROUP, &[])
}

/// A member of a group, at the group's home.
#[must_use]
pub fn member_key(group: GroupId, member: InboxKey) -> Key {
    Key::new(group.key().0, MEMBER, &member.0.to_be_bytes())
}

/// The head of a group's log.
#[must_use]
pub(crate) fn head_key(group: GroupId) -> Key {
    Key::new(group.key().0, GROUP_HEAD, &[])
}

/// An event of a group's log.
#[must_use]
pub(crate) fn log_key(group: GroupId, group_seq: u64) -> Key {
    Key::new(group.key().0, GROUP_LOG, &group_seq.to_be_bytes())
}

/// A member whose inbox is in this shard.
#[must_use]
pub fn roster_key(group: GroupId, member: InboxKey) -> Key {
    Key::new(SHARD.0, ROSTER, &two(group.0, member.0))
}

/// A group's metadata, stored at its home shard.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Group {
    /// The group's id, which is a hash of the creator and the op id, or of the app and the app's own id of the group.
    #[prost(fixed64, tag = "1")]
    pub group: u64,
    /// The app of the group and all its members.
    #[prost(bytes = "bytes", tag = "2")]
    pub app: Bytes,
    /// The group's name.
    #[prost(bytes = "bytes", tag = "3")]
    pub name: Bytes,
    /// The user who created the group.
    #[prost(fixed64, tag = "4")]
    pub creator: u64,
    /// When the group was created, in ms since 1970.
    #[prost(uint64, tag = "5")]
    pub created_ms: u64,
    /// The number of accepted MLS commits. It is 0 unless the group is encrypted.
    #[prost(uint64, tag = "6")]
    pub epoch: u64,
    /// The number of members.
    #[prost(uint32, tag = "7")]
    pub members: u32,
    /// The number of members who are owners.
    #[prost(uint32, tag = "8")]
    pub owners: u32,
    /// The shards with members, as pairs of the distance from the previous shard and the number of members there. After
    /// a doubling, the second number is only a lower bound.
    #[prost(uint32, repeated, tag = "9")]
    pub shards: Vec<u32>,
    /// Client ids dated before this are TOO_OLD.
    #[prost(uint64, tag = "10")]
    pub dedup_before_ms: u64,
    /// Whether the group is a channel, whose messages stay in its log.
    #[prost(bool, tag = "25")]
    pub channel: bool,
    /// The devices of the encrypted group have changed, so it takes no message until the next commit.
    #[prost(bool, tag = "44")]
    pub commit_needed: bool,
    /// In an encrypted group, the id of the last change at which the name was checked for erased users.
    #[prost(int64, tag = "60")]
    pub named_id: i64,
    /// Who may do what, with every field. It is absent if all have their defaults.
    #[prost(message, optional, tag = "70")]
    pub permissions: Option<GroupPermissions>,
    /// The number of rows of bans and mutes, including those that have ended. With 0, a SEND reads none.
    #[prost(uint32, tag = "71")]
    pub sanctions: u32,
    /// The backend has deleted the group. Members may still have to be removed.
    #[prost(bool, tag = "72")]
    pub is_deleted: bool,
    /// The events up to this id were deleted with the group.
    #[prost(int64, tag = "73")]
    pub deleted_through: i64,
    /// Everybody who has left has a row, because the group is no channel and was created at feature level 4.
    #[prost(bool, tag = "74")]
    pub knows_former_members: bool,
    /// The names that the group had up to this id are deleted.
    #[prost(int64, tag = "80")]
    pub names_through: i64,
    /// The group's picture.
    #[prost(message, optional, tag = "81")]
    pub avatar: Option<Avatar>,
    /// The number of doublings of the map to which `shards` and the `MEMBERS_SENT` rows refer.
    #[prost(uint32, tag = "82")]
    pub doublings: u32,
    /// Anybody can derive its id from its two users, so strangers must not learn that it exists.
    #[prost(bool, tag = "83")]
    pub is_direct: bool,
    /// The bits of the permissions that the backend has set to `backend` since feature level 7.
    #[prost(uint32, tag = "100")]
    pub reserved: u32,
    /// The number of rows of removals.
    #[prost(uint32, tag = "101")]
    pub removals: u32,
    /// The origin of the name.
    #[prost(message, optional, tag = "102")]
    pub name_origin: Option<NameOrigin>,
}

/// The row that says that a user has left a group at some time.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct FormerMember {
    /// The first and the last id of each membership that has ended since feature level 5.
    #[prost(int64, repeated, tag = "1")]
    pub(crate) ids: Vec<i64>,
}

/// The key of a [`FormerMember`].
pub(crate) fn former_member_key(group: GroupId, user: UserId) -> Key {
    Key::new(group.key().0, FORMER_MEMBER, &user.0.to_be_bytes())
}

impl Group {
    /// Whether members may have left before feature level 4, which introduced the deletion of groups.
    pub(crate) const fn may_have_unrecorded_leavers(&self) -> bool {
        !self.knows_former_members && self.deleted_through == 0
    }

    /// The group's permissions, with defaults for those that are not set.
    #[must_use]
    pub fn permissions(&self) -> GroupPermissions {
        // A row from before a permission existed has 0 for it.
        let stored = self.permissions.and_then(|it| apply_change(DEFAULTS, it));
        stored.unwrap_or(DEFAULTS)
    }

    /// Whether the group is end-to-end encrypted. Its creation is then its first commit.
    #[must_use]
    pub const fn is_encrypted(&self) -> bool {
        self.epoch > 0
    }
}

/// The sequence number and message id of a group's newest event.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct GroupHead {
    /// The `group_seq` of the newest event.
    #[prost(uint64, tag = "1")]
    pub seq: u64,
    /// The message id of the newest event.
    #[prost(int64, tag = "2")]
    pub msg_id: i64,
    /// The generation in which the rosters last got the list of members. It is 0 in a channel, and
    /// before feature level 4.
    #[prost(uint32, tag = "60")]
    pub generation: u32,
}

/// A member, at the group's home.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Member {
    /// The user's id, which is the hash of the group's app and the name.
    #[prost(fixed64, tag = "1")]
    pub user: u64,
    /// The user's name, for lists and changes. It cannot be derived from the id.
    #[prost(bytes = "bytes", tag = "2")]
    pub name: Bytes,
    /// The member's `frame::Role`.
    #[prost(int32, tag = "3")]
    pub role: i32,
    /// The `group_seq` of the event that added the member.
    #[prost(uint64, tag = "4")]
    pub joined_seq: u64,
    /// The id of that event. It is 0 outside channels if the member joined before feature level 4.
    #[prost(int64, tag = "25")]
    pub joined_id: i64,
    /// The group shared its earlier history when the member joined.
    #[prost(bool, tag = "70")]
    pub sees_earlier: bool,
}

/// A group member whose inbox is in this shard.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Roster {
    /// The user whose inbox gets the group's events.
    #[prost(fixed64, tag = "1")]
    pub user: u64,
    /// The app of the group and all its members.
    #[prost(bytes = "bytes", tag = "2")]
    pub app: Bytes,
    /// The user's name. `user` is the hash of the app and this name.
    #[prost(bytes = "bytes", tag = "3")]
    pub name: Bytes,
    /// The id of the member's join if the member may read what precedes it, and otherwise 0.
    #[prost(int64, tag = "70")]
    pub earlier_before_id: i64,
}

/// The id of the join of an inbox's owner if that user may read what precedes it, and otherwise 0.
pub(crate) fn load_join_id(
    rows: &impl Values,
    inbox: InboxKey,
    conversation: ConversationId,
) -> Result<i64, Unreadable> {
    let Some(group) = conversation.group() else {
        return Ok(0);
    };
    let row = rows.load::<Roster>(&roster_key(group, inbox))?;
    Ok(row.map_or(0, |it| it.earlier_before_id))
}

/// The newest entry of a group's log.
pub(crate) fn load_head(store: &impl ReadRows, group: GroupId) -> Result<GroupHead, Unreadable> {
    Ok(store.load(&head_key(group))?.unwrap_or_default())
}

/// The shards that have members of a group, for signals that go to all of them. Between a doubling and the group's next
/// event, some of those shards may have no member.
pub(crate) fn member_shards(
    store: &impl ReadRows,
    map: &ShardMap,
    group: GroupId,
) -> Result<Vec<ShardId>, Unreadable> {
    let row: Group = store.load(&group_key(group))?.unwrap_or_default();
    Ok(shards(&row)
        .flat_map(|it| descendants(map, it, row.doublings))
        .collect())
}

/// The shards that have members of a group, in ascending order.
pub(crate) fn shards(row: &Group) -> impl Iterator<Item = ShardId> {
    let mut shard = 0_u32;
    let (pairs, _) = row.shards.as_chunks();
    pairs.iter().filter_map(move |&[distance, _]| {
        shard = shard.saturating_add(distance);
        u16::try_from(shard).ok().map(ShardId)
    })
}

/// Whether a group whose home is this shard is a channel.
pub(crate) fn is_channel(store: &impl ReadRows, group: GroupId) -> Result<bool, Unreadable> {
    Ok(store
        .load::<Group>(&group_key(group))?
        .is_some_and(|row| row.channel))
}
