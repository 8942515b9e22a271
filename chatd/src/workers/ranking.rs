//! Trains the ranking models on the sends of the shards that this node leads.
//!
//! Every second the trainer reads the models from shard 0, gives them to its leaders, collects their
//! samples, and stores what it has learned by compare-and-swap. The trainers of all nodes thus apply their
//! samples one after another to the same model.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use chat_proto::{
    error::{Code, Refusal},
    ids::ShardId,
};
use chatd_core::features::ranking::model::{into_change, learn, policy};
use chatd_core::replication::placement::map::SYSTEM;
use chatd_core::rpc::service::ranking::{Policy, Sample};
use chatd_core::rpc::service::{Call, Query, Reply};
use chatd_core::schema::command::ranking::{RankingChange, RankingMode, RankingModel};
use futures_util::future::join_all;
use tokio::time::sleep;

use crate::base::clock;
use crate::shards::caller::{Caller, unexpected};
use crate::telemetry::metrics::Metrics;

const INTERVAL: Duration = Duration::from_secs(1);
/// The most calls to one shard in a round. They empty a leader's full queue.
const CALLS_PER_ROUND: usize = 32;
/// The most samples of one app in a round, which bounds the time that training holds a Tokio worker.
const SAMPLES_PER_ROUND: usize = 1_024;
/// How often a change is tried while other nodes change the same model.
const ATTEMPTS: u64 = 8;

/// The ranking work of one node.
pub(crate) struct Trainer {
    caller: Caller,
    metrics: Arc<Metrics>,
    /// The models as last read. They stay in use while shard 0 has no leader.
    models: Vec<RankingModel>,
    /// The shards that may have policies from this node, and so must be told when the last one is off.
    told: BTreeSet<ShardId>,
}

impl Trainer {
    pub(crate) const fn new(caller: Caller, metrics: Arc<Metrics>) -> Self {
        Self {
            caller,
            metrics,
            models: Vec::new(),
            told: BTreeSet::new(),
        }
    }

    pub(crate) async fn run(mut self) {
        loop {
            sleep(INTERVAL).await;
            if let Ok(models) = call(&self.caller, Call::Peek(Query::Models)).await {
                self.metrics.ranking.show(&self.models, &models);
                self.models = models;
            }
            let mut samples = self.collect().await;
            let rounds = self.models.iter().filter_map(|model| {
                let samples = samples.remove(&model.app)?;
                Some(self.train(model, samples))
            });
            join_all(rounds.collect::<Vec<_>>()).await;
        }
    }

    /// Gives the leaders their policies, and returns their samples by app.
    async fn collect(&mut self) -> BTreeMap<String, Vec<Sample>> {
        let models = self.models.iter();
        let policies: Vec<_> = models.filter_map(policy).collect();
        let shards: Vec<_> = if policies.is_empty() {
            self.told.iter().copied().collect()
        } else {
            let all = self.caller.shards.walk_order();
            let peers = self.caller.shards.peers();
            all.filter(|it| peers.leader_elsewhere(*it).is_none())
                .collect()
        };
        self.told.extend(&shards);
        let drains = shards.iter().map(|shard| self.drain(*shard, &policies));
        let drained = join_all(drains.collect::<Vec<_>>()).await;
        let mut by_app: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (shard, samples) in shards.iter().zip(drained) {
            if policies.is_empty() && samples.is_some() {
                self.told.remove(shard);
            }
            for sample in samples.into_iter().flatten() {
                by_app.entry(sample.app.clone()).or_default().push(sample);
            }
        }
        by_app
    }

    /// A leader's samples, or `None` if it did not answer.
    async fn drain(&self, shard: ShardId, policies: &[Policy]) -> Option<Vec<Sample>> {
        let mut all: Option<Vec<_>> = None;
        for _ in 0..CALLS_PER_ROUND {
            let reply = self.caller.call(shard, Call::Sample(policies.to_vec()));
            // A shard without a leader must not hold up the others.
            let Ok(Ok(Reply::Samples {
                samples,
                waiting,
                dropped,
            })) = tokio::time::timeout(2 * INTERVAL, reply).await
            else {
                break;
            };
            self.metrics.ranking.dropped.inc_by(dropped);
            all.get_or_insert_default().extend(samples);
            if waiting == 0 {
                break;
            }
        }
        all
    }

    async fn train(&self, model: &RankingModel, mut samples: Vec<Sample>) {
        let dropped = &self.metrics.ranking.dropped;
        dropped.inc_by(samples.len().saturating_sub(SAMPLES_PER_ROUND) as u64);
        samples.truncate(SAMPLES_PER_ROUND);
        let learn = |model: Option<RankingModel>| {
            let mut model = model.filter(|it| it.mode() != RankingMode::Off)?;
            samples.iter().for_each(|sample| learn(&mut model, sample));
            Some(model)
        };
        if let Err(refusal) = update(&self.caller, Some(model.clone()), learn).await {
            dropped.inc_by(samples.len() as u64);
            tracing::debug!(app = model.app, %refusal, "a ranking model cannot be stored");
        }
    }
}

async fn call(caller: &Caller, call: Call) -> Result<Vec<RankingModel>, Refusal> {
    match caller.call(SYSTEM, call).await? {
        Reply::Models(models) => Ok(models),
        _ => Err(unexpected()),
    }
}

/// Reads the models of all apps, linearizably.
pub(crate) async fn models(caller: &Caller) -> Result<Vec<RankingModel>, Refusal> {
    call(caller, Call::Read(Query::Models)).await
}

/// Stores what `change` makes of an app's model, starting from the `known` one. If another node was
/// first, it applies `change` to that node's result. Returns `None` if `change` does.
pub(crate) async fn update(
    caller: &Caller,
    mut known: Option<RankingModel>,
    change: impl Fn(Option<RankingModel>) -> Option<RankingModel>,
) -> Result<Option<RankingModel>, Refusal> {
    let id = rand::random();
    for attempt in 0..ATTEMPTS {
        let Some(model) = change(known) else {
            return Ok(None);
        };
        let change = into_change(model, id, clock::now().unix_ms);
        known = call(caller, Call::Ranking(change)).await?.pop();
        if known.as_ref().is_some_and(|it| it.changes.contains(&id)) {
            return Ok(known);
        }
        sleep(Duration::from_millis(rand::random_range(0..=5 * attempt))).await;
    }
    Err(contended())
}

/// Deletes a model, whatever trainers do to it meanwhile.
pub(crate) async fn delete(caller: &Caller, mut model: RankingModel) -> Result<(), Refusal> {
    for _ in 0..ATTEMPTS {
        let change = RankingChange {
            replaces: model.version,
            model,
            delete: true,
        };
        match call(caller, Call::Ranking(change)).await?.pop() {
            Some(newer) => model = newer,
            None => return Ok(()),
        }
    }
    Err(contended())
}

fn contended() -> Refusal {
    let busy = "other nodes kept changing the ranking model: try again";
    Refusal::new(Code::Overloaded, busy)
}
