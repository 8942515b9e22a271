//! Tests of topology changes and of the moves that follow from them.

use super::change::{Desired, TopologyChange};
use super::*;
use crate::replication::placement::desired;

pub(crate) fn node(id: u64, zone: &str) -> RegisteredNode {
    RegisteredNode {
        node: id,
        zone: zone.into(),
        peer_address: format!("node-{id}:7445"),
        ..RegisteredNode::default()
    }
}

fn voters(nodes: impl Iterator<Item = u64>) -> Vec<PlacedReplica> {
    let placed = |node| PlacedReplica {
        replica: node + 100,
        node,
    };
    nodes.map(placed).collect()
}

/// A bootstrapped cluster of the nodes 1, 2, 3 and so on, at revision 0.
pub(crate) fn bootstrapped(zones: &[&str], shards: usize, replication: usize) -> Topology {
    let nodes = (1..).zip(zones).map(|(id, zone)| node(id, zone));
    let placement = |nodes: Vec<u16>| Placement {
        revision: 1,
        voters: voters(nodes.into_iter().map(|at| u64::from(at) + 1)),
        ..Placement::default()
    };
    let plan = desired::plan(zones, shards, replication).into_iter();
    Topology::initial(nodes.collect(), plan.map(placement).collect())
}

/// The topology after all its moves have ended.
pub(super) fn settled(mut topology: Topology) -> Topology {
    for shard in &mut topology.shards {
        shard.reported.voters = voters(shard.desired.iter().copied());
        shard.reported.learners.clear();
    }
    topology
}

fn three() -> Topology {
    let initial = TopologyChange::initialize(bootstrapped(&["", "", ""], 6, 3));
    Topology::default().apply(&initial).unwrap()
}

fn four() -> Topology {
    three().apply(&TopologyChange::add(node(4, ""))).unwrap()
}

fn place(shard: u32, nodes: &[u64]) -> TopologyChange {
    let nodes = nodes.to_vec();
    TopologyChange {
        desired: vec![Desired { shard, nodes }],
        ..TopologyChange::default()
    }
}

#[test]
fn unsafe_and_invalid_changes_are_refused_with_their_cause() {
    let stale = TopologyChange {
        expected_revision: Some(1),
        ..place(1, &[1, 2, 4])
    };
    let leave = |leave: &[u64]| TopologyChange {
        leave: leave.to_vec(),
        ..TopologyChange::default()
    };
    let at_a_members_address = RegisteredNode {
        node: 9,
        ..node(2, "")
    };
    let unlimited = TopologyChange {
        limits: Some(MoveLimits::default()),
        ..TopologyChange::default()
    };
    for (change, cause) in [
        (stale, "at revision 2, not 1"),
        (place(1, &[1, 2, 9]), "0009 is not a member"),
        (place(1, &[1, 2, 2]), "0002 twice"),
        (place(1, &[]), "names 0 nodes"),
        (place(6, &[1, 2, 3]), "no shard 6"),
        (leave(&[1]), "being decommissioned"),
        (leave(&[1, 4]), "fewer than its replication factor"),
        (TopologyChange::remove(1), "replicas of 6 shards"),
        (TopologyChange::remove(9), "not a member"),
        (TopologyChange::add(at_a_members_address), "cluster replace"),
        (TopologyChange::add(node(5, &"z".repeat(4000))), "at most"),
        (TopologyChange::replace(1, node(4, "")), "already a member"),
        (unlimited, "moves_per_node"),
    ] {
        let refusal = four().apply(&change).unwrap_err().to_string();
        assert!(refusal.contains(cause), "{refusal}");
    }
}

#[test]
fn a_repeated_change_has_no_further_effect() {
    let compare_and_set = TopologyChange {
        expected_revision: Some(2),
        ..place(1, &[4, 2, 1])
    };
    for change in [
        compare_and_set,
        TopologyChange::add(node(5, "")),
        TopologyChange::replace(1, node(5, "")),
        TopologyChange::remove(4),
    ] {
        let once = four().apply(&change).unwrap();
        assert_eq!((once.revision, once.placement_revision), (3, 3));
        assert_eq!(once.apply(&change), Ok(once.clone()));
        assert_eq!(once.apply(&TopologyChange::initialize(three())), Ok(once));
    }
}

#[test]
fn a_newer_cached_topology_replaces_the_one_of_a_restored_shard() {
    let restored = three().apply(&TopologyChange::initialize(four())).unwrap();
    assert!(restored.revision > four().revision && restored.member(4).is_some());
}

#[test]
fn a_replaced_node_is_banned_and_a_second_replacement_waits_for_the_quorum() {
    let at_the_old_address = RegisteredNode {
        node: 4,
        ..node(1, "")
    };
    let replace = TopologyChange::replace(1, at_the_old_address);
    let replaced = three().apply(&replace).unwrap();
    let moves = replaced.moves();
    assert_eq!(moves.len(), 6);
    assert!(
        moves
            .iter()
            .all(|it| (it.from, it.to) == (Some(1), Some(4)))
    );
    let back = replaced.apply(&TopologyChange::add(node(1, "")));
    assert!(back.unwrap_err().to_string().contains("cannot return"));
    let second = TopologyChange::replace(2, node(5, ""));
    let refusal = replaced.apply(&second).unwrap_err().to_string();
    assert!(refusal.contains("not a quorum"), "{refusal}");
    assert!(replaced.cancellation().desired.is_empty());
    assert!(settled(replaced).apply(&second).is_ok());
}

#[test]
fn a_node_receives_a_limited_number_of_replicas_and_repairs_go_first() {
    let mut topology = four();
    for shard in &mut topology.shards {
        shard.desired = vec![1, 2, 4];
    }
    assert_eq!(topology.admitted_shards(), [0, 1, 2, 3]);
    topology.shards[5].reported.learners = voters([4].into_iter());
    topology.shards[3].reported.voters.retain(|it| it.node != 3);
    assert_eq!(topology.admitted_shards(), [5, 3, 0, 1]);
}

#[test]
fn a_cancellation_undoes_every_move_whose_target_does_not_vote_yet() {
    let goal = planner::Goal {
        leave: &[3],
        ..planner::Goal::default()
    };
    let mut topology = four().apply(&planner::plan(&four(), goal)).unwrap();
    topology.shards[0].reported.learners = voters([4].into_iter());
    topology.shards[1].reported.voters = voters(1..=4);
    let cancelled = topology.apply(&topology.cancellation()).unwrap();
    let left = cancelled.moves().into_iter().map(|it| (it.shard, it.from));
    assert_eq!(left.collect::<Vec<_>>(), [(0, Some(4)), (1, Some(3))]);
    assert!(cancelled.members.iter().all(|member| !member.leaving));
}

#[test]
fn a_replacement_that_leaves_half_of_the_voters_is_refused() {
    let mut topology = four();
    topology.shards[2].reported.voters = voters(1..=4);
    let first = TopologyChange::replace(4, node(5, ""));
    let replaced = topology.apply(&first).unwrap();
    let second = replaced.apply(&TopologyChange::replace(1, node(6, "")));
    let refusal = second.unwrap_err().to_string();
    assert!(refusal.contains("2 of its 4 voters"), "{refusal}");
}
