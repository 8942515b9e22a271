//! Decides when a host transfers leadership.
//!
//! A node gives up its shards when it shuts down, cannot write, is drained, has a wrong clock or is
//! partially partitioned. Otherwise each shard gradually returns to its preferred leader.

use std::collections::{BTreeMap, BTreeSet};

use chat_proto::ids::ShardId;

use super::shard::Shard;
use crate::replication::store::ShardStore;
use crate::runtime::shared::Shared;

/// A disk with pending writes counts as hung after this long without a completed write.
const HANGS_MS: u64 = 3_000;
/// A node that has refused writes for lack of memory this long lets others lead. A burst ends sooner.
const FULL_MS: u64 = 1_000;
/// The interval at which shards return to their preferred leaders.
const GIVE_BACK_MS: u64 = 1_000;
/// One in this many shards returns in each interval, so 1,000 shards take as long as 16.
const GIVE_BACK_PART: usize = 16;

/// The state of a host's leadership transfers.
#[derive(Debug, Default)]
pub(crate) struct LeadershipTransfer {
    /// When shards are next returned to their preferred leaders.
    give_back_ms: u64,
    /// When a write last completed, or none was pending.
    written_ms: u64,
    /// Since when every check has found the memory full.
    full_since_ms: Option<u64>,
    /// The shards that should be transferred and for which no successor has been found yet.
    open: BTreeSet<ShardId>,
}

impl LeadershipTransfer {
    /// Records that a write to the disk has completed.
    pub(crate) const fn wrote(&mut self, now_ms: u64) {
        self.written_ms = now_ms;
    }

    /// Whether a shard that is still led here has a successor.
    pub(crate) fn is_under_way<S: ShardStore>(&self, shards: &BTreeMap<ShardId, Shard<S>>) -> bool {
        let waits = |(id, shard): (&ShardId, &Shard<S>)| {
            let replica = &shard.state.replica;
            let leads =
                replica.is_leader() && !replica.is_sole_voter() && shard.state.stopped.is_none();
            // A shard in `open` has no reachable successor.
            leads && !self.open.contains(id)
        };
        shards.iter().any(waits)
    }

    /// Returns a few shards at a time to their preferred leaders, because each transfer briefly delays
    /// the shard's sessions.
    pub(crate) fn on_time<S: ShardStore>(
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
        if self.update_eligibility(shards, shared, dirty) {
            let at_once = shards.len().div_ceil(GIVE_BACK_PART);
            let shards = shards.iter_mut();
            let given =
                shards.filter_map(|(id, shard)| shard.transfer_to_preferred(now_ms).then_some(*id));
            dirty.extend(given.take(at_once));
        }
    }

    /// Decides whether this node declines to lead, and if so starts transfers, also for shards in which
    /// it was elected since the last check. Returns false if it declines.
    pub(crate) fn update_eligibility<S: ShardStore>(
        &mut self,
        shards: &mut BTreeMap<ShardId, Shard<S>>,
        shared: &Shared,
        dirty: &mut BTreeSet<ShardId>,
    ) -> bool {
        let now_ms = shared.now.mono_ms;
        let waits = |shard: &Shard<S>| shard.state.replica.waits_for_disk();
        if !shards.values().any(waits) {
            self.written_ms = now_ms;
        }
        let hangs = now_ms >= self.written_ms + HANGS_MS;
        self.full_since_ms = shared
            .is_memory_full
            .then(|| self.full_since_ms.unwrap_or(now_ms));
        let stays_full = self.full_since_ms.is_some_and(|it| now_ms >= it + FULL_MS);
        let declines = stays_full
            || shared.finishing
            || shared.disk_full
            || shared.declines_leadership
            || hangs;
        // Earlier attempts are void: the node may be fit to lead again.
        self.open.clear();
        for (id, shard) in shards.iter_mut() {
            // A replica that waits for its flushes applies nothing, and so could serve nothing.
            let declines = declines || shard.state.flushes.is_blocked();
            shard.state.replica.decline(declines);
            self.open.extend(declines.then_some(*id));
        }
        self.retry_transfers(shards, shared, dirty);
        !declines
    }

    /// Retries the transfers that had no successor.
    pub(crate) fn retry_transfers<S: ShardStore>(
        &mut self,
        shards: &mut BTreeMap<ShardId, Shard<S>>,
        shared: &Shared,
        dirty: &mut BTreeSet<ShardId>,
    ) {
        self.open.retain(|id| {
            let Some(shard) = shards.get_mut(id).filter(|it| it.state.stopped.is_none()) else {
                return false;
            };
            dirty.insert(*id);
            !shard.state.replica.transfer_leadership(shared.finishing)
        });
    }
}
