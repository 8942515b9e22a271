//! Stores the profile fields of a user.

use chat_proto::{frame, ids::UserId};

use crate::access::{Actor, UseRight, authorize};
use crate::features::accounts::read::shown_profile;
use crate::schema::rows::account::{ProfileFields, profile_fields_key};
use crate::schema::rows::keys::{Profile, Values as _};
use crate::schema::rows::policy::Right;
use crate::schema::view::{Stepped, View};
use crate::shard::changes::Changes;

/// Stores the fields that are present. The version rises only if one of them changes.
pub(crate) fn set(
    shard: &View<'_>,
    owner: &Profile,
    set: &frame::ProfileSet,
    by_server: bool,
    changes: &mut Changes,
) -> Stepped<frame::Profile> {
    let key = profile_fields_key(UserId(owner.user));
    let old: ProfileFields = shard.load(&key)?.unwrap_or_default();
    let pick = |new: &Option<String>, old: &String| new.as_ref().unwrap_or(old).clone();
    let mut new = ProfileFields {
        display_name: pick(&set.display_name, &old.display_name),
        avatar_url: pick(&set.avatar_url, &old.avatar_url),
        custom: pick(&set.custom, &old.custom),
        version: old.version,
    };
    for (right, new, old) in [
        (Right::SetDisplayName, &new.display_name, &old.display_name),
        (Right::SetAvatarUrl, &new.avatar_url, &old.avatar_url),
        (Right::SetCustom, &new.custom, &old.custom),
    ] {
        if new != old && !by_server {
            let app = String::from_utf8_lossy(&owner.app);
            authorize(
                shard,
                Actor::new(UserId(owner.user), &app),
                UseRight(shard.context.rules),
                right,
            )?;
        }
    }
    if new != old {
        new.version += 1;
        changes.put(key, &new);
    }
    Ok(shown_profile(owner, new))
}
