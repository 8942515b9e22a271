//! The command that changes an app's policy.

use chat_proto::ids::{InboxKey, UserId};

use crate::schema::rows::policy::{AppLimits, Subscriptions};

/// The command that changes what the users of an app may do. Repeating it sends the policy to every shard
/// again.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct PolicyChange {
    /// The hash of the app.
    #[prost(fixed64, tag = "1")]
    pub app: u64,
    /// The [bits](crate::schema::rows::policy::Right::bit) of the rights that users get.
    #[prost(uint32, tag = "2")]
    pub allow: u32,
    /// The bits of the rights that they lose.
    #[prost(uint32, tag = "3")]
    pub deny: u32,
    /// The limits that change.
    #[prost(message, optional, tag = "4")]
    pub limits: Option<AppLimits>,
    /// The new subscriptions, unless the policy has newer ones.
    #[prost(message, optional, tag = "5")]
    pub webhooks: Option<Subscriptions>,
    /// With this, `deny` is all that users lack, and these are the rights that the backend has set. It needs feature level 7.
    #[prost(uint32, optional, tag = "6")]
    pub explicit: Option<u32>,
}

/// The key whose shard orders the changes of an app's policy.
#[must_use]
pub const fn home_of(app: u64) -> InboxKey {
    UserId(app).key()
}
