//! The keys and values of the rows of files.

use chat_proto::ids::UserId;
use prost::Message;

use crate::replication::store::Key;
use crate::schema::command::media::MediaFile;
use crate::schema::rows::family::{FILE, MEDIA_REMOVAL, MEDIA_USAGE};
use crate::schema::rows::keys;

/// The value of a removal row, which names its file.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct Removal {
    #[prost(fixed64, tag = "1")]
    pub(crate) user: u64,
    #[prost(fixed64, tag = "2")]
    pub(crate) id: u64,
}

pub(crate) fn file_key(user: u64, id: u64) -> Key {
    Key::new(UserId(user).key().0, FILE, &id.to_be_bytes())
}

pub(crate) fn usage_key(user: u64) -> Key {
    Key::new(UserId(user).key().0, MEDIA_USAGE, &[])
}

pub(crate) fn removal_key(file: &MediaFile) -> Key {
    keys::of_shard(MEDIA_REMOVAL, &[file.due_ms, file.user, file.id])
}
