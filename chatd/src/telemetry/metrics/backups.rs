//! The metrics of backups and restores. A node without `backup.url` leaves those of backups at 0.

use chatd_core::schema::command::backup::Backups;
use prometheus_client::metrics::{counter::Counter, gauge::Gauge};

use super::catalog::metrics;

metrics! {
    /// The cluster's backup jobs, and this node's uploads.
    #[derive(Debug)]
    pub(crate) struct BackupMetrics {
        last_success_s: Gauge => "backup_last_success_timestamp_seconds",
            "When the cluster's newest complete backup started, in seconds since 1970; 0 without one";
        last_attempt_failed: Gauge => "backup_last_attempt_failed",
            "1 if the cluster's last backup has failed or was cancelled";
        missing_media_files: Gauge => "backup_missing_media_files",
            "Media files that the newest backup lacks, because the media storage has lost them";
        last_verified_s: Gauge => "backup_last_verification_timestamp_seconds",
            "When the newest backup was last read completely, in seconds since 1970; 0 before that";
        verification_failed: Gauge => "backup_verification_failed",
            "1 if that verification has found a missing or corrupt object";
        last_damage_s: Gauge => "backup_last_damage_timestamp_seconds",
            "When a verification last found damage, even if it is repaired, in seconds since 1970";
        pub verification_blocked: Gauge => "backup_verification_blocked",
            "1 at the leader of shard 0 while a scheduled verification cannot read the destination";
        pub erasures_failing: Gauge => "backup_erasures_failing",
            "1 at the leader of shard 0 while it cannot store erasures with the backups";
        pub removals_waiting: Gauge => "backup_removals_waiting",
            "Revocations, bans and deletions that this node has not yet stored with the backups";
        pub awaits_promotion: Gauge => "restore_awaits_promotion",
            "1 if the cluster was restored, and has not replaced its source";
        pub shares_location: Gauge => "restore_shares_location",
            "1 while a related cluster also writes to `backup.url` or `media.url`";
        running: Gauge => "backup_running", "1 while the cluster creates a backup";
        pub uploaded_bytes: Counter => "backup_uploaded_bytes",
            "Bytes of segments that this node has uploaded for backups";
    }
}

impl BackupMetrics {
    pub(crate) fn show(&self, jobs: &Backups) {
        let started_ms = jobs.last_success.as_ref().map_or(0, |job| job.started_ms);
        self.last_success_s.set((started_ms / 1_000).cast_signed());
        let missing = jobs
            .last_success
            .as_ref()
            .map_or(0, |job| job.missing_files);
        self.missing_media_files.set(missing.cast_signed());
        if let Some(verified) = &jobs.verified {
            self.last_verified_s
                .set((verified.ended_ms / 1_000).cast_signed());
            self.verification_failed
                .set(verified.error.is_some().into());
            self.last_damage_s
                .set((verified.damaged_ms / 1_000).cast_signed());
        }
        if let Some(attempt) = &jobs.last_attempt {
            self.running.set(attempt.ended_ms.is_none().into());
            if attempt.ended_ms.is_some() {
                self.last_attempt_failed.set(attempt.error.is_some().into());
            }
        }
    }
}
