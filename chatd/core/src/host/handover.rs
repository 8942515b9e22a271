//! Who is to lead what this host leads: a node that ends, cannot write, has a wrong clock or
//! does not reach all others gives its shards to them, and each shard goes back to where it is to be led.

use std::collections::{BTreeMap, BTreeSet};

use chat_wire::ids::ShardId;

use super::{shard::Shard, shared::Shared};
use crate::store::ShardStore;

/// A disk that has written nothing for so long, and should have, is as good as none.
const HANGS_MS: u64 = 3_000;
/// So often shards are given back to where they are to be led, …
const GIVE_BACK_MS: u64 = 1_000;
/// … one of so many each time: the way back takes as long with 1,000 shards as with 16.
const GIVE_BACK_PART: usize = 16;

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Handover {
    /// When the next shard is given back.
    give_back_ms: u64,
    /// When the disk had last written something, or all.
    written_ms: u64,
    /// Shards that others are to lead, if they are there.
    open: BTreeSet<ShardId>,
}

impl Handover {
    /// The disk has written something.
    pub(super) const fn wrote(&mut self, now_ms: u64) {
        self.written_ms = now_ms;
    }

    /// Whether another one is to take over something that is still led here.
    pub(super) fn is_under_way<S: ShardStore>(&self, shards: &BTreeMap<ShardId, Shard<S>>) -> bool {
        let waits = |(id, shard): (&ShardId, &Shard<S>)| {
            let replica = &shard.copy.replica;
            let leads = replica.is_leader() && !replica.is_alone() && shard.copy.stopped.is_none();
            // Of the others nobody is there.
            leads && !self.open.contains(id)
        };
        shards.iter().any(waits)
    }

    /// A few shards at a time go back to where they are to be led: each makes its sessions wait for a moment.
    pub(super) fn on_time<S: ShardStore>(
        &mut self,
        shards: &mut BTreeMap<ShardId, Shard<S>>,
        shared: &Shared,
        dirty: &mut BTreeSet<ShardId>,
    ) {
        let now_ms = shared.now.mono_ms;
        if now_ms < self.give_back_ms {
            return;
        }
        self.give_back_ms = now_ms + GIVE_BACK_MS;
        if self.look_who_may_lead(shards, shared, dirty) {
            let at_once = shards.len().div_ceil(GIVE_BACK_PART);
            let shards = shards.iter_mut();
            let given = shards.filter_map(|(id, shard)| shard.give_back(now_ms).then_some(*id));
            dirty.extend(given.take(at_once));
        }
    }

    /// A node that ends, cannot write, has a wrong clock or does not reach all others leads nothing for which a better one is there, also if it was
    /// elected since it was looked at last. False if it is one.
    pub(super) fn look_who_may_lead<S: ShardStore>(
        &mut self,
        shards: &mut BTreeMap<ShardId, Shard<S>>,
        shared: &Shared,
        dirty: &mut BTreeSet<ShardId>,
    ) -> bool {
        let now_ms = shared.now.mono_ms;
        let waits = |shard: &Shard<S>| shard.copy.replica.waits_for_disk();
        if !shards.values().any(waits) {
            self.written_ms = now_ms;
        }
        let hangs = now_ms >= self.written_ms + HANGS_MS;
        let declines = shared.finishing || shared.disk_full || shared.better_not_lead || hangs;
        // Where nobody was better, this one is now.
        self.open.clear();
        for (id, shard) in shards.iter_mut() {
            // A copy that waits for its flushes applies nothing, and would serve nothing.
            let declines = declines || shard.copy.flushes.is_blocked();
            shard.copy.replica.decline(declines);
            self.open.extend(declines.then_some(*id));
        }
        self.go_on(shards, shared, dirty);
        !declines
    }

    /// Those for which nobody was there the last time.
    pub(super) fn go_on<S: ShardStore>(
        &mut self,
        shards: &mut BTreeMap<ShardId, Shard<S>>,
        shared: &Shared,
        dirty: &mut BTreeSet<ShardId>,
    ) {
        self.open.retain(|id| {
            let Some(shard) = shards.get_mut(id).filter(|it| it.copy.stopped.is_none()) else {
                return false;
            };
            dirty.insert(*id);
            !shard.copy.replica.hand_over(shared.finishing)
        });
    }
}
