//! Expires and deletes backups, and removes the objects that no backup needs.
//!
//! It runs only as the last step of a job, so no upload is under way. A manifest goes before its
//! objects, and nothing is removed from a cluster's folder while one of its manifests is unreadable.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, anyhow};
use chat_core::command::{BackupJob, Backups};
use chat_wire::error::{Code, Refusal};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use object_store::path::Path;

use super::{
    jobs,
    repository::{self, REQUESTS, Repository},
};
use crate::caller::Caller;

/// The objects that are deleted before the job is confirmed again.
const BATCH: usize = 64;

/// The last step of a job.
pub(super) struct Cleanup<'a> {
    pub(super) caller: &'a Caller,
    pub(super) repository: &'a Repository,
    pub(super) job: &'a BackupJob,
    /// The state of shard 0, for the cluster's ID and ancestors.
    pub(super) jobs: &'a Backups,
}

/// Whether a backup with this many newer ones has expired.
fn has_expired(job: &BackupJob, newer: usize, created_ms: u64) -> bool {
    let is_surplus = job.keep_last > 0 && newer >= job.keep_last as usize;
    let age_ms = job.started_ms.saturating_sub(created_ms);
    is_surplus || (job.max_age_s > 0 && age_ms > job.max_age_s.saturating_mul(1_000))
}

impl Cleanup<'_> {
    fn lineage(&self) -> Vec<u64> {
        [&self.jobs.ancestors[..], &[self.jobs.cluster]].concat()
    }

    /// Deletes this cluster's backups that have expired. The job's own backup always stays.
    pub(super) async fn expire(&self) -> Result<()> {
        let cluster = self.jobs.cluster;
        let mut expired = Vec::new();
        let all = self.repository.backups_of(&[cluster]).await?;
        let readable = all.iter().filter_map(|it| it.manifest.as_ref().ok());
        let others = readable.filter(|it| it.id != self.job.backup).rev();
        for (newer, manifest) in (1..).zip(others) {
            if has_expired(self.job, newer, manifest.created_ms) {
                tracing::info!(backup = manifest.id, "a backup has expired");
                expired.push(repository::manifest_path(cluster, &manifest.id));
            }
        }
        self.remove(&expired).await?;
        self.sweep(cluster).await
    }

    /// Deletes the job's backup. It may belong to a cluster from which this one was restored.
    pub(super) async fn delete(&self) -> Result<()> {
        let all = self.repository.backups_of(&self.lineage()).await?;
        let found = all.iter().find(|it| it.id == self.job.backup);
        // Without a manifest, the backup has failed or this job is resumed.
        for cluster in found.map_or_else(|| self.lineage(), |it| vec![it.cluster]) {
            let manifest = repository::manifest_path(cluster, &self.job.backup);
            self.remove(&[manifest]).await?;
            let swept = self.sweep(cluster).await;
            swept.context("the backup is deleted, but its objects remain")?;
        }
        Ok(())
    }

    /// When the oldest backup of this cluster or of its ancestors started, or 0 without any. It is
    /// `None` if a manifest cannot be read.
    pub(super) async fn oldest_ms(&self) -> Result<Option<u64>> {
        let all = self.repository.backups_of(&self.lineage()).await?;
        let times = all
            .iter()
            .map(|it| Some(it.manifest.as_ref().ok()?.created_ms));
        let times: Option<Vec<_>> = times.collect();
        Ok(times.map(|times| times.into_iter().min().unwrap_or(0)))
    }

    /// Removes the lists and segments that no manifest of the cluster names.
    async fn sweep(&self, cluster: u64) -> Result<()> {
        // Objects are listed first, so that none is judged by manifests older than itself.
        let mut unneeded = BTreeSet::new();
        for name in ["lists", "segments"] {
            let folder = repository::folder(cluster, name);
            unneeded.extend(self.repository.sizes(&folder).await?.into_keys());
        }
        for found in self.repository.backups_of(&[cluster]).await? {
            let id = found.id;
            let blocked = |error| anyhow!("{error:#}; delete backup {id} to free the space");
            let manifest = found.manifest.map_err(blocked)?;
            let lists = self.repository.lists(cluster, &manifest).await;
            for (shard, list) in manifest.shards.iter().zip(lists.map_err(blocked)?) {
                unneeded.remove(&repository::list_path(cluster, &shard.list));
                for piece in repository::all_pieces(cluster, &list) {
                    unneeded.remove(&piece.path);
                }
            }
        }
        self.remove(&Vec::from_iter(unneeded)).await
    }

    /// Deletes objects while the job runs. A later backup may rely on those that are left.
    async fn remove(&self, paths: &[Path]) -> Result<()> {
        for batch in paths.chunks(BATCH) {
            let jobs = jobs::read(self.caller).await?;
            if jobs.running().map(|it| it.number) != Some(self.job.number) {
                return Err(Refusal::new(Code::Conflict, "the job has ended").into());
            }
            let deletes: Vec<_> = batch.iter().map(|it| self.repository.delete(it)).collect();
            let deletes = stream::iter(deletes).buffer_unordered(REQUESTS);
            deletes.try_collect::<()>().await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_expires_by_either_limit_and_never_without_one() {
        let job = |keep_last, max_age_s| BackupJob {
            keep_last,
            max_age_s,
            started_ms: 100_000,
            ..BackupJob::default()
        };
        assert!(!has_expired(&job(0, 0), 1_000, 0));
        assert!(!has_expired(&job(3, 60), 2, 40_000));
        assert!(has_expired(&job(3, 60), 3, 40_000));
        assert!(has_expired(&job(3, 60), 2, 39_999));
        assert!(!has_expired(&job(0, 60), 1, 200_000), "dated in the future");
    }
}
