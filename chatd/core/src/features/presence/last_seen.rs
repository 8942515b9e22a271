//! Stores when a user was last online, so that a new leader can show it.
//!
//! The Attach of a foreground session stores its own time. The end of a user's last foreground session is
//! stored with the shard's next batch of ACKs. If that batch is lost, the time of the Attach remains.

use chat_wire::ids::UserId;

use crate::{
    features::erasure,
    rows::family,
    shard::{
        changes::Changes,
        keys::{self, Profile, Values},
        view::{Stepped, View},
    },
    store::{Key, Unreadable},
};

/// The end of a user's last foreground session.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Departure {
    /// Who went offline.
    #[prost(fixed64, tag = "1")]
    pub user: u64,
    /// When, in ms since 1970.
    #[prost(uint64, tag = "2")]
    pub unix_ms: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
struct LastSeen {
    #[prost(uint64, tag = "1")]
    unix_ms: u64,
}

fn key(user: UserId) -> Key {
    Key::new(user.key().0, family::LAST_SEEN, &[])
}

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

/// The stored time, unless the user is being erased.
pub(crate) fn read(rows: &impl Values, user: UserId) -> Result<Option<u64>, Unreadable> {
    let Some(stored) = rows.load::<LastSeen>(&key(user))? else {
        return Ok(None);
    };
    let is_closed = erasure::rows::state(rows)?.has_erasures
        && erasure::rows::erased(rows, user)?.is_some_and(|it| it.is_closed);
    Ok((!is_closed).then_some(stored.unix_ms))
}
