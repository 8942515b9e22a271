//! `/v1/retention`: reads and changes the retention limits of the cluster, at any node.

use std::sync::Arc;

use axum::{Json, body::Bytes, extract::State, http::StatusCode};
use chat_admin::{
    ErrorCode, Retention, RetentionChange, RetentionOutcome, RetentionPause, RetentionRequest,
    RetentionStatus,
};
use chatd_core::base::level::Feature;
use chatd_core::replication::topology::split::Stage;
use chatd_core::schema::settings::{RETENTION_PAUSED, SettingsChange};

use crate::http::admin::error::ApiError;
use crate::http::admin::retention::{Estimate, estimate};
use crate::http::admin::state::Admin;

/// Returns the retention limits of the cluster, and how much it stores.
#[utoipa::path(get, path = "/v1/retention", responses(
    (status = OK, description = "The limits.", body = RetentionStatus),
    (status = SERVICE_UNAVAILABLE, description = "The node is starting, or shard 0 has no leader.", body = String),
))]
pub(super) async fn retention(
    State(admin): State<Arc<Admin>>,
) -> Result<Json<RetentionStatus>, ApiError> {
    let (retention, _) = commit(&admin, SettingsChange::default()).await?;
    let Estimate { stored_bytes, .. } = estimate(&admin, Retention::default()).await?;
    Ok(Json(RetentionStatus {
        retention,
        finalized: has_retention(&admin),
        stored_bytes,
    }))
}

/// Changes the retention limits of the cluster, or reports what a change would delete.
///
/// The request is idempotent. Deleted messages cannot be recovered.
#[utoipa::path(put, path = "/v1/retention", request_body = RetentionRequest, responses(
    (status = OK, description = "The change, and how much it deletes.", body = RetentionOutcome),
    (status = BAD_REQUEST, description = "The body or a value is not valid.", body = String),
    (status = CONFLICT, description = "The change needs `confirm`, or the cluster is not finalized.", body = String),
    (status = SERVICE_UNAVAILABLE, description = "The node is starting, or shard 0 has no leader.", body = String),
))]
pub(super) async fn set_retention(
    State(admin): State<Arc<Admin>>,
    body: Bytes,
) -> Result<Json<RetentionOutcome>, ApiError> {
    let invalid = |text| ApiError::new(StatusCode::BAD_REQUEST, ErrorCode::InvalidRequest, text);
    let conflict = |text| ApiError::new(StatusCode::CONFLICT, ErrorCode::Conflict, text);
    let request = parse(&body).map_err(invalid)?;
    let split = admin
        .topology()
        .map(|it| it.current().split_progress())
        .unwrap_or_default();
    let shards = match split.stage() {
        Stage::Ended => admin.shards()?.map().len() as u64,
        _ => split.target.into(),
    };
    let (previous, is_paused) = commit(&admin, SettingsChange::default()).await?;
    let retention = previous.changed_by(&request, shards).map_err(invalid)?;
    if retention != previous && !has_retention(&admin) {
        let text = "retention needs a finalized cluster: upgrade every node, and run \
                    `chatctl cluster finalize`";
        return Err(conflict(text.to_owned()));
    }
    let enforced = if is_paused {
        Retention::default()
    } else {
        retention
    };
    let Estimate {
        stored_bytes,
        deleted_bytes,
        warning,
    } = estimate(&admin, enforced).await?;
    let mut change = RetentionChange {
        previous,
        retention,
        applied: !request.dry_run,
        stored_bytes,
        deleted_bytes,
    };
    if request.dry_run || retention == previous {
        return Ok(Json(RetentionOutcome::new(change, warning)));
    }
    if retention.is_stricter_than(previous) && !request.confirm {
        return Err(conflict(format!(
            "changing retention from {previous} to {retention} would delete {} at once, and \
             older messages from then on{}: repeat the request with \"confirm\": true",
            change.deleted_share(),
            warning.map(|it| format!(" ({it})")).unwrap_or_default()
        )));
    }
    // A limit that the request does not name keeps a value that another request set meanwhile. The pause
    // stays too, so that a tool which applies its configuration does not end it.
    let wanted = SettingsChange {
        retention_age_ms: request.age.map(|_| retention.age_ms),
        retention_bytes: request.size.map(|_| retention.size_bytes),
        ..SettingsChange::default()
    };
    (change.retention, _) = commit(&admin, wanted).await?;
    tracing::info!(from = %previous, to = %change.retention, deleted_bytes, warning, "retention changed");
    Ok(Json(RetentionOutcome::new(change, warning)))
}

/// Returns whether retention is paused, as it is after a restore.
#[utoipa::path(get, path = "/v1/retention/pause", responses(
    (status = OK, description = "The pause, and how much its end would delete.", body = RetentionPause),
    (status = SERVICE_UNAVAILABLE, description = "The node is starting, or shard 0 has no leader.", body = String),
))]
pub(super) async fn retention_pause(
    State(admin): State<Arc<Admin>>,
) -> Result<Json<RetentionPause>, ApiError> {
    let mut pause = RetentionPause::default();
    (pause.retention, pause.paused) = commit(&admin, SettingsChange::default()).await?;
    if pause.paused && pause.retention != Retention::default() {
        let found = estimate(&admin, pause.retention).await?;
        pause.deleted_bytes = found.deleted_bytes;
        pause.may_delete_more = found.warning.is_some();
    }
    Ok(Json(pause))
}

/// Resumes retention, which then deletes the messages beyond its limits.
///
/// The request is idempotent. Deleted messages cannot be recovered.
#[utoipa::path(delete, path = "/v1/retention/pause", responses(
    (status = OK, description = "Retention is not paused.", body = RetentionPause),
    (status = SERVICE_UNAVAILABLE, description = "The node is starting, or shard 0 has no leader.", body = String),
))]
pub(super) async fn resume_retention(
    State(admin): State<Arc<Admin>>,
) -> Result<Json<RetentionPause>, ApiError> {
    let Json(mut pause) = retention_pause(State(Arc::clone(&admin))).await?;
    if pause.paused {
        let resumed = SettingsChange {
            retention_paused: Some(false),
            ..SettingsChange::default()
        };
        (pause.retention, pause.paused) = commit(&admin, resumed).await?;
        tracing::info!(limits = %pause.retention, "retention is resumed");
    }
    Ok(Json(pause))
}

fn has_retention(admin: &Admin) -> bool {
    admin.parts.level.get().has(Feature::ClusterSettings)
}

fn parse(body: &[u8]) -> Result<RetentionRequest, String> {
    const FORM: &str = r#"the body must be like {"age": "30d", "size": "100Gi", "dry_run": true}"#;
    let text = chat_input::text::decode(body).map_err(|error| format!("{FORM}: {error}"))?;
    match serde_json::from_str(&text) {
        Ok(RetentionRequest {
            age: None,
            size: None,
            ..
        }) => Err(format!("{FORM}: it has neither `age` nor `size`")),
        request => request.map_err(|error| format!("{FORM}: {error}")),
    }
}

/// Commits a change in shard 0, and returns the limits afterwards and whether they are paused. An empty
/// change only reads them.
async fn commit(admin: &Admin, change: SettingsChange) -> Result<(Retention, bool), ApiError> {
    let settings = admin.change_settings(change).await?;
    let age_ms = settings.retention_age_ms;
    let bytes = settings.retention_bytes;
    let limits = Retention {
        age_ms: age_ms & !RETENTION_PAUSED,
        size_bytes: bytes & !RETENTION_PAUSED,
    };
    Ok((limits, (age_ms | bytes) & RETENTION_PAUSED != 0))
}
