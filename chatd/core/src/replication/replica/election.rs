//! Election timeouts, in ticks of 50 ms.
//!
//! The `raft` crate draws its timeout from a thread's RNG. This module derives it from the seed and the
//! term instead, so that runs are reproducible. The first voter is the preferred leader. It campaigns
//! before the others, which saves a leadership transfer afterwards.

use chat_proto::ids::{ReplicaId, mix64};

use crate::replication::topology::placement::PlacedReplica;

/// The ticks without a leader before a replica campaigns, and without a quorum before a leader steps
/// down. A follower's answer waits for up to two syncs, so half of this would be too short for syncs of
/// 200 ms.
pub(crate) const ELECTION_TICKS: usize = 20;
/// The ticks between two heartbeats. With many shards, heartbeats are most of an idle node's work.
pub(crate) const HEARTBEAT_TICKS: usize = 6;
/// The ticks between the campaigns of two replicas, enough for the first to win.
pub(super) const TICKS_APART: usize = 4;
/// The exclusive bound on the jitter that replicas other than the preferred leader add to
/// [`TICKS_APART`].
const JITTER_TICKS: u64 = 14;

/// The election timeout of a replica in a term.
pub(super) fn timeout_ticks(
    voters: &[PlacedReplica],
    id: ReplicaId,
    seed: u64,
    term: u64,
) -> usize {
    if voters.first().is_some_and(|first| first.replica == id.0) {
        return ELECTION_TICKS;
    }
    let jitter = mix64(seed ^ id.0 ^ term.rotate_left(32)) % JITTER_TICKS;
    ELECTION_TICKS + TICKS_APART + usize::try_from(jitter).expect("a few")
}

/// The ticks after which a replica campaigns when the leader is known to be down. All replicas agree on
/// the order. The preferred leader goes first, and the rest differs by shard, so that no node inherits
/// all shards of the failed one.
pub(super) fn campaign_ticks(voters: &[PlacedReplica], id: ReplicaId, gone: ReplicaId) -> usize {
    let planned = voters.first().map(|first| first.replica);
    let rank = |replica: u64| (Some(replica) != planned, mix64(replica ^ mix64(gone.0)));
    let others = voters.iter().filter(|voter| voter.replica != gone.0);
    TICKS_APART * others.filter(|it| rank(it.replica) < rank(id.0)).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_planned_leader_succeeds_first_and_is_succeeded_by_either_of_the_others() {
        let mut second_succeeds = 0;
        for shard in 0..100 {
            let ids = [1, 2, 3].map(|n| ReplicaId(3 * shard + n));
            let voters = ids.map(|id| PlacedReplica {
                replica: id.0,
                node: 0,
            });
            let waits = |at: usize, gone: usize| campaign_ticks(&voters, ids[at], ids[gone]);
            assert_eq!((waits(0, 1), waits(2, 1)), (0, TICKS_APART));
            assert_eq!(waits(1, 0) + waits(2, 0), TICKS_APART);
            second_succeeds += usize::from(waits(1, 0) == 0);
        }
        assert!((30..70).contains(&second_succeeds), "{second_succeeds}");
    }

    /// Two replicas that have split the vote must not do so in every term.
    #[test]
    fn the_others_wait_longer_than_the_planned_leader_and_differently_in_each_term() {
        let voters = [1, 2, 3].map(|replica| PlacedReplica { replica, node: 0 });
        let drawn = || (0..200).map(|term| timeout_ticks(&voters, ReplicaId(2), 7, term));
        assert_eq!(drawn().min(), Some(ELECTION_TICKS + TICKS_APART));
        // Raft panics if the randomized timeout reaches twice the election timeout.
        assert!(drawn().min() < drawn().max() && drawn().max() < Some(2 * ELECTION_TICKS));
    }
}
