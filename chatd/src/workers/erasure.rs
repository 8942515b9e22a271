//! Runs `chatd_core::features::erasure::procedure` against the real cluster. The node that leads shard 0
//! finishes erasures and drives the purge rounds.

use std::{sync::Arc, time::Duration};

use chat_proto::{
    error::Refusal,
    frame::Body,
    ids::{InboxKey, ShardId, UserId},
    limits::Limits,
};
use chatd_core::base::level::Feature;
use chatd_core::features::erasure;
use chatd_core::features::erasure::procedure::Cluster;
use chatd_core::replication::placement::map::SYSTEM;
use chatd_core::rpc::service::erasure::{Found, Query};
use chatd_core::rpc::service::{self, Call};
use chatd_core::runtime::dispatch::acting::Actor;
use chatd_core::schema::command::erasure::Erasure;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::{Instant, sleep};

use crate::base::clock;
use crate::object_storage::media::Media;
use crate::peer::{self, Membership};
use crate::shards::caller::{Caller, unexpected};
use crate::shards::erasures::{Listed, call_erasure};

/// The name that members see as the author of a change by the server.
pub(crate) const SERVER_NAME: &str = "@server";
/// How often shard 0 is read for new erasures.
const POLL: Duration = Duration::from_millis(500);
const PAUSE: Duration = Duration::from_millis(100);
/// The shards and nodes are asked this many times within the deadline, and at least once a minute.
const SURVEYS_PER_DEADLINE: u32 = 64;
const MAX_SURVEY_INTERVAL: Duration = Duration::from_secs(60);
/// The most calls that one erasure has in flight at once.
const CONCURRENCY: usize = 64;
/// The most erasures that make calls at once.
const ERASURES: usize = 16;

/// A handle for erasures. It is cheap to clone.
#[derive(Clone)]
pub(crate) struct Eraser {
    pub caller: Caller,
    /// The cluster membership, or `None` on a standalone node.
    pub membership: Option<Arc<Membership>>,
    /// The media service, or `None` during a restore, which only hides data.
    pub media: Option<Arc<Media>>,
    /// The setting `erase.deadline_s`.
    pub deadline: Duration,
}

impl Cluster for Eraser {
    fn shards(&self) -> Vec<ShardId> {
        self.caller.map().shards().collect()
    }

    fn home(&self, key: InboxKey) -> ShardId {
        self.caller.map().shard_of(key)
    }

    async fn call(&self, calls: Vec<(ShardId, Call)>) -> Result<Vec<Found>, Refusal> {
        let mut pending = Vec::new();
        for (shard, call) in calls {
            pending.push(call_erasure(&self.caller, shard, call));
        }
        let answers = stream::iter(pending).buffered(CONCURRENCY);
        answers.try_collect().await
    }

    async fn all<F: Future>(&self, tasks: Vec<F>) -> Vec<F::Output> {
        // A slow task must not keep later ones from starting.
        let mut numbered = Vec::new();
        for (at, task) in tasks.into_iter().enumerate() {
            numbered.push(async move { (at, task.await) });
        }
        let mut results: Vec<_> = stream::iter(numbered)
            .buffer_unordered(ERASURES)
            .collect()
            .await;
        results.sort_unstable_by_key(|(at, _)| *at);
        results.into_iter().map(|(_, result)| result).collect()
    }

    async fn change_group(&self, app: &str, mut frame: Body) -> Result<(), Refusal> {
        let op_id = uuid::Uuid::now_v7().into_bytes().to_vec().into();
        match &mut frame {
            Body::GroupRole(role) => role.op_id = op_id,
            Body::GroupRemove(remove) => remove.op_id = op_id,
            _ => return Err(unexpected()),
        }
        let map = self.caller.shards.map();
        let limits = Limits::default();
        let salt = rand::random();
        let actor = Actor::new(
            app,
            SERVER_NAME,
            &limits,
            &map,
            self.caller.shards.peers().level(),
        );
        let request = |origin| actor.erasure_op(frame.clone(), origin, salt);
        self.caller.frame(request).await.map(drop)
    }

    async fn delete_media(&self, user: UserId, erased_ms: u64) -> Result<(), Refusal> {
        let media = self.media()?;
        media.delete_all(user).await?;
        let standing = media.ownership.standing(&self.caller).await?;
        media
            .remove_orphans(&standing.provenance, &[(user.0, erased_ms)].into())
            .await
    }

    async fn purge_nodes(&self, round: u64) -> Vec<String> {
        peer::purge_nodes(self.membership.as_deref(), &self.caller.shards, round).await
    }

    async fn pause(&self) {
        sleep(PAUSE).await;
    }
}

impl Eraser {
    /// A handle for the steps that only call shards.
    pub(crate) fn without_media(caller: &Caller) -> Self {
        Self {
            caller: caller.clone(),
            membership: None,
            media: None,
            deadline: Duration::ZERO,
        }
    }

    /// A clone with another caller. Procedures need a pinned one, to fail rather than miss half of the doubled shards.
    pub(crate) fn with_caller(&self, caller: Caller) -> Self {
        Self {
            caller,
            ..self.clone()
        }
    }

    /// Makes a linearizable read at the shard that can answer it.
    pub(crate) async fn ask(&self, query: Query) -> Result<Found, Refusal> {
        let ask =
            |caller| async move { erasure::procedure::ask(&self.with_caller(caller), query).await };
        self.caller.under_one_map(ask).await
    }

    /// Records an erasure and hides its data.
    pub(crate) async fn request(&self, new: &Erasure) -> Result<Erasure, Refusal> {
        let request = |caller| async move {
            erasure::procedure::request(&self.with_caller(caller), new.clone()).await
        };
        self.caller.under_one_map(request).await
    }

    pub(crate) fn media(&self) -> Result<&Media, Refusal> {
        self.media.as_deref().ok_or_else(unexpected)
    }

    pub(crate) fn deadline_ms(&self) -> u64 {
        self.deadline.as_secs() * 1_000
    }

    /// Finishes erasures and drives purge rounds whenever this node leads shard 0.
    pub(crate) async fn run(self) {
        let interval = (self.deadline / SURVEYS_PER_DEADLINE).min(MAX_SURVEY_INTERVAL);
        let mut surveyed = Instant::now();
        loop {
            sleep(POLL).await;
            let is_led_elsewhere = self.caller.shards.peers().leader_elsewhere(SYSTEM);
            if is_led_elsewhere.is_some() || self.caller.check_feature(Feature::Erasure).is_err() {
                continue;
            }
            let pinned = self.with_caller(self.caller.pinned());
            pinned.remove_open().await;
            if surveyed.elapsed() >= interval {
                surveyed = Instant::now();
                if let Err(refusal) = pinned.advance_round().await {
                    tracing::debug!(%refusal, "a purge round cannot advance");
                }
            }
        }
    }

    async fn remove_open(&self) {
        let peek = Call::Peek(service::Query::Erasure(Query::Open));
        let open = call_erasure(&self.caller, SYSTEM, peek)
            .await
            .unwrap_or_default();
        let ids: Vec<_> = open.erasures.iter().map(|it| it.id).collect();
        let result = erasure::procedure::remove_all(self, open.erasures).await;
        for id in ids {
            match result
                .as_ref()
                .map_or_else(Some, |delayed| delayed.get(&id))
            {
                None => tracing::info!(erasure = id, "an erased user's data is removed"),
                Some(refusal) => {
                    tracing::warn!(erasure = id, %refusal, "an erasure is delayed, and is retried");
                }
            }
        }
    }

    async fn advance_round(&self) -> Result<(), Refusal> {
        let ledger = erasure::procedure::ask(self, Query::Open).await?.ledger;
        let now_ms = clock::now().unix_ms;
        let deadline_ms = self.deadline_ms();
        let linked = self.caller.shards.peers().linked();
        let is_node_down = self
            .caller
            .shards
            .peers()
            .others()
            .any(|it| !linked.contains(&it));
        // An unfinished round goes on, and records the cause, if a shard does not answer.
        let is_due =
            erasure::procedure::is_round_due(self, &ledger, now_ms, deadline_ms, is_node_down)
                .await;
        let is_new = is_due.unwrap_or_default();
        if (is_new || ledger.ended_round < ledger.round)
            && erasure::procedure::purge(self, &ledger, is_new).await?
        {
            tracing::info!("all nodes have purged erased users and deleted messages");
        }
        Ok(())
    }
}

/// Hides the data of these erasures in a restored cluster, which then finishes them as usual. It skips
/// those that the restored state has finished, and may be repeated.
pub(crate) async fn reapply(caller: &Caller, list: Vec<Listed>) -> Result<(), Refusal> {
    let eraser = Eraser::without_media(caller);
    for listed in list {
        let erasure = Erasure {
            id: listed.id,
            app: listed.app,
            user: listed.user,
            messages: listed.messages,
            requested_ms: listed.requested_ms,
            deadline_ms: listed.deadline_ms,
            ..Erasure::default()
        };
        eraser.request(&erasure).await?;
    }
    Ok(())
}
