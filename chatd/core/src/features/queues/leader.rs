//! Wakes the dispatcher of a queue when the queue has new work.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use super::read;
use crate::replication::store::ShardStore;
use crate::rpc::service::Reply;
use crate::rpc::session::Origin;
use crate::schema::rows::queue::MAX_CREDENTIALS;
use crate::shard::leader::LeaderContext;
use crate::shard::leader::outbound::Outbound;

/// The dispatchers that wait for work.
#[derive(Debug, Default)]
pub(crate) struct Watchers {
    /// By queue, its dispatcher and the version that it has seen.
    by_queue: BTreeMap<u64, (Origin, u64)>,
    /// The queues of policies that have got work, and the task that starts their dispatchers.
    started: BTreeSet<u64>,
    starter: Option<Origin>,
}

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
                if self.by_queue.len() > 2 * MAX_CREDENTIALS {
                    // Some belong to deleted endpoints. The others watch again after their timeout.
                    self.by_queue.clear();
                }
                self.by_queue.insert(queue, (origin, version));
            }
            // The read that follows reports an unreadable row.
            _ => cx.out.reply(origin, Reply::Done),
        }
    }

    /// Answers with the queues of policies that were idle, once one of them has work.
    pub(crate) fn watch_idle(&mut self, out: &mut Outbound, origin: Origin) {
        if self.started.is_empty() {
            self.starter = Some(origin);
        } else {
            let started = std::mem::take(&mut self.started);
            out.reply(origin, Reply::Started(Vec::from_iter(started)));
        }
    }

    /// Wakes the dispatcher of a queue that has reached this version.
    pub(crate) fn queued(&mut self, out: &mut Outbound, queue: u64, version: u64, starts: bool) {
        if starts {
            self.started.insert(queue);
            if let Some(starter) = self.starter.take() {
                self.watch_idle(out, starter);
            }
        }
        if let Some(&(origin, seen)) = self.by_queue.get(&queue)
            && seen != version
        {
            self.by_queue.remove(&queue);
            out.reply(origin, Reply::Done);
        }
    }
}
