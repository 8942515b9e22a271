//! Runs the queues of policies while they have events. A shard can have thousands, so an idle one has no task.

use std::collections::{BTreeMap, btree_map::Entry};
use std::{sync::Arc, time::Duration};

use chat_proto::ids::ShardId;
use chatd_core::rpc::service::{Call, Query, Reply};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::delivery::Delivery;
use super::{Dispatcher, REFRESH};

/// How often all queues are read, in case a wake-up was lost.
const SCAN: Duration = Duration::from_secs(10);

/// Starts lanes until the shard moves or splits.
pub(super) async fn run(dispatcher: Arc<Dispatcher>, shard: ShardId) {
    let caller = dispatcher.caller.pinned();
    let mut scan_at = Instant::now();
    let mut next = async || {
        if Instant::now() < scan_at {
            return match caller
                .wait(shard, Call::WatchIdle, scan_at - Instant::now())
                .await
            {
                Some(Reply::Started(queues)) => queues,
                _ => {
                    sleep(REFRESH.min(scan_at - Instant::now())).await;
                    Vec::new()
                }
            };
        }
        scan_at = Instant::now() + SCAN;
        let Ok(Reply::Queues { queues, .. }) = caller.call(shard, Call::Peek(Query::Queues)).await
        else {
            scan_at = Instant::now() + REFRESH;
            return Vec::new();
        };
        let busy = queues
            .iter()
            .filter(|it| it.state.is_in_policy && it.state.pending() > 0);
        busy.map(|it| it.queue).collect()
    };
    let mut lanes = Lanes {
        dispatcher: Arc::clone(&dispatcher),
        shard,
        tasks: JoinSet::new(),
        running: BTreeMap::new(),
    };
    while dispatcher.leads(shard) && !caller.is_outdated() {
        let mut started = std::pin::pin!(next());
        let started = loop {
            tokio::select! {
                queues = &mut started => break queues,
                Some(Ok(queue)) = lanes.tasks.join_next() => {
                    if lanes.running.remove(&queue) == Some(true) {
                        lanes.start(queue);
                    }
                }
            }
        };
        started.into_iter().for_each(|queue| lanes.start(queue));
    }
    // A successor must not start a second lane for a queue.
    lanes.tasks.shutdown().await;
}

struct Lanes {
    dispatcher: Arc<Dispatcher>,
    shard: ShardId,
    tasks: JoinSet<u64>,
    /// By queue, whether it has got work since its lane began. The lane may have missed that, and then runs again.
    running: BTreeMap<u64, bool>,
}

impl Lanes {
    fn start(&mut self, queue: u64) {
        match self.running.entry(queue) {
            Entry::Occupied(mut running) => *running.get_mut() = true,
            Entry::Vacant(idle) => {
                idle.insert(false);
                let (dispatcher, shard) = (Arc::clone(&self.dispatcher), self.shard);
                self.tasks.spawn(async move {
                    // A new endpoint can have an event before this node has read it.
                    if !dispatcher.targets.load().contains_key(&queue) {
                        sleep(2 * REFRESH).await;
                    }
                    Delivery::run(dispatcher, shard, queue).await;
                    queue
                });
            }
        }
    }
}
