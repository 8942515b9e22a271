//! `POST /v1/finalize`: raises the feature level after an upgrade.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use axum::{Json, body::Bytes, extract::State, http::StatusCode};
use chat_admin::{ErrorCode, FinalizeRequest, FinalizeStatus};
use chatd_core::base::level::Level;
use tokio::time::{Instant, sleep};

use crate::http::admin::error::ApiError;
use crate::http::admin::state::Admin;
use crate::peer;
use crate::shards::Shards;

/// How long the request waits for the shards. It stays below the port's request timeout.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(6);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Finalizes an upgrade, after which older versions of chatd cannot run in the cluster.
///
/// The request is idempotent. Once it has been accepted, the cluster completes it by itself.
#[utoipa::path(post, path = "/v1/finalize", request_body = Option<FinalizeRequest>, responses(
    (status = OK, description = "The level, and how many shards have yet to apply it.", body = FinalizeStatus),
    (status = BAD_REQUEST, description = "The body is not valid, or names no member.", body = String),
    (status = CONFLICT, description = "A node runs an older version, or a shard has no quorum without the dead nodes.", body = String),
    (status = BAD_GATEWAY, description = "A node that is not declared dead does not answer.", body = String),
    (status = SERVICE_UNAVAILABLE, description = "The node is starting or awaits bootstrap.", body = String),
))]
pub(super) async fn finalize(
    State(admin): State<Arc<Admin>>,
    body: Bytes,
) -> Result<Json<FinalizeStatus>, ApiError> {
    let deadline = Instant::now() + CONFIRM_TIMEOUT;
    let invalid = |text| ApiError::new(StatusCode::BAD_REQUEST, ErrorCode::InvalidRequest, text);
    let request: FinalizeRequest = match body.trim_ascii() {
        [] => FinalizeRequest::default(),
        json => serde_json::from_slice(json).map_err(|error| {
            invalid(format!(
                "the body must be empty or like {{\"dead\": [\"NODE\"]}}: {error}"
            ))
        })?,
    };
    let shards = admin.shards()?;
    match admin.membership() {
        Some(_) if admin.parts.level.get() == Level::SUPPORTED => {}
        Some(membership) => peer::check_members(membership, &request.dead).await?,
        None if request.dead.is_empty() => {}
        None => {
            return Err(invalid(
                "a standalone node has no other members: omit `dead`".into(),
            ));
        }
    }
    admin
        .parts
        .level
        .raise(Level::SUPPORTED)
        .await
        .map_err(|error| {
            let status = StatusCode::INTERNAL_SERVER_ERROR;
            ApiError::new(status, ErrorCode::Internal, format!("{error:#}"))
        })?;
    loop {
        let pending_shards = pending_shards(&admin, shards).await;
        if pending_shards == 0 || Instant::now() >= deadline {
            return Ok(Json(FinalizeStatus {
                level: Level::SUPPORTED.0,
                pending_shards,
            }));
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// The number of shards of which no replica reports the level.
async fn pending_shards(admin: &Admin, shards: &Shards) -> usize {
    let (status, peer_statuses) = tokio::join!(admin.status(), admin.peer_statuses());
    let own = status.map(|status| shards.summary(&status));
    let summaries = peer_statuses.into_values().flatten().chain(own);
    let replicas = summaries.flat_map(|summary| summary.replicas);
    let confirmed =
        replicas.filter_map(|(shard, it)| (Level(it.level) >= Level::SUPPORTED).then_some(shard));
    let confirmed = confirmed.collect::<BTreeSet<_>>().len();
    shards.map().len_with_system().saturating_sub(confirmed)
}
