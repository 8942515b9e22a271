//! Creates and retires a worker's replicas as the topology's reported placement says, and asks for the
//! rebuild of those that can never run again.
//!
//! The topology is durable here and never goes back, and a replica id is never reused. A retired replica
//! is therefore never created again. A voter is never created at all, because it would have forgotten
//! its votes. The replica of a child is created before its shard exists, and runs only afterwards.

use std::sync::Arc;

use chat_proto::ids::{NodeId, ReplicaId, ShardId};
use chatd_core::base::time::Now;
use chatd_core::replication::topology::Topology;
use chatd_core::replication::topology::split::Stage;
use chatd_core::rpc::between_shards::{ShardMessage, ShardPayload};
use logstore::{log_index::LogIndex, replicas::ReplicaKey, shard::Shard};

use super::{
    replica_set::{ReplicaChange, Transition, Unopened},
    state::{FromWorker, Worker},
};
use crate::{
    identity::Identity,
    message::{ToFlusher, ToLog},
    store::RaftStore,
};

/// How soon unfinished work is checked again.
const CHECK_INTERVAL_MS: u64 = 100;
/// How often a rebuild is requested until the replica is removed.
const REQUEST_INTERVAL_MS: u64 = 1_000;

impl Worker {
    pub(super) fn adopt_topology(
        &mut self,
        now: Now,
        topology: &Arc<Topology>,
        out: &mut Vec<FromWorker>,
    ) {
        let count = self.host.map().count();
        if !self.host.set_topology(Arc::clone(topology)) {
            return;
        }
        for child in self.replicas.shards_in(count + 1..=self.host.map().count()) {
            self.host
                .set_down(child, "its replicas are on other nodes".to_owned(), true);
            if let Some((key, id)) = self.idle_child(child) {
                self.replicas.unopened.remove(&child);
                self.splits.expect(now.mono_ms, child);
                self.start_empty(now, key, id, out);
            }
        }
        self.splits.next_report_ms = 0;
        self.incoming.set_limits(topology.move_limits());
        self.replicas.check_soon();
        for (shard, replica) in &mut self.repairs.replicas {
            replica.set_peers(peers(topology, *shard, self.replicas.node));
        }
    }

    /// Compares the replicas with the topology, if that is due.
    pub(super) fn follow_topology(&mut self, now: Now, out: &mut Vec<FromWorker>) {
        let due = self.replicas.check_ms.take_if(|ms| *ms <= now.mono_ms);
        let topology = self.host.topology().filter(|it| it.revision > 0);
        let Some(topology) = due.and(topology).cloned() else {
            return;
        };
        let may_request = now.mono_ms >= self.replicas.next_request_ms;
        let mut is_unfinished = false;
        let count = self.host.map().count();
        for child in self.replicas.shards_in(count + 1..=2 * count) {
            self.prepare_child(&topology, child, out);
        }
        for shard in self.replicas.shards_in(0..=count) {
            let damaged = self.follow_shard(&topology, shard, out);
            if let Some(replica) = damaged.filter(|_| may_request) {
                self.replicas.next_request_ms = now.mono_ms + REQUEST_INTERVAL_MS;
                let (from, to, payload) = (shard, shard, ShardPayload::Rebuild(replica.0));
                out.push(FromWorker::Shard(Box::new(ShardMessage {
                    from,
                    to,
                    epoch: self.host.map().epoch,
                    payload,
                })));
            }
            is_unfinished |= damaged.is_some() || self.replicas.transitions.contains_key(&shard);
        }
        // A replica that installs a snapshot is out of the host, and was skipped.
        if is_unfinished || !self.installing.is_empty() {
            self.replicas.check_ms = Some(now.mono_ms + CHECK_INTERVAL_MS);
        }
    }

    /// Takes the next step for one shard. Returns the id of a member here that needs a rebuild.
    fn follow_shard(
        &mut self,
        topology: &Topology,
        shard: ShardId,
        out: &mut Vec<FromWorker>,
    ) -> Option<ReplicaId> {
        if let Some(transition) = self.replicas.transitions.get(&shard) {
            if matches!(transition, Transition::Draining) && self.is_drained(shard) {
                self.retire(shard, out);
            }
            return None;
        }
        if self.installing.iter().any(|it| it.shard == shard) {
            return None;
        }
        let node = self.replicas.node.0;
        let named = topology.replica_on(shard.0, node);
        let named = named.map(|it| ReplicaId(it.replica));
        if let Some(id) = self.host.replica(shard) {
            if self.host.is_removed(shard, id) {
                self.begin_retirement(shard);
                return None;
            }
            let is_damaged =
                self.replicas.corrupt.contains(&shard) || self.host.has_lost_log(shard);
            return is_damaged.then_some(id);
        }
        if let Some(unopened) = self.replicas.unopened.get_mut(&shard) {
            unopened.id = unopened.id.or(named);
            if unopened
                .id
                .is_some_and(|id| !self.host.is_removed(shard, id))
            {
                return unopened.id.filter(|_| unopened.needs_rebuild);
            }
            out.push(FromWorker::Log(ToLog::Retire(unopened.key)));
            (self.replicas.transitions).insert(shard, Transition::Retiring(None));
            return None;
        }
        if topology.shard(shard.0).is_some_and(|it| it.votes_on(node)) {
            if self.replicas.missing.insert(shard) {
                let reason = "its replica is missing from this node, and is rebuilt if the shard has a \
                              quorum without it";
                out.push(FromWorker::Stopped(shard, reason.to_owned()));
            }
            return named;
        }
        if self.replicas.missing.remove(&shard) {
            out.push(FromWorker::Replica(ReplicaChange::Retired(shard)));
        }
        self.create(shard, named?, out);
        None
    }

    fn create(&mut self, shard: ShardId, id: ReplicaId, out: &mut Vec<FromWorker>) {
        out.push(FromWorker::Log(ToLog::Create(
            shard,
            Identity {
                id,
                voters: Vec::new(),
            }
            .encode(),
        )));
        self.replicas
            .transitions
            .insert(shard, Transition::Creating(id));
    }

    /// The empty replica of a child, if it is durable and has not started.
    pub(super) fn idle_child(&self, child: ShardId) -> Option<(ReplicaKey, ReplicaId)> {
        let unopened = self
            .replicas
            .unopened
            .get(&child)
            .filter(|_| !self.replicas.is_ending(child))?;
        Some((unopened.key, unopened.child_id()?))
    }

    /// Keeps an empty replica of a child beside each parent while a doubling is prepared. It has its parent's id.
    fn prepare_child(&mut self, topology: &Topology, child: ShardId, out: &mut Vec<FromWorker>) {
        if self.replicas.transitions.contains_key(&child) || self.host.store(child).is_some() {
            return;
        }
        let parent = topology.replica_on(child.0 - self.host.map().count(), self.replicas.node.0);
        let wanted = parent
            .filter(|_| topology.split_stage() == Stage::Preparing)
            .map(|it| ReplicaId(it.replica));
        match (self.replicas.unopened.get(&child), wanted) {
            (None, Some(id)) => self.create(child, id, out),
            (Some(it), _) if it.is_unused && (wanted.is_none() || it.child_id() != wanted) => {
                out.push(FromWorker::Log(ToLog::Retire(it.key)));
                self.replicas
                    .transitions
                    .insert(child, Transition::Retiring(None));
            }
            _ => {}
        }
    }

    /// Takes an empty learner or child that the WAL has recorded.
    pub(super) fn created(&mut self, now: Now, key: ReplicaKey, out: &mut Vec<FromWorker>) {
        let (shard, set) = (ShardId(key.shard), &mut self.replicas);
        let Some(Transition::Creating(id)) = set.transitions.remove(&shard) else {
            unreachable!("a replica is created only on request");
        };
        set.check_soon();
        if shard.0 > self.host.map().count() {
            set.unopened.insert(shard, Unopened::child(key, id));
            self.splits.next_report_ms = 0;
        } else {
            self.start_empty(now, key, id, out);
        }
    }

    fn start_empty(&mut self, now: Now, key: ReplicaKey, id: ReplicaId, out: &mut Vec<FromWorker>) {
        let (shard, set) = (ShardId(key.shard), &self.replicas);
        let empty = Shard::open(key, LogIndex::new(), 0, &[], &set.files, set.options);
        let empty = empty.expect("an empty shard reads no file");
        let store = RaftStore::new(empty, Vec::new(), set.applies);
        let added = self.host.add_shard(shard, id, store, now);
        added.expect("the shard has no replica here, and Raft accepts an empty log");
        let peers = self.host.topology().map(|it| peers(it, shard, set.node));
        self.repairs
            .add(shard, peers.unwrap_or_default(), now.unix_ms);
        self.merges.changed(shard);
        out.push(FromWorker::Replica(ReplicaChange::Created(shard, id)));
    }

    /// Stops a removed replica. The WAL refuses records of a retired one, so its jobs must end first.
    fn begin_retirement(&mut self, shard: ShardId) {
        self.host.stop_removed(shard);
        self.replicas
            .transitions
            .insert(shard, Transition::Draining);
    }

    fn is_drained(&self, shard: ShardId) -> bool {
        // The files of a corrupt replica are deleted by name, which a running merge would not survive.
        let may_merge = self.replicas.corrupt.contains(&shard) && self.merges.is_running(shard);
        self.host.has_stopped(shard)
            && !may_merge
            && !self.flushing.contains(&shard)
            && !self.merges.is_committing(shard)
            && self.repairs.is_idle(shard)
            && self.commit.readies.iter().all(|(of, _)| *of != shard)
    }

    fn retire(&mut self, shard: ShardId, out: &mut Vec<FromWorker>) {
        let (_, store) = self.host.take_shard(shard).expect("it has stopped here");
        let elsewhere = "its replicas are on other nodes";
        self.host.set_down(shard, elsewhere.to_owned(), true);
        self.incoming.forget(shard);
        self.outgoing.forget(shard);
        self.arrived.remove(&shard);
        self.kept.remove(&shard);
        self.repairs.remove(shard);
        // The remaining replicas announce a data loss that this one has not.
        for _ in self.renewals.extract_if(.., |it| it.shard() == shard) {
            out.push(FromWorker::Flusher(ToFlusher::Renewed(shard)));
        }
        let storage = Box::new(store.into_shard());
        out.push(FromWorker::Log(ToLog::Retire(storage.key())));
        (self.replicas.transitions).insert(shard, Transition::Retiring(Some(storage)));
    }

    /// Deletes the files of a replica whose retirement the WAL has recorded. After a crash, the next
    /// start deletes them.
    pub(super) fn retired(&mut self, key: ReplicaKey, out: &mut Vec<FromWorker>) {
        let (shard, set) = (ShardId(key.shard), &mut self.replicas);
        let Some(Transition::Retiring(storage)) = set.transitions.remove(&shard) else {
            unreachable!("a replica is retired only on request");
        };
        set.check_soon();
        set.unopened.remove(&shard);
        let has_unknown_files = set.corrupt.remove(&shard) || storage.is_none();
        out.extend(storage.map(|it| FromWorker::Flusher(ToFlusher::Free(it.retire()))));
        if has_unknown_files {
            let remains = set.files.remains(key);
            out.push(FromWorker::Flusher(ToFlusher::Delete(remains)));
        }
        out.push(FromWorker::Replica(ReplicaChange::Retired(shard)));
    }
}

/// The other nodes that have a replica of a shard.
fn peers(topology: &Topology, shard: ShardId, own: NodeId) -> Vec<NodeId> {
    let replicas = topology
        .shard(shard.0)
        .into_iter()
        .flat_map(|it| it.replicas());
    let nodes = replicas.map(|it| NodeId(it.node));
    nodes.filter(|node| *node != own).collect()
}
