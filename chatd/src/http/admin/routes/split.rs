//! `/v1/cluster/split`: starts, cancels and reports a split. The leader of shard 0 carries it out.

use std::{sync::Arc, time::Duration};

use axum::{Json, body::Bytes, extract::State, http::StatusCode};
use chat_admin::{ErrorCode, SplitChange, SplitRequest, SplitSpace, SplitStatus};
use chatd_core::base::level::Feature;
use chatd_core::replication::topology::Topology;
use chatd_core::replication::topology::change::TopologyChange;
use chatd_core::replication::topology::split::doublings_to;
use chatd_core::schema::settings::{RETENTION_PAUSED, SettingsChange};
use tokio::time::{Instant, sleep};

use super::body::{invalid, parse};
use crate::http::admin::error::ApiError;
use crate::http::admin::split::{bytes_after, check, check_retention, complete, view};
use crate::http::admin::state::Admin;
use crate::peer::{self, Footprints, TopologyHandle};

/// How long a cluster may seem unfit before a split is refused.
const CHECK_PATIENCE: Duration = Duration::from_secs(2);

/// Returns the number of shards and the progress of a split, as this node has cached them.
#[utoipa::path(get, path = "/v1/cluster/split", responses(
    (status = OK, description = "The running or the last split.", body = SplitStatus),
    (status = CONFLICT, description = "The node is standalone.", body = String),
    (status = SERVICE_UNAVAILABLE, description = "The node is starting or is not a member.", body = String),
))]
pub(super) async fn split_status(
    State(admin): State<Arc<Admin>>,
) -> Result<Json<SplitStatus>, ApiError> {
    Ok(Json(view(&topology(&admin)?.current())))
}

/// Starts to double the shards until they reach a number, or cancels the remaining doublings.
///
/// The request is idempotent. The number of shards can never be lowered again.
#[utoipa::path(post, path = "/v1/cluster/split", request_body = SplitRequest, responses(
    (status = OK, description = "The doublings, and the disk space that they need.", body = SplitChange),
    (status = BAD_REQUEST, description = "No split reaches this number.", body = String),
    (status = CONFLICT, description = "The node is standalone, the cluster is not finalized or not healthy, or the retention size is too small. Or a member has too little memory or WAL, has no hard links, has paused compaction, or lacks disk space before trimming has ended.", body = String),
    (status = BAD_GATEWAY, description = "A member does not answer.", body = String),
    (status = SERVICE_UNAVAILABLE, description = "The node is starting, or shard 0 has no leader.", body = String),
    (status = INSUFFICIENT_STORAGE, description = "A member lacks disk space.", body = String),
))]
pub(super) async fn split(
    State(admin): State<Arc<Admin>>,
    body: Bytes,
) -> Result<Json<SplitChange>, ApiError> {
    let handle = topology(&admin)?;
    let SplitRequest {
        shards, dry_run, ..
    } = parse(&body, r#"{"shards": 16, "dry_run": true}"#)?;
    if !admin.parts.level.get().has(Feature::Doubling) {
        let text = "a split needs a finalized cluster: upgrade all nodes, then run `chatctl cluster finalize`";
        return Err(ApiError::new(
            StatusCode::CONFLICT,
            ErrorCode::Conflict,
            text,
        ));
    }
    // An empty change returns the committed topology, which the cache may not have yet.
    let before = handle.change(TopologyChange::default()).await?;
    let mut answer = SplitChange::default();
    answer.doublings = doublings_to(before.map().count(), shards).map_err(invalid)?;
    let status = view(&before);
    let accepted = if status.is_running() {
        status.target
    } else {
        status.shards
    };
    if shards > accepted {
        let settings = admin.change_settings(SettingsChange::default()).await?;
        let footprints;
        (answer.nodes, footprints) = check_patiently(&admin, &before, shards).await?;
        check_retention(
            admin.parts.level.get(),
            settings.retention_bytes & !RETENTION_PAUSED,
            &before,
            &footprints,
            shards,
        )?;
        answer.max_stored_bytes = bytes_after(&before, &footprints, shards);
    }
    let change = TopologyChange {
        split_to: Some(shards),
        ..TopologyChange::default()
    };
    let after = if dry_run {
        Arc::new(before.apply(&change)?)
    } else {
        handle.change(change).await?
    };
    (answer.applied, answer.status) = (!dry_run, view(&after));
    Ok(Json(answer))
}

/// Repeats a failed check briefly, because a shard seems to have no leader while it transfers its leadership.
async fn check_patiently(
    admin: &Admin,
    topology: &Topology,
    shards: u32,
) -> Result<(Vec<SplitSpace>, Footprints), ApiError> {
    let membership = admin.membership().ok_or_else(|| admin.not_running())?;
    let measured = peer::footprints(membership, admin.shards()?).await;
    let began = Instant::now();
    loop {
        let statuses = admin.all_statuses().await?;
        let footprints = complete(&statuses, measured.clone());
        let result = check(topology, &statuses, &footprints, shards);
        if result.is_ok() || began.elapsed() >= CHECK_PATIENCE {
            return Ok((result?, footprints));
        }
        sleep(CHECK_PATIENCE / 8).await;
    }
}

fn topology(admin: &Admin) -> Result<TopologyHandle, ApiError> {
    admin.shards()?;
    admin.topology().map_err(|_| {
        let text = "a standalone node cannot split its shards: restart it with peer certificates and its own \
                    peer address in cluster.join, which makes it a cluster of one member";
        ApiError::new(StatusCode::CONFLICT, ErrorCode::Standalone, text)
    })
}
