//! Passes the topology to the shard threads, and publishes the replicas that they create and retire.

use std::sync::{Arc, PoisonError, atomic::Ordering};

use chat_node::{message::ToWorker, worker::ReplicaChange};
use chatd_core::replication::topology::Topology;
use chatd_core::replication::topology::split::Stage;

use super::Shards;
use super::mailboxes::Signal;
use super::shared::{Shared, ToThread};

impl Shards {
    /// Gives every shard thread a topology that is durable on this node, and every session its map. It may
    /// wait for a full queue, so call it off the event loop. Calls must not overlap.
    pub fn set_topology(&self, topology: Arc<Topology>) {
        let is_doubling = matches!(topology.split_stage(), Stage::Preparing | Stage::Splitting);
        self.is_doubling.store(is_doubling, Ordering::Relaxed);
        let doubled = (topology.doublings > self.map().doublings()).then(|| topology.map());
        let copies = std::iter::repeat_n(topology, self.threads());
        for (thread, topology) in copies.enumerate() {
            let work = ToThread::Work(ToWorker::Topology(topology));
            self.shared.send_to_thread(thread, work);
        }
        // The threads get the map before any request that it has routed. A session registers before it reads the
        // map, so it has either the new one or the signal.
        if let Some(map) = doubled {
            self.map.store(Arc::new(map));
            self.shared.sessions.signal_all(Signal::Map);
        }
    }
}

impl Shared {
    pub(super) fn replica_changed(&self, change: ReplicaChange) {
        match change {
            ReplicaChange::Created(shard, replica) => {
                let replica = format!("{:016x}", replica.0);
                tracing::info!(shard = shard.0, replica, "created a replica as a learner");
                self.metrics.moves.created.inc();
            }
            ReplicaChange::Retired(shard) => {
                tracing::info!(
                    shard = shard.0,
                    "retired a replica that its shard has removed"
                );
                self.metrics.moves.retired.inc();
                let mut down = self.down.lock().unwrap_or_else(PoisonError::into_inner);
                down.retain(|down| down.shard != shard.0);
            }
        }
    }
}
