//! `/v1/removed-disks`: lists the disks of removed nodes that still hold data, at any node.

use std::sync::Arc;

use axum::{Json, body::Bytes, extract::State, http::StatusCode};
use chat_admin::{BackupReport, ErrorCode, RemovedDisks};
use chatd_core::base::level::Feature;
use chatd_core::schema::command::backup::BackupStep;
use chatd_core::schema::command::places::DiskNames;

use super::backups::{backup_status, caller, conflict, refused};
use crate::http::admin::error::ApiError;
use crate::http::admin::state::Admin;
use crate::object_storage::backup_jobs;

/// Replaces the list of the disks of removed nodes. While it has an entry, no erasure is `complete`.
#[utoipa::path(put, path = "/v1/removed-disks", request_body = RemovedDisks, responses(
    (status = OK, description = "The state of the backups, with the list.", body = BackupReport),
    (status = BAD_REQUEST, description = "The body or a name is not valid.", body = String),
    (status = CONFLICT, description = "The cluster is not finalized at feature level 7.", body = String),
    (status = SERVICE_UNAVAILABLE, description = "The node is starting, or shard 0 has no leader.", body = String),
))]
pub(super) async fn set_removed_disks(
    State(admin): State<Arc<Admin>>,
    body: Bytes,
) -> Result<Json<BackupReport>, ApiError> {
    let names = parse(&body).map_err(|error| {
        let text = format!(r#"the body must be like {{"disks": ["data-chat-3"]}}: {error}"#);
        ApiError::new(StatusCode::BAD_REQUEST, ErrorCode::InvalidRequest, text)
    })?;
    let caller = caller(&admin)?;
    let early = "this needs feature level 7: run `chatctl cluster finalize`";
    caller
        .check_feature(Feature::Places)
        .map_err(|_| conflict(early.into()))?;
    let step = BackupStep::RemovedDisks(DiskNames { names });
    backup_jobs::update(&caller, step).await.map_err(refused)?;
    backup_status(State(admin)).await
}

/// An empty body is refused, so that a mistake does not clear the list.
fn parse(body: &[u8]) -> anyhow::Result<Vec<String>> {
    let text = chat_input::text::decode(body)?;
    Ok(serde_json::from_str::<RemovedDisks>(&text)?.disks)
}
