//! Decides from the status of all members whether a split may begin, and describes one that has begun.

use std::collections::BTreeMap;

use axum::http::StatusCode;
use chat_admin::{
    Cause, ErrorCode, Finding, Health, Retention, SplitSpace, SplitStage, SplitStatus,
    advised_shards,
};
use chatd_core::base::level::Level;
use chatd_core::replication::topology::split::Stage;
use chatd_core::replication::topology::{Member, Topology};
use chatd_core::rpc::capacity::{Footprint, SizeLimit};

use super::error::ApiError;
use super::overview::groups;
use crate::peer::{Footprints, PeerStatuses};

pub(super) fn view(topology: &Topology) -> SplitStatus {
    let split = topology.split_progress();
    let mut status = SplitStatus::default();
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

/// The footprint of each replica of a data shard. One that was not measured counts as copied whole.
pub(super) fn complete(statuses: &PeerStatuses, mut footprints: Footprints) -> Footprints {
    for (node, summary) in statuses {
        let own = footprints.entry(node.clone()).or_default();
        for (shard, replica) in summary.iter().flat_map(|it| &it.replicas) {
            own.entry(*shard).or_insert(Footprint {
                stored_bytes: replica.bytes,
                unflushed_bytes: 0,
                copied_bytes: replica.bytes,
            });
        }
        own.remove(&0);
    }
    footprints
}

fn doublings(topology: &Topology, target: u32) -> u32 {
    (target / u32::from(topology.map().count())).ilog2()
}

/// Returns each member's disk space, unless the cluster is unhealthy or a member cannot hold `target` shards.
pub(super) fn check(
    topology: &Topology,
    statuses: &PeerStatuses,
    footprints: &Footprints,
    target: u32,
) -> Result<Vec<SplitSpace>, ApiError> {
    let members = topology.members.iter();
    let spaces = members
        .map(|it| check_member(it, topology, statuses, footprints, target))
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

/// The most that one replica of all shards stores after a split.
pub(super) fn bytes_after(topology: &Topology, footprints: &Footprints, target: u32) -> u64 {
    let doublings = doublings(topology, target);
    let mut largest = BTreeMap::new();
    for (shard, footprint) in footprints.values().flatten() {
        let bytes = largest.entry(shard).or_default();
        *bytes = footprint.bytes_after(doublings).max(*bytes);
    }
    largest.values().sum()
}

/// Refuses a split for which the retention size is below its minimum, or whose next doubling could delete messages.
/// The coordinator checks each later doubling, when it knows what the earlier ones have copied.
pub(super) fn check_retention(
    level: Level,
    size_bytes: u64,
    topology: &Topology,
    footprints: &Footprints,
    target: u32,
) -> Result<(), ApiError> {
    let minimum = u64::from(target) * Retention::MIN_SHARD_BYTES;
    let next = 2 * u32::from(topology.map().count());
    let objection = if (1..minimum).contains(&size_bytes) {
        Some(format!(
            "{target} shards need a retention size of at least {} KiB: raise it, or choose fewer shards",
            minimum >> 10
        ))
    } else {
        SizeLimit::new(level, size_bytes)
            .objection(next, Some(bytes_after(topology, footprints, next)))
    };
    objection.map_or(Ok(()), |text| {
        Err(ApiError::new(
            StatusCode::CONFLICT,
            ErrorCode::Conflict,
            text,
        ))
    })
}

fn check_member(
    member: &Member,
    topology: &Topology,
    statuses: &PeerStatuses,
    footprints: &Footprints,
    target: u32,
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
    let replicas = footprints[&space.node].values();
    let doublings = doublings(topology, target);
    space.needed_bytes =
        replicas.map(|it| it.needed_bytes(doublings)).sum::<u64>() + limits.reserve_bytes;
    space.needed_memory_bytes = limits.memory_bytes.get(&target).map_or(0, |it| *it);
    space.free_bytes = summary.disk_free_bytes;
    if space.free_bytes < space.needed_bytes {
        // Until trimming ends, the sum counts a linked segment twice.
        if matches!(topology.split_stage(), Stage::Splitting | Stage::Trimming) {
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
            "{name} has {} MiB free, and needs {} MiB for the segments of {target} shards and its reserve: \
             enlarge its volume, or split to fewer shards first",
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
                          rewrites every segment, at the pace of `compaction.bytes_per_second`. If a node \
                          lacks the space for that, enlarge its volume or lower the retention limits";
            (Cause::SplitWaits, advice)
        }
    };
    Some(Finding::new(cause, None, status.to_string(), advice.into()))
}

fn too_few_shards(topology: &Topology) -> Option<Finding> {
    let shards = topology.map().count();
    let nodes = topology.members.iter().filter(|it| !it.leaving).count();
    let advised = advised_shards(shards.into(), nodes)?;
    let noun = if shards == 1 { "shard" } else { "shards" };
    let found =
        format!("the cluster has {shards} {noun} for {nodes} nodes, so some nodes lead none");
    let advice = format!(
        "run `chatctl cluster split --shards {advised}`, and then `chatctl cluster rebalance`"
    );
    Some(Finding::new(Cause::TooFewShards, None, found, advice))
}

#[cfg(test)]
mod tests {
    use chatd_core::replication::topology::placement::{PlacedReplica, Placement};
    use chatd_core::replication::topology::registry::RegisteredNode;
    use chatd_core::replication::topology::split::{MAX_SPLIT_SHARDS, SplitProgress};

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
    fn a_split_needs_leaders_and_space_for_both_halves_and_the_reserve() {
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
            let statuses = [(NODE.to_owned(), Ok(summary))].into();
            check(
                &one_shard(),
                &statuses,
                &complete(&statuses, Footprints::new()),
                2,
            )
            .map_err(|it| format!("{it:?}"))
        };
        assert_eq!(checked(9, Some(NODE)).unwrap()[0].needed_bytes >> 20, 8);
        assert!(
            checked(8, Some(NODE))
                .unwrap_err()
                .contains("8 MiB free, and needs 9 MiB")
        );
        assert!(checked(9, None).unwrap_err().contains("not healthy"));
    }

    #[test]
    fn a_split_needs_a_retention_size_that_keeps_everything() {
        let allows = |level, size_mib: u64, stored_kib: u64, target| {
            let footprint = Footprint {
                stored_bytes: stored_kib << 10,
                unflushed_bytes: 0,
                copied_bytes: stored_kib << 10,
            };
            let footprints = [(NODE.to_owned(), [(1, footprint)].into())].into();
            check_retention(
                Level(level),
                size_mib << 20,
                &one_shard(),
                &footprints,
                target,
            )
            .is_ok()
        };
        assert!(allows(5, 0, 9, 8) && allows(6, 1, 480, 4));
        assert!(!allows(6, 1, 1, 8) && !allows(6, 1, 481, 4) && !allows(5, 9, 1, 4));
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
        assert_eq!(found, "the split to 4 shards gave up at 1 shard: why");
    }

    #[test]
    fn the_admin_api_states_the_limit_of_the_protocol() {
        assert_eq!(chat_admin::MAX_SPLIT_SHARDS, u32::from(MAX_SPLIT_SHARDS));
    }
}
