//! Exchanges Raft messages with a shard's other replicas, and follows their liveness.

use chat_proto::ids::{NodeId, ReplicaId};

use super::shard::Shard;
use crate::replication::replica::message::PeerMessage;
use crate::replication::store::ShardStore;
use crate::runtime::interface::Effect;
use crate::runtime::shared::Shared;
use crate::runtime::timers::TICK_MS;
use crate::schema::command;

/// How long a leader leads before it returns the shard to the preferred leader, whose node may be
/// restarting repeatedly. The first leader of a shard has replaced nobody, so it does not wait.
const SETTLED_MS: u64 = 10_000;

/// The most Raft messages that wait for the next pass.
const MAX_INBOUND_MESSAGES: usize = 256;

/// The slots that the queue of Raft messages keeps allocated after a burst.
const KEPT_SLOTS: usize = 16;

impl<S: ShardStore> Shard<S> {
    /// Takes a Raft message, and returns whether the shard needs a pass. A message with entries waits
    /// for the next pass, in which WAL space is lent, and so do all messages after it.
    pub(crate) fn hear(&mut self, message: PeerMessage) -> bool {
        if self.state.stopped.is_some() {
            return false;
        }
        if self.inbound.is_empty() && !message.has_entries() {
            self.state.hear(message);
            return self.state.stopped.is_some() || self.state.replica.has_ready();
        }
        if self.inbound.len() < MAX_INBOUND_MESSAGES {
            self.inbound.push_back(message);
        }
        true
    }

    /// Steps the queued Raft messages, keeping only the entries that fit into the WAL. The leader
    /// resends the rest.
    pub(super) fn hear_peers(&mut self, shared: &Shared) {
        let mut taken = 0;
        let lacks_memory = shared.is_memory_full && !self.state.flushes.is_idle()
            || (self.awaits_turn || self.lacks_memory) && shared.settings.memory.is_exhausted();
        for mut message in self.inbound.drain(..) {
            // An entry that frees space takes the reserve, as it does where it is proposed.
            let costs = message.payloads().map(|payload| match payload {
                payload if command::frees_space(payload) => 0,
                payload => payload.len(),
            });
            let (fitting, with) = shared.wal_space.fitting(taken, costs);
            if (fitting == 0 || lacks_memory) && message.has_entries() {
                continue;
            }
            message.keep(fitting);
            taken = with;
            self.state.hear(message);
        }
        self.inbound.shrink_to(KEPT_SLOTS);
    }

    pub(crate) fn lags(&self) -> Vec<(NodeId, u64)> {
        let lags = self.state.replica.lags().into_iter();
        lags.filter_map(|(replica, lag)| Some((self.node_of(replica)?, lag)))
            .collect()
    }

    pub(super) fn tell_peers(&self, shared: &mut Shared, messages: Vec<PeerMessage>) {
        let shard = self.state.id;
        for message in messages.into_iter().filter(PeerMessage::is_for_peers) {
            if let Some(node) = self.node_of(message.to()) {
                shared.effects().push(Effect::ToPeer {
                    node,
                    shard,
                    message: Box::new(message),
                });
            }
        }
    }

    /// Starts a transfer to the preferred leader if that is ready, and returns whether it did. Without
    /// this, leadership would collect on the node with the longest uptime.
    pub(crate) fn transfer_to_preferred(&mut self, now_ms: u64) -> bool {
        let leader = self.leader.as_ref();
        let is_first = self.state.replica.term() == 1;
        leader.is_some_and(|leader| is_first || now_ms >= leader.since_ms + SETTLED_MS)
            && self.state.stopped.is_none()
            && self.state.replica.transfer_to_preferred()
    }

    /// Records that another node is down. Returns true if it held a replica and no leader is known now.
    pub(crate) fn node_is_gone(&mut self, node: NodeId) -> bool {
        let replica = &self.state.replica;
        let leader = replica.leader().filter(|_| self.led_by() == Some(node));
        let member = replica.members().all().find(|it| it.node == node.0);
        let gone = leader.or(member.map(|it| ReplicaId(it.replica)));
        let Some(gone) = gone.filter(|_| self.state.stopped.is_none()) else {
            return false;
        };
        self.state.replica.mark_voter_down(gone);
        self.led_by().is_none()
    }

    pub(crate) fn misses_leader(&self) -> bool {
        self.state.stopped.is_none() && self.state.replica.misses_leader()
    }

    /// Advances Raft's clock. Returns whether the shard needs a pass.
    pub(crate) fn tick(&mut self, shared: &mut Shared, ticks: usize) -> bool {
        if self.state.stopped.is_some() {
            return false;
        }
        shared.panic_context.enter(self.shard_position());
        let grace_ticks = shared.settings.grace_ms / TICK_MS;
        (0..ticks).for_each(|_| self.state.replica.tick_with_grace(grace_ticks));
        self.report_lagging_followers(shared);
        self.state.replica.has_ready()
    }

    /// Reports the followers that need a snapshot.
    fn report_lagging_followers(&self, shared: &mut Shared) {
        let shard = self.state.id;
        for behind in self.state.replica.behind() {
            if let Some(node) = self.node_of(behind) {
                shared.effects().push(Effect::Behind { shard, node });
            }
        }
    }
}
