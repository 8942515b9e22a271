//! Decides which pods Kubernetes may evict, and builds the disruption budget.
//!
//! A pod is Ready before its replicas have caught up, so readiness alone would allow a second
//! eviction too early. The budget is therefore open only while all members are healthy. Otherwise
//! it leaves out at most one pod, which a drain waits for and which chatd can spare.

use chat_admin::Health;
use serde_json::json;

use super::action::Step;
use crate::{
    cluster::{Cluster, NODE},
    member::Member,
    object::{CLUSTER_ID, Kind, Object, POD_NAME_LABEL},
    observed::Observed,
    validate::{self, Finding, Verdict},
};

/// The evictions that are allowed. Kubernetes may always evict a pod that is not ready.
pub(crate) enum Budget {
    /// Any one pod may go.
    AnyPod,
    /// One of this many members may go. The other pods have never joined.
    AnyMember(usize),
    /// Only the pod with this name may go.
    Only(String),
    Closed(Finding),
}

impl Budget {
    pub(crate) fn of(cluster: &Cluster, observed: &Observed, step: &Step) -> Self {
        if let Some(claim) = validate::terminating_claim(observed) {
            return Self::Closed(claim);
        }
        if observed.replication_factor(cluster) == 1 {
            return Self::AnyPod;
        }
        if step.draining.is_some() {
            let message = "Evictions wait while the operator restarts a pod.";
            return Self::Closed(Finding::new("RollingRestart", message));
        }
        if is_moving(observed) {
            let message = "Evictions wait while shard replicas move.";
            return Self::Closed(Finding::new("ShardsMoving", message));
        }
        if is_stable(cluster, observed) {
            return Self::AnyPod;
        }
        let members: Vec<_> = observed
            .members
            .iter()
            .filter(|it| !is_absent_newcomer(observed, it))
            .collect();
        if are_settled(cluster, observed, members.iter().copied()) {
            return Self::AnyMember(members.len());
        }
        match spare_pod(cluster, observed) {
            Some(member) => Self::Only(member.name.clone()),
            None => Self::Closed(obstacle(&members)),
        }
    }

    pub(super) fn object(&self, cluster: &Cluster) -> Object {
        let mut spec = match self {
            Self::AnyPod => json!({"maxUnavailable": 1}),
            // Kubernetes would count a pod that does not exist against `maxUnavailable`.
            Self::AnyMember(count) => json!({"minAvailable": count.saturating_sub(1)}),
            Self::Only(_) | Self::Closed(_) => json!({"maxUnavailable": 0}),
        };
        spec["unhealthyPodEvictionPolicy"] = "AlwaysAllow".into();
        spec["selector"]["matchLabels"] = cluster.pod_labels(NODE);
        if let Self::Only(pod) = self {
            spec["selector"]["matchExpressions"] =
                json!([{"key": POD_NAME_LABEL, "operator": "NotIn", "values": [pod]}]);
        }
        cluster.object(
            Kind::PodDisruptionBudget,
            &cluster.name,
            json!({"spec": spec}),
        )
    }

    /// The condition `EvictionBlocked`.
    pub(crate) fn verdict(self) -> Verdict {
        let message = match self {
            Self::Closed(why) => return (Some(true), why),
            Self::Only(pod) => format!("Kubernetes may evict pod {pod}, and no other."),
            Self::AnyPod | Self::AnyMember(_) => "Kubernetes may evict one pod.".to_owned(),
        };
        (Some(false), Finding::new("NotBlocked", message))
    }
}

/// Whether the cluster can lose a node now, and no restart is due.
pub(super) fn is_stable(cluster: &Cluster, observed: &Observed) -> bool {
    !is_moving(observed) && are_settled(cluster, observed, observed.members.iter())
}

fn is_moving(observed: &Observed) -> bool {
    observed.placement.iter().any(|it| !it.moves.is_empty())
}

fn are_settled<'a>(
    cluster: &Cluster,
    observed: &Observed,
    mut members: impl Iterator<Item = &'a Member>,
) -> bool {
    observed.overview.as_ref().and_then(|it| it.health) == Some(Health::Healthy)
        && members
            .all(|it| it.is_healthy() && !it.is_draining() && !observed.is_outdated(cluster, it))
}

/// Whether the pod has never joined and does not run. One that runs is about to be admitted, and
/// would then count as available.
fn is_absent_newcomer(observed: &Observed, member: &Member) -> bool {
    observed.placement.is_some()
        && observed.node_at(&member.name).is_none()
        && observed
            .claim_annotation(&member.name, CLUSTER_ID)
            .is_none()
        && member.address().is_none()
}

/// A pod on a cordoned Kubernetes node without which every shard keeps its quorum.
///
/// The node's answer holds only if no other pod can have been evicted since. The live budget,
/// which was read before the pods, must therefore protect all others already.
fn spare_pod<'a>(cluster: &Cluster, observed: &'a Observed) -> Option<&'a Member> {
    let live = &observed.get(Kind::PodDisruptionBudget, &cluster.name)?.data["spec"];
    let left_out = live["selector"]["matchExpressions"][0]["values"][0].as_str();
    // A deleted pod votes for some seconds more, so the answers still count on it.
    let is_stopping = |it: &Member| it.is_terminating() && it.status.is_some();
    if live["maxUnavailable"] != 0 || observed.members.iter().any(is_stopping) {
        return None;
    }
    observed.members.iter().find(|it| {
        it.is_host_cordoned
            && it.can_stop.as_ref().is_some_and(|it| it.safe)
            && left_out.is_none_or(|pod| pod == it.name)
    })
}

fn obstacle(members: &[&Member]) -> Finding {
    let mut cordoned = members.iter().filter(|it| it.is_host_cordoned);
    let refusal = cordoned.find_map(|it| {
        Some((
            &it.name,
            it.can_stop
                .as_ref()
                .filter(|it| !it.safe)?
                .reasons
                .first()?,
        ))
    });
    let unhealthy = members.iter().find(|it| !it.is_healthy());
    let cause = unhealthy.map(|it| it.describe()).unwrap_or_default();
    if let Some((pod, reason)) = refusal {
        let message = format!(
            "Pod {pod} may not be evicted: {}. If an evicted pod is bound to a cordoned Kubernetes node by its volume, uncordon that node. {cause}",
            reason.trim_end_matches('.')
        );
        return Finding::new("QuorumAtRisk", message);
    }
    let message = format!(
        "Until all members are healthy and current, a pod may be evicted only from a cordoned Kubernetes node, and only if its shards keep their quorums. {cause}"
    );
    Finding::new("MembersUnhealthy", message)
}
