//! Bootstraps a new cluster, and decides when a cluster whose pods are current is complete.
//!
//! The operator bootstraps only if every node is empty and neither the status nor a claim records
//! an earlier cluster. Empty nodes in a cluster that had data mean lost volumes, and an empty
//! cluster in their place would hide the loss.

use chat_admin::{BootstrapRequest, Phase};

use super::{
    action::{Action, Operation, Progress, Step},
    roll::{ROLLING, wait_for},
};
use crate::{cluster::Cluster, confirmation, member::Member, object::CONFIG, observed::Observed};

pub(super) fn plan(cluster: &Cluster, observed: &Observed) -> Step {
    let members = &observed.members;
    if let Some(step) = restoring(cluster, observed) {
        return step;
    }
    let is_empty = |member: &Member| member.is_in(Phase::AwaitingBootstrap);
    match (
        observed.cluster_id(cluster),
        members.iter().find(|it| !is_empty(it)),
    ) {
        (None, None) => {
            // A change of `replicas` can change the replication factor, on which all must agree.
            let config = observed.template_annotation(cluster, CONFIG);
            if let Some(ordinal) = members
                .iter()
                .position(|it| it.annotation(CONFIG) != config)
            {
                let message = format!("Pod {} is restarting.", members[ordinal].name);
                return Step::working("Starting", message).with([Action::Restart(ordinal)]);
            }
            if let Some(finding) = confirmation::empty_start(cluster, observed) {
                return Step::idle(Progress::Blocked(finding));
            }
            let message = "The operator is bootstrapping the cluster.";
            Step::working("Bootstrapping", message).with([Action::Bootstrap(request(members))])
        }
        (None, Some(starting)) => match members.iter().find(|it| it.failure().is_some()) {
            Some(failed) => Step::blocked(failed.failure_reason(), failed.describe()),
            None => Step::working("Starting", starting.describe()),
        },
        (Some(id), None) => Step::blocked(
            "VolumesLost",
            format!(
                "All volumes are empty, but cluster {id} ran under this name, so the operator does not bootstrap. A disk that is not mounted looks the same, so keep the claims and check their volumes. If the data is gone, restore a backup under another name or namespace."
            ),
        ),
        (Some(_), Some(_))
            if cluster.status.completed_rollout == Some(observed.rollout(cluster)) =>
        {
            Step::idle(Progress::Complete)
        }
        (Some(_), Some(_)) => {
            let mut conditions = cluster.status.conditions.iter();
            let last = conditions.find(|it| {
                it.type_ == "Progressing" && it.observed_generation == cluster.generation
            });
            let unhealthy = members.iter().find(|it| !it.is_healthy());
            match (unhealthy, last.map(|it| it.reason.as_str())) {
                // After a rollout has completed, a failed pod degrades the cluster but is no rollout.
                (None, _) | (_, Some("Complete")) => Step::idle(Progress::Complete),
                (Some(member), Some(ROLLING)) => {
                    wait_for(member, observed, ROLLING).during(Operation::Rolling)
                }
                (Some(member), _) => wait_for(member, observed, "Starting"),
            }
        }
    }
}

/// The download of a backup takes as long as it needs, so a slow start is no failure here.
pub(super) fn restoring(cluster: &Cluster, observed: &Observed) -> Option<Step> {
    let bootstrap = cluster.spec.bootstrap.as_ref()?;
    let condition = if bootstrap.optional {
        ", if there is one"
    } else {
        ""
    };
    let members = &observed.members;
    let starting = members.iter().find(|it| it.is_in(Phase::Starting))?;
    let is_restoring =
        cluster.status.current_version.is_none() && members.iter().all(|it| it.failure().is_none());
    let message = format!(
        "The nodes are restoring the backup {}{condition}. {}",
        bootstrap.backup,
        starting.describe()
    );
    is_restoring.then(|| Step::working("Restoring", message))
}

/// Nodes are named by their IDs, so a volume that was swapped meanwhile makes the request fail.
fn request(members: &[Member]) -> BootstrapRequest {
    let mut request = BootstrapRequest::default();
    for member in members {
        let node = member
            .status
            .as_ref()
            .map(|it| it.node.clone())
            .unwrap_or_default();
        request
            .zones
            .extend(member.zone.clone().map(|zone| (node.clone(), zone)));
        request.nodes.push(node);
    }
    request
}
