//! The routes that admit a waiting node, replace a member with it, or preview the resulting moves.

use std::sync::Arc;

use axum::{Json, body::Bytes, extract::State, http::StatusCode};
use chat_admin::{AddNodeRequest, ErrorCode, PlacementChange, PreviewRequest};
use chatd_core::replication::topology::Topology;
use chatd_core::replication::topology::change::MAX_MEMBERS;
use chatd_core::replication::topology::planner::{self, Goal};

use super::body::{invalid, parse};
use crate::http::admin::error::ApiError;
use crate::http::admin::moves::Survey;
use crate::http::admin::placement;
use crate::http::admin::state::Admin;
use crate::peer::{self, Membership, PeerStatuses};

/// Admits a node that waits with an empty data directory.
///
/// With `replaces`, the node takes over the replicas of a member that is down, and that member's ID is
/// banned. Otherwise no replica moves. Repeating the request succeeds and changes nothing.
#[utoipa::path(post, path = "/v1/nodes", request_body = AddNodeRequest, responses(
    (status = OK, description = "The new member's ID and the resulting placement.", body = PlacementChange),
    (status = BAD_REQUEST, description = "The body is not valid, or the node advertises a wrong address.", body = String),
    (status = NOT_FOUND, description = "`replaces` names no member.", body = String),
    (status = CONFLICT, description = "The cluster is not finalized, the node has another cluster or version, the old member still answers, or a shard lacks a quorum.", body = String),
    (status = BAD_GATEWAY, description = "No node answers at the address.", body = String),
    (status = SERVICE_UNAVAILABLE, description = "This node is not a running member, or shard 0 has no leader.", body = String),
))]
pub(super) async fn add_node(
    State(admin): State<Arc<Admin>>,
    body: Bytes,
) -> Result<Json<PlacementChange>, ApiError> {
    let request: AddNodeRequest = serde_json::from_slice(&body).map_err(|error| {
        let text = format!("the body must be like {{\"address\": \"HOST:PORT\"}}: {error}");
        ApiError::new(StatusCode::BAD_REQUEST, ErrorCode::InvalidRequest, text)
    })?;
    let topology = admin.topology()?;
    let (membership, statuses) = observe(&admin).await?;
    let change =
        peer::plan_admission(membership, admin.parts.level.get(), &request, &statuses).await?;
    let node = change.add.as_ref().map(|node| placement::id(node.node));
    let changed = match request.dry_run {
        true => Arc::new(topology.current().apply(&change)?),
        false => topology.change(change).await?,
    };
    Ok(Json(PlacementChange {
        applied: !request.dry_run,
        node,
        placement: placement::view(&changed),
        ..PlacementChange::default()
    }))
}

/// Returns the moves that would follow from admitting waiting nodes and rebalancing. It changes nothing.
#[utoipa::path(post, path = "/v1/rebalance/preview", request_body = PreviewRequest, responses(
    (status = OK, description = "The placement that would result, and its moves.", body = PlacementChange),
    (status = BAD_REQUEST, description = "The body is not valid, or a node advertises a wrong address.", body = String),
    (status = CONFLICT, description = "A node would be refused, or there are too few nodes.", body = String),
    (status = BAD_GATEWAY, description = "No node answers at an address.", body = String),
))]
pub(super) async fn preview(
    State(admin): State<Arc<Admin>>,
    body: Bytes,
) -> Result<Json<PlacementChange>, ApiError> {
    let form = r#"{"add": [{"address": "HOST:PORT"}], "replication": 3}"#;
    let request: PreviewRequest = parse(&body, form)?;
    if request.add.len() > MAX_MEMBERS {
        return Err(invalid(format!(
            "`add` can name at most {MAX_MEMBERS} nodes"
        )));
    }
    let (membership, statuses) = observe(&admin).await?;
    let mut before = Topology::clone(&membership.topology());
    for node in &request.add {
        let change = peer::plan_admission(membership, admin.parts.level.get(), node, &statuses);
        before = before.apply(&change.await?)?;
    }
    let survey = Survey(statuses);
    let goal = Goal {
        leave: &[],
        replication: request.replication,
        bytes: &survey.shard_bytes(&before),
        hosts: &survey.hosts(&before),
    };
    let after = before.apply(&planner::plan(&before, goal))?;
    Ok(Json(PlacementChange {
        placement: placement::view(&after),
        bytes_left: survey.moves(&after).bytes_left,
        ..PlacementChange::default()
    }))
}

/// The membership of a finalized member, and the current status of all members.
async fn observe(admin: &Admin) -> Result<(&Membership, PeerStatuses), ApiError> {
    admin.topology()?.check_finalized()?;
    let membership = admin.membership().expect("only a member has a topology");
    Ok((membership, admin.all_statuses().await?))
}
