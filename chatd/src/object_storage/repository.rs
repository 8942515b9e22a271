//! Reads and writes the objects of backups in a bucket or folder. Each cluster has a folder of its own.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use anyhow::{Context as _, Result, bail};
use bytes::Bytes;
use chat_objects::{ErrorKind, Location, Objects, StoreError};
use chat_proto::ids::MAX_SHARD;
use futures_util::{
    StreamExt as _, TryStreamExt as _, future,
    stream::{self, BoxStream},
};
use object_store::{ObjectStore, ObjectStoreExt as _, path::Path};

use super::backup_format::encryption::{Keys, TRAILER_BYTES};
use super::backup_format::layout::{
    Piece, corruption_marker, folder, is_hash, is_hex, is_piece, manifest_path, without_secrets,
};
use super::backup_format::manifest::{self, Manifest, Summary};
use crate::settings::Loss;

/// The requests for small objects that are in flight at once.
pub(super) const REQUESTS: usize = 8;
/// The pauses after which a write is repeated while the store is unreachable.
const PAUSES: [Duration; 2] = [Duration::from_millis(500), Duration::from_secs(2)];

/// The backups in one location.
#[derive(Clone)]
pub(crate) struct Repository {
    pub(super) objects: Objects,
    pub(super) keys: Keys,
    store: Arc<dyn ObjectStore>,
    /// Other running clusters, in whose folders nothing is deleted.
    pub(super) shared_with: Vec<u64>,
    /// The losses that a restore accepts. It is set only for a restore, which only reads.
    pub(super) accepted_loss: Option<Vec<Loss>>,
}

/// A manifest that was found in a location.
pub(crate) struct Found<T = Manifest> {
    pub(crate) cluster: u64,
    pub(crate) id: String,
    /// The manifest, or an error if its object is corrupt, has a newer format or needs another key.
    pub(crate) manifest: Result<T>,
}

/// The error for an object that is missing or corrupt.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct Unusable(pub(super) String);

/// The objects below a folder, with their sizes.
pub(super) type Sizes = BTreeMap<Path, u64>;

/// Whether the store gave no answer, as opposed to refusing one request.
pub(super) fn is_unreachable(error: &anyhow::Error) -> bool {
    error
        .downcast_ref::<StoreError>()
        .is_some_and(|it| it.kind == ErrorKind::Unreachable)
}

/// The time in an ID, which has whole seconds only.
fn second(id: &str) -> &str {
    id.split('-').next().unwrap_or_default()
}

impl Repository {
    pub(super) fn new(objects: Objects, keys: Keys) -> Self {
        let store = objects.store();
        Self {
            objects,
            keys,
            store,
            shared_with: Vec::new(),
            accepted_loss: None,
        }
    }

    pub(crate) fn for_restore(self, accepted_loss: &[Loss]) -> Self {
        Self {
            accepted_loss: Some(accepted_loss.to_vec()),
            ..self
        }
    }

    pub(super) fn accepts(&self, loss: Loss) -> bool {
        self.accepted_loss
            .as_ref()
            .is_some_and(|it| it.contains(&loss))
    }

    fn explain(&self, error: &object_store::Error) -> anyhow::Error {
        self.objects.explain(error).into()
    }

    /// The error for an object that a backup needs and that is `how` unusable.
    pub(super) fn unusable(&self, path: &Path, how: &str) -> anyhow::Error {
        let location = self.objects.location();
        let is_media = path.parts().any(|it| it.as_ref() == "media");
        let lost = if is_media {
            "a media file"
        } else {
            "the backup"
        };
        let path = without_secrets(path.as_ref());
        let text =
            format!("the object {path} in {location} is {how}, so {lost} cannot be restored");
        Unusable(text).into()
    }

    pub(super) fn location(&self) -> &Location {
        self.objects.location()
    }

    /// Checks the endpoint, the keys and the bucket.
    pub(super) async fn check(&self) -> Result<()> {
        Ok(self.objects.check().await?)
    }

    pub(super) async fn put(&self, path: &Path, bytes: Bytes) -> Result<()> {
        let mut pauses = PAUSES.into_iter();
        while let Err(error) = self.store.put(path, bytes.clone().into()).await {
            let error = self.objects.explain(&error);
            match pauses
                .next()
                .filter(|_| matches!(error.kind, ErrorKind::Unreachable))
            {
                Some(pause) => tokio::time::sleep(pause).await,
                None => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Writes an object. A store that refuses overwrites may keep one for which `is_intact` holds.
    pub(super) async fn put_or_keep(
        &self,
        path: &Path,
        bytes: Bytes,
        is_intact: impl FnOnce(Bytes) -> bool,
    ) -> Result<()> {
        let error = match self.put(path, bytes).await {
            Err(error) if !is_unreachable(&error) => error,
            written => return written,
        };
        match self.get(path).await.ok().flatten().map(is_intact) {
            Some(true) => Ok(()),
            Some(false) => Err(error.context(format!(
                "the corrupt object {path} cannot be replaced; if it is locked, use another `backup.url`"
            ))),
            None => Err(error),
        }
    }

    /// The size of an object, or `None` if there is none.
    pub(super) async fn size(&self, path: &Path) -> Result<Option<u64>> {
        match self.store.head(path).await {
            Ok(found) => Ok(Some(found.size)),
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(self.explain(&error)),
        }
    }

    /// Reads an object, or returns `None` if there is none.
    pub(super) async fn get(&self, path: &Path) -> Result<Option<Bytes>> {
        match async { self.store.get(path).await?.bytes().await }.await {
            Ok(bytes) => Ok(Some(bytes)),
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(self.explain(&error)),
        }
    }

    pub(super) async fn get_needed(&self, path: &Path) -> Result<Bytes> {
        let bytes = self.get(path).await?;
        bytes.ok_or_else(|| self.unusable(path, "missing"))
    }

    pub(super) async fn delete(&self, path: &Path) -> Result<()> {
        if let Some(other) = self
            .shared_with
            .iter()
            .find(|it| path.prefix_matches(&folder(**it, "")))
        {
            bail!("cluster {other:016x} still renews its lease here, and may need the object");
        }
        match self.store.delete(path).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(self.explain(&error)),
        }
    }

    /// The pieces and their markers below a folder.
    pub(super) async fn piece_sizes(&self, folder: &Path) -> Result<Sizes> {
        Ok(self.objects.sizes(folder, is_piece).await?)
    }

    /// The objects in one of the folders whose objects are named by their hash.
    pub(super) async fn hashed(&self, folder: &Path) -> Result<Sizes> {
        Ok(self.objects.sizes(folder, is_hash).await?)
    }

    /// Writes an encoded piece, and removes its marker if `stored` has one.
    pub(super) async fn put_piece(
        &self,
        piece: &Piece,
        object: Bytes,
        stored: &Sizes,
    ) -> Result<()> {
        self.put_or_keep(&piece.path, object, |old| piece.decode(old).is_some())
            .await?;
        let marker = corruption_marker(&piece.path);
        if stored.contains_key(&marker) {
            // A marker that is locked only makes the next full check upload the piece again.
            drop(self.delete(&marker).await);
        }
        Ok(())
    }

    /// Reads the content of a piece. One with a wrong checksum is marked, and a full check notices
    /// that one is missing or has the wrong size.
    pub(super) async fn intact_piece(&self, piece: &Piece) -> Result<Bytes> {
        if let Some(content) = piece.decode(self.piece(piece).await?) {
            return Ok(content);
        }
        let marker = corruption_marker(&piece.path);
        let how = if self.accepted_loss.is_some() || self.put(&marker, Bytes::new()).await.is_ok() {
            "corrupt (its checksum is wrong)"
        } else {
            "corrupt (its checksum is wrong, and it cannot be marked for the next backup)"
        };
        Err(self.unusable(&piece.path, how))
    }

    /// Reads the content of a piece for a caller that verifies the segment's own checksums.
    pub(super) async fn segment_piece(&self, piece: &Piece) -> Result<Bytes> {
        if piece.key.is_some() {
            return self.intact_piece(piece).await;
        }
        let object = self.piece(piece).await?;
        Ok(object.slice(..object.len() - TRAILER_BYTES))
    }

    async fn piece(&self, piece: &Piece) -> Result<Bytes> {
        let object = self.get_needed(&piece.path).await?;
        if object.len() as u64 != piece.object_bytes() {
            return Err(self.unusable(&piece.path, "corrupt (it has the wrong size)"));
        }
        Ok(object)
    }

    /// The clusters that have a folder here. Other folders are ignored.
    pub(crate) async fn clusters(&self) -> Result<Vec<u64>> {
        let names = self.objects.folders(|it| it.len() == 16 && is_hex(it));
        let names = names.await?.into_iter();
        let ids = names.filter_map(|name| u64::from_str_radix(&name, 16).ok());
        Ok(ids.collect())
    }

    /// The highest shard that has objects in a cluster's folder, or 0 without any.
    pub(super) async fn highest_shard(&self, cluster: u64) -> Result<u16> {
        let mut highest = 0;
        for name in ["segments", "media", "lists"] {
            let listed = self
                .objects
                .store()
                .list_with_delimiter(Some(&folder(cluster, name)))
                .await;
            let folders = listed
                .map_err(|error| self.objects.explain(&error))?
                .common_prefixes;
            let shards = folders
                .iter()
                .filter_map(|it| it.filename()?.parse::<u16>().ok());
            highest = shards.filter(|it| *it <= MAX_SHARD).fold(highest, u16::max);
        }
        Ok(highest)
    }

    /// The cluster and the ID of each backup of these clusters.
    pub(crate) async fn ids(&self, clusters: &[u64]) -> Result<Vec<(u64, String)>> {
        let mut ids = Vec::new();
        for cluster in clusters {
            let is_manifest = |name: &str| name.strip_suffix(".json").is_some_and(manifest::is_id);
            let folder = folder(*cluster, "backups");
            for path in self.objects.sizes(&folder, is_manifest).await?.keys() {
                if let Some(id) = path.filename().and_then(|it| it.strip_suffix(".json")) {
                    ids.push((*cluster, id.to_owned()));
                }
            }
        }
        Ok(ids)
    }

    /// Like [`Self::ids`], oldest first. It reads only the manifests that share their second.
    pub(super) async fn ordered_ids(&self, clusters: &[u64]) -> Result<Vec<(u64, String)>> {
        let mut ids = self.ids(clusters).await?;
        ids.sort_by(|a, b| a.1.cmp(&b.1));
        let seconds: Vec<_> = ids.chunk_by(|a, b| second(&a.1) == second(&b.1)).collect();
        let mut ordered = Vec::new();
        for ids in seconds {
            if let [id] = ids {
                ordered.push(id.clone());
            } else {
                let found = self.summaries(ids.to_vec()).await?;
                ordered.extend(found.into_iter().map(|it| (it.cluster, it.id)));
            }
        }
        Ok(ordered)
    }

    /// The backups of these clusters, oldest first.
    pub(crate) async fn backups_of(&self, clusters: &[u64]) -> Result<Vec<Found<Summary>>> {
        self.summaries(self.ids(clusters).await?).await
    }

    /// Reads the backups' summaries. An unreadable one sorts last in its second, so that `latest` does not skip it.
    pub(super) async fn summaries(&self, ids: Vec<(u64, String)>) -> Result<Vec<Found<Summary>>> {
        let found = self.read_all(ids).map_ok(|it| Found {
            cluster: it.cluster,
            id: it.id,
            manifest: it.manifest.map(Manifest::summary),
        });
        let mut found: Vec<_> = found.try_collect().await?;
        found.sort_by_cached_key(|it| {
            let created_ms = it.manifest.as_ref().map_or(u64::MAX, |it| it.created_ms);
            (second(&it.id).to_owned(), created_ms)
        });
        Ok(found)
    }

    /// Reads manifests in order, and skips those that are gone.
    pub(super) fn read_all(&self, ids: Vec<(u64, String)>) -> BoxStream<'_, Result<Found>> {
        let reads = stream::iter(ids).map(|(cluster, id)| self.read(cluster, id));
        reads.buffered(REQUESTS).try_filter_map(future::ok).boxed()
    }

    pub(super) async fn read(&self, cluster: u64, id: String) -> Result<Option<Found>> {
        let bytes = self.get(&manifest_path(cluster, &id)).await?;
        Ok(bytes.map(|bytes| Found {
            manifest: Manifest::decode(&bytes, cluster, &id, &self.keys)
                .with_context(|| format!("the manifest of backup {id} cannot be read")),
            cluster,
            id,
        }))
    }

    /// The backups of all clusters, oldest first.
    pub(crate) async fn backups(&self) -> Result<Vec<Found<Summary>>> {
        self.backups_of(&self.clusters().await?).await
    }
}
