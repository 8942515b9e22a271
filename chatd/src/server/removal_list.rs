//! Keeps the revocations, bans and deletions beside the backups, and repeats them after the cluster has gone back in
//! time, by the restore of a backup or of a disk snapshot.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, Result};
use chat_proto::ids::UserId;
use chatd_core::base::level::Feature;
use chatd_core::rpc::service::erasure::Query;
use tokio::time::{sleep, timeout};

use crate::base::private_dir::PrivateDir;
use crate::object_storage::backup::removals::UNREPEATED;
use crate::object_storage::backup_format::manifest::time_of_id;
use crate::object_storage::backup_jobs;
use crate::object_storage::destination::Destination;
use crate::object_storage::ownership::Ownership;
use crate::object_storage::repository::Repository;
use crate::settings::Settings;
use crate::shards::caller::Caller;
use crate::shards::erasures;
use crate::shards::removals::{Removal, Subject};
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
/// The file in which a copy keeps its removals until it is promoted.
const WAITING: &str = "REMOVALS_WAITING";
const MAX_FILE_BYTES: u64 = 256 << 20;

/// The removals that an earlier run has saved.
pub(super) fn saved(data: &Path) -> Result<Vec<Removal>> {
    let bytes = PrivateDir::open(data)?.read(WAITING, MAX_FILE_BYTES)?;
    let parsed = bytes.map_or(Ok(Vec::new()), |it| serde_json::from_slice(&it));
    parsed.with_context(|| format!("{} is corrupt: delete it", data.join(WAITING).display()))
}

/// Stores this node's removals for as long as it runs.
pub(super) async fn follow(
    destination: Destination,
    ownership: Arc<Ownership>,
    caller: Caller,
    metrics: Arc<Metrics>,
    data: PathBuf,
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
        let stored = store(&destination, &ownership, &caller, &data).await;
        let waiting = stored.as_ref().map_or_else(|_| recorder.count(), |it| *it);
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
pub(super) async fn flush(
    destination: &Destination,
    ownership: &Ownership,
    caller: &Caller,
    data: &Path,
) {
    let stored = timeout(FLUSH_TIMEOUT, store(destination, ownership, caller, data)).await;
    if !matches!(stored, Ok(Ok(_))) {
        tracing::warn!(
            "the last removals are not stored with the backups, so a restore would undo them"
        );
    }
}

/// Stores the removals that wait, and returns how many of them a copy keeps until it is promoted.
async fn store(
    destination: &Destination,
    ownership: &Ownership,
    caller: &Caller,
    data: &Path,
) -> Result<usize> {
    let recorder = &caller.sessions.removals;
    let mut saved = recorder.storing.lock().await;
    let mut left = recorder.count();
    if left == 0 {
        return Ok(0);
    }
    let jobs = match caller.check_feature(Feature::Backend) {
        Ok(()) => Some(backup_jobs::read(caller).await?),
        Err(_) => None,
    };
    if let Some(jobs) = jobs.filter(|it| it.oldest_backup_ms != 0) {
        let location = ownership.backups.as_ref();
        if ownership.is_read_only(location, caller).await? {
            if *saved != left {
                // No erasure reaches this file.
                let mut all = recorder.oldest(left);
                all.iter_mut().for_each(Removal::clear_texts);
                PrivateDir::open(data)?.replace(WAITING, &serde_json::to_vec(&all)?)?;
                *saved = left;
            }
            return Ok(left);
        }
        let repository = destination.open()?;
        repository
            .check_not_vanished(&jobs, destination.digest())
            .await?;
        while left > 0 {
            let count = left.min(BATCH);
            let mut batch = recorder.oldest(count);
            clear_texts_of_erased(&mut batch, caller).await;
            repository.add_removals(&jobs, batch).await?;
            recorder.forget(count);
            left -= count;
        }
    } else {
        // The first backup will have the effects of all earlier removals.
        recorder.forget(left);
    }
    *saved = 0;
    // If the file stays, the next start stores its removals again, without effect.
    drop(fs::remove_file(data.join(WAITING)));
    Ok(0)
}

/// Keeps the name of an erased user out of the destination, also if the user's shard does not answer.
async fn clear_texts_of_erased(batch: &mut [Removal], caller: &Caller) {
    let mut is_answered = true;
    for removal in batch {
        if let Subject::Tokens { user }
        | Subject::Device { user, .. }
        | Subject::Sanction { user, .. } = removal.subject
            && !(removal.name.is_empty() && removal.reason.is_empty())
        {
            let user = UserId(user);
            if is_answered {
                match erasures::ask_home(caller, user.key(), Query::User { user }).await {
                    Ok(found) if found.erased.as_ref().is_none_or(|it| !it.is_vacant) => continue,
                    asked => is_answered = asked.is_ok(),
                }
            }
            removal.clear_texts();
        }
    }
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
    let mut failures = Vec::new();
    let backup_ms = if let Some(id) = backup {
        time_of_id(id)
    } else {
        let jobs = super::retry::until_answered(|| backup_jobs::read(caller)).await;
        if read_ms == 0 && !repository.has_removals_since(&jobs).await? {
            failures.push(
                "All removals between this disk's last write and the oldest backup: `backup.url` has no list of them."
                    .to_owned(),
            );
        }
        // A snapshot is newer than the last backup that it knows.
        jobs.last_success.map(|it| it.started_ms)
    };
    let records = repository
        .removals(origin, backup_ms.unwrap_or(0), read_ms)
        .await;
    let records = records.context("the list of removals cannot be read")?;
    failures.extend(removals::repeat(caller, records).await);
    report(&settings.data, &failures)
}

/// Adds failures to the file that the status reports.
fn report(data: &Path, failures: &[String]) -> Result<()> {
    if failures.is_empty() {
        return Ok(());
    }
    for failure in failures {
        tracing::warn!(failure, "the restore cannot repeat a removal");
    }
    let folder = PrivateDir::open(data)?;
    let earlier = folder.read(UNREPEATED, MAX_FILE_BYTES)?.unwrap_or_default();
    let earlier = String::from_utf8_lossy(&earlier);
    let lines: BTreeSet<_> = earlier
        .lines()
        .chain(failures.iter().map(String::as_str))
        .collect();
    let text = Vec::from_iter(lines).join("\n") + "\n";
    Ok(folder.replace(UNREPEATED, text.as_bytes())?)
}
