//! Decides when a backup is due, and reports the state of the backups. It does no I/O.
//!
//! Without `spec.backup.schedule`, the nodes take backups by themselves. They record their jobs, and the operator compares that record with the schedule.
//! Each request has a label that makes it idempotent, so a repeated one starts no second backup.

pub(crate) mod accepted;
mod destination;
mod health;
pub(crate) mod resources;

use chat_admin::{BackupJob, BackupJobState, BackupRequest, KEY_NEEDED};
use chrono::{DateTime, TimeZone as _, Utc};
use croner::{
    Cron, YEAR_UPPER_LIMIT,
    parser::{CronParser, Seconds, Year},
};
use k8s_openapi::{
    apimachinery::pkg::apis::meta::v1::Time,
    jiff::{SignedDuration, Timestamp},
};

pub(crate) use self::{destination::verdict as destination_verdict, health::verdict as health};
use crate::{
    build::buckets::destination_hash,
    cluster::Cluster,
    crd::{Backup, BackupStatus, CompletedBackup, FailedBackup, VerifiedBackup},
    finding::{Finding, Verdict, shorten},
    object::{BACKUP_DESTINATION, hash},
    observed::Observed,
    quantity::seconds,
};

/// The pause after a failure, until the operator tries again to take a backup.
const RETRY_AFTER: SignedDuration = SignedDuration::from_mins(10);
/// Within a century, every date falls on every weekday in this many years.
const CALENDAR_CYCLE_YEARS: i32 = 28;

struct Schedule(Cron);

impl Schedule {
    /// `None` if there is no valid schedule.
    fn of(backup: &Backup) -> Option<Self> {
        Self::parse(backup.schedule.as_ref()?).ok()
    }

    fn parse(text: &str) -> Result<Self, String> {
        let parser = CronParser::builder()
            .seconds(Seconds::Disallowed)
            .year(Year::Disallowed);
        let cron = parser.build().parse(text).map_err(|it| it.to_string())?;
        // The search for a date that does not exist runs until the library's last year. It starts
        // shortly before that year, because every reconciliation repeats it.
        let start = Utc
            .with_ymd_and_hms(YEAR_UPPER_LIMIT - CALENDAR_CYCLE_YEARS, 1, 1, 0, 0, 0)
            .single()
            .expect("the first of January exists");
        match cron.find_next_occurrence(&start, true) {
            Ok(_) => Ok(Self(cron)),
            Err(_) => Err("no date matches it".to_owned()),
        }
    }

    fn after(&self, time: Timestamp) -> Option<Timestamp> {
        let next = self.0.find_next_occurrence(&utc(time)?, false).ok()?;
        Timestamp::from_second(next.timestamp()).ok()
    }

    fn at_or_before(&self, time: Timestamp) -> Option<Timestamp> {
        let previous = self.0.find_previous_occurrence(&utc(time)?, true).ok()?;
        Timestamp::from_second(previous.timestamp()).ok()
    }
}

fn utc(time: Timestamp) -> Option<DateTime<Utc>> {
    DateTime::from_timestamp(time.as_second(), 0)
}

/// The status keeps whole seconds.
fn time_of(ms: u64) -> Timestamp {
    let second = i64::try_from(ms / 1000).unwrap_or_default();
    Timestamp::from_second(second).unwrap_or_default()
}

fn request_label(requested_at: &str) -> String {
    format!("requested {requested_at}")
}

/// The backup to start now, if any.
pub(crate) fn due(cluster: &Cluster, observed: &Observed) -> Option<BackupRequest> {
    let spec = cluster.spec.backup.as_ref()?;
    let report = observed.backups.as_ref()?;
    let jobs = &report.status;
    let is_busy = (jobs.job.iter()).any(|it| it.state == BackupJobState::Running);
    if is_busy || report.read_only.is_some() || blocker(cluster, observed).is_some() {
        return None;
    }
    let recorded = cluster.status.backup.as_ref();
    let handled = recorded.and_then(|it| it.requested_at.as_ref());
    let requested = (spec.requested_at.as_ref())
        .filter(|text| Some(*text) != handled && !is_request_stale(cluster, observed))
        .map(|text| request_label(text))
        .filter(|label| jobs.last_attempt.iter().all(|it| it.label != *label));
    let schedule = Schedule::of(spec).filter(|_| !may_lack_its_data(observed));
    let scheduled = || {
        let schedule = schedule?;
        let label = if destination::lacks_newest(observed) {
            missing_label(jobs, observed.now)
        } else {
            None
        };
        label.or_else(|| scheduled_label(&schedule, jobs, observed.now))
    };
    let label = requested.or_else(|| resources::next_label(cluster, observed));
    Some(request(spec, label.or_else(scheduled)?))
}

fn request(spec: &Backup, label: String) -> BackupRequest {
    BackupRequest {
        label,
        keep_last: Some(spec.retention.count.map_or(0, i32::unsigned_abs)),
        max_age_s: Some(spec.retention.age.as_deref().and_then(seconds).unwrap_or(0)),
    }
}

/// What the backup before a finalization still needs. It is the only way back to the earlier version.
pub(crate) enum UpgradeBackup {
    Start(BackupRequest),
    Wait,
    /// The attempt has failed with this error, and the next one is not due yet.
    Failed(String),
}

/// `None` if that backup exists, or if the cluster cannot take one before it is finalized at `level`.
pub(crate) fn before_finalization(
    cluster: &Cluster,
    observed: &Observed,
    level: u32,
) -> Option<UpgradeBackup> {
    let spec = cluster.spec.backup.as_ref()?;
    let (Some(report), Some(_)) = (&observed.backups, &observed.placement) else {
        return Some(UpgradeBackup::Wait);
    };
    if report.read_only.is_some()
        || may_lack_its_data(observed)
        || blocker(cluster, observed).is_some()
    {
        return None;
    }
    // A rollback replaces the pods, so the backup of an earlier attempt to upgrade does not count.
    let pods = observed.members.iter().filter_map(|it| it.pod.as_ref());
    let pods = hash(&pods.map(|it| it.metadata.uid.clone()).collect());
    let label = format!("before feature level {level} ({pods})");
    let (jobs, is_own) = (&report.status, |job: &&BackupJob| {
        job.label.starts_with(&label)
    });
    if jobs.last_success.as_ref().filter(is_own).is_some() {
        return None;
    }
    if (jobs.job.iter()).any(|it| it.state == BackupJobState::Running)
        || due(cluster, observed).is_some()
    {
        return Some(UpgradeBackup::Wait);
    }
    let label = match jobs.last_attempt.as_ref().filter(is_own) {
        Some(failed) if !is_retry_due(failed, observed.now) => {
            return Some(UpgradeBackup::Failed(shorten(
                failed.error.as_deref().unwrap_or_default(),
            )));
        }
        Some(failed) => format!("{label}, retry of job {}", failed.number),
        None => label.clone(),
    };
    let mut request = request(spec, label);
    // This backup displaces none of the regular ones. The next regular backup counts it, and so deletes two.
    request.keep_last = request.keep_last.map(|it| it + u32::from(it > 0));
    Some(UpgradeBackup::Start(request))
}

fn is_retry_due(failed: &BackupJob, now: Timestamp) -> bool {
    now.duration_since(time_of(failed.ended_ms.unwrap_or(failed.started_ms))) >= RETRY_AFTER
}

/// Whether the cluster started empty beside the backups of another. Its first backup would make `latest` ambiguous.
fn may_lack_its_data(observed: &Observed) -> bool {
    let has_failed = |job: &BackupJob| job.state == BackupJobState::Failed;
    observed.backups.iter().any(|it| {
        !it.other_clusters.is_empty()
            && it.restored_backup.is_none()
            && it.status.last_success.is_none()
            && it.status.last_attempt.iter().all(has_failed)
    })
}

/// Whether `requestedAt` precedes the warning about the destination, like a value that was left in Git.
fn is_request_stale(cluster: &Cluster, observed: &Observed) -> bool {
    let mut recorded = cluster.status.backup.iter();
    may_lack_its_data(observed) && recorded.all(|it| it.requested_at.is_none())
}

/// Warns a cluster that [may lack its data](may_lack_its_data).
pub(crate) fn destination_in_use(observed: &Observed) -> Option<Finding> {
    let message = "No backup is scheduled, because spec.backup.destination holds the backups of another cluster, which this one has not restored. Restore them under another name or namespace, or choose another prefix. To share the prefix, change spec.backup.requestedAt.";
    may_lack_its_data(observed).then(|| Finding::new("DestinationInUse", message))
}

/// The backup for a destination that lacks the newest one, as after a change of `spec.backup.destination`.
fn missing_label(jobs: &chat_admin::BackupStatus, now: Timestamp) -> Option<String> {
    let last = jobs.last_attempt.as_ref()?;
    (last.state != BackupJobState::Failed || is_retry_due(last, now))
        .then(|| format!("missing in the destination after job {}", last.number))
}

/// Only the newest time of the schedule counts, so one backup makes up for all that were missed.
fn scheduled_label(
    schedule: &Schedule,
    jobs: &chat_admin::BackupStatus,
    now: Timestamp,
) -> Option<String> {
    let time = schedule.at_or_before(now)?;
    let label = format!("scheduled {time}");
    // The label also identifies a job whose node has a clock that is behind.
    let covers = |job: &&BackupJob| time_of(job.started_ms) >= time || job.label == label;
    if jobs.last_success.as_ref().filter(covers).is_some() {
        return None;
    }
    let Some(failed) = jobs.last_attempt.as_ref().filter(covers) else {
        return Some(label);
    };
    is_retry_due(failed, now).then(|| format!("retry of job {}", failed.number))
}

/// Why what the nodes report does not concern the destination of the spec.
fn awaited_restart(cluster: &Cluster, observed: &Observed) -> Option<Finding> {
    let destination = if cluster.has_earlier_backup {
        (observed.template_annotation(cluster, BACKUP_DESTINATION)).map(str::to_owned)
    } else {
        destination_hash(cluster)
    };
    let mut members = observed.members.iter().filter(|it| it.pod.is_some());
    let member = members.find(|it| it.annotation(BACKUP_DESTINATION) != destination.as_deref())?;
    let message = format!(
        "Backups wait until pod {} has restarted with the current spec.backup.",
        member.name
    );
    Some(Finding::new("WaitingForRestart", message))
}

/// Why the nodes cannot take a backup yet.
fn blocker(cluster: &Cluster, observed: &Observed) -> Option<Finding> {
    awaited_restart(cluster, observed).or_else(|| {
        let message = "Backups wait until every node runs a version with backups and the upgrade \
                       is finalized. See spec.version and spec.update.finalize.";
        (observed.overview.is_some() && observed.changeable_placement().is_none())
            .then(|| Finding::new("NeedsFinalize", message))
    })
}

/// Why `spec.backup.schedule` is refused.
pub(crate) fn problem(cluster: &Cluster) -> Option<Finding> {
    let text = cluster.spec.backup.as_ref()?.schedule.as_ref()?;
    let cause = Schedule::parse(text).err()?;
    let message = format!(
        "spec.backup.schedule is invalid: {}. Write five fields in UTC, such as \"0 2 * * *\", or remove it for a backup every five minutes.",
        cause.trim_end_matches('.')
    );
    Some(Finding::new("InvalidSchedule", message))
}

/// While no node answers, the recorded jobs stay.
pub(crate) fn status(cluster: &Cluster, observed: &Observed) -> Option<BackupStatus> {
    let spec = cluster.spec.backup.as_ref()?;
    let mut status = cluster.status.backup.clone().unwrap_or_default();
    let next = Schedule::of(spec).and_then(|it| it.after(observed.now));
    status.next_scheduled_at = next.map(Time);
    let Some(report) = &observed.backups else {
        return Some(status);
    };
    if is_request_stale(cluster, observed) {
        // An empty text also records the warning, so that the next value counts.
        status.requested_at = Some(spec.requested_at.clone().unwrap_or_default());
    } else if report.read_only.is_some() && awaited_restart(cluster, observed).is_none() {
        status.requested_at.clone_from(&spec.requested_at);
    }
    if matches!(observed.listing, Some(Ok(_))) {
        status.listed_after_job = resources::ended_job(report);
    }
    status.last_verification = report.verification.as_ref().map(|it| VerifiedBackup {
        id: it.backup.clone(),
        ended_at: Time(time_of(it.ended_ms)),
        error: it.error.as_deref().map(shorten),
    });
    let jobs = &report.status;
    let stored = (jobs.last_success.as_ref()).filter(|_| !destination::lacks_newest(observed));
    status.last_success = stored.map(|job| CompletedBackup {
        id: job.backup.clone(),
        started_at: Time(time_of(job.started_ms)),
        size_bytes: job.total_bytes.try_into().unwrap_or(i64::MAX),
    });
    status.running = None;
    let Some(job) = &jobs.last_attempt else {
        return Some(status);
    };
    if job.state == BackupJobState::Running {
        status.running = Some(job.backup.clone());
        return Some(status);
    }
    let earlier = status.last_failure.take();
    status.last_failure =
        (job.state == BackupJobState::Failed).then(|| failure(job, earlier, jobs));
    if (spec.requested_at.iter()).any(|text| request_label(text) == job.label) {
        status.requested_at.clone_from(&spec.requested_at);
    }
    Some(status)
}

/// A missing key counts until a backup succeeds, because another error does not show that it is back.
fn failure(
    job: &BackupJob,
    earlier: Option<FailedBackup>,
    jobs: &chat_admin::BackupStatus,
) -> FailedBackup {
    let succeeded_at = jobs.last_success.as_ref().map(|it| time_of(it.started_ms));
    let lacked_key = earlier.is_some_and(|it| {
        it.message.starts_with(KEY_NEEDED) && succeeded_at <= Some(it.started_at.0)
    });
    let error = job.error.as_deref().unwrap_or_default();
    let message = if lacked_key && !error.starts_with(KEY_NEEDED) {
        shorten(&format!(
            "{KEY_NEEDED}an earlier backup lacked a key, and the newest one has failed too: {error}"
        ))
    } else {
        shorten(error)
    };
    FailedBackup {
        started_at: Time(time_of(job.started_ms)),
        message,
    }
}

/// The condition `ForeignBackups`, or `None` if no node has answered.
pub(crate) fn foreign(observed: &Observed) -> Option<Verdict> {
    let others = &observed.backups.as_ref()?.other_clusters;
    let finding = if others.is_empty() {
        Finding::new(
            "NoneFound",
            "The nodes have found no backups of an unrelated cluster.",
        )
    } else {
        let message = format!(
            "spec.backup.destination holds backups of other clusters, whose data this cluster lacks: {}. If it was meant to have that data, restore one of them by its ID under another name or namespace. Otherwise give each cluster its own prefix.",
            others.join(", ")
        );
        Finding::new("OtherClusterFound", message)
    };
    Some((Some(!others.is_empty()), finding))
}
