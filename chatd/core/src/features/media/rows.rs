//! The keys and values of the rows of files.

use chat_proto::ids::UserId;
use prost::Message;

use crate::replication::store::Key;
use crate::schema::command::media::{ENDED_MS, MediaFile, MediaState};
use crate::schema::rows::family::{FILE, MEDIA_REMOVAL, MEDIA_USAGE};
use crate::schema::rows::keys;

/// The value of a removal row, which names its file.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Removal {
    #[prost(fixed64, tag = "1")]
    pub(crate) user: u64,
    #[prost(fixed64, tag = "2")]
    pub(crate) id: u64,
    /// The secret of a displaced file.
    #[prost(bytes = "vec", tag = "3")]
    pub(crate) secret: Vec<u8>,
}

impl Removal {
    pub(crate) fn of(file: &MediaFile) -> Self {
        let secret = if file.is_displaced {
            &file.secret[..]
        } else {
            &[]
        };
        Self {
            user: file.user,
            id: file.id,
            secret: secret.into(),
        }
    }

    pub(crate) fn file_key(&self) -> Key {
        displaced_key(self.user, self.id, &self.secret)
    }
}

/// Removal rows form three lists, which the first number of their keys tells apart: the time at which a file is due,
/// `USED` plus the time of its last use, and the id of its group.
pub(crate) const USED: u64 = 1 << 62;

pub(crate) fn displaced_key(user: u64, id: u64, secret: &[u8]) -> Key {
    Key::new(
        UserId(user).key().0,
        FILE,
        &[&id.to_be_bytes(), secret].concat(),
    )
}

/// The first files that end with a group.
pub(crate) fn of_group(group: u64, limit: usize) -> crate::replication::store::Range {
    keys::all(keys::SHARD, MEDIA_REMOVAL, &group.to_be_bytes(), limit)
}

pub(crate) fn file_key(user: u64, id: u64) -> Key {
    Key::new(UserId(user).key().0, FILE, &id.to_be_bytes())
}

pub(crate) fn usage_key(user: u64) -> Key {
    Key::new(UserId(user).key().0, MEDIA_USAGE, &[])
}

/// The keys of a file's removal rows.
pub(crate) fn removal_keys(file: &MediaFile) -> impl Iterator<Item = Key> {
    let is_stored = file.state() == MediaState::Stored;
    let is_bound = is_stored && !file.is_withdrawn && file.used_ms != 0;
    let lists = [
        (!is_stored).then_some(file.due_ms),
        is_bound.then_some(USED + file.used_ms),
        (is_bound && file.group != 0 && file.used_ms != ENDED_MS).then_some(file.group),
    ];
    // Two files with one id can be due in the same millisecond.
    let id = if file.is_displaced {
        keys::word(&file.secret, 0)
    } else {
        file.id
    };
    let key = move |list| keys::of_shard(MEDIA_REMOVAL, &[list, file.user, id]);
    lists.into_iter().flatten().map(key)
}
