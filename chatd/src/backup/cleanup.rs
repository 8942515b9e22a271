//! Expires and deletes backups, and removes the objects that no backup needs.
//!
//! It runs only as the last step of a job, so no upload of this cluster is under way. In this cluster's
//! folder a manifest goes before its objects. No object is removed from a cluster's folder while one of
//! its manifests is unreadable.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, anyhow};
use chat_proto::error::{Code, Refusal};
use chatd_core::command::backup::{BackupJob, Backups};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use object_store::path::Path;

use super::{
    jobs,
    manifest::Manifest,
    repository::{self, Found, REQUESTS, Repository},
};
use crate::caller::Caller;

/// The objects that are deleted before the job is confirmed again.
const BATCH: usize = 64;

const OBJECTS_REMAIN: &str = "the backup is deleted, but its objects remain";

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
        self.sweep().await
    }

    /// Deletes the job's backup. It may belong to a cluster from which this one was restored.
    pub(super) async fn delete(&self) -> Result<()> {
        let all = self.repository.backups_of(&self.lineage()).await?;
        let cluster = self.jobs.cluster;
        let found = all.into_iter().find(|it| it.id == self.job.backup);
        if let Some(found) = found.filter(|it| it.cluster != cluster) {
            return self.delete_of_ancestor(found).await;
        }
        // Without a manifest, the backup has failed or this job is resumed.
        let manifest = repository::manifest_path(cluster, &self.job.backup);
        self.remove(&[manifest]).await?;
        self.sweep().await.context(OBJECTS_REMAIN)
    }

    /// Deletes only objects that the backup names, because the ancestor may be uploading others. The
    /// segments go first, so that a resumed job can still find them.
    async fn delete_of_ancestor(&self, found: Found) -> Result<()> {
        let cluster = found.cluster;
        let manifest = [repository::manifest_path(cluster, &found.id)];
        let named = async { self.objects_of(cluster, &found.manifest?).await };
        let mut unneeded = match named.await {
            Ok(named) => named,
            Err(error) => {
                self.remove(&manifest).await?;
                return Err(error.context(OBJECTS_REMAIN));
            }
        };
        self.spare_needed(cluster, Some(&self.job.backup), &mut unneeded)
            .await?;
        let folder = repository::folder(cluster, "lists");
        let is_list = |path: &Path| path.prefix_matches(&folder);
        let (lists, pieces): (Vec<_>, Vec<_>) = unneeded.into_iter().partition(is_list);
        self.remove(&pieces).await?;
        self.remove(&manifest).await?;
        self.remove(&lists).await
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

    /// Removes the lists and segments that no manifest of this cluster names.
    async fn sweep(&self) -> Result<()> {
        let cluster = self.jobs.cluster;
        // Objects are listed first, so that none is judged by manifests older than itself.
        let mut unneeded = BTreeSet::from_iter(self.repository.hashed(cluster, "lists").await?);
        let segments = repository::folder(cluster, "segments");
        unneeded.extend(self.repository.segment_sizes(&segments).await?.into_keys());
        self.spare_needed(cluster, None, &mut unneeded).await?;
        self.remove(&Vec::from_iter(unneeded)).await
    }

    /// Takes out of `unneeded` what the backups of a cluster name, apart from the backup `except`.
    async fn spare_needed(
        &self,
        cluster: u64,
        except: Option<&str>,
        unneeded: &mut BTreeSet<Path>,
    ) -> Result<()> {
        for found in self.repository.backups_of(&[cluster]).await? {
            let id = found.id;
            if except == Some(id.as_str()) {
                continue;
            }
            let blocked = |error| anyhow!("{error:#}; delete backup {id} to free the space");
            let manifest = found.manifest.map_err(blocked)?;
            for path in self.objects_of(cluster, &manifest).await.map_err(blocked)? {
                unneeded.remove(&repository::corruption_marker(&path));
                unneeded.remove(&path);
            }
        }
        Ok(())
    }

    /// The lists and the pieces that a backup consists of.
    async fn objects_of(&self, cluster: u64, manifest: &Manifest) -> Result<BTreeSet<Path>> {
        let pieces = self.repository.pieces_of(cluster, manifest).await?;
        let lists = manifest.shards.iter().chain(&manifest.media);
        let lists = lists.map(|it| repository::list_path(cluster, &it.list));
        Ok(lists.chain(pieces.into_iter().map(|it| it.path)).collect())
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
