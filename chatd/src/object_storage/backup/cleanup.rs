//! Expires and deletes backups, and removes the objects that no backup needs.
//!
//! It runs only as the last step of a job, so no upload of this cluster is under way. A
//! manifest goes before its objects, so a backup whose manifest is locked stays whole. No
//! object is removed from a cluster's folder while one of its manifests is unreadable.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use anyhow::{Context as _, Result, anyhow};
use chat_proto::error::{Code, Refusal};
use chatd_core::replication::placement::map::SYSTEM;
use chatd_core::rpc::service::{Call, Query, Reply};
use chatd_core::schema::command::backup::{BackupJob, Backups, Role};
use chatd_core::schema::settings::RETENTION_PAUSED;
use futures_util::{StreamExt as _, TryStreamExt as _, future::try_join3, stream};
use object_store::path::Path;

use super::contents::{Kind, List};
use super::expiry::{Class, Dated, Policy, may_have_lost_writes};
use crate::object_storage::backup_format::encryption::BackupKeyError;
use crate::object_storage::backup_format::layout::{self, Layout};
use crate::object_storage::backup_format::manifest::{self, Manifest};
use crate::object_storage::backup_jobs;
use crate::object_storage::destination::AUTOMATIC_BACKUPS;
use crate::object_storage::repository::{Found, REQUESTS, Repository, Unusable, is_unreachable};
use crate::shards::caller::{Caller, unexpected};

/// The objects that are deleted before the job is confirmed again.
const BATCH: usize = 64;
/// The pairs of a backup and a shard whose lists' names are in memory. With more, the manifests are
/// read again for further shards.
const MAX_NAMES: usize = 16_384;
/// The kept manifests that are read between full checks. With more, expiry waits for a full check.
const MAX_KEPT_READS: usize = 256;

const OBJECTS_REMAIN: &str = "the backup is deleted, but its objects remain";

/// Lists by their name, each with the ID of a backup that has it.
type Lists = BTreeMap<(bool, String), (List, String)>;

/// The last step of a job.
pub(super) struct Cleanup<'a> {
    caller: &'a Caller,
    repository: &'a Repository,
    job: &'a BackupJob,
    /// The state of shard 0, for the cluster's ID and ancestors.
    jobs: &'a Backups,
    /// The first deletion that the store has refused. It does not hold back the others.
    refused: Option<anyhow::Error>,
}

/// The error for a backup whose objects are unknown.
fn blocked(error: anyhow::Error, id: &str) -> anyhow::Error {
    if error.is::<BackupKeyError>() {
        return error;
    }
    anyhow!("{error:#}; if you need nothing of it, delete backup {id} to free the space")
}

impl<'a> Cleanup<'a> {
    pub(super) const fn new(
        caller: &'a Caller,
        repository: &'a Repository,
        job: &'a BackupJob,
        jobs: &'a Backups,
    ) -> Self {
        Self {
            caller,
            repository,
            job,
            jobs,
            refused: None,
        }
    }

    fn lineage(&self) -> Vec<u64> {
        [&self.jobs.ancestors[..], &[self.jobs.cluster]].concat()
    }

    fn take_refusal(&mut self) -> Result<()> {
        self.refused.take().map_or(Ok(()), Err)
    }

    /// The ancestors whose backups expire with this cluster's. That needs a verified backup of its own, the end of its
    /// restore, and the certainty that no related cluster still runs.
    pub(super) fn replaced(&self) -> &'a [u64] {
        let jobs = self.jobs;
        let is_owner = (jobs.provenance.iter())
            .all(|it| it.role() == Role::Owner && !it.source_may_run && !it.lacks_media);
        let is_verified = (jobs.verified.iter()).any(|it| it.ended_ms != 0 && it.error.is_none());
        let has_replaced = is_owner
            && is_verified
            && self.repository.shared_with.is_empty()
            && self.caller.shards.peers().level() >= AUTOMATIC_BACKUPS;
        if has_replaced { &jobs.ancestors } else { &[] }
    }

    /// Applies the policy to these backups, followed by the job's.
    fn expired_among(&self, policy: Policy, all: impl Iterator<Item = Dated>) -> BTreeSet<String> {
        let job = self.job;
        let mut all: Vec<_> = all.filter(|it| it.id != job.backup).collect();
        all.push(Dated {
            id: job.backup.clone(),
            created_ms: job.started_ms,
            class: Class::of(&job.backup, &job.label),
        });
        policy.expired(&all).into_iter().collect()
    }

    /// The clusters and IDs of the backups that have expired. One that cannot be read takes the place of no other.
    async fn expired(&self, policy: Policy, is_full_check: bool) -> Result<Vec<(u64, String)>> {
        let repository = self.repository;
        let clusters = [self.replaced(), &[self.jobs.cluster]].concat();
        let mut all = repository.ordered_ids(&clusters).await?;
        if !is_full_check {
            let dated = all.iter().filter_map(|(_, id)| {
                Some(Dated {
                    id: id.clone(),
                    created_ms: manifest::time_of_id(id)?,
                    class: Class::of_id(id),
                })
            });
            let ids = self.expired_among(policy, dated);
            // Only a newer backup can take the place of another.
            let newer = all.iter().skip_while(|it| !ids.contains(&it.1));
            let newer = newer.filter(|it| it.1 != self.job.backup).cloned();
            let (expired, kept): (Vec<_>, Vec<_>) = newer.partition(|it| ids.contains(&it.1));
            if !policy.counts() {
                return Ok(expired);
            }
            if kept.len() > MAX_KEPT_READS {
                return Ok(Vec::new());
            }
            let kept = repository.summaries(kept).await?;
            if kept.iter().all(|it| it.manifest.is_ok()) {
                return Ok(expired);
            }
        }
        let found = repository.summaries(all.clone()).await?.into_iter();
        let readable = found.filter_map(|it| {
            let manifest = it.manifest.ok()?;
            Some(Dated {
                class: Class::of(&it.id, &manifest.label),
                created_ms: manifest.created_ms,
                id: it.id,
            })
        });
        let ids = self.expired_among(policy, readable);
        all.retain(|it| ids.contains(&it.1));
        Ok(all)
    }

    /// When the settings last changed, if retention is paused after a forced recovery or a start from disk snapshots.
    /// An earlier backup may have the writes that the cluster has lost.
    async fn paused_ms(&self) -> Result<Option<u64>> {
        let provenance = self.jobs.provenance.as_ref();
        if provenance.is_none_or(|it| it.source != self.jobs.cluster) {
            return Ok(None);
        }
        let read = self.caller.call(SYSTEM, Call::Read(Query::Settings));
        let Reply::Settings(settings) = read.await? else {
            return Err(unexpected().into());
        };
        let is_paused =
            (settings.retention_age_ms | settings.retention_bytes) & RETENTION_PAUSED != 0;
        Ok(is_paused.then_some(settings.revision))
    }

    /// Deletes the manifests of the backups that have expired. Those that cannot be read stay.
    pub(super) async fn expire(
        &mut self,
        policy: Policy,
        is_full_check: bool,
        copies_media: bool,
    ) -> Result<()> {
        let repository = self.repository;
        let mut expired = self.expired(policy, is_full_check).await?;
        expired.retain(|(cluster, id)| {
            !may_have_lost_writes(self.jobs, *cluster, id) || policy.is_old(id, self.job.started_ms)
        });
        if !expired.is_empty()
            && let Some(paused_ms) = self.paused_ms().await?
        {
            expired.retain(|(_, id)| manifest::time_of_id(id).is_some_and(|it| it > paused_ms));
        }
        for (cluster, id) in expired {
            let found = repository.read(cluster, id.clone()).await?;
            let Some(manifest) = found.and_then(|it| it.manifest.ok()) else {
                continue;
            };
            // Only a full check takes the class from the manifest.
            if !is_full_check && Class::of(&id, &manifest.label) != Class::of_id(&id) {
                continue;
            }
            if self.remove_manifest(cluster, &id).await? {
                tracing::info!(backup = id, "a backup has expired");
                if !copies_media && !manifest.lists(Kind::Media).is_empty() {
                    tracing::warn!(
                        backup = id,
                        "the expired backup had media files, and new ones have none because `backup.media` \
                         is off: a file that the media storage has lost may have no copy left"
                    );
                }
            } else if !is_full_check {
                // The newer ones are probably locked too.
                break;
            }
        }
        self.take_refusal()
    }

    /// Deletes the job's backup. It may belong to a cluster from which this one was restored.
    pub(super) async fn delete(&mut self) -> Result<()> {
        let id = &self.job.backup;
        let jobs = self.jobs;
        for ancestor in &jobs.ancestors {
            let marker = layout::deletion_marker(*ancestor, id);
            if let Some(found) = self.repository.read(*ancestor, id.clone()).await? {
                let found = found.check_key()?;
                // A deletion must work in a full store too, and an earlier marker may be locked.
                drop(self.repository.put(&marker, Vec::new().into()).await);
                self.delete_of_ancestor(found).await?;
            } else if self.repository.size(&marker).await?.is_some() {
                self.sweep(*ancestor).await.context(OBJECTS_REMAIN)?;
            } else {
                continue;
            }
            drop(self.repository.delete(&marker).await);
            return Ok(());
        }
        // Without a manifest, the backup has failed or this job is resumed.
        self.remove_manifest(jobs.cluster, id).await?;
        self.take_refusal()?;
        self.sweep(jobs.cluster).await.context(OBJECTS_REMAIN)
    }

    /// Deletes only objects that the backup names, because the ancestor may be uploading others. With
    /// its last backup go the objects of its failed and expired ones.
    async fn delete_of_ancestor(&mut self, found: Found) -> Result<()> {
        self.remove_manifest(found.cluster, &found.id).await?;
        self.take_refusal()?;
        if self.repository.ids(&[found.cluster]).await?.is_empty() {
            return self.sweep(found.cluster).await.context(OBJECTS_REMAIN);
        }
        let manifest = found.manifest.context(OBJECTS_REMAIN)?;
        let lists = self.remove_unneeded(found.cluster, Some(&manifest)).await;
        self.remove(lists.context(OBJECTS_REMAIN)?).await?;
        self.take_refusal().context(OBJECTS_REMAIN)
    }

    /// When the oldest backup of this cluster or of its ancestors started, or 0 without any. It is
    /// `None` if a manifest cannot be read, or if an ancestor has left objects of backups that may be older.
    pub(super) async fn oldest_ms(&self) -> Result<Option<u64>> {
        let all = self.repository.backups_of(&self.lineage()).await?;
        let times = all
            .iter()
            .map(|it| Some(it.manifest.as_ref().ok()?.created_ms));
        let times: Option<Vec<_>> = times.collect();
        let oldest_ms = times.map(|times| times.into_iter().min().unwrap_or(0));
        if oldest_ms > Some(self.jobs.oldest_backup_ms) {
            for ancestor in &self.jobs.ancestors {
                let cause = match self.has_unneeded(*ancestor).await {
                    Ok(false) => continue,
                    Ok(true) => "it has objects of expired or failed backups".into(),
                    Err(error) => layout::without_secrets(&format!("{error:#}")),
                };
                let folder = format!("{ancestor:016x}");
                tracing::warn!(
                    folder,
                    cause,
                    "the folder of an earlier cluster may hold erased data: once that cluster is gone and this one has a verified backup, delete all of its backups, or if it has none, remove its subfolders `segments`, `media` and `lists`"
                );
                return Ok(None);
            }
        }
        if let Some(oldest_ms) = oldest_ms {
            // The lists name users, so the data counts as present until they are gone.
            let lineage = self.lineage();
            if let Err(error) = self.repository.prune_removals(&lineage, oldest_ms).await {
                let error = format!("{error:#}");
                tracing::warn!(error, "old lists of removals cannot be deleted");
                return Ok(None);
            }
            self.repository.mark_deletion(self.jobs, oldest_ms).await?;
        }
        Ok(oldest_ms)
    }

    /// Removes the lists and pieces that no manifest of a cluster names.
    pub(super) async fn sweep(&mut self, cluster: u64) -> Result<()> {
        let lists = self.remove_unneeded(cluster, None).await?;
        self.remove(lists).await?;
        self.take_refusal()
    }

    /// Removes, shard by shard, the pieces of `only` that no other backup needs, or else all objects
    /// that none needs. Returns the unneeded lists that are left: those of `only`, or of format 1.
    async fn remove_unneeded(
        &mut self,
        cluster: u64,
        only: Option<&Manifest>,
    ) -> Result<BTreeSet<Path>> {
        let mut left: BTreeSet<_> = match only {
            Some(manifest) => manifest.all_lists().iter().map(List::path).collect(),
            None => {
                let folder = Layout::format_1(cluster).list_folder(0);
                self.repository.hashed(&folder).await?.into_keys().collect()
            }
        };
        let mut ids = self.repository.ids(&[cluster]).await?;
        ids.retain(|(_, id)| only.is_none_or(|it| it.id != *id));
        for shards in self.shard_ranges(cluster, only, ids.len()).await? {
            for (shard, lists) in shards.clone().zip(self.needed_lists(&ids, shards).await?) {
                let mut unneeded = self.candidates(cluster, shard, only).await?;
                for (list, _) in lists.values() {
                    left.remove(&list.path());
                    unneeded.remove(&list.path());
                }
                self.spare_pieces(lists, &mut unneeded).await?;
                self.remove(unneeded).await?;
            }
        }
        Ok(left)
    }

    /// Whether a cluster's folder has pieces that no manifest needs.
    async fn has_unneeded(&self, cluster: u64) -> Result<bool> {
        let ids = self.repository.ids(&[cluster]).await?;
        for shards in self.shard_ranges(cluster, None, ids.len()).await? {
            for (shard, lists) in shards.clone().zip(self.needed_lists(&ids, shards).await?) {
                let mut unneeded = self.candidates(cluster, shard, None).await?;
                for (list, _) in lists.values() {
                    unneeded.remove(&list.path());
                }
                self.spare_pieces(lists, &mut unneeded).await?;
                if !unneeded.is_empty() {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// All shards, in ranges whose lists fit into memory for so many backups.
    async fn shard_ranges(
        &self,
        cluster: u64,
        only: Option<&Manifest>,
        backups: usize,
    ) -> Result<Vec<Range<u16>>> {
        let own = backup_jobs::map(self.caller).count();
        let count = 1 + match only {
            Some(manifest) => manifest.shard_count(),
            None if cluster == self.jobs.cluster => own,
            // An ancestor may have doubled its shards after the backup that this cluster comes from.
            None => own.max(self.repository.highest_shard(cluster).await?),
        };
        let step = u16::try_from((MAX_NAMES / backups.max(1)).max(1))?;
        let firsts = (0..count).step_by(step.into());
        Ok(firsts
            .map(|first| first..count.min(first.saturating_add(step)))
            .collect())
    }

    /// A shard's pieces in `only`, or else all of its objects in the cluster's folder.
    async fn candidates(
        &self,
        cluster: u64,
        shard: u16,
        only: Option<&Manifest>,
    ) -> Result<BTreeSet<Path>> {
        let repository = self.repository;
        let mut paths = BTreeSet::new();
        if let Some(manifest) = only {
            for kind in [Kind::Segments, Kind::Media] {
                if let Some(list) = manifest.list(kind, shard) {
                    paths.extend(
                        repository
                            .pieces(&list)
                            .await?
                            .into_iter()
                            .map(|it| it.path),
                    );
                }
            }
            return Ok(paths);
        }
        let layout = Layout::format_2(cluster, None);
        let listed = try_join3(
            repository.hashed(&layout.list_folder(shard)),
            repository.piece_sizes(&layout.segment_folder(shard)),
            repository.piece_sizes(&layout.media_folder(shard)),
        )
        .await?;
        paths.extend(
            <[_; 3]>::from(listed)
                .into_iter()
                .flat_map(BTreeMap::into_keys),
        );
        if shard == 0 {
            let folder = Layout::format_1(layout.cluster).media_folder(0);
            paths.extend(repository.piece_sizes(&folder).await?.into_keys());
        }
        Ok(paths)
    }

    /// The lists that these backups have for each of these shards.
    async fn needed_lists(&self, ids: &[(u64, String)], shards: Range<u16>) -> Result<Vec<Lists>> {
        let mut needed = vec![Lists::new(); shards.len()];
        let mut all = self.repository.read_all(ids.to_vec());
        while let Some(Found { id, manifest, .. }) = all.try_next().await? {
            let manifest = manifest.map_err(|error| blocked(error, &id))?;
            for (shard, lists) in shards.clone().zip(&mut needed) {
                for kind in [Kind::Segments, Kind::Media] {
                    if let Some(list) = manifest.list(kind, shard) {
                        let name = (list.layout.is_format_1, list.name.clone());
                        lists.insert(name, (list, id.clone()));
                    }
                }
            }
        }
        Ok(needed)
    }

    /// Takes the pieces that these lists name out of `unneeded`.
    async fn spare_pieces(&self, lists: Lists, unneeded: &mut BTreeSet<Path>) -> Result<()> {
        let reads = stream::iter(lists.into_values()).map(|(list, id)| async move {
            match self.repository.pieces(&list).await {
                Err(error) if error.is::<Unusable>() => Err(blocked(error, &id)),
                pieces => pieces,
            }
        });
        let mut reads = reads.buffer_unordered(REQUESTS);
        while let Some(pieces) = reads.try_next().await? {
            for piece in pieces {
                if unneeded.remove(&piece.path) {
                    unneeded.remove(&layout::corruption_marker(&piece.path));
                }
            }
        }
        Ok(())
    }

    async fn remove_manifest(&mut self, cluster: u64, id: &str) -> Result<bool> {
        let is_gone = self
            .remove([layout::manifest_path(cluster, id)].into())
            .await?;
        if is_gone {
            // A marker that stays is empty and has no effect.
            drop(
                self.repository
                    .delete(&layout::recheck_marker(cluster, id))
                    .await,
            );
        }
        Ok(is_gone)
    }

    /// Deletes objects while the job runs, and returns whether all are gone. A later backup may rely on
    /// those that are left.
    async fn remove(&mut self, paths: BTreeSet<Path>) -> Result<bool> {
        let repository = self.repository;
        let paths = Vec::from_iter(paths);
        let mut are_gone = true;
        for batch in paths.chunks(BATCH) {
            let jobs = backup_jobs::read(self.caller).await?;
            if jobs.running().map(|it| it.number) != Some(self.job.number) {
                return Err(Refusal::new(Code::Conflict, "the job has ended").into());
            }
            let deletes: Vec<_> = batch.iter().map(|it| repository.delete(it)).collect();
            let mut deletes = stream::iter(deletes).buffer_unordered(REQUESTS);
            while let Some(deleted) = deletes.next().await {
                match deleted {
                    Ok(()) => {}
                    Err(error) if is_unreachable(&error) => return Err(error),
                    Err(error) => {
                        are_gone = false;
                        self.refused.get_or_insert(
                            error.context("an object is locked or cannot be deleted"),
                        );
                    }
                }
            }
        }
        Ok(are_gone)
    }
}
