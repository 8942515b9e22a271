//! When a replica asks for votes, in ticks of 50 ms.
//!
//! `raft` draws its election timeout from a thread's RNG. Ours is a function of seed and term, so
//! that runs repeat. The voter that is named first is the one that the plan wants to lead: it asks
//! before the others, so that a shard need not be handed over afterwards.

use chat_wire::ids::{ReplicaId, mix64};

use crate::command::PlacedReplica;

/// Ticks without a leader before a replica campaigns, and without a majority before a leader steps
/// down. A follower's answer waits for up to two syncs: with syncs of 200 ms half as many would be too few.
pub(crate) const ELECTION_TICKS: usize = 20;
/// Ticks between two heartbeats of a leader. With many shards they are all that an idle node does.
pub(crate) const HEARTBEAT_TICKS: usize = 6;
/// Between replicas that ask for votes because the leader is gone: the first has them by then.
pub(super) const TICKS_APART: usize = 4;
/// Those that are not to lead wait for [`TICKS_APART`] and fewer than so many ticks more.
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

/// After how many ticks a replica campaigns when the leader's process is gone. All agree on the order: the planned
/// leader, then one that differs from shard to shard, so that no node inherits all that another one led.
pub(super) fn succession_ticks(voters: &[PlacedReplica], id: ReplicaId, gone: ReplicaId) -> usize {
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
            let waits = |at: usize, gone: usize| succession_ticks(&voters, ids[at], ids[gone]);
            assert_eq!((waits(0, 1), waits(2, 1)), (0, TICKS_APART));
            assert_eq!(waits(1, 0) + waits(2, 0), TICKS_APART);
            second_succeeds += usize::from(waits(1, 0) == 0);
        }
        assert!((30..70).contains(&second_succeeds), "{second_succeeds}");
    }

    /// Two that have split the votes must not do so in every term.
    #[test]
    fn the_others_wait_longer_than_the_planned_leader_and_differently_in_each_term() {
        let voters = [1, 2, 3].map(|replica| PlacedReplica { replica, node: 0 });
        let drawn = || (0..200).map(|term| timeout_ticks(&voters, ReplicaId(2), 7, term));
        assert_eq!(drawn().min(), Some(ELECTION_TICKS + TICKS_APART));
        // Raft ends the process at twice the timeout.
        assert!(drawn().min() < drawn().max() && drawn().max() < Some(2 * ELECTION_TICKS));
    }
}
