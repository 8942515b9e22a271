//! Keeps the revocations, bans and deletions beside the backups, and repeats them after the cluster has gone back in
//! time, by the restore of a backup or of a disk snapshot.

use std::{sync::Arc, time::Duration};

use anyhow::{Context as _, Result};
use chatd_core::base::level::Feature;
use tokio::time::{sleep, timeout};

use crate::base::private_dir::PrivateDir;
use crate::object_storage::backup_format::manifest::time_of_id;
use crate::object_storage::backup_jobs;
use crate::object_storage::destination::Destination;
use crate::object_storage::ownership::Ownership;
use crate::object_storage::repository::Repository;
use crate::settings::Settings;
use crate::shards::caller::Caller;
use crate::telemetry::metrics::Metrics;
use crate::workers::removals;

/// How often a node stores its new removals.
const INTERVAL: Duration = Duration::from_secs(1);
/// The pause after the destination has failed.
const RETRY: Duration = Duration::from_secs(10);
/// How long a shutdown waits for the destination.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);
/// The most removals in one object.
const BATCH: usize = 4_096;
/// The file with the time at which a restored node has read the lists.
const FILE: &str = "REMOVALS_READ";

/// Stores this node's removals for as long as it runs.
pub(super) async fn follow(
    destination: Destination,
    ownership: Arc<Ownership>,
    caller: Caller,
    metrics: Arc<Metrics>,
) {
    let recorder = &caller.sessions.removals;
    loop {
        sleep(INTERVAL).await;
        if let dropped @ 1.. = recorder.tidy() {
            tracing::warn!(
                dropped,
                "too many removals wait for `backup.url`, so a restore would undo some: take a backup"
            );
        }
        let stored = store(&destination, &ownership, &caller).await;
        let waiting = stored.as_ref().map_or_else(|_| recorder.count(), |()| 0);
        metrics
            .backups
            .removals_waiting
            .set(waiting.try_into().unwrap_or(i64::MAX));
        if let Err(error) = stored
            && !backup_jobs::is_refusal(&error)
        {
            let error = format!("{error:#}");
            tracing::warn!(
                error,
                "the list of removals cannot be stored with the backups"
            );
            sleep(RETRY).await;
        }
    }
}

/// Stores the last removals of a node that stops.
pub(super) async fn flush(destination: &Destination, ownership: &Ownership, caller: &Caller) {
    let stored = timeout(FLUSH_TIMEOUT, store(destination, ownership, caller)).await;
    if !matches!(stored, Ok(Ok(()))) {
        tracing::warn!(
            "the last removals are not stored with the backups, so a restore would undo them"
        );
    }
}

/// Stores the removals that wait. A copy keeps them until it is promoted.
async fn store(destination: &Destination, ownership: &Ownership, caller: &Caller) -> Result<()> {
    let recorder = &caller.sessions.removals;
    let _storing = recorder.storing.lock().await;
    let mut left = recorder.count();
    if left == 0 {
        return Ok(());
    }
    let jobs = match caller.check_feature(Feature::Backend) {
        Ok(()) => Some(backup_jobs::read(caller).await?),
        Err(_) => None,
    };
    // The first backup will have the effects of all earlier removals.
    let Some(jobs) = jobs.filter(|it| it.oldest_backup_ms != 0) else {
        recorder.forget(left);
        return Ok(());
    };
    if ownership
        .is_read_only(ownership.backups.as_ref(), caller)
        .await?
    {
        return Ok(());
    }
    let repository = destination.open()?;
    repository
        .check_not_vanished(&jobs, destination.digest())
        .await?;
    while left > 0 {
        let count = left.min(BATCH);
        repository
            .add_removals(&jobs, recorder.oldest(count))
            .await?;
        recorder.forget(count);
        left -= count;
    }
    Ok(())
}

/// Repeats the removals of the cluster `origin` and its successors since a backup, or else since disk snapshots.
pub(super) async fn repeat(
    settings: &Settings,
    repository: &Repository,
    origin: u64,
    backup: Option<&str>,
    caller: &Caller,
) -> Result<()> {
    repeat_from(settings, repository, origin, backup, 0, caller).await
}

/// Records that the restore has repeated the removals that were stored before this time.
pub(super) fn note_repeated(data: &PrivateDir, unix_ms: u64) -> Result<()> {
    Ok(data.replace(FILE, unix_ms.to_string().as_bytes())?)
}

/// Like [`repeat`], but leaves out what the restore has repeated, which this cluster may have undone since.
pub(super) async fn repeat_later(
    settings: &Settings,
    repository: &Repository,
    origin: u64,
    backup: Option<&str>,
    caller: &Caller,
) -> Result<()> {
    let stored = PrivateDir::open(&settings.data)?.read(FILE, 64)?;
    let read_ms = stored.and_then(|it| str::from_utf8(&it).ok()?.parse().ok());
    repeat_from(
        settings,
        repository,
        origin,
        backup,
        read_ms.unwrap_or(0),
        caller,
    )
    .await
}

async fn repeat_from(
    settings: &Settings,
    repository: &Repository,
    origin: u64,
    backup: Option<&str>,
    read_ms: u64,
    caller: &Caller,
) -> Result<()> {
    if !settings.restore.repeat_removals || caller.check_feature(Feature::Backend).is_err() {
        return Ok(());
    }
    let backup_ms = match backup {
        Some(id) => time_of_id(id),
        // A snapshot is newer than the last backup that it knows.
        None => loop {
            if let Ok(jobs) = backup_jobs::read(caller).await {
                break jobs.last_success.map(|it| it.started_ms);
            }
            sleep(INTERVAL).await;
        },
    };
    let records = repository
        .removals(origin, backup_ms.unwrap_or(0), read_ms)
        .await;
    let records = records.context("the list of removals cannot be read")?;
    let count = removals::repeat(caller, records).await;
    tracing::info!(
        count,
        "the restore has repeated the later revocations, bans and deletions"
    );
    Ok(())
}
