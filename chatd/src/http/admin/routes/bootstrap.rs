//! `POST /v1/cluster`: bootstraps a cluster.

use std::sync::Arc;

use axum::{
    Json,
    extract::State,
    http::StatusCode,
    response::{IntoResponse as _, Response},
};
use chat_admin::{BootstrapMember, BootstrapRequest, BootstrapResponse, ErrorCode};

use crate::http::admin::error::ApiError;
use crate::http::admin::state::Admin;
use crate::peer::ClusterConfig;
use crate::peer::membership::cluster_config::Member;

/// Bootstraps a cluster from nodes that await it.
///
/// Repeating the request with the same nodes succeeds and changes nothing.
#[utoipa::path(post, path = "/v1/cluster", request_body = BootstrapRequest, responses(
    (status = OK, description = "The initial cluster configuration.", body = BootstrapResponse),
    (status = BAD_REQUEST, description = "A node is not found, or the settings of the nodes differ.", body = String),
    (status = CONFLICT, description = "A node is standalone or belongs to another cluster.", body = String),
    (status = BAD_GATEWAY, description = "A node does not answer.", body = String),
    (status = SERVICE_UNAVAILABLE, description = "The node is starting.", body = String),
))]
pub(super) async fn bootstrap(
    State(admin): State<Arc<Admin>>,
    Json(request): Json<BootstrapRequest>,
) -> Response {
    let Some(membership) = admin.membership() else {
        // Until its shards run, a node without a membership may still get one.
        let text = "this node is standalone and needs no bootstrap: restart it with cluster.join and a peer \
             certificate, which keeps its data, and then run `chatctl cluster add`";
        let standalone = ApiError::new(StatusCode::CONFLICT, ErrorCode::Standalone, text);
        return admin.shards().err().unwrap_or(standalone).into_response();
    };
    match membership.bootstrap(request).await {
        Ok(record) => Json(response(ClusterConfig::clone(&record))).into_response(),
        Err(refused) => refused.into_response(),
    }
}

fn response(record: ClusterConfig) -> BootstrapResponse {
    let member = |member: Member| BootstrapMember {
        node: member.node,
        address: member.address,
        certificate: member.certificate,
        name: member.name,
        zone: member.zone,
        client_address: member.client_address,
        admin_address: member.admin_address,
        version: member.version,
    };
    BootstrapResponse {
        version: record.version,
        cluster: record.cluster,
        name: record.name,
        shards: record.shards,
        nodes: record.nodes.into_iter().map(member).collect(),
        placement: record.placement,
    }
}
