//! `/v1/apps`: lists, limits and suspends apps, at any node.

use std::{collections::BTreeMap, sync::Arc};

use axum::{Extension, Json, body::Bytes, extract::State};
use chat_admin::{App, AppLimits, Apps};
use chat_proto::{
    error::{Code, Refusal},
    ids::ShardId,
};
use chatd_core::base::level::Feature;
use chatd_core::replication::placement::map::SYSTEM;
use chatd_core::rpc::service::{Call, Query, Reply};
use chatd_core::schema::command::permissions::PolicyChange;
use chatd_core::schema::{rows::policy, settings::subscription::Subscription};
use chatd_core::session::check_name;

use super::api_keys::{caller, refused};
use super::body::invalid;
use crate::http::admin::error::ApiError;
use crate::http::admin::state::Admin;
use crate::shards::caller::{Caller, unexpected};
use crate::telemetry::logging::audit::Notes;
use crate::workers::apps;

/// Lists the apps that have data, a key, a webhook or a limit.
#[utoipa::path(get, path = "/v1/apps", responses(
    (status = OK, description = "The apps.", body = Apps),
    (status = CONFLICT, description = "The cluster is below feature level 6.", body = String),
    (status = SERVICE_UNAVAILABLE, description = "The node is starting, or a shard has no leader.", body = String),
))]
pub(super) async fn list_apps(State(admin): State<Arc<Admin>>) -> Result<Json<Apps>, ApiError> {
    let caller = caller(&admin)?;
    let mut list = Apps::default();
    for (name, mut app) in caller.under_one_map(read).await.map_err(refused)? {
        app.name = name;
        list.apps.push(app);
    }
    Ok(Json(list))
}

async fn read(caller: Caller) -> Result<BTreeMap<String, App>, Refusal> {
    caller.check_feature(Feature::Backend)?;
    let mut all = BTreeMap::<String, App>::new();
    for name in apps::names(&caller).await? {
        all.entry(name).or_default().has_data = true;
    }
    for query in [Query::ApiKeys(None), Query::Endpoints] {
        match caller.call(SYSTEM, Call::Read(query)).await? {
            Reply::ApiKeys(keys) => keys
                .into_iter()
                .for_each(|it| all.entry(it.app).or_default().api_keys += 1),
            Reply::Endpoints { endpoints, .. } => endpoints
                .into_iter()
                .for_each(|it| all.entry(it.app).or_default().webhooks += 1),
            _ => return Err(unexpected()),
        }
    }
    let policies = apps::policies(&caller, ShardId(1), None)
        .await?
        .unwrap_or_default()
        .1;
    for limits in policies.into_iter().filter_map(|it| it.limits) {
        if limits.suspended() || limits.sends_per_second() > 0 {
            let app = all.entry(limits.name.clone()).or_default();
            (app.suspended, app.sends_per_second) = (limits.suspended(), limits.sends_per_second());
        }
    }
    Ok(all)
}

/// Limits, suspends or resumes an app. Every node that reaches a shard follows within two seconds.
#[utoipa::path(put, path = "/v1/apps", request_body = AppLimits, responses(
    (status = OK, description = "All limits of the app.", body = AppLimits),
    (status = BAD_REQUEST, description = "The body or a value is not valid.", body = String),
    (status = CONFLICT, description = "The cluster is below feature level 6, or the app's import is unfinished.", body = String),
    (status = SERVICE_UNAVAILABLE, description = "The node is starting, or a shard has no leader.", body = String),
))]
pub(super) async fn set_app_limits(
    State(admin): State<Arc<Admin>>,
    body: Bytes,
) -> Result<(Extension<Notes>, Json<AppLimits>), ApiError> {
    const FORM: &str =
        r#"the body must be like {"app": "shop", "suspended": false, "sends_per_second": 100}"#;
    let text =
        chat_input::text::decode(&body).map_err(|error| invalid(format!("{FORM}: {error}")))?;
    let mut request: AppLimits =
        serde_json::from_str(&text).map_err(|error| invalid(format!("{FORM}: {error}")))?;
    check_name("app", &request.app).map_err(refused)?;
    let caller = caller(&admin)?;
    caller.check_feature(Feature::Backend).map_err(refused)?;
    if request.suspended == Some(false) {
        let check = apps::check_not_importing(&caller, &request.app, Code::Conflict);
        check.await.map_err(refused)?;
    }
    let change = PolicyChange {
        app: Subscription::hash_of(&request.app),
        limits: Some(policy::AppLimits {
            name: request.app.clone(),
            sends_per_second: request.sends_per_second,
            suspended: request.suspended,
        }),
        ..PolicyChange::default()
    };
    let limits = apps::change(&caller, change)
        .await
        .map_err(refused)?
        .limits
        .unwrap_or_default();
    let (suspended, sends_per_second) = (limits.suspended(), limits.sends_per_second());
    tracing::info!(
        app = request.app,
        suspended,
        sends_per_second,
        "the limits of an app have changed"
    );
    let notes = Notes::default();
    notes.add("app", &request.app);
    notes.add("suspended", suspended);
    notes.add("sends_per_second", sends_per_second);
    (request.suspended, request.sends_per_second) = (Some(suspended), Some(sends_per_second));
    Ok((Extension(notes), Json(request)))
}
