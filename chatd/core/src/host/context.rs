//! What a feature's soft state may use of the leader that holds it.

use chat_proto::ids::ShardId;

use super::{multi_raft::replica_state::ReplicaState, shared::Shared};
use crate::{delivery::Delivery, message::ShardPayload, store::ShardStore};

/// A leader's shard, its attached sessions and its thread. A feature can read rows and send messages
/// through it, and cannot propose commands or reach the state of other features.
pub(crate) struct LeaderContext<'a, S: ShardStore> {
    pub(crate) shard: &'a ReplicaState<S>,
    pub(crate) delivery: &'a mut Delivery,
    pub(crate) shared: &'a mut Shared,
}

impl<'a, S: ShardStore> LeaderContext<'a, S> {
    /// The shard's applied rows.
    pub(crate) fn store(&self) -> &'a S {
        self.shard.replica.store()
    }

    /// Sends a message to the leader of a shard.
    pub(crate) fn send_to_shard(&mut self, to: ShardId, payload: ShardPayload) {
        self.shared.send_to_shard(self.shard.id, to, payload);
    }

    pub(crate) fn send_all_to_shards(&mut self, sent: Vec<(ShardId, ShardPayload)>) {
        self.shared.send_all_to_shards(self.shard.id, sent);
    }
}
