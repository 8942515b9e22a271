//! Chooses the next step from a shard's configuration towards its desired placement.
//!
//! The choice depends only on the current state, so any leader resumes or cancels a move that another
//! one began. A healthy voter leaves only after its successor votes.

use crate::base::plant::is_planted;
use crate::replication::replica::MemberChange;
use crate::replication::topology::placement::{PlacedReplica, Placement};

/// What a leader knows when it chooses a step.
pub(crate) struct Situation<'a> {
    pub(crate) placement: &'a Placement,
    /// The nodes that should vote, with the preferred leader first.
    pub(crate) desired: &'a [u64],
    /// The leader's replica id.
    pub(crate) leader: u64,
    /// The members that answer and have caught up, including the leader.
    pub(crate) current: Vec<u64>,
    /// The members that will never answer again.
    pub(crate) lost: Vec<u64>,
}

/// One step of a move.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Adds a learner on the node with this id.
    Add(u64),
    Change(MemberChange),
    /// The leader is to be removed, so the first of these voters that accepts takes over.
    Transfer(Vec<u64>),
}

impl Situation<'_> {
    /// Returns the next step, or `None` if nothing is left to do or nothing is safe now. `may_add` checks the limit on
    /// concurrent moves.
    pub(crate) fn next_step(&self, may_add: impl FnOnce() -> bool) -> Option<Step> {
        self.remove_useless()
            .or_else(|| self.remove_surplus())
            .or_else(|| self.promote())
            .or_else(|| self.add(may_add))
    }

    fn is_current(&self, member: &PlacedReplica) -> bool {
        self.current.contains(&member.replica)
    }

    fn is_desired(&self, member: &PlacedReplica) -> bool {
        self.desired.contains(&member.node)
    }

    fn member_on(&self, node: u64) -> Option<&PlacedReplica> {
        self.placement.members().find(|it| it.node == node)
    }

    /// Whether the configuration after a change could commit now.
    fn keeps_quorum(&self, change: MemberChange) -> bool {
        let voters = changed(self.placement, change).voters;
        2 * voters.iter().filter(|it| self.is_current(it)).count() > voters.len()
    }

    fn first_safe(&self, mut changes: impl Iterator<Item = MemberChange>) -> Option<Step> {
        changes.find(|it| self.keeps_quorum(*it)).map(Step::Change)
    }

    /// Chooses to remove a lost voter, which only raises the quorum, or a cancelled learner, which only takes space.
    fn remove_useless(&self) -> Option<Step> {
        let is_lost = |it: &PlacedReplica| self.lost.contains(&it.replica);
        let voters = self.placement.voters.iter();
        let voters = voters.filter(|it| is_lost(it) && it.replica != self.leader);
        let learners = self.placement.learners.iter();
        let learners = learners.filter(|it| is_lost(it) || !self.is_desired(it));
        self.first_safe(voters.chain(learners).copied().map(MemberChange::Remove))
    }

    fn remove_surplus(&self) -> Option<Step> {
        let Placement {
            voters, learners, ..
        } = self.placement;
        let counted = if is_planted!(RemovesBeforePromotion) {
            voters.len() + learners.len()
        } else {
            voters.len()
        };
        if counted <= self.desired.len() {
            return None;
        }
        let mut surplus: Vec<_> = voters.iter().filter(|it| !self.is_desired(it)).collect();
        surplus.sort_by_key(|it| (self.is_current(it), it.replica == self.leader));
        let removes = |it: &PlacedReplica| MemberChange::Remove(*it);
        let leaving = surplus
            .into_iter()
            .find(|it| self.keeps_quorum(removes(it)))?;
        if leaving.replica != self.leader {
            return Some(Step::Change(removes(leaving)));
        }
        let staying = self.desired.iter().filter_map(|node| self.member_on(*node));
        let staying = staying.filter(|it| voters.contains(it) && self.is_current(it));
        let successors: Vec<_> = staying.map(|it| it.replica).collect();
        (!successors.is_empty()).then_some(Step::Transfer(successors))
    }

    fn promote(&self) -> Option<Step> {
        // Two voters stop when either fails, so a sole voter waits until it can pass that stage quickly.
        let is_ready = |node: &u64| self.member_on(*node).is_some_and(|it| self.is_current(it));
        if self.placement.voters.len() == 1 && !self.desired.iter().all(is_ready) {
            return None;
        }
        let learners = self.placement.learners.iter();
        let ready = learners.filter(|it| self.is_current(it) && self.is_desired(it));
        self.first_safe(ready.copied().map(MemberChange::Promote))
    }

    fn add(&self, may_add: impl FnOnce() -> bool) -> Option<Step> {
        let node = self
            .desired
            .iter()
            .find(|it| self.member_on(**it).is_none())?;
        // The first learner of a sole voter waits for the second, which therefore must not wait for it.
        let is_awaited = self.placement.voters.len() == 1 && !self.placement.learners.is_empty();
        (is_awaited || may_add()).then_some(Step::Add(*node))
    }
}

/// The next revision of a placement.
pub(crate) fn changed(placement: &Placement, change: MemberChange) -> Placement {
    let mut next = placement.clone();
    next.revision += 1;
    match change {
        MemberChange::AddLearner(member) => next.learners.push(member),
        MemberChange::Promote(member) => {
            next.learners.retain(|it| *it != member);
            next.voters.push(member);
        }
        MemberChange::Remove(member) => {
            next.learners.retain(|it| *it != member);
            next.voters.retain(|it| *it != member);
        }
    }
    next
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Replica `n` is on node `n`.
    const fn member(id: u64) -> PlacedReplica {
        PlacedReplica {
            replica: id,
            node: id,
        }
    }

    /// The steps until none is left, starting under leader 1. `silent` members never catch up.
    fn steps(voters: &[u64], desired: &[u64], silent: &[u64], lost: &[u64]) -> String {
        let mut placement = Placement {
            voters: voters.iter().copied().map(member).collect(),
            ..Placement::default()
        };
        let (mut leader, mut taken) = (1, Vec::new());
        loop {
            let answers = |id: &u64| !silent.contains(id) && !lost.contains(id);
            let situation = Situation {
                placement: &placement,
                desired,
                leader,
                current: (1..10).filter(answers).collect(),
                lost: lost.to_vec(),
            };
            let change = match situation.next_step(|| placement.learners.is_empty()) {
                None => return taken.join(", "),
                Some(Step::Add(node)) => MemberChange::AddLearner(member(node)),
                Some(Step::Change(change)) => change,
                Some(Step::Transfer(successors)) => {
                    leader = successors[0];
                    taken.push(format!("transfer {leader}"));
                    continue;
                }
            };
            taken.push(match change {
                MemberChange::AddLearner(it) => format!("add {}", it.node),
                MemberChange::Promote(it) => format!("promote {}", it.node),
                MemberChange::Remove(it) => format!("remove {}", it.node),
            });
            placement = changed(&placement, change);
        }
    }

    #[test]
    fn a_healthy_voter_leaves_after_its_successor_votes_and_the_leader_leaves_last() {
        assert_eq!(
            steps(&[1, 2, 3], &[5, 4, 3], &[], &[]),
            "add 5, promote 5, remove 2, add 4, promote 4, transfer 5, remove 1"
        );
        assert_eq!(steps(&[1, 2, 3], &[1, 2, 4], &[4], &[]), "add 4");
    }

    #[test]
    fn a_lost_voter_leaves_first_unless_the_rest_has_no_quorum() {
        assert_eq!(
            steps(&[1, 2, 3], &[1, 2, 4], &[], &[3]),
            "remove 3, add 4, promote 4"
        );
        assert_eq!(steps(&[1, 2, 3], &[1, 2, 4], &[2], &[3]), "add 4");
    }

    #[test]
    fn a_sole_voter_promotes_only_when_both_learners_have_caught_up() {
        assert_eq!(steps(&[1], &[1, 2, 3], &[3], &[]), "add 2, add 3");
        assert_eq!(
            steps(&[1], &[1, 2, 3], &[], &[]),
            "add 2, add 3, promote 2, promote 3"
        );
    }

    #[test]
    fn a_surplus_voter_stays_while_the_quorum_needs_it() {
        assert_eq!(steps(&[1, 2, 3, 4], &[1, 2, 3], &[2, 3], &[]), "");
        assert_eq!(steps(&[1, 2, 3, 4], &[1, 2, 3], &[2], &[]), "remove 4");
    }

    #[test]
    fn a_leaving_leader_hands_over_only_to_a_voter_that_has_caught_up() {
        assert_eq!(
            steps(&[1, 2, 3, 4], &[2, 3, 4], &[2], &[]),
            "transfer 3, remove 1"
        );
    }
}
