//! Keeps each app's lists of users and groups current.

use chat_proto::ids::UserId;

use super::changes::Changes;
use crate::base::level::{Feature, Level};
use crate::replication::store::Key;
use crate::schema::rows::directory::{self, List, Scan};
use crate::schema::rows::keys::{self, Profile, Values as _};
use crate::schema::view::{Stepped, View};

/// Writes the row of a new user or group. The settings decide and not the entry's format, because entries of the
/// older format can follow the one that starts the scan.
pub(crate) fn list_entry(shard: &View<'_>, key: Key, changes: &mut Changes) {
    if shard
        .settings()
        .is_some_and(|it| it.level().has(Feature::Directory))
    {
        changes.put(key, &());
    }
}

/// Removes a user whose inbox is being deleted from the lists.
pub(crate) fn unlist_user(shard: &View<'_>, user: UserId, changes: &mut Changes) -> Stepped<()> {
    if let Some(owner) = shard.load::<Profile>(&keys::profile(user.key()))? {
        for key in [List::Users, List::Sanctioned].map(|list| directory::user_key(&owner, list)) {
            if shard.has(&key)? {
                changes.delete(key);
            }
        }
    }
    Ok(())
}

/// Starts the scan for older users and groups when a shard that has run without the lists gets them.
pub(crate) fn start_backfill(shard: &View<'_>, new: Level, changes: &mut Changes) {
    let lacked = shard
        .settings()
        .is_some_and(|it| !it.level().has(Feature::Directory));
    if lacked && new.has(Feature::Directory) && shard.context.shard.0 != 0 {
        changes.put(directory::scan_key(), &Scan::default());
    }
}
