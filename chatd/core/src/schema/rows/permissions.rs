//! The permissions of a group: their defaults, their validation, and how a request changes them.

use chat_proto::{
    error::{Code, Refusal},
    frame::{Allowed, GroupPermissions},
    limits::SLOW_MODE_SECONDS,
};

/// The permissions of a group that has never changed them.
pub const DEFAULTS: GroupPermissions = GroupPermissions {
    post: Allowed::Members as i32,
    add: Allowed::Admins as i32,
    remove: Allowed::Admins as i32,
    rename: Allowed::Admins as i32,
    manage: Allowed::Owners as i32,
    pin: Allowed::Admins as i32,
    moderate: Allowed::Unspecified as i32,
    open: Some(false),
    earlier_history: Some(false),
    slow_mode_seconds: Some(0),
};

/// The permissions that name a role. Their order is that of the bits of a group's `reserved`.
pub(crate) const fn roles(of: &GroupPermissions) -> [i32; 7] {
    [
        of.post,
        of.add,
        of.remove,
        of.rename,
        of.manage,
        of.pin,
        of.moderate,
    ]
}

/// Validates the fields of a request.
pub(crate) fn check_change(change: &GroupPermissions) -> Result<(), Refusal> {
    let invalid = |why: String| Err(Refusal::new(Code::InvalidArgument, why));
    if roles(change)
        .into_iter()
        .any(|it| Allowed::try_from(it).is_err())
    {
        return invalid("a permission must be members, admins, owners or backend".into());
    }
    if matches!(change.manage(), Allowed::Members | Allowed::Admins) {
        return invalid(
            "`manage` must be owners or backend, because it includes making owners".into(),
        );
    }
    if change.moderate() == Allowed::Members {
        return invalid("`moderate` must be admins, owners or backend".into());
    }
    if change.slow_mode_seconds() > SLOW_MODE_SECONDS {
        return invalid(format!(
            "slow mode lasts at most {SLOW_MODE_SECONDS} seconds"
        ));
    }
    Ok(())
}

/// The value of a group's row after a change. It is `None` if every field has its default.
pub(crate) fn apply_change(
    old: GroupPermissions,
    change: GroupPermissions,
) -> Option<GroupPermissions> {
    let pick = |new: i32, old: i32| if new == 0 { old } else { new };
    let new = GroupPermissions {
        post: pick(change.post, old.post),
        add: pick(change.add, old.add),
        remove: pick(change.remove, old.remove),
        rename: pick(change.rename, old.rename),
        manage: pick(change.manage, old.manage),
        pin: pick(change.pin, old.pin),
        moderate: pick(change.moderate, old.moderate),
        open: change.open.or(old.open),
        earlier_history: change.earlier_history.or(old.earlier_history),
        slow_mode_seconds: change.slow_mode_seconds.or(old.slow_mode_seconds),
    };
    (new != DEFAULTS).then_some(new)
}
