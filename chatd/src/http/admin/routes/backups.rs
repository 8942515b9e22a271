//! `/v1/backups` and `/v1/backup-status`: starts and shows backup jobs and the cluster's role, at any node.

use std::{sync::Arc, time::Duration};

use axum::{
    Json,
    body::Bytes,
    extract::{Path, State},
    http::StatusCode,
};
use chat_admin::{
    Backup, BackupJob, BackupJobKind, BackupJobState, BackupListing, BackupReport, BackupRequest,
    BackupStatus, BackupVerification, Backups, ClusterRole, ErrorCode,
};
use chat_proto::error::{Code, Refusal};
use chatd_core::base::level::Feature;
use chatd_core::schema::command::backup::{self, EndBackupJob, JobKind, Role, Verified};
use chatd_core::schema::command::places::SeenPlaces;

use crate::http::admin::error::ApiError;
use crate::http::admin::left_behind;
use crate::http::admin::state::Admin;
use crate::object_storage::backup::expiry::Class;
use crate::object_storage::backup::plan;
use crate::object_storage::backup::selection::{Ambiguous, NoSuchBackup};
use crate::object_storage::backup::{download::MISSING_MEDIA, removals::UNREPEATED};
use crate::object_storage::backup_format::encryption::BackupKeyError;
use crate::object_storage::backup_format::manifest::{self, Manifest, Summary};
use crate::object_storage::backup_jobs;
use crate::object_storage::destination::Destination;
use crate::object_storage::ownership::READ_ONLY;
use crate::object_storage::repository::Found;
use crate::settings::backup_time::InvalidTime;
use crate::shards::caller::Caller;

/// The time for reading the destination. It stays below the timeout of the port.
const TIMEOUT: Duration = Duration::from_secs(8);
/// The status does not depend on the destination, so it waits only this long for it.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a request waits for an automatic backup to end, before it is refused as it would be for any other job.
const AUTOMATIC_WAIT: Duration = Duration::from_secs(3);

/// Lists the backups in the destination.
#[utoipa::path(get, path = "/v1/backups", responses(
    (status = OK, description = "The backups.", body = BackupListing),
    (status = CONFLICT, description = "`backup.url` is not set.", body = String),
    (status = BAD_GATEWAY, description = "The destination cannot be read.", body = String),
))]
pub(super) async fn list_backups(
    State(admin): State<Arc<Admin>>,
) -> Result<Json<BackupListing>, ApiError> {
    let destination = destination(&admin)?;
    let found = read(async { destination.open()?.backups().await }).await?;
    let mut listing = BackupListing::default();
    for backup in &found {
        if let Ok(manifest) = &backup.manifest
            && manifest.missing_files > 0
        {
            listing
                .missing_media_files
                .insert(backup.id.clone(), manifest.missing_files);
        }
    }
    listing.list = Backups {
        destination: destination.location.to_string(),
        backups: found.into_iter().map(shown_backup).collect(),
    };
    Ok(Json(listing))
}

/// Returns the backup that a restore would choose.
#[utoipa::path(get, path = "/v1/backups/{id}", params(("id" = String, Path, description = "The backup's ID, `latest`, or an RFC 3339 time.")), responses(
    (status = OK, description = "The backup.", body = Backup),
    (status = BAD_REQUEST, description = "The time is not valid.", body = String),
    (status = NOT_FOUND, description = "No backup has this ID, or began by this time.", body = String),
    (status = CONFLICT, description = "`backup.url` is not set, or holds the backups of several clusters.", body = String),
    (status = BAD_GATEWAY, description = "The destination cannot be read.", body = String),
))]
pub(super) async fn find_backup(
    State(admin): State<Arc<Admin>>,
    Path(id): Path<String>,
) -> Result<Json<Backup>, ApiError> {
    let destination = destination(&admin)?;
    let found = read(async { destination.open()?.find(&id).await }).await?;
    Ok(Json(shown_backup(Found {
        cluster: found.cluster,
        id: found.id,
        manifest: found.manifest.map(Manifest::summary),
    })))
}

/// Starts a backup, and returns at once.
#[utoipa::path(post, path = "/v1/backups", request_body = BackupRequest, responses(
    (status = OK, description = "The job.", body = BackupJob),
    (status = BAD_REQUEST, description = "The body or a value is not valid.", body = String),
    (status = CONFLICT, description = "Another job runs, `backup.url` is not set, the keys file is unusable, or the cluster is not finalized.", body = String),
    (status = SERVICE_UNAVAILABLE, description = "The node is starting, or shard 0 has no leader.", body = String),
))]
pub(super) async fn create_backup(
    State(admin): State<Arc<Admin>>,
    body: Bytes,
) -> Result<Json<BackupJob>, ApiError> {
    let request: BackupRequest = parse(&body).map_err(|error| {
        let text =
            format!(r#"the body must be like {{"label": "nightly-1", "keep_last": 7}}: {error}"#);
        ApiError::new(StatusCode::BAD_REQUEST, ErrorCode::InvalidRequest, text)
    })?;
    let destination = destination(&admin)?;
    let caller = caller(&admin)?;
    backup_jobs::after_automatic(&caller, AUTOMATIC_WAIT).await;
    let options = plan::options(destination, &caller);
    let job = backup::BackupJob {
        options: options.map_err(|error| conflict(format!("{error:#}")))?,
        label: request.label,
        keep_last: request.keep_last.unwrap_or(destination.keep_last),
        max_age_s: request.max_age_s.unwrap_or(destination.max_age_s),
        ..job(JobKind::Create, Class::Requested.new_id())
    };
    begin(&admin, job).await
}

/// Returns the newest job, attempt and success, the last verification, and the cluster's role.
#[utoipa::path(get, path = "/v1/backup-status", responses(
    (status = OK, description = "The jobs.", body = BackupReport),
    (status = CONFLICT, description = "The cluster is not finalized.", body = String),
    (status = SERVICE_UNAVAILABLE, description = "The node is starting, or shard 0 has no leader.", body = String),
))]
pub(super) async fn backup_status(
    State(admin): State<Arc<Admin>>,
) -> Result<Json<BackupReport>, ApiError> {
    let caller = caller(&admin)?;
    let ownership = &admin.parts.ownership;
    let standing = ownership.refresh(&caller).await.map_err(refused)?;
    let jobs = backup_jobs::read(&caller).await.map_err(refused)?;
    let mut report = BackupReport::default();
    report.role = match standing.provenance.role() {
        Role::Owner => ClusterRole::Owner,
        Role::Copy => ClusterRole::Copy,
        Role::Successor => ClusterRole::Successor,
        Role::Unconfirmed => ClusterRole::Unconfirmed,
    };
    report
        .restored_backup
        .clone_from(&standing.provenance.backup);
    report.accepted_loss = standing
        .provenance
        .accepted_shards
        .iter()
        .map(u32::to_string)
        .collect();
    report.accepted_loss.extend(
        standing
            .provenance
            .accepts_erasures
            .then(|| "erasures".to_owned()),
    );
    report.restores_media = report.role == ClusterRole::Owner && standing.provenance.lacks_media;
    let data = &admin.parts.gauges.data;
    let has_lines = |name: &str| data.join(name).metadata().is_ok_and(|it| it.len() > 0);
    report.lacks_removals = has_lines(UNREPEATED);
    report.lacks_restored_files = has_lines(MISSING_MEDIA);
    report.skipped_erasures = standing.provenance.skipped_erasures;
    report.kept_files_ms = Some(standing.provenance.kept_files_ms)
        .filter(|it| *it > 0 && report.role != ClusterRole::Copy);
    let is_read_only = ownership.is_read_only(ownership.backups.as_ref(), &caller);
    let inspection = async {
        if let Some(destination) = admin.backups.get() {
            admin.backup_inspection.refresh(destination, &jobs).await;
        }
    };
    let (is_read_only, ..) = tokio::join!(
        tokio::time::timeout(STATUS_TIMEOUT, is_read_only),
        tokio::time::timeout(STATUS_TIMEOUT, ownership.surveyed()),
        tokio::time::timeout(STATUS_TIMEOUT, inspection),
    );
    report.destination = admin.backup_inspection.state(&jobs);
    report.interval_s = (admin.backups.get()).map_or(0, |it| it.active_interval_s(&caller));
    let neighbours = ownership.neighbours.load_full();
    report.read_only = matches!(is_read_only, Ok(Ok(true))).then(|| READ_ONLY.to_owned());
    let hex = |cluster: &u64| format!("{cluster:016x}");
    report.other_clusters = neighbours.with_backups.iter().map(hex).collect();
    report.shared_with = neighbours.shared_with.iter().map(hex).collect();
    report.replaced_by = neighbours.successors.iter().map(hex).collect();
    report.verify_interval_s = admin
        .backups
        .get()
        .filter(|_| standing.is_finalized)
        .map_or(0, |it| it.verify_interval_s);
    left_behind::fill(&admin, &jobs, &mut report);
    report.verification = verification(&admin, &jobs).map(|it| {
        let mut shown = BackupVerification::default();
        (shown.backup, shown.ended_ms, shown.error) = (it.backup, it.ended_ms, it.error);
        shown.last_damage_ms = Some(it.damaged_ms).filter(|it| *it != 0);
        shown
    });
    report.missing_media_files = jobs.last_success.as_ref().map_or(0, |it| it.missing_files);
    report.status = BackupStatus {
        job: jobs.job.map(shown_job),
        last_attempt: jobs.last_attempt.map(shown_job),
        last_success: jobs.last_success.map(shown_job),
    };
    Ok(Json(report))
}

/// Starts to verify a backup, and returns at once.
#[utoipa::path(post, path = "/v1/backups/{id}/verify", params(("id" = String, Path, description = "The backup's ID, an RFC 3339 time, or `latest` for this cluster's newest.")), responses(
    (status = OK, description = "The job.", body = BackupJob),
    (status = BAD_REQUEST, description = "The time is not valid.", body = String),
    (status = NOT_FOUND, description = "No backup has this ID.", body = String),
    (status = CONFLICT, description = "Another job runs, `backup.url` is not set, or the backup's key is missing.", body = String),
    (status = BAD_GATEWAY, description = "The destination cannot be read.", body = String),
    (status = SERVICE_UNAVAILABLE, description = "The node is starting, or shard 0 has no leader.", body = String),
))]
pub(super) async fn verify_backup(
    State(admin): State<Arc<Admin>>,
    Path(id): Path<String>,
) -> Result<Json<BackupJob>, ApiError> {
    let destination = destination(&admin)?;
    let caller = caller(&admin)?;
    backup_jobs::after_automatic(&caller, AUTOMATIC_WAIT).await;
    let jobs = backup_jobs::read(&caller).await.map_err(refused)?;
    let chosen = async {
        let repository = destination.open()?;
        // The job fails for a backup that has vanished, so that the status shows the loss.
        let vanished = repository.vanished(&jobs, destination.digest()).await?;
        match vanished.filter(|last| id == manifest::LATEST || id == *last) {
            Some(last) => Ok(last),
            None => Ok(repository
                .find_for(jobs.cluster, &id)
                .await?
                .check_key()?
                .id),
        }
    };
    let backup = read(chosen).await?;
    begin(&admin, job(JobKind::Verify, backup)).await
}

/// Starts to delete a backup, and returns at once. If the backup is being created or verified, that
/// job is cancelled instead.
#[utoipa::path(delete, path = "/v1/backups/{id}", params(("id" = String, Path, description = "The backup's ID.")), responses(
    (status = OK, description = "The job that was started or cancelled.", body = BackupJob),
    (status = NOT_FOUND, description = "No backup has this ID.", body = String),
    (status = CONFLICT, description = "Another job runs, `backup.url` is not set, or the backup is another cluster's.", body = String),
    (status = BAD_GATEWAY, description = "The destination cannot be read.", body = String),
    (status = SERVICE_UNAVAILABLE, description = "The node is starting, or shard 0 has no leader.", body = String),
))]
pub(super) async fn delete_backup(
    State(admin): State<Arc<Admin>>,
    Path(id): Path<String>,
) -> Result<Json<BackupJob>, ApiError> {
    let caller = caller(&admin)?;
    let jobs = backup_jobs::read(&caller).await.map_err(refused)?;
    let is_cancelled = |it: &&backup::BackupJob| it.backup == id && it.kind() != JobKind::Delete;
    if let Some(running) = jobs.running().filter(is_cancelled) {
        let end = EndBackupJob {
            number: running.number,
            error: Some("the job was cancelled".to_owned()),
            ..EndBackupJob::default()
        };
        let ended = backup_jobs::end(&caller, end).await.map_err(refused)?;
        return Ok(Json(shown_job(ended.job.unwrap_or_default())));
    }
    let destination = destination(&admin)?;
    backup_jobs::after_automatic(&caller, AUTOMATIC_WAIT).await;
    // A failed backup or deletion has left objects and no manifest.
    let mut known = jobs.last_attempt.iter().chain(&jobs.job);
    let has_failed =
        known.any(|it| it.backup == id && it.error.is_some() && it.kind() != JobKind::Verify);
    // Deleting the last good backup is how an operator accepts that the destination has lost it.
    let may_remain = jobs.oldest_backup_ms != 0;
    let is_last_good = may_remain && jobs.last_success.as_ref().is_some_and(|it| it.backup == id);
    let lineage = [&jobs.ancestors[..], &[jobs.cluster]].concat();
    let remaining = async { destination.open()?.backups_of(&lineage).await };
    let has_vanished = is_last_good && read(remaining).await?.is_empty();
    if !has_failed && !has_vanished {
        let found = read(async { destination.open()?.find_for(jobs.cluster, &id).await }).await?;
        if found.id != id {
            return Err(conflict(format!("name the backup by its ID, {}", found.id)));
        }
        if found.cluster != jobs.cluster && !jobs.ancestors.contains(&found.cluster) {
            let other = found.cluster;
            return Err(conflict(format!(
                "backup {id} belongs to cluster {other:016x}: delete it there"
            )));
        }
    }
    begin(&admin, job(JobKind::Delete, id)).await
}

/// The last verification, unless it concerns another destination. Shard 0 learns of a new one only with the next job.
fn verification(admin: &Admin, jobs: &backup::Backups) -> Option<Verified> {
    let has_moved = |it: &Destination| ![0, it.digest()].contains(&jobs.destination);
    let verified = jobs.verified.clone().filter(|it| it.ended_ms != 0);
    verified.filter(|_| !admin.backups.get().is_some_and(has_moved))
}

/// Records that the data in earlier destinations, in earlier media storage and on removed disks is deleted, so that erasures can become `complete`.
#[utoipa::path(delete, path = "/v1/earlier-backups", responses(
    (status = OK, description = "The jobs.", body = BackupStatus),
    (status = CONFLICT, description = "The cluster is not finalized, is a copy or has no verified backup, or `restore.url` still holds backups.", body = String),
    (status = SERVICE_UNAVAILABLE, description = "The node is starting, or shard 0 has no leader.", body = String),
))]
pub(super) async fn forget_earlier_backups(
    State(admin): State<Arc<Admin>>,
) -> Result<Json<BackupStatus>, ApiError> {
    let caller = caller(&admin)?;
    let early = "this needs feature level 4: run `chatctl cluster finalize`";
    caller
        .check_feature(Feature::Privacy)
        .map_err(|_| conflict(early.into()))?;
    let standing = admin.parts.ownership.refresh(&caller).await;
    if standing.map_err(refused)?.provenance.role().acts_as_copy() {
        return Err(conflict(
            "this cluster is a copy, so the earlier backups belong to its source: promote it first"
                .into(),
        ));
    }
    let jobs = backup_jobs::read(&caller).await.map_err(refused)?;
    if jobs.places.as_ref().is_some_and(|it| it.needs_search) {
        return Err(conflict(
            "the nodes have not yet found every media file in `media.url`: keep the earlier storage, and see `chatctl backup status`"
                .into(),
        ));
    }
    let ownership = &admin.parts.ownership;
    if ownership.has_earlier_backups(&jobs.ancestors).await {
        return Err(conflict(
            "`restore.url` still holds backups of this cluster's source: delete them once this cluster has a verified backup"
                .into(),
        ));
    }
    let is_verified = verification(&admin, &jobs).is_some_and(|it| it.error.is_none());
    if admin.backups.get().is_some() && !is_verified {
        return Err(conflict(
            "this cluster has no verified backup: run `chatctl backup create` and `chatctl backup verify` before you delete the earlier backups"
                .into(),
        ));
    }
    let earlier_media = jobs.places.iter().flat_map(|it| &it.earlier_media);
    let seen = SeenPlaces {
        destination: jobs.destination,
        earlier_media: earlier_media.map(|it| it.digest).collect(),
        disks: jobs.removed_disks,
    };
    let media = admin
        .media
        .get()
        .filter(|it| !seen.earlier_media.is_empty() && it.is_on())
        .cloned();
    let end = EndBackupJob {
        only_destination: Some(admin.backups.get().map_or(0, Destination::digest)),
        seen: caller
            .check_feature(Feature::Places)
            .is_ok()
            .then_some(seen),
        ..EndBackupJob::default()
    };
    // With many erased users this outlasts the request, which would cancel it.
    let task = tokio::spawn(async move {
        if let Some(media) = media {
            media.check_location().await?;
            media.remove_erased_copies().await?;
        }
        backup_jobs::end(&caller, end).await
    });
    let stopping = |_| conflict("the node is stopping: try again".into());
    task.await.map_err(stopping)?.map_err(refused)?;
    Ok(Json(backup_status(State(admin)).await?.0.status))
}

pub(super) fn parse<T: Default + serde::de::DeserializeOwned>(body: &[u8]) -> Result<T, String> {
    let text = chat_input::text::decode(body).map_err(|error| error.to_string())?;
    if text.trim().is_empty() {
        return Ok(T::default());
    }
    serde_json::from_str(&text).map_err(|error| error.to_string())
}

fn job(kind: JobKind, backup: String) -> backup::BackupJob {
    backup::BackupJob {
        kind: kind.into(),
        backup,
        ..backup::BackupJob::default()
    }
}

async fn begin(admin: &Admin, mut job: backup::BackupJob) -> Result<Json<BackupJob>, ApiError> {
    let caller = caller(admin)?;
    let ownership = &admin.parts.ownership;
    ownership.refresh(&caller).await.map_err(refused)?;
    if read(ownership.is_read_only(ownership.backups.as_ref(), &caller)).await? {
        return Err(conflict(READ_ONLY.into()));
    }
    if caller.check_feature(Feature::Privacy).is_ok() {
        job.destination = destination(admin)?.digest();
    }
    let job = backup_jobs::begin(&caller, job).await.map_err(refused)?;
    Ok(Json(shown_job(job)))
}

pub(super) fn conflict(text: String) -> ApiError {
    ApiError::new(StatusCode::CONFLICT, ErrorCode::Conflict, text)
}

fn destination(admin: &Admin) -> Result<&Destination, ApiError> {
    let unset = "backups need a destination: set `backup.url` on every node";
    admin.backups.get().ok_or_else(|| conflict(unset.into()))
}

pub(super) fn caller(admin: &Admin) -> Result<Caller, ApiError> {
    let caller = Caller::new(Arc::clone(&admin.parts.sessions), admin.shards()?.clone());
    let early =
        "backups need a finalized cluster: upgrade all nodes, then run `chatctl cluster finalize`";
    caller
        .check_feature(Feature::Backups)
        .map_err(|_| conflict(early.into()))?;
    Ok(caller)
}

pub(super) fn refused(Refusal { code, message, .. }: Refusal) -> ApiError {
    match code {
        Code::InvalidArgument => {
            ApiError::new(StatusCode::BAD_REQUEST, ErrorCode::InvalidRequest, message)
        }
        code if code.retryable() => ApiError::unavailable(ErrorCode::Unavailable, message),
        _ => conflict(message),
    }
}

/// Awaits a read of the destination.
pub(super) async fn read<T>(
    reading: impl Future<Output = anyhow::Result<T>>,
) -> Result<T, ApiError> {
    let failed = |text| ApiError::new(StatusCode::BAD_GATEWAY, ErrorCode::Unavailable, text);
    match tokio::time::timeout(TIMEOUT, reading).await {
        Ok(Ok(read)) => Ok(read),
        Ok(Err(error)) if error.is::<NoSuchBackup>() => Err(ApiError::new(
            StatusCode::NOT_FOUND,
            ErrorCode::NotFound,
            error.to_string(),
        )),
        Ok(Err(error)) if error.is::<InvalidTime>() => Err(ApiError::new(
            StatusCode::BAD_REQUEST,
            ErrorCode::InvalidRequest,
            error.to_string(),
        )),
        Ok(Err(error)) if error.is::<BackupKeyError>() || error.is::<Ambiguous>() => {
            Err(conflict(format!("{error:#}")))
        }
        Ok(Err(error)) => Err(failed(format!("{error:#}"))),
        Err(_) => Err(failed(
            "the destination in `backup.url` does not answer in time".into(),
        )),
    }
}

fn shown_job(job: backup::BackupJob) -> BackupJob {
    BackupJob {
        number: job.number,
        kind: match job.kind() {
            JobKind::Create => BackupJobKind::Create,
            JobKind::Verify => BackupJobKind::Verify,
            JobKind::Delete => BackupJobKind::Delete,
        },
        state: match (job.ended_ms, &job.error) {
            (None, _) => BackupJobState::Running,
            (Some(_), None) => BackupJobState::Succeeded,
            (Some(_), Some(_)) => BackupJobState::Failed,
        },
        backup: job.backup,
        label: job.label,
        error: job.error,
        started_ms: job.started_ms,
        ended_ms: job.ended_ms,
        total_bytes: job.total_bytes,
        done_bytes: job.done_bytes,
        uploaded_bytes: job.uploaded_bytes,
    }
}

fn shown_backup(found: Found<Summary>) -> Backup {
    let known = Backup {
        id: found.id,
        cluster: format!("{:016x}", found.cluster),
        ..Backup::default()
    };
    match found.manifest {
        Ok(manifest) => Backup {
            shards: manifest.shards,
            bytes: manifest.bytes,
            label: manifest.label,
            created_ms: manifest.created_ms,
            version: manifest.version,
            ..known
        },
        Err(error) => Backup {
            error: Some(format!("{error:#}")),
            ..known
        },
    }
}
