//! `/v1/can-stop` and `/v1/drain`: taking this node out of service.

use std::sync::Arc;

use axum::{Json, body::Bytes, extract::State, http::StatusCode};
use chat_admin::{CanStop, DrainRequest, DrainStatus, ErrorCode, Phase};

use crate::http::admin::can_stop::reasons;
use crate::http::admin::error::ApiError;
use crate::http::admin::overview::groups;
use crate::http::admin::state::Admin;

/// Asks whether this node can stop without costing a shard its quorum.
#[utoipa::path(get, path = "/v1/can-stop", responses(
    (status = OK, description = "The verdict and its reasons.", body = CanStop),
))]
pub(super) async fn can_stop(State(admin): State<Arc<Admin>>) -> Json<CanStop> {
    let reasons = match (admin.status().await, admin.shards()) {
        (Some(status), Ok(shards)) => {
            let mut peer_statuses = admin.fresh_peer_statuses().await;
            peer_statuses.insert(status.node.clone(), Ok(shards.summary(&status)));
            let topology = admin.membership().map(|it| it.topology());
            let own = &status.node;
            let map = shards.map();
            let groups = groups(topology.as_deref(), own, &map, &peer_statuses);
            let members = admin.membership().map(|it| it.members());
            let address = |node: &str| {
                let member = members.iter().flatten().find(|(_, it)| it.node == node);
                member.map_or(node, |(_, it)| &it.address).to_owned()
            };
            reasons(&status.node, &groups, &peer_statuses, address)
        }
        _ if admin.early_phase().0 != Phase::Starting => Vec::new(),
        _ => vec!["this node is starting and cannot query the other nodes yet".to_owned()],
    };
    let safe = reasons.is_empty();
    Json(CanStop { safe, reasons })
}

/// Returns the progress of a drain.
#[utoipa::path(get, path = "/v1/drain", responses(
    (status = OK, description = "The progress.", body = DrainStatus),
))]
pub(super) async fn drain_status(State(admin): State<Arc<Admin>>) -> Json<DrainStatus> {
    let status = admin.status().await;
    let state = admin.parts.drain.state();
    Json(DrainStatus {
        draining: state.is_draining(),
        clients: state.refuses_clients(),
        leaders: status.map_or(0, |status| status.led().count()),
        connections: admin.parts.admission.connections(),
    })
}

/// Starts a drain and returns at once.
///
/// The request is idempotent, and a restart ends the drain.
#[utoipa::path(post, path = "/v1/drain", request_body = Option<DrainRequest>, responses(
    (status = OK, description = "The progress.", body = DrainStatus),
    (status = BAD_REQUEST, description = "The body is not valid.", body = String),
))]
pub(super) async fn drain(
    State(admin): State<Arc<Admin>>,
    body: Bytes,
) -> Result<Json<DrainStatus>, ApiError> {
    // The content type is not checked, so that `curl -d` cannot drain clients by accident.
    let request = match body.trim_ascii() {
        [] => DrainRequest::default(),
        json => serde_json::from_slice(json).map_err(|error| {
            let text = format!("the body must be empty or like {{\"clients\": false}}: {error}");
            ApiError::new(StatusCode::BAD_REQUEST, ErrorCode::InvalidRequest, text)
        })?,
    };
    admin.parts.drain.request(Some(request));
    Ok(drain_status(State(admin)).await)
}

/// Ends a drain.
///
/// The node accepts clients at once, and its leaderships return gradually.
#[utoipa::path(delete, path = "/v1/drain", responses(
    (status = OK, description = "The state afterwards.", body = DrainStatus),
))]
pub(super) async fn undrain(State(admin): State<Arc<Admin>>) -> Json<DrainStatus> {
    admin.parts.drain.request(None);
    drain_status(State(admin)).await
}
