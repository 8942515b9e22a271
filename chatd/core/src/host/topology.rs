//! Commits changes of the topology through shard 0, and reads the committed topology from a replica.
//!
//! The leader has one change in flight at a time, so that a caller who asks again does not propose
//! its change twice.

use std::sync::Arc;

use bytes::Bytes;

use super::{Host, leader::Leading, shared::Shared};
use crate::{
    level::Feature,
    message::Now,
    placement::map::SYSTEM,
    shard::topology,
    store::{ShardStore, Unreadable},
    topology::{
        Topology,
        change::{Refusal, TopologyChange},
    },
};

/// The state of a [`TopologyChange`].
#[derive(Clone, Debug, PartialEq)]
pub enum TopologyOutcome {
    /// Shard 0 has applied the change. This is its topology now.
    Committed(Arc<Topology>),
    /// The change does not fit the topology, which stays as it is.
    Refused(Refusal),
    /// The change is not applied yet. The caller asks again.
    Pending,
    /// This host does not lead shard 0.
    NotLeader,
    /// The change needs a finalized cluster.
    NotFinalized,
}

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

impl<S: ShardStore> Leading<'_, S> {
    fn change_topology(
        &mut self,
        shared: &Shared,
        change: &TopologyChange,
    ) -> Result<TopologyOutcome, Unreadable> {
        let Some(settings) = &self.state.settings else {
            return Ok(TopologyOutcome::Pending);
        };
        let feature = match change.new_addresses {
            _ if change.split_to.is_some() => Feature::Doubling,
            Some(_) => Feature::AddressChange,
            None => Feature::Membership,
        };
        if !settings.level().has(feature) {
            return Ok(if shared.settings.level.get().has(feature) {
                TopologyOutcome::Pending
            } else {
                TopologyOutcome::NotFinalized
            });
        }
        let current = topology::read(self.state.replica.store())?;
        if current.is_none() && change.initial.is_none() {
            return Ok(TopologyOutcome::Pending);
        }
        let current = current.unwrap_or_default();
        Ok(match current.apply(change) {
            Ok(changed) if changed == current => TopologyOutcome::Committed(Arc::new(current)),
            _ if self.leader.topology_proposed => TopologyOutcome::Pending,
            Err(refusal) => TopologyOutcome::Refused(refusal),
            Ok(_) => {
                let proposals = &mut self.leader.proposals;
                self.leader.topology_proposed = proposals.push_own(change.clone(), Bytes::new());
                TopologyOutcome::Pending
            }
        })
    }
}
