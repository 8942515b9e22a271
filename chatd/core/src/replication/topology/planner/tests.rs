//! Tests of the planner's balance and of how little it moves.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;
use crate::replication::topology::tests::{bootstrapped, node, settled};

fn planned(topology: &Topology, goal: Goal<'_>) -> Topology {
    topology.apply(&plan(topology, goal)).unwrap()
}

fn grown(mut topology: Topology, zones: &[&str]) -> Topology {
    for (id, zone) in (100..).zip(zones) {
        topology = topology
            .apply(&TopologyChange::add(node(id, zone)))
            .unwrap();
    }
    topology
}

/// For each staying member, the sum of `weight` over the shards for which `nodes` names it.
fn totals(topology: &Topology, nodes: fn(&[u64]) -> &[u64], weight: &[u64]) -> Vec<u64> {
    let staying = topology.members.iter().filter(|member| !member.leaving);
    let total = |id| {
        let shards = topology.shards.iter().zip(weight);
        let held = shards.filter(|(shard, _)| nodes(&shard.desired).contains(&id));
        held.map(|(_, weight)| weight).sum()
    };
    staying.map(|member| total(member.id())).collect()
}

fn spread(totals: &[u64]) -> u64 {
    totals.iter().max().unwrap() - totals.iter().min().unwrap()
}

/// A lower bound on the moves that balance the staying members once the nodes of `leave` are empty.
fn least_moves(before: &Topology, leave: &[u64]) -> usize {
    let ids = before.members.iter().map(|member| member.id());
    let staying: Vec<_> = ids.filter(|node| !leave.contains(node)).collect();
    let share = 3 * before.shards.len() / staying.len();
    let on = |shard: &ShardPlacement, nodes: &[u64]| {
        nodes.iter().filter(|it| shard.votes_on(**it)).count()
    };
    let held = |nodes: &[u64]| -> usize { before.shards.iter().map(|it| on(it, nodes)).sum() };
    let lacking = staying
        .iter()
        .map(|node| share.saturating_sub(held(&[*node])));
    let surplus = staying
        .iter()
        .map(|node| held(&[*node]).saturating_sub(share + 1));
    // A set of nodes cannot take an evicted replica of a shard that all of them already hold.
    let shortfall = |set: u32| {
        let nodes = (0..).zip(&staying).filter(|(at, _)| set >> at & 1 == 1);
        let nodes: Vec<u64> = nodes.map(|(_, node)| *node).collect();
        let on_offer = |shard| on(shard, leave).min(nodes.len() - on(shard, &nodes));
        let on_offer: usize = before.shards.iter().map(on_offer).sum();
        (share * nodes.len()).saturating_sub(held(&nodes) + on_offer)
    };
    let sets = (1..1_u32 << staying.len()).filter(|set| set.count_ones() <= 3 && !leave.is_empty());
    let further = sets.map(shortfall).fold(surplus.sum(), usize::max);
    lacking.sum::<usize>().max(held(leave) + further)
}

#[test]
fn scaling_balances_replicas_and_leaders_with_few_moves() {
    let changes = [
        (1, 0),
        (2, 0),
        (4, 0),
        (0, 1),
        (0, 2),
        (0, 3),
        (1, 1),
        (2, 1),
        (1, 2),
    ];
    let shards = 65;
    for nodes in 3..12 {
        for (added, leaving) in changes
            .into_iter()
            .filter(|(added, left)| nodes + added >= 3 + left)
        {
            let before = grown(bootstrapped(&vec![""; nodes], shards, 3), &vec![""; added]);
            let leave: Vec<_> = (1..).take(leaving).collect();
            let goal = Goal {
                leave: &leave,
                ..Goal::default()
            };
            let after = planned(&before, goal);
            let case = format!("{shards} shards on {nodes} + {added} - {leaving} nodes");
            let ones = vec![1; shards];
            assert!(spread(&totals(&after, |nodes| nodes, &ones)) <= 1, "{case}");
            assert!(
                spread(&totals(&after, |nodes| &nodes[..1], &ones)) <= 1,
                "{case}"
            );
            let (moved, least) = (after.moves().len(), least_moves(&before, &leave));
            assert!(
                moved * 10 <= least * 11,
                "{case}: {moved} moves, at least {least}"
            );
            assert!(plan(&after, Goal::default()).desired.is_empty(), "{case}");
            assert!(
                plan(&settled(after), Goal::default()).desired.is_empty(),
                "{case}"
            );
        }
    }
}

proptest! {
    #[test]
    fn zones_stay_as_far_apart_as_they_can_be(
        first in prop::collection::vec(0_usize..4, 3..8),
        added in prop::collection::vec(0_usize..4, 1..5),
    ) {
        let names = |zones: &[usize]| -> Vec<_> {
            zones.iter().map(|zone| ["a", "b", "c", "d"][*zone]).collect()
        };
        let before = grown(bootstrapped(&names(&first), 40, 3), &names(&added));
        let after = planned(&before, Goal { leave: &[1], ..Goal::default() });
        let zones = first[1..].iter().chain(&added).collect::<BTreeSet<_>>().len();
        for shard in &after.shards {
            let used = shard.desired.iter().map(|node| after.member(*node).unwrap().zone());
            prop_assert_eq!(used.collect::<BTreeSet<_>>().len(), zones.min(3));
        }
        prop_assert!(plan(&after, Goal::default()).desired.is_empty());
    }
}

#[test]
fn a_standalone_node_grows_into_three_replicas() {
    let before = grown(bootstrapped(&[""], 9, 1), &["", ""]);
    let goal = Goal {
        replication: Some(3),
        ..Goal::default()
    };
    let after = planned(&before, goal);
    assert_eq!(totals(&after, |nodes| nodes, &[1; 9]), [9, 9, 9]);
    assert_eq!(totals(&after, |nodes| &nodes[..1], &[1; 9]), [3, 3, 3]);
}

#[test]
fn large_shards_are_spread_when_bytes_are_skewed() {
    let before = bootstrapped(&[""; 6], 60, 3);
    let size = |shard: &ShardPlacement| if shard.votes_on(1) { 8 << 30 } else { 1 << 30 };
    let bytes: &[u64] = &before.shards.iter().map(size).collect::<Vec<_>>();
    let goal = Goal {
        bytes,
        ..Goal::default()
    };
    let after = planned(&before, goal);
    let stored = totals(&after, |nodes| nodes, bytes);
    assert!(spread(&stored) * 4 <= *stored.iter().max().unwrap());
    assert_eq!(totals(&after, |nodes| nodes, &[1; 60]), [30; 6]);
    assert!(plan(&after, goal).desired.is_empty());
}

#[test]
fn a_second_decommission_drops_the_waiting_moves_onto_its_node() {
    let leave = |topology: &Topology, leave| {
        let goal = Goal {
            leave,
            ..Goal::default()
        };
        planned(topology, goal)
    };
    let before = bootstrapped(&[""; 6], 60, 3);
    assert_eq!(leave(&leave(&before, &[6]), &[5]).moves().len(), 60);
}

#[test]
fn nodes_without_a_zone_are_separated_by_host_and_others_only_by_zone() {
    let hosts = &[(1, "a"), (2, "a"), (3, "b"), (4, "b"), (5, "c"), (6, "c")];
    let goal = Goal {
        hosts,
        ..Goal::default()
    };
    let is_spread = |topology: &Topology| {
        topology.shards.iter().all(|shard| {
            let hosts = shard.desired.iter().map(|node| node.div_ceil(2));
            hosts.collect::<BTreeSet<_>>().len() == 3
        })
    };
    let balanced = |zones: &[&str]| settled(planned(&bootstrapped(zones, 16, 3), Goal::default()));
    let before = balanced(&[""; 6]);
    let after = settled(planned(&before, goal));
    assert!(!is_spread(&before) && is_spread(&after));
    assert_eq!(plan(&after, goal).desired, []);

    // No replica moves unless that separates it from another one.
    assert_eq!(
        plan(&balanced(&["x", "y", "z", "x", "y", "z"]), goal).desired,
        []
    );
    for hosts in [
        hosts.map(|it| (it.0, "a")).as_slice(),
        &[(1, "a"), (2, "b")],
    ] {
        assert_eq!(plan(&before, Goal { hosts, ..goal }).desired, []);
    }
}
