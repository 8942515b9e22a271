//! The generation bump after `chatctl inspect --accept-loss`. A new generation makes devices that remember
//! lost events receive GAP. A new incarnation of the truncated shard keeps its outboxes from reusing
//! numbers.
//!
//! The shard logs both before it serves. The record of the loss is deleted once everything is committed, so
//! an interrupted start repeats the work. When all nodes of a cluster are restored together, each has such
//! a record, and the first leader does the work for all.

use std::{collections::BTreeSet, io, sync::Arc};

use chat_proto::ids::{ShardId, mix64};
use chatd_core::base::time::Now;
use chatd_core::replication::placement::map::SYSTEM;
use chatd_core::runtime::Host;
use chatd_core::schema::rows::settings::current;
use chatd_core::shard::settings::incarnation;
use logstore::{loss, storage::Storage};

use crate::store::RaftStore;

/// The accepted data losses of a data directory that have not been announced yet.
pub struct Losses {
    storage: Arc<dyn Storage>,
    shards: Vec<u16>,
    generation: u32,
    seed: u64,
    /// Shards that have not committed their part.
    open: BTreeSet<ShardId>,
}

/// One shard's part of a generation bump.
pub(crate) struct GenerationBump {
    shard: ShardId,
    generation: u32,
    /// The new incarnation, if the shard's log was truncated.
    incarnation: Option<u64>,
    proposed: bool,
    /// Generations of before this start.
    known: BTreeSet<u32>,
}

impl Losses {
    /// Of these shards. `seed` is random, drawn anew at every start.
    #[must_use]
    pub fn new(storage: Arc<dyn Storage>, shards: Vec<u16>, seed: u64) -> Self {
        let low = mix64(seed) & u64::from(u32::MAX);
        Self {
            storage,
            shards,
            generation: u32::try_from(low).unwrap_or(1).max(1),
            seed,
            open: BTreeSet::new(),
        }
    }

    /// The part of a shard, if it has one. All are asked for before any worker runs. `known` has the
    /// generations that its data name.
    pub(crate) fn part(
        &mut self,
        shard: ShardId,
        known: impl FnOnce() -> BTreeSet<u32>,
    ) -> Option<GenerationBump> {
        let is_cut = self.shards.contains(&shard.0);
        if self.shards.is_empty() || !(is_cut || shard == SYSTEM) {
            return None;
        }
        self.open.insert(shard);
        let incarnation = mix64(self.seed ^ u64::from(shard.0 + 1)).max(1);
        Some(GenerationBump {
            shard,
            generation: self.generation,
            incarnation: is_cut.then_some(incarnation),
            proposed: false,
            known: known(),
        })
    }

    /// Whether a shard has not committed its part.
    #[must_use]
    pub fn are_untold(&self) -> bool {
        !self.open.is_empty()
    }

    /// Records that a shard has committed its part. After the last one, the records of the losses are
    /// deleted, and the result of each deletion is returned.
    pub fn renewed(&mut self, shard: ShardId) -> Vec<(u16, io::Result<()>)> {
        if !self.open.remove(&shard) || !self.open.is_empty() {
            return Vec::new();
        }
        let settle = |shard: &u16| (*shard, loss::settle(&*self.storage, *shard));
        self.shards.iter().map(settle).collect()
    }
}

impl GenerationBump {
    pub(crate) const fn shard(&self) -> ShardId {
        self.shard
    }

    /// Advances the generation bump. Returns the shard once its part is complete.
    pub(crate) fn advance(&mut self, now: Now, host: &mut Host<RaftStore>) -> Option<ShardId> {
        let settings = host
            .store(self.shard)
            .and_then(|store| current(store).ok()?);
        let generation = settings.map_or(0, |settings| settings.generation);
        let is_known = self.known.is_empty() || self.known.contains(&generation);
        if generation != 0 && generation != self.generation && !is_known {
            // Another node has already announced the loss.
            return Some(self.shard);
        }
        if !self.proposed {
            self.proposed = host.renew(now, self.shard, self.generation, self.incarnation);
            return None;
        }
        let store = host.store(self.shard)?;
        let told = current(store).is_ok_and(|settings| {
            settings.is_some_and(|settings| settings.generation == self.generation)
        });
        let begun = self
            .incarnation
            .is_none_or(|wanted| incarnation(store).is_ok_and(|is| is == wanted));
        (told && begun).then_some(self.shard)
    }
}

#[cfg(test)]
mod tests {
    use logstore::storage::simulated::SimulatedDisk;

    use super::*;

    /// If the record were deleted after the first shard, a crash would keep the other from announcing the
    /// loss.
    #[test]
    fn a_loss_stays_noted_until_all_shards_have_done_their_part() {
        let mut losses = Losses::new(Arc::new(SimulatedDisk::new()), vec![2], 5);
        let mut has_part = |shard| losses.part(shard, BTreeSet::new).is_some();
        assert!(has_part(SYSTEM) && has_part(ShardId(2)));
        assert_eq!(losses.renewed(SYSTEM).len(), 0);
        assert_eq!(losses.renewed(ShardId(2)).len(), 1);
    }
}
