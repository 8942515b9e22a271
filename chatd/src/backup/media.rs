//! Copies the media files into a backup, and back into the media storage.
//!
//! A finished file never changes, so backups share it as they share a segment. Its pieces begin with
//! the HTTP headers that a bucket keeps beside the file, as JSON that is padded with spaces.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use chat_objects::Objects;
use chat_proto::{ids::MAX_SHARD, media::Address};
use chatd_core::command::backup::ShardProgress;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use object_store::{
    Attribute, Attributes, Error::NotFound, GetOptions, ObjectStoreExt as _, WriteMultipart,
    path::Path,
};
use rand::seq::SliceRandom as _;
use serde::{Deserialize, Serialize};
use tokio::{sync::Mutex, time::Instant};

use super::{
    jobs,
    manifest::{Manifest, ShardEntry},
    progress::Progress,
    repository::{self, Piece, REQUESTS, Repository, Sizes},
    upload::{Pace, REPORT_INTERVAL},
};
use crate::caller::Caller;

/// The folder of the finished files in the media storage.
const FILES: &str = "files";
/// The space for the headers. It is part of the format.
const HEADER_BYTES: u64 = 4_096;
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

/// An entry in the list of a backup's media files.
#[derive(Deserialize, Serialize)]
struct File {
    address: String,
    bytes: u64,
}

impl File {
    fn path(&self) -> Path {
        Path::from(format!("{FILES}/{}", self.address))
    }

    const fn stored_bytes(&self) -> u64 {
        HEADER_BYTES + self.bytes
    }

    fn pieces(&self, cluster: u64) -> Vec<Piece> {
        let prefix = format!("{}/{}-{}", folder(cluster), self.address, self.bytes);
        repository::split(&prefix, 0, self.stored_bytes())
    }
}

fn folder(cluster: u64) -> Path {
    repository::folder(cluster, "segments/media")
}

fn encode_headers(attributes: &Attributes) -> Result<Vec<u8>> {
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

/// The media files' part of a job, which the leader of shard 0 does.
pub(super) struct MediaUpload<'a> {
    pub(super) caller: &'a Caller,
    pub(super) repository: &'a Repository,
    pub(super) storage: Objects,
    pub(super) cluster: u64,
    pub(super) pace: Mutex<Pace>,
}

impl MediaUpload<'_> {
    /// Uploads the files that the destination lacks. The progress of job `number` shows them as one
    /// more shard.
    pub(super) async fn run(&self, number: u64) -> Result<ShardEntry> {
        let listed = self
            .storage
            .sizes(&FILES.into(), repository::is_hash)
            .await?;
        let file = |(path, bytes): (Path, u64)| {
            let address = path.filename()?.to_owned();
            Some(File { address, bytes })
        };
        let files: Vec<_> = listed.into_iter().filter_map(file).collect();
        let stored = &self.repository.segment_sizes(&folder(self.cluster)).await?;
        // A backup without the files would let those that have them expire.
        if !stored.is_empty() && self.storage.s3().is_none() {
            ensure!(
                !self.storage.folders(|it| it == FILES).await?.is_empty(),
                "the folder `{FILES}` has vanished from {}: check that the media storage is mounted \
                 on every node. If the files are lost, create that folder to go on without them",
                self.storage.location()
            );
        }
        let mut progress = ShardProgress {
            shard: u32::try_from(self.caller.shards.map().len_with_system())?,
            total_bytes: files.iter().map(File::stored_bytes).sum(),
            ..ShardProgress::default()
        };
        let report = async |progress: &ShardProgress| {
            let rows = (progress.shard <= MAX_SHARD.into()).then(|| progress.clone());
            jobs::report(self.caller, number, Vec::from_iter(rows)).await
        };
        let mut uploads = stream::iter(files)
            .map(|file| async move {
                let uploaded = self.file(&file, stored).await;
                let failed = || format!("the media file {} cannot be copied", &file.address[..32]);
                anyhow::Ok((uploaded.with_context(failed)?, file))
            })
            .buffered(REQUESTS);
        let (mut list, mut reported) = (Vec::new(), Instant::now());
        while let Some((uploaded, file)) = uploads.try_next().await? {
            progress.done_bytes += file.stored_bytes();
            progress.uploaded_bytes += uploaded.unwrap_or(0);
            list.extend(uploaded.map(|_| file));
            if reported.elapsed() >= REPORT_INTERVAL {
                report(&progress).await?;
                reported = Instant::now();
            }
        }
        report(&progress).await?;
        let encoded = serde_json::to_vec(&list)?;
        let name = repository::list_name(&encoded);
        let path = repository::list_path(self.cluster, &name);
        self.repository.put(&path, encoded.into()).await?;
        Ok(ShardEntry {
            list: name,
            bytes: list.iter().map(File::stored_bytes).sum(),
        })
    }

    /// Returns the bytes that were uploaded, or `None` if the file was deleted meanwhile.
    async fn file(&self, file: &File, stored: &Sizes) -> Result<Option<u64>> {
        let mut uploaded = 0;
        for piece in file.pieces(self.cluster) {
            if piece.is_reusable(stored) {
                continue;
            }
            self.pace.lock().await.admit(piece.bytes).await;
            let start = piece.at.offset.saturating_sub(HEADER_BYTES);
            let range = start..piece.at.offset + piece.bytes - HEADER_BYTES;
            let options = GetOptions::new().with_range((!range.is_empty()).then_some(range));
            let read = async {
                let found = self.storage.store().get_opts(&file.path(), options).await?;
                Ok((found.attributes.clone(), found.bytes().await?))
            };
            let (attributes, content) = match read.await {
                Err(NotFound { .. }) => return Ok(None),
                read => read.map_err(|error| self.storage.explain(&error))?,
            };
            let mut object = match piece.at.offset {
                0 => encode_headers(&attributes)?,
                _ => Vec::new(),
            };
            object.extend_from_slice(&content);
            ensure!(object.len() as u64 == piece.bytes, "its size has changed");
            object.extend_from_slice(piece.checksum(&object).as_bytes());
            self.repository
                .put_piece(&piece, object.into(), stored)
                .await?;
            uploaded += piece.bytes;
        }
        Ok(Some(uploaded))
    }
}

impl Repository {
    async fn media_files(&self, cluster: u64, of: &Manifest) -> Result<Vec<File>> {
        let Some(entry) = &of.media else {
            return Ok(Vec::new());
        };
        let path = repository::list_path(cluster, &entry.list);
        let bytes = self.get_needed(&path).await?;
        let list = serde_json::from_slice(&bytes).ok();
        list.filter(|_| repository::list_name(&bytes) == entry.list)
            .ok_or_else(|| self.unusable(&path, "corrupt"))
    }

    /// The pieces of a backup's media files.
    pub(super) async fn media_pieces(&self, cluster: u64, of: &Manifest) -> Result<Vec<Piece>> {
        let files = self.media_files(cluster, of).await?;
        Ok(files.iter().flat_map(|it| it.pieces(cluster)).collect())
    }

    /// Copies the files that the storage lacks, except those of users who were erased since.
    pub(super) async fn restore_media(
        &self,
        cluster: u64,
        of: &Manifest,
        storage: &Objects,
    ) -> Result<()> {
        let erasures = self.erasures(cluster).await?.into_iter();
        let erased: BTreeSet<_> = erasures
            .filter_map(|it| it.user_since(of.created_ms))
            .collect();
        let mut files = self.media_files(cluster, of).await?;
        files.retain(|it| {
            it.address
                .parse()
                .is_ok_and(|it: Address| !erased.contains(&it.user))
        });
        // Every node does this before it serves. In different orders they share the work.
        files.shuffle(&mut rand::rng());
        let bytes = files.iter().map(|it| it.bytes).sum();
        tracing::info!(files = files.len(), bytes, "restoring the media files");
        let progress = &Progress::new(&of.id, bytes);
        let copies = stream::iter(files).map(|file| async move {
            self.restore_file(cluster, &file, storage).await?;
            progress.advance(file.bytes);
            Ok(())
        });
        copies.buffer_unordered(REQUESTS).try_collect().await
    }

    async fn restore_file(&self, cluster: u64, file: &File, storage: &Objects) -> Result<()> {
        let (store, path) = (storage.store(), file.path());
        let explain = |error| storage.explain(&error);
        match store.head(&path).await {
            Err(NotFound { .. }) => {}
            found => return Ok(found.map(drop).map_err(explain)?),
        }
        let mut pieces = file.pieces(cluster).into_iter();
        let first = pieces.next().expect("the headers need a piece");
        let mut content: Bytes = self.intact_piece(&first).await?;
        let headers = decode_headers(&content.split_to(usize::try_from(HEADER_BYTES)?))?;
        // A folder keeps no headers.
        let headers = storage.s3().map(|_| headers).unwrap_or_default();
        if pieces.len() == 0 {
            let written = store.put_opts(&path, content.into(), headers.into()).await;
            return Ok(written.map(drop).map_err(explain)?);
        }
        let upload = store.put_multipart_opts(&path, headers.into()).await;
        let mut upload = WriteMultipart::new(upload.map_err(explain)?);
        upload.put(content);
        for piece in pieces {
            upload.wait_for_capacity(1).await.map_err(explain)?;
            upload.put(self.intact_piece(&piece).await?);
        }
        Ok(upload.finish().await.map(drop).map_err(explain)?)
    }
}
