//! The keys and values of the rows of permissions. A group's permissions are in the group's own row.

use chat_proto::{
    frame,
    ids::{GroupId, UserId},
};

use super::family;
use super::keys::{self, Values};
use crate::replication::store::{Key, Range, ReadRows, Unreadable};

/// Something that users may do unless their app's policy denies it. The number is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Right {
    /// Writing to a user without an existing conversation.
    StartDirect = 0,
    /// Creating a group.
    CreateGroups = 1,
    /// Creating a channel.
    CreateChannels = 2,
    /// Uploading a file.
    Upload = 3,
    /// Changing one's own display name.
    SetDisplayName = 4,
    /// Changing one's own picture.
    SetAvatarUrl = 5,
    /// Changing one's own custom data.
    SetCustom = 6,
}

impl Right {
    /// The right's bit in a [`Policy`].
    #[must_use]
    pub const fn bit(self) -> u32 {
        1 << self as u32
    }
}

/// What the users of an app may do. It is a row of every shard, and the outbox entry that carries it there.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Policy {
    /// The hash of the app.
    #[prost(fixed64, tag = "1")]
    pub app: u64,
    /// The bits of the rights that only the backend has.
    #[prost(uint32, tag = "2")]
    pub denied: u32,
    /// Orders the changes.
    #[prost(uint64, tag = "3")]
    pub version: u64,
}

impl Policy {
    /// Whether users have a right.
    #[must_use]
    pub const fn allows(&self, right: Right) -> bool {
        self.denied & right.bit() == 0
    }
}

impl From<Policy> for frame::AppPermissions {
    fn from(policy: Policy) -> Self {
        Self {
            start_direct: policy.allows(Right::StartDirect),
            create_groups: policy.allows(Right::CreateGroups),
            create_channels: policy.allows(Right::CreateChannels),
            upload: policy.allows(Right::Upload),
            set_display_name: policy.allows(Right::SetDisplayName),
            set_avatar_url: policy.allows(Right::SetAvatarUrl),
            set_custom: policy.allows(Right::SetCustom),
        }
    }
}

/// An app's bit in [`Settings::restricted_apps`](crate::schema::settings::Settings::restricted_apps).
pub(crate) const fn restricted_bit(app: u64) -> u64 {
    1 << (app % 64)
}

pub(crate) fn policy_key(app: u64) -> Key {
    keys::of_shard(family::APP_POLICY, &[app])
}

/// The policy of the app with this hash. An app without a row allows everything.
pub(crate) fn load_policy(rows: &impl Values, app: u64) -> Result<Policy, Unreadable> {
    let stored = rows.load(&policy_key(app))?.unwrap_or_default();
    Ok(Policy { app, ..stored })
}

/// The stored policy with the lowest hash from `from` on.
pub(crate) fn next_policy(store: &impl ReadRows, from: u64) -> Result<Option<Policy>, Unreadable> {
    let range = Range {
        from: policy_key(from),
        ..keys::all(keys::SHARD, family::APP_POLICY, &[], 1)
    };
    store
        .range(&range)?
        .first()
        .map(|(key, row)| keys::decode(key, row))
        .transpose()
}

/// When a member last sent a message in slow mode.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct LastPost {
    #[prost(uint64, tag = "1")]
    pub(crate) unix_ms: u64,
}

/// The row outlives the membership, so leaving and joining again does not end the wait.
pub(crate) fn last_post_key(group: GroupId, user: UserId) -> Key {
    Key::posting(group.key().0, family::LAST_POST, user.0, 0)
}
