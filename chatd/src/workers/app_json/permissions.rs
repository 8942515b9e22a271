//! The JSON form of a group's permissions.

use chat_proto::frame;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The lowest role that may do something. With `backend`, no user may.
#[derive(Clone, Copy, Debug, Deserialize, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Allowed {
    Members = frame::Allowed::Members as isize,
    Admins = frame::Allowed::Admins as isize,
    Owners = frame::Allowed::Owners as isize,
    Backend = frame::Allowed::Backend as isize,
}

/// Who may do what in a group. A request changes the fields that it has.
#[derive(Debug, Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct GroupPermissions {
    /// Send messages, edit them and speak. The default is `members`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    post: Option<Allowed>,
    /// Add members. The default is `admins`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    add: Option<Allowed>,
    /// Remove members. The default is `admins`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    remove: Option<Allowed>,
    /// Rename the group. The default is `admins`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    rename: Option<Allowed>,
    /// Pin and unpin messages. The default is `admins`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pin: Option<Allowed>,
    /// Mute, ban, and delete the messages of others. Until it is set, it is `admins`, or `backend` if `add`,
    /// `remove`, `rename` and `manage` all are.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    moderate: Option<Allowed>,
    /// Change roles and these permissions: `owners`, which is the default, or `backend`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    manage: Option<Allowed>,
    /// Any user of the app may join.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    open: Option<bool>,
    /// Those who join from now on can read the messages from before their join.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    earlier_history: Option<bool>,
    /// The least time between two messages of a member who is no admin or owner.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false, maximum = 86400)]
    slow_mode_seconds: Option<u32>,
}

impl From<GroupPermissions> for frame::GroupPermissions {
    fn from(it: GroupPermissions) -> Self {
        let number = |allowed: Option<Allowed>| allowed.map_or(0, |allowed| allowed as i32);
        Self {
            post: number(it.post),
            add: number(it.add),
            remove: number(it.remove),
            rename: number(it.rename),
            pin: number(it.pin),
            moderate: number(it.moderate),
            manage: number(it.manage),
            open: it.open,
            earlier_history: it.earlier_history,
            slow_mode_seconds: it.slow_mode_seconds,
        }
    }
}

impl From<frame::GroupPermissions> for GroupPermissions {
    fn from(it: frame::GroupPermissions) -> Self {
        let all = [
            Allowed::Members,
            Allowed::Admins,
            Allowed::Owners,
            Allowed::Backend,
        ];
        let named = |number| all.into_iter().find(|allowed| *allowed as i32 == number);
        Self {
            post: named(it.post),
            add: named(it.add),
            remove: named(it.remove),
            rename: named(it.rename),
            pin: named(it.pin),
            moderate: named(it.moderate),
            manage: named(it.manage),
            open: it.open,
            earlier_history: it.earlier_history,
            slow_mode_seconds: it.slow_mode_seconds,
        }
    }
}
