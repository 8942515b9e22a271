//! What a feature's soft state may use of the leader that holds it.

pub(crate) mod delivery;
pub mod outbound;
pub(crate) mod tail_cache;

use chat_proto::{error::Refusal, ids::ShardId};

use self::delivery::Delivery;
use self::tail_cache::TailCache;
use crate::base::level::Level;
use crate::base::time::Now;
use crate::replication::placement::map::ShardMap;
use crate::rpc::between_shards::ShardPayload;
use crate::shard::leader::outbound::Outbound;

/// A leader's shard, its attached sessions and its thread. A feature can read rows and send messages
/// through it, and cannot propose commands or reach the state of other features.
pub(crate) struct LeaderContext<'a, S> {
    pub(crate) shard: ShardId,
    pub(crate) term: u64,
    /// The applied rows, from which the next four fields derive.
    pub(crate) store: &'a S,
    pub(crate) level: Level,
    pub(crate) epoch: u32,
    pub(crate) generation: u32,
    /// The refusal of all requests while the shard cannot serve.
    pub(crate) readiness: Result<(), Refusal>,
    pub(crate) now: Now,
    /// The node's map.
    pub(crate) map: &'a ShardMap,
    pub(crate) presence_coalesce_ms: u64,
    pub(crate) max_memory_bytes: u64,
    pub(crate) delivery: &'a mut Delivery,
    pub(crate) out: &'a mut Outbound,
    pub(crate) channel_tails: &'a mut TailCache,
}

impl<S> LeaderContext<'_, S> {
    /// Sends a message to the leader of a shard.
    pub(crate) fn send_to_shard(&mut self, to: ShardId, payload: ShardPayload) {
        self.out
            .send_to_shard(self.shard, to, self.map.epoch, payload);
    }

    pub(crate) fn send_all_to_shards(&mut self, sent: Vec<(ShardId, ShardPayload)>) {
        for (to, payload) in sent {
            self.send_to_shard(to, payload);
        }
    }
}
