//! Commits changes of the topology at the leader of shard 0. It has one change in flight at a time, so that a caller
//! who asks again does not propose its change twice.

use std::sync::Arc;

use bytes::Bytes;

use super::Leading;
use crate::base::level::Feature;
use crate::replication::store::{ShardStore, Unreadable};
use crate::replication::topology::Topology;
use crate::replication::topology::change::{Refusal, TopologyChange};
use crate::runtime::shared::Shared;
use crate::shard::topology;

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

impl<S: ShardStore> Leading<'_, S> {
    pub(crate) fn change_topology(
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
