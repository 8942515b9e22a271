//! `/healthz`, `/readyz` and `/metrics`. The two probes need no token and reveal no secret.

use std::sync::Arc;

use axum::{
    extract::State,
    http::{Uri, header},
    response::IntoResponse,
};
use chat_admin::ErrorCode;

use crate::base::{clock, file_descriptors};
use crate::http::admin::error::ApiError;
use crate::http::admin::gauges::gauge;
use crate::http::admin::readiness::Probe;
use crate::http::admin::state::Admin;

/// The liveness probe.
///
/// It fails only if a thread is lost or hung. A restart does not help against load, recovery,
/// corruption or a slow or full disk, so none of those fails it.
#[utoipa::path(get, path = "/healthz", security(()), responses(
    (status = OK, description = "The process is alive.", body = String),
    (status = SERVICE_UNAVAILABLE, description = "The reasons, one on each line.", body = String),
))]
pub(super) async fn healthz(State(admin): State<Arc<Admin>>) -> Result<&'static str, ApiError> {
    let troubles = admin.parts.watchdog.look(clock::mono_ms());
    if troubles.is_empty() {
        return Ok("ok\n");
    }
    let lines: Vec<_> = troubles.iter().map(ToString::to_string).collect();
    Err(ApiError::unavailable(
        ErrorCode::Unhealthy,
        lines.join("\n"),
    ))
}

/// The readiness probe.
///
/// Without a parameter, every local replica must have caught up and have a leader.
#[utoipa::path(get, path = "/readyz", security(()),
    params(
        ("clients" = Option<String>, Query, description = "Pass if most shards have a leader. The value is ignored."),
        ("serving" = Option<String>, Query, description = "As `clients`, but also pass during a graceful shutdown."),
    ),
    responses(
        (status = OK, description = "The node is ready.", body = String),
        (status = SERVICE_UNAVAILABLE, description = "The reasons, one on each line.", body = String),
    ),
)]
pub(super) async fn readyz(
    State(admin): State<Arc<Admin>>,
    uri: Uri,
) -> Result<&'static str, ApiError> {
    let probe = match uri.query().and_then(|query| query.split(['=', '&']).next()) {
        Some("clients") => Probe::Clients,
        Some("serving") => Probe::Serving,
        _ => Probe::Strict,
    };
    let status = admin.status().await.ok_or_else(|| admin.not_running())?;
    let problems = admin.problems(probe, &status);
    if problems.is_empty() {
        return Ok("ready\n");
    }
    let code = if admin.parts.drain.state().refuses_clients() {
        ErrorCode::Draining
    } else {
        ErrorCode::NotReady
    };
    Err(ApiError::unavailable(code, problems.join("\n")))
}

/// Returns the metrics.
#[utoipa::path(get, path = "/metrics", responses(
    (status = OK, description = "The metrics.", body = String, content_type = "application/openmetrics-text"),
))]
pub(super) async fn metrics(State(admin): State<Arc<Admin>>) -> impl IntoResponse {
    // Taking the status also sets the gauges of the shards.
    let status = admin.status().await;
    if let Ok(shards) = admin.shards().cloned() {
        let measured = tokio::task::spawn_blocking(move || shards.measure_storage());
        measured
            .await
            .expect("measuring the storage does not panic");
    }
    let parts = &admin.parts;
    let metrics = &admin.parts.metrics;
    let passes = |probe| {
        status
            .as_ref()
            .is_some_and(|it| admin.problems(probe, it).is_empty())
    };
    metrics.ready.set(passes(Probe::Strict).into());
    metrics.serving.set(passes(Probe::Clients).into());
    metrics
        .draining
        .set(parts.drain.state().is_draining().into());
    metrics
        .outbound_bytes
        .set(gauge(parts.sessions.queued_bytes()));
    metrics
        .descriptors_exhausted
        .set(gauge(file_descriptors::exhausted()));
    metrics
        .unauthenticated
        .set(gauge(parts.admission.unauthenticated()));
    let peer = admin
        .membership()
        .map(|membership| membership.certificates());
    parts.gauges.measure(metrics, peer);
    if let Ok(shards) = admin.shards() {
        crate::http::admin::gauges::measure_memory(shards, &parts.sessions, metrics);
        metrics.split.shards.set(shards.map().count().into());
    }
    if let Ok(topology) = admin.topology() {
        metrics
            .split
            .show(&crate::http::admin::split::view(&topology.current()));
    }
    let kind = "application/openmetrics-text; version=1.0.0; charset=utf-8";
    ([(header::CONTENT_TYPE, kind)], metrics.encode())
}
