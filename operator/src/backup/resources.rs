//! Decides the status of each ChatBackup, and which of them gets the next backup.
//!
//! A request is recognized by its job's label, which the backup keeps. So it is found in the destination even if the
//! operator has missed the job.

use chat_admin::{Backup, BackupJob, BackupJobState, BackupReport};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt as _;

use super::{awaited_restart, blocker, destination_in_use, time_of};
use crate::{
    cluster::Cluster,
    crd::{BackupPhase, ChatBackup, ChatBackupStatus},
    finding::shorten,
    observed::Observed,
};

fn label(resource: &ChatBackup) -> String {
    format!("ChatBackup {}", resource.uid().unwrap_or_default())
}

fn is_open(resource: &ChatBackup) -> bool {
    resource.spec.id.is_none()
        && matches!(
            resource.recorded().phase,
            BackupPhase::Pending | BackupPhase::Running
        )
}

fn all(observed: &Observed) -> impl Iterator<Item = &ChatBackup> {
    observed.backup_resources.iter().flatten()
}

/// The number of the newest job, unless it runs.
pub(super) fn ended_job(report: &BackupReport) -> Option<i64> {
    let job = report.status.job.as_ref();
    job.filter(|it| it.state != BackupJobState::Running)?
        .number
        .try_into()
        .ok()
}

/// Whether the list of backups is worth its requests to the destination.
pub(crate) fn needs_listing(cluster: &Cluster, observed: &Observed) -> bool {
    let (Some(_), Some(report)) = (&cluster.spec.backup, &observed.backups) else {
        return false;
    };
    let Some(state) = &report.destination else {
        return true;
    };
    let is_busy = report.status.job.is_some() && ended_job(report).is_none();
    if observed.backup_resources.is_none() || is_busy {
        return false;
    }
    let mut stored = all(observed).filter(|it| it.recorded().phase == BackupPhase::Completed);
    // A destination that has named its newest backup answers, so one list shows which ones are unreadable.
    if state.error.is_some() {
        return state.newest.is_some() && stored.any(|it| it.recorded().id == state.newest);
    }
    let has_newest = match &state.newest {
        Some(_) => stored.any(|it| it.recorded().id == state.newest),
        None => stored.next().is_none(),
    };
    let listed = cluster
        .status
        .backup
        .as_ref()
        .and_then(|it| it.listed_after_job);
    !has_newest || listed != ended_job(report) || all(observed).any(is_open)
}

/// The backups in the destination of the spec, oldest first, without those of unrelated clusters.
pub(crate) fn listed<'a>(cluster: &Cluster, observed: &'a Observed) -> Option<Vec<&'a Backup>> {
    let others = &observed.backups.as_ref()?.other_clusters;
    let all = observed.listing.as_ref()?.as_ref().ok()?.backups.iter();
    let own = all.filter(|it| !others.contains(&it.cluster));
    awaited_restart(cluster, observed)
        .is_none()
        .then(|| own.collect())
}

/// The label of the oldest request that has had no job.
pub(super) fn next_label(cluster: &Cluster, observed: &Observed) -> Option<String> {
    let is_pending = |it: &&ChatBackup| {
        is_open(it) && status(cluster, observed, it).phase == BackupPhase::Pending
    };
    let oldest = all(observed)
        .filter(is_pending)
        .min_by_key(|it| it.creation_timestamp());
    oldest.map(label)
}

pub(crate) fn of_stored(backup: &Backup) -> ChatBackupStatus {
    let is_readable = backup.error.is_none();
    ChatBackupStatus {
        phase: if is_readable {
            BackupPhase::Completed
        } else {
            BackupPhase::Unreadable
        },
        id: Some(backup.id.clone()),
        started_at: is_readable.then(|| Time(time_of(backup.created_ms))),
        size_bytes: backup.bytes.try_into().ok().filter(|_| is_readable),
        message: backup.error.as_deref().map(shorten),
    }
}

fn of_job(job: &BackupJob) -> ChatBackupStatus {
    let phase = match job.state {
        BackupJobState::Succeeded => BackupPhase::Completed,
        BackupJobState::Failed => BackupPhase::Failed,
        _ => BackupPhase::Running,
    };
    ChatBackupStatus {
        phase,
        id: Some(job.backup.clone()),
        started_at: Some(Time(time_of(job.started_ms))),
        size_bytes: job
            .total_bytes
            .try_into()
            .ok()
            .filter(|_| phase == BackupPhase::Completed),
        message: job.error.as_deref().map(shorten),
    }
}

/// The status that a ChatBackup should have.
pub(crate) fn status(
    cluster: &Cluster,
    observed: &Observed,
    resource: &ChatBackup,
) -> ChatBackupStatus {
    let (old, label) = (&resource.recorded(), label(resource));
    let with = |phase, message: &str| ChatBackupStatus {
        phase,
        message: Some(shorten(message)),
        ..old.clone()
    };
    if old.phase == BackupPhase::Failed {
        return old.clone();
    }
    let report = observed.backups.as_ref();
    let job = report.and_then(|it| it.status.last_attempt.as_ref());
    if let Some(job) = job.filter(|it| is_open(resource) && it.label == label) {
        return of_job(job);
    }
    let id = resource.spec.id.as_ref().or(old.id.as_ref());
    if let Some(listed) = listed(cluster, observed) {
        if let Some(backup) = listed
            .iter()
            .find(|it| Some(&it.id) == id || it.label == label)
        {
            return of_stored(backup);
        } else if old.phase == BackupPhase::Running {
            return with(BackupPhase::Failed, "The job has ended without a backup.");
        } else if id.is_some() {
            return with(
                BackupPhase::Deleted,
                "The destination no longer holds this backup.",
            );
        }
    }
    if id.is_some() {
        return old.clone();
    }
    if cluster.spec.backup.is_none() && observed.has_current_template(cluster) {
        return with(BackupPhase::Failed, "The ChatCluster has no spec.backup.");
    }
    if let Some(waiting) = blocker(cluster, observed) {
        return with(BackupPhase::Pending, &waiting.message);
    }
    let refusal = report.and_then(|it| it.read_only.clone());
    match refusal.or_else(|| Some(destination_in_use(observed)?.message)) {
        Some(refusal) => with(BackupPhase::Failed, &refusal),
        None => with(
            BackupPhase::Pending,
            "The backup starts when the cluster runs no other job.",
        ),
    }
}
