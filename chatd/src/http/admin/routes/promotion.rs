//! `/v1/promote`: makes a cluster the owner of the locations and receivers that it shares with related clusters.

use std::{collections::BTreeSet, sync::Arc};

use axum::{Json, body::Bytes, extract::State, http::StatusCode};
use chat_admin::{BackupReport, ErrorCode, PromoteRequest};
use chatd_core::base::level::Feature;
use chatd_core::features::erasure::procedure::drain;
use chatd_core::replication::placement::map::SYSTEM;
use chatd_core::rpc::service::{Call, Query, Reply};
use chatd_core::runtime::file_sweep;
use chatd_core::schema::command::backup::{BackupStep, Role};

use super::backups::{backup_status, caller, conflict, parse, read, refused};
use crate::http::admin::error::ApiError;
use crate::http::admin::state::Admin;
use crate::object_storage::backup_format::manifest::time_of_id;
use crate::object_storage::backup_jobs;
use crate::object_storage::ownership::{OUTDATED, Ownership, Standing};
use crate::shards::caller::Caller;
use crate::shards::erasures;
use crate::workers::erasure::Eraser;

/// Declares that a restored cluster replaces its source. A copy takes over when the source's lease has expired.
/// An owner whose erasures keep unknown media files searches for them again, and one whose successor has stopped deletes files again.
#[utoipa::path(post, path = "/v1/promote", request_body = PromoteRequest, responses(
    (status = BAD_REQUEST, description = "The body is not valid.", body = String),
    (status = BAD_GATEWAY, description = "The source's lease cannot be read.", body = String),
    (status = OK, description = "The role and the jobs.", body = BackupReport),
    (status = CONFLICT, description = "The cluster is not finalized, is a copy that has deleted files of its source or is older than all of its backups, or is no copy and a related cluster has a lease that has not expired.", body = String),
    (status = SERVICE_UNAVAILABLE, description = "The node is starting, or shard 0 has no leader.", body = String),
))]
pub(super) async fn promote(
    State(admin): State<Arc<Admin>>,
    body: Bytes,
) -> Result<Json<BackupReport>, ApiError> {
    let request: PromoteRequest = parse(&body).map_err(|error| {
        let text = format!(r#"the body must be like {{"if_stopped": true}}: {error}"#);
        ApiError::new(StatusCode::BAD_REQUEST, ErrorCode::InvalidRequest, text)
    })?;
    let caller = caller(&admin)?;
    let standing = admin
        .parts
        .ownership
        .refresh(&caller)
        .await
        .map_err(refused)?;
    let ownership = &admin.parts.ownership;
    let is_replaced = !ownership.neighbours.load().successors.is_empty();
    if is_replaced && !read(ownership.reclaim(&standing)).await? {
        return Err(conflict(
            "the cluster that has replaced this one may still run: stop it, and repeat this after its `backup.lease_s`".into(),
        ));
    }
    if standing.provenance.role() != Role::Owner || standing.provenance.may_keep_files() {
        if !standing.is_finalized {
            return Err(conflict(
                "a promotion needs feature level 6: run `chatctl cluster finalize`".into(),
            ));
        }
        let role = standing.provenance.role();
        if role.acts_as_copy() && read(ownership.lacks_removals(&standing)).await? {
            return Err(conflict(OUTDATED.into()));
        }
        if role == Role::Copy
            && !request.delete_files
            && let count @ 1.. = read(count_deleted_files(&admin, &standing, &caller)).await?
        {
            return Err(conflict(format!(
                "this copy has deleted {count} or more media files of its source's storage, and a promotion would \
                 remove them: if those were tests, restore again; if they were meant, or the deletions were the source's, run `chatctl cluster promote --yes --delete-files`"
            )));
        }
        // An unconfirmed cluster has no role in which it could wait, so it always checks.
        let checks = role == Role::Unconfirmed
            || request.if_stopped && (role.acts_as_copy() || standing.provenance.source_may_run);
        if !checks || read(ownership.has_source_stopped(&standing)).await? {
            backup_jobs::update(&caller, BackupStep::Promote(checks))
                .await
                .map_err(refused)?;
        } else if !role.acts_as_copy() {
            return Err(conflict(
                "the source's lease has not expired: stop the source, and repeat this after its `backup.lease_s`".into(),
            ));
        }
    }
    backup_status(State(admin)).await
}

/// A lower bound on the files that a copy has deleted, and that its promotion would remove from its source's storage.
async fn count_deleted_files(
    admin: &Admin,
    copy: &Standing,
    caller: &Caller,
) -> anyhow::Result<usize> {
    let ownership = &admin.parts.ownership;
    if !ownership
        .is_read_only(ownership.media.as_ref(), caller)
        .await?
    {
        return Ok(0);
    }
    // The restore has repeated the earlier erasures and deletions, which are no tests.
    let read_ms = copy.provenance.repeated.as_ref().map(|it| it.read_ms);
    let backup_ms = copy.provenance.backup.as_deref().and_then(time_of_id);
    let since_ms = read_ms.or(backup_ms).unwrap_or(0);
    let erasures = erasures::list(caller, 0).await?;
    let erased = BTreeSet::from_iter(erasures.iter().filter_map(|it| it.user_since(since_ms)));
    // A restore pauses retention, so whatever has expired in the copy is its own deletion.
    let is_paused = matches!(
        caller.call(SYSTEM, Call::Read(Query::Settings)).await?,
        Reply::Settings(it) if it.is_retention_paused()
    );
    if is_paused && erased.is_empty() && !Ownership::note_deletions(copy, caller).await? {
        return Ok(0);
    }
    let Some(media) = admin.media.get() else {
        anyhow::bail!("the node is starting: try again");
    };
    if caller.check_feature(Feature::FileReferences).is_ok() {
        // The files of a deleted group or message lose their references in the background.
        let cluster = Eraser::without_media(&caller.pinned());
        let shards = Vec::from_iter(caller.shards.walk_order());
        drain(&cluster).await?;
        file_sweep::sweep(&cluster, &shards, false).await?;
        drain(&cluster).await?;
    }
    Ok(media.count_deleted(erased).await?)
}
