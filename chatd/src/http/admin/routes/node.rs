//! `/v1/status`, `/v1/node` and `/v1/refusals`: the state of this node, without contacting its peers.

use std::sync::Arc;

use axum::{Json, extract::State};
use chat_admin::{NodeDetails, Phase, Refusals, Status};
use chatd_core::base::level::Level;
use chatd_core::replication::placement::map::SYSTEM;

use crate::http::admin::error::ApiError;
use crate::http::admin::expiry;
use crate::http::admin::readiness::Probe;
use crate::http::admin::state::Admin;

/// Returns a summary of this node, with the same fields in every phase.
#[utoipa::path(get, path = "/v1/status", responses(
    (status = OK, description = "The summary.", body = Status),
))]
pub(super) async fn status(State(admin): State<Arc<Admin>>) -> Json<Status> {
    let shards = admin.status().await;
    let (phase, problem) = admin.early_phase();
    let record = admin.membership().and_then(|it| it.record());
    let process = Status {
        node: admin.parts.node.clone(),
        version: env!("CARGO_PKG_VERSION").into(),
        level: admin.parts.level.get().0,
        supported_level: Level::SUPPORTED.0,
        phase,
        cluster: record.map(|record| record.number()),
        problems: vec![problem.into()],
        draining: admin.parts.drain.state().is_draining(),
        connections: admin.parts.admission.connections(),
        ..Status::default()
    };
    let Some(shards) = shards else {
        return Json(process);
    };
    let problems = admin.problems(Probe::Strict, &shards);
    let leads_system_shard = shards.led().any(|report| report.shard == SYSTEM.0);
    Json(Status {
        phase: Phase::Running,
        ready: problems.is_empty(),
        problems,
        leaders: shards.led().count(),
        replicas: shards.shards.len(),
        leads_system_shard,
        ..process
    })
}

/// Returns this node and each of its replicas.
#[utoipa::path(get, path = "/v1/node", responses(
    (status = OK, description = "The node and its replicas.", body = NodeDetails),
    (status = SERVICE_UNAVAILABLE, description = "The node is starting or awaits bootstrap.", body = String),
))]
pub(super) async fn details(
    State(admin): State<Arc<Admin>>,
) -> Result<Json<NodeDetails>, ApiError> {
    let status = admin.status().await.ok_or_else(|| admin.not_running())?;
    Ok(Json(admin.details(Some(&status))))
}

/// Returns why this node has refused clients, and the validity of its certificates.
#[utoipa::path(get, path = "/v1/refusals", responses(
    (status = OK, description = "The refusals by cause, and the certificates.", body = Refusals),
))]
pub(super) async fn refusals(State(admin): State<Arc<Admin>>) -> Json<Refusals> {
    Json(Refusals {
        refusals: admin.parts.metrics.refusals.reports(),
        certificates: expiry::reports(&admin),
    })
}
