//! Downloads the shards of a backup into a data directory.

use std::{fs, path::Path, sync::Arc};

use anyhow::{Context as _, Result, bail};
use chat_node::{
    restore::{Empty, Receiving, Restore},
    startup::Config,
};
use chatd_core::command::settings::Bootstrap;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use logstore::snapshot::ArrivalError;
use tokio::{sync::Mutex, task::spawn_blocking};

use super::{
    contents::Kind,
    destination::Source,
    encryption::BackupKeyError,
    layout::without_secrets,
    manifest::{Manifest, rfc3339},
    progress::Progress,
    repository::{REQUESTS, Repository},
};
use crate::media::store::Place;

/// The shards that are downloaded at once. Each holds one piece in memory.
const SHARDS_AT_ONCE: usize = 6;
/// The file in the data directory that lists the media files that could not be restored.
const MISSING_MEDIA: &str = "MISSING_MEDIA";

/// A backup that is about to be restored.
pub(crate) struct Download {
    repository: Repository,
    /// The cluster that made it.
    pub(crate) cluster: u64,
    pub(crate) manifest: Manifest,
}

impl Download {
    /// Finds the backup with this ID, or the latest one.
    pub(crate) async fn find(source: &Source, id: &str) -> Result<Self> {
        let repository = source.open()?;
        let found = repository.find(id).await?;
        Ok(Self {
            repository,
            cluster: found.cluster,
            manifest: found.manifest?,
        })
    }

    /// Finds the backup that the settings name, and checks that none of its segments is missing and
    /// that its erasures can be read.
    pub(crate) async fn choose(source: &Source) -> Result<Self> {
        let found = Self::find(source, &source.backup).await?;
        let lists = stream::iter(found.manifest.lists(Kind::Segments));
        let checks = lists.map(|list| found.repository.check_complete(list));
        checks.buffered(REQUESTS).try_collect::<()>().await?;
        found.repository.erasures(found.cluster).await?;
        Ok(found)
    }

    /// Restores this node's replicas as replicas of `cluster`. Those that are complete are skipped.
    pub(crate) async fn run(
        &self,
        config: Config,
        cluster: Bootstrap,
        pauses_retention: bool,
    ) -> Result<()> {
        let (restore, missing) = spawn_blocking(move || Restore::open(&config)).await??;
        let (restore, cluster) = (Arc::new(Mutex::new(restore)), Arc::new(cluster));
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
            let (restore, cluster) = (Arc::clone(&restore), Arc::clone(&cluster));
            shards.push(async move {
                let shard = replica.shard();
                let received = async {
                    let receiving = self.shard(replica, progress).await?;
                    let finish = move || receiving.finish(&cluster, pauses_retention);
                    anyhow::Ok(spawn_blocking(finish).await??)
                };
                let received = received.await.with_context(|| format!("shard {shard}"))?;
                spawn_blocking(move || restore.blocking_lock().commit(&received)).await??;
                tracing::debug!(shard = shard.0, "a shard is restored");
                anyhow::Ok(())
            });
        }
        let shards = stream::iter(shards).buffer_unordered(SHARDS_AT_ONCE);
        shards.try_collect().await
    }

    /// Copies the backup's media files, if it has any, into this node's media storage.
    pub(crate) async fn media(
        &self,
        config: Config,
        place: Option<Place>,
        data: &Path,
    ) -> Result<()> {
        if self.manifest.lists(Kind::Media).is_empty() {
            return Ok(());
        }
        let Some(place) = place else {
            tracing::warn!("the backup's media files are not restored, because media is off here");
            return Ok(());
        };
        let (storage, path) = (place.open()?, data.join(MISSING_MEDIA));
        let list = fs::File::create(&path);
        let mut list = list.with_context(|| format!("{} cannot be created", path.display()))?;
        let restored = self
            .repository
            .restore_media(&self.manifest, config, &storage, &mut list);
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
        let found = self.repository.read(self.cluster, self.manifest.id.clone());
        found
            .await?
            .context("the backup has vanished meanwhile: check that the storage is mounted")?;
        tracing::warn!(missing, list = %path.display(), "media files are missing or corrupt in the backup, and were not restored");
        Ok(list.sync_all()?)
    }

    /// A segment has checksums of its own, which are verified after its last piece.
    async fn shard(&self, replica: Empty, progress: &Progress) -> Result<Receiving> {
        let list = self.manifest.list(Kind::Segments, replica.shard().0);
        let list = self
            .repository
            .segments(&list.context("the backup lacks it")?)
            .await?;
        let pieces = self
            .manifest
            .layout
            .segment_pieces(replica.shard().0, list.segments());
        let mut receiving = replica.receive(list)?;
        for piece in &pieces {
            let content = self.repository.segment_piece(piece).await?;
            let written = spawn_blocking(move || receiving.write(&content).map(|()| receiving));
            receiving = written.await?.map_err(|error| match error {
                ArrivalError::Damaged { part, reason, .. } => {
                    let how = format!("part of a corrupt segment ({part}: {reason})");
                    self.repository.unusable(&piece.path, &how)
                }
                error => error.into(),
            })?;
            progress.advance(piece.bytes);
        }
        Ok(receiving)
    }
}
