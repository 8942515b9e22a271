//! Keeps the revocations, bans and deletions beside the backups, and repeats them after the cluster has gone back in
//! time, by the restore of a backup or of a disk snapshot.

use std::{collections::BTreeSet, path::Path, sync::Arc, time::Duration};

use anyhow::{Context as _, Result};
use chat_proto::ids::UserId;
use chatd_core::base::level::Feature;
use chatd_core::rpc::service::erasure::{Found, Query};
use chatd_core::schema::command::backup::RepeatedRemovals;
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
use crate::shards::mailboxes::Sessions;
use crate::shards::removals::Removal;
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
/// How long a round waits for a user's shard.
const READ_TIMEOUT: Duration = Duration::from_secs(1);
const MAX_FILE_BYTES: u64 = 256 << 20;

/// Saves the waiting removals whenever they change, so that they outlast a crash.
pub(super) async fn keep_saving(sessions: Arc<Sessions>) {
    let mut is_saved = true;
    loop {
        let changed = sessions.removals.changed.notified();
        if is_saved {
            changed.await;
        } else {
            drop(timeout(RETRY, changed).await);
        }
        is_saved = sessions.save_removals().await;
    }
}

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
pub(super) async fn flush(destination: &Destination, ownership: &Ownership, caller: &Caller) {
    let stored = timeout(FLUSH_TIMEOUT, store(destination, ownership, caller)).await;
    let is_saved = caller.sessions.save_removals().await;
    if !matches!(stored, Ok(Ok(_))) {
        tracing::warn!(
            is_saved,
            "the last removals are not stored with the backups, so a restore would undo them until this node runs again"
        );
    }
}

/// Stores the removals that wait, and returns how many of them still wait for a promotion or for their user's shard.
async fn store(destination: &Destination, ownership: &Ownership, caller: &Caller) -> Result<usize> {
    let recorder = &caller.sessions.removals;
    let _storing = recorder.storing.lock().await;
    let (mut left, mut waiting) = (recorder.count(), 0);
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
            return Ok(left);
        }
        let repository = destination.open()?;
        repository
            .check_not_vanished(&jobs, destination.digest())
            .await?;
        // Names and reasons wait for the key, instead of lying in clear text beside encrypted backups.
        let lacks_key = destination.keys_file.is_none()
            && jobs.last_success.iter().any(|it| {
                it.destination == destination.digest()
                    && it.options.is_some_and(|it| it.key.is_some())
            });
        let (map, mut silent) = (caller.map(), BTreeSet::new());
        while left > 0 {
            let count = left.min(BATCH);
            let mut batch = Batch::default();
            for removal in recorder.oldest(count) {
                let Some(user) = removal.user_to_read() else {
                    batch.to_store.push(removal);
                    continue;
                };
                let shard = map.shard_of(user.key());
                let account = match lacks_key || silent.contains(&shard) {
                    true => None,
                    false => read_account(caller, user).await,
                };
                silent.extend(account.is_none().then_some(shard));
                batch.add(removal, account);
            }
            if !batch.to_store.is_empty() {
                repository.add_removals(&jobs, batch.to_store).await?;
            }
            waiting += batch.to_retry.len();
            recorder.forget(count, batch.to_retry);
            left -= count;
        }
    } else {
        // The first backup will have the effects of all earlier removals.
        recorder.forget(left, Vec::new());
    }
    Ok(waiting)
}

async fn read_account(caller: &Caller, user: UserId) -> Option<Found> {
    let read = erasures::ask_home(caller, user.key(), Query::User { user });
    timeout(READ_TIMEOUT, read).await.ok()?.ok()
}

/// The removals of one object, and those that must be stored again.
#[derive(Default)]
struct Batch {
    to_store: Vec<Removal>,
    to_retry: Vec<Removal>,
}

impl Batch {
    /// Adds a removal with what its user's shard has answered. Without an answer the user may be erased, and the shard
    /// may be lost, so the record is stored at once without its texts, and again when it is complete.
    fn add(&mut self, mut removal: Removal, account: Option<Found>) {
        if let Some(account) = account {
            removal.add_account(account);
            self.to_store.push(removal);
            return;
        }
        if !std::mem::replace(&mut removal.is_incomplete, true) {
            let mut nameless = removal.clone();
            nameless.clear_texts();
            self.to_store.push(nameless);
        }
        self.to_retry.push(removal);
    }
}

/// Repeats the removals of the cluster `origin` and its successors since a backup, or else since disk snapshots. It
/// leaves out those that an `earlier` call has repeated, and returns the same for a later call.
pub(super) async fn repeat(
    settings: &Settings,
    repository: &Repository,
    origin: u64,
    backup: Option<&str>,
    earlier: Option<&RepeatedRemovals>,
    caller: &Caller,
) -> Result<Option<RepeatedRemovals>> {
    if !settings.restore.repeat_removals || caller.check_feature(Feature::Backend).is_err() {
        return Ok(None);
    }
    let mut failures = Vec::new();
    let backup_ms = if let Some(id) = backup {
        time_of_id(id)
    } else {
        let jobs = super::retry::until_answered(|| backup_jobs::read(caller)).await;
        if earlier.is_none() && !repository.has_removals_since(&jobs).await? {
            failures.push(
                "All removals between this disk's last write and the oldest backup: `backup.url` has no list of them."
                    .to_owned(),
            );
        }
        // A snapshot is newer than the last backup that it knows.
        jobs.last_success.map(|it| it.started_ms)
    };
    let read = repository.removals(origin, backup_ms.unwrap_or(0), earlier);
    let (records, repeated) = read.await.context("the list of removals cannot be read")?;
    failures.extend(removals::repeat(caller, records).await);
    report(&settings.data, &failures)?;
    Ok(caller
        .check_feature(Feature::Removals)
        .is_ok()
        .then_some(repeated))
}

/// Adds failures to the file that the status reports.
pub(super) fn report(data: &Path, failures: &[String]) -> Result<()> {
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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{Batch, Found};

    #[test]
    fn a_ban_whose_users_shard_does_not_answer_is_stored_again_with_its_name() {
        let subject = json!({"sanction": {"group": null, "user": 7, "is_ban": true}});
        let ban = json!({"subject": subject, "app": "shop", "unix_ms": 1, "name": "eve", "reason": "spam"});
        let mut waiting = vec![serde_json::from_value(ban).unwrap()];
        let stored = [None, None, Some(Found::default())].map(|account| {
            let mut batch = Batch::default();
            batch.add(waiting.pop().unwrap(), account);
            waiting = batch.to_retry;
            let stored = batch.to_store.iter();
            Vec::from_iter(stored.map(|it| json!([it.name, it.reason, it.is_incomplete])))
        });
        let expected = json!([[["", "", true]], [], [["eve", "spam", false]]]);
        assert_eq!(json!(stored), expected);
        assert!(waiting.is_empty());
    }
}
