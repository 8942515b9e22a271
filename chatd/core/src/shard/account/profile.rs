//! Validates, stores and reads the profile fields of users.

use chat_wire::{
    error::{Code, Refusal},
    frame,
    ids::UserId,
    limits::{AVATAR_URL_BYTES, DISPLAY_NAME_BYTES, PROFILE_CUSTOM_BYTES},
};

use crate::{
    shard::{
        changes::Changes,
        erasure,
        keys::{
            self, Profile,
            account::{ProfileFields, profile_fields},
        },
        view::{Stepped, View},
    },
    store::{ReadRows, Unreadable},
};

pub(super) fn check(set: &frame::ProfileSet) -> Result<(), Refusal> {
    let invalid = |message: String| Err(Refusal::new(Code::InvalidArgument, message));
    let fields: [(_, _, _, &[char]); 3] = [
        ("displayName", &set.display_name, DISPLAY_NAME_BYTES, &[]),
        ("avatarUrl", &set.avatar_url, AVATAR_URL_BYTES, &[]),
        (
            "custom",
            &set.custom,
            PROFILE_CUSTOM_BYTES,
            &['\t', '\n', '\r'],
        ),
    ];
    for (field, text, limit, allowed) in fields {
        let text = text.as_deref().unwrap_or_default();
        if text.len() > limit {
            let long = format!("`{field}` has {} bytes; the limit is {limit}", text.len());
            return Err(Refusal::new(Code::LimitExceeded, long));
        }
        if text.contains(|it: char| it.is_control() && !allowed.contains(&it)) {
            return invalid(format!("`{field}` must not contain control characters"));
        }
    }
    // Other users' clients load this address, so schemes such as `javascript:` are refused.
    let url = set.avatar_url.as_deref().unwrap_or_default();
    let scheme = url.split_once("://").map(|it| it.0.to_ascii_lowercase());
    if !url.is_empty() && !matches!(scheme.as_deref(), Some("http" | "https")) {
        return invalid("`avatarUrl` must begin with https:// or http://, or be empty".into());
    }
    Ok(())
}

/// Stores the fields that are present. The version rises only if one of them changes.
pub(super) fn set(
    shard: &View<'_>,
    owner: &Profile,
    set: &frame::ProfileSet,
    changes: &mut Changes,
) -> Stepped<frame::Profile> {
    let key = profile_fields(UserId(owner.user));
    let old: ProfileFields = shard.read(&key)?.unwrap_or_default();
    let pick = |new: &Option<String>, old: &String| new.as_ref().unwrap_or(old).clone();
    let mut new = ProfileFields {
        display_name: pick(&set.display_name, &old.display_name),
        avatar_url: pick(&set.avatar_url, &old.avatar_url),
        custom: pick(&set.custom, &old.custom),
        version: old.version,
    };
    if new != old {
        new.version += 1;
        changes.put(key, &new);
    }
    Ok(shown(owner, new))
}

fn shown(owner: &Profile, fields: ProfileFields) -> frame::Profile {
    frame::Profile {
        user: owner.user,
        name: String::from_utf8_lossy(&owner.name).into_owned(),
        display_name: fields.display_name,
        avatar_url: fields.avatar_url,
        custom: fields.custom,
        version: fields.version,
    }
}

/// The profile row of a user, if the user exists in this app.
pub(super) fn owner(
    store: &impl ReadRows,
    app: &str,
    user: UserId,
) -> Result<Option<Profile>, Unreadable> {
    let owner = keys::load::<Profile>(store, &keys::profile(user.key()))?;
    let is_closed = erasure::is_closed(store, user)?;
    Ok(owner.filter(|owner| owner.app == app.as_bytes() && !is_closed))
}

/// The profiles of those users who exist in this app.
///
/// # Errors
/// [`Unreadable`] if a row cannot be read or verified.
pub(crate) fn page(
    store: &impl ReadRows,
    app: &str,
    users: &[UserId],
) -> Result<frame::ProfilesPage, Unreadable> {
    let mut profiles = Vec::new();
    for user in users {
        if let Some(owner) = owner(store, app, *user)? {
            let fields = keys::load(store, &profile_fields(*user))?;
            profiles.push(shown(&owner, fields.unwrap_or_default()));
        }
    }
    Ok(frame::ProfilesPage { profiles })
}
