//! The outbox entries and the command that count what names a file. They need feature level 7.

use bytes::Bytes;

use crate::replication::store::Key;
use crate::schema::rows::{family::FILE_SCAN, keys};

/// The `version` of a message that the scan has found. Its references end when every shard has expired its time.
pub(crate) const FOUND: i64 = -1;

/// A message or a stored value that can name files. The shard of `home` has the list of those files.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Referrer {
    /// The inbox key of the group, of the receiver of a direct message, or of the user who has the value.
    #[prost(fixed64, tag = "1")]
    pub(crate) home: u64,
    /// The id of the message, or a negative number that tells the values of one user or group apart.
    #[prost(sfixed64, tag = "2")]
    pub(crate) id: i64,
    /// The inbox key of the sender of a direct message, and otherwise 0.
    #[prost(fixed64, tag = "3")]
    pub(crate) sender: u64,
}

/// An outbox entry that tells a user's shard that a referrer names files of that user, or has ceased to.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct FileReferences {
    #[prost(message, required, tag = "1")]
    pub(crate) referrer: Referrer,
    /// The addresses of the files, with 32 bytes each.
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) addresses: Bytes,
    #[prost(enumeration = "ReferenceChange", tag = "3")]
    pub(crate) change: i32,
    /// The app of the referrer's home, or empty if that is unknown or the references end.
    #[prost(bytes = "bytes", tag = "4")]
    pub(crate) app: Bytes,
    /// When the referrer has begun to name the files, in ms since 1970, or 0 if the scan has found it.
    #[prost(uint64, tag = "5")]
    pub(crate) since_ms: u64,
}

/// What happens to a reference. Each kind that is added keeps the file, and the kinds differ in what follows afterwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum ReferenceChange {
    /// The reference ends.
    Removed = 0,
    /// The file's user has sent it or made it a picture, so the file ends with its last reference.
    AddedByUploader = 1,
    /// Somebody else has. A file that its user has not used yet, such as a sticker, then stays for good.
    AddedByOther = 2,
    /// Account data or a `custom` field names the file, which decides nothing about its end.
    AddedInData = 3,
    /// The scan has found a message of the file's user. A file that level 6 would let expire ends with its last reference.
    FoundFromUploader = 4,
    /// The same without a reference, because the message has lost the file while the scan was on its way.
    LostBeforeFound = 5,
}

/// An outbox entry that tells a message's home that copies of the message are gone.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct CopyGone {
    #[prost(message, required, tag = "1")]
    pub(crate) message: Referrer,
    /// The id of the message or edit that has expired, `FOUND`, or 0 if the reader has deleted the message.
    #[prost(int64, tag = "2")]
    pub(crate) version: i64,
    /// The inbox key of the reader of a direct message, or 0 for the copies of a group's message in one shard.
    #[prost(fixed64, tag = "3")]
    pub(crate) reader: u64,
}

/// The row of a shard that has yet to find the uses of files from before feature level 7.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct FileScan {
    /// When the shard has reached that level, in ms since 1970.
    #[prost(uint64, tag = "1")]
    pub(crate) since_ms: u64,
    /// The key at which the next page begins, or empty at the start.
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) next: Vec<u8>,
}

impl FileScan {
    pub(crate) fn key() -> Key {
        keys::of_shard(FILE_SCAN, &[])
    }
}

/// An outbox entry that tells the home of a message or a value which files the scan has found in it.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct FoundUse {
    #[prost(message, required, tag = "1")]
    pub(crate) referrer: Referrer,
    /// The addresses of the files, with 32 bytes each.
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) addresses: Bytes,
    /// The author of the message. It and the following fields are 0 for a value.
    #[prost(fixed64, tag = "3")]
    pub(crate) author: u64,
    /// The conversation, as the home sees it.
    #[prost(fixed64, tag = "4")]
    pub(crate) conversation: u64,
    /// The id of the message, or of the edit that names the files.
    #[prost(int64, tag = "5")]
    pub(crate) version: i64,
    /// The time by which that version was stored, in ms since 1970.
    #[prost(uint64, tag = "6")]
    pub(crate) stored_ms: u64,
    /// A deletion or an edit has taken the files from the message since the scan began.
    #[prost(bool, tag = "7")]
    pub(crate) is_lost: bool,
}

/// What the scan has found in one page of rows.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ScannedPage {
    /// The scan's `next` when the page was read.
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) from: Vec<u8>,
    /// Its new value, or empty at the end.
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) next: Vec<u8>,
    #[prost(message, repeated, tag = "3")]
    pub(crate) uses: Vec<FoundUse>,
}

/// The command that removes some references of expired messages, deleted groups and erased users. If there are none, it
/// withdraws some unused files.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct SweepFiles {
    /// The time up to which messages have expired in all shards, in ms since 1970.
    #[prost(uint64, tag = "1")]
    pub expired_ms: u64,
    /// A log index of this shard after which all outboxes were drained, or 0. A reference to a file that has changed
    /// later may still be on its way.
    #[prost(uint64, tag = "2")]
    pub drained_at: u64,
    /// A page of the scan, which the command records in place of its other work.
    #[prost(message, optional, boxed, tag = "3")]
    pub scanned: Option<Box<ScannedPage>>,
}
