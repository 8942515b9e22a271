//! Passes each event to the shard that it concerns.

use std::collections::BTreeSet;

use chat_proto::{
    error::{Code, Refusal},
    ids::{NodeId, ShardId},
};

use super::Host;
use crate::base::plant::is_planted;
use crate::base::time::Now;
use crate::replication::replica::PeerMessage;
use crate::replication::store::ShardStore;
use crate::rpc::between_shards::ShardMessage;
use crate::rpc::request::{Request, ToShard};
use crate::rpc::session::ToSession;
use crate::runtime::interface::ToHost;
use crate::runtime::multi_raft::shard::Shard;
use crate::runtime::rate_limit::fair_queue::Admitted;
use crate::runtime::refusals;

impl<S: ShardStore> Host<S> {
    /// Takes one event. The next [`Host::poll`] returns its effects.
    pub fn step(&mut self, now: Now, event: ToHost) {
        self.shared.now = now;
        match event {
            ToHost::Session(to) => self.session(to),
            ToHost::Shard(message) => self.message(*message),
            ToHost::Peer { shard, message } => self.hear(shard, *message),
            ToHost::Persisted { shard, ready } => {
                self.leadership_transfer.wrote(now.mono_ms);
                self.at(shard, |shard, _| shard.state.replica.persisted(ready));
            }
            ToHost::Flushed { shard } => self.at(shard, |shard, _| {
                shard.state.flushes.finished();
                shard.state.layout_version += 1;
            }),
            ToHost::Merged { shard } => self.at(shard, |shard, _| shard.state.layout_version += 1),
            ToHost::DryRunEnded {
                shard,
                request,
                is_affected,
            } => self.at(shard, |shard, _| {
                shard.state.layout_version += 1;
                shard.state.findings.record(request, is_affected);
            }),
            ToHost::FlushWanted { shard } => self.want_flush(shard),
            ToHost::CannotFlush { shard, reason } => {
                self.at(shard, |shard, _| shard.state.stop(reason));
            }
            ToHost::Warmed { shard, ticket } => {
                let waiting = self.shared.cold_reads.warmed(ticket);
                self.at(shard, |shard, shared| shard.warmed(shared, ticket, waiting));
            }
            ToHost::Scanned {
                shard,
                ticket,
                scanned,
            } => {
                let waiting = self.shared.cold_reads.warmed(ticket);
                self.at(shard, |shard, shared| {
                    if let Some((waiting, mut leading)) = waiting.zip(shard.leading()) {
                        leading.scanned(shared, waiting, scanned);
                    }
                });
            }
            ToHost::DiskFull(full) => {
                self.shared.disk_full = full;
                self.refuse_waiting();
                self.update_eligibility();
            }
            ToHost::MemoryShort => self.flush_largest(),
            ToHost::DeclinesLeadership(declines) => {
                self.shared.declines_leadership = declines;
                self.update_eligibility();
            }
            ToHost::Gone { node } => self.node_is_gone(node),
            ToHost::Moved { shards } => self.leaders_changed(&shards),
            ToHost::Left { node } => self.sessions_are_gone(node),
        }
    }

    /// Steps a Raft message. Most are heartbeat responses without consequences, which leave the shard
    /// clean.
    fn hear(&mut self, id: ShardId, message: PeerMessage) {
        let Some(shard) = self.shards.get_mut(&id) else {
            return;
        };
        self.shared.panic_context.enter(shard.shard_position());
        if shard.hear(message) {
            self.dirty.insert(id);
        }
        self.shared.panic_context.leave();
    }

    /// Passes a cross-shard message to its destination.
    pub(crate) fn message(
        &mut self,
        ShardMessage {
            from,
            to,
            epoch,
            payload,
        }: ShardMessage,
    ) {
        if payload.suits_any_map() || self.has_epoch(to, epoch) {
            self.at(to, |shard, shared| shard.message(shared, from, payload));
        }
    }

    /// Whether this node and a shard both have the map of this epoch. Shard 0 owns no keys, so any map suits it.
    pub(super) fn has_epoch(&self, shard: ShardId, epoch: u32) -> bool {
        let has_map = |it: &Shard<S>| it.state.has_map(self.map());
        shard.0 == 0 || epoch == self.map().epoch && self.shards.get(&shard).is_none_or(has_map)
    }

    /// Passes a session's request through the fair queue.
    fn session(&mut self, to: ToShard) {
        match self.fair_queue.admit(to, self.shared.now.mono_ms) {
            Admitted::Now(to) => self.serve(to),
            Admitted::Later => {}
            Admitted::Refused(refused) => {
                for to in refused {
                    let many = "too many requests of this user are queued: try again later";
                    let refusal = Refusal::new(Code::Overloaded, many);
                    self.shared.refuse_request(&to.request, refusal);
                }
            }
        }
    }

    /// Serves a request that the fair queue has released.
    pub(crate) fn serve(&mut self, to: ToShard) {
        let epoch = if is_planted!(IgnoresRequestEpoch) {
            self.map().epoch
        } else {
            to.epoch
        };
        if !self.has_epoch(to.shard, epoch) && !matches!(to.request, Request::Detach { .. }) {
            // A session repeats only the marks from shortly before a redirect.
            if let Request::Mark { session, .. } = to.request {
                self.shared.out.tell(session, ToSession::NotLed(to.shard));
            }
            return self.shared.not_led(to.shard, &to.request);
        }
        if !self.shards.contains_key(&to.shard) {
            let refusal = match self.down.get(&to.shard) {
                Some(down) if down.has_other_replicas => {
                    return self.shared.not_led(to.shard, &to.request);
                }
                Some(down) => refusals::stopped(to.shard, &down.reason),
                None => refusals::elsewhere(to.shard),
            };
            return self.shared.refuse_request(&to.request, refusal);
        }
        self.at(to.shard, |shard, shared| shard.request(shared, to.request));
    }

    fn node_is_gone(&mut self, node: NodeId) {
        for shard in self.shards.values_mut() {
            if shard.node_is_gone(node) {
                self.ticks.misses_leader(shard.state.id);
                self.dirty.insert(shard.state.id);
            }
        }
    }

    fn sessions_are_gone(&mut self, node: NodeId) {
        self.fair_queue.forget_node(node);
        self.shared.confirmed_reads.forget_node(node);
        for (id, shard) in &mut self.shards {
            if shard.forget_node(&mut self.shared, node) {
                self.dirty.insert(*id);
            }
        }
    }

    fn leaders_changed(&mut self, moved: &BTreeSet<ShardId>) {
        for (id, shard) in &mut self.shards {
            if let Some(leader) = &mut shard.leader
                && leader.leaders_changed(self.shared.now, moved)
            {
                self.dirty.insert(*id);
            }
        }
    }

    /// Refuses all waiting writers while the disk is full, because their commands may be written only
    /// much later.
    fn refuse_waiting(&mut self) {
        if !self.shared.disk_full {
            return;
        }
        for shard in self.shards.values_mut() {
            if let Some(mut leading) = shard.leading() {
                leading.refuse_waiting(&mut self.shared);
            }
        }
    }
}
