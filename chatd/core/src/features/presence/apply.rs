//! Stores when a user was last online, so that a new leader can show it.
//!
//! The Attach of a foreground session stores its own time. The end of a user's last foreground session is
//! stored with the shard's next batch of ACKs. If that batch is lost, the time of the Attach remains.

use chat_proto::ids::UserId;

use super::rows::{LastSeen, key};
use crate::schema::command::marks::Departure;
use crate::schema::rows::keys::{self, Profile, Values as _};
use crate::schema::view::{Stepped, View};
use crate::shard::changes::Changes;

/// Stores the time at which a foreground session begins.
pub(crate) fn arrives(shard: &View<'_>, user: UserId, changes: &mut Changes) {
    let unix_ms = shard.context.ts_ms;
    changes.put(key(user), &LastSeen { unix_ms });
}

/// Stores the time of a departure, unless the account of that session has been erased.
pub(crate) fn departs(
    shard: &View<'_>,
    departure: Departure,
    changes: &mut Changes,
) -> Stepped<()> {
    let (user, unix_ms) = (UserId(departure.user), departure.unix_ms);
    let profile = shard.load::<Profile>(&keys::profile(user.key()))?;
    if profile.is_some_and(|profile| profile.created_ms <= unix_ms) {
        changes.put(key(user), &LastSeen { unix_ms });
    }
    Ok(())
}
