//! The reads of uploaded files, their reply, and the rule for a user's quota.

use chat_proto::error::{Code, Refusal};

use crate::schema::command::media::MediaFile;

/// The most files in one reply.
pub const PAGE_FILES: usize = 32;
/// The most files of one user.
pub const MAX_FILES: u32 = 1_000_000;
/// The most unfinished uploads of one user.
pub const MAX_UPLOADS: u32 = 256;

/// A read of the rows of files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MediaQuery {
    /// The file that has an id, and the user's usage.
    File {
        /// The file's user.
        user: u64,
        /// The file's id.
        id: u64,
    },
    /// A reported file whose id a later upload has taken. It needs feature level 6.
    Displaced {
        /// The file's user.
        user: u64,
        /// The file's id.
        id: u64,
        /// The first half of its secret.
        high: u64,
        /// The second half.
        low: u64,
    },
    /// A page of a user's files by id, and the user's usage.
    List {
        /// The user.
        user: u64,
        /// The last id of the previous page, or 0.
        after: u64,
    },
    /// A page of the shard's files whose removal is due, oldest first.
    Due,
    /// A page of the shard's files without references whose last use is not after this time, oldest first. It needs feature level 6.
    UsedUntil(u64),
    /// One file of each user with files, for a page of the shard's inboxes. It needs feature level 7.
    Owners {
        /// The [`MediaRows::last_inbox`] of the previous page, or 0.
        after: u64,
    },
}

/// The reply to a read or a change of files.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct MediaRows {
    /// The files that were found.
    #[prost(message, repeated, tag = "1")]
    pub files: Vec<MediaFile>,
    /// The usage of the user whom the call names.
    #[prost(message, required, tag = "2")]
    pub usage: MediaUsage,
    /// The last inbox that [`MediaQuery::Owners`] has read, if more may follow.
    #[prost(fixed64, optional, tag = "3")]
    pub last_inbox: Option<u64>,
}

/// The result of one step of the sweep.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Swept {
    /// The log index of the step.
    #[prost(uint64, tag = "1")]
    pub position: u64,
    /// The step has found work, so another one may find more.
    #[prost(bool, tag = "2")]
    pub has_changed: bool,
}

/// The sums over a user's files. A file counts from its creation until its bytes are removed.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct MediaUsage {
    /// The sum of the announced sizes.
    #[prost(uint64, tag = "1")]
    pub bytes: u64,
    /// The number of files.
    #[prost(uint32, tag = "2")]
    pub files: u32,
    /// The number of files that are being uploaded.
    #[prost(uint32, tag = "3")]
    pub uploads: u32,
    /// The part of `bytes` that only reports keep.
    #[prost(uint64, tag = "4")]
    pub withdrawn_bytes: u64,
}

impl MediaUsage {
    /// The usage without the files that only reports keep, unless those exceed a further quota.
    #[must_use]
    pub fn as_shown(self, quota_bytes: u64) -> Self {
        let hidden = self.withdrawn_bytes.min(quota_bytes);
        Self {
            bytes: self.bytes.saturating_sub(hidden),
            withdrawn_bytes: self.withdrawn_bytes - hidden,
            ..self
        }
    }

    /// Checks that one more upload fits.
    ///
    /// # Errors
    /// A refusal that names the limit.
    pub fn admits(&self, size_bytes: u64, quota_bytes: u64) -> Result<(), Refusal> {
        let used = self.bytes;
        let (code, message) = if used
            .checked_add(size_bytes)
            .is_none_or(|sum| sum > quota_bytes)
        {
            let used = used.saturating_sub(self.withdrawn_bytes);
            let message = format!(
                "the file has {size_bytes} bytes, and {used} of the quota of {quota_bytes} are in use: \
                 delete files or unfinished uploads"
            );
            (Code::QuotaExceeded, message)
        } else if self.files >= MAX_FILES {
            (
                Code::QuotaExceeded,
                format!("a user has at most {MAX_FILES} files: delete some"),
            )
        } else if self.uploads >= MAX_UPLOADS {
            let message = format!(
                "a user has at most {MAX_UPLOADS} unfinished uploads: finish or delete some"
            );
            (Code::LimitExceeded, message)
        } else {
            return Ok(());
        };
        Err(Refusal::new(code, message))
    }
}
