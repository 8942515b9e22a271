//! Keeps the list of erasures beside the backups, and applies it again after the cluster has gone back
//! in time, by the restore of a backup or of a disk snapshot.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use anyhow::{Context as _, Result};
use chatd_core::base::level::Feature;
use chatd_core::replication::placement::map::SYSTEM;
use tokio::time::sleep;

use crate::object_storage::backup_jobs;
use crate::object_storage::destination::Destination;
use crate::object_storage::ownership::Ownership;
use crate::object_storage::repository::Repository;
use crate::shards::caller::Caller;
use crate::shards::erasures::{self, Listed};
use crate::telemetry::metrics::Metrics;
use crate::workers::erasure;

/// How often the leader of shard 0 looks for new erasures.
const POLL: Duration = Duration::from_millis(500);
/// The pause after the destination has failed.
const RETRY: Duration = Duration::from_secs(10);

/// How far the destination has the cluster's erasures.
#[derive(Clone, Copy, Default)]
struct Cursor {
    next_id: u64,
    count: usize,
}

impl Cursor {
    fn after(self, stored: &[Listed]) -> Self {
        Self {
            next_id: stored.last().map_or(self.next_id, |last| last.id + 1),
            count: self.count + stored.len(),
        }
    }
}

/// Uploads each new erasure, whenever this node leads shard 0 and the cluster may write to the destination.
pub(super) async fn follow(
    destination: Destination,
    ownership: Arc<Ownership>,
    caller: Caller,
    metrics: Arc<Metrics>,
) {
    let (mut cursor, failing) = (None, &metrics.backups.erasures_failing);
    loop {
        sleep(POLL).await;
        let stored = async {
            if !caller.shards.leads(SYSTEM).await
                || caller.check_feature(Feature::Erasure).is_err()
                || ownership
                    .is_read_only(ownership.backups.as_ref(), &caller)
                    .await?
            {
                return Ok(None);
            }
            match cursor {
                None => synchronize(&destination, &caller).await.map(Some),
                Some(cursor) => upload(&destination, &caller, cursor).await.map(Some),
            }
        };
        match stored.await {
            Ok(advanced) => {
                cursor = advanced;
                failing.set(0);
            }
            // Shard 0 cannot answer now.
            Err(error) if backup_jobs::is_refusal(&error) => {}
            Err(error) => {
                failing.set(1);
                drop(count(&destination, &ownership, &caller).await);
                let error = format!("{error:#}");
                tracing::warn!(
                    error,
                    "the list of erasures cannot be stored with the backups"
                );
                sleep(RETRY).await;
            }
        }
    }
}

/// The count needs no key, and keeps a restore from overlooking the erasures that cannot be stored.
async fn count(destination: &Destination, ownership: &Ownership, caller: &Caller) -> Result<()> {
    if ownership
        .is_read_only(ownership.backups.as_ref(), caller)
        .await?
    {
        return Ok(());
    }
    let (known, jobs) = (
        erasures::list(caller, 0).await?,
        backup_jobs::read(caller).await?,
    );
    destination
        .open_without_keys()?
        .correct_erasure_count(&jobs, known.len())
        .await
}

/// A new leader stores the erasures that the destination lacks, and applies those that the cluster
/// has forgotten.
async fn synchronize(destination: &Destination, caller: &Caller) -> Result<Cursor> {
    let (known, jobs) = (
        erasures::list(caller, 0).await?,
        backup_jobs::read(caller).await?,
    );
    let repository = destination.open()?;
    let stored = repository.complete_erasures(caller, &jobs, &known).await?;

    let ids: BTreeSet<_> = known.iter().map(|it| it.id).collect();
    let forgotten: Vec<_> = stored
        .erasures()
        .filter(|it| !ids.contains(&it.id))
        .cloned()
        .collect();
    if !forgotten.is_empty() {
        tracing::warn!("the cluster has forgotten stored erasures, and applies them again");
        erasure::reapply(caller, in_order(forgotten)).await?;
    }
    // This is repeated until a missing key is back.
    repository.check_erasures(&stored)?;
    let digest = destination.digest();
    repository.check_not_vanished(&jobs, digest).await?;
    Ok(Cursor::default().after(&known))
}

async fn upload(destination: &Destination, caller: &Caller, cursor: Cursor) -> Result<Cursor> {
    let new = erasures::list(caller, cursor.next_id).await?;
    if new.is_empty() {
        return Ok(cursor);
    }
    let jobs = backup_jobs::read(caller).await?;
    let (repository, digest) = (destination.open()?, destination.digest());
    repository.add_erasures(caller, &jobs, &new).await?;
    let advanced = cursor.after(&new);
    repository
        .count_erasures(jobs.cluster, advanced.count, cursor.count)
        .await?;
    // The erasures are stored again until the share is back.
    repository.check_not_vanished(&jobs, digest).await?;
    Ok(advanced)
}

fn in_order(mut list: Vec<Listed>) -> Vec<Listed> {
    list.sort_by_key(|erasure| erasure.id);
    list.dedup();
    list
}

/// Hides the users whom the cluster `origin` or its successors have erased. It waits for leaders, and returns
/// how many erasures it has left out.
pub(super) async fn reapply(repository: &Repository, origin: u64, caller: &Caller) -> Result<u64> {
    let (list, skipped) = repository
        .erasures(origin)
        .await
        .context("the list of erasures cannot be read")?;
    let (list, mut skipped) = (in_order(list), in_order(skipped));
    skipped.retain(|it| list.binary_search_by_key(&it.id, |it| it.id).is_err());
    for erasure in &skipped {
        tracing::warn!(
            ?erasure,
            "the restore leaves out the erasure of a restored cluster that its source has outlived: repeat it unless that was a rehearsal"
        );
    }
    while let Err(refusal) = erasure::reapply(caller, list.clone()).await {
        tracing::info!(%refusal, "the restore waits to apply later erasures");
        sleep(POLL).await;
    }
    Ok(skipped.len() as u64)
}
