//! The commands of online backups: the cut in every shard, and the jobs in shard 0.

use bytes::Bytes;

use super::places::{DiskNames, MediaFound, MediaSearched, Places, SameMedia, SeenPlaces};

/// A flush that marks the shard's state for a backup. It stands alone in its entry.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Cut {
    /// The number of the backup's job. Only the first cut with a number counts.
    #[prost(uint64, tag = "1")]
    pub number: u64,
}

/// What a job does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum JobKind {
    /// Creates a backup.
    Create = 0,
    /// Verifies a backup.
    Verify = 1,
    /// Deletes a backup.
    Delete = 2,
}

/// A job on the backups. As a command it starts the job, unless another one runs.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct BackupJob {
    /// The job's number. It is assigned when the job starts, and rises with every job.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// What the job does.
    #[prost(enumeration = "JobKind", tag = "2")]
    pub kind: i32,
    /// The ID of the backup.
    #[prost(string, tag = "3")]
    pub backup: String,
    /// A digest of `backup.url`. It is 0 before feature level 4.
    #[prost(fixed64, tag = "20")]
    pub destination: u64,
    /// The requester's label.
    #[prost(string, tag = "4")]
    pub label: String,
    /// A random number by which a repeated command is recognized.
    #[prost(fixed64, tag = "5")]
    pub token: u64,
    /// How many backups stay after a new one; 0 is no limit.
    #[prost(uint32, tag = "6")]
    pub keep_last: u32,
    /// The age at which backups expire after a new one; 0 is no limit.
    #[prost(uint64, tag = "7")]
    pub max_age_s: u64,
    /// When the job started, in ms since 1970.
    #[prost(uint64, tag = "8")]
    pub started_ms: u64,
    /// When the job ended, in ms since 1970.
    #[prost(uint64, optional, tag = "9")]
    pub ended_ms: Option<u64>,
    /// Why the job failed.
    #[prost(string, optional, tag = "10")]
    pub error: Option<String>,
    /// The sum of [`ShardProgress::total_bytes`].
    #[prost(uint64, tag = "11")]
    pub total_bytes: u64,
    /// The sum of [`ShardProgress::done_bytes`].
    #[prost(uint64, tag = "12")]
    pub done_bytes: u64,
    /// The sum of [`ShardProgress::uploaded_bytes`].
    #[prost(uint64, tag = "13")]
    pub uploaded_bytes: u64,
    /// The options of format 2. They are absent before feature level 5, and the backup then has format 1.
    #[prost(message, optional, tag = "21")]
    pub options: Option<BackupOptions>,
    /// The sum of [`ShardProgress::missing_files`].
    #[prost(uint64, tag = "22")]
    pub missing_files: u64,
}

/// What all nodes must agree on while they write a backup of format 2.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct BackupOptions {
    /// The public ID of the key that encrypts the backup.
    #[prost(fixed64, optional, tag = "1")]
    pub key: Option<u64>,
    /// Whether the backup includes the media files.
    #[prost(bool, tag = "2")]
    pub has_media: bool,
}

/// The progress of a job on one shard.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ShardProgress {
    /// The shard.
    #[prost(uint32, tag = "1")]
    pub shard: u32,
    /// The size of the shard's segments at the cut.
    #[prost(uint64, tag = "2")]
    pub total_bytes: u64,
    /// The bytes of those segments that are in the destination, or verified.
    #[prost(uint64, tag = "3")]
    pub done_bytes: u64,
    /// The bytes of those segments that this job has uploaded.
    #[prost(uint64, tag = "4")]
    pub uploaded_bytes: u64,
    /// The hash of the uploaded list of its segments. It is empty until the shard is complete.
    #[prost(bytes = "bytes", tag = "5")]
    pub list: Bytes,
    /// The hash of the uploaded list of its media files. It is empty without files, and in format 1.
    #[prost(string, tag = "6")]
    pub media_list: String,
    /// The media files that its rows name and of which no copy exists. It is 0 in format 1.
    #[prost(uint64, tag = "7")]
    pub missing_files: u64,
}

/// Records the progress of the running job. A complete shard stays as it is.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct BackupProgress {
    /// The job's number.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// The shards that have advanced.
    #[prost(message, repeated, tag = "2")]
    pub shards: Vec<ShardProgress>,
}

/// Ends the running job, and releases its cut.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct EndBackupJob {
    /// The job's number.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// Why the job failed.
    #[prost(string, optional, tag = "2")]
    pub error: Option<String>,
    /// When the oldest remaining backup started, or 0 if none remains. It is absent if the job has
    /// not cleaned the destination.
    #[prost(uint64, optional, tag = "3")]
    pub oldest_backup_ms: Option<u64>,
    /// An operator states that no backup is left outside this [`BackupJob::destination`], which is 0 if the cluster
    /// has none, and no data in earlier media storage or on removed disks. Such a command names no job.
    #[prost(fixed64, optional, tag = "4")]
    pub only_destination: Option<u64>,
    /// What that statement covers, from feature level 7 on. It is refused if shard 0 knows of another place.
    #[prost(message, optional, tag = "5")]
    pub seen: Option<SeenPlaces>,
}

/// What a restored cluster may do to its source's locations and receivers. See `chat_admin::ClusterRole`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Role {
    /// It has replaced its source, or has none.
    Owner = 0,
    /// It changes nothing of its source.
    Copy = 1,
    /// It acts as a copy until its source's lease has expired.
    Successor = 2,
    /// Its source may still run, so it deletes no media file.
    Unconfirmed = 3,
}

impl Role {
    /// Whether the cluster leaves its source's locations and receivers alone.
    #[must_use]
    pub const fn acts_as_copy(self) -> bool {
        matches!(self, Self::Copy | Self::Successor)
    }
}

/// The newest restore of a cluster, from a backup or from disk snapshots.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Provenance {
    /// The generation that the restore began.
    #[prost(uint32, tag = "1")]
    pub generation: u32,
    /// The cluster's role since then.
    #[prost(enumeration = "Role", tag = "2")]
    pub role: i32,
    /// The ID of the source. After a restore from snapshots it is the cluster's own.
    #[prost(fixed64, tag = "3")]
    pub source: u64,
    /// The ID of the backup, if one was restored.
    #[prost(string, optional, tag = "4")]
    pub backup: Option<String>,
    /// Whether the source had feature level 6, and so has a lease in each of its locations.
    #[prost(bool, tag = "5")]
    pub source_has_leases: bool,
    /// The digests of the URLs of the source's webhooks.
    #[prost(fixed64, repeated, tag = "6")]
    pub receivers: Vec<u64>,
    /// Whether the restore has left out the media files, because their storage is the source's.
    #[prost(bool, tag = "7")]
    pub lacks_media: bool,
    /// Whether the promotion has seen the source's lease expire.
    #[prost(bool, tag = "8")]
    pub has_source_stopped: bool,
    /// The first shards that `restore.accept_loss` has named.
    #[prost(uint32, repeated, tag = "9")]
    pub accepted_shards: Vec<u32>,
    /// Whether `restore.accept_loss` has named the erasures.
    #[prost(bool, tag = "10")]
    pub accepts_erasures: bool,
    /// The erasures that the restore has left out, because they look like those of a rehearsal.
    #[prost(uint64, tag = "11")]
    pub skipped_erasures: u64,
    /// Whether the owner has yet to search the storage for the files of erased users, after a restore or a promotion.
    #[prost(bool, tag = "12")]
    pub has_erased_files: bool,
    /// Whether the cluster, or one that it was restored from, became the owner without finding a lease of its source.
    /// A promotion clears it.
    #[prost(bool, tag = "13")]
    pub source_may_run: bool,
    /// When an erasure last kept a file that no row names, or 0. In a copy it is the time of its own first deletion.
    #[prost(uint64, tag = "14")]
    pub kept_files_ms: u64,
    /// The newest `url_revision` of the source's webhooks. `receivers` has no room for those that have one.
    #[prost(uint64, tag = "15")]
    pub url_revision: u64,
    /// The removals that the restore has repeated. It is absent before feature level 7.
    #[prost(message, optional, tag = "16")]
    pub repeated: Option<RepeatedRemovals>,
}

/// How far a restore has read the lists of removals. A promotion leaves those out, because the copy may have undone some.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RepeatedRemovals {
    /// When the restore began to read, in ms since 1970.
    #[prost(uint64, tag = "1")]
    pub read_ms: u64,
    /// The digests of the lists that it has read although, by another clock, they may be later than that.
    #[prost(fixed64, repeated, tag = "2")]
    pub recent_lists: Vec<u64>,
}

impl Provenance {
    /// Whether erasures keep unknown files for a source that may run, or have kept one since the last promotion.
    #[must_use]
    pub const fn may_keep_files(&self) -> bool {
        self.source_may_run || self.kept_files_ms > 0
    }
}

/// The newest complete verification of the newest backup.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Verified {
    /// The ID of the backup.
    #[prost(string, tag = "1")]
    pub backup: String,
    /// The corruption that the verification found.
    #[prost(string, optional, tag = "2")]
    pub error: Option<String>,
    /// When the verification ended, in ms since 1970. It is 0 until one has.
    #[prost(uint64, tag = "3")]
    pub ended_ms: u64,
    /// When any verification last found corruption.
    #[prost(uint64, tag = "4")]
    pub damaged_ms: u64,
    /// The scheduled verification that is under way has found all lower shards intact.
    #[prost(uint32, tag = "5")]
    pub next_shard: u32,
}

/// Changes what shard 0 records beside the jobs, from feature level 6 on.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct BackupUpdate {
    /// The change.
    #[prost(
        oneof = "BackupStep",
        tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13"
    )]
    pub step: Option<BackupStep>,
}

/// The kinds of [`BackupUpdate`].
#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub enum BackupStep {
    /// Every restored node proposes this, and the first one of a generation counts.
    #[prost(message, tag = "1")]
    Restored(Provenance),
    /// An operator declares that the cluster replaces its source. The value is [`Provenance::has_source_stopped`].
    #[prost(bool, tag = "2")]
    Promote(bool),
    /// The source's lease has expired, so a successor becomes the owner.
    #[prost(message, tag = "3")]
    TakeOver(()),
    /// Sets [`Verified::next_shard`].
    #[prost(uint32, tag = "4")]
    VerifiedBelow(u32),
    /// A verification has ended. Only `backup` and `error` are read.
    #[prost(message, tag = "5")]
    Verified(Verified),
    /// Clears [`Provenance::lacks_media`].
    #[prost(message, tag = "6")]
    MediaRestored(()),
    /// Clears [`Provenance::has_erased_files`], unless a promotion has changed [`Provenance::source_may_run`] from
    /// this value during the search.
    #[prost(bool, tag = "7")]
    FilesErased(bool),
    /// Sets [`Provenance::kept_files_ms`].
    #[prost(message, tag = "8")]
    FilesKept(()),
    /// Replaces [`Backups::removed_disks`]. This step and the following ones need feature level 7.
    #[prost(message, tag = "9")]
    RemovedDisks(DiskNames),
    /// Sets [`Places::media`].
    #[prost(message, tag = "10")]
    MediaFound(MediaFound),
    /// Sets [`Places::has_files`].
    #[prost(message, tag = "11")]
    FirstUpload(()),
    /// Adds to [`Places::other_names`].
    #[prost(message, tag = "12")]
    SameMedia(SameMedia),
    /// Clears [`Places::needs_search`].
    #[prost(message, tag = "13")]
    MediaSearched(MediaSearched),
}

/// The jobs of a cluster.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Backups {
    /// The newest job of any kind.
    #[prost(message, optional, tag = "1")]
    pub job: Option<BackupJob>,
    /// The newest job that creates a backup.
    #[prost(message, optional, tag = "2")]
    pub last_attempt: Option<BackupJob>,
    /// The newest job that has created one.
    #[prost(message, optional, tag = "3")]
    pub last_success: Option<BackupJob>,
    /// No data in the destination is older than this time, in ms since 1970. It is 0 without any.
    #[prost(uint64, tag = "4")]
    pub oldest_backup_ms: u64,
    /// The clusters from which this one descends by restores, oldest first.
    #[prost(fixed64, repeated, tag = "5")]
    pub ancestors: Vec<u64>,
    /// The ID of this cluster. Only a reply has it.
    #[prost(fixed64, tag = "6")]
    pub cluster: u64,
    /// The progress of the running job, by shard. Only the reply to a query for it has it.
    #[prost(message, repeated, tag = "7")]
    pub shards: Vec<ShardProgress>,
    /// The [`BackupJob::destination`] of the newest job.
    #[prost(fixed64, tag = "8")]
    pub destination: u64,
    /// Like `oldest_backup_ms`, for the destinations that the cluster no longer looks at.
    #[prost(uint64, tag = "9")]
    pub elsewhere_ms: u64,
    /// The newest restore, if the cluster was restored. Only the reply to a query has it.
    #[prost(message, optional, tag = "10")]
    pub provenance: Option<Provenance>,
    /// The newest verification. Only the reply to a query has it.
    #[prost(message, optional, tag = "11")]
    pub verified: Option<Verified>,
    /// Where the cluster has data beside its nodes and backups. Only the reply to a query has it.
    #[prost(message, optional, tag = "12")]
    pub places: Option<Places>,
    /// The names of the disks of removed nodes that still exist. Only the reply to a query has them.
    #[prost(string, repeated, tag = "13")]
    pub removed_disks: Vec<String>,
}

impl Backups {
    /// The job that has not ended.
    #[must_use]
    pub fn running(&self) -> Option<&BackupJob> {
        self.job.as_ref().filter(|job| job.ended_ms.is_none())
    }

    /// Makes a job the newest one.
    pub(crate) fn set_job(&mut self, job: BackupJob) {
        if job.kind() == JobKind::Create {
            self.last_attempt = Some(job.clone());
            if job.ended_ms.is_some() && job.error.is_none() {
                self.last_success = Some(job.clone());
            }
        }
        self.job = Some(job);
    }
}
