//! Wakes the dispatcher of a queue when the queue has new work.

use std::collections::BTreeMap;

use super::read;
use crate::replication::store::ShardStore;
use crate::rpc::service::Reply;
use crate::rpc::session::Origin;
use crate::shard::leader::LeaderContext;
use crate::shard::leader::outbound::Outbound;

/// By queue, the dispatcher that waits for work, and the version that it has seen.
#[derive(Debug, Default)]
pub(crate) struct Watchers(BTreeMap<u64, (Origin, u64)>);

impl Watchers {
    /// Answers a dispatcher once the queue's version differs from `version`.
    pub(crate) fn watch<S: ShardStore>(
        &mut self,
        cx: &mut LeaderContext<'_, S>,
        origin: Origin,
        queue: u64,
        version: u64,
    ) {
        match read::state(cx.store, queue) {
            Ok(state) if state.version == version => {
                if self.0.len() > cx.webhooks + 1 {
                    // Some belong to deleted endpoints. The others watch again after their timeout.
                    self.0.clear();
                }
                self.0.insert(queue, (origin, version));
            }
            // The read that follows reports an unreadable row.
            _ => cx.out.reply(origin, Reply::Done),
        }
    }

    /// Wakes the dispatcher of a queue that has reached this version.
    pub(crate) fn queued(&mut self, out: &mut Outbound, queue: u64, version: u64) {
        if let Some(&(origin, seen)) = self.0.get(&queue)
            && seen != version
        {
            self.0.remove(&queue);
            out.reply(origin, Reply::Done);
        }
    }
}
