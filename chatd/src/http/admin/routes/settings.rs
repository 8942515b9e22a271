//! `/v1/settings`: reads and changes the settings of the whole cluster, at any node.

use std::{collections::BTreeMap, sync::Arc};

use axum::{Json, body::Bytes, extract::State, http::StatusCode};
use chat_admin::{ClusterSettings, ErrorCode};
use chat_proto::limits::Limits;
use chatd_core::base::level::Feature;
use chatd_core::replication::topology::MoveLimits;
use chatd_core::replication::topology::change::TopologyChange;
use chatd_core::schema::settings::SettingsChange;
use serde::de::IgnoredAny;

use super::body::{invalid, parse};
use crate::http::admin::error::ApiError;
use crate::http::admin::state::Admin;

/// Returns the settings of the cluster.
#[utoipa::path(get, path = "/v1/settings", responses(
    (status = OK, description = "The settings.", body = ClusterSettings),
    (status = CONFLICT, description = "The cluster is not finalized.", body = String),
    (status = SERVICE_UNAVAILABLE, description = "The node is starting, or shard 0 has no leader.", body = String),
))]
pub(super) async fn settings(
    State(admin): State<Arc<Admin>>,
) -> Result<Json<ClusterSettings>, ApiError> {
    apply(&admin, ClusterSettings::default()).await
}

/// Changes the settings that the body names. The request is idempotent.
#[utoipa::path(patch, path = "/v1/settings", request_body = ClusterSettings, responses(
    (status = OK, description = "The settings after the change.", body = ClusterSettings),
    (status = BAD_REQUEST, description = "A name or a value is not valid.", body = String),
    (status = CONFLICT, description = "The cluster is not finalized.", body = String),
    (status = SERVICE_UNAVAILABLE, description = "The node is starting, or shard 0 has no leader.", body = String),
))]
pub(super) async fn set_settings(
    State(admin): State<Arc<Admin>>,
    body: Bytes,
) -> Result<Json<ClusterSettings>, ApiError> {
    const FORM: &str = r#"{"devices": 10, "move_bytes_per_second": 33554432}"#;
    let named: BTreeMap<String, IgnoredAny> = parse(&body, FORM)?;
    let is_unknown = |name: &&String| !ClusterSettings::NAMES.contains(&name.as_str());
    if let Some(name) = named.keys().find(is_unknown) {
        let known = ClusterSettings::NAMES.join(", ");
        return Err(invalid(format!(
            "{name:?} is not a cluster setting that can change; those are {known}"
        )));
    }
    let request = parse(&body, FORM)?;
    check(&request, &admin.parts.limits).map_err(invalid)?;
    apply(&admin, request).await
}

/// Refuses cluster limits above this node's own, by which it sizes its frames and its WAL reserve.
fn check(request: &ClusterSettings, own: &Limits) -> Result<(), String> {
    for (name, value, least, most) in [
        ("group_members", request.group_members, 2, own.group_members),
        ("content_bytes", request.content_bytes, 1, own.content_bytes),
        ("mentions", request.mentions, 0, own.mentions),
    ] {
        if value.is_some_and(|value| !(least..=most).contains(&value)) {
            return Err(format!(
                "{name} must be from {least} to {most}: for a higher value, first raise \
                 `cluster.{name}` in the configuration of every node"
            ));
        }
    }
    if request.devices.is_some_and(|it| !(1..=100).contains(&it)) {
        return Err("devices must be from 1 to 100".into());
    }
    match request.outbox_bytes {
        Some(bytes) if !(1 << 20..=1 << 30).contains(&bytes) => {
            Err("outbox_bytes must be from 1Mi to 1Gi".into())
        }
        _ => Ok(()),
    }
}

async fn apply(admin: &Admin, request: ClusterSettings) -> Result<Json<ClusterSettings>, ApiError> {
    admin.shards()?;
    if !admin.parts.level.get().has(Feature::ClusterSettings) {
        let text = "the cluster's settings need a finalized cluster: upgrade every node, and run \
                    `chatctl cluster finalize`";
        return Err(ApiError::new(
            StatusCode::CONFLICT,
            ErrorCode::Conflict,
            text,
        ));
    }
    // The move limits go first, because only they can still be refused.
    if request.moves_per_node.is_some() || request.move_bytes_per_second.is_some() {
        let handle = admin.topology()?;
        loop {
            let topology = handle.change(TopologyChange::default()).await?;
            let old = topology.move_limits();
            let change = TopologyChange {
                expected_revision: Some(topology.placement_revision),
                limits: Some(MoveLimits {
                    moves_per_node: request.moves_per_node.unwrap_or(old.moves_per_node),
                    bytes_per_second: (request.move_bytes_per_second)
                        .unwrap_or(old.bytes_per_second),
                }),
                ..TopologyChange::default()
            };
            if handle.change_unless_stale(change).await?.is_some() {
                break;
            }
        }
    }
    let change = SettingsChange {
        group_members: request.group_members,
        devices: request.devices,
        content_bytes: request.content_bytes,
        mentions: request.mentions,
        known_users_only: request.known_users_only,
        outbox_bytes: request.outbox_bytes,
        ..SettingsChange::default()
    };
    let committed = admin.change_settings(change).await?;
    let limits = admin.topology().ok().map(|it| it.current().move_limits());
    Ok(Json(ClusterSettings {
        moves_per_node: limits.map(|it| it.moves_per_node),
        move_bytes_per_second: limits.map(|it| it.bytes_per_second),
        ..committed.limits
    }))
}
