//! The manifest of a backup. It is written last, so a backup exists once its manifest does.
//!
//! The object has two lines of JSON. The first has the format and the checksum of the second, and keeps
//! that form in every future format. In an encrypted backup the second line is an envelope.
//!
//! Invariants:
//! - A manifest lists shard 0 and a whole map, which its doublings divide evenly.
//! - Only format 2 is encrypted.

use std::{
    collections::BTreeMap,
    time::{Duration, UNIX_EPOCH},
};

use anyhow::{Context as _, Result, bail, ensure};
use chat_proto::ids::MAX_SHARD;
use chatd_core::base::level::Level;
use serde::{Deserialize, Serialize};

use super::encryption::{Envelope, Keys};
use super::layout::{Layout, manifest_path};

/// The newest layout of a backup that this version reads. It is written from feature level 5 on.
const FORMAT: u32 = 2;
/// The name that stands for the newest backup.
pub(crate) const LATEST: &str = "latest";

#[derive(Deserialize, Serialize)]
struct Header {
    format: u32,
    blake3: String,
}

/// What a backup consists of.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Manifest {
    #[serde(skip)]
    pub(in crate::object_storage) layout: Layout,
    pub(crate) id: String,
    pub(crate) label: String,
    /// The backup holds everything that was acknowledged before this time, in ms since 1970.
    pub(crate) created_ms: u64,
    /// The version of chatd that wrote it.
    pub(crate) version: String,
    /// The feature level of its rows.
    pub(crate) level: u32,
    /// The clusters from which its cluster descends by restores. Older versions do not record them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) ancestors: Vec<u64>,
    /// Whether its cluster was a copy, whose receivers are another cluster's.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_of_copy: bool,
    /// The entry of each shard, starting with the system shard.
    pub(crate) shards: Vec<ShardEntry>,
    /// How often the shards have doubled. That needs feature level 5, so a version without this field refuses the backup.
    #[serde(default)]
    pub(crate) doublings: u32,
    /// The media files, if a backup of format 1 has them. That needs feature level 4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) media: Option<ShardEntry>,
    /// The media files in format 2, for each shard that has any.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(in crate::object_storage) shard_media: BTreeMap<u16, ShardEntry>,
    /// The `created_ms` of the newest backup up to this one that did a full check.
    #[serde(default)]
    pub(in crate::object_storage) checked_ms: u64,
    /// The media files that the cluster listed and of which no copy existed.
    #[serde(default)]
    pub(in crate::object_storage) missing_files: u64,
}

/// What a list of backups keeps of a manifest.
pub(crate) struct Summary {
    pub(crate) label: String,
    pub(crate) created_ms: u64,
    pub(crate) version: String,
    pub(crate) shards: u16,
    pub(crate) bytes: u64,
    pub(crate) missing_files: u64,
    /// The ID of its encryption key.
    pub(in crate::object_storage) key: Option<u64>,
}

/// One shard of a backup, or its media files.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct ShardEntry {
    /// The name of the object that lists its segments or files.
    pub(crate) list: String,
    /// The total size of those segments or files.
    pub(crate) bytes: u64,
}

/// A new ID, which sorts by time: `20260314T020000Z-5f3a9c1e`.
pub(crate) fn new_id(unix_ms: u64, random: u32) -> String {
    format!("{}-{random:08x}", rfc3339(unix_ms).replace(['-', ':'], ""))
}

/// Whether a text has the form of [`new_id`].
pub(in crate::object_storage) fn is_id(text: &str) -> bool {
    let random = text.split_once("Z-").filter(|(time, _)| time.len() == 15);
    let is_hex = |it: &str| it.len() == 8 && it.bytes().all(|byte| byte.is_ascii_hexdigit());
    text.starts_with(|first: char| first.is_ascii_digit()) && random.is_some_and(|it| is_hex(it.1))
}

/// The start of the second that an ID names, in ms since 1970.
pub(crate) fn time_of_id(id: &str) -> Option<u64> {
    let mut time = id.get(..16).filter(|it| it.is_ascii())?.to_owned();
    for (at, separator) in [(13, ':'), (11, ':'), (6, '-'), (4, '-')] {
        time.insert(at, separator);
    }
    let time = humantime::parse_rfc3339(&time).ok()?;
    Some(time.duration_since(UNIX_EPOCH).ok()?.as_secs() * 1_000)
}

pub(in crate::object_storage) fn rfc3339(unix_ms: u64) -> String {
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(unix_ms)).to_string()
}

impl Manifest {
    pub(crate) fn summary(self) -> Summary {
        Summary {
            shards: self.shard_count(),
            bytes: self.bytes(),
            missing_files: self.missing_files,
            label: self.label,
            created_ms: self.created_ms,
            version: self.version,
            key: self.layout.key.map(|it| it.id),
        }
    }

    fn has_map(&self) -> bool {
        (2..=usize::from(MAX_SHARD) + 1).contains(&self.shards.len())
            && self.doublings <= self.shard_count().trailing_zeros()
    }

    /// The number of shards, without the system shard.
    pub(crate) fn shard_count(&self) -> u16 {
        u16::try_from(self.shards.len() - 1).expect("decoding checks the number")
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.shards.iter().map(|it| it.bytes).sum::<u64>() + self.media_bytes()
    }

    pub(crate) fn media_bytes(&self) -> u64 {
        self.shard_media
            .values()
            .chain(&self.media)
            .map(|it| it.bytes)
            .sum()
    }

    pub(in crate::object_storage) fn encode(&self) -> Vec<u8> {
        debug_assert!(self.has_map(), "no restore reads {self:?}");
        debug_assert!(
            !self.layout.is_format_1 || self.layout.key.is_none(),
            "format 1 has no key"
        );
        let mut body = serde_json::to_string(self).expect("texts and numbers");
        if let Some(key) = &self.layout.key {
            let envelope = key.seal(&manifest_path(self.layout.cluster, &self.id), body.into());
            body = serde_json::to_string(&envelope).expect("a text and a number");
        }
        let header = Header {
            format: if self.layout.is_format_1 { 1 } else { FORMAT },
            blake3: blake3::hash(body.as_bytes()).to_string(),
        };
        let header = serde_json::to_string(&header).expect("a text and a number");
        format!("{header}\n{body}\n").into_bytes()
    }

    pub(in crate::object_storage) fn decode(
        bytes: &[u8],
        cluster: u64,
        id: &str,
        keys: &Keys,
    ) -> Result<Self> {
        const CORRUPT: &str = "it is corrupt";
        let mut lines = bytes.split(|byte| *byte == b'\n');
        let header = lines.next().unwrap_or_default();
        let header: Header = serde_json::from_slice(header).context(CORRUPT)?;
        if header.format > FORMAT {
            bail!(
                "it has the newer format {}, and this chatd reads up to {FORMAT}: use the version \
                 that made the backup, or a later one",
                header.format
            );
        }
        let body = lines.next().unwrap_or_default();
        let is_intact = blake3::hash(body).to_string() == header.blake3;
        ensure!(is_intact, "{CORRUPT}: its checksum is wrong");
        let (body, key) = match serde_json::from_slice::<Envelope>(body) {
            Ok(envelope) => {
                let key = keys.find(envelope.key)?;
                let body = key.open(&manifest_path(cluster, id), &envelope);
                (
                    body.context("it was changed or renamed after its encryption")?,
                    Some(key),
                )
            }
            Err(_) => (body.to_vec(), None),
        };
        let mut manifest: Self = serde_json::from_slice(&body).context(CORRUPT)?;
        manifest.layout = match (header.format, key) {
            (1, None) => Layout::format_1(cluster),
            (FORMAT, key) => Layout::format_2(cluster, key),
            _ => bail!("{CORRUPT}: it has no valid format"),
        };
        if manifest.level > Level::SUPPORTED.0 {
            bail!(
                "it has the newer feature level {}, and this chatd supports up to {}: use \
                 chatd {} or a later version",
                manifest.level,
                Level::SUPPORTED,
                manifest.version
            );
        }
        ensure!(
            manifest.has_map(),
            "{CORRUPT}: it has no valid number of shards"
        );
        Ok(manifest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object_storage::backup_format::encryption::{BackupKeyError, Key};

    fn manifest(level: u32) -> Manifest {
        let shard = ShardEntry {
            list: "00".repeat(16),
            bytes: 7,
        };
        Manifest {
            id: new_id(1_773_453_600_000, 0x5f3a_9c1e),
            label: "two\nlines".into(),
            created_ms: 1,
            version: "9.0.0".into(),
            level,
            ancestors: vec![3],
            is_of_copy: true,
            media: None,
            shard_media: [(1, shard.clone())].into(),
            checked_ms: 1,
            missing_files: 0,
            layout: Layout::format_1(7),
            shards: vec![shard; 3],
            doublings: 1,
        }
    }

    #[test]
    fn no_changed_byte_gives_another_manifest_or_looks_like_a_missing_key() {
        let mut manifest = manifest(Level::SUPPORTED.0);
        assert_eq!(manifest.id, "20260314T020000Z-5f3a9c1e");
        assert_eq!(time_of_id(&manifest.id), Some(1_773_453_600_000));
        let keys = Keys(vec![Key::derive("one")]);
        let encrypted = Layout::format_2(7, keys.0.first().cloned());
        for layout in [Layout::format_1(7), Layout::format_2(7, None), encrypted] {
            manifest.layout = layout;
            let decode = |bytes: &[u8]| Manifest::decode(bytes, 7, &manifest.id, &keys);
            let bytes = manifest.encode();
            assert_eq!(decode(&bytes).unwrap(), manifest);
            for at in 0..bytes.len() {
                let mut changed = bytes.clone();
                changed[at] ^= 2;
                assert!(
                    !decode(&changed).unwrap_err().is::<BackupKeyError>(),
                    "byte {at}"
                );
            }
        }
    }

    #[test]
    fn a_newer_feature_level_names_the_version_that_is_needed() {
        let bytes = manifest(Level::SUPPORTED.0 + 1).encode();
        let error = Manifest::decode(&bytes, 7, "", &Keys::default()).unwrap_err();
        assert!(error.to_string().contains("chatd 9.0.0"), "{error}");
    }
}
