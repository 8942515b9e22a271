//! The parts of the status that describe the members, the moves and the running operation.

use std::collections::BTreeSet;

use chat_admin::Phase;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::{Verdict, count, shorten};
use crate::{
    cluster::Cluster,
    crd::{MemberStatus, OperationStatus},
    finding::Finding,
    member::Member,
    nodes::MembershipChange,
    observed::Observed,
    plan::{Operation, Progress, Step, replacement_blocker},
};

pub(super) fn member(cluster: &Cluster, observed: &Observed, member: &Member) -> MemberStatus {
    let node = observed.node_at(&member.name);
    let state = match &member.status {
        _ if member.is_terminating() => "Terminating",
        None => "Down",
        Some(status) if status.phase == Phase::AwaitingBootstrap => {
            match observed.cluster_id(cluster) {
                Some(_) => "Joining",
                None => "AwaitingBootstrap",
            }
        }
        Some(status) if status.draining => "Draining",
        Some(_) if node.is_some_and(|it| it.leaving) => "Leaving",
        Some(_) if member.is_healthy() => "Ready",
        Some(_) => "NotReady",
    };
    let running = member
        .status
        .as_ref()
        .filter(|it| it.phase == Phase::Running);
    MemberStatus {
        name: member.name.clone(),
        node_id: member
            .node_id()
            .or(node.map(|it| it.node.as_str()))
            .map(str::to_owned),
        zone: node.map(|it| it.zone.clone()).filter(|it| !it.is_empty()),
        state: state.into(),
        replicas: running.and_then(|it| it.replicas.try_into().ok()),
        leaders: running.and_then(|it| it.leaders.try_into().ok()),
        down_since: observed.down_since(cluster, member).map(Time),
        unhealthy_since: member.unhealthy_since.map(Time),
        message: (!member.is_healthy()).then(|| shorten(&member.describe())),
    }
}

pub(super) fn moving_shards(observed: &Observed) -> i32 {
    let moves = observed.placement.iter().flat_map(|it| &it.moves);
    count(moves.map(|it| it.shard).collect::<BTreeSet<_>>().iter())
}

pub(super) fn operation(
    cluster: &Cluster,
    observed: &Observed,
    step: &Step,
    progress: &Progress,
) -> Option<OperationStatus> {
    let operation = step.operation?;
    let (Progress::Working(finding) | Progress::Blocked(finding)) = progress else {
        return None;
    };
    let recorded = operation.recorded(cluster);
    Some(OperationStatus {
        kind: format!("{operation:?}"),
        member: step.pod.clone(),
        step: finding.reason.into(),
        since: recorded.map_or(Time(observed.now), |it| it.since.clone()),
    })
}

pub(super) fn balanced(cluster: &Cluster, observed: &Observed) -> Verdict {
    let (holds, reason, message) =
        match (moving_shards(observed), observed.due_change(cluster, true)) {
            _ if observed.overview.is_none() => (
                None,
                "NoReport",
                "No node reports the placement of the shards.",
            ),
            (1.., _) => (
                Some(false),
                "ShardsMoving",
                "Shard replicas are moving between nodes.",
            ),
            (_, Some(MembershipChange::Rebalance(_))) => (
                Some(false),
                "RebalancePending",
                "The shards have yet to be spread over all pods.",
            ),
            _ if observed.running_split().is_some() => (
                Some(false),
                "ShardsSplitting",
                "A split is running, and a rebalance follows it.",
            ),
            _ => (
                Some(true),
                "Balanced",
                "Every shard replica is on the node that is planned for it.",
            ),
        };
    (holds, Finding::new(reason, message))
}

pub(super) fn scaling_blocked(step: &Step, progress: &Progress) -> Verdict {
    match (step.operation, progress) {
        (
            Some(
                Operation::ScalingOut
                | Operation::ScalingIn
                | Operation::Splitting
                | Operation::Rebalancing,
            ),
            Progress::Blocked(why),
        ) => why.clone().holds(),
        _ => (
            Some(false),
            Finding::new(
                "NotBlocked",
                "Nothing blocks a change of spec.replicas or spec.shards.count.",
            ),
        ),
    }
}

pub(super) fn replacement_blocked(
    cluster: &Cluster,
    observed: &Observed,
    step: &Step,
    progress: &Progress,
) -> Verdict {
    match (replacement_blocker(cluster, observed), progress) {
        (Some(why), _) => why.holds(),
        (None, Progress::Blocked(why)) if step.operation == Some(Operation::Replacing) => {
            why.clone().holds()
        }
        (None, _) => (
            Some(false),
            Finding::new(
                "NotBlocked",
                "No failed member waits for a replacement that is blocked.",
            ),
        ),
    }
}
