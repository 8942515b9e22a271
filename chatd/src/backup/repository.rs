//! The layout of backups in a bucket or folder. Each cluster has a folder of its own:
//!
//! ```text
//! <cluster>/backups/<id>.json                              the manifest
//! <cluster>/erasures/<hash>                                users who were erased
//! <cluster>/lists/<hash>                                   the segments of one shard, or the media files
//! <cluster>/segments/media/<address>-<size>.<n>            a piece of a media file
//! <cluster>/segments/<shard>/<name>-<digest>-<size>.<n>    a piece of a segment
//! <cluster>/segments/<shard>/<piece>.corrupt               a verification found that piece corrupt
//! ```
//! An object never changes, so backups share the segments that they have in common. A piece ends with
//! a checksum of its name and its bytes. Files with other names are neither read nor deleted.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use anyhow::{Context as _, Result};
use bytes::Bytes;
use chat_objects::{ErrorKind, Location, Objects};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use logstore::{
    segment::SegmentMeta,
    snapshot::{SegmentList, Wanted},
};
use object_store::{ObjectStore, ObjectStoreExt as _, path::Path};

use super::manifest::{self, Manifest};

/// The size of a piece, except for the last of a segment. It is part of the format.
const PIECE_BYTES: u64 = 4 << 20;
const CHECKSUM_BYTES: usize = blake3::OUT_LEN;
const CORRUPT_SUFFIX: &str = ".corrupt";
/// The requests for small objects that are in flight at once.
pub(super) const REQUESTS: usize = 8;
/// The pauses after which a write is repeated while the store is unreachable.
const PAUSES: [Duration; 2] = [Duration::from_millis(500), Duration::from_secs(2)];

/// The backups in one location.
#[derive(Clone)]
pub(crate) struct Repository {
    objects: Objects,
    store: Arc<dyn ObjectStore>,
}

/// A manifest that was found in a location.
pub(crate) struct Found {
    pub(crate) cluster: u64,
    pub(crate) id: String,
    /// It is an error if the object is corrupt or has a newer format.
    pub(crate) manifest: Result<Manifest>,
}

/// The error for an object that is missing or corrupt.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct Unusable(String);

/// The object that holds a part of a segment.
#[derive(Clone)]
pub(super) struct Piece {
    pub(super) path: Path,
    pub(super) at: Wanted,
    pub(super) bytes: u64,
}

/// The objects below a folder, with their sizes.
pub(super) type Sizes = BTreeMap<Path, u64>;

pub(super) fn folder(cluster: u64, name: &str) -> Path {
    Path::from(format!("{cluster:016x}/{name}"))
}

pub(super) fn shard_folder(cluster: u64, shard: u16) -> Path {
    folder(cluster, &format!("segments/{shard:04}"))
}

pub(super) fn manifest_path(cluster: u64, id: &str) -> Path {
    folder(cluster, &format!("backups/{id}.json"))
}

pub(super) fn list_path(cluster: u64, name: &str) -> Path {
    folder(cluster, &format!("lists/{name}"))
}

/// The empty object that marks a piece as corrupt, so that the next backup uploads it again.
pub(super) fn corruption_marker(piece: &Path) -> Path {
    Path::from(format!("{piece}{CORRUPT_SUFFIX}"))
}

fn is_hex(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

pub(super) fn is_hash(name: &str) -> bool {
    name.len() == 2 * blake3::OUT_LEN && is_hex(name)
}

/// Whether a name is that of a folder of pieces, of a piece or of its marker.
fn is_in_segments(name: &str) -> bool {
    let name = name.strip_suffix(CORRUPT_SUFFIX).unwrap_or(name);
    let parts = || name.split(['-', '.']);
    let is_of_media = parts().count() == 3 && parts().next().is_some_and(is_hash);
    let has_form = name.len() == 4 || parts().count() == 6 || is_of_media;
    name == "media" || (has_form && parts().all(is_hex))
}

/// The name of a list with these bytes.
pub(super) fn list_name(encoded: &[u8]) -> String {
    blake3::hash(encoded).to_string()
}

/// The pieces of a segment, in order. Replicas may differ in a segment's size, so the name has it.
pub(super) fn pieces(cluster: u64, meta: &SegmentMeta) -> Vec<Piece> {
    let (name, size) = (meta.name, meta.file_bytes);
    let prefix = format!(
        "{}/{:011x}-{}-{}-{:032x}-{size}",
        shard_folder(cluster, name.shard),
        name.position,
        name.part,
        name.level,
        u128::from_be_bytes(meta.digest),
    );
    split(&prefix, meta.id(), size)
}

/// The pieces that hold `size` bytes under a name.
pub(super) fn split(prefix: &str, segment: u64, size: u64) -> Vec<Piece> {
    let piece = |number: u64| {
        let offset = number * PIECE_BYTES;
        Piece {
            path: Path::from(format!("{prefix}.{number}")),
            at: Wanted { segment, offset },
            bytes: (size - offset).min(PIECE_BYTES),
        }
    };
    (0..size.div_ceil(PIECE_BYTES)).map(piece).collect()
}

/// The pieces of all segments in a list, in order.
pub(super) fn all_pieces(cluster: u64, list: &SegmentList) -> Vec<Piece> {
    let segments = list.segments().iter();
    segments.flat_map(|meta| pieces(cluster, meta)).collect()
}

impl Piece {
    /// Whether a new backup may rely on the stored object.
    pub(super) fn is_reusable(&self, stored: &Sizes) -> bool {
        self.is_in(stored) && !stored.contains_key(&corruption_marker(&self.path))
    }

    pub(super) fn is_in(&self, stored: &Sizes) -> bool {
        stored.get(&self.path) == Some(&self.object_bytes())
    }

    const fn object_bytes(&self) -> u64 {
        self.bytes + CHECKSUM_BYTES as u64
    }

    pub(super) fn checksum(&self, content: &[u8]) -> blake3::Hash {
        let mut hasher = blake3::Hasher::new();
        hasher.update(self.path.as_ref().as_bytes());
        hasher.update(content).finalize()
    }
}

impl Repository {
    pub(super) fn new(objects: Objects) -> Self {
        let store = objects.store();
        Self { objects, store }
    }

    fn explain(&self, error: &object_store::Error) -> anyhow::Error {
        self.objects.explain(error).into()
    }

    /// The error for an object that a backup needs and that is `how` unusable.
    pub(super) fn unusable(&self, path: &Path, how: &str) -> anyhow::Error {
        let location = self.objects.location();
        let text =
            format!("the object {path} in {location} is {how}, so the backup cannot be restored");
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
        match self.store.delete(path).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(self.explain(&error)),
        }
    }

    /// The pieces and their markers below a folder.
    pub(super) async fn segment_sizes(&self, folder: &Path) -> Result<Sizes> {
        Ok(self.objects.sizes(folder, is_in_segments).await?)
    }

    /// The objects in one of the folders whose objects are named by their hash.
    pub(super) async fn hashed(&self, cluster: u64, name: &str) -> Result<Vec<Path>> {
        let objects = self.objects.sizes(&folder(cluster, name), is_hash).await?;
        Ok(objects.into_keys().collect())
    }

    /// Writes a piece with its checksum, and removes its marker if `stored` has one.
    pub(super) async fn put_piece(
        &self,
        piece: &Piece,
        object: Bytes,
        stored: &Sizes,
    ) -> Result<()> {
        self.put(&piece.path, object).await?;
        let marker = corruption_marker(&piece.path);
        if stored.contains_key(&marker) {
            self.delete(&marker).await?;
        }
        Ok(())
    }

    /// Reads the content of a piece. One with a wrong checksum is marked, and an upload notices by itself
    /// that one is missing or has the wrong size.
    pub(super) async fn intact_piece(&self, piece: &Piece) -> Result<Bytes> {
        let (content, checksum) = self.piece(piece).await?;
        if piece.checksum(&content) == checksum[..] {
            return Ok(content);
        }
        let how = match self
            .put(&corruption_marker(&piece.path), Bytes::new())
            .await
        {
            Ok(()) => "corrupt (its checksum is wrong)",
            Err(_) => "corrupt (its checksum is wrong; it cannot be marked, so remove it)",
        };
        Err(self.unusable(&piece.path, how))
    }

    /// Reads a piece, and returns its content and the checksum that was stored with it.
    pub(super) async fn piece(&self, piece: &Piece) -> Result<(Bytes, Bytes)> {
        let mut content = self.get_needed(&piece.path).await?;
        if content.len() as u64 != piece.object_bytes() {
            return Err(self.unusable(&piece.path, "corrupt (it has the wrong size)"));
        }
        let checksum = content.split_off(content.len() - CHECKSUM_BYTES);
        Ok((content, checksum))
    }

    /// Reads the list of a shard's segments.
    pub(super) async fn list(&self, cluster: u64, name: &str) -> Result<SegmentList> {
        let path = list_path(cluster, name);
        let bytes = self.get_needed(&path).await?;
        let list = SegmentList::decode(&bytes).ok();
        list.filter(|_| list_name(&bytes) == name)
            .ok_or_else(|| self.unusable(&path, "corrupt"))
    }

    /// The clusters that have a folder here. Other folders are ignored.
    pub(crate) async fn clusters(&self) -> Result<Vec<u64>> {
        let names = self.objects.folders(|it| it.len() == 16 && is_hex(it));
        let names = names.await?.into_iter();
        let ids = names.filter_map(|name| u64::from_str_radix(&name, 16).ok());
        Ok(ids.collect())
    }

    /// The cluster and the ID of each backup of these clusters.
    pub(super) async fn ids(&self, clusters: &[u64]) -> Result<Vec<(u64, String)>> {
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

    /// The backups of these clusters, oldest first. Those that cannot be read sort by their ID.
    pub(crate) async fn backups_of(&self, clusters: &[u64]) -> Result<Vec<Found>> {
        let ids = self.ids(clusters).await?.into_iter();
        let reads: Vec<_> = ids.map(|(cluster, id)| self.read(cluster, id)).collect();
        let found: Vec<_> = stream::iter(reads).buffered(REQUESTS).try_collect().await?;
        let mut found: Vec<_> = found.into_iter().flatten().collect();
        // An ID has whole seconds only.
        found.sort_by_cached_key(|it| {
            let second = it.id.split('-').next().map(str::to_owned);
            (second, it.manifest.as_ref().map_or(0, |it| it.created_ms))
        });
        Ok(found)
    }

    async fn read(&self, cluster: u64, id: String) -> Result<Option<Found>> {
        let bytes = self.get(&manifest_path(cluster, &id)).await?;
        Ok(bytes.map(|bytes| Found {
            manifest: Manifest::decode(&bytes)
                .with_context(|| format!("the manifest of backup {id} cannot be read")),
            cluster,
            id,
        }))
    }

    /// The backups of all clusters, oldest first.
    pub(crate) async fn backups(&self) -> Result<Vec<Found>> {
        self.backups_of(&self.clusters().await?).await
    }
}
