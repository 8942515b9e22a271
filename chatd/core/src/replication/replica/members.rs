//! A replica's view of its Raft configuration, and the log entry that changes it.
//!
//! A change takes effect when its entry is applied. The entry is a `ConfChangeV2` for one member,
//! whose context is a batch with the shard's new `Placement` row. The row is the stored form of the
//! configuration, so segments and snapshots carry it.

use std::collections::VecDeque;

use bytes::Bytes;
use chat_proto::ids::{NodeId, ReplicaId};
use prost::Message as _;
use raft::eraftpb::{ConfChangeSingle, ConfChangeType, ConfChangeV2};

use crate::replication::topology::placement::PlacedReplica;

/// The most senders outside the configuration whose nodes are remembered.
const MAX_OUTSIDERS: usize = 8;

/// A change of one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MemberChange {
    AddLearner(PlacedReplica),
    Promote(PlacedReplica),
    Remove(PlacedReplica),
}

/// The schema of Raft's `ConfChangeV2`. Entries come from other nodes, and Raft's own protobuf decoder
/// must not read those (RUSTSEC-2024-0437).
#[derive(Clone, PartialEq, prost::Message)]
struct ChangeEntry {
    #[prost(message, repeated, tag = "2")]
    changes: Vec<SingleChange>,
    #[prost(bytes = "bytes", tag = "3")]
    context: Bytes,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
struct SingleChange {
    #[prost(int32, tag = "1")]
    change_type: i32,
    #[prost(uint64, tag = "2")]
    replica: u64,
}

impl MemberChange {
    const fn parts(self) -> (ConfChangeType, u64) {
        match self {
            Self::AddLearner(it) => (ConfChangeType::AddLearnerNode, it.replica),
            Self::Promote(it) => (ConfChangeType::AddNode, it.replica),
            Self::Remove(it) => (ConfChangeType::RemoveNode, it.replica),
        }
    }

    /// The payload of the entry. `batch` writes the new `Placement` row.
    pub(crate) fn encode(self, batch: Bytes) -> Bytes {
        let (change_type, replica) = self.parts();
        let change = SingleChange {
            change_type: change_type as i32,
            replica,
        };
        let entry = ChangeEntry {
            changes: vec![change],
            context: batch,
        };
        entry.encode_to_vec().into()
    }

    pub(super) fn to_raft(self) -> ConfChangeV2 {
        let (change_type, replica) = self.parts();
        let mut single = ConfChangeSingle::default();
        single.set_change_type(change_type);
        single.node_id = replica;
        let mut change = ConfChangeV2::default();
        change.mut_changes().push(single);
        change
    }
}

/// The batch in the payload of a membership entry, or `None` unless it changes exactly one member.
#[must_use]
pub fn membership_batch(payload: &Bytes) -> Option<Bytes> {
    let entry = ChangeEntry::decode(payload.clone()).ok()?;
    (entry.changes.len() == 1).then_some(entry.context)
}

/// The members of a shard as of a replica's applied index. A new replica knows none at first.
#[derive(Clone, Debug, Default)]
pub struct Members {
    /// The voters, with the preferred leader first.
    voters: Vec<PlacedReplica>,
    learners: Vec<PlacedReplica>,
    /// The nodes in the order in which they should lead.
    preferred: Vec<u64>,
    /// Recent senders that are not members. One may be a leader whose promotion is not applied here yet.
    outsiders: VecDeque<PlacedReplica>,
}

impl Members {
    pub(crate) fn new(voters: Vec<PlacedReplica>, learners: Vec<PlacedReplica>) -> Self {
        Self {
            voters,
            learners,
            ..Self::default()
        }
    }

    /// The voters, with the preferred leader first.
    #[must_use]
    pub fn voters(&self) -> &[PlacedReplica] {
        &self.voters
    }

    /// The members that receive the log and do not vote.
    #[must_use]
    pub fn learners(&self) -> &[PlacedReplica] {
        &self.learners
    }

    /// The voters, then the learners.
    pub fn all(&self) -> impl Iterator<Item = &PlacedReplica> {
        self.voters.iter().chain(&self.learners)
    }

    pub(crate) fn is_voter(&self, id: ReplicaId) -> bool {
        self.voters.iter().any(|it| it.replica == id.0)
    }

    pub(crate) fn contains(&self, id: ReplicaId) -> bool {
        self.all().any(|it| it.replica == id.0)
    }

    /// The node of a member or of a recent sender.
    pub(crate) fn node_of(&self, id: ReplicaId) -> Option<NodeId> {
        let mut known = self.all().chain(&self.outsiders);
        known
            .find(|it| it.replica == id.0)
            .map(|it| NodeId(it.node))
    }

    /// Records where a message came from, so that it can be answered.
    pub(super) fn record_contact(&mut self, from: ReplicaId, node: NodeId) {
        if self.node_of(from).is_none() {
            self.remember(PlacedReplica {
                replica: from.0,
                node: node.0,
            });
        }
    }

    fn remember(&mut self, outsider: PlacedReplica) {
        self.outsiders.truncate(MAX_OUTSIDERS - 1);
        self.outsiders.push_front(outsider);
    }

    pub(super) fn prefer(&mut self, nodes: &[u64]) {
        nodes.clone_into(&mut self.preferred);
        self.rank();
    }

    fn rank(&mut self) {
        let rank = |node: u64| self.preferred.iter().position(|it| *it == node);
        self.voters
            .sort_by_key(|it| rank(it.node).unwrap_or(usize::MAX));
    }

    /// Adopts a configuration, and returns the changes that lead Raft to it. That is one change, except
    /// on a new replica.
    pub(super) fn replace(
        &mut self,
        voters: Vec<PlacedReplica>,
        learners: Vec<PlacedReplica>,
    ) -> Vec<MemberChange> {
        let id = |it: &PlacedReplica| ReplicaId(it.replica);
        let new = Self::new(voters, learners);
        let promoted = new.voters.iter().filter(|it| !self.is_voter(id(it)));
        let added = new.learners.iter().filter(|it| !self.contains(id(it)));
        let removed = self.all().filter(|it| !new.contains(id(it)));
        let changes: Vec<_> = (promoted.copied().map(MemberChange::Promote))
            .chain(added.copied().map(MemberChange::AddLearner))
            .chain(removed.copied().map(MemberChange::Remove))
            .collect();
        for change in &changes {
            if let MemberChange::Remove(removed) = change {
                self.remember(*removed);
            }
        }
        (self.voters, self.learners) = (new.voters, new.learners);
        self.rank();
        changes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_is_a_conf_change_v2_for_one_member() {
        let (replica, node) = (300, 1);
        let change = MemberChange::AddLearner(PlacedReplica { replica, node });
        let payload = change.encode(Bytes::from_static(b"row"));
        assert_eq!(&payload[..], b"\x12\x05\x08\x02\x10\xac\x02\x1a\x03row");
        assert_eq!(membership_batch(&payload).unwrap(), "row");
        // Two changes in one entry would be joint consensus.
        let twice = [&payload[..7], &payload[..]].concat();
        assert_eq!(membership_batch(&twice.into()), None);
    }
}
