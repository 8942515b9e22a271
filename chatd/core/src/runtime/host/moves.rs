//! The calls by which a node gives its host the topology, and inspects and retires replicas.

use std::sync::Arc;

use chat_proto::ids::{ReplicaId, ShardId};

use super::Host;
use crate::base::plant::is_planted;
use crate::replication::replica::Members;
use crate::replication::store::ShardStore;
use crate::replication::topology::placement::Placement;
use crate::replication::topology::{ShardPlacement, Topology};
use crate::shard::settings;

impl<S: ShardStore> Host<S> {
    /// Adopts a topology that the node has persisted. Returns false if it is not newer than the last.
    pub fn set_topology(&mut self, topology: Arc<Topology>) -> bool {
        let is_known = |known: &Arc<Topology>| known.revision >= topology.revision;
        if self.topology().is_some_and(is_known) && !is_planted!(AdoptsOlderTopology) {
            return false;
        }
        for (id, shard) in &mut self.shards {
            if let Some(placed) = topology.shards.get(usize::from(id.0)) {
                shard.state.replica.prefer(&placed.desired);
            }
            if let Some(leader) = &mut shard.leader {
                leader.moves.wake();
                self.dirty.insert(*id);
            }
        }
        if topology.doublings > self.map().doublings() {
            // A parent and its child share the slots that the parent had. Its Split empties the cache.
            self.shared.settings.cache_slots >>= topology.doublings - self.map().doublings();
            self.shared.settings.cache_slots = self.shared.settings.cache_slots.max(64);
            for shard in self.shards.values_mut() {
                shard
                    .state
                    .cache
                    .limit_slots(self.shared.settings.cache_slots);
            }
            self.shared.settings.map = Arc::new(topology.map());
        }
        let own = self.shared.settings.node.0;
        for (id, down) in &mut self.down {
            let placed = topology.shards.get(usize::from(id.0));
            let is_elsewhere =
                |it: &ShardPlacement| it.placement().voters.iter().any(|it| it.node != own);
            down.has_other_replicas |= placed.is_some_and(is_elsewhere);
        }
        self.shared.topology = Some(topology);
        true
    }

    /// The topology that this host follows. A standalone node has none.
    #[must_use]
    pub const fn topology(&self) -> Option<&Arc<Topology>> {
        self.shared.topology.as_ref()
    }

    /// The id of a shard's local replica.
    #[must_use]
    pub fn replica(&self, shard: ShardId) -> Option<ReplicaId> {
        Some(self.shards.get(&shard)?.state.replica.id())
    }

    /// The members of a shard, as its local replica has applied them.
    #[must_use]
    pub fn members(&self, shard: ShardId) -> Option<&Members> {
        Some(self.shards.get(&shard)?.state.replica.members())
    }

    /// Whether the topology says that a local replica has been removed from its shard.
    #[must_use]
    pub fn is_removed(&self, shard: ShardId, replica: ReplicaId) -> bool {
        let topology = self.topology().filter(|it| it.revision > 0);
        let Some(placed) = topology.and_then(|it| it.shards.get(usize::from(shard.0))) else {
            return false;
        };
        let reported = placed.placement();
        if let Some(own) = reported.members().find(|it| it.replica == replica.0) {
            return is_planted!(RetiresBeforeRemoval) && !placed.desired.contains(&own.node);
        }
        // Retiring deletes data, so a report must be newer than a row that names the replica.
        let row = self.store(shard).and_then(|it| settings::placed(it).ok()?);
        let contradicts = |row: Placement| {
            row.revision >= reported.revision && row.members().any(|it| it.replica == replica.0)
        };
        !reported.voters.is_empty() && !row.is_some_and(contradicts)
    }

    /// Whether a replica has stopped because its log lacks entries that it had acknowledged.
    #[must_use]
    pub fn has_lost_log(&self, shard: ShardId) -> bool {
        let shard = self.shards.get(&shard);
        shard.is_some_and(|it| it.state.has_lost_log)
    }

    /// Whether a replica has stopped, and a poll has returned its last effects.
    #[must_use]
    pub fn has_stopped(&self, shard: ShardId) -> bool {
        let stopped = self.shards.get(&shard).map(|it| &it.state.stopped);
        matches!(stopped, Some(Some(stopped)) if stopped.told)
    }

    /// Stops a replica, so that it can be [taken](Self::take_shard) once it [has stopped](Self::has_stopped).
    pub fn stop_removed(&mut self, shard: ShardId) {
        let reason = "this replica has been removed from its shard";
        self.at(shard, |shard, _| shard.state.stop(reason.to_owned()));
    }
}
