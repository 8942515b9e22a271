//! `/v1/backups` and `/v1/backup-status`: online backups, and the jobs that create, verify and delete them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The code that begins a job's error if a key is missing. A job has no field for a code.
pub const KEY_NEEDED: &str = "KEY_NEEDED: ";

/// The request to create a backup in the destination that `backup.url` names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct BackupRequest {
    /// A label of at most 128 bytes. If the newest backup job has the same label, and that is not
    /// empty, the response is that job and no backup starts.
    pub label: String,
    /// How many requested backups to keep after this one, instead of `backup.keep_last`.
    /// 0 keeps all, or those of the last hour if old backups thin out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_last: Option<u32>,
    /// The age in seconds at which backups expire after this one, instead of `backup.max_age_s`.
    /// 0 is no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_age_s: Option<u64>,
}

/// What a job does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum BackupJobKind {
    /// It creates a backup, and then deletes those that have expired.
    Create,
    /// It reads a backup and checks every checksum.
    Verify,
    /// It deletes a backup, and the objects that no other backup needs.
    Delete,
    /// The node sent a kind that this version does not know.
    #[default]
    #[serde(other)]
    Unknown,
}

/// Whether a job has ended, and how.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum BackupJobState {
    /// The job continues, also after a node has failed.
    Running,
    /// The job is complete.
    Succeeded,
    /// The job has failed or was cancelled.
    Failed,
    /// The node sent a state that this version does not know.
    #[default]
    #[serde(other)]
    Unknown,
}

/// A job on the backups. A cluster runs one at a time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize, ToSchema)]
#[serde(default)]
pub struct BackupJob {
    /// Identifies the job. A later job has a higher number.
    pub number: u64,
    /// What the job does.
    pub kind: BackupJobKind,
    /// The ID of the backup that it creates, verifies or deletes.
    pub backup: String,
    /// The label of the request.
    pub label: String,
    /// Whether it has ended, and how.
    pub state: BackupJobState,
    /// Why it failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// When it started, in ms since 1970.
    pub started_ms: u64,
    /// When it ended, in ms since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ended_ms: Option<u64>,
    /// The size of the backup. It rises until every shard has reported its size.
    pub total_bytes: u64,
    /// The bytes that are in the destination, or that are verified.
    pub done_bytes: u64,
    /// The bytes that this job has uploaded. Earlier backups had stored the others.
    pub uploaded_bytes: u64,
}

impl BackupJob {
    /// The label of the automatic backup with this ID.
    #[must_use]
    pub fn automatic_label(backup: &str) -> String {
        format!("automatic-{backup}")
    }

    /// Whether the cluster has started this job because of `backup.interval_s`.
    #[must_use]
    pub fn is_automatic(&self) -> bool {
        self.label == Self::automatic_label(&self.backup)
    }
}

/// The state of the cluster's backup jobs. It does not depend on the destination being reachable.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize, ToSchema)]
#[serde(default)]
pub struct BackupStatus {
    /// The newest job of any kind, running or ended.
    pub job: Option<BackupJob>,
    /// The newest job that creates a backup, running or ended.
    pub last_attempt: Option<BackupJob>,
    /// The newest job that has created a backup. It holds all that was acknowledged before `started_ms`.
    pub last_success: Option<BackupJob>,
}

/// The state of the backup jobs, and what the newest backup lacks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct BackupReport {
    /// The jobs.
    #[serde(flatten)]
    pub status: BackupStatus,
    /// The media files that the backup of `last_success` lacks, because the media storage has lost
    /// them and no earlier backup has a copy.
    pub missing_media_files: u64,
    /// What the cluster may do to the locations and receivers that it was restored with.
    pub role: ClusterRole,
    /// The ID of the backup that the cluster was restored from.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restored_backup: Option<String>,
    /// What that restore was allowed to lose: the numbers of shards, and `erasures`.
    pub accepted_loss: Vec<String>,
    /// The erasures that the restore has left out, because their cluster looks like a finished rehearsal.
    pub skipped_erasures: u64,
    /// When an erasure last kept a file that the cluster does not list, because it may be somebody else's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kept_files_ms: Option<u64>,
    /// Whether the cluster was promoted, and still restores media files from `restore.url`.
    pub restores_media: bool,
    /// Whether this node's file `UNREPEATED_REMOVALS` lists removals that its restore could not repeat.
    pub lacks_removals: bool,
    /// Whether this node's file `MISSING_MEDIA` lists media files that its restore could not read.
    pub lacks_restored_files: bool,
    /// Why the cluster may not write to `backup.url`, for example because it is a copy of the owner.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub read_only: Option<String>,
    /// The IDs of the clusters that have backups in `backup.url`, other than this one and its ancestors.
    pub other_clusters: Vec<String>,
    /// The IDs of related clusters that also write to `backup.url` or `media.url`. Nothing that they may need is deleted.
    pub shared_with: Vec<String>,
    /// Those of them that have replaced this cluster. It deletes no media file until it is promoted.
    pub replaced_by: Vec<String>,
    /// The newest complete verification of the newest backup at that time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verification: Option<BackupVerification>,
    /// The value of `backup.verify_interval_s`. It is 0 if the cluster verifies only on request.
    pub verify_interval_s: u64,
    /// The time between two backups that the cluster takes by itself. It is 0 if it takes none.
    pub interval_s: u64,
    /// What the answering node has found in its `backup.url` within the last minute. It is absent without that
    /// setting, and until the node has looked after the backup of `last_success`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub destination: Option<DestinationState>,
    /// One sentence for each place outside the nodes that keeps erasures from `complete` until a person acts, with the remedy.
    pub data_left_behind: Vec<String>,
    /// The one of those sentences that says why the node can neither store nor erase media files.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub media_problem: Option<String>,
    /// The value of the last `PUT /v1/removed-disks`. It is absent before feature level 7.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub removed_disks: Option<Vec<String>>,
    /// Whether the cluster may have stored a media file. It is absent if the node cannot tell.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub has_media_files: Option<bool>,
}

/// Whether a restore from `backup.url` would find a backup of this cluster, and could read it with the node's keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct DestinationState {
    /// The ID of the newest backup of this cluster or of those that it has replaced.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub newest: Option<String>,
    /// Why the destination or the manifest of that backup cannot be read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// The disks of removed nodes that still exist. No erasure is `complete` while the list has an entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct RemovedDisks {
    /// Their names, such as those of PersistentVolumeClaims. There are at most 100, of at most 253 bytes each.
    pub disks: Vec<String>,
}

/// What a cluster may do to the backups, media files and receivers of the cluster that it was restored from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ClusterRole {
    /// The cluster was never restored, or it has replaced its source.
    #[default]
    Owner,
    /// The cluster changes nothing of its source, and sends nothing to the source's receivers.
    Copy,
    /// The cluster acts as a copy, and becomes the owner when the lease of its source has expired.
    Successor,
    /// The source holds no lease, so it may still run. The cluster deletes no media file until it is promoted.
    Unconfirmed,
    /// The node sent a role that this version does not know.
    #[serde(other)]
    Unknown,
}

/// The request to let a restored cluster replace its source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct PromoteRequest {
    /// Whether a copy stays one until this node has seen the source's lease expire. Repeat the request until then.
    pub if_stopped: bool,
    /// Whether a copy is promoted although that removes the files that it has deleted from its source's storage.
    pub delete_files: bool,
}

/// The result of reading a whole backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct BackupVerification {
    /// The ID of the backup.
    pub backup: String,
    /// When the verification ended, in ms since 1970.
    pub ended_ms: u64,
    /// When this or an earlier verification last found damage, in ms since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_damage_ms: Option<u64>,
    /// What is damaged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// A complete backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize, ToSchema)]
#[serde(default)]
pub struct Backup {
    /// The ID, such as `20260314T020000Z-5f3a9c1e`.
    pub id: String,
    /// The ID of the cluster that made it.
    pub cluster: String,
    /// The label of the request.
    pub label: String,
    /// It holds everything that was acknowledged before this time, in ms since 1970.
    pub created_ms: u64,
    /// The number of shards, without the system shard.
    pub shards: u16,
    /// The size of its segments, including those that it shares with other backups.
    pub bytes: u64,
    /// The version of chatd that made it.
    pub version: String,
    /// Why its manifest cannot be read. Only `id` and `cluster` are set then.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// The backups in the destination.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize, ToSchema)]
#[serde(default)]
pub struct Backups {
    /// The value of `backup.url`.
    pub destination: String,
    /// The backups, oldest first.
    pub backups: Vec<Backup>,
}

/// The backups in the destination, and what they lack.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct BackupListing {
    /// The backups.
    #[serde(flatten)]
    pub list: Backups,
    /// The number of media files that a backup lacks, by its ID. A complete backup has no entry.
    pub missing_media_files: BTreeMap<String, u64>,
}
