//! The command that records the life of an uploaded file. It needs feature level 3. The file's bytes
//! are in a folder or a bucket, and never in the log.

use bytes::Bytes;
use chat_proto::ids::{MSG_ID_EPOCH_MS, MSG_ID_MAX_MS, MsgId, ShardId};
use chat_proto::media::Address;

/// The `used_ms` of a file that only its references keep. It precedes every cutoff.
pub const ENDED_MS: u64 = 1;

/// A file of a user, as its row stores it.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct MediaFile {
    /// The user who uploads it.
    #[prost(fixed64, tag = "1")]
    pub user: u64,
    /// The id that the client chose.
    #[prost(fixed64, tag = "2")]
    pub id: u64,
    /// The 16 random bytes of its address.
    #[prost(bytes = "bytes", tag = "3")]
    pub secret: Bytes,
    /// The size that the client announced, which the finished file has.
    #[prost(uint64, tag = "4")]
    pub size_bytes: u64,
    /// The type that the client announced.
    #[prost(string, tag = "5")]
    pub mime_type: String,
    /// The name under which a download is saved.
    #[prost(string, tag = "6")]
    pub name: String,
    /// The id of the S3 multipart upload, until the file is stored.
    #[prost(string, tag = "7")]
    pub multipart_id: String,
    /// When the upload began, in ms since 1970.
    #[prost(uint64, tag = "8")]
    pub created_ms: u64,
    /// The file's state.
    #[prost(enumeration = "MediaState", tag = "9")]
    pub state: i32,
    /// When the file is removed unless it is stored, in ms since 1970.
    #[prost(uint64, tag = "10")]
    pub due_ms: u64,
    /// The unresolved reports that name the file.
    #[prost(uint32, tag = "11")]
    pub reports: u32,
    /// Its user has deleted the file, which is stored only for those reports.
    #[prost(bool, tag = "12")]
    pub is_withdrawn: bool,
    /// The file can end with its messages. It is false for a sticker, and before feature level 6.
    #[prost(bool, tag = "13")]
    pub may_expire: bool,
    /// When the file was last declared, or sent without a reference, in ms since 1970, or [`ENDED_MS`]. It is 0 if the file
    /// does not end with a message.
    #[prost(uint64, tag = "14")]
    pub used_ms: u64,
    /// The group with whose deletion the file ends, or 0.
    #[prost(fixed64, tag = "15")]
    pub group: u64,
    /// The file is withdrawn and a later upload has its id, so the key of its row includes the secret.
    #[prost(bool, tag = "16")]
    pub is_displaced: bool,
    /// The messages and stored values that name the file.
    #[prost(uint32, tag = "17")]
    pub references: u32,
    /// The file was uploaded at feature level 7 or later, so `references` includes all of its uses.
    #[prost(bool, tag = "18")]
    pub is_counted: bool,
    /// The log index at which the references or `used_ms` last changed, from feature level 7 on.
    #[prost(uint64, tag = "19")]
    pub changed_at: u64,
    /// The time of that change, in ms since 1970.
    #[prost(uint64, tag = "20")]
    pub changed_ms: u64,
}

impl MediaFile {
    /// Whether the file's last use has ended. Until the sweep, its user or a reference that was on its way can bring it back.
    #[must_use]
    pub fn is_unused(&self) -> bool {
        self.state() == MediaState::Stored && self.used_ms == ENDED_MS && self.references == 0
    }

    /// The number by which a purge round finds the runs that have the file's name. An older file has none.
    pub(crate) fn subject(&self) -> Option<i64> {
        let ms = self
            .created_ms
            .saturating_sub(MSG_ID_EPOCH_MS)
            .min(MSG_ID_MAX_MS);
        self.is_counted.then(|| MsgId::new(ms, ShardId(0), 1).0)
    }

    /// Whether the file is gone for its user.
    #[must_use]
    pub fn is_deleted(&self) -> bool {
        self.is_withdrawn || self.state() == MediaState::Deleting
    }

    /// The file's stable address.
    #[must_use]
    pub fn address(&self) -> Address {
        Address {
            user: self.user,
            id: self.id,
            secret: self.secret[..].try_into().map_or(0, u128::from_be_bytes),
        }
    }
}

/// The states of a file, in the only order in which it can pass through them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum MediaState {
    /// Parts may be uploaded.
    Uploading = 0,
    /// The file can be downloaded.
    Stored = 1,
    /// The bytes are being removed, and the row is deleted afterwards.
    Deleting = 2,
}

/// A change of one file. Applying it twice has the same effect as applying it once.
#[derive(Clone, PartialEq, prost::Message)]
pub struct MediaChange {
    /// The file's user.
    #[prost(fixed64, tag = "1")]
    pub user: u64,
    /// The file's id.
    #[prost(fixed64, tag = "2")]
    pub id: u64,
    /// The file's secret. The change leaves alone a later file that has the same id.
    #[prost(bytes = "bytes", tag = "3")]
    pub secret: Bytes,
    /// The change to make.
    #[prost(oneof = "MediaStep", tags = "4, 5, 6, 7, 8, 9, 10")]
    pub step: Option<MediaStep>,
}

/// The kinds of change.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum MediaStep {
    /// Creates the row and charges the quota, unless the id has a row.
    #[prost(message, tag = "4")]
    Create(MediaReservation),
    /// Records that the store has the whole file.
    #[prost(message, tag = "5")]
    Finish(()),
    /// Begins the removal.
    #[prost(message, tag = "6")]
    Delete(()),
    /// Begins the removal, unless the file is stored.
    #[prost(message, tag = "7")]
    Expire(()),
    /// Records that the bytes are removed: deletes the row and frees the quota.
    #[prost(message, tag = "8")]
    Forget(()),
    /// Begins the removal as soon as no report names the file. It needs feature level 5.
    #[prost(message, tag = "9")]
    Withdraw(()),
    /// Like `Withdraw`, if this is still the file's `used_ms` and it has no references. It needs feature level 6.
    #[prost(uint64, tag = "10")]
    WithdrawUnused(u64),
}

/// A new upload, with the limits of the node that proposes it.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct MediaReservation {
    /// The same as [`MediaFile::size_bytes`].
    #[prost(uint64, tag = "1")]
    pub size_bytes: u64,
    /// The same as [`MediaFile::mime_type`].
    #[prost(string, tag = "2")]
    pub mime_type: String,
    /// The same as [`MediaFile::name`].
    #[prost(string, tag = "3")]
    pub name: String,
    /// The same as [`MediaFile::multipart_id`].
    #[prost(string, tag = "4")]
    pub multipart_id: String,
    /// The most bytes of all the user's files.
    #[prost(uint64, tag = "5")]
    pub quota_bytes: u64,
    /// The time for finishing the upload.
    #[prost(uint64, tag = "6")]
    pub timeout_ms: u64,
    /// The conversation for which the client uploads the file, or 0. It needs feature level 6.
    #[prost(fixed64, tag = "7")]
    pub conversation: u64,
}

/// The last address in a URL's path. Browsers also follow a URL with spaces around it, with tabs and line ends
/// in it, or with backslashes for slashes.
#[must_use]
pub fn find_address(url: &str) -> Option<Address> {
    let path = url.split(['?', '#']).next()?;
    let path = path.replace(['\t', '\n', '\r'], "");
    let mut parts = path.rsplit(|it: char| !it.is_ascii_alphanumeric());
    parts.find_map(|part| part.parse().ok())
}

/// The address that follows the last media path anywhere in a URL. The SDKs of version 0.1.5 load that file, even if
/// it is in the query or the fragment.
#[must_use]
pub fn find_last_address(url: &str) -> Option<Address> {
    let (_, rest) = url.rsplit_once(chat_proto::media::PATH)?;
    let mut parts = rest.split(|it: char| !it.is_ascii_alphanumeric());
    parts.next()?.parse().ok()
}

/// An outbox entry that tells a user's shard that a message or a picture has one of that user's files.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct FileUse {
    #[prost(string, tag = "1")]
    pub(crate) address: String,
    #[prost(fixed64, tag = "2")]
    pub(crate) conversation: u64,
    /// The time of the message, or 0 for a picture.
    #[prost(uint64, tag = "3")]
    pub(crate) used_ms: u64,
    #[prost(bool, tag = "4")]
    pub(crate) is_by_other: bool,
}

/// An outbox entry that tells a file's shard that a report names the file, or no longer does.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct FileReport {
    #[prost(string, tag = "1")]
    pub(crate) address: String,
    #[prost(bool, tag = "2")]
    pub(crate) is_resolved: bool,
}
