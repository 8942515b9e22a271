//! Finalizes an upgrade, which cannot be undone, once the whole cluster is healthy on the new version
//! and has a backup.

use super::{
    action::{Action, Progress, Step},
    budget::is_stable,
};
use crate::{
    backup::{self, LastBackup},
    cluster::Cluster,
    crd::FinalizeMode,
    observed::Observed,
};

/// The finalization, if it is due after the `rollout`. Otherwise the rollout's step stands.
pub(super) fn after(rollout: Step, cluster: &Cluster, observed: &Observed) -> Step {
    let is_allowed = cluster.spec.update.finalize == FinalizeMode::Automatic
        && rollout.progress == Progress::Complete
        && is_stable(cluster, observed);
    let Some(level) = observed.pending_level().filter(|_| is_allowed) else {
        return rollout;
    };
    let backing_up = Step::working(
        "BackingUp",
        "The operator takes a backup before it finalizes the upgrade.",
    );
    match backup::before_finalization(cluster, observed, level) {
        Some(LastBackup::Start(request)) => backing_up.with([Action::StartBackup(request)]),
        Some(LastBackup::Wait) => backing_up,
        Some(LastBackup::Failed(error)) => {
            let message = format!(
                "The upgrade is not finalized, because the backup before it has failed: {}. The operator tries again every 10 minutes. To finalize without a backup, run chatctl cluster finalize in a pod.",
                error.trim_end_matches('.')
            );
            Step::blocked("BackupFailed", message)
        }
        None => {
            let message = format!("The operator is raising the feature level to {level}.");
            Step::working("Finalizing", message).with([Action::Finalize])
        }
    }
}
