//! Reports what the replicas on this node store.

use chat_proto::ids::ShardId;
use chatd_core::compaction::Layout;

use super::{Shards, shared::ToThread};

impl Shards {
    /// The layout of every readable replica on this node, or `None` if a shard thread does not
    /// answer in time. It waits for those threads, so call it off the event loop.
    #[must_use]
    pub fn storage(&self) -> Option<Vec<(ShardId, Layout)>> {
        let ask = |thread| self.shared.ask(thread, ToThread::Storage);
        let answers: Option<Vec<_>> = (0..self.threads()).map(ask).collect();
        Some(answers?.into_iter().flatten().collect())
    }

    /// Updates the storage gauges. It waits as [`Shards::storage`] does.
    pub(crate) fn measure_storage(&self) {
        if let Some(layouts) = self.storage() {
            let layouts = layouts.iter().map(|(_, layout)| layout);
            self.shared
                .metrics
                .storage
                .measure(layouts, self.compaction);
        }
    }
}
