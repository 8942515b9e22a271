//! Copies media files into a backup.
//!
//! The cluster's rows decide which files belong to it. A file that the media storage has lost keeps
//! the copy that the destination has, and without one it is listed as missing.

use anyhow::{Context as _, Result, ensure};
use chat_objects::Objects;
use chat_proto::ids::{MAX_SHARD, ShardId};
use chatd_core::schema::command::backup::ShardProgress;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use object_store::{Error::NotFound, GetOptions, ObjectStoreExt as _};
use tokio::time::Instant;

use super::{REPORT_INTERVAL, Upload};
use crate::object_storage::backup::contents::Kind;
use crate::object_storage::backup::media::rows::has_row;
use crate::object_storage::backup::media::{Budget, FILES, encode_headers, storage_path};
use crate::object_storage::backup::plan::Present;
use crate::object_storage::backup_format::encryption::TRAILER_BYTES;
use crate::object_storage::backup_format::layout::{self, File, HEADER_BYTES, Piece};
use crate::object_storage::backup_format::manifest::ShardEntry;
use crate::object_storage::backup_jobs;
use crate::object_storage::repository::{REQUESTS, Unusable};

/// The copying of the files of one shard.
pub(in crate::object_storage::backup) struct MediaUpload<'a> {
    upload: &'a Upload<'a>,
    storage: &'a Objects,
    shard: u16,
    present: Present,
    budget: Budget,
}

impl<'a> MediaUpload<'a> {
    pub(in crate::object_storage) async fn begin(
        upload: &'a Upload<'a>,
        storage: &'a Objects,
        shard: u16,
    ) -> Result<Self> {
        let present = upload
            .plan
            .present(upload.repository, Kind::Media, shard)
            .await?;
        if !present.sizes.is_empty() && storage.is_folder() {
            ensure!(
                !storage.folders(|it| it == FILES).await?.is_empty(),
                "the folder `{FILES}` has vanished from {}: check that the media storage is mounted \
                 on every node. If the files are lost, create that folder to go on without them",
                storage.location()
            );
        }
        Ok(Self {
            upload,
            storage,
            shard,
            present,
            budget: Budget::new(),
        })
    }

    /// Copies all files for format 1, where older nodes do not report their rows: those in the storage,
    /// and those of the previous backup that still have a row. They show as one more shard.
    pub(in crate::object_storage::backup) async fn run_for_format_1(&self) -> Result<ShardEntry> {
        let Upload {
            caller,
            repository,
            plan,
            ..
        } = self.upload;
        let mut all = self.storage.sizes(&FILES.into(), layout::is_hash).await?;
        if let Some((cluster, id)) = repository.ordered_ids(&[plan.layout.cluster]).await?.pop()
            && let Some(found) = repository.read(cluster, id).await?
            && let Some(list) = found.manifest.ok().and_then(|it| it.list(Kind::Media, 0))
        {
            let earlier = match repository.files(&list).await {
                Err(error) if error.is::<Unusable>() => Vec::new(),
                files => files?,
            };
            for file in earlier {
                let path = storage_path(&file);
                if all.get(&path) != Some(&file.bytes) && has_row(self.upload.caller, &file).await?
                {
                    all.insert(path, file.bytes);
                }
            }
        }
        let all = all.into_iter();
        let files = all
            .filter_map(|(path, bytes)| Some(File::new(path.filename()?.into(), bytes)))
            .collect();
        let mut progress = ShardProgress {
            shard: u32::try_from(caller.shards.map().len_with_system())?,
            ..ShardProgress::default()
        };
        let list = self.run(files, &mut progress).await?;
        self.report(&progress).await?;
        Ok(ShardEntry {
            list,
            bytes: progress.total_bytes,
        })
    }

    async fn report(&self, progress: &ShardProgress) -> Result<()> {
        let rows = (progress.shard <= MAX_SHARD.into()).then(|| progress.clone());
        Ok(
            backup_jobs::report(self.upload.caller, self.upload.number, Vec::from_iter(rows))
                .await?,
        )
    }

    /// Uploads the files that the destination lacks, and returns the name of the list.
    pub(in crate::object_storage::backup) async fn run(
        &self,
        files: Vec<File>,
        progress: &mut ShardProgress,
    ) -> Result<String> {
        progress.total_bytes += files.iter().map(File::stored_bytes).sum::<u64>();
        let mut uploads = stream::iter(files)
            .map(|file| async move {
                let uploaded = self.file(&file).await;
                let failed = || format!("the media file {} cannot be copied", &file.address[..32]);
                anyhow::Ok((uploaded.with_context(failed)?, file))
            })
            .buffered(REQUESTS);
        let is_format_1 = self.upload.plan.layout.is_format_1;
        let mut list = Vec::new();
        let mut missing = 0_u64;
        let mut reported = Instant::now();
        while let Some((uploaded, file)) = uploads.try_next().await? {
            if let Some(bytes) = uploaded {
                progress.done_bytes += file.stored_bytes();
                progress.uploaded_bytes += bytes;
                list.push(file);
            } else {
                progress.total_bytes -= file.stored_bytes();
                // A file that its user has deleted since the cut is not a loss.
                if has_row(self.upload.caller, &file).await? {
                    if let Some(error) = &self.upload.plan.missing_key {
                        return Err(error.clone()).context(format!(
                            "the media file {} is lost, and the previous backup may have its last copy (if its key is lost \
                             too, remove that backup with `chatctl backup delete`)",
                            &file.address[..32]
                        ));
                    }
                    missing += 1;
                    list.extend((!is_format_1).then_some(File {
                        is_missing: true,
                        ..file
                    }));
                }
            }
            if reported.elapsed() >= REPORT_INTERVAL {
                self.report(progress).await?;
                reported = Instant::now();
            }
        }
        if missing > 0 {
            tracing::warn!(
                shard = self.shard,
                missing,
                "media files are missing from the media storage and from the backups"
            );
        }
        progress.missing_files = if is_format_1 { 0 } else { missing };
        let encoded = serde_json::to_vec(&list)?;
        self.upload
            .put_list(Kind::Media, self.shard, encoded, &self.present)
            .await
    }

    /// Returns the bytes that were uploaded, or `None` if the file exists nowhere.
    async fn file(&self, file: &File) -> Result<Option<u64>> {
        let Upload {
            repository,
            plan,
            pace,
            ..
        } = self.upload;
        // A backup from before a doubling has the file in the folder of an ancestor.
        let lineage: Vec<_> = self
            .upload
            .caller
            .map()
            .lineage(ShardId(self.shard))
            .collect();
        let mut uploaded = 0;
        for (number, piece) in plan
            .layout
            .file_pieces(self.shard, file)
            .into_iter()
            .enumerate()
        {
            if self.present.has(repository, &piece).await? {
                continue;
            }
            // The content is copied once, to make room for the headers and the checksum.
            let _memory = self.budget.reserve(2 * piece.bytes).await;
            // The previous backup's copy has a checksum, and the file in the storage has none.
            let mut content = None;
            if let Some((layout, count)) = &plan.earlier
                && let Some(ShardId(shard)) = lineage.iter().copied().find(|it| it.0 <= *count)
                && (*layout != plan.layout || shard != self.shard)
            {
                let copy = repository.any_copy(std::slice::from_ref(layout), shard, file, number);
                content = copy.await?.map(Vec::from);
            }
            if content.is_none() {
                content = self.read(file, &piece).await?;
            }
            for shard in &lineage {
                if content.is_none() {
                    let copy = repository.any_copy(&plan.copies, shard.0, file, number);
                    content = copy.await?.map(Vec::from);
                }
            }
            let Some(content) = content else {
                return Ok(None);
            };
            pace.lock().await.admit(piece.bytes).await;
            repository
                .put_piece(&piece, piece.encode(content), &self.present.sizes)
                .await?;
            uploaded += piece.bytes;
        }
        Ok(Some(uploaded))
    }

    /// Reads the content of a piece. A file with another size than its row's counts as lost.
    async fn read(&self, file: &File, piece: &Piece) -> Result<Option<Vec<u8>>> {
        let store = self.storage.store();
        let path = storage_path(file);
        let start = piece.at.offset.saturating_sub(HEADER_BYTES);
        let range = start..piece.at.offset + piece.bytes - HEADER_BYTES;
        let options = GetOptions::new().with_range((!range.is_empty()).then_some(range));
        let found = match store.get_opts(&path, options).await {
            Ok(found) if found.meta.size == file.bytes => found,
            Ok(_) | Err(NotFound { .. }) => return Ok(None),
            // The range may begin after the end of a truncated file.
            Err(error) => match store.head(&path).await {
                Ok(found) if found.size != file.bytes => return Ok(None),
                _ => return Err(self.storage.explain(&error).into()),
            },
        };
        let mut content = Vec::with_capacity(usize::try_from(piece.bytes)? + TRAILER_BYTES);
        if piece.at.offset == 0 {
            content.extend(encode_headers(&found.attributes)?);
        }
        content.extend_from_slice(
            &found
                .bytes()
                .await
                .map_err(|it| self.storage.explain(&it))?,
        );
        ensure!(content.len() as u64 == piece.bytes, "its size has changed");
        Ok(Some(content))
    }
}
