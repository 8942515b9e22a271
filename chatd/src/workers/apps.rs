//! Reads and changes the apps' policies, and enforces an operator's limits on this node.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use chat_proto::{
    error::{Code, Refusal},
    ids::ShardId,
};
use chatd_core::base::level::Feature;
use chatd_core::rpc::service::{Call, PageFrom, Query, Reply};
use chatd_core::runtime::app_move::export::unfinished_import;
use chatd_core::schema::command::permissions::{PolicyChange, home_of};
use chatd_core::schema::rows::{policy::Policy, queue::MAX_BATCH};
use chatd_core::schema::settings::subscription::Subscription;
use chatd_core::session::AppRateLimiter;
use futures_util::{StreamExt as _, TryStreamExt as _, future::select_ok, stream};
use tokio::time::{sleep, timeout};

use crate::shards::caller::{Caller, unexpected};
use crate::telemetry::metrics::Metrics;

/// How often the limits are read, and the usage is published.
pub(crate) const REFRESH: Duration = Duration::from_millis(500);
/// How often a shard is asked for something that it is about to have.
const POLL: Duration = Duration::from_millis(20);
/// The shards that one request reads at a time.
pub(crate) const SHARDS_AT_ONCE: usize = 32;

/// Commits a change, and waits until every shard has it.
pub(crate) async fn change(caller: &Caller, change: PolicyChange) -> Result<Policy, Refusal> {
    let app = change.app;
    let policy = policy_of(caller.call_home(home_of(app), Call::Policy(change)).await?)?;
    let spread = |shard| async move {
        let read = || caller.call(shard, Call::Read(Query::Policy { app }));
        while policy_of(read().await?)?.version < policy.version {
            sleep(POLL).await;
        }
        Ok::<_, Refusal>(())
    };
    // The two halves of a shard have the same policy when they part, and no outbox holds a newer one.
    let shards = Vec::from_iter(caller.shards.map().shards());
    let all = stream::iter(shards)
        .map(spread)
        .buffer_unordered(SHARDS_AT_ONCE);
    all.try_collect::<()>().await?;
    Ok(policy)
}

/// The names of the apps that have users or groups.
pub(crate) async fn names(caller: &Caller) -> Result<BTreeSet<String>, Refusal> {
    let shards = Vec::from_iter(caller.map().shards());
    let of_shards = stream::iter(shards).map(|it| names_in(caller, it));
    let all = of_shards
        .buffer_unordered(SHARDS_AT_ONCE)
        .try_concat()
        .await?;
    Ok(BTreeSet::from_iter(all))
}

async fn names_in(caller: &Caller, shard: ShardId) -> Result<Vec<String>, Refusal> {
    let (mut all, mut page) = (Vec::new(), Some(0));
    while let Some(from) = page {
        let Reply::Apps { names, next } =
            caller.call(shard, Call::Read(Query::Apps { from })).await?
        else {
            return Err(unexpected());
        };
        all.extend(names);
        page = next;
    }
    Ok(all)
}

/// Refuses, with `code`, an app whose import is unfinished. A backend must get a retryable one, or it would drop a ban.
pub(crate) async fn check_not_importing(
    caller: &Caller,
    app: &str,
    code: Code,
) -> Result<(), Refusal> {
    /// The first answer of these counts, so that a shard without a leader stops no request.
    const ASKED_SHARDS: usize = 4;
    if caller.check_feature(Feature::AppMoves).is_err() {
        return Ok(());
    }
    let app = Subscription::hash_of(app);
    let read = |shard| Box::pin(caller.call(shard, Call::Read(Query::Move { app, export: 0 })));
    let reads = Vec::from_iter(caller.map().shards().take(ASKED_SHARDS).map(read));
    let reply = select_ok(reads).await?.0;
    match reply {
        Reply::Move(state) if state.locked.contains(&app) => Err(unfinished_import(code)),
        Reply::Move(_) => Ok(()),
        _ => Err(unexpected()),
    }
}

/// The policy of the app with this hash.
pub(crate) async fn policy(caller: &Caller, app: u64) -> Result<Policy, Refusal> {
    policy_of(
        caller
            .call_home(home_of(app), Call::Read(Query::Policy { app }))
            .await?,
    )
}

fn policy_of(reply: Reply) -> Result<Policy, Refusal> {
    match reply {
        Reply::Policy(policy) => Ok(policy),
        _ => Err(unexpected()),
    }
}

/// A shard's policies with their revision, unless that is the `known` one.
pub(crate) async fn policies(
    caller: &Caller,
    shard: ShardId,
    known: Option<u64>,
) -> Result<Option<(u64, Vec<Policy>)>, Refusal> {
    let read = |page| async move {
        match caller
            .call(shard, Call::Peek(Query::Policies(page)))
            .await?
        {
            Reply::Policies { revision, policies } => Ok((revision, policies)),
            _ => Err(unexpected()),
        }
    };
    read_pages(known, read, |it: &Policy| it.app).await
}

/// Reads a list with the revision of its first page, so that a change in between causes another read.
pub(crate) async fn read_pages<T, F: Future<Output = Result<(u64, Vec<T>), Refusal>>>(
    known: Option<u64>,
    read: impl Fn(PageFrom) -> F,
    id_of: fn(&T) -> u64,
) -> Result<Option<(u64, Vec<T>)>, Refusal> {
    let (revision, mut all) = read(PageFrom { known, from: 0 }).await?;
    let mut last_page = all.len();
    while last_page == MAX_BATCH
        && let Some(from) = all.last().and_then(|it| id_of(it).checked_add(1))
    {
        let page = read(PageFrom { known: None, from }).await?.1;
        last_page = page.len();
        all.extend(page);
    }
    Ok((known != Some(revision)).then_some((revision, all)))
}

/// The policies of whichever shard answers first, so that one without a leader does not delay a start.
async fn first_policies(caller: &Caller) -> Vec<Policy> {
    loop {
        let map = caller.map();
        let some = map.shards().step_by(map.len().div_ceil(SHARDS_AT_ONCE));
        let reads = Vec::from_iter(some.map(|it| Box::pin(policies(caller, it, None))));
        if let Ok(Ok((Some((_, all)), _))) = timeout(4 * REFRESH, select_ok(reads)).await {
            return all;
        }
        sleep(POLL).await;
    }
}

/// Keeps the limits of single apps up to date. Every shard has them, so any one that answers will do.
pub(crate) async fn follow_limits(caller: Caller, limiter: Arc<AppRateLimiter>) {
    if caller.check_feature(Feature::Backend).is_ok() {
        let all = first_policies(&caller).await;
        limiter.set_own(all.into_iter().filter_map(|it| it.limits));
    }
    caller.shards.app_gate.open();
    let (mut shard, mut known) = (ShardId(1), None);
    loop {
        let mut pause = REFRESH;
        if caller.check_feature(Feature::Backend).is_ok() {
            match timeout(4 * REFRESH, policies(&caller, shard, known)).await {
                Ok(Ok(Some((revision, all)))) => {
                    limiter.set_own(all.into_iter().filter_map(|it| it.limits));
                    known = Some(revision);
                }
                Ok(Ok(None)) => {}
                _ => {
                    (shard, known, pause) =
                        (ShardId(shard.0 % caller.map().count() + 1), None, POLL)
                }
            }
        }
        sleep(pause).await;
    }
}

/// Publishes the usage, and closes the sessions of suspended apps.
pub(crate) async fn watch_usage(
    caller: Caller,
    limiter: Arc<AppRateLimiter>,
    metrics: Arc<Metrics>,
) {
    loop {
        sleep(REFRESH).await;
        let used = limiter.usage.take();
        let connected = used.iter().filter(|it| it.1.connections > 0);
        let suspended = connected
            .filter_map(|(app, _)| Some((app.as_str(), limiter.check_not_suspended(app).err()?)));
        caller.sessions.close_apps(suspended);
        metrics.app_usage.record(&metrics.apps, used);
    }
}
