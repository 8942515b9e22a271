//! Decides from the status of all members whether a split may begin, and describes one that has begun.

use axum::http::StatusCode;
use chat_admin::{
    Cause, ErrorCode, Finding, Health, Retention, SplitSpace, SplitStage, SplitStatus,
    advised_shards,
};
use chatd_core::topology::{Member, Topology, split::Stage};

use super::{error::ApiError, overview::groups};
use crate::peer::PeerStatuses;

pub(super) fn view(topology: &Topology) -> SplitStatus {
    let (split, mut status) = (topology.split_progress(), SplitStatus::default());
    status.stage = match split.stage() {
        Stage::Ended if split.reason.is_empty() => SplitStage::Idle,
        Stage::Ended => SplitStage::GaveUp,
        Stage::Preparing => SplitStage::Preparing,
        Stage::Splitting => SplitStage::Splitting,
        Stage::Trimming => SplitStage::Trimming,
    };
    status.shards = topology.map().count().into();
    status.target = split.target.max(status.shards);
    (status.done, status.total) = (split.done, split.total);
    status.reason = Some(split.reason).filter(|it| !it.is_empty());
    status.topology_revision = topology.revision;
    status
}

/// Returns each member's disk space, unless the cluster is unhealthy or a member cannot hold `target` shards.
pub(super) fn check(
    topology: &Topology,
    statuses: &PeerStatuses,
    target: u32,
) -> Result<Vec<SplitSpace>, ApiError> {
    let members = topology.members.iter();
    let spaces = members
        .map(|it| check_member(it, statuses, target, topology.split_progress().stage()))
        .collect::<Result<Vec<_>, _>>()?;
    let problem = spaces.iter().find_map(|space| {
        let summary = statuses.get(&space.node)?.as_ref().ok()?;
        let unlinked = spaces
            .iter()
            .find(|it| summary.unlinked.contains_key(&it.node));
        let unlinked = unlinked.map(|it| format!("it has no link to {}", it.address));
        let problem = summary.problems.first().cloned().or(unlinked)?;
        Some(format!("{}: {problem}", space.address))
    });
    let all = groups(Some(topology), "", &topology.map(), statuses);
    let unhealthy = all.iter().find(|it| it.health != Health::Healthy);
    let unhealthy =
        unhealthy.map(|it| format!("shard {} lacks a leader or a current replica", it.shard));
    if let Some(cause) = problem.or(unhealthy) {
        let text = format!(
            "the cluster is not healthy ({cause}): follow `chatctl cluster status`, and try again"
        );
        return Err(ApiError::new(
            StatusCode::CONFLICT,
            ErrorCode::Conflict,
            text,
        ));
    }
    Ok(spaces)
}

/// Refuses a number of shards for which the retention size would be below its minimum.
pub(super) fn check_retention(size_bytes: u64, target: u32) -> Result<(), ApiError> {
    let minimum = u64::from(target) * Retention::MIN_SHARD_BYTES;
    if size_bytes == 0 || size_bytes >= minimum {
        return Ok(());
    }
    let text = format!(
        "{target} shards need a retention size of at least {} KiB: raise it, or choose fewer shards",
        minimum >> 10
    );
    Err(ApiError::new(
        StatusCode::CONFLICT,
        ErrorCode::Conflict,
        text,
    ))
}

fn check_member(
    member: &Member,
    statuses: &PeerStatuses,
    target: u32,
    stage: Stage,
) -> Result<SplitSpace, ApiError> {
    let mut space = SplitSpace::default();
    space.node = format!("{:016x}", member.id());
    space.address.clone_from(&member.node.peer_address);
    let name = format!("node {} at {}", space.node, space.address);
    let Some(Ok(summary)) = statuses.get(&space.node) else {
        let text =
            format!("{name} does not answer, and a split needs every member: start or replace it");
        return Err(ApiError::new(
            StatusCode::BAD_GATEWAY,
            ErrorCode::PeerUnreachable,
            text,
        ));
    };
    let Some(limits) = &summary.split_limits else {
        let text =
            format!("{name} is not finalized yet: run `chatctl cluster finalize`, and try again");
        return Err(ApiError::new(
            StatusCode::CONFLICT,
            ErrorCode::Conflict,
            text,
        ));
    };
    if let Some(why) = limits.refusals.get(&target) {
        let text = format!("{name} cannot run {target} shards: {why}, and restart the node");
        return Err(ApiError::new(
            StatusCode::CONFLICT,
            ErrorCode::Conflict,
            text,
        ));
    }
    // A linked segment stays until the parent and the child have both rewritten it.
    space.needed_bytes =
        summary.replicas.values().map(|it| it.bytes).sum::<u64>() + limits.reserve_bytes;
    space.free_bytes = summary.disk_free_bytes;
    if space.free_bytes < space.needed_bytes {
        // Until then, the sum counts a linked segment twice.
        if matches!(stage, Stage::Splitting | Stage::Trimming) {
            let text = format!(
                "{name} may lack the disk space for {target} shards: wait until trimming ends, and try again"
            );
            return Err(ApiError::new(
                StatusCode::CONFLICT,
                ErrorCode::Conflict,
                text,
            ));
        }
        let text = format!(
            "{name} has {} MiB free, and needs {} MiB for a second copy of its segments and its reserve: \
             enlarge its volume or lower the retention limits",
            space.free_bytes >> 20,
            space.needed_bytes.div_ceil(1 << 20)
        );
        return Err(ApiError::new(
            StatusCode::INSUFFICIENT_STORAGE,
            ErrorCode::InsufficientSpace,
            text,
        ));
    }
    Ok(space)
}

/// Explains a split that waits or gave up, or advises one.
pub(super) fn finding(topology: &Topology) -> Option<Finding> {
    let status = view(topology);
    let (cause, advice) = match status.stage {
        SplitStage::Idle => return too_few_shards(topology),
        _ if status.reason.is_none() => return None,
        SplitStage::GaveUp => {
            let advice = "writes go on. Remove the cause or wait for less load, and run `chatctl cluster split` \
                          again; with --cancel it only clears this report";
            (Cause::SplitGaveUp, advice)
        }
        SplitStage::Preparing => {
            let advice = "it continues by itself once that has passed; `chatctl cluster split --cancel` ends it";
            (Cause::SplitWaits, advice)
        }
        _ => {
            let advice = "it continues by itself while all nodes run and have free disk space. Trimming \
                          rewrites every segment, at the pace of `compaction.bytes_per_second`";
            (Cause::SplitWaits, advice)
        }
    };
    Some(Finding::new(cause, None, status.to_string(), advice.into()))
}

fn too_few_shards(topology: &Topology) -> Option<Finding> {
    let (shards, nodes) = (
        topology.map().count(),
        topology.members.iter().filter(|it| !it.leaving).count(),
    );
    let advised = advised_shards(shards.into(), nodes)?;
    let found =
        format!("the cluster has {shards} shards for {nodes} nodes, so some nodes lead none");
    let advice = format!(
        "run `chatctl cluster split --shards {advised}`, and then `chatctl cluster rebalance`"
    );
    Some(Finding::new(Cause::TooFewShards, None, found, advice))
}

#[cfg(test)]
mod tests {
    use chatd_core::topology::{
        placement::{PlacedReplica, Placement},
        registry::RegisteredNode,
        split::{MAX_SPLIT_SHARDS, SplitProgress},
    };

    use super::*;
    use crate::shards::{ReplicaSummary, Summary};

    const NODE: &str = "0000000000000001";

    fn one_shard() -> Topology {
        let placement = Placement {
            voters: vec![PlacedReplica {
                replica: 1,
                node: 1,
            }],
            ..Placement::default()
        };
        Topology::initial(
            vec![RegisteredNode {
                node: 1,
                ..RegisteredNode::default()
            }],
            vec![placement; 2],
        )
    }

    #[test]
    fn a_split_needs_leaders_and_space_for_a_second_copy_and_the_reserve() {
        let checked = |free_mib: u64, leader: Option<&str>| {
            let replica = ReplicaSummary {
                leader: leader.map(Into::into),
                bytes: 3 << 20,
                ..ReplicaSummary::default()
            };
            let mut summary = Summary {
                replicas: [(0, replica.clone()), (1, replica)].into(),
                disk_free_bytes: free_mib << 20,
                ..Summary::default()
            };
            summary.split_limits.get_or_insert_default().reserve_bytes = 2 << 20;
            check(&one_shard(), &[(NODE.to_owned(), Ok(summary))].into(), 2)
                .map_err(|it| format!("{it:?}"))
        };
        assert_eq!(checked(8, Some(NODE)).unwrap()[0].needed_bytes, 8 << 20);
        assert!(
            checked(7, Some(NODE))
                .unwrap_err()
                .contains("7 MiB free, and needs 8 MiB")
        );
        assert!(checked(8, None).unwrap_err().contains("not healthy"));
    }

    #[test]
    fn a_split_keeps_the_minimum_retention_size_of_each_shard() {
        assert!(check_retention(0, 8).is_ok() && check_retention(1 << 20, 4).is_ok());
        assert!(check_retention(1 << 20, 8).is_err());
    }

    #[test]
    fn a_split_that_gave_up_is_reported_with_its_reason() {
        let mut topology = one_shard();
        assert_eq!(finding(&topology), None);
        topology.split = Some(Box::new(SplitProgress {
            target: 4,
            reason: "why".into(),
            ..SplitProgress::default()
        }));
        let Finding { cause, found, .. } = finding(&topology).unwrap();
        assert_eq!(cause, Cause::SplitGaveUp);
        assert_eq!(found, "the split to 4 shards gave up at 1 shards: why");
    }

    #[test]
    fn the_admin_api_states_the_limit_of_the_protocol() {
        assert_eq!(chat_admin::MAX_SPLIT_SHARDS, u32::from(MAX_SPLIT_SHARDS));
    }
}
