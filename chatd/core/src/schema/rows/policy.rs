//! The keys and values of the rows of permissions. A group's permissions are in the group's own row.

use chat_proto::{
    frame,
    ids::{GroupId, UserId},
};

use super::family;
use super::keys::{self, Values};
use crate::replication::store::{Key, Range, ReadRows, Unreadable};
use crate::schema::settings::subscription::Subscription;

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

/// An app's permissions, limits and webhooks. It is a row of every shard, and the outbox entry that carries it there.
#[derive(Clone, PartialEq, Eq, prost::Message)]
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
    /// What an operator has set. It needs feature level 6, like the next field.
    #[prost(message, optional, tag = "4")]
    pub limits: Option<AppLimits>,
    /// The app's subscriptions for which the settings had no room.
    #[prost(message, optional, tag = "5")]
    pub webhooks: Option<Subscriptions>,
    /// The bits of the rights to create groups and channels that the backend has set. It is absent until a right changes
    /// at feature level 7.
    #[prost(uint32, optional, tag = "6")]
    pub explicit: Option<u32>,
}

/// An operator's limits on one app.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct AppLimits {
    /// The app's name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// It replaces `limits.app_sends_per_second`, unless it is 0. In a change, `None` keeps the value, as in the next field.
    #[prost(uint32, optional, tag = "2")]
    pub sends_per_second: Option<u32>,
    /// Whether the app's users cannot connect, and its backend can only read and remove.
    #[prost(bool, optional, tag = "3")]
    pub suspended: Option<bool>,
}

/// A copy of some of the subscriptions in shard 0.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Subscriptions {
    /// The revision of the webhooks from which it was made.
    #[prost(uint64, tag = "1")]
    pub revision: u64,
    /// The subscriptions, by rising queue.
    #[prost(message, repeated, tag = "2")]
    pub all: Vec<Subscription>,
}

impl Policy {
    /// The subscriptions in the policy.
    #[must_use]
    pub fn subscriptions(&self) -> &[Subscription] {
        self.webhooks.as_ref().map_or(&[], |it| &it.all)
    }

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

/// The stored policies with the lowest hashes from `from` on.
pub(crate) fn next_policies(
    store: &impl ReadRows,
    from: u64,
    limit: usize,
) -> Result<Vec<Policy>, Unreadable> {
    let range = Range {
        from: policy_key(from),
        ..keys::all(keys::SHARD, family::APP_POLICY, &[], limit)
    };
    let rows = store.range(&range)?;
    rows.iter()
        .map(|(key, row)| keys::decode(key, row))
        .collect()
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
