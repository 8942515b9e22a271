//! Reads the endpoints from shard 0, and copies the subscriptions for which the settings have no room into the policies
//! of their apps.

use std::{collections::BTreeMap, time::Duration};

use chat_proto::{error::Refusal, ids::ShardId};
use chatd_core::base::level::Feature;
use chatd_core::replication::placement::map::SYSTEM;
use chatd_core::rpc::service::{Call, PageFrom, Query, Reply};
use chatd_core::schema::command::{permissions::PolicyChange, queues::Endpoint};
use chatd_core::schema::rows::policy::Subscriptions;
use chatd_core::schema::settings::subscription::Subscription;

use crate::shards::caller::{Caller, unexpected};
use crate::workers::apps;

/// How often the policies are compared with the endpoints.
const REPAIR_INTERVAL: Duration = Duration::from_secs(5);

async fn read(caller: &Caller, call: Call) -> Result<(u64, Vec<Endpoint>), Refusal> {
    match caller.call(SYSTEM, call).await? {
        Reply::Endpoints {
            revision,
            endpoints,
        } => Ok((revision, endpoints)),
        _ => Err(unexpected()),
    }
}

/// All endpoints, unless they have the `known` revision. Below feature level 6 no revision covers all their fields.
pub(super) async fn all(
    caller: &Caller,
    known: Option<u64>,
) -> Result<Option<(Option<u64>, Vec<Endpoint>)>, Refusal> {
    if caller.check_feature(Feature::Backend).is_err() {
        return Ok(Some((
            None,
            read(caller, Call::Peek(Query::Endpoints)).await?.1,
        )));
    }
    let page = |page| read(caller, Call::Peek(Query::EndpointPage { app: None, page }));
    let all = apps::read_pages(known, page, |it: &Endpoint| it.id).await?;
    Ok(all.map(|(revision, all)| (Some(revision), all)))
}

/// The endpoints of the app with this hash, and their revision.
pub(crate) async fn of_app(caller: &Caller, app: u64) -> Result<(u64, Vec<Endpoint>), Refusal> {
    let query = match caller.check_feature(Feature::Backend) {
        Ok(()) => Query::EndpointPage {
            app: Some(app),
            page: PageFrom::default(),
        },
        Err(_) => Query::Endpoints,
    };
    let (revision, mut endpoints) = read(caller, Call::Read(query)).await?;
    endpoints.retain(|it| it.subscription().app == app);
    Ok((revision, endpoints))
}

fn in_policies(endpoints: &[Endpoint]) -> impl Iterator<Item = Subscription> {
    endpoints
        .iter()
        .filter(|it| it.is_in_policy())
        .map(Endpoint::subscription)
}

/// Brings an app's policy up to date in every shard.
pub(crate) async fn copy(caller: &Caller, app: u64) -> Result<(), Refusal> {
    let (revision, endpoints) = of_app(caller, app).await?;
    let all = Vec::from_iter(in_policies(&endpoints));
    if !all.is_empty() || apps::policy(caller, app).await?.webhooks.is_some() {
        let webhooks = Some(Subscriptions { revision, all });
        apps::change(
            caller,
            PolicyChange {
                app,
                webhooks,
                ..PolicyChange::default()
            },
        )
        .await?;
    }
    Ok(())
}

/// On the leader of shard 0, makes the copies that an interrupted request or a restore has left out.
pub(crate) async fn repair(caller: Caller) {
    let mut known = None;
    loop {
        tokio::time::sleep(REPAIR_INTERVAL).await;
        let leads = caller.shards.peers().leader_elsewhere(SYSTEM).is_none();
        if leads && caller.check_feature(Feature::Backend).is_ok() {
            known = repair_once(&caller, known).await.unwrap_or_default();
        }
    }
}

/// Returns the revision that the policies have.
async fn repair_once(caller: &Caller, known: Option<u64>) -> Result<Option<u64>, Refusal> {
    let Some((revision, endpoints)) = all(caller, known).await? else {
        return Ok(known);
    };
    let mut wanted = BTreeMap::<u64, Vec<_>>::new();
    for subscription in in_policies(&endpoints) {
        wanted
            .entry(subscription.app)
            .or_default()
            .push(subscription);
    }
    let policies = apps::policies(caller, ShardId(1), None).await?;
    for policy in policies.unwrap_or_default().1 {
        if policy.subscriptions() != wanted.remove(&policy.app).unwrap_or_default() {
            copy(caller, policy.app).await?;
        }
    }
    for app in wanted.into_keys() {
        copy(caller, app).await?;
    }
    Ok(revision)
}
