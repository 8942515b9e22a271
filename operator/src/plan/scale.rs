//! Scale-out and scale-in: makes the members of the cluster follow `spec.replicas`.
//!
//! A scale-out adds pods, admits them and rebalances. A scale-in decommissions the highest
//! ordinals, waits for the moves and for the confirmation of the remaining nodes, stops the pods,
//! and only then removes their nodes, so it can be reversed until its last step. The state is the
//! cluster's placement and one annotation on the claims that says that a rebalance is due.

use chat_admin::{AddNodeRequest, Phase, Placement};
use kube::ResourceExt as _;
use serde_json::json;

use super::{
    action::{Action, Operation, Progress, Step},
    replace,
    roll::{is_stuck, wait_for},
    size::unconfirmed_by,
};
use crate::{
    cluster::{Cluster, claim_name},
    crd::ReclaimPolicy,
    member::Member,
    membership::is_emptied,
    nodes::MembershipChange,
    object::{AWAITS_SHARDS, CLUSTER_ID, Kind, NODE_ID},
    observed::Observed,
    validate,
};

pub(super) const WAITING_FOR_POD: &str = "WaitingForPod";
const STOPPING_PODS: &str = "StoppingPods";
const CONFIRMING: &str = "ConfirmingRemoval";
/// The feature level that brought changes of the membership.
const MEMBERSHIP_LEVEL: i64 = 3;

/// The step in which the StatefulSet gets another size.
pub(super) fn resize(from: usize, to: usize) -> Step {
    let message = format!("The operator is scaling the StatefulSet from {from} to {to} pods.");
    if to > from {
        Step::working("AddingPods", message).during(Operation::ScalingOut)
    } else {
        Step::working(STOPPING_PODS, message).during(Operation::ScalingIn)
    }
}

/// The next step once the StatefulSet has its size, or `None` if the members are as the spec says.
pub(super) fn plan(cluster: &Cluster, observed: &Observed) -> Option<Step> {
    let Some(placement) = observed.changeable_placement() else {
        return without_placement(cluster, observed);
    };
    if let Some(finding) = validate::too_few_replicas(cluster, observed) {
        return Some(Step::idle(Progress::Blocked(finding)).during(Operation::ScalingIn));
    }
    cancel_decommissions(cluster, observed)
        .or_else(|| remove_stopped(cluster, observed))
        .or_else(|| delete_claims(cluster, observed))
        .or_else(|| admit(cluster, observed))
        .or_else(|| replace::in_progress(cluster, observed))
        .or_else(|| start_moves(cluster, observed))
        .or_else(|| wait_for_moves(cluster, observed, placement))
        .or_else(|| wait_for_size(cluster, observed))
}

fn without_placement(cluster: &Cluster, observed: &Observed) -> Option<Step> {
    let contact = observed
        .members
        .iter()
        .find(|it| it.is_in(Phase::Running))?;
    let (wanted, size) = (cluster.replicas(), observed.members.len());
    let unfinished = [
        Operation::ScalingOut,
        Operation::ScalingIn,
        Operation::Replacing,
    ];
    let operation = match wanted.cmp(&size) {
        std::cmp::Ordering::Greater => Operation::ScalingOut,
        std::cmp::Ordering::Less => Operation::ScalingIn,
        std::cmp::Ordering::Equal if !is_finalized(cluster, observed) => return None,
        std::cmp::Ordering::Equal => unfinished
            .into_iter()
            .find(|it| it.recorded(cluster).is_some())?,
    };
    let step = if is_finalized(cluster, observed) {
        let message = format!(
            "Pod {} has not reported the members of the cluster yet.",
            contact.name
        );
        Step::blocked("PlacementUnknown", message)
    } else {
        let message = "spec.replicas takes effect once every node runs a version that can scale and the upgrade is finalized. See spec.version and spec.update.finalize.";
        Step::blocked("NeedsFinalize", message)
    };
    Some(step.during(operation))
}

fn is_finalized(cluster: &Cluster, observed: &Observed) -> bool {
    observed.feature_level(cluster) >= Some(MEMBERSHIP_LEVEL)
}

/// Reverses a scale-in. The annotation comes first, so the rebalance survives a stop in between.
fn cancel_decommissions(cluster: &Cluster, observed: &Observed) -> Option<Step> {
    let staying = observed.staying(cluster).iter();
    let mut actions = Vec::new();
    for member in staying {
        if let Some(node) = observed.node_at(&member.name).filter(|it| it.leaving) {
            let claim = observed.claim_of(&member.name);
            actions.extend(
                claim.map(|it| Action::annotate_claim(it, &json!({AWAITS_SHARDS: "true"}))),
            );
            let change = MembershipChange::CancelDecommission(node.node.clone());
            actions.push(Action::ChangeMembership(change));
        }
    }
    let message = "The operator is cancelling the decommission of pods that spec.replicas keeps.";
    let step = Step::working("CancellingScaleIn", message).during(Operation::ScalingOut);
    (!actions.is_empty()).then(|| step.with(actions))
}

/// Removes the emptied nodes once their pods have sent their clients away and stopped.
fn remove_stopped(cluster: &Cluster, observed: &Observed) -> Option<Step> {
    let mut nodes = observed.nodes(cluster).into_iter().rev();
    let (ordinal, node) =
        nodes.find(|(ordinal, node)| *ordinal >= observed.members.len() && is_emptied(node))?;
    let name = cluster.pod_name(ordinal);
    let pod = observed.departing.iter().find(|it| it.name == name);
    let step = if pod.is_some_and(|it| !is_stuck(it, observed)) {
        Step::working(
            STOPPING_PODS,
            format!("Pod {name} holds no shards and is stopping."),
        )
    } else {
        let message = format!("The operator is removing the node of pod {name} from the cluster.");
        let remove = MembershipChange::Remove(node.node.clone());
        Step::working("RemovingMember", message)
            .with(pod.and_then(Action::force_delete))
            .with([Action::ChangeMembership(remove)])
    };
    Some(step.during(Operation::ScalingIn).about(&name))
}

/// Deletes the claims that no pod uses if the policy says so, or if a new pod needs their name.
fn delete_claims(cluster: &Cluster, observed: &Observed) -> Option<Step> {
    let is_reclaimed = cluster.spec.storage.reclaim.on_scale_in == ReclaimPolicy::Delete;
    let is_obsolete = |ordinal: usize| {
        let pod = cluster.pod_name(ordinal);
        let is_unmarked = |key| observed.claim_annotation(&pod, key).is_none();
        let is_unused =
            is_unmarked(CLUSTER_ID) && is_unmarked(NODE_ID) && observed.node_at(&pod).is_none();
        let is_removed = observed.holds_removed_node(&pod);
        ordinal >= observed.members.len()
            && if ordinal < cluster.replicas() {
                is_removed
            } else {
                is_reclaimed && (is_removed || is_unused)
            }
    };
    let claims = observed.claims.iter();
    let actions: Vec<_> = claims
        .filter(|claim| {
            cluster
                .claim_ordinal(&claim.name_any())
                .is_some_and(is_obsolete)
        })
        .filter_map(|claim| Action::delete(Kind::PersistentVolumeClaim, &claim.metadata))
        .collect();
    let operation = if cluster.replicas() > observed.members.len() {
        Operation::ScalingOut
    } else {
        Operation::ScalingIn
    };
    let step = Step::working(
        "DeletingVolumes",
        "The operator is deleting the claims of removed pods.",
    );
    (!actions.is_empty()).then(|| step.during(operation).with(actions))
}

/// Admits the new pods that run, and waits for the others.
fn admit(cluster: &Cluster, observed: &Observed) -> Option<Step> {
    let staying = observed.staying(cluster).iter();
    let new: Vec<_> = staying
        .filter(|it| observed.node_at(&it.name).is_none())
        .collect();
    let admission = |member: &&Member| {
        let claim = observed.claim_of(&member.name)?;
        let node = member
            .node_id()
            .filter(|_| member.is_in(Phase::AwaitingBootstrap))?;
        let request = AddNodeRequest {
            address: cluster.peer_address(&member.name),
            zone: member.zone.clone(),
            ..AddNodeRequest::default()
        };
        Some([
            Action::annotate_claim(claim, &json!({NODE_ID: node, AWAITS_SHARDS: "true"})),
            Action::ChangeMembership(MembershipChange::Add(request)),
        ])
    };
    let actions: Vec<_> = new.iter().filter_map(admission).flatten().collect();
    let step = if actions.is_empty() {
        let member = new.iter().min_by_key(|it| it.failure().is_none())?;
        wait_for(member, observed, WAITING_FOR_POD)
    } else {
        Step::working(
            "AddingMembers",
            "The operator is adding the new pods to the cluster.",
        )
        .with(actions)
    };
    Some(step.during(Operation::ScalingOut))
}

/// Starts the decommission or the rebalance that is due, while all remaining pods serve.
fn start_moves(cluster: &Cluster, observed: &Observed) -> Option<Step> {
    let change = observed.due_change(cluster, false)?;
    let is_rebalance = matches!(change, MembershipChange::Rebalance(_));
    let staying = observed.staying(cluster);
    let step = if let Some(member) = staying.iter().find(|it| !it.is_serving()) {
        wait_for(member, observed, WAITING_FOR_POD)
    } else if let Some(refusal) = &observed.refusal {
        let text = &refusal.text;
        match (refusal.lacks_space, is_rebalance) {
            (true, false) => Step::blocked(
                "InsufficientSpace",
                format!(
                    "The remaining pods cannot take the shards: {text}. Raise spec.storage.size, lower spec.scaleIn.minFreePercent, or restore spec.replicas."
                ),
            ),
            (true, true) => Step::blocked(
                "InsufficientSpace",
                format!("The pods cannot take their shards: {text}. Raise spec.storage.size."),
            ),
            (false, _) => Step::blocked(
                "MovesRefused",
                format!("chatd refuses to move the shards: {text}."),
            ),
        }
    } else if is_rebalance {
        let marked = staying
            .iter()
            .filter(|it| observed.claim_annotation(&it.name, AWAITS_SHARDS).is_some());
        let claims = marked.filter_map(|it| observed.claim_of(&it.name));
        Step::working(
            "Rebalancing",
            "The operator is spreading the shards over all pods.",
        )
        .with([Action::ChangeMembership(change)])
        .with(claims.map(|it| Action::annotate_claim(it, &json!({AWAITS_SHARDS: null}))))
    } else {
        Step::working(
            "Decommissioning",
            "The operator is moving the shards off the pods that go.",
        )
        .with([Action::ChangeMembership(change)])
    };
    let begun = [Operation::Splitting, Operation::Rebalancing];
    Some(step.during(if !is_rebalance {
        Operation::ScalingIn
    } else if begun.iter().any(|it| it.recorded(cluster).is_some()) {
        Operation::Rebalancing
    } else {
        Operation::ScalingOut
    }))
}

fn wait_for_moves(cluster: &Cluster, observed: &Observed, placement: &Placement) -> Option<Step> {
    if placement.moves.is_empty() {
        return None;
    }
    let mut sources = placement.moves.iter().filter_map(|it| it.from.as_ref());
    let operation = if placement.nodes.iter().any(|it| it.leaving) {
        Operation::ScalingIn
    } else if sources.any(|node| placement.removed.contains(node)) {
        Operation::Replacing
    } else {
        let begun = [Operation::ScalingOut, Operation::Replacing].into_iter();
        let mut begun = begun.filter(|it| it.recorded(cluster).is_some());
        begun.next().unwrap_or(Operation::Rebalancing)
    };
    let mut staying = observed.staying(cluster).iter();
    let step = match staying.find(|it| it.status.is_none() && !it.accepts_clients()) {
        Some(member) => wait_for(member, observed, WAITING_FOR_POD),
        None => Step::working(
            "MovingShards",
            format!(
                "Shard replicas that have yet to move: {}. chatctl cluster moves shows the progress.",
                placement.moves.len()
            ),
        ),
    };
    Some(step.during(operation))
}

/// Says why the StatefulSet does not have the size of the spec although nothing moves.
fn wait_for_size(cluster: &Cluster, observed: &Observed) -> Option<Step> {
    let size = observed.members.len();
    if size < cluster.replicas() {
        let pod = cluster.pod_name(size);
        let claim = claim_name(&pod);
        let step = if observed.is_claim_deleted(&pod) {
            Step::working(
                "WaitingForVolumes",
                format!("The claim {claim} is still being deleted."),
            )
        } else {
            let message = format!(
                "The claim {claim} holds the data of a node that is no member, so pod {pod} cannot start on it. It may be the only copy, so set persistentVolumeReclaimPolicy: Retain on its PersistentVolume before you delete the claim."
            );
            Step::blocked("VolumeInUse", message)
        };
        return Some(step.during(Operation::ScalingOut).about(&pod));
    }
    let last = &observed.members[cluster.replicas()..].last()?.name;
    let node = observed.node_at(last);
    let step = match node.and_then(|node| unconfirmed_by(cluster, observed, node)) {
        Some(member) if !member.is_healthy() => wait_for(member, observed, CONFIRMING),
        _ => Step::working(
            CONFIRMING,
            format!("The other nodes have yet to confirm that pod {last} holds no shards."),
        )
        .about(last),
    };
    Some(step.during(Operation::ScalingIn))
}
