//! `/v1/ranking`: shows, switches and deletes the ranking models, at any node.

use std::sync::Arc;

use axum::{Json, body::Bytes, extract::State, http::StatusCode};
use chat_admin::{AppRanking, ErrorCode, Ranking, RankingDeletion, RankingMode, RankingRequest};
use chat_proto::error::{Code, Refusal};
use chatd_core::base::level::Feature;
use chatd_core::features::ranking::evaluation::evaluation;
use chatd_core::features::ranking::model::untrained;
use chatd_core::rpc::service::ranking::FEATURE_NAMES;
use chatd_core::schema::command::ranking::RankingModel;
use chatd_core::session::check_name;

use super::body::{invalid, parse};
use crate::http::admin::error::ApiError;
use crate::http::admin::state::Admin;
use crate::shards::caller::{Caller, unexpected};
use crate::workers::ranking::{delete, models, update};

const MAX_PAUSE_MS: u64 = 7 * 86_400_000;

/// Shows each app's ranking model, and its quality beside recency.
#[utoipa::path(get, path = "/v1/ranking", responses(
    (status = OK, description = "The models.", body = Ranking),
    (status = CONFLICT, description = "The cluster is not finalized.", body = String),
    (status = SERVICE_UNAVAILABLE, description = "The node is starting, or shard 0 has no leader.", body = String),
))]
pub(super) async fn ranking(State(admin): State<Arc<Admin>>) -> Result<Json<Ranking>, ApiError> {
    let models = models(&caller(&admin)?).await.map_err(error)?;
    let mut apps: Vec<_> = models.iter().map(shown).collect();
    apps.sort_by(|a, b| a.app.cmp(&b.app));
    Ok(Json(Ranking { apps }))
}

/// Sets an app's ranking mode. Every node follows within about a second.
#[utoipa::path(put, path = "/v1/ranking", request_body = RankingRequest, responses(
    (status = OK, description = "The app's model.", body = AppRanking),
    (status = BAD_REQUEST, description = "The body or a value is not valid.", body = String),
    (status = CONFLICT, description = "The cluster is not finalized, or has too many models.", body = String),
    (status = SERVICE_UNAVAILABLE, description = "The node is starting, or shard 0 has no leader.", body = String),
))]
pub(super) async fn set_ranking(
    State(admin): State<Arc<Admin>>,
    body: Bytes,
) -> Result<Json<AppRanking>, ApiError> {
    let request: RankingRequest = parse(&body, r#"{"app": "shop", "mode": "shadow"}"#)?;
    let app = &request.app;
    let pause_ms = request.pause_ms;
    check_name("app", app).map_err(error)?;
    let mode = match request.mode {
        RankingMode::Off => chatd_core::schema::command::ranking::RankingMode::Off,
        RankingMode::Shadow => chatd_core::schema::command::ranking::RankingMode::Shadow,
        RankingMode::On => chatd_core::schema::command::ranking::RankingMode::On,
        RankingMode::Unknown => return Err(invalid("`mode` must be off, shadow or on")),
    };
    if pause_ms.is_some_and(|ms| !(1..=MAX_PAUSE_MS).contains(&ms)) {
        return Err(invalid("the pause must be between 1 ms and 7 days"));
    }
    let change = |model: Option<RankingModel>| {
        let mut model = model.unwrap_or_else(|| untrained(app));
        model.set_mode(mode);
        if let Some(pause_ms) = pause_ms.filter(|ms| *ms != model.pause_ms) {
            model.pause_ms = pause_ms;
            model.buckets.clear();
        }
        Some(model)
    };
    let caller = caller(&admin)?;
    let known = find(&caller, app).await?;
    let stored = update(&caller, known, change).await.map_err(error)?;
    let stored = stored.ok_or_else(|| error(unexpected()))?;
    tracing::info!(app, ?mode, "the ranking mode was set");
    Ok(Json(shown(&stored)))
}

/// Deletes an app's model and its evaluation, which turns ranking off.
#[utoipa::path(delete, path = "/v1/ranking", request_body = RankingDeletion, responses(
    (status = OK, description = "The model that was deleted.", body = AppRanking),
    (status = BAD_REQUEST, description = "The body is not valid.", body = String),
    (status = NOT_FOUND, description = "The app has no model.", body = String),
    (status = CONFLICT, description = "The cluster is not finalized.", body = String),
    (status = SERVICE_UNAVAILABLE, description = "The node is starting, or shard 0 has no leader.", body = String),
))]
pub(super) async fn delete_ranking(
    State(admin): State<Arc<Admin>>,
    body: Bytes,
) -> Result<Json<AppRanking>, ApiError> {
    let RankingDeletion { app } = parse(&body, r#"{"app": "shop"}"#)?;
    let caller = caller(&admin)?;
    let model = find(&caller, &app).await?.ok_or_else(|| {
        let text = "this app has no ranking model: `chatctl ranking status` lists those that do";
        ApiError::new(StatusCode::NOT_FOUND, ErrorCode::NotFound, text)
    })?;
    let deleted = shown(&model);
    delete(&caller, model).await.map_err(error)?;
    tracing::info!(app, "a ranking model was deleted");
    Ok(Json(deleted))
}

fn caller(admin: &Admin) -> Result<Caller, ApiError> {
    let caller = Caller::new(Arc::clone(&admin.parts.sessions), admin.shards()?.clone());
    let early =
        "ranking needs a finalized cluster: upgrade all nodes, then run `chatctl cluster finalize`";
    let early = |_| ApiError::new(StatusCode::CONFLICT, ErrorCode::Conflict, early);
    caller.check_feature(Feature::Ranking).map_err(early)?;
    Ok(caller)
}

async fn find(caller: &Caller, app: &str) -> Result<Option<RankingModel>, ApiError> {
    let models = models(caller).await.map_err(error)?;
    Ok(models.into_iter().find(|it| it.app == app))
}

fn error(refusal: Refusal) -> ApiError {
    match refusal.code {
        Code::InvalidArgument => invalid(refusal.message),
        code if code.retryable() => ApiError::unavailable(ErrorCode::Unavailable, refusal.message),
        _ => ApiError::new(StatusCode::CONFLICT, ErrorCode::Conflict, refusal.message),
    }
}

fn shown(model: &RankingModel) -> AppRanking {
    let evaluation = evaluation(model);
    let (gain_low, gain_high) = evaluation.and_then(|it| it.gain_interval).unzip();
    let names = FEATURE_NAMES.into_iter().map(String::from);
    AppRanking {
        app: model.app.clone(),
        mode: match model.mode() {
            chatd_core::schema::command::ranking::RankingMode::Off => RankingMode::Off,
            chatd_core::schema::command::ranking::RankingMode::Shadow => RankingMode::Shadow,
            chatd_core::schema::command::ranking::RankingMode::On => RankingMode::On,
        },
        pause_ms: model.pause_ms,
        sends: model.sends,
        model_mrr: evaluation.map(|it| it.model_mrr),
        recency_mrr: evaluation.map(|it| it.recency_mrr),
        gain_low,
        gain_high,
        weights: names.zip(model.weights.iter().copied()).collect(),
    }
}
