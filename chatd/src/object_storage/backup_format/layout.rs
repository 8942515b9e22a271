//! The names and the checksums of the objects of backups. `docs/internals/format.md` lists them.
//!
//! The content under a name never changes, so backups with the same key share the segments and media
//! files that they have in common. Files with other names are neither read nor deleted.

use std::sync::Arc;

use bytes::Bytes;
use logstore::{segment::SegmentMeta, snapshot::Wanted};
use object_store::path::Path;
use serde::{Deserialize, Serialize};

use super::encryption::{Key, TRAILER_BYTES};

/// The size of a piece, except for the last of a segment or file. It is part of the format.
pub(in crate::object_storage) const PIECE_BYTES: u64 = 4 << 20;
/// The space for the HTTP headers that precede a media file. It is part of the format.
pub(in crate::object_storage) const HEADER_BYTES: u64 = 4_096;
const CORRUPT_SUFFIX: &str = ".corrupt";
// A piece has the same size with and without encryption.
const _: () = assert!(TRAILER_BYTES == blake3::OUT_LEN);

/// Decides where the objects of one backup are, and how they are protected.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::object_storage) struct Layout {
    pub(in crate::object_storage) cluster: u64,
    /// Format 1 has no encryption, and does not divide lists and media files by shard.
    pub(in crate::object_storage) is_format_1: bool,
    pub(in crate::object_storage) key: Option<Arc<Key>>,
}

/// The object that holds a part of a segment or of a media file.
#[derive(Clone)]
pub(in crate::object_storage) struct Piece {
    pub(in crate::object_storage) path: Path,
    pub(in crate::object_storage) at: Wanted,
    pub(in crate::object_storage) bytes: u64,
    pub(in crate::object_storage) key: Option<Arc<Key>>,
}

/// An entry in a list of media files.
#[derive(Deserialize, Serialize)]
pub(in crate::object_storage) struct File {
    pub(in crate::object_storage) address: String,
    pub(in crate::object_storage) bytes: u64,
    /// The cluster's rows name the file, but the backup has found no copy of it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(in crate::object_storage) is_missing: bool,
}

pub(in crate::object_storage) fn folder(cluster: u64, name: &str) -> Path {
    Path::from(format!("{cluster:016x}/{name}"))
}

pub(in crate::object_storage) fn shard_folder(cluster: u64, name: &str, shard: u16) -> Path {
    folder(cluster, &format!("{name}/{shard:04}"))
}

pub(in crate::object_storage) fn manifest_path(cluster: u64, id: &str) -> Path {
    folder(cluster, &format!("backups/{id}.json"))
}

/// The empty object that makes the backup after this one check the whole destination.
pub(in crate::object_storage) fn recheck_marker(cluster: u64, id: &str) -> Path {
    folder(cluster, &format!("backups/{id}.recheck"))
}

/// The empty object that shows whose objects an interrupted deletion has left.
pub(in crate::object_storage) fn deletion_marker(cluster: u64, id: &str) -> Path {
    folder(cluster, &format!("backups/{id}.deleting"))
}

/// The empty object that marks a piece as corrupt, so that the next backup uploads it again.
pub(in crate::object_storage) fn corruption_marker(piece: &Path) -> Path {
    Path::from(format!("{piece}{CORRUPT_SUFFIX}"))
}

pub(in crate::object_storage) fn is_hex(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

pub(in crate::object_storage) fn is_hash(name: &str) -> bool {
    name.len() == 2 * blake3::OUT_LEN && is_hex(name)
}

/// Whether a name is that of a piece or of its marker.
pub(in crate::object_storage) fn is_piece(name: &str) -> bool {
    let name = name.trim_suffix(CORRUPT_SUFFIX);
    let parts = || name.split(['-', '.']);
    let is_hashed = parts().count() == 3 && parts().next().is_some_and(is_hash);
    (is_hashed || parts().count() == 6) && parts().all(is_hex)
}

impl Layout {
    pub(in crate::object_storage) const fn format_1(cluster: u64) -> Self {
        Self {
            cluster,
            is_format_1: true,
            key: None,
        }
    }

    pub(in crate::object_storage) const fn format_2(cluster: u64, key: Option<Arc<Key>>) -> Self {
        Self {
            cluster,
            is_format_1: false,
            key,
        }
    }

    pub(in crate::object_storage) fn list_name(&self, encoded: &[u8]) -> String {
        let plain = || blake3::hash(encoded).to_string();
        self.key
            .as_ref()
            .map_or_else(plain, |key| key.name(encoded))
    }

    pub(in crate::object_storage) fn list_folder(&self, shard: u16) -> Path {
        if self.is_format_1 {
            return folder(self.cluster, "lists");
        }
        shard_folder(self.cluster, "lists", shard)
    }

    pub(in crate::object_storage) fn segment_folder(&self, shard: u16) -> Path {
        shard_folder(self.cluster, "segments", shard)
    }

    pub(in crate::object_storage) fn media_folder(&self, shard: u16) -> Path {
        if self.is_format_1 {
            return folder(self.cluster, "segments/media");
        }
        shard_folder(self.cluster, "media", shard)
    }

    /// The pieces of a shard's segments, in order. They are in its own folder, even if an ancestor wrote them.
    pub(in crate::object_storage) fn segment_pieces(
        &self,
        shard: u16,
        segments: &[SegmentMeta],
    ) -> Vec<Piece> {
        let pieces = segments.iter().flat_map(|meta| {
            let name = meta.name;
            let digest = u128::from_be_bytes(meta.digest);
            let text = format!(
                "{:011x}-{}-{}-{digest:032x}",
                name.position, name.part, name.level
            );
            let prefix = self.prefix(&self.segment_folder(shard), &text, meta.file_bytes);
            self.split(&prefix, meta.id(), meta.file_bytes)
        });
        pieces.collect()
    }

    /// The pieces of a media file, in order. A missing file has none.
    pub(in crate::object_storage) fn file_pieces(&self, shard: u16, file: &File) -> Vec<Piece> {
        let prefix = self.prefix(&self.media_folder(shard), &file.address, file.bytes);
        self.split(&prefix, 0, file.stored_bytes())
    }

    /// The start of the names of pieces. It includes the size, because replicas may differ in a segment's size.
    fn prefix(&self, folder: &Path, name: &str, size: u64) -> String {
        let keyed = self.key.as_ref().map(|key| key.name(name.as_bytes()));
        format!("{folder}/{}-{size}", keyed.as_deref().unwrap_or(name))
    }

    fn split(&self, prefix: &str, segment: u64, size: u64) -> Vec<Piece> {
        let piece = |number: u64| {
            let offset = number * PIECE_BYTES;
            Piece {
                path: Path::from(format!("{prefix}.{number}")),
                at: Wanted { segment, offset },
                bytes: (size - offset).min(PIECE_BYTES),
                key: self.key.clone(),
            }
        };
        (0..size.div_ceil(PIECE_BYTES)).map(piece).collect()
    }
}

impl File {
    pub(in crate::object_storage) const fn new(address: String, bytes: u64) -> Self {
        Self {
            address,
            bytes,
            is_missing: false,
        }
    }

    pub(in crate::object_storage) const fn stored_bytes(&self) -> u64 {
        if self.is_missing {
            0
        } else {
            HEADER_BYTES + self.bytes
        }
    }
}

impl Piece {
    pub(in crate::object_storage) const fn object_bytes(&self) -> u64 {
        self.bytes + TRAILER_BYTES as u64
    }

    fn checksum(&self, content: &[u8]) -> blake3::Hash {
        let mut hasher = blake3::Hasher::new();
        hasher.update(self.path.as_ref().as_bytes());
        hasher.update(content).finalize()
    }

    /// Encrypts the content, or appends its checksum.
    pub(in crate::object_storage) fn encode(&self, mut content: Vec<u8>) -> Bytes {
        if let Some(key) = &self.key {
            return key.encrypt(&self.path, content).into();
        }
        let checksum = self.checksum(&content);
        content.reserve_exact(TRAILER_BYTES);
        content.extend_from_slice(checksum.as_bytes());
        content.into()
    }

    /// The content, or `None` if the object is corrupt.
    pub(in crate::object_storage) fn decode(&self, mut object: Bytes) -> Option<Bytes> {
        if let Some(key) = &self.key {
            return key.decrypt(&self.path, object.into()).map(Bytes::from);
        }
        let checksum = object.split_off(object.len().checked_sub(TRAILER_BYTES)?);
        (self.checksum(&object) == checksum[..]).then_some(object)
    }
}

/// A text without the second half of the addresses in the paths of media pieces, because that half is a file's secret.
pub(in crate::object_storage) fn without_secrets(text: &str) -> String {
    let parts = text.split('/').map(|part| match part.split_once('-') {
        Some((name, rest)) if is_hash(name) => {
            format!("{}*-{rest}", &name[..32])
        }
        _ => part.to_owned(),
    });
    parts.collect::<Vec<_>>().join("/")
}
