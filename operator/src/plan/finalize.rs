//! Finalizes an upgrade, which cannot be undone, once the whole cluster is healthy on the new version.

use super::{
    action::{Action, Progress, Step},
    budget::is_stable,
};
use crate::{cluster::Cluster, crd::FinalizeMode, observed::Observed};

/// The finalization, if it is due after the `rollout`. Otherwise the rollout's step stands.
pub(super) fn after(rollout: Step, cluster: &Cluster, observed: &Observed) -> Step {
    let is_allowed = cluster.spec.update.finalize == FinalizeMode::Automatic
        && rollout.progress == Progress::Complete
        && is_stable(cluster, observed);
    match observed.pending_level().filter(|_| is_allowed) {
        Some(level) => {
            let message = format!("The operator is raising the feature level to {level}.");
            Step::working("Finalizing", message).with([Action::Finalize])
        }
        None => rollout,
    }
}
