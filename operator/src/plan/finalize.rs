//! Finalizes an upgrade, which cannot be undone, once the whole cluster is healthy on the new version
//! and has a backup.

use super::{
    action::{Action, Progress, Step},
    budget::is_stable,
};
use crate::{
    backup::{self, UpgradeBackup},
    cluster::Cluster,
    crd::FinalizeMode,
    observed::Observed,
};

const WITHOUT_BACKUP: &str = "To finalize without a backup, run chatctl cluster finalize in a pod.";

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
        format!("The operator takes a backup before it finalizes the upgrade. {WITHOUT_BACKUP}"),
    );
    match backup::before_finalization(cluster, observed, level) {
        Some(UpgradeBackup::Start(request)) => backing_up.with([Action::StartBackup(request)]),
        Some(UpgradeBackup::Wait) => backing_up,
        Some(UpgradeBackup::Failed(error)) => {
            let message = format!(
                "The upgrade is not finalized, because the backup before it has failed: {}. The operator tries again every 10 minutes. {WITHOUT_BACKUP}",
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
