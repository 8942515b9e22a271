//! Computes the placement of replicas at bootstrap. The replicas of a shard go to distinct zones, and
//! replicas and preferred leaders are spread evenly over the nodes.

/// The rank of a candidate node, lowest first: the shard's replicas in its zone, its replicas so far,
/// and a rotating tie-breaker.
type NodeRank = (usize, usize, usize);

/// Returns for each shard the nodes with a replica, as indexes into `zones`, with the preferred leader
/// first.
///
/// `zones` has the zone of each node, and an empty name counts as a zone of its own. With fewer nodes
/// than `copies`, every node gets a replica. The result must stay deterministic, because nodes compare
/// it.
#[must_use]
pub fn plan(zones: &[&str], shards: usize, copies: usize) -> Vec<Vec<u16>> {
    let mut has = vec![0; zones.len()];
    let mut leads = vec![0; zones.len()];
    (0..shards)
        .map(|shard| {
            // The tie-breaker starts at another node for each shard.
            let turn = |node: usize| (node + zones.len() - shard % zones.len()) % zones.len();
            let mut chosen: Vec<usize> = Vec::with_capacity(copies);
            while chosen.len() < copies.min(zones.len()) {
                let rank = |node: &usize| -> NodeRank {
                    let same =
                        |other: &&usize| !zones[*node].is_empty() && zones[**other] == zones[*node];
                    (chosen.iter().filter(same).count(), has[*node], turn(*node))
                };
                let free = (0..zones.len()).filter(|node| !chosen.contains(node));
                let next = free.min_by_key(rank).expect("some are left");
                has[next] += 1;
                chosen.push(next);
            }
            let leader = (0..chosen.len()).min_by_key(|at| (leads[chosen[*at]], turn(chosen[*at])));
            if let Some(at) = leader {
                leads[chosen[at]] += 1;
                chosen.swap(0, at);
            }
            let number = |node| u16::try_from(node).expect("nodes are few");
            chosen.into_iter().map(number).collect()
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    fn spread(counts: &[usize]) -> usize {
        counts.iter().max().unwrap_or(&0) - counts.iter().min().unwrap_or(&0)
    }

    fn counts(plan: &[Vec<u16>], nodes: usize, of: impl Fn(&[u16]) -> &[u16]) -> Vec<usize> {
        let mut counts = vec![0; nodes];
        for shard in plan {
            of(shard)
                .iter()
                .for_each(|node| counts[usize::from(*node)] += 1);
        }
        counts
    }

    proptest! {
        #[test]
        fn copies_are_on_nodes_apart_and_evenly_spread(
            nodes in 1_usize..12, shards in 1_usize..300, copies in 1_usize..6,
        ) {
            let plan = plan(&vec![""; nodes], shards, copies);
            prop_assert_eq!(plan.len(), shards);
            for shard in &plan {
                prop_assert_eq!(shard.len(), copies.min(nodes));
                prop_assert_eq!(shard.iter().collect::<BTreeSet<_>>().len(), shard.len());
            }
            prop_assert!(spread(&counts(&plan, nodes, |shard| shard)) <= 1);
            prop_assert!(spread(&counts(&plan, nodes, |shard| &shard[..1])) <= 2);
        }

        /// A zone's replicas must not all go to its first node.
        #[test]
        fn the_nodes_of_a_zone_share_its_copies(
            (zones, nodes) in (1_usize..5, 1_usize..4), shards in 1_usize..200, copies in 1_usize..5,
        ) {
            let names = ["a", "b", "c", "d"];
            let at: Vec<_> = (0..zones * nodes).map(|node| names[node % zones]).collect();
            let plan = plan(&at, shards, copies);
            prop_assert!(spread(&counts(&plan, at.len(), |shard| shard)) <= 2);
            prop_assert!(spread(&counts(&plan, at.len(), |shard| &shard[..1])) <= 4);
        }

        #[test]
        fn zones_are_as_far_apart_as_they_can_be(
            zones in prop::collection::vec(0_usize..4, 1..12), shards in 1_usize..100,
        ) {
            let names = ["a", "b", "c", "d"];
            let zones: Vec<_> = zones.into_iter().map(|zone| names[zone]).collect();
            let there = zones.iter().collect::<BTreeSet<_>>().len();
            for shard in plan(&zones, shards, 3) {
                let in_zones: BTreeSet<_> = shard.iter().map(|node| zones[usize::from(*node)]).collect();
                prop_assert_eq!(in_zones.len(), there.min(shard.len()));
            }
        }
    }
}
