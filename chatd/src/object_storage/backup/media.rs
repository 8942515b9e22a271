//! What the backup and the restore of media files share.
//!
//! A finished file never changes, so backups share it as they share a segment. Its pieces begin with
//! the HTTP headers that a bucket keeps beside the file, as JSON that is padded with spaces.

mod restore;
pub(crate) mod rows;

use std::collections::BTreeMap;

use anyhow::{Context as _, Result};
use bytes::Bytes;
use object_store::{Attribute, Attributes, path::Path};
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::object_storage::backup_format::layout::{File, HEADER_BYTES, Layout};
use crate::object_storage::repository::{Repository, Unusable};

/// The folder of the finished files in the media storage.
pub(super) const FILES: &str = "files";
/// The bytes of files that are copied at once. Further files wait.
const IN_FLIGHT_BYTES: u32 = 8 << 20;
/// The headers, and the values that a file from a folder gets in a bucket.
const HEADERS: [(Attribute, &str, &str); 3] = [
    (
        Attribute::ContentType,
        "content-type",
        "application/octet-stream",
    ),
    (
        Attribute::ContentDisposition,
        "content-disposition",
        "attachment",
    ),
    (Attribute::CacheControl, "cache-control", "private"),
];

/// Lets many small files be copied at once, but few large ones.
pub(super) struct Budget(Semaphore);

impl Budget {
    pub(super) fn new() -> Self {
        Self(Semaphore::new(IN_FLIGHT_BYTES as usize))
    }

    pub(super) async fn reserve(&self, bytes: u64) -> SemaphorePermit<'_> {
        let bytes = u32::try_from(bytes)
            .unwrap_or(u32::MAX)
            .min(IN_FLIGHT_BYTES);
        self.0
            .acquire_many(bytes)
            .await
            .expect("it is never closed")
    }
}

pub(super) fn storage_path(file: &File) -> Path {
    Path::from(format!("{FILES}/{}", file.address))
}

pub(super) fn encode_headers(attributes: &Attributes) -> Result<Vec<u8>> {
    let known = HEADERS.iter();
    let known = known.filter_map(|(it, name, _)| Some((*name, &**attributes.get(it)?)));
    let json = serde_json::to_vec(&known.collect::<BTreeMap<_, _>>())?;
    let padding = usize::try_from(HEADER_BYTES)?.checked_sub(json.len());
    let padding = padding.context("its headers are longer than 4 KiB")?;
    Ok([json, vec![b' '; padding]].concat())
}

fn decode_headers(bytes: &[u8]) -> Result<Attributes> {
    let mut known: BTreeMap<String, String> = serde_json::from_slice(bytes)?;
    let all = HEADERS.map(|(it, name, default)| (it, known.remove(name).unwrap_or(default.into())));
    Ok(Attributes::from_iter(all))
}

impl Repository {
    /// The layouts in which a cluster's folder may have a copy of a file, `own` first.
    pub(super) fn layouts(&self, own: &Layout) -> Vec<Layout> {
        let keys = self.keys.0.iter().cloned().map(Some).chain([None]);
        let mut layouts: Vec<_> = keys.map(|key| Layout::format_2(own.cluster, key)).collect();
        layouts.push(Layout::format_1(own.cluster));
        layouts.sort_by_key(|it| it != own);
        layouts
    }

    /// Reads a file's piece from the first of these layouts that has it intact.
    pub(super) async fn any_copy(
        &self,
        layouts: &[Layout],
        shard: u16,
        file: &File,
        number: usize,
    ) -> Result<Option<Bytes>> {
        for layout in layouts {
            let piece = layout.file_pieces(shard, file).swap_remove(number);
            match self.intact_piece(&piece).await {
                Err(error) if error.is::<Unusable>() => {}
                content => return content.map(Some),
            }
        }
        Ok(None)
    }
}
