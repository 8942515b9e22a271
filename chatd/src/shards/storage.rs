//! Reports what the replicas on this node store.

use chat_proto::ids::ShardId;
use chatd_core::replication::placement::map::SYSTEM;
use chatd_core::rpc::capacity::Footprint;
use chatd_core::runtime::compaction::Layout;
use crossbeam_channel::Sender;

use super::Shards;
use super::shared::ToThread;

/// The most layouts that a shard thread reads between its other work, because each takes a block of every segment.
const LAYOUTS_PER_REQUEST: usize = 32;

impl Shards {
    /// The layout of every readable replica on this node, or `None` if a shard thread does not
    /// answer in time. It waits for those threads, so call it off the event loop.
    #[must_use]
    pub fn storage(&self) -> Option<Vec<(ShardId, Layout)>> {
        self.ask_replicas(ToThread::Layouts)
    }

    /// Like `storage`, but returns the footprint of each replica.
    pub(crate) fn footprints(&self) -> Option<Vec<(ShardId, Footprint)>> {
        self.ask_replicas(ToThread::Footprints)
    }

    /// Repeats a question while its answer is `None`.
    fn ask_replicas<T, A: Into<Option<Vec<T>>>>(
        &self,
        question: impl Fn(Vec<ShardId>, Sender<A>) -> ToThread,
    ) -> Option<Vec<T>> {
        let map = self.map();
        let mut answers = Vec::new();
        for thread in 0..self.threads() {
            let shards = [SYSTEM].into_iter().chain(map.shards());
            let shards = Vec::from_iter(shards.filter(|it| self.shared.thread_of(*it) == thread));
            let mut pages = shards.chunks(LAYOUTS_PER_REQUEST).peekable();
            while let Some(page) = pages.peek() {
                let request = |answer| question(page.to_vec(), answer);
                if let Some(answer) = self.shared.ask(thread, request)?.into() {
                    answers.extend(answer);
                    pages.next();
                }
                // The thread would otherwise take the next request before it steps its shards.
                std::thread::sleep(std::time::Duration::from_millis(1));
            }
        }
        Some(answers)
    }

    /// Updates the storage gauges. It waits as [`Shards::storage`] does.
    pub(crate) fn measure_storage(&self) {
        let ask = |thread| self.shared.ask(thread, ToThread::StorageUse);
        if let Some(answers) = (0..self.threads()).map(ask).collect::<Option<Vec<_>>>() {
            self.shared.metrics.storage.measure(&answers.concat());
        }
    }
}
