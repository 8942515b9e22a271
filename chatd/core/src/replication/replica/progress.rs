//! How much of the log each member has, and how a follower resumes after a snapshot.

use chat_proto::ids::ReplicaId;

use super::Replica;
use crate::replication::store::ShardStore;

impl<S: ShardStore> Replica<S> {
    /// On the leader, the number of entries that each follower is not known to have.
    pub(crate) fn lags(&self) -> Vec<(ReplicaId, u64)> {
        if !self.is_leader() {
            return Vec::new();
        }
        let (last, _) = self.positions();
        let others = self
            .raft
            .raft
            .prs()
            .iter()
            .filter(|(id, _)| **id != self.id.0);
        let lags =
            others.map(|(id, progress)| (ReplicaId(*id), last.saturating_sub(progress.matched)));
        lags.collect()
    }

    /// Records that this replica has everything up to a committed `position`. It tells the leader,
    /// which would otherwise keep searching for this log's end in a compacted part of its own log.
    pub(crate) fn record_complete_up_to(&mut self, position: u64) {
        self.begins_at = Some(self.positions().1.max(position));
    }

    /// The active followers that need a snapshot, because this log no longer has their next entry.
    pub(crate) fn behind(&self) -> Vec<ReplicaId> {
        if !self.is_leader() || self.is_only_member() {
            return Vec::new();
        }
        let first = self.store().first_position();
        let others = self.raft.raft.prs().iter();
        let behind = others.filter(|(id, progress)| {
            **id != self.id.0 && progress.recent_active && progress.next_idx < first
        });
        behind.map(|(id, _)| ReplicaId(*id)).collect()
    }

    /// Probes a follower at `position`, where it has installed a snapshot. It would otherwise report that
    /// only after the next heartbeat. If it lacks the entry, it rejects the probe.
    pub(crate) fn probe_after(&mut self, follower: ReplicaId, position: u64) {
        let is_in_log = self.store().term(position).is_some();
        let raft = &mut self.raft.raft;
        if let Some(progress) = raft.mut_prs().get_mut(follower.0)
            && is_in_log
            && progress.next_idx <= position
        {
            progress.become_probe();
            progress.next_idx = position + 1;
            raft.send_append(follower.0);
        }
    }

    /// Tells the followers the commit index without waiting for the next heartbeat.
    pub(crate) fn announce_commit(&mut self) {
        if self.is_leader() {
            self.raft.raft.bcast_append();
        }
    }

    /// Whether this replica is a voter that knows no leader and is not a candidate.
    pub(crate) fn may_campaign(&self) -> bool {
        self.is_voter()
            && self.leader().is_none()
            && self.raft.raft.state != raft::StateRole::Candidate
    }

    /// The highest log index that all members have, so that no replica will ask for it again.
    pub(crate) fn min_matched_index(&self) -> u64 {
        if self.is_only_member() {
            return u64::MAX;
        }
        self.known_min_matched()
    }
}
