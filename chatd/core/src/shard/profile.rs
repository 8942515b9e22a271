//! Creates inboxes. An inbox belongs to one app and user name for ever, even if another name hashes to its
//! id.

use bytes::Bytes;
use chat_proto::ids::UserId;

use super::changes::Changes;
use super::listing;
use crate::access::relations;
use crate::schema::rows::directory::{self, List};
use crate::schema::rows::keys::{self, Profile, Values as _};
use crate::schema::view::{Stepped, View};

/// Creates an inbox if there is none. Returns false if it belongs to another name or app.
pub(crate) fn open_inbox(
    shard: &View<'_>,
    user: UserId,
    app: &str,
    name: &str,
    changes: &mut Changes,
) -> Stepped<bool> {
    let profile = shard.load::<Profile>(&keys::profile(user.key()))?;
    let is_own = relations::owns_id(profile.as_ref(), app, name, user);
    if is_own && profile.is_none() {
        create_inbox(shard, user, app, name, changes);
    }
    Ok(is_own)
}

/// Writes the profile of a new inbox, and returns it.
pub(crate) fn create_inbox(
    shard: &View<'_>,
    user: UserId,
    app: &str,
    name: &str,
    changes: &mut Changes,
) -> Profile {
    let profile = Profile {
        user: user.0,
        app: Bytes::copy_from_slice(app.as_bytes()),
        name: Bytes::copy_from_slice(name.as_bytes()),
        created_ms: shard.context.ts_ms,
        ..Profile::default()
    };
    changes.put(keys::profile(user.key()), &profile);
    listing::list_entry(shard, directory::user_key(&profile, List::Users), changes);
    changes.effects.reach.inboxes += 1;
    profile
}

/// Whether the id is the hash of this app and name. Sessions ensure that, but the state machine checks
/// again.
pub(crate) fn names(app: &str, name: &str, user: UserId) -> bool {
    UserId::of(app, name) == user
}
