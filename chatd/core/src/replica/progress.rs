//! How much of the log each member has, and how a follower resumes after a snapshot.

use chat_wire::ids::ReplicaId;
use raft::{
    StateRole,
    eraftpb::{Message, MessageType},
};

use super::{PeerMessage, Replica};
use crate::{plant::is_planted, store::ShardStore};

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
    pub(crate) fn has_up_to(&mut self, position: u64) {
        self.begins_at = Some(self.positions().1.max(position));
    }

    /// Reports `begins_at` to the leader. This is safe under any leader, because every future leader
    /// has the committed entries.
    pub(super) fn say_where_it_begins(&mut self) {
        if let (Some(position), Some(leader)) = (self.begins_at, self.leader()) {
            // The same holds for entries that all voters have, and the leader may have compacted
            // everything before them.
            let position = position.max(self.heard.everywhere.min(self.positions().0));
            let mut message = Message::default();
            message.set_msg_type(MessageType::MsgAppendResponse);
            (message.from, message.to) = (self.id.0, leader.0);
            (message.term, message.index) = (self.term(), position);
            let message = PeerMessage::new(message, self.aside());
            self.waiting.push_back((self.sent_to_disk, vec![message]));
        }
    }

    /// The active followers that need a snapshot, because this log no longer has their next entry.
    pub(crate) fn behind(&self) -> Vec<ReplicaId> {
        if !self.is_leader() || self.is_alone() {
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

    /// Works around raft-rs #557. A stale rejection makes Raft go back to an entry that the follower
    /// has acknowledged. If that entry is compacted, replication stalls for ever. Raft has already
    /// queued the wrong append, so it is replaced.
    pub(super) fn fix_next(&mut self, other: ReplicaId) {
        let raft = &mut self.raft.raft;
        if raft.state == StateRole::Leader
            && let Some(progress) = raft.mut_prs().get_mut(other.0)
            && progress.next_idx <= progress.matched
            && !is_planted!(BelievesLateRefusals)
        {
            let matched = progress.matched;
            progress.become_probe();
            raft.msgs.retain(|it| {
                it.to != other.0 || it.msg_type != MessageType::MsgAppend || it.index >= matched
            });
            raft.send_append(other.0);
        }
    }

    /// The highest log index that all members have, so that no replica will ask for it again.
    pub(crate) fn everywhere(&self) -> u64 {
        if self.is_alone() {
            return u64::MAX;
        }
        self.known_everywhere()
    }

    /// The form of [`Self::everywhere`] that is sent. Followers acknowledge entries up to it unchecked,
    /// so it must stay below the entry that adds a member.
    pub(super) fn known_everywhere(&self) -> u64 {
        if is_planted!(SoleVoterIgnoresLearners) && self.is_sole_voter() {
            return u64::MAX;
        }
        let known = if self.is_leader() {
            let members = self.raft.raft.prs().iter();
            members.map(|(_, progress)| progress.matched).min()
        } else {
            None
        };
        let mut known = known.unwrap_or(0);
        if self.has_pending_change() {
            known = known.min(self.raft.raft.raft_log.applied);
        }
        known.max(self.heard.everywhere)
    }
}
