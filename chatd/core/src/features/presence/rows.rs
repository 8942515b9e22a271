//! The row with the time at which a user was last online.

use chat_proto::ids::UserId;

use crate::replication::store::{Key, Unreadable};
use crate::schema::rows::keys::Values;
use crate::schema::rows::{erasure, family};

#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(super) struct LastSeen {
    #[prost(uint64, tag = "1")]
    pub(super) unix_ms: u64,
}

pub(super) fn key(user: UserId) -> Key {
    Key::new(user.key().0, family::LAST_SEEN, &[])
}

/// The stored time, unless the user is being erased.
pub(crate) fn last_seen(rows: &impl Values, user: UserId) -> Result<Option<u64>, Unreadable> {
    let Some(stored) = rows.load::<LastSeen>(&key(user))? else {
        return Ok(None);
    };
    let is_closed = erasure::load_state(rows)?.has_erasures
        && erasure::load_erased(rows, user)?.is_some_and(|it| it.is_closed);
    Ok((!is_closed).then_some(stored.unix_ms))
}
