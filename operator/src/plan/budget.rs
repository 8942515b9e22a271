//! Decides which pods Kubernetes may evict, and builds the disruption budget.
//!
//! A pod is Ready before its replicas have caught up, so readiness alone would allow a second
//! eviction too early. The budget is therefore open only while all members are healthy. Otherwise
//! it leaves out at most one pod, which a drain waits for and which chatd can spare.

use chat_admin::Health;
use serde_json::json;

use super::action::{Action, Step};
use crate::{
    cluster::{Cluster, NODE},
    finding::{Finding, Verdict},
    member::Member,
    object::{CLUSTER_ID, Kind, Object, POD_UID_LABEL, label},
    observed::{Observed, belongs_to},
    validate,
};

/// The evictions that are allowed. Except with `Only`, that includes every pod that is not ready.
pub(crate) enum Budget<'a> {
    /// Any one pod may go.
    AnyPod,
    /// One of this many members may go. The other pods have never joined.
    AnyMember(usize),
    /// Only this pod may go. The next pod of its name is protected again, even without the operator.
    Only(&'a Member),
    Closed(Finding),
}

impl<'a> Budget<'a> {
    /// The budget that ends an exemption, which is safe only while the operator keeps checking it.
    pub(crate) fn unattended(cluster: &Cluster, observed: &Observed) -> Option<Self> {
        let live = observed.get(Kind::PodDisruptionBudget, &cluster.name)?;
        let exempts = live.data["spec"]["selector"]["matchExpressions"].is_array();
        let message = "Evictions wait until the operator manages the cluster again.";
        (exempts && belongs_to(live, cluster))
            .then(|| Self::Closed(Finding::new("Paused", message)))
    }

    pub(crate) fn of(cluster: &Cluster, observed: &'a Observed, step: &Step) -> Self {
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
            Some(member) => Self::Only(member),
            None => Self::Closed(obstacle(&members)),
        }
    }

    pub(super) fn actions(&self, cluster: &Cluster) -> Vec<Action> {
        let mut actions = vec![Action::Apply(self.object(cluster))];
        if let Self::Only(member) = self
            && let Some(pod) = &member.pod
            && label(&pod.metadata, POD_UID_LABEL) != member.uid()
        {
            let uid = member.uid();
            actions.push(Action::Patch {
                kind: Kind::Pod,
                name: member.name.clone(),
                patch: json!({"metadata": {"uid": uid, "labels": {POD_UID_LABEL: uid}}}),
            });
        }
        actions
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
            // A pod that stops being ready may still vote, and the exemption counts on that.
            spec["unhealthyPodEvictionPolicy"] = "IfHealthyBudget".into();
            spec["selector"]["matchExpressions"] =
                json!([{"key": POD_UID_LABEL, "operator": "NotIn", "values": [pod.uid()]}]);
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
            Self::Only(pod) => format!("Kubernetes may evict pod {}, and no other.", pod.name),
            Self::AnyPod | Self::AnyMember(_) => "Kubernetes may evict one pod.".to_owned(),
        };
        (Some(false), Finding::new("NotBlocked", message))
    }
}

pub(super) fn end_exemption(cluster: &Cluster, observed: &Observed) -> Option<Action> {
    Budget::unattended(cluster, observed).map(|it| Action::Apply(it.object(cluster)))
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
    // A pod that runs but is not ready may vote too, and the live budget does not protect it.
    let is_unprotected =
        |it: &Member| it.address().is_some() && !it.is_terminating() && !it.accepts_clients();
    if observed.members.iter().any(is_unprotected) {
        return None;
    }
    observed.members.iter().find(|it| {
        it.is_host_cordoned
            && it.can_stop.as_ref().is_some_and(|it| it.safe)
            && left_out.is_none_or(|uid| Some(uid) == it.uid())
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
