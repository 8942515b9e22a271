//! Derives the moves from the difference between desired and reported placement, and limits how
//! many of them run at once.

use std::collections::BTreeMap;

use super::change::{Desired, TopologyChange};
use super::{ShardPlacement, Topology};

/// The move of one replica. A change of the replication factor has no source or no target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Move {
    /// The number of the shard.
    pub shard: u16,
    /// The node that loses its replica.
    pub from: Option<u64>,
    /// The node that gains one.
    pub to: Option<u64>,
    /// The step that the move has reached.
    pub step: MoveStep,
}

/// The step that a move has reached, by the reported placement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MoveStep {
    /// The target has no replica yet.
    Waiting,
    /// The target's learner is catching up.
    Copying,
    /// The source's replica has yet to be removed.
    Removing,
}

impl ShardPlacement {
    /// The desired nodes that do not vote yet.
    fn targets(&self) -> impl Iterator<Item = u64> {
        let desired = self.desired.iter().copied();
        desired.filter(|node| !self.votes_on(*node))
    }

    /// Whether a move has begun and has not ended.
    pub(super) fn is_moving(&self) -> bool {
        !self.reported.learners.is_empty() || self.reported.voters.len() > self.desired.len()
    }
}

impl Topology {
    /// All unfinished moves, ordered by shard.
    #[must_use]
    pub fn moves(&self) -> Vec<Move> {
        let mut moves = Vec::new();
        for (shard, placement) in self.numbered_shards() {
            let holders = placement.replicas().map(|replica| replica.node);
            let mut sources = holders.filter(|node| !placement.desired.contains(node));
            let learners = &placement.reported.learners;
            for to in placement.targets() {
                let step = match learners.iter().any(|learner| learner.node == to) {
                    true => MoveStep::Copying,
                    false => MoveStep::Waiting,
                };
                moves.push(Move {
                    shard,
                    from: sources.next(),
                    to: Some(to),
                    step,
                });
            }
            moves.extend(sources.map(|from| Move {
                shard,
                from: Some(from),
                to: None,
                step: MoveStep::Removing,
            }));
        }
        moves
    }

    /// Whether the limit on concurrent moves lets this shard add a learner now.
    #[must_use]
    pub fn may_add_learner(&self, shard: u16) -> bool {
        self.admitted_shards().contains(&shard)
    }

    /// The shards that may add a learner. Every leader computes the same list, so the limit needs
    /// no coordination. Running moves come first, then shards that have lost a voter.
    #[must_use]
    pub fn admitted_shards(&self) -> Vec<u16> {
        let mut shards: Vec<_> = (self.numbered_shards())
            .filter(|(_, placement)| placement.targets().next().is_some())
            .collect();
        shards.sort_by_key(|(_, it)| (it.reported.learners.is_empty(), self.has_all_voters(it)));
        let limit = self.move_limits().moves_per_node;
        let mut incoming = BTreeMap::<u64, u32>::new();
        shards.retain(|(_, placement)| {
            let has_room = |node| incoming.get(&node).is_none_or(|count| *count < limit);
            let is_admitted =
                !placement.reported.learners.is_empty() || placement.targets().all(has_room);
            for node in placement.targets().filter(|_| is_admitted) {
                *incoming.entry(node).or_default() += 1;
            }
            is_admitted
        });
        shards.into_iter().map(|(shard, _)| shard).collect()
    }

    /// Whether at least as many voters as the replication factor are on members.
    fn has_all_voters(&self, placement: &ShardPlacement) -> bool {
        let voters = placement.reported.voters.iter();
        voters.filter(|it| !self.is_removed(it.node)).count() >= self.replication as usize
    }

    /// The change that cancels all decommissions and moves. A move that restores the replication
    /// factor, or whose target already votes, still finishes.
    #[must_use]
    pub fn cancellation(&self) -> TopologyChange {
        let undone = |(shard, placement): (u16, &ShardPlacement)| {
            let voters = placement.reported.voters.iter().map(|voter| voter.node);
            let mut nodes: Vec<_> = voters.filter(|node| !self.is_removed(*node)).collect();
            nodes.extend(placement.targets());
            // Voters stay in the desired order, so the preferred leader remains where it can.
            let rank = |node: &u64| placement.desired.iter().position(|it| it == node);
            nodes
                .sort_by_key(|node| (!placement.votes_on(*node), rank(node).is_none(), rank(node)));
            nodes.truncate(self.replication as usize);
            let is_same = nodes.iter().all(|node| placement.desired.contains(node));
            let shard = shard.into();
            (!is_same).then_some(Desired { shard, nodes })
        };
        let leaving = self.members.iter().filter(|member| member.leaving);
        TopologyChange {
            expected_revision: Some(self.placement_revision),
            stay: leaving.map(super::Member::id).collect(),
            desired: self.numbered_shards().filter_map(undone).collect(),
            ..TopologyChange::default()
        }
    }
}
