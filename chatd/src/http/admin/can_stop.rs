//! Decides from the status of all nodes whether one node can stop without costing a shard its quorum.

use std::collections::BTreeMap;

use chat_admin::{RaftGroup, Replica, ReplicaState};

use crate::peer::PeerStatuses;
use crate::shards::Summary;

/// The number of shards that a reason lists before it only counts the rest.
const MAX_LISTED_SHARDS: usize = 5;

/// Why `own` cannot stop, one sentence each. `name` gives the address of a node ID.
pub(super) fn reasons(
    own: &str,
    groups: &[RaftGroup],
    peer_statuses: &PeerStatuses,
    name: impl Fn(&str) -> String,
) -> Vec<String> {
    let newest = peer_statuses
        .values()
        .flatten()
        .filter_map(|it| it.replicas.keys().next_back())
        .max();
    if newest > groups.last().map(|it| &it.shard) {
        return vec![
            "the shards have doubled, and this node has not started the new ones yet".to_owned(),
        ];
    }
    let mut shards_by_cause = BTreeMap::<String, Vec<u16>>::new();
    for group in groups {
        if group.replicas.iter().any(|replica| replica.node == own) {
            for cause in causes(own, group, peer_statuses, &name) {
                shards_by_cause.entry(cause).or_default().push(group.shard);
            }
        }
    }
    let sentence = |(cause, shards): (String, Vec<u16>)| format!("{cause} ({})", list(&shards));
    shards_by_cause.into_iter().map(sentence).collect()
}

fn causes(
    own: &str,
    group: &RaftGroup,
    peer_statuses: &PeerStatuses,
    name: impl Fn(&str) -> String,
) -> Vec<String> {
    let quorum = group.replicas.len() / 2 + 1;
    if group.replicas.len() <= quorum {
        return vec![format!(
            "a replica count of {} leaves no quorum without this node",
            group.replicas.len()
        )];
    }
    let mut voters = Vec::new();
    let mut missing = Vec::new();
    let mut causes = Vec::new();
    for replica in group.replicas.iter().filter(|replica| replica.node != own) {
        let node = name(&replica.node);
        let summary = peer_statuses
            .get(&replica.node)
            .and_then(|it| it.as_ref().ok());
        let Some(summary) = summary else {
            missing.push(format!("{node} is unreachable"));
            continue;
        };
        let local = summary.replicas.get(&group.shard);
        if replica.state == ReplicaState::Behind || local.is_some_and(|it| !it.caught_up) {
            causes.push(format!("{node} is catching up"));
        } else if let Some(condition) = impairment(replica, summary) {
            missing.push(format!("{node} {condition}"));
        } else {
            voters.push((replica.node.as_str(), summary));
        }
    }
    if voters.len() < quorum {
        let consequence = |cause| format!("{cause}, so no quorum would remain");
        causes.extend(missing.into_iter().map(consequence));
    } else if !has_connected_quorum(&voters, quorum) {
        causes.push("the remaining replicas are not connected to each other".to_owned());
    }
    causes
}

/// Why a replica on a node that answered does not count towards a quorum.
const fn impairment(replica: &Replica, summary: &Summary) -> Option<&'static str> {
    match replica.state {
        _ if summary.draining => Some("is draining"),
        _ if summary.cannot_write => Some("cannot write to its disk"),
        ReplicaState::Leader | ReplicaState::Follower => None,
        ReplicaState::Leaderless => Some("does not follow a current leader"),
        _ => Some("does not run its replica"),
    }
}

/// Whether some voter is connected to enough of the others to be elected.
fn has_connected_quorum(voters: &[(&str, &Summary)], quorum: usize) -> bool {
    voters.iter().any(|(candidate, its)| {
        let connected = voters.iter().filter(|(voter, theirs)| {
            voter == candidate
                || !(its.unlinked.contains_key(*voter) || theirs.unlinked.contains_key(*candidate))
        });
        connected.count() >= quorum
    })
}

fn list(shards: &[u16]) -> String {
    let listed = shards.iter().take(MAX_LISTED_SHARDS).map(u16::to_string);
    let listed = listed.collect::<Vec<_>>().join(", ");
    match shards.len() {
        1 => format!("shard {listed}"),
        ..=MAX_LISTED_SHARDS => format!("shards {listed}"),
        all => format!("shards {listed} and {} more", all - MAX_LISTED_SHARDS),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::admin::overview;
    use crate::shards::ReplicaSummary;

    /// The reasons for node `a` in a healthy group led by `b`, after `change`.
    fn after(nodes: &str, change: impl FnOnce(&mut PeerStatuses)) -> Vec<String> {
        let replica = ReplicaSummary {
            leader: Some("b".into()),
            caught_up: true,
            ..ReplicaSummary::default()
        };
        let summary = Summary {
            replicas: [(1, replica)].into(),
            ..Summary::default()
        };
        let placed: Vec<_> = nodes.chars().map(String::from).collect();
        let answers = placed
            .iter()
            .map(|node| (node.clone(), Ok(summary.clone())));
        let mut peer_statuses = answers.collect();
        change(&mut peer_statuses);
        let groups = [overview::group(1, &placed, &peer_statuses)];
        reasons("a", &groups, &peer_statuses, str::to_owned)
    }

    fn c(peer_statuses: &mut PeerStatuses) -> &mut Summary {
        peer_statuses.get_mut("c").unwrap().as_mut().unwrap()
    }

    type Change = fn(&mut PeerStatuses);

    #[test]
    fn one_impaired_peer_blocks_three_replicas_but_not_five() {
        assert_eq!(after("abc", |_| {}), [""; 0]);
        let changes: [(Change, &str); 5] = [
            (|it| drop(it.remove("c")), "c is unreachable"),
            (|it| c(it).draining = true, "c is draining"),
            (|it| c(it).cannot_write = true, "c cannot write"),
            (|it| c(it).replicas.clear(), "c does not run its replica"),
            (
                |it| c(it).unlinked = [("b".into(), None)].into(),
                "not connected",
            ),
        ];
        for (change, expected) in changes {
            let reasons = after("abc", change);
            assert!(
                matches!(&reasons[..], [it] if it.contains(expected)),
                "{reasons:?}"
            );
            assert_eq!(after("abcde", change), [""; 0], "{expected}");
        }
    }

    #[test]
    fn a_replica_that_is_catching_up_blocks_even_with_a_quorum_left() {
        let restarted: Change = |it| c(it).replicas.get_mut(&1).unwrap().caught_up = false;
        for nodes in ["abc", "abcde"] {
            assert_eq!(after(nodes, restarted), ["c is catching up (shard 1)"]);
        }
        assert_eq!(after("bcd", restarted), [""; 0], "a has no replica here");
    }

    #[test]
    fn one_or_two_replicas_are_never_safe() {
        for nodes in ["a", "ab"] {
            assert!(after(nodes, |_| {})[0].contains("leaves no quorum"));
        }
    }
}
