//! Runs one queue of one shard: it reads the events that are due, attempts each in a task of its own, and
//! commits the outcomes. An attempt that is slow gets a lease, so that it holds up no other event. One
//! conversation gets at most half of the requests in flight that the others leave.

use std::ops::ControlFlow;
use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use chat_proto::{error::Refusal, ids::ShardId};
use chatd_core::features::queues::lane::Lane;
use chatd_core::rpc::service::queues::Batch;
use chatd_core::rpc::service::{Call, Reply};
use chatd_core::schema::command::queues::Outcome;
use chatd_core::schema::rows::queue::{MAX_BATCH, PUSH_QUEUE};
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use tokio::time::{sleep, timeout};

use super::attempt::Target;
use super::{Dispatcher, ERROR_PAUSE, REFRESH};
use crate::base::clock;
use crate::shards::caller::{Caller, unexpected};

/// An idle lane reads its queue this often, in case its wake-up was lost.
const IDLE: Duration = Duration::from_secs(5);
/// How long a batch waits for its attempts before it leases those that are still in flight.
const BATCH_TIMEOUT: Duration = Duration::from_millis(100);
/// The queues of policies settle their small batches at the same moments, so that many share one log entry and sync.
const SETTLE_PERIOD_MS: u64 = 50;
const FEW_EVENTS: usize = 8;
/// For how long a notification is retried.
const PUSH_RETRY_MS: u64 = 3_600_000;

/// Counts the attempts in flight by conversation. Each of them holds a token.
#[derive(Default)]
struct InFlight(HashMap<u64, Arc<()>>);

impl InFlight {
    fn token(&mut self, conversation: u64) -> Arc<()> {
        Arc::clone(self.0.entry(conversation).or_default())
    }

    fn counts(&mut self) -> HashMap<u64, usize> {
        self.0.retain(|_, it| Arc::strong_count(it) > 1);
        let counts = self
            .0
            .iter()
            .map(|(id, it)| (*id, Arc::strong_count(it) - 1));
        counts.collect()
    }
}

/// The delivery of one queue of one shard.
pub(super) struct Delivery {
    dispatcher: Arc<Dispatcher>,
    /// The caller is pinned, because a doubling divides the queue. Unsettled events are then delivered again.
    caller: Caller,
    shard: ShardId,
    queue: u64,
    lane: Mutex<Lane>,
}

impl Delivery {
    /// Delivers a queue until the shard moves or splits, or the endpoint is deleted. That of a policy also ends when it is empty.
    pub(super) async fn run(dispatcher: Arc<Dispatcher>, shard: ShardId, queue: u64) {
        let this = Arc::new(Self {
            caller: dispatcher.caller.pinned(),
            dispatcher,
            shard,
            queue,
            lane: Mutex::new(Lane::new(queue)),
        });
        let mut in_flight = InFlight::default();
        while this.dispatcher.leads(shard) && !this.caller.is_outdated() {
            let pause = Duration::from_millis(this.lane().pause_ms(clock::mono_ms()));
            if !pause.is_zero() {
                // A slow attempt that succeeds ends the pause early.
                sleep(pause.min(REFRESH)).await;
                continue;
            }
            let target = this.dispatcher.targets.load().get(&queue).cloned();
            if target.is_none() && queue != PUSH_QUEUE {
                return;
            }
            match Arc::clone(&this).round(target, &mut in_flight).await {
                Ok(ControlFlow::Break(())) => return,
                Err(refusal) if !this.caller.is_outdated() => {
                    tracing::debug!(%shard, %refusal, "a webhook queue cannot be read or settled");
                    sleep(ERROR_PAUSE).await;
                }
                _ => {}
            }
        }
    }

    /// Waits until a queue that has nothing due may have something.
    async fn wait(&self, target: Option<&Target>, batch: &Batch) -> ControlFlow<()> {
        if batch.wait_ms.is_none() && target.is_some_and(|it| it.endpoint.is_in_policy()) {
            return ControlFlow::Break(());
        }
        let patience = batch.wait_ms.map_or(IDLE, Duration::from_millis).min(IDLE);
        let (queue, version) = (self.queue, batch.version);
        self.caller
            .wait(self.shard, Call::Watch { queue, version }, patience)
            .await;
        ControlFlow::Continue(())
    }

    fn lane(&self) -> MutexGuard<'_, Lane> {
        self.lane.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts one batch. The push queue has no `target`.
    async fn round(
        self: Arc<Self>,
        target: Option<Arc<Target>>,
        in_flight: &mut InFlight,
    ) -> Result<ControlFlow<()>, Refusal> {
        let caller = &self.caller;
        let shard = self.shard;
        // An event is read only when it can be sent at once, so that it shows nothing that was revoked
        // or deleted while it waited.
        let mut permit = None;
        let mut free = u32::MAX;
        if let Some(Target { requests, .. }) = target.as_deref() {
            permit = Some(Arc::clone(requests).slot().await);
            free = u32::try_from(requests.free_slots() + 1).unwrap_or(free);
        }
        let due = self.lane().due_at_most(clock::mono_ms(), free);
        let Reply::Batch(batch) = caller.call(shard, due).await? else {
            return Err(unexpected());
        };
        if batch.items.is_empty() {
            drop(permit);
            return Ok(self.wait(target.as_deref(), &batch).await);
        }
        let mut outcomes = Vec::new();
        let mut attempts = FuturesUnordered::new();
        // What is in flight since an earlier round is slow.
        let slow = in_flight.counts();
        let mut started = HashMap::new();
        for (at, item) in batch.items.into_iter().enumerate() {
            let conversation = item.conversation();
            let slow = slow.get(&conversation).copied().unwrap_or(0);
            let share = slow.saturating_add(free as usize).div_ceil(2);
            if slow >= share && batch.accepts_leases {
                outcomes.push(item.deferral());
                continue;
            }
            let started: &mut usize = started.entry(conversation).or_default();
            // The next round shows whether the attempts of this one are slow.
            if *started > 0 && slow + *started >= share {
                break;
            }
            *started += 1;
            let token = in_flight.token(conversation);
            let another = || target.as_ref()?.requests.try_slot();
            let permit = permit.take().or_else(another);
            if permit.is_none() && target.is_some() {
                break;
            }
            outcomes.push(self.dispatcher.notifier.without_own(&item, item.lease()));
            let dispatcher = Arc::clone(&self.dispatcher);
            let target = target.clone();
            // Tasks start in any order, so a notification takes its place here.
            let places = dispatcher.order.enter(&item);
            attempts.push(tokio::spawn(async move {
                let caller = &dispatcher.caller;
                let (mut outcome, may_be_down) = match target {
                    Some(target) => dispatcher.webhooks.attempt(&target, shard, &item).await,
                    None => (
                        dispatcher.notifier.attempt(caller, &item, places).await,
                        false,
                    ),
                };
                drop((permit, token));
                if !outcome.native.is_empty() && !item.app.is_empty() {
                    dispatcher.check_push_webhook(&item.app);
                }
                if !batch.accepts_leases {
                    outcome.strip_for_level_3();
                    if !outcome.native.is_empty() {
                        outcome.preview = item.event.preview;
                    }
                }
                (at, outcome, may_be_down.then_some(conversation))
            }));
        }
        drop(permit);
        let mut suspects = Vec::new();
        let finished = async {
            while let Some(Ok((at, outcome, suspect))) = attempts.next().await {
                suspects.extend(suspect);
                outcomes[at] = outcome;
            }
        };
        if batch.accepts_leases {
            timeout(BATCH_TIMEOUT, finished).await.unwrap_or_default();
        } else {
            finished.await;
        }
        let is_in_policy = target.as_ref().is_some_and(|it| it.endpoint.is_in_policy());
        if is_in_policy && !batch.more && outcomes.len() < FEW_EVENTS {
            let wait_ms = SETTLE_PERIOD_MS - clock::mono_ms() % SETTLE_PERIOD_MS;
            sleep(Duration::from_millis(wait_ms)).await;
        }
        let settled = self.settle(target.as_deref(), outcomes, &suspects).await;
        if !attempts.is_empty() {
            tokio::spawn(async move {
                let mut chunks = attempts.ready_chunks(MAX_BATCH);
                while let Some(chunk) = chunks.next().await {
                    let suspects = Vec::from_iter(chunk.iter().flatten().filter_map(|it| it.2));
                    let outcomes = chunk.into_iter().flatten().map(|it| it.1).collect();
                    // After an error these events are attempted again when their leases end.
                    drop(self.settle(target.as_deref(), outcomes, &suspects).await);
                }
            });
        }
        settled.map(ControlFlow::Continue)
    }

    async fn settle(
        &self,
        target: Option<&Target>,
        outcomes: Vec<Outcome>,
        suspects: &[u64],
    ) -> Result<(), Refusal> {
        let retry_ms = target.map_or(PUSH_RETRY_MS, |target| target.endpoint.retry_ms);
        let settle = self
            .lane()
            .settle(clock::mono_ms(), outcomes, suspects, retry_ms);
        let reply = self.caller.call(self.shard, settle).await?;
        if let (Reply::Count(count @ 1..), Some(Target { endpoint, .. })) = (reply, target) {
            let app = &endpoint.app;
            let webhook = &endpoint.name;
            tracing::warn!(app, webhook, count, "webhook events became dead letters");
        }
        Ok(())
    }
}
