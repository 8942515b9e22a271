//! The condition `BackupHealthy`.

use k8s_openapi::jiff::{SignedDuration, Timestamp};

use super::{Schedule, accepted, blocker, destination, destination_in_use, problem, status};
use crate::{
    cluster::Cluster,
    crd::Backup,
    finding::{Finding, Verdict},
    object::{BACKUP_DESTINATION, BACKUP_RETENTION},
    observed::Observed,
    quantity::seconds,
};

/// How late the nodes may begin a backup of their own schedule.
const AUTOMATIC_OVERDUE_AFTER: SignedDuration = SignedDuration::from_mins(15);

pub(crate) fn verdict(
    cluster: &Cluster,
    observed: &Observed,
    is_invalid: bool,
    is_accepted: bool,
) -> Verdict {
    if let Some(problem) = problem(cluster) {
        return (Some(false), problem);
    }
    let runs_none = observed
        .template_annotation(cluster, BACKUP_DESTINATION)
        .is_none();
    if is_invalid && runs_none && cluster.status.cluster_id.is_some() {
        let mut finding = without_backups(observed);
        if cluster.spec.backup.is_some() {
            finding.message =
                "The cluster takes no backups until you correct what SpecValid names.".into();
        }
        return (Some(false), finding);
    }
    let accepted = accepted::cluster(cluster, is_accepted);
    match of_spec(if is_invalid { &accepted } else { cluster }, observed) {
        // The earlier backups must not make a spec look good that does not apply.
        (Some(true), found) if accepted.spec.backup != cluster.spec.backup => {
            let message = format!(
                "The spec has not been accepted, so the backups follow the earlier spec.backup. {}",
                found.message
            );
            (None, Finding::new("SpecNotAccepted", message))
        }
        verdict => verdict,
    }
}

fn of_spec(cluster: &Cluster, observed: &Observed) -> Verdict {
    let (Some(spec), Some(status)) = (&cluster.spec.backup, status(cluster, observed)) else {
        return (Some(false), without_backups(observed));
    };
    if let Some(cause) = observed
        .backups
        .as_ref()
        .and_then(|it| it.read_only.as_ref())
    {
        let message = format!(
            "The cluster takes no backups in spec.backup.destination: {}.",
            cause.trim_end_matches('.')
        );
        return (Some(false), Finding::new("DestinationReadOnly", message));
    }
    let failure = (status.last_failure)
        .map(|it| format!("The backup of {} failed: {}", it.started_at.0, it.message));
    if let Some(mut finding) = destination_in_use(observed) {
        finding.message.extend(failure.map(|it| format!(" {it}")));
        return (Some(false), finding);
    }
    if let Some(message) = failure {
        return (Some(false), Finding::new("BackupFailed", message));
    }
    let stored = destination::verdict(cluster, observed);
    if stored.0 != Some(true) {
        return stored;
    }
    let Some(success) = status.last_success else {
        return (
            None,
            Finding::new("NoBackupYet", "No backup has completed yet."),
        );
    };
    let (id, started) = (success.id, success.started_at.0);
    let newest = format!("The newest backup is {id}, from {started}.");
    match missed(spec, observed, started, status.running.is_some()) {
        Some(time) => {
            let cause = blocker(cluster, observed).map_or_default(|it| it.message);
            let message = format!("The backup of {time} is overdue. {newest} {cause}");
            (Some(false), Finding::new("BackupOverdue", message))
        }
        None => (Some(true), Finding::new("BackupSucceeded", newest)),
    }
}

fn without_backups(observed: &Observed) -> Finding {
    if observed.recorded(BACKUP_RETENTION).is_some() {
        let message = "The cluster has had backups, but takes none now. Put spec.backup back.";
        Finding::new("BackupsRemoved", message)
    } else {
        let message = "The cluster has no backups. Set spec.backup.destination.";
        Finding::new("NoBackups", message)
    }
}

/// The time of the backup that should have followed the one that has `started`, if it is overdue.
fn missed(
    spec: &Backup,
    observed: &Observed,
    started: Timestamp,
    is_running: bool,
) -> Option<Timestamp> {
    let duration = |seconds: u64| Some(SignedDuration::from_secs(seconds.try_into().ok()?));
    let mut allowed = duration(seconds(&spec.overdue_after)?)?;
    let time = if let Some(schedule) = Schedule::of(spec) {
        schedule.after(started)?
    } else {
        let interval_s = observed.backups.as_ref()?.interval_s;
        if interval_s > 0 && !is_running {
            allowed = allowed.min(AUTOMATIC_OVERDUE_AFTER);
        }
        started.checked_add(duration(interval_s)?).ok()?
    };
    (observed.now.duration_since(time) > allowed).then_some(time)
}
