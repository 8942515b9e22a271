//! The calls by which a node changes the topology, and reads the committed one from a replica of shard 0.

use super::Host;
use crate::base::time::Now;
use crate::replication::placement::map::SYSTEM;
use crate::replication::store::ShardStore;
use crate::replication::topology::Topology;
use crate::replication::topology::change::TopologyChange;
use crate::runtime::leader::topology::TopologyOutcome;
use crate::shard::topology;

impl<S: ShardStore> Host<S> {
    /// Commits a change of the topology. The call is idempotent, and the caller repeats it while the
    /// outcome is pending.
    pub fn change_topology(&mut self, now: Now, change: &TopologyChange) -> TopologyOutcome {
        self.shared.now = now;
        let mut outcome = TopologyOutcome::NotLeader;
        self.at(SYSTEM, |shard, shared| {
            if let Some(mut leading) = shard.leading() {
                match leading.change_topology(shared, change) {
                    Ok(result) => outcome = result,
                    Err(unreadable) => leading.state.stop(unreadable.to_string()),
                }
            }
        });
        outcome
    }

    /// Proposes this node's cached topology if shard 0 is led here and has none. It also replaces an
    /// older one, which shard 0 has only after a restore or an accepted data loss.
    pub fn initialize_topology(&mut self, now: Now, cached: &Topology) {
        let store = self.store(SYSTEM).filter(|_| self.leads(SYSTEM));
        let stored = store.and_then(|store| topology::revision(store).ok());
        if stored.is_some_and(|stored| stored == 0 || stored < cached.revision) {
            self.change_topology(now, &TopologyChange::initialize(cached.clone()));
        }
    }

    /// The topology in the local replica of shard 0, if that has applied entries since the last call.
    pub fn take_topology(&mut self) -> Option<Topology> {
        let state = &mut self.shards.get_mut(&SYSTEM)?.state;
        if state.stopped.is_some() || state.topology_read_at == Some(state.applied) {
            return None;
        }
        state.topology_read_at = Some(state.applied);
        // If the rows are unreadable, peers still supply the topology, and the scrub repairs them.
        topology::read(state.replica.store()).ok().flatten()
    }
}
