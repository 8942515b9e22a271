//! How much of the log each member has, and how a follower resumes after a snapshot.

use chat_proto::ids::ReplicaId;
use raft::ProgressState;

use super::{PeerMessage, Replica, election::campaign_ticks};
use crate::store::ShardStore;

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

    /// Whether this leader has a quorum without a voter, among followers that are not behind it. Those are the
    /// ones that campaign first when the leader is reported down, so they should have the longest logs.
    pub(crate) fn is_spare(&self, follower: ReplicaId) -> bool {
        let voters = self.members().voters();
        let rank = |id| campaign_ticks(voters, id, self.id);
        let matched = |id: ReplicaId| {
            let progress = self.raft.raft.prs().get(id.0)?;
            let follows = progress.state == ProgressState::Replicate;
            (follows && !self.leadership.is_gone(id)).then_some(progress.matched)
        };
        let others = voters.iter().map(|it| ReplicaId(it.replica));
        let ahead = others.filter(|id| {
            *id != self.id && rank(*id) < rank(follower) && matched(*id) >= matched(follower)
        });
        self.is_leader()
            && !self.is_handing_over()
            && !self.has_pending_change()
            && self.members().is_voter(follower)
            && matched(follower).is_some()
            && ahead.count() >= voters.len() / 2
    }

    /// Updates an append that has waited. Returns `None` if its leadership has ended, or if the follower has
    /// acknowledged all of it meanwhile.
    pub(crate) fn refresh(&self, append: PeerMessage) -> Option<PeerMessage> {
        let mut append = append.into_raft();
        let matched = self.raft.raft.prs().get(append.to)?.matched;
        if !self.is_leader() || append.term != self.term() {
            return None;
        }
        if append.index < matched {
            let known = append.entries.iter().position(|it| it.index == matched)?;
            (append.index, append.log_term) = (matched, append.entries[known].term);
            append.entries = append.entries.as_slice()[known + 1..].into();
        }
        Some(PeerMessage::new(append, self.aside()))
    }

    /// Records that this replica has everything up to a committed `position`. It tells the leader,
    /// which would otherwise keep searching for this log's end in a compacted part of its own log.
    pub(crate) fn has_up_to(&mut self, position: u64) {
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

    /// The highest log index that all members have, so that no replica will ask for it again.
    pub(crate) fn everywhere(&self) -> u64 {
        if self.is_only_member() {
            return u64::MAX;
        }
        self.known_everywhere()
    }
}
