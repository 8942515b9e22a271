//! Drives Raft's clock for all shards of a thread.
//!
//! Only shards that miss their leader get every tick. The others are visited once in each heartbeat
//! interval, because these visits are most of an idle node's work (decision 27).

use std::collections::{BTreeMap, BTreeSet};

use chat_proto::ids::ShardId;

use super::shard::Shard;
use crate::replication::replica::HEARTBEAT_TICKS;
use crate::replication::store::ShardStore;
use crate::runtime::shared::Shared;
use crate::runtime::timers::TICK_MS;

/// The schedule of Raft ticks for the shards of a host.
#[derive(Debug, Default)]
pub(crate) struct Ticks {
    due_ms: u64,
    /// The ticks since the last heartbeats, including those that were skipped.
    count: u64,
    /// The shards that miss their leader, and therefore get every tick.
    electing: BTreeSet<ShardId>,
}

impl Ticks {
    pub(crate) const fn begin(&mut self, now_ms: u64) {
        self.due_ms = now_ms + TICK_MS;
    }

    pub(crate) const fn due_ms(&self) -> u64 {
        self.due_ms
    }

    /// Gives a shard every tick until it has a leader.
    pub(crate) fn misses_leader(&mut self, shard: ShardId) {
        self.electing.insert(shard);
    }

    /// Runs one tick, and adds the shards that need a pass to `dirty`.
    pub(crate) fn tick<S: ShardStore>(
        &mut self,
        shards: &mut BTreeMap<ShardId, Shard<S>>,
        shared: &mut Shared,
        dirty: &mut BTreeSet<ShardId>,
    ) {
        // A long pause of the process must not cause a burst of ticks. Skipped ticks still count towards
        // the next heartbeats, or a busy thread would send them so rarely that it loses its shards.
        let ticks = (shared.now.mono_ms.saturating_sub(self.due_ms) / TICK_MS).max(1);
        self.due_ms += ticks * TICK_MS;
        self.count += ticks;
        self.electing.retain(|id| {
            let Some(shard) = shards.get_mut(id).filter(|it| it.misses_leader()) else {
                return false;
            };
            dirty.extend(shard.tick(shared, 1).then_some(*id));
            true
        });
        if self.count >= HEARTBEAT_TICKS as u64 {
            self.count = 0;
            self.beat(shards, shared, dirty);
        }
        shared.panic_context.leave();
    }

    /// Makes all leaders send their heartbeats together, so that a peer receives and answers them as a
    /// batch. A follower gets one tick, which its leader's next message resets. If none came, it gets
    /// the whole interval.
    fn beat<S: ShardStore>(
        &mut self,
        shards: &mut BTreeMap<ShardId, Shard<S>>,
        shared: &mut Shared,
        dirty: &mut BTreeSet<ShardId>,
    ) {
        for (id, shard) in shards {
            let ticks = if shard.state.replica.is_leader() {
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
