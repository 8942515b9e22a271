//! The outbox entries and the command that count what names a file. They need feature level 7.

use bytes::Bytes;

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
}

/// An outbox entry that tells a message's home that copies of the message are gone.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct CopyGone {
    #[prost(message, required, tag = "1")]
    pub(crate) message: Referrer,
    /// The id of the message or edit that has expired, or 0 if the reader has deleted the message.
    #[prost(int64, tag = "2")]
    pub(crate) version: i64,
    /// The inbox key of the reader of a direct message, or 0 for the copies of a group's message in one shard.
    #[prost(fixed64, tag = "3")]
    pub(crate) reader: u64,
}

/// The command that removes some references of expired messages, deleted groups and erased users. If there are none, it
/// withdraws some unused files.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct SweepFiles {
    /// The time up to which messages have expired in all shards, in ms since 1970.
    #[prost(uint64, tag = "1")]
    pub expired_ms: u64,
    /// A log index of this shard after which all outboxes were drained, or 0. A reference to a file that has changed
    /// later may still be on its way.
    #[prost(uint64, tag = "2")]
    pub drained_at: u64,
}
