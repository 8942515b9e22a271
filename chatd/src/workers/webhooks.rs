//! Delivers webhooks and push notifications from the queues of the shards that this node leads.
//!
//! One task runs each pair of shard and queue. HTTP happens only in those tasks, so a slow or dead
//! endpoint never holds a shard thread. `chatd_core::features::queues::lane` paces them, and the shard's state
//! machine decides on retries and dead letters.

mod attempt;
pub(crate) mod client;
mod delivery;
pub(crate) mod hook;
pub(crate) mod native;
mod notifier;
mod on_demand;
mod order;
pub(crate) mod payload;
mod pushed;
pub(crate) mod signature;
pub(crate) mod subscriptions;
mod throttle;
pub(crate) mod web_push;
mod window;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use arc_swap::ArcSwap;
use chat_proto::{error::Refusal, ids::ShardId};
use chatd_core::base::level::Feature;
use chatd_core::rpc::service::{Call, Query, Reply};
use chatd_core::schema::command::queues::Purge;
use chatd_core::schema::rows::queue::{PUSH_QUEUE, QueueState};
use chatd_core::schema::settings::subscription::EventKind;
use futures_util::future::join_all;
use tokio::{task::JoinHandle, time::sleep};

use self::attempt::Target;
use self::delivery::Delivery;
use crate::object_storage::ownership::Ownership;
use crate::shards::caller::Caller;

pub(crate) use attempt::Webhooks;
pub(crate) use notifier::Notifier;

/// How often the endpoints and the leaders are looked up.
const REFRESH: Duration = Duration::from_millis(500);
/// How often the queues are measured, and those of deleted endpoints are purged.
const SURVEY: Duration = Duration::from_secs(5);
/// The most shards surveyed at once. Each read can touch every segment, so hundreds at once would stall a shard thread.
const SURVEYED_AT_ONCE: usize = 32;
const ERROR_PAUSE: Duration = Duration::from_secs(1);
/// The pause between two steps of claiming the push tokens of a shard.
const CLAIM_PAUSE: Duration = Duration::from_millis(50);

/// The webhook and push delivery of one node.
pub(crate) struct Dispatcher {
    caller: Caller,
    webhooks: Webhooks,
    notifier: Notifier,
    order: order::Order,
    hooks: Arc<hook::Hooks>,
    ownership: Arc<Ownership>,
    /// The endpoints that this cluster may call by id, as last read from shard 0.
    targets: ArcSwap<BTreeMap<u64, Arc<Target>>>,
}

impl Dispatcher {
    pub(crate) fn new(
        caller: Caller,
        webhooks: Webhooks,
        notifier: Notifier,
        hooks: Arc<hook::Hooks>,
        ownership: Arc<Ownership>,
    ) -> Arc<Self> {
        let targets = ArcSwap::default();
        Arc::new(Self {
            caller,
            webhooks,
            notifier,
            order: order::Order::default(),
            hooks,
            ownership,
            targets,
        })
    }

    /// Keeps a lane running for each queue of each shard that is led here.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut lanes: BTreeMap<(ShardId, u64), JoinHandle<()>> = BTreeMap::new();
        loop {
            sleep(REFRESH).await;
            lanes.retain(|_, lane| !lane.is_finished());
            if !self.ownership.may_deliver() {
                lanes.values().for_each(JoinHandle::abort);
                continue;
            }
            let Ok(standing) = self.ownership.standing(&self.caller).await else {
                continue;
            };
            let targets = self.targets.load_full();
            let fixed = targets.values().filter(|it| !it.endpoint.is_in_policy());
            let fixed = Vec::from_iter(fixed.map(|it| it.endpoint.id));
            for shard in self.led_shards() {
                let push = || tokio::spawn(Arc::clone(&self).notify(shard));
                // The devices in a restored copy belong to its source.
                if !standing.provenance.role().acts_as_copy() {
                    lanes.entry((shard, PUSH_QUEUE)).or_insert_with(push);
                }
                if fixed.len() < targets.len() {
                    let starter = || tokio::spawn(on_demand::run(Arc::clone(&self), shard));
                    // No queue has the id 0.
                    lanes.entry((shard, 0)).or_insert_with(starter);
                }
                for queue in fixed.iter().copied() {
                    let lane = || tokio::spawn(Delivery::run(Arc::clone(&self), shard, queue));
                    lanes.entry((shard, queue)).or_insert_with(lane);
                }
            }
        }
    }

    /// Follows the endpoints. While shard 0 has no leader, the last known ones stay in use.
    pub(crate) async fn follow_endpoints(self: Arc<Self>) {
        let (mut revision, mut provenance) = (None, None);
        loop {
            sleep(REFRESH).await;
            let Ok(standing) = self.ownership.standing(&self.caller).await else {
                continue;
            };
            let known = revision.filter(|_| provenance.as_ref() == Some(&standing.provenance));
            if let Ok(Some((newer, mut endpoints))) = subscriptions::all(&self.caller, known).await
            {
                self.hooks.follow(&endpoints, &standing);
                endpoints.retain(|it| standing.may_call(it));
                let known = self.targets.load_full();
                let targets = endpoints
                    .into_iter()
                    .map(|it| (it.id, self.webhooks.target(known.get(&it.id), it)));
                self.targets.store(Arc::new(targets.collect()));
                (revision, provenance) = (newer, Some(standing.provenance.clone()));
            }
        }
    }

    /// Repeats the survey. It can wait long for shards without a leader, so it has a task of its own.
    pub(crate) async fn survey_queues(self: Arc<Self>) {
        loop {
            sleep(SURVEY).await;
            self.survey().await;
        }
    }

    /// Tells the diagnosis if no webhook takes the devices of an app that this node does not notify itself.
    fn check_push_webhook(&self, app: &str) {
        let targets = self.targets.load();
        let mut endpoints = targets.values().map(|it| &it.endpoint);
        if !endpoints.any(|it| it.app == app && it.events & EventKind::PushNeeded.bit() != 0) {
            let error = "a device's provider has neither credentials nor a webhook";
            self.webhooks.record_push_needed(app, Some(error.into()));
        }
    }

    /// Whether no other node is known to lead the shard.
    fn leads(&self, shard: ShardId) -> bool {
        self.caller.shards.peers().leader_elsewhere(shard).is_none()
    }

    fn led_shards(&self) -> Vec<ShardId> {
        let shards = self.caller.shards.walk_order();
        shards
            .filter(|shard| {
                self.caller.check_feature(Feature::Webhooks).is_ok() && self.leads(*shard)
            })
            .collect()
    }

    /// Runs the push queue, and meanwhile gives the tokens of older subscriptions their owners.
    async fn notify(self: Arc<Self>, shard: ShardId) {
        let claims = async {
            loop {
                match self.claim_tokens(shard).await {
                    Ok(true) => return std::future::pending().await,
                    Ok(false) => sleep(CLAIM_PAUSE).await,
                    Err(_) => sleep(ERROR_PAUSE).await,
                }
            }
        };
        tokio::select! {
            () = claims => {}
            () = Delivery::run(Arc::clone(&self), shard, PUSH_QUEUE) => {}
        }
    }

    /// Claims some tokens that were stored before finalization. Returns true if none is left.
    async fn claim_tokens(&self, shard: ShardId) -> Result<bool, Refusal> {
        self.caller.check_feature(Feature::Privacy)?;
        let caller = self.caller.pinned();
        let next = Call::Read(Query::UnclaimedTokens);
        let Reply::UnclaimedTokens(Some(page)) = caller.call(shard, next).await? else {
            return Ok(true);
        };
        // A full disk refuses the write for a long time, and the read is expensive.
        while !caller.is_outdated()
            && caller
                .call(shard, Call::ClaimTokens(page.clone()))
                .await
                .is_err()
        {
            sleep(ERROR_PAUSE).await;
        }
        Ok(false)
    }

    /// Publishes the sizes of the queues that are led here, and purges those of deleted endpoints.
    async fn survey(&self) {
        let mut states: Vec<QueueState> = Vec::new();
        for shards in self.led_shards().chunks(SURVEYED_AT_ONCE) {
            let reads = shards.iter().map(|shard| self.survey_shard(*shard));
            states.extend(join_all(Vec::from_iter(reads)).await.concat());
        }
        let sum = |of: fn(&QueueState) -> u64| states.iter().map(of).sum::<u64>().cast_signed();
        let metrics = &self.webhooks.metrics.apps;
        metrics.pending.set(sum(QueueState::pending));
        metrics.dead_letters.set(sum(|state| state.dead));
        metrics.dropped.set(sum(|state| state.dropped));
    }

    async fn survey_shard(&self, shard: ShardId) -> Vec<QueueState> {
        /// The most purge commands for one queue in one survey.
        const PURGES: usize = 40;
        let Ok(Reply::Queues { queues, .. }) =
            self.caller.call(shard, Call::Peek(Query::Queues)).await
        else {
            return Vec::new();
        };
        let mut states = Vec::new();
        for status in queues {
            if !status.is_orphaned {
                states.extend((status.queue != PUSH_QUEUE).then_some(status.state));
                continue;
            }
            for _ in 0..PURGES {
                let purged = self
                    .caller
                    .call(
                        shard,
                        Call::Purge(Purge {
                            queue: status.queue,
                        }),
                    )
                    .await;
                if !matches!(purged, Ok(Reply::Count(1..))) {
                    break;
                }
            }
        }
        states
    }
}
