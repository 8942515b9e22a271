//! Who leads next: a replica asks for votes when its leader is gone, and a leader asks another one to take over.
//!
//! Raft decides, and is safe whatever is done here: this only says when, and whom to ask.

use chat_wire::ids::ReplicaId;
use raft::{RawNode, StateRole};
use std::collections::BTreeSet;

use super::{
    election::{self, ELECTION_TICKS},
    guest::Guest,
};
use crate::store::ShardStore;

type Raft<S> = RawNode<Guest<S>>;

/// Who was asked to take over, and has not answered.
#[derive(Clone, Copy, Debug)]
struct Successor {
    replica: ReplicaId,
    /// Whether it is to lead even if it had better not.
    must: bool,
    /// Until the question is given up.
    ticks: usize,
}

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Succession {
    /// Of election timeouts.
    pub(super) seed: u64,
    /// Ticks until this replica asks for votes, because the leader's process is gone.
    campaign_in: Option<usize>,
    successor: Option<Successor>,
    /// Others that had better not lead.
    declining: BTreeSet<ReplicaId>,
    /// Others whose process has ended, and that have said nothing since.
    gone: BTreeSet<ReplicaId>,
}

impl Succession {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            seed,
            ..Self::default()
        }
    }

    /// Another voter has said something.
    pub(super) fn heard(&mut self, from: ReplicaId, declines: bool) {
        self.gone.remove(&from);
        if declines {
            self.declining.insert(from);
        } else {
            self.declining.remove(&from);
        }
    }

    /// A tick has passed.
    pub(super) fn tick<S: ShardStore>(&mut self, node: &mut Raft<S>) {
        // Raft draws a timeout of its own whenever term or role change, and reads it only in a tick.
        let (voters, id) = (node.store().0.voters(), ReplicaId(node.raft.id));
        let ticks = election::timeout_ticks(voters, id, self.seed, node.raft.term);
        node.raft.set_randomized_election_timeout(ticks);
        node.tick();
        let raft = &node.raft;
        self.successor = self.successor.and_then(|asked| {
            let ticks = asked.ticks.checked_sub(1)?;
            (raft.state == StateRole::Leader).then_some(Successor { ticks, ..asked })
        });
        if raft.leader_id != raft::INVALID_ID {
            self.campaign_in = None;
        }
        // It may have asked before the others knew that the leader is gone.
        let is_unheard = raft.state == StateRole::PreCandidate && !self.gone.is_empty();
        if is_unheard && raft.election_elapsed == 2 * election::TICKS_APART {
            self.campaign_in = Some(0);
        }
        self.campaign_in = match self.campaign_in {
            Some(0) => {
                // Whoever has a leader refuses. Then the usual time passes.
                drop(node.campaign());
                None
            }
            ticks => ticks.map(|ticks| ticks - 1),
        };
    }

    /// The process of another voter is gone. If it led, this replica forgets it, or it would refuse its vote to others
    /// for as long as a leader may be silent, and asks for votes itself unless another one does first. A leader that is left
    /// without a majority steps down, so that who waits here is told.
    pub(super) fn voter_is_gone<S: ShardStore>(&mut self, node: &mut Raft<S>, gone: ReplicaId) {
        self.gone.insert(gone);
        let (voters, term) = (node.store().0.voters(), node.raft.term);
        if node.raft.leader_id == gone.0 {
            let id = ReplicaId(node.raft.id);
            self.campaign_in = Some(election::succession_ticks(voters, id, gone));
            node.raft.become_follower(term, raft::INVALID_ID);
        } else if node.raft.state == StateRole::Leader && 2 * self.gone.len() >= voters.len() {
            node.raft.become_follower(term, raft::INVALID_ID);
        } else if let Some(progress) = node.raft.mut_prs().get_mut(gone.0) {
            progress.recent_active = false;
            node.raft.lead_transferee.take_if(|to| *to == gone.0);
        }
    }

    /// A leader gives its place to another one that is there, of those that do not decline it the one with most of the
    /// log; to one of the others only if this one ends. It may come to nothing: then this one leads on. False if
    /// nobody is known to be there, which is so for a moment each second.
    pub(super) fn hand_over<S: ShardStore>(&mut self, node: &mut Raft<S>, ends: bool) -> bool {
        let others = node.raft.prs().iter();
        let there = others.filter(|(id, progress)| **id != node.raft.id && progress.recent_active);
        let declines = |id: &u64| self.declining.contains(&ReplicaId(*id));
        let better = there.filter(|(id, _)| ends || !declines(id));
        let next = better.max_by_key(|(id, progress)| (!declines(id), progress.matched, **id));
        let Some(next) = next.map(|(id, _)| *id) else {
            return false;
        };
        self.ask_to_lead(node, ReplicaId(next), ends);
        true
    }

    /// A leader gives its place to the voter that is named first, if that one is there, has all of the log, and does
    /// not decline it. True if it does.
    pub(super) fn give_back<S: ShardStore>(&mut self, node: &mut Raft<S>) -> bool {
        let store = &node.store().0;
        let first = store.voters().first().map(|voter| ReplicaId(voter.replica));
        let can_lead =
            |first: &ReplicaId| first.0 != node.raft.id && !self.declining.contains(first);
        let Some(first) = first.filter(can_lead) else {
            return false;
        };
        let progress = node.raft.prs().get(first.0);
        let is_there =
            progress.is_some_and(|it| it.recent_active && it.matched == store.last_position());
        if is_there {
            self.ask_to_lead(node, first, false);
        }
        is_there
    }

    /// Raft takes no proposal during a transfer, and one that fails takes an election timeout: so it begins only when
    /// the other one has [answered](Self::answered) a heartbeat.
    fn ask_to_lead<S: ShardStore>(&mut self, node: &mut Raft<S>, replica: ReplicaId, must: bool) {
        self.successor = Some(Successor {
            replica,
            must,
            ticks: ELECTION_TICKS,
        });
        node.ping();
    }

    /// Another voter has answered a heartbeat. True if a transfer begins with that, and none was under way.
    pub(super) fn answered<S: ShardStore>(&mut self, node: &mut Raft<S>, from: ReplicaId) -> bool {
        let asked = self.successor.take_if(|asked| asked.replica == from);
        let may_lead = asked.is_some_and(|asked| asked.must || !self.declining.contains(&from));
        if !may_lead || node.raft.state != StateRole::Leader {
            return false;
        }
        let begins = node.raft.lead_transferee.is_none();
        node.transfer_leader(from.0);
        begins
    }
}
