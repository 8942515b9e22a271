//! Downloads the shards of a backup into a data directory.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
    sync::Arc,
};

use anyhow::{Context as _, Result, bail, ensure};
use chat_node::{
    restore::{Empty, Received, Restore},
    startup::Config,
};
use chatd_core::schema::command::backup::Provenance;
use chatd_core::schema::settings::Bootstrap;
use futures_util::{Stream, StreamExt as _, stream};
use logstore::snapshot::ArrivalError;
use tokio::{sync::Mutex, task::spawn_blocking};

use super::contents::Kind;
use super::media::rows::Rows;
use super::progress::Progress;
use super::selection::NoSuchBackup;
use crate::object_storage::backup_format::encryption::BackupKeyError;
use crate::object_storage::backup_format::layout::{shard_folder, without_secrets};
use crate::object_storage::backup_format::manifest::{Manifest, rfc3339};
use crate::object_storage::destination::Source;
use crate::object_storage::media_place::Place;
use crate::object_storage::ownership::lease;
use crate::object_storage::repository::{Found, REQUESTS, Repository, Unusable};
use crate::settings::Loss;

/// The shards that are downloaded at once. Each holds one piece in memory.
const SHARDS_AT_ONCE: usize = 6;
/// The file in the data directory that lists the media files that could not be restored.
pub(crate) const MISSING_MEDIA: &str = "MISSING_MEDIA";

/// A backup that is about to be restored.
pub(crate) struct Download {
    repository: Repository,
    /// The cluster that made it.
    pub(crate) cluster: u64,
    pub(crate) manifest: Manifest,
}

/// Whether a location without a manifest has segments, or the lease of a cluster that has backups.
async fn has_lost_backups(repository: &Repository) -> Result<bool> {
    for cluster in repository.clusters().await? {
        if !repository
            .piece_sizes(&shard_folder(cluster, "segments", 0))
            .await?
            .is_empty()
        {
            return Ok(true);
        }
    }
    Ok(lease::any_has_backups(&repository.objects).await?)
}

impl Download {
    /// Finds the backup with this ID or time, or the latest one.
    pub(crate) async fn find(source: &Source, id: &str) -> Result<Self> {
        let repository = source.open()?.for_restore(&source.accepted_loss);
        let found = repository.find(id).await?;
        Ok(Self {
            repository,
            cluster: found.cluster,
            manifest: found.manifest?,
        })
    }

    /// Finds the backup that a cluster was restored from, or else its source's newest readable one with media files.
    pub(crate) async fn find_media(
        repositories: Vec<Repository>,
        of: &Provenance,
    ) -> Result<Option<Self>> {
        for repository in repositories {
            let mut all = repository.ordered_ids(&[of.source]).await?;
            all.sort_by_key(|it| Some(&it.1) == of.backup.as_ref());
            for (cluster, id) in all.into_iter().rev() {
                let found = repository.read(cluster, id).await?;
                let manifest = found
                    .map(Found::check_key)
                    .transpose()?
                    .and_then(|it| it.manifest.ok());
                if let Some(manifest) = manifest.filter(|it| !it.lists(Kind::Media).is_empty()) {
                    return Ok(Some(Self {
                        repository,
                        cluster,
                        manifest,
                    }));
                }
            }
        }
        Ok(None)
    }

    /// Finds the backup that the settings name, and checks that none of its segments is missing and
    /// that its erasures can be read. Returns `None` if the restore is optional and no backup exists.
    pub(crate) async fn choose(source: &Source) -> Result<Option<Self>> {
        let found = match Self::find(source, &source.backup).await {
            Err(error) if error.is::<NoSuchBackup>() && source.may_start_empty => {
                ensure!(
                    !has_lost_backups(&source.open()?).await?,
                    "{error}, but a cluster has backed up there: check that the storage is mounted and complete. To start empty all the same, remove `restore.url`"
                );
                tracing::info!(%error, "the restore is optional, so the cluster starts empty");
                return Ok(None);
            }
            found => found?,
        };
        ensure!(
            source.accepted_loss.is_empty() || source.backup == found.manifest.id,
            "`restore.accept_loss` applies only to a backup that is named by its ID: set `restore.backup` to {}, or \
             remove the accepted loss",
            found.manifest.id
        );
        if source.time_ms.is_some() {
            tracing::info!(
                time = source.backup,
                backup = found.manifest.id,
                "the restore has chosen the newest backup that began at or before its time"
            );
        }
        let mut lists = found.manifest.lists(Kind::Segments);
        let repository = &found.repository;
        lists.retain(|it| !repository.accepts(Loss::Shard(it.shard)));
        let checks = stream::iter(lists)
            .map(|list| async move { (list.shard, repository.check_complete(list).await) });
        found.all_shards(checks.buffered(REQUESTS)).await?;
        repository.erasures(found.cluster).await?;
        Ok(Some(found))
    }

    /// Returns the damaged shards if their loss is accepted. Otherwise one error names all that are not.
    async fn all_shards(
        &self,
        mut results: impl Stream<Item = (u16, Result<()>)> + Unpin,
    ) -> Result<BTreeSet<u16>> {
        let mut accepted = BTreeSet::new();
        let mut damaged = BTreeMap::new();
        while let Some((shard, result)) = results.next().await {
            match result.with_context(|| format!("shard {shard}")) {
                Err(error) if shard != 0 && error.is::<Unusable>() => {
                    self.check_not_vanished().await?;
                    if self.repository.accepts(Loss::Shard(shard)) {
                        tracing::warn!(
                            error = format!("{error:#}"),
                            "the restore accepts the loss of a shard"
                        );
                        accepted.insert(shard);
                    } else {
                        damaged.insert(shard, error);
                    }
                }
                result => result?,
            }
        }
        let shards: Vec<_> = damaged.keys().map(u16::to_string).collect();
        if let Some(first) = damaged.values().next() {
            bail!(
                "{first:#}. Restore another backup, or lose the data of the damaged shards: add {} to `restore.accept_loss`",
                shards.join(",")
            );
        }
        Ok(accepted)
    }

    /// Fails if the manifest has vanished, so that a share that is no longer mounted does not look like corruption.
    async fn check_not_vanished(&self) -> Result<()> {
        let found = self
            .repository
            .read(self.cluster, self.manifest.id.clone())
            .await?;
        ensure!(
            found.is_some(),
            "the backup has vanished meanwhile: check that the storage is mounted"
        );
        Ok(())
    }

    /// Restores this node's replicas as replicas of `cluster`, apart from those that are complete or `lost`.
    /// Returns the shards that are still missing, whose loss is accepted.
    pub(crate) async fn run(
        &self,
        config: Config,
        cluster: Bootstrap,
        pauses_retention: bool,
        lost: &BTreeSet<u16>,
    ) -> Result<BTreeSet<u16>> {
        let (restore, missing) = spawn_blocking(move || Restore::open(&config)).await??;
        let (skipped, missing): (Vec<_>, Vec<_>) = missing
            .into_iter()
            .partition(|it| lost.contains(&it.shard().0));
        ensure!(
            lost.iter()
                .all(|it| self.repository.accepts(Loss::Shard(*it))),
            "this restore has accepted the loss of the shards {lost:?}: keep them in `restore.accept_loss`, or restore into a new cluster"
        );
        let restore = Arc::new(Mutex::new(restore));
        let cluster = Arc::new(cluster);
        let manifest = &self.manifest;
        let size = |replica: &Empty| manifest.shards[usize::from(replica.shard().0)].bytes;
        let bytes: u64 = missing.iter().map(size).sum();
        tracing::info!(
            backup = manifest.id,
            of_cluster = format!("{:016x}", self.cluster),
            created = rfc3339(manifest.created_ms),
            encrypted = manifest.layout.key.is_some(),
            label = manifest.label,
            version = manifest.version,
            shards = missing.len(),
            bytes,
            "restoring a backup; what was written after it was created is not in it"
        );
        let progress = &Progress::new(&manifest.id, bytes);
        let mut shards = Vec::new();
        for replica in missing {
            let restore = Arc::clone(&restore);
            let cluster = Arc::clone(&cluster);
            shards.push(async move {
                let shard = replica.shard().0;
                let restored = async {
                    let received = self
                        .shard(replica, cluster, pauses_retention, progress)
                        .await?;
                    spawn_blocking(move || restore.blocking_lock().commit(&received)).await??;
                    tracing::debug!(shard, "a shard is restored");
                    Ok(())
                };
                (shard, restored.await)
            });
        }
        let results = stream::iter(shards).buffer_unordered(SHARDS_AT_ONCE);
        let mut damaged = self.all_shards(results).await?;
        damaged.extend(skipped.iter().map(|it| it.shard().0));
        Ok(damaged)
    }

    /// Makes the replicas that [`Self::run`] has left out empty replicas of `cluster`.
    pub(crate) async fn accept_loss(&self, config: Config, cluster: Bootstrap) -> Result<()> {
        let created_ms = self.manifest.created_ms;
        spawn_blocking(move || {
            let (mut restore, missing) = Restore::open(&config)?;
            for replica in missing {
                restore.commit(&replica.accept_loss(&cluster, created_ms)?)?;
            }
            Ok(())
        })
        .await?
    }

    pub(crate) fn has_media(&self) -> bool {
        !self.manifest.lists(Kind::Media).is_empty()
    }

    /// Copies the backup's media files into this node's media storage.
    pub(crate) async fn media(
        &self,
        rows: Rows<'_>,
        place: Option<Place>,
        data: &Path,
    ) -> Result<()> {
        let Some(place) = place else {
            tracing::warn!("the backup's media files are not restored, because media is off here");
            return Ok(());
        };
        let storage = place.open_mounted()?;
        let path = data.join(MISSING_MEDIA);
        let list = fs::File::create(&path);
        let mut list = list.with_context(|| format!("{} cannot be created", path.display()))?;
        let restored = self
            .repository
            .restore_media(&self.manifest, rows, &storage, &mut list);
        let missing = match restored.await.context("the media files") {
            // The exit code depends on the type of a key's error.
            Err(error) if !error.is::<BackupKeyError>() => {
                bail!(without_secrets(&format!("{error:#}")))
            }
            other => other?,
        };
        if missing == 0 {
            return Ok(fs::remove_file(path)?);
        }
        self.check_not_vanished().await?;
        tracing::warn!(missing, list = %path.display(), "media files are missing or corrupt in the backup, and were not restored");
        Ok(list.sync_all()?)
    }

    /// Downloads one shard. A segment has checksums of its own, which are verified after its last piece.
    async fn shard(
        &self,
        replica: Empty,
        cluster: Arc<Bootstrap>,
        pauses_retention: bool,
        progress: &Progress,
    ) -> Result<Received> {
        let repository = &self.repository;
        let shard = replica.shard().0;
        let list = self
            .manifest
            .list(Kind::Segments, shard)
            .context("the backup lacks it")?;
        let list = repository.segments(&list).await?;
        let pieces = self.manifest.layout.segment_pieces(shard, list.segments());
        let mut receiving = replica.receive(list)?;
        for piece in &pieces {
            let content = repository.segment_piece(piece).await?;
            let written;
            (written, receiving) =
                spawn_blocking(move || (receiving.write(&content), receiving)).await?;
            if let Err(ArrivalError::Damaged { part, reason, .. }) = &written {
                // A fault of this node's disk or link must not count as a loss.
                for piece in pieces.iter().filter(|it| it.at.segment == piece.at.segment) {
                    let read = repository.intact_piece(piece).await;
                    read.with_context(|| format!("a corrupt segment ({part}: {reason})"))?;
                }
            }
            written?;
            progress.advance(piece.bytes);
        }
        Ok(spawn_blocking(move || receiving.finish(&cluster, pauses_retention)).await??)
    }
}
