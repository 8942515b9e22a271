//! Starts a campaign when the leader is down, and chooses the target of a leadership transfer.
//!
//! This module affects only the timing and the choice of a successor. Raft stays safe whatever it does.

use std::collections::BTreeSet;

use chat_proto::ids::ReplicaId;
use raft::{RawNode, StateRole};

use super::election::{self, ELECTION_TICKS};
use super::raft_storage::RaftStorage;
use crate::replication::store::ShardStore;

type Raft<S> = RawNode<RaftStorage<S>>;

/// The chosen target of a leadership transfer, until it answers a heartbeat.
#[derive(Clone, Copy, Debug)]
struct Successor {
    replica: ReplicaId,
    /// Whether the target must take over even if it declines.
    must: bool,
    /// The ticks until the attempt is abandoned.
    ticks: usize,
}

/// A replica's state for fast elections and leadership transfers.
#[derive(Debug, Default)]
pub(super) struct Leadership {
    /// The seed for election timeouts.
    pub(super) seed: u64,
    /// The ticks until this replica campaigns, because the leader is down.
    campaign_in: Option<usize>,
    successor: Option<Successor>,
    /// The ticks by which the current election timeout was extended.
    extended_ticks: u64,
    /// The other voters that decline leadership.
    declining: BTreeSet<ReplicaId>,
    /// The other voters that were reported down and have sent nothing since.
    gone: BTreeSet<ReplicaId>,
}

impl Leadership {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            seed,
            ..Self::default()
        }
    }

    /// Records that a message came from another voter, and whether that voter declines leadership.
    pub(super) fn record_contact(&mut self, from: ReplicaId, declines: bool) {
        self.gone.remove(&from);
        if declines {
            self.declining.insert(from);
        } else {
            self.declining.remove(&from);
        }
    }

    /// Keeps the next tick from ending a leadership, at most `max_ticks` times in a row. Elections without a
    /// leader and transfers keep their timeouts.
    pub(super) fn extend_timeout<S: ShardStore>(&mut self, node: &mut Raft<S>, max_ticks: u64) {
        let raft = &mut node.raft;
        let is_stable = raft.leader_id != raft::INVALID_ID && raft.lead_transferee.is_none();
        if raft.election_elapsed + 1 != ELECTION_TICKS {
            self.extended_ticks = 0;
        } else if is_stable && self.extended_ticks < max_ticks {
            self.extended_ticks += 1;
            raft.election_elapsed -= 1;
        }
    }

    /// Ticks Raft, and advances the timers of a pending campaign and of a leadership transfer.
    pub(super) fn tick<S: ShardStore>(&mut self, node: &mut Raft<S>) {
        // Raft draws a timeout of its own whenever term or role change, and reads it only in a tick.
        let voters = node.store().1.voters();
        let id = ReplicaId(node.raft.id);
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
        // This replica's first campaign may have come before the others knew that the leader is down.
        let is_unresponsive = raft.state == StateRole::PreCandidate && !self.gone.is_empty();
        if is_unresponsive && raft.election_elapsed == 2 * election::TICKS_APART {
            self.campaign_in = Some(0);
        }
        self.campaign_in = match self.campaign_in {
            Some(0) => {
                // Voters that still have a leader refuse, and the usual election timeout then applies.
                if node.raft.promotable() {
                    drop(node.campaign());
                }
                None
            }
            ticks => ticks.map(|ticks| ticks - 1),
        };
    }

    /// Records that another member, or the leader, is down.
    ///
    /// If it was the leader, this replica forgets it, because it would otherwise refuse votes for an
    /// election timeout. It then campaigns unless another replica does so first. A leader that is left
    /// without a quorum steps down, so that its waiters are notified.
    pub(super) fn mark_voter_down<S: ShardStore>(&mut self, node: &mut Raft<S>, gone: ReplicaId) {
        if node.store().1.is_voter(gone) {
            self.gone.insert(gone);
        }
        let voters = node.store().1.voters();
        let term = node.raft.term;
        if node.raft.leader_id == gone.0 {
            let id = ReplicaId(node.raft.id);
            self.campaign_in = Some(election::campaign_ticks(voters, id, gone));
            node.raft.become_follower(term, raft::INVALID_ID);
        } else if node.raft.state == StateRole::Leader && 2 * self.gone.len() >= voters.len() {
            node.raft.become_follower(term, raft::INVALID_ID);
        } else if let Some(progress) = node.raft.mut_prs().get_mut(gone.0) {
            progress.recent_active = false;
            node.raft.lead_transferee.take_if(|to| *to == gone.0);
        }
    }

    /// Forgets the replicas that no longer vote. A leader that has applied its own removal steps down,
    /// which Raft leaves to its caller.
    pub(super) fn reconfigured<S: ShardStore>(&mut self, node: &mut Raft<S>) {
        let members = &node.store().1;
        self.gone.retain(|id| members.is_voter(*id));
        self.declining.retain(|id| members.contains(*id));
        self.successor.take_if(|it| !members.is_voter(it.replica));
        if node.raft.state != StateRole::Follower && !node.raft.promotable() {
            let term = node.raft.term;
            node.raft.become_follower(term, raft::INVALID_ID);
        }
    }

    /// Asks a voter to take over, unless a transfer is under way. Returns false if the voter declines.
    pub(super) fn transfer_to<S: ShardStore>(&mut self, node: &mut Raft<S>, to: ReplicaId) -> bool {
        let accepts = !self.declining.contains(&to);
        if accepts && self.successor.is_none() && node.raft.lead_transferee.is_none() {
            self.ask_to_lead(node, to, false);
        }
        accepts
    }

    /// Asks the active voter with the longest log to take over. A follower that declines is chosen
    /// only as a last resort, and only if this node is shutting down (`ends`). The attempt may fail,
    /// and this replica then keeps leading. Returns false if no suitable follower is known to be
    /// active, which happens briefly each second when Raft resets that flag.
    pub(super) fn transfer_leadership<S: ShardStore>(
        &mut self,
        node: &mut Raft<S>,
        ends: bool,
    ) -> bool {
        let others = node.raft.prs().iter();
        let others = others.filter(|(id, _)| node.store().1.is_voter(ReplicaId(**id)));
        let there = others.filter(|(id, progress)| {
            **id != node.raft.id && progress.recent_active && follows_log(node, **id)
        });
        let declines = |id: &u64| self.declining.contains(&ReplicaId(*id));
        let better = there.filter(|(id, _)| ends || !declines(id));
        let next = better.max_by_key(|(id, progress)| (!declines(id), progress.matched, **id));
        let Some(next) = next.map(|(id, _)| *id) else {
            return false;
        };
        self.ask_to_lead(node, ReplicaId(next), ends);
        true
    }

    /// Asks the preferred leader to take over, if it is active, has the whole log and does not decline.
    /// Returns whether it was asked.
    pub(super) fn transfer_to_preferred<S: ShardStore>(&mut self, node: &mut Raft<S>) -> bool {
        let store = &node.store().0;
        let voters = node.store().1.voters();
        let first = voters.first().map(|voter| ReplicaId(voter.replica));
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

    /// Raft accepts no proposals during a transfer, and a failed one lasts an election timeout. The
    /// transfer therefore starts only after the target has [answered](Self::answered) a heartbeat.
    fn ask_to_lead<S: ShardStore>(&mut self, node: &mut Raft<S>, replica: ReplicaId, must: bool) {
        self.successor = Some(Successor {
            replica,
            must,
            ticks: ELECTION_TICKS,
        });
        node.ping();
    }

    /// Takes a heartbeat response. Returns true if it starts a transfer and none was in progress.
    pub(super) fn answered<S: ShardStore>(&mut self, node: &mut Raft<S>, from: ReplicaId) -> bool {
        let asked = self.successor.take_if(|asked| asked.replica == from);
        let may_lead = asked.is_some_and(|asked| asked.must || !self.declining.contains(&from));
        if !may_lead || !follows_log(node, from.0) || node.raft.state != StateRole::Leader {
            return false;
        }
        let begins = node.raft.lead_transferee.is_none();
        node.transfer_leader(from.0);
        begins
    }
}

/// Whether a follower needs no snapshot. One that does could not take over before a transfer times out.
fn follows_log<S: ShardStore>(node: &Raft<S>, id: u64) -> bool {
    let progress = node.raft.prs().get(id);
    progress.is_some_and(|it| it.next_idx >= node.store().0.first_position())
}
