//! Derives each shard's leader, health and replica states from the status reports of all nodes.
//!
//! Known limit: the nodes answer at different moments, so a follower may seem ahead of its leader.
//! All lags are therefore taken from the leader's report.

use chat_admin::{Health, RaftGroup, Replica, ReplicaState as State};
use chatd_core::replication::placement::map::ShardMap;
use chatd_core::replication::topology::Topology;
use chatd_core::replication::topology::placement::PlacedReplica;

use crate::peer::PeerStatuses;
use crate::shards::ReplicaSummary;

/// A follower that lacks this many entries counts as behind. Under load a few dozen are in flight.
const BEHIND_ENTRIES: u64 = 1_000;

/// The Raft group of every shard, with its reported voters. Without a topology, the node `own` is standalone.
pub(super) fn groups(
    topology: Option<&Topology>,
    own: &str,
    map: &ShardMap,
    peer_statuses: &PeerStatuses,
) -> Vec<RaftGroup> {
    let placement: Vec<Vec<String>> = match topology {
        Some(topology) => {
            let id = |replica: &PlacedReplica| format!("{:016x}", replica.node);
            let placed = topology.shards.iter().map(|it| &it.reported.voters);
            placed
                .map(|voters| voters.iter().map(id).collect())
                .collect()
        }
        None => vec![vec![own.to_owned()]; map.len_with_system()],
    };
    let shards = (0..).zip(&placement);
    shards
        .map(|(shard, nodes)| group(shard, nodes, peer_statuses))
        .collect()
}

/// The Raft group of a shard that is placed on these nodes.
pub(super) fn group(shard: u16, placed: &[String], peer_statuses: &PeerStatuses) -> RaftGroup {
    let summary = |node: &String| peer_statuses.get(node)?.as_ref().ok();
    let at = |node: &String| summary(node)?.replicas.get(&shard);
    let told = || placed.iter().filter_map(at);
    // A candidate with a stalled disk can be in a term that no other replica knows.
    let is_followed = |led: &&ReplicaSummary| {
        let same = told().filter(|it| (it.term, &it.leader) == (led.term, &led.leader));
        led.leader.is_some() && 2 * same.count() > placed.len()
    };
    let followed = told().find(is_followed).map(|replica| replica.term);
    let term = followed.or_else(|| told().map(|replica| replica.term).max());
    let current = told().filter(|replica| Some(replica.term) == term);
    // Followers still name a leader for a while after it has stepped down, so its own report decides.
    let agrees = |node: &&String| {
        summary(node).is_none() || at(node).is_some_and(|it| it.leader.as_ref() == Some(*node))
    };
    let leader = current.filter_map(|it| it.leader.as_ref()).find(agrees);
    let replica = |node: &String| {
        let lag = leader.and_then(at).and_then(|it| it.lags.get(node));
        let is_behind =
            |it: &ReplicaSummary| !it.caught_up || lag.is_some_and(|lag| lag.0 >= BEHIND_ENTRIES);
        let state = match at(node) {
            None if summary(node).is_none() => State::Unreachable,
            None => State::Down,
            Some(_) if leader == Some(node) => State::Leader,
            Some(it) if leader.is_none() || it.leader.as_ref() != leader => State::Leaderless,
            Some(it) if is_behind(it) => State::Behind,
            Some(_) => State::Follower,
        };
        Replica {
            node: node.clone(),
            state,
            applied: at(node).map(|it| it.applied),
            lag_entries: lag.map(|lag| lag.0),
            lag_bytes: lag.map(|lag| lag.1),
            transfer: at(node).and_then(|it| it.transfer.clone()),
        }
    };
    let replicas: Vec<_> = placed.iter().map(replica).collect();
    let is_well = |it: &Replica| matches!(it.state, State::Leader | State::Follower);
    RaftGroup {
        shard,
        health: match leader {
            None => Health::Unavailable,
            Some(_) if replicas.iter().all(is_well) => Health::Healthy,
            Some(_) => Health::Degraded,
        },
        leader: leader.cloned(),
        term,
        committed: told().map(|replica| replica.committed).max(),
        replicas,
    }
}

#[cfg(test)]
mod tests {
    use super::Health::{Degraded, Healthy, Unavailable};
    use super::State::{Behind, Down, Follower, Leader, Leaderless, Unreachable};
    use super::*;
    use crate::shards::Summary;

    /// The summary of a node in a term. `lag` is the number of entries that it knows node c to lack.
    fn summary_of(term: u64, leader: Option<&str>, lag: u64) -> Result<Summary, String> {
        let replica = ReplicaSummary {
            term,
            leader: leader.map(String::from),
            caught_up: true,
            lags: [("c".into(), (lag, 0))].into(),
            ..ReplicaSummary::default()
        };
        Ok(Summary {
            replicas: [(1, replica)].into(),
            ..Summary::default()
        })
    }

    fn seen(reported: [Result<Summary, String>; 3]) -> (Health, Vec<State>) {
        let nodes = ["a", "b", "c"].map(String::from);
        let group = group(1, &nodes, &nodes.iter().cloned().zip(reported).collect());
        let states = group.replicas.iter().map(|replica| replica.state);
        (group.health, states.collect())
    }

    #[test]
    fn a_group_is_healthy_only_if_all_replicas_keep_up() {
        let of_a = |lag| summary_of(2, Some("a"), lag);
        for (lag, third, health, state) in [
            (BEHIND_ENTRIES - 1, of_a(0), Healthy, Follower),
            (BEHIND_ENTRIES, of_a(0), Degraded, Behind),
            (0, Ok(Summary::default()), Degraded, Down),
            (0, Err("refused".into()), Degraded, Unreachable),
        ] {
            let expected = (health, vec![Leader, Follower, state]);
            assert_eq!(seen([of_a(lag), of_a(0), third]), expected);
        }
    }

    #[test]
    fn a_leader_that_was_deposed_or_has_stepped_down_is_not_shown_as_one() {
        let of_b = || summary_of(3, Some("b"), 0);
        let deposed = seen([summary_of(2, Some("a"), 0), of_b(), of_b()]);
        assert_eq!(deposed, (Degraded, vec![Leaderless, Leader, Follower]));
        let stepped_down = seen([of_b(), summary_of(3, None, 0), of_b()]);
        assert_eq!(stepped_down, (Unavailable, vec![Leaderless; 3]));
        let not_connected_here = seen([of_b(), Err("no link".into()), of_b()]);
        assert_eq!(not_connected_here.0, Degraded);
    }

    /// A rolling restart goes on to the next node as soon as every replica is healthy.
    #[test]
    fn a_replica_that_has_not_caught_up_is_behind_however_little_it_lacks() {
        let of_a = || summary_of(2, Some("a"), 1);
        let mut restarted = of_a().unwrap();
        restarted.replicas.get_mut(&1).unwrap().caught_up = false;
        let expected = (Degraded, vec![Leader, Follower, Behind]);
        assert_eq!(seen([of_a(), of_a(), Ok(restarted)]), expected);
    }

    #[test]
    fn a_candidate_with_a_hung_disk_does_not_make_a_serving_shard_unavailable() {
        let of_a = || summary_of(2, Some("a"), 0);
        let expected = (Degraded, vec![Leader, Follower, Leaderless]);
        assert_eq!(seen([of_a(), of_a(), summary_of(3, None, 0)]), expected);
    }
}
