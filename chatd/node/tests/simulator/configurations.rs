//! The committed Raft configurations of one shard, and the rules for changing them.

use std::collections::{BTreeMap, BTreeSet};

use chat_proto::ids::{NodeId, ShardId};
use chatd_core::replication::replica::{Members, membership_batch};
use chatd_core::replication::topology::placement::{PlacedReplica, Placement};
use chatd_core::schema::command::{self, Command};
use logstore::log_index::LogEntry;

use crate::{happened::Event, world::index};

/// The replication factor of every run with membership changes.
pub(crate) const REPLICATION: usize = 3;
/// Stands for the id that a standalone node draws for its replica.
pub(crate) const ANY_ID: u64 = 0;

/// Every configuration that a shard has committed.
#[derive(Default)]
pub(crate) struct Configurations {
    /// By the index of the entry that made each. The first has index 0.
    all: BTreeMap<u64, Placement>,
    used_ids: BTreeSet<u64>,
}

fn nodes(replicas: &[PlacedReplica]) -> BTreeSet<usize> {
    replicas.iter().map(|it| index(NodeId(it.node))).collect()
}

impl Configurations {
    pub(crate) fn new(voters: Vec<PlacedReplica>) -> Self {
        let used_ids = voters.iter().map(|it| it.replica).collect();
        let first = Placement {
            voters,
            ..Placement::default()
        };
        Self {
            all: [(0, first)].into(),
            used_ids,
        }
    }

    /// A child begins with its parent's latest configuration, and with the same replica ids.
    pub(crate) fn of_child(&self) -> Self {
        Self {
            all: [(0, self.latest().clone())].into(),
            used_ids: self.used_ids.clone(),
        }
    }

    fn latest(&self) -> &Placement {
        self.all.values().next_back().unwrap()
    }

    /// Whether a majority of the voters agrees, in the latest configuration or the one before it. A
    /// leader counts by the older one until it has applied the change.
    pub(crate) fn has_majority(&self, agrees: impl Fn(&PlacedReplica) -> bool) -> bool {
        let is_majority = |it: &Placement| {
            2 * it.voters.iter().filter(|voter| agrees(voter)).count() > it.voters.len()
        };
        self.all.values().rev().take(2).any(is_majority)
    }

    /// Whether a replica is one of the first voters.
    pub(crate) fn began_with(&self, replica: u64) -> bool {
        self.all[&0]
            .voters
            .iter()
            .any(|it| [ANY_ID, replica].contains(&it.replica))
    }

    pub(crate) fn names(&self, replica: u64) -> bool {
        self.latest().members().any(|it| it.replica == replica)
    }

    /// Takes the entry of a forced recovery, which replaces all later ones.
    pub(crate) fn force(&mut self, position: u64, alone: Placement) {
        self.all.retain(|earlier, _| *earlier < position);
        self.all.insert(position, alone);
    }

    /// Takes a committed membership entry. The voters on `lost` nodes may leave without a successor.
    pub(crate) fn change(
        &mut self,
        shard: ShardId,
        entry: &LogEntry,
        lost: &BTreeSet<usize>,
    ) -> Event {
        let batch = command::decode(&membership_batch(&entry.payload).unwrap()).unwrap();
        let Some(Command::Placement(new)) = batch.items[0].as_ref().map(|it| &it.command) else {
            panic!("membership: a change of shard {shard} carries no placement");
        };
        let old = self.latest().clone();
        let [was_voting, votes, was_learning, learns] =
            [&old.voters, &new.voters, &old.learners, &new.learners].map(|it| nodes(it));
        let changed = &(&was_voting ^ &votes) | &(&was_learning ^ &learns);
        assert!(
            changed.len() == 1 && new.members().count() == (&votes | &learns).len(),
            "membership: a change of shard {shard} is not one member's\n{old:?}\n{new:?}"
        );
        let at = *changed.first().unwrap();
        self.all.insert(entry.position, new.clone());
        if learns.contains(&at) {
            assert!(
                self.used_ids.insert(new.learners.last().unwrap().replica),
                "membership: shard {shard} reuses a replica id on n{at}"
            );
            Event::LearnerAdded
        } else if votes.contains(&at) {
            assert!(
                was_learning.contains(&at),
                "membership: a voter of shard {shard} was never a learner"
            );
            Event::Promoted
        } else if was_learning.contains(&at) {
            Event::LearnerRemoved
        } else if votes.len() >= REPLICATION {
            Event::VoterRemoved
        } else {
            assert!(
                lost.contains(&at),
                "membership: a healthy voter of shard {shard} leaves before its successor votes"
            );
            Event::LostVoterRemoved
        }
    }

    /// A replica must have the configuration of its applied index. A new one has none until it is named.
    pub(crate) fn check(&self, shard: ShardId, at: usize, applied: u64, has: &Members) {
        let (_, due) = self.all.range(..=applied).next_back().unwrap();
        let is_named = nodes(&due.learners).contains(&at) && self.all.len() > 1;
        let is_equal = (nodes(has.voters()), nodes(has.learners()))
            == (nodes(&due.voters), nodes(&due.learners));
        assert!(
            is_equal || (has.voters().is_empty() && !is_named),
            "membership: shard {shard} on n{at} has other members than its log\n{has:?}\n{due:?}"
        );
    }
}
