//! The admin routes for backups. A request starts a job and returns at once, and
//! [`Admin::backup_status`] follows the job.

use chat_admin::{
    Backup, BackupJob, BackupListing, BackupReport, BackupRequest, BackupStatus, Backups,
    RemovedDisks,
};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::{Admin, AdminError, typed::json};

const BACKUPS: &str = "/v1/backups";

impl Admin {
    /// Starts a backup.
    ///
    /// # Errors
    /// [`AdminError`], with HTTP 409 if another job runs, `backup.url` is not set or the cluster is
    /// not finalized.
    pub async fn create_backup(&self, request: &BackupRequest) -> Result<BackupJob, AdminError> {
        self.call("POST", BACKUPS, &json(request)).await
    }

    /// Returns the newest job, the newest attempt to back up, and the newest success.
    ///
    /// # Errors
    /// [`AdminError`], with HTTP 503 while shard 0 has no leader.
    pub async fn backup_status(&self) -> Result<BackupStatus, AdminError> {
        self.call("GET", "/v1/backup-status", "").await
    }

    /// Like [`Self::backup_status`], with the cluster's role, the last verification and what the newest backup lacks.
    ///
    /// # Errors
    /// [`AdminError`], with HTTP 503 while shard 0 has no leader.
    pub async fn backup_report(&self) -> Result<BackupReport, AdminError> {
        self.call("GET", "/v1/backup-status", "").await
    }

    /// Lists the backups in the destination.
    ///
    /// # Errors
    /// [`AdminError`], with HTTP 502 if the destination cannot be read.
    pub async fn backups(&self) -> Result<Backups, AdminError> {
        self.call("GET", BACKUPS, "").await
    }

    /// Like [`Self::backups`], with what each backup lacks.
    ///
    /// # Errors
    /// [`AdminError`], with HTTP 502 if the destination cannot be read.
    pub async fn backup_listing(&self) -> Result<BackupListing, AdminError> {
        self.call("GET", BACKUPS, "").await
    }

    /// Returns the backup that a restore would choose for an ID, for `latest`, or for an RFC 3339 time.
    ///
    /// # Errors
    /// [`AdminError`], with HTTP 404 if there is none, and 409 if several clusters have one.
    pub async fn backup(&self, id: &str) -> Result<Backup, AdminError> {
        let path = format!("{BACKUPS}/{}", path_segment(id));
        self.call("GET", &path, "").await
    }

    /// Starts to verify the backup with this ID or time. `latest` names the cluster's newest one.
    ///
    /// # Errors
    /// [`AdminError`], with HTTP 404 if no backup has this ID, and 409 if another job runs.
    pub async fn verify_backup(&self, id: &str) -> Result<BackupJob, AdminError> {
        let path = format!("{BACKUPS}/{}/verify", path_segment(id));
        self.call("POST", &path, "{}").await
    }

    /// Starts to delete a backup, or cancels the job that is creating it.
    ///
    /// # Errors
    /// [`AdminError`], with HTTP 404 if no backup has this ID, and 409 if another job runs.
    pub async fn delete_backup(&self, id: &str) -> Result<BackupJob, AdminError> {
        let path = format!("{BACKUPS}/{}", path_segment(id));
        self.call("DELETE", &path, "").await
    }

    /// States that the backups in earlier destinations are deleted, so that erasures can be complete.
    ///
    /// # Errors
    /// [`AdminError`], with HTTP 409 if the cluster is not finalized.
    pub async fn forget_earlier_backups(&self) -> Result<BackupStatus, AdminError> {
        self.call("DELETE", "/v1/earlier-backups", "").await
    }

    /// Replaces the list of the disks of removed nodes, which keep erasures from being complete.
    ///
    /// # Errors
    /// [`AdminError`], with HTTP 409 before feature level 7.
    pub async fn set_removed_disks(
        &self,
        disks: &RemovedDisks,
    ) -> Result<BackupReport, AdminError> {
        self.call("PUT", "/v1/removed-disks", &json(disks)).await
    }

    /// Declares that a restored cluster replaces its source. It becomes the owner when the source's lease has expired.
    ///
    /// # Errors
    /// [`AdminError`], with HTTP 503 while shard 0 has no leader.
    pub async fn promote(&self) -> Result<BackupReport, AdminError> {
        self.call("POST", "/v1/promote", "{}").await
    }

    /// Like [`Self::promote`], but a copy stays one until the node has seen the source's lease expire.
    ///
    /// # Errors
    /// [`AdminError`], with HTTP 502 if the lease cannot be read.
    pub async fn promote_if_stopped(&self) -> Result<BackupReport, AdminError> {
        self.call("POST", "/v1/promote", r#"{"if_stopped": true}"#)
            .await
    }

    /// Like [`Self::promote_if_stopped`], also for a copy that has deleted files of its source.
    ///
    /// # Errors
    /// [`AdminError`], with HTTP 502 if the lease cannot be read.
    pub async fn promote_and_delete_files(&self) -> Result<BackupReport, AdminError> {
        let request = r#"{"if_stopped": true, "delete_files": true}"#;
        self.call("POST", "/v1/promote", request).await
    }
}

/// Percent-encodes everything that a backup's ID cannot contain.
fn path_segment(id: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-');
    utf8_percent_encode(id, ESCAPED).to_string()
}
