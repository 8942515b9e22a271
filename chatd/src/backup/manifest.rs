//! The manifest of a backup. It is written last, so a backup exists once its manifest does.
//!
//! The object has two lines of JSON. The first has the format and the checksum of the second, and keeps
//! that form in every future format.

use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context as _, Result, bail, ensure};
use chat_proto::ids::MAX_SHARD;
use chatd_core::level::Level;
use serde::{Deserialize, Serialize};

/// The newest layout of a backup that this version reads, and the one that it writes.
const FORMAT: u32 = 1;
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
    /// By shard, the system shard first.
    pub(crate) shards: Vec<ShardEntry>,
    /// The media files, if the backup has them. That needs feature level 4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) media: Option<ShardEntry>,
}

/// One shard of a backup, or its media files.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct ShardEntry {
    /// The name of the object that lists its segments or files.
    pub(crate) list: String,
    /// Their size.
    pub(crate) bytes: u64,
}

/// A new ID, which sorts by time: `20260314T020000Z-5f3a9c1e`.
pub(crate) fn new_id(unix_ms: u64, random: u32) -> String {
    let time = humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(unix_ms));
    format!("{}-{random:08x}", time.to_string().replace(['-', ':'], ""))
}

/// Whether a text has the form of [`new_id`].
pub(super) fn is_id(text: &str) -> bool {
    let random = text.split_once("Z-").filter(|(time, _)| time.len() == 15);
    let is_hex = |it: &str| it.len() == 8 && it.bytes().all(|byte| byte.is_ascii_hexdigit());
    text.starts_with(|first: char| first.is_ascii_digit()) && random.is_some_and(|it| is_hex(it.1))
}

impl Manifest {
    /// The time of [`Self::created_ms`], as RFC 3339.
    pub(super) fn created(&self) -> String {
        let time = UNIX_EPOCH + Duration::from_millis(self.created_ms);
        humantime::format_rfc3339_seconds(time).to_string()
    }

    /// The number of shards, without the system shard.
    pub(crate) fn shard_count(&self) -> u16 {
        u16::try_from(self.shards.len() - 1).expect("decoding checks the number")
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.shards
            .iter()
            .chain(&self.media)
            .map(|it| it.bytes)
            .sum()
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let body = serde_json::to_string(self).expect("texts and numbers");
        let header = Header {
            format: FORMAT,
            blake3: blake3::hash(body.as_bytes()).to_string(),
        };
        let header = serde_json::to_string(&header).expect("a text and a number");
        format!("{header}\n{body}\n").into_bytes()
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self> {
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
        let manifest: Self = serde_json::from_slice(body).context(CORRUPT)?;
        if manifest.level > Level::SUPPORTED.0 {
            bail!(
                "it has the newer feature level {}, and this chatd supports up to {}: use \
                 chatd {} or a later version",
                manifest.level,
                Level::SUPPORTED,
                manifest.version
            );
        }
        let has_shards = (2..=usize::from(MAX_SHARD) + 1).contains(&manifest.shards.len());
        ensure!(has_shards, "{CORRUPT}: it has no valid number of shards");
        Ok(manifest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
            media: None,
            shards: vec![shard; 2],
        }
    }

    #[test]
    fn no_changed_byte_gives_another_manifest() {
        let manifest = manifest(Level::SUPPORTED.0);
        assert_eq!(manifest.id, "20260314T020000Z-5f3a9c1e");
        let bytes = manifest.encode();
        assert_eq!(Manifest::decode(&bytes).unwrap(), manifest);
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 2;
            assert!(Manifest::decode(&changed).is_err(), "byte {at}");
        }
    }

    #[test]
    fn a_newer_feature_level_names_the_version_that_is_needed() {
        let error = Manifest::decode(&manifest(Level::SUPPORTED.0 + 1).encode()).unwrap_err();
        assert!(error.to_string().contains("chatd 9.0.0"), "{error}");
    }
}
