//! Gives the node access to a host's shards: their status, their stores and the counters.

use std::sync::Arc;

use chat_proto::ids::ShardId;

use super::Host;
use crate::replication::store::ShardStore;
use crate::runtime::interface::{Counters, HostSettings, ShardStatus};
use crate::runtime::panic_context::PanicContext;

impl<S: ShardStore> Host<S> {
    /// The settings that the host was created with.
    #[must_use]
    pub const fn settings(&self) -> &HostSettings {
        &self.shared.settings
    }

    /// Whether a shard runs here and has no known leader.
    #[must_use]
    pub fn has_no_leader(&self, shard: ShardId) -> bool {
        let shard = self.shards.get(&shard);
        shard.is_some_and(|it| it.state.stopped.is_none() && it.led_by().is_none())
    }

    /// Whether this host still leads a shard that another node is expected to take over.
    #[must_use]
    pub fn is_transferring_leadership(&self) -> bool {
        self.leadership_transfer.is_under_way(&self.shards)
    }

    /// The highest log index that all members of a shard have, so that no replica will ask for it again.
    #[must_use]
    pub fn min_matched_index(&self, shard: ShardId) -> u64 {
        let shard = self.shards.get(&shard);
        shard.map_or(0, |shard| shard.state.replica.min_matched_index())
    }

    /// A shard's log and state.
    #[must_use]
    pub fn store(&self, shard: ShardId) -> Option<&S> {
        self.shards
            .get(&shard)
            .map(|shard| shard.state.replica.store())
    }

    /// A shard's log and state.
    pub fn store_mut(&mut self, shard: ShardId) -> Option<&mut S> {
        self.shards
            .get_mut(&shard)
            .map(|shard| shard.state.replica.store_mut())
    }

    /// The shard and log index that this host is working on, for the crash report.
    #[must_use]
    pub fn panic_context(&self) -> Arc<PanicContext> {
        Arc::clone(&self.shared.panic_context)
    }

    /// The counters of what the host has done since it was created.
    #[must_use]
    pub const fn counters(&self) -> &Counters {
        &self.shared.counters
    }

    /// The status of each shard, as of the last step or poll.
    #[must_use]
    pub fn status(&self) -> Vec<ShardStatus> {
        self.shards
            .values()
            .map(|shard| shard.status(self.shared.now))
            .collect()
    }

    /// As [`Self::status`], but reads no rows and no segment list: `segment_bytes` and `ids_ahead_ms` are 0.
    pub fn brief_status(&self) -> impl Iterator<Item = ShardStatus> {
        let shards = self.shards.values();
        shards.map(|shard| shard.brief_status(self.shared.now))
    }
}
