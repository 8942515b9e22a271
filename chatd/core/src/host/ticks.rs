//! Raft's clock for all shards of a thread. Only those that miss a leader count every tick; all others are looked at
//! with the heartbeats, which is most of what an idle node does (decision 27).

use chat_wire::ids::ShardId;
use std::collections::{BTreeMap, BTreeSet};

use super::{shard::Shard, shared::Shared};
use crate::{replica::HEARTBEAT_TICKS, store::ShardStore};

/// A tick of Raft, in ms.
pub const TICK_MS: u64 = 50;

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Ticks {
    due_ms: u64,
    count: usize,
    /// Shards that count every tick.
    electing: BTreeSet<ShardId>,
}

impl Ticks {
    pub(super) const fn begin(&mut self, now_ms: u64) {
        self.due_ms = now_ms + TICK_MS;
    }

    pub(super) const fn due_ms(&self) -> u64 {
        self.due_ms
    }

    /// A shard counts every tick until it has one.
    pub(super) fn misses_leader(&mut self, shard: ShardId) {
        self.electing.insert(shard);
    }

    /// One is due. Shards for which something follows from it are `dirty`.
    pub(super) fn tick<S: ShardStore>(
        &mut self,
        shards: &mut BTreeMap<ShardId, Shard<S>>,
        shared: &mut Shared,
        dirty: &mut BTreeSet<ShardId>,
    ) {
        // A long pause of the process is one tick, not a hundred.
        self.due_ms = (self.due_ms + TICK_MS).max(shared.now.mono_ms.saturating_sub(TICK_MS) + 1);
        self.count += 1;
        self.electing.retain(|id| {
            let Some(shard) = shards.get_mut(id).filter(|it| it.misses_leader()) else {
                return false;
            };
            dirty.extend(shard.tick(shared, 1).then_some(*id));
            true
        });
        if self.count.is_multiple_of(HEARTBEAT_TICKS) {
            self.beat(shards, shared, dirty);
        }
        shared.trail.leave();
    }

    /// All that is led here says so at once: another node hears and answers it together. A follower counts one tick,
    /// which the next word of its leader undoes; if none came, it counts all since then.
    fn beat<S: ShardStore>(
        &mut self,
        shards: &mut BTreeMap<ShardId, Shard<S>>,
        shared: &mut Shared,
        dirty: &mut BTreeSet<ShardId>,
    ) {
        for (id, shard) in shards {
            let ticks = if shard.copy.replica.is_leader() {
                HEARTBEAT_TICKS
            } else if !shard.misses_leader() {
                1
            } else if self.electing.insert(*id) {
                HEARTBEAT_TICKS
            } else {
                continue;
            };
            dirty.extend(shard.tick(shared, ticks).then_some(*id));
        }
    }
}
