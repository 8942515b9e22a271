//! Replaces a member that has been down for `failover.replaceAfter`, or whose claim was deleted.
//!
//! The operator deletes the claim and then the pod. The StatefulSet creates both again, and the
//! empty node is admitted in the member's place. Each of these steps first checks that every shard
//! of the member has a quorum of good replicas without it. An empty node on a claim that has held
//! data counts as a member that is down, because a volume that failed to mount looks the same.

use chat_admin::{AddNodeRequest, Phase, PlacementNode, ReplicaState};
use k8s_openapi::{api::core::v1::PersistentVolumeClaim, jiff::SignedDuration};
use serde_json::json;

use super::{
    action::{Action, Operation, Progress, Step},
    roll::{self, STARTUP_TIMEOUT},
};
use crate::{
    cluster::Cluster,
    finding::Finding,
    member::Member,
    nodes::MembershipChange,
    object::{AWAITS_SHARDS, CLUSTER_ID, Kind, NODE_ID, REVISION},
    observed::{Observed, is_bound},
};

const REPLACING: &str = "ReplacingMember";

/// The next step of a replacement that can proceed.
pub(super) fn plan(cluster: &Cluster, observed: &Observed) -> Option<Step> {
    steps(cluster, observed).find(|step| !step.is_blocked())
}

/// Why a replacement that is due cannot proceed.
pub(crate) fn blocker(cluster: &Cluster, observed: &Observed) -> Option<Finding> {
    steps(cluster, observed).find_map(|step| match step.progress {
        Progress::Blocked(finding) => Some(finding),
        _ => None,
    })
}

/// The wait for the new pod of a member whose claim is gone.
pub(super) fn in_progress(cluster: &Cluster, observed: &Observed) -> Option<Step> {
    let (ordinal, member) = observed
        .staying(cluster)
        .iter()
        .enumerate()
        .find(|(_, member)| {
            let node = observed.node_at(&member.name);
            node.is_some_and(|it| member.node_id() != Some(&it.node))
                && (observed.is_claim_deleted(&member.name) || !has_held_data(observed, member))
        })?;
    let step = step(cluster, observed, ordinal, member);
    let step = step.unwrap_or_else(|| roll::wait_for(member, observed, REPLACING));
    Some(step.during(Operation::Replacing).about(&member.name))
}

fn steps<'a>(cluster: &'a Cluster, observed: &'a Observed) -> impl Iterator<Item = Step> {
    let members = observed.members.iter().enumerate();
    members.filter_map(move |(ordinal, member)| {
        let step = step(cluster, observed, ordinal, member)?;
        Some(step.during(Operation::Replacing).about(&member.name))
    })
}

fn has_held_data(observed: &Observed, member: &Member) -> bool {
    observed
        .claim_annotation(&member.name, CLUSTER_ID)
        .is_some()
}

fn step(cluster: &Cluster, observed: &Observed, ordinal: usize, member: &Member) -> Option<Step> {
    let name = &member.name;
    let claim = observed.claim_of(name)?;
    let (is_deleted, stays) = (
        observed.is_claim_deleted(name),
        ordinal < cluster.replicas(),
    );
    let Some(node) = observed.node_at(name) else {
        let is_removed = observed.holds_removed_node(name) && (stays || is_deleted);
        let is_unused = is_deleted
            && member.is_in(Phase::AwaitingBootstrap)
            && !has_held_data(observed, member);
        let message = format!("Pod {name} is no member, and restarts on an empty volume.");
        let is_due = observed.placement.is_some() && (is_removed || is_unused);
        return is_due.then(|| discard(member, claim, message));
    };
    // A scale-in rebuilds the replicas of a failed pod elsewhere, and needs no replacement.
    let stays = stays && !node.leaving;
    let is_new = member.is_in(Phase::AwaitingBootstrap)
        && member.node_id() != Some(&node.node)
        && !has_held_data(observed, member)
        && !is_deleted;
    let is_overdue = is_overdue(cluster, observed, member) && is_bound(claim);
    if !(stays && (is_new || is_overdue) || is_deleted && member.pod.is_some()) {
        return None;
    }
    if observed.changeable_placement().is_none() {
        let message = format!(
            "Pod {name} can be replaced only after the upgrade is finalized. Run chatctl cluster finalize --dead {} in another pod.",
            node.node
        );
        return Some(Step::blocked("NeedsFinalize", message));
    }
    if let Some(shard) = shard_at_risk(observed, node, !is_new) {
        let message = format!(
            "Pod {name} is not replaced, because shard {shard} lacks a quorum of healthy replicas on other pods. Repair those pods or restore this pod's volume, and delete no other claim."
        );
        return Some(Step::blocked("QuorumAtRisk", message));
    }
    Some(if is_new {
        admit(cluster, member, claim, node)
    } else if !is_deleted {
        refuse_futile_replacement(cluster, observed, member).unwrap_or_else(|| {
            let limit = &cluster.spec.failover.replace_after;
            discard(member, claim, format!("Pod {name} has been down for more than {limit}, so the operator deletes its claim and the pod."))
        })
    } else if is_overdue || roll::is_stuck(member, observed) {
        discard(
            member,
            claim,
            format!("The claim of pod {name} is deleted, so the operator deletes the pod."),
        )
    } else {
        stop(cluster, observed, ordinal, member)
    })
}

fn is_overdue(cluster: &Cluster, observed: &Observed, member: &Member) -> bool {
    let limit = cluster
        .replace_after()
        .and_then(|it| SignedDuration::try_from(it).ok());
    // A pod that pulls its image or attaches its volume gets some time, however short the limit is.
    let is_starting = member.address().is_none()
        && member.failure().is_none()
        && member
            .created_at()
            .is_some_and(|at| observed.now < at + STARTUP_TIMEOUT);
    // A failure on any volume has no time of its own. It becomes overdue only to be reported.
    let unhealthy = || (observed.unreachable_since(cluster, member)).and(member.unhealthy_since);
    let since = observed.down_since(cluster, member).or_else(unhealthy);
    // Without an overview, the recorded time stays but nothing confirms it.
    let since = since.filter(|_| observed.overview.is_some());
    !is_starting
        && since
            .zip(limit)
            .is_some_and(|(since, limit)| observed.now.duration_since(since) >= limit)
}

/// A shard of `node` without a quorum of other replicas that keep up with its leader. If the step
/// `destroys` a copy, a replica counts only on a node that is fully healthy, which rules out
/// corrupt data, and only on a claim that is not itself being deleted.
fn shard_at_risk(observed: &Observed, node: &PlacementNode, destroys: bool) -> Option<u16> {
    let is_sound =
        |it: &&Member| !destroys || (it.is_healthy() && !observed.is_claim_deleted(&it.name));
    let sound = observed
        .members
        .iter()
        .filter(is_sound)
        .filter_map(Member::node_id);
    let sound: Vec<_> = sound.filter(|id| *id != node.node).collect();
    let shards = observed.placement.iter().flat_map(|it| &it.shards);
    let mut shards = shards.filter(|shard| shard.voters.contains(&node.node));
    let endangered = shards.find(|shard| {
        let group = observed
            .overview
            .as_ref()
            .and_then(|it| it.groups.get(usize::from(shard.shard)));
        let good = group
            .into_iter()
            .flat_map(|it| &it.replicas)
            .filter(|replica| {
                matches!(replica.state, ReplicaState::Leader | ReplicaState::Follower)
                    && shard.voters.contains(&replica.node)
                    && sound.contains(&replica.node.as_str())
            });
        2 * good.count() <= shard.voters.len()
    });
    endangered.map(|it| it.shard)
}

/// Refuses to delete a volume if the pod would probably fail on an empty one too.
fn refuse_futile_replacement(
    cluster: &Cluster,
    observed: &Observed,
    member: &Member,
) -> Option<Step> {
    let has_same_spec = |it: &Member| it.annotation(REVISION) == member.annotation(REVISION);
    // The rolling restart replaces an outdated pod, unless the pod's Kubernetes node is dead.
    let is_stranded = observed.is_outdated(cluster, member) && roll::is_stuck(member, observed);
    let is_unproven = !is_stranded
        && !observed
            .members
            .iter()
            .any(|it| it.is_healthy() && has_same_spec(it));
    let cause = match observed.failure_on_any_volume(cluster, member) {
        Some(cause) => cause,
        None if is_unproven => member.describe(),
        None => return roll::refuse(member),
    };
    let message = format!(
        "Pod {} keeps its volume, because it would probably fail on an empty one too. {cause}",
        member.name
    );
    Some(Step::blocked("SpecSuspected", message))
}

/// The claim goes first. Otherwise the StatefulSet would start the next pod on it.
fn discard(member: &Member, claim: &PersistentVolumeClaim, message: String) -> Step {
    Step::working(REPLACING, message)
        .with(Action::delete(Kind::PersistentVolumeClaim, &claim.metadata))
        .with(Action::force_delete(member))
}

/// Stops the pod of a deleted claim as a rolling restart would.
fn stop(cluster: &Cluster, observed: &Observed, ordinal: usize, member: &Member) -> Step {
    let message = format!(
        "The claim of pod {} is deleted, so the operator restarts the pod on an empty volume.",
        member.name
    );
    let working = Step::working(REPLACING, message);
    if member.is_in(Phase::Running) {
        let step = roll::drain_and_delete(cluster, observed, ordinal, member);
        return if step.is_blocked() {
            step
        } else {
            Step {
                progress: working.progress,
                ..step
            }
        };
    }
    working.with(
        member
            .pod
            .as_ref()
            .and_then(|pod| Action::delete(Kind::Pod, &pod.metadata)),
    )
}

fn admit(
    cluster: &Cluster,
    member: &Member,
    claim: &PersistentVolumeClaim,
    old: &PlacementNode,
) -> Step {
    let request = AddNodeRequest {
        address: cluster.peer_address(&member.name),
        zone: member.zone.clone(),
        replaces: Some(old.node.clone()),
        dry_run: false,
    };
    // A member that failed during a scale-out may have no shards to pass on.
    let awaits_shards = (old.desired_replicas == 0).then_some("true");
    let annotations = json!({NODE_ID: member.node_id(), AWAITS_SHARDS: awaits_shards});
    let message = format!(
        "The empty node of pod {} takes the place of node {}.",
        member.name, old.node
    );
    Step::working(REPLACING, message).with([
        Action::annotate_claim(claim, &annotations),
        Action::ChangeMembership(MembershipChange::Add(request)),
    ])
}
