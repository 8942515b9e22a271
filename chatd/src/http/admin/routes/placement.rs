//! The routes that read and change the placement of shards, and that decommission and remove nodes.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use axum::{
    Json,
    body::Bytes,
    extract::{Path, Query, State},
    http::StatusCode,
};
use chat_admin::{
    DecommissionRequest, ErrorCode, Moves, Placement, PlacementChange, PlacementRequest,
    RebalanceRequest,
};
use chatd_core::replication::topology::Topology;
use chatd_core::replication::topology::change::{Desired, TopologyChange};
use chatd_core::replication::topology::planner::{self, Goal};
use serde::Deserialize;

use super::body::{invalid, parse};
use crate::http::admin::error::ApiError;
use crate::http::admin::moves::Survey;
use crate::http::admin::placement::view;
use crate::http::admin::state::Admin;

/// How long a long poll waits. It stays below the port's request timeout.
const POLL_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_FREE_PERCENT: u8 = 90;

type Changed = Result<Json<PlacementChange>, ApiError>;

#[derive(Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct Poll {
    /// Waits up to 5 s for a `topology_revision` above this one.
    after: Option<u64>,
}

/// Returns the members and the placement of every shard, as this node has cached them.
#[utoipa::path(get, path = "/v1/placement", params(Poll), responses(
    (status = OK, description = "The placement.", body = Placement),
    (status = CONFLICT, description = "The node is standalone.", body = String),
    (status = SERVICE_UNAVAILABLE, description = "The node is starting or is not a member.", body = String),
))]
pub(super) async fn placement(
    State(admin): State<Arc<Admin>>,
    Query(Poll { after }): Query<Poll>,
) -> Result<Json<Placement>, ApiError> {
    let handle = admin.topology()?;
    if let Some(after) = after {
        let mut watch = handle.watch();
        let newer = watch.wait_for(|topology| topology.revision > after);
        // An unchanged placement is a valid answer too.
        drop(tokio::time::timeout(POLL_TIMEOUT, newer).await);
    }
    Ok(Json(view(&handle.current())))
}

/// Sets the desired placement of shards, if the placement is still at the given revision.
#[utoipa::path(put, path = "/v1/placement", request_body = PlacementRequest, responses(
    (status = OK, description = "The new placement and its moves.", body = PlacementChange),
    (status = BAD_REQUEST, description = "A shard's nodes are not valid.", body = String),
    (status = NOT_FOUND, description = "A node is not a member.", body = String),
    (status = CONFLICT, description = "The revision is stale, or the cluster is not finalized.", body = String),
    (status = INSUFFICIENT_STORAGE, description = "A target lacks disk space.", body = String),
))]
pub(super) async fn set_placement(State(admin): State<Arc<Admin>>, body: Bytes) -> Changed {
    let form = r#"{"revision": 7, "shards": [{"shard": 1, "desired": ["NODE", "NODE", "NODE"]}]}"#;
    let request: PlacementRequest = parse(&body, form)?;
    let mut change = TopologyChange {
        expected_revision: Some(request.revision),
        ..TopologyChange::default()
    };
    let mut named = BTreeSet::new();
    for placement in &request.shards {
        if !named.insert(placement.shard) {
            return Err(invalid(format!("shard {} appears twice", placement.shard)));
        }
        let shard = placement.shard.into();
        let nodes = node_ids(&placement.desired)?;
        change.desired.push(Desired { shard, nodes });
    }
    commit(&admin, Checks::default(), |_, _| change.clone()).await
}

/// Plans a balanced placement with few moves, and starts them. The request is idempotent.
#[utoipa::path(post, path = "/v1/rebalance", request_body = Option<RebalanceRequest>, responses(
    (status = OK, description = "The new placement and its moves.", body = PlacementChange),
    (status = CONFLICT, description = "There are too few nodes, or the cluster is not finalized.", body = String),
    (status = BAD_GATEWAY, description = "A target does not answer.", body = String),
    (status = INSUFFICIENT_STORAGE, description = "A target lacks disk space.", body = String),
))]
pub(super) async fn rebalance(State(admin): State<Arc<Admin>>, body: Bytes) -> Changed {
    let request: RebalanceRequest = parse(&body, r#"{"replication": 3, "dry_run": true}"#)?;
    let checks = Checks {
        dry_run: request.dry_run,
        min_free_percent: None,
    };
    commit(&admin, checks, |topology, survey| {
        let goal = Goal {
            leave: &[],
            replication: request.replication,
            bytes: &survey.shard_bytes(topology),
            hosts: &survey.hosts(topology),
        };
        planner::plan(topology, goal)
    })
    .await
}

/// Starts to move all replicas off a member. The request is idempotent.
#[utoipa::path(post, path = "/v1/nodes/{node}/decommission", request_body = Option<DecommissionRequest>,
    params(("node" = String, Path, description = "The ID of the member.")),
    responses(
        (status = OK, description = "The new placement and its moves.", body = PlacementChange),
        (status = NOT_FOUND, description = "A node is not a member.", body = String),
        (status = CONFLICT, description = "Too few nodes would remain, or the cluster is not finalized.", body = String),
        (status = BAD_GATEWAY, description = "A target does not answer.", body = String),
        (status = INSUFFICIENT_STORAGE, description = "A target lacks disk space.", body = String),
    ),
)]
pub(super) async fn decommission(
    State(admin): State<Arc<Admin>>,
    Path(node): Path<String>,
    body: Bytes,
) -> Changed {
    let form = r#"{"with": ["NODE"], "min_free_percent": 20, "dry_run": true}"#;
    let mut request: DecommissionRequest = parse(&body, form)?;
    if request.min_free_percent > Some(MAX_FREE_PERCENT) {
        let text = format!("min_free_percent must be from 0 to {MAX_FREE_PERCENT}");
        return Err(invalid(text));
    }
    request.with.push(node);
    let leave = &node_ids(&request.with)?;
    let checks = Checks {
        dry_run: request.dry_run,
        min_free_percent: request.min_free_percent,
    };
    commit(&admin, checks, |topology, survey| {
        let goal = Goal {
            leave,
            replication: None,
            bytes: &survey.shard_bytes(topology),
            hosts: &survey.hosts(topology),
        };
        planner::plan(topology, goal)
    })
    .await
}

/// Keeps a member that is being decommissioned. A rebalance then moves replicas back to it.
#[utoipa::path(delete, path = "/v1/nodes/{node}/decommission",
    params(("node" = String, Path, description = "The ID of the member.")),
    responses(
        (status = OK, description = "The new placement.", body = PlacementChange),
        (status = NOT_FOUND, description = "The node is not a member.", body = String),
    ),
)]
pub(super) async fn cancel_decommission(
    State(admin): State<Arc<Admin>>,
    Path(node): Path<String>,
) -> Changed {
    let change = TopologyChange {
        stay: vec![node_id(&node)?],
        ..TopologyChange::default()
    };
    commit(&admin, Checks::default(), |_, _| change.clone()).await
}

/// Removes a member that no placement names. Its ID can never join again.
#[utoipa::path(delete, path = "/v1/nodes/{node}",
    params(("node" = String, Path, description = "The ID of the member.")),
    responses(
        (status = OK, description = "The node is removed.", body = PlacementChange),
        (status = NOT_FOUND, description = "The node was never a member.", body = String),
        (status = CONFLICT, description = "A placement names the node.", body = String),
    ),
)]
pub(super) async fn remove(State(admin): State<Arc<Admin>>, Path(node): Path<String>) -> Changed {
    let change = TopologyChange::remove(node_id(&node)?);
    commit(&admin, Checks::default(), |_, _| change.clone()).await
}

/// Returns the unfinished moves and their progress.
#[utoipa::path(get, path = "/v1/moves", responses(
    (status = OK, description = "The moves.", body = Moves),
    (status = CONFLICT, description = "The node is standalone.", body = String),
))]
pub(super) async fn moves(State(admin): State<Arc<Admin>>) -> Result<Json<Moves>, ApiError> {
    let handle = admin.topology()?;
    Ok(Json(survey(&admin).await?.moves(&handle.current())))
}

/// Cancels all decommissions and moves. Moves that restore a lost replica continue.
#[utoipa::path(delete, path = "/v1/moves", responses(
    (status = OK, description = "The new placement, and the moves that continue.", body = PlacementChange),
    (status = SERVICE_UNAVAILABLE, description = "Shard 0 has no leader.", body = String),
))]
pub(super) async fn cancel_moves(State(admin): State<Arc<Admin>>) -> Changed {
    commit(&admin, Checks::default(), |topology, _| {
        topology.cancellation()
    })
    .await
}

#[derive(Clone, Copy, Default)]
struct Checks {
    dry_run: bool,
    min_free_percent: Option<u8>,
}

/// Computes a change from the committed topology and the members' statuses, checks it, and commits it.
/// A stale change is computed again, until the port's request timeout. If the client named the
/// revision, the next attempt refuses the change as stale.
async fn commit(
    admin: &Admin,
    checks: Checks,
    change: impl Fn(&Topology, &Survey) -> TopologyChange,
) -> Changed {
    let handle = admin.topology()?;
    loop {
        // An empty change returns the committed topology, which the cache may not have yet.
        let (before, survey) =
            tokio::join!(handle.change(TopologyChange::default()), survey(admin));
        let before = before?;
        let survey = survey?;
        let change = change(&before, &survey);
        let mut after = Arc::new(before.apply(&change)?);
        survey.check_targets(&before, &after, checks.min_free_percent)?;
        survey.check_quorums(&before, &after)?;
        if !checks.dry_run && after != before {
            let Some(committed) = handle.change_unless_stale(change).await? else {
                continue;
            };
            after = committed;
        }
        return Ok(Json(PlacementChange {
            applied: !checks.dry_run,
            node: None,
            placement: view(&after),
            bytes_left: survey.moves(&after).bytes_left,
        }));
    }
}

async fn survey(admin: &Admin) -> Result<Survey, ApiError> {
    Ok(Survey(admin.all_statuses().await?))
}

fn node_ids(texts: &[String]) -> Result<Vec<u64>, ApiError> {
    texts.iter().map(|text| node_id(text)).collect()
}

fn node_id(text: &str) -> Result<u64, ApiError> {
    u64::from_str_radix(text.trim(), 16).map_err(|_| {
        let text = format!("{text:?} is not a node ID: GET /v1/placement lists the members' IDs");
        ApiError::new(StatusCode::NOT_FOUND, ErrorCode::NotFound, text)
    })
}
