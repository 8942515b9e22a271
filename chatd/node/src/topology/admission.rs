//! Decides whether a waiting node may join a cluster or replace a member, from what the nodes report
//! now. [`Topology::apply`] checks what follows from the topology alone.

use std::collections::{BTreeMap, BTreeSet};

use chatd_core::base::level::Level;
use chatd_core::replication::topology::Topology;
use chatd_core::replication::topology::change::{Refusal, TopologyChange};
use chatd_core::replication::topology::registry::RegisteredNode;

/// A node that asks to be admitted.
#[derive(Clone, Debug)]
pub struct Applicant {
    /// Its description of itself.
    pub node: RegisteredNode,
    /// The highest feature level that its program supports.
    pub supported_level: Level,
    /// The member whose place it takes.
    pub replaces: Option<u64>,
}

/// What a member that answers reports about itself.
#[derive(Clone, Debug, Default)]
pub struct Observed {
    /// The version of chatd.
    pub version: String,
    /// The shards whose replicas run there and can write.
    pub shards: BTreeSet<u16>,
    /// The members to which it has a link.
    pub linked: BTreeSet<u64>,
}

/// The change that admits the node. `answering` has the members that answer, by ID.
///
/// # Errors
/// A [`Refusal`] if the node runs another version, or if a replacement is not safe.
pub fn decide(
    topology: &Topology,
    level: Level,
    applicant: Applicant,
    answering: &BTreeMap<u64, Observed>,
) -> Result<TopologyChange, Refusal> {
    // A repeated request must succeed whatever has happened since.
    if topology.member(applicant.node.node).is_none() {
        check_version(level, &applicant, answering)?;
        if let Some(old) = applicant.replaces {
            check_replacement(topology, old, answering)?;
        }
    }
    Ok(match applicant.replaces {
        Some(old) => TopologyChange::replace(old, applicant.node),
        None => TopologyChange::add(applicant.node),
    })
}

/// During a rolling upgrade the members run two versions, and either is accepted.
fn check_version(
    level: Level,
    applicant: &Applicant,
    answering: &BTreeMap<u64, Observed>,
) -> Result<(), Refusal> {
    let node = &applicant.node;
    let versions: BTreeSet<_> = answering.values().map(|it| it.version.as_str()).collect();
    if applicant.supported_level >= level && versions.contains(node.version.as_str()) {
        return Ok(());
    }
    Err(Refusal::Conflict(format!(
        "the node at {} runs chatd {} with feature level {}, and the cluster runs {} with level \
         {level}: start it with the cluster's version",
        node.peer_address,
        node.version,
        applicant.supported_level,
        Vec::from_iter(versions).join(" and ")
    )))
}

fn check_replacement(
    topology: &Topology,
    old: u64,
    answering: &BTreeMap<u64, Observed>,
) -> Result<(), Refusal> {
    if answering.contains_key(&old) || answering.values().any(|it| it.linked.contains(&old)) {
        return Err(Refusal::Conflict(format!(
            "node {old:016x} still answers, so it cannot be replaced: stop it first, or add the new \
             node and run `chatctl cluster decommission {old:016x}`"
        )));
    }
    for (shard, placement) in topology.numbered_shards() {
        let voters = &placement.reported.voters;
        let runs = |node| {
            answering
                .get(node)
                .is_some_and(|it| it.shards.contains(&shard))
        };
        let live = voters.iter().filter(|voter| runs(&voter.node)).count();
        if placement.votes_on(old) && 2 * live <= voters.len() {
            return Err(Refusal::Conflict(format!(
                "shard {shard} has {live} of its {} voters running, which is not a quorum, and node \
                 {old:016x} may hold writes that they lack: bring a missing node back first",
                voters.len()
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use chatd_core::replication::topology::placement::{PlacedReplica, Placement};

    use super::*;

    fn node(node: u64) -> RegisteredNode {
        RegisteredNode {
            node,
            version: "1.0".into(),
            ..RegisteredNode::default()
        }
    }

    type Answers = BTreeMap<u64, Observed>;

    /// Node 9 replaces node 3, while nodes 1 and 2 answer. Each of the members votes.
    fn refusal(members: u64, change: impl FnOnce(&mut Applicant, &mut Answers)) -> Option<String> {
        let voters = (1..=members).map(|node| PlacedReplica {
            replica: node,
            node,
        });
        let placement = Placement {
            voters: voters.collect(),
            ..Placement::default()
        };
        let topology = Topology::initial((1..=members).map(node).collect(), vec![placement]);
        let observed = Observed {
            version: "1.0".into(),
            shards: [0].into(),
            linked: [1, 2].into(),
        };
        let mut answering = [(1, observed.clone()), (2, observed)].into();
        let mut applicant = Applicant {
            node: node(9),
            supported_level: Level(3),
            replaces: Some(3),
        };
        change(&mut applicant, &mut answering);
        let decided = decide(&topology, Level(3), applicant, &answering);
        decided.err().map(|refusal| refusal.to_string())
    }

    #[test]
    fn a_replacement_needs_a_silent_member_a_live_quorum_and_the_same_version() {
        type Change = fn(&mut Applicant, &mut Answers);
        assert_eq!(refusal(3, |_, _| {}), None);
        let cases: [(Change, &str); 6] = [
            (
                |_, all| drop(all.insert(3, Observed::default())),
                "still answers",
            ),
            (
                |_, all| all.get_mut(&2).unwrap().linked.extend([3]),
                "still answers",
            ),
            (|_, all| drop(all.remove(&2)), "1 of its 3 voters"),
            (
                |_, all| all.get_mut(&2).unwrap().shards.clear(),
                "1 of its 3 voters",
            ),
            (|it, _| it.node.version = "0.9".into(), "runs chatd 0.9"),
            (
                |it, _| it.supported_level = Level::INITIAL,
                "feature level 0",
            ),
        ];
        for (change, expected) in cases {
            let refusal = refusal(3, change).unwrap();
            assert!(refusal.contains(expected), "{refusal}");
        }
    }

    #[test]
    fn half_of_the_voters_are_not_a_live_quorum() {
        let refusal = refusal(4, |_, _| {}).unwrap();
        assert!(refusal.contains("2 of its 4 voters"), "{refusal}");
    }
}
