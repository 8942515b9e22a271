//! Proposes and applies membership changes, and tells a leader which members are ready for one.

use bytes::Bytes;
use chat_proto::ids::ReplicaId;
use raft::{Progress, eraftpb::EntryType};

use super::{Replica, ReplicaError};
use crate::replication::store::ShardStore;
use crate::replication::topology::placement::Placement;

impl<S: ShardStore> Replica<S> {
    /// Sets the order in which nodes should lead.
    pub(crate) fn prefer(&mut self, nodes: &[u64]) {
        self.raft.mut_store().1.prefer(nodes);
    }

    /// Like [`Self::propose`], for the payload of a membership entry.
    pub(crate) fn propose_change(&mut self, payload: Bytes) -> Option<(u64, u64)> {
        // Raft would put an empty entry in its place.
        if self.raft.raft.has_pending_conf() {
            return None;
        }
        let place = self.propose_entry(EntryType::EntryConfChangeV2, payload)?;
        self.last_change = place.0;
        Some(place)
    }

    /// Adopts the configuration that an applied membership entry has written.
    pub(crate) fn reconfigure(&mut self, placement: Placement) -> Result<(), ReplicaError> {
        let members = &mut self.raft.mut_store().1;
        for change in members.replace(placement.voters, placement.learners) {
            let applied = self.raft.apply_conf_change(&change.to_raft());
            applied.map_err(|error| ReplicaError {
                shard: self.shard,
                reason: error.to_string(),
            })?;
        }
        self.leadership.reconfigured(&mut self.raft);
        Ok(())
    }

    /// On the leader, whether a member answers and has the log up to `position`.
    pub(crate) fn is_current(&self, member: ReplicaId, position: u64) -> bool {
        let progress = self.raft.raft.prs().get(member.0);
        member == self.id || progress.is_some_and(|it| it.recent_active && it.matched >= position)
    }

    /// Sends heartbeats now if a learner has acknowledged nothing. Its node creates it only after the
    /// first append was dropped, and Raft would try again only after the next regular heartbeat.
    pub(crate) fn contact_new_learners(&mut self) {
        let raft = &self.raft.raft;
        let first = self.store().first_position();
        let mut learners = self.members().learners().iter();
        let is_new = |it: &Progress| it.matched == 0 && it.next_idx >= first;
        if learners.any(|it| raft.prs().get(it.replica).is_some_and(is_new)) {
            self.raft.ping();
        }
    }

    /// Asks a voter to take over. Returns false if it declines.
    pub(crate) fn transfer_to(&mut self, voter: ReplicaId) -> bool {
        self.leadership.transfer_to(&mut self.raft, voter)
    }
}
