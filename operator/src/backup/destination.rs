//! What the nodes have found in the destination, which may differ from what their jobs have recorded.

use chat_admin::{DestinationState, KEY_NEEDED};

use super::{awaited_restart, blocker, status};
use crate::{
    cluster::Cluster,
    finding::{Finding, Verdict, shorten},
    observed::Observed,
};

/// A node that has not reported on its destination was asked for the list instead.
fn state(observed: &Observed) -> Option<DestinationState> {
    let report = observed.backups.as_ref()?;
    if report.destination.is_some() {
        return report.destination.clone();
    }
    let mut state = DestinationState::default();
    match observed.listing.as_ref()? {
        Ok(listing) => {
            let mut backups = listing.backups.iter();
            if let Some(own) = backups.rfind(|it| !report.other_clusters.contains(&it.cluster)) {
                (state.newest, state.error) = (Some(own.id.clone()), own.error.clone());
            }
        }
        Err(cause) => state.error = Some(cause.clone()),
    }
    Some(state)
}

/// Whether the cluster has taken a backup that a readable destination lacks.
pub(super) fn lacks_newest(observed: &Observed) -> bool {
    let (Some(report), Some(state)) = (&observed.backups, state(observed)) else {
        return false;
    };
    let jobs = &report.status;
    // A job stores its backup before it ends.
    let mut recorded = jobs.last_success.iter().chain(&jobs.last_attempt);
    jobs.last_success.is_some()
        && state.error.is_none()
        && !recorded.any(|it| Some(&it.backup) == state.newest.as_ref())
}

/// Whether the destination of the spec holds the cluster's newest backup, and the nodes' keys read it.
pub(crate) fn verdict(cluster: &Cluster, observed: &Observed) -> Verdict {
    if let Some(finding) = awaited_restart(cluster, observed) {
        return (None, finding);
    }
    let Some(state) = state(observed) else {
        let unknown = || {
            Finding::new(
                "NotChecked",
                "No node has reported on spec.backup.destination.",
            )
        };
        return (None, blocker(cluster, observed).unwrap_or_else(unknown));
    };
    // Such a job has stored its backup, but a restore also needs the key of the erasures.
    let failure = status(cluster, observed).and_then(|it| it.last_failure);
    let lacks_key = failure
        .map(|it| it.message)
        .filter(|it| it.starts_with(KEY_NEEDED));
    if let Some(error) = state.error.clone().or(lacks_key) {
        let message = format!(
            "The nodes cannot read spec.backup.destination: {}",
            shorten(&error)
        );
        return (Some(false), Finding::new("DestinationUnreadable", message));
    }
    let Some(newest) = state.newest.filter(|_| !lacks_newest(observed)) else {
        let message = "No backup has completed in spec.backup.destination yet.";
        let waiting = || Finding::new("NoBackupYet", message);
        return (None, blocker(cluster, observed).unwrap_or_else(waiting));
    };
    let verification = observed
        .backups
        .as_ref()
        .and_then(|it| it.verification.as_ref());
    if let Some((id, error)) = verification.and_then(|it| Some((&it.backup, it.error.as_ref()?))) {
        let message = format!(
            "The backup {id} failed its verification: {}",
            shorten(error)
        );
        return (Some(false), Finding::new("VerificationFailed", message));
    }
    let message = format!("The nodes can read the backup {newest} in spec.backup.destination.");
    (Some(true), Finding::new("BackupReadable", message))
}
