//! The keys and values of the rows that only channels have.

use chat_proto::{
    ids::{GroupId, MsgId, ShardId, UserId, mix64},
    limits::CHANNELS_LISTED,
};
use prost::Message;

use super::division::ancestor;
use super::erasure::load_erased;
use super::family::{CHANNEL_INDEX, MEMBERS_APPLIED, MEMBERS_SENT, MEMBERSHIP};
use super::group::{Group, group_key};
use super::keys::{self, Values};
use super::settings::has_feature;
use crate::base::level::Feature;
use crate::replication::placement::map::ShardMap;
use crate::replication::store::{Key, ReadRows, Unreadable};

/// A list of postings in a channel's index. Unread counts are sums over these lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Index {
    /// All messages.
    Messages,
    /// All changes of the channel.
    Changes,
    /// The messages that were deleted for everyone.
    Deleted,
    /// The messages that a user wrote.
    WrittenBy(UserId),
    /// The messages that are in both `Deleted` and `WrittenBy`.
    DeletedOf(UserId),
    /// The messages that a user has deleted for themselves.
    HiddenBy(UserId),
}

impl Index {
    /// A user id is a hash of 63 bits, so two lists collide no more often than two users do.
    const fn number(self) -> u64 {
        match self {
            Self::Messages => 1,
            Self::Changes => 2,
            Self::Deleted => 3,
            Self::WrittenBy(user) => user.0,
            Self::HiddenBy(user) => mix64(user.0),
            Self::DeletedOf(user) => user.0 | 1 << 63,
        }
    }
}

/// A posting of a channel's index. Its value is the entry's `group_seq`.
#[must_use]
pub fn index_key(group: GroupId, index: Index, msg_id: MsgId) -> Key {
    let order = msg_id.0.cast_unsigned();
    Key::posting(group.key().0, CHANNEL_INDEX, index.number(), order)
}

/// A user's membership in a channel.
#[must_use]
pub fn membership_key(user: UserId, group: GroupId) -> Key {
    Key::new(user.key().0, MEMBERSHIP, &group.0.to_be_bytes())
}

/// The last membership change that a channel's home has sent to a shard.
#[must_use]
pub fn members_sent_key(group: GroupId, destination: ShardId) -> Key {
    Key::new(group.key().0, MEMBERS_SENT, &destination.0.to_be_bytes())
}

/// The last membership change of a channel that this shard has applied in full.
#[must_use]
pub fn members_applied_key(group: GroupId) -> Key {
    Key::new(0, MEMBERS_APPLIED, &group.0.to_be_bytes())
}

/// When a user joined a channel.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Membership {
    /// The entry of the channel's log that added the user.
    #[prost(uint64, tag = "1")]
    pub joined_seq: u64,
    /// The event of the user's inbox that reports it, or 0 if there is none.
    #[prost(uint64, tag = "2")]
    pub inbox_seq: u64,
    /// The id of the entry that added the user.
    #[prost(int64, tag = "3")]
    pub joined_id: i64,
    /// The user may also read what precedes that entry.
    #[prost(bool, tag = "70")]
    pub sees_earlier: bool,
}

impl Membership {
    /// The lowest id that the user may read.
    pub(crate) const fn first_id(&self) -> i64 {
        if self.sees_earlier { 0 } else { self.joined_id }
    }
}

/// The position of a membership change in a channel's log.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct MembersSeq {
    /// The change's `group_seq`.
    #[prost(uint64, tag = "1")]
    pub seq: u64,
    /// At a member's shard: this shard or the home has lost a change, so only the home knows who may read.
    #[prost(bool, tag = "2")]
    pub has_diverged: bool,
}

/// The last entry of a channel that added or removed a user of a shard, or of its ancestor before their split.
pub(crate) fn load_members_sent(
    rows: &impl Values,
    map: &ShardMap,
    group: GroupId,
    shard: ShardId,
) -> Result<u64, Unreadable> {
    let mut sent = rows.load::<MembersSeq>(&members_sent_key(group, shard))?;
    if sent.is_none() && shard.0 > map.initial_count() {
        let row: Group = rows.load(&group_key(group))?.unwrap_or_default();
        sent = rows.load(&members_sent_key(
            group,
            ancestor(map, shard, row.doublings),
        ))?;
    }
    Ok(sent.map_or(0, |sent| sent.seq))
}

/// The channels of a user, at most [`CHANNELS_LISTED`].
pub(crate) fn read_memberships(
    store: &impl ReadRows,
    user: UserId,
) -> Result<Vec<(GroupId, Membership)>, Unreadable> {
    let rows = store.range(&keys::all(user.key(), MEMBERSHIP, &[], CHANNELS_LISTED))?;
    rows.iter()
        .map(|(key, row)| Ok((GroupId(key.number(0)), keys::decode(key, row)?)))
        .collect()
}

/// The posting which says that the user's current account has hidden a message. A new account has a list of its own
/// for the messages from before it, so that it inherits nothing.
pub(crate) fn hiding_key(
    rows: &impl Values,
    group: GroupId,
    mut user: UserId,
    msg_id: MsgId,
) -> Result<Key, Unreadable> {
    if let Some(erased) = load_erased(rows, user)?
        && erased.precedes_account(msg_id.0)
        && has_feature(rows, Feature::OwnCopies)?
    {
        user.0 ^= erased.erasure;
    }
    Ok(index_key(group, Index::HiddenBy(user), msg_id))
}
