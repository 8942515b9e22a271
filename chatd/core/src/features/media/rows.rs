//! The keys and values of the rows of files, and of what names them.

use bytes::Bytes;
use chat_proto::{
    ids::{InboxKey, UserId},
    media::Address,
};
use prost::Message;

use crate::replication::store::{Key, Range, Unreadable};
use crate::schema::command::file_references::{FoundUse, Referrer};
use crate::schema::command::media::{ENDED_MS, MediaFile, MediaState};
use crate::schema::rows::app_move::Moves;
use crate::schema::rows::family::{
    FILE, FILE_COPY, FILE_REFERENCE, FILE_REFERRER, FILE_RELEASE, MEDIA_REMOVAL, MEDIA_USAGE,
};
use crate::schema::rows::keys::{self, Values};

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

/// The first files without references whose last use is not after this time.
pub(crate) fn unused_until(ms: u64, limit: usize) -> Range {
    let last = [USED + ms.min(USED - 1), u64::MAX, u64::MAX];
    let [from, to] = [[USED, 0, 0], last].map(|it| keys::of_shard(MEDIA_REMOVAL, &it));
    keys::headers(from, to, limit)
}

/// The first files that end with a group.
pub(crate) fn of_group(group: u64, limit: usize) -> Range {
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
        (is_bound && file.references == 0).then_some(USED + file.used_ms),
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

/// The files that a message or a stored value names.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Referred {
    /// The addresses, with 32 bytes each.
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) addresses: Bytes,
    /// The user who has written the message, or 0 for a stored value.
    #[prost(fixed64, tag = "2")]
    pub(crate) author: u64,
    /// The log index at which the row was last written.
    #[prost(uint64, tag = "3")]
    pub(crate) position: u64,
    /// The id of the message or edit that has created the row. The expiry of its copies ends the row.
    #[prost(int64, tag = "4")]
    pub(crate) version: i64,
    /// The inbox keys of the users who still have a direct message.
    #[prost(fixed64, repeated, tag = "5")]
    pub(crate) readers: Vec<u64>,
    /// The sum of the weights of the shards that still have a group's message.
    #[prost(uint64, tag = "6")]
    pub(crate) weight: u64,
    /// If the row was imported from another cluster, the time under which its expiry is listed.
    #[prost(uint64, tag = "7")]
    pub(crate) imported_ms: u64,
}

/// An erased user or a deleted group whose referrers are being ended.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Release {
    /// The log index of the erasure or deletion. Later referrers belong to a new account or group.
    #[prost(uint64, tag = "1")]
    pub(crate) position: u64,
    /// The sub-key of the first row that is left to check, or empty at the start.
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) next: Vec<u8>,
}

/// The ids of the referrers that are no messages. Those of account data are hashes below them.
pub(crate) const PICTURE: i64 = -1;
pub(crate) const CUSTOM: i64 = -2;

pub(crate) const fn value_referrer(home: InboxKey, id: i64) -> Referrer {
    Referrer {
        home: home.0,
        id,
        sender: 0,
    }
}

/// The referrer of the account data with this key.
pub(crate) fn datum_referrer(key: &Key) -> Referrer {
    let hash = keys::word(blake3::hash(key.sub()).as_bytes(), 0);
    value_referrer(InboxKey(key.inbox), i64::MIN + (hash >> 2).cast_signed())
}

/// The key that lists a referrer under an inbox key. Only the row under its home has a value.
pub(crate) fn listing_key(owner: u64, referrer: &Referrer) -> Key {
    let Referrer { home, id, sender } = *referrer;
    let sub = [owner, id.cast_unsigned(), home, sender].map(u64::to_be_bytes);
    Key::new(keys::SHARD.0, FILE_REFERRER, sub.as_flattened())
}

pub(crate) fn referrer_key(referrer: &Referrer) -> Key {
    listing_key(referrer.home, referrer)
}

/// The referrer that the key of a listing names.
pub(crate) fn listed_referrer(key: &Key) -> Referrer {
    Referrer {
        home: key.number(16),
        id: key.number(8).cast_signed(),
        sender: key.number(24),
    }
}

/// The first referrers that are listed under an inbox key.
pub(crate) fn listings(owner: u64, limit: usize) -> Range {
    keys::all(keys::SHARD, FILE_REFERRER, &owner.to_be_bytes(), limit)
}

pub(crate) fn release_key(owner: u64) -> Key {
    keys::of_shard(FILE_RELEASE, &[owner])
}

pub(crate) fn first_release() -> Range {
    keys::all(keys::SHARD, FILE_RELEASE, &[], 1)
}

/// The key under which a command records the copies of its body.
pub(crate) fn copy_key(position: u64, body_offset: u32) -> Key {
    keys::of_shard(FILE_COPY, &[position, body_offset.into()])
}

/// The first copies that were stored up to a log index.
pub(crate) fn copies_through(position: u64, limit: usize) -> Range {
    keys::headers(copy_key(0, 0), copy_key(position, u32::MAX), limit)
}

/// The key under which a shard records its copies of a message that the scan has found.
pub(crate) fn found_key(found: &FoundUse) -> Key {
    let Referrer { home, sender, .. } = found.referrer;
    let version = found.version.cast_unsigned();
    keys::of_shard(FILE_COPY, &[USED + found.stored_ms, version, home, sender])
}

/// The first such copies that were stored up to a time. An import lists ended messages under the time 0. That time is skipped
/// during an import, because a file that arrives after its reference has ended would never be removed.
pub(crate) fn found_until(rows: &impl Values, ms: u64, limit: usize) -> Result<Range, Unreadable> {
    let first_ms = u64::from(!Moves::load(rows)?.locked.is_empty());
    let last = [
        USED + ms.clamp(first_ms, USED - 1),
        u64::MAX,
        u64::MAX,
        u64::MAX,
    ];
    let [from, to] = [[USED + first_ms, 0, 0, 0], last].map(|it| keys::of_shard(FILE_COPY, &it));
    Ok(keys::headers(from, to, limit))
}

pub(crate) fn reference_key(address: Address, referrer: &Referrer) -> Key {
    let named = [&address.to_bytes(), referrer_key(referrer).sub()].concat();
    let digest = blake3::hash(&named);
    let inbox = UserId(address.user).key();
    Key::new(inbox.0, FILE_REFERENCE, &digest.as_bytes()[..16])
}

pub(crate) fn decode_addresses(bytes: &[u8]) -> impl Iterator<Item = Address> {
    bytes.as_chunks().0.iter().map(Address::from_bytes)
}

pub(crate) fn encode_addresses<'a>(addresses: impl IntoIterator<Item = &'a Address>) -> Bytes {
    addresses.into_iter().flat_map(|it| it.to_bytes()).collect()
}
