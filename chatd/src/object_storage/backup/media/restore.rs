//! Copies the media files of a backup into the media storage, and lists those that it cannot recover.

use std::{collections::BTreeSet, io::Write, sync::OnceLock, time::Duration};

use anyhow::Result;
use chat_objects::Objects;
use chat_proto::{ids::UserId, media::Address};
use chatd_core::replication::placement::map::ShardMap;
use chatd_core::replication::topology::split::MAX_SPLIT_SHARDS;
use futures_util::{StreamExt as _, future::ready, stream};
use object_store::{Attributes, Error::NotFound, ObjectStoreExt as _, WriteMultipart};
use rand::seq::SliceRandom as _;
use tokio::{task::spawn_blocking, time::sleep};

use super::rows::{Rows, has_row};
use super::{Budget, decode_headers, storage_path};
use crate::object_storage::backup::contents::{Kind, List};
use crate::object_storage::backup::progress::Progress;
use crate::object_storage::backup_format::layout::{
    File, HEADER_BYTES, PIECE_BYTES, without_secrets,
};
use crate::object_storage::backup_format::manifest::Manifest;
use crate::object_storage::repository::{REQUESTS, Repository, Unusable};
use crate::shards::caller::Caller;

/// The pause after the cluster or the storage has failed.
const RETRY: Duration = Duration::from_secs(5);

impl Repository {
    /// Copies the files that the storage lacks, except those of users who were erased since. Writes a
    /// line to `missing` for each file that is lost, and returns their number.
    pub(in crate::object_storage::backup) async fn restore_media(
        &self,
        of: &Manifest,
        rows: Rows<'_>,
        storage: &Objects,
        missing: &mut impl Write,
    ) -> Result<u64> {
        let erasures = self.erasures(of.layout.cluster).await?.0.into_iter();
        let mut erased: BTreeSet<_> = erasures
            .filter_map(|it| it.user_since(of.created_ms))
            .collect();
        let mut lists = of.lists(Kind::Media);
        let bytes = of.media_bytes();
        let mut count = 0;
        tracing::info!(bytes, "restoring the media files");
        let progress = Progress::new(&of.id, bytes);
        let budget = &Budget::new();
        // Every node does this before it serves. In different orders they share the work.
        lists.shuffle(&mut rand::rng());
        let (mut restored, running) = match rows {
            Rows::Restored(rows) => (Some(rows), None),
            Rows::Running(caller, media) => {
                let own = crate::shards::erasures::list(caller, 0).await?.into_iter();
                let since = own.filter(|it| it.requested_ms >= of.created_ms);
                erased.extend(since.map(|it| it.user));
                (None, Some((caller, media)))
            }
        };
        let caller = running.map(|it| it.0);
        let mut of_erased = Vec::new();
        let map = &ShardMap::new(of.shard_count(), of.doublings);
        for list in &lists {
            let mut files = match self.files(list).await {
                Err(error) if error.is::<Unusable>() => {
                    let Some(mut rows) = restored.take() else {
                        tracing::warn!(%error, "the media files of a shard cannot be restored");
                        writeln!(missing, "shard {}", list.shard)?;
                        count += 1;
                        continue;
                    };
                    tracing::warn!(%error, "the restore finds the media files in the shards instead");
                    let list = list.clone();
                    let read = move || rows.take_files(&list).map(|files| (files, rows));
                    let (files, rest) = spawn_blocking(read).await??;
                    restored = Some(rest);
                    files
                }
                files => files?,
            };
            // Until a shard is trimmed, its segments also have the rows of its sibling's files.
            let is_own =
                |user| list.layout.is_format_1 || map.shard_of(UserId(user).key()).0 == list.shard;
            files.retain(|it| match it.address.parse::<Address>() {
                Ok(address) if erased.contains(&address.user) => {
                    if running.is_some() {
                        of_erased.push(address);
                    }
                    false
                }
                address => address.is_ok_and(|it| is_own(it.user)),
            });
            files.shuffle(&mut rand::rng());
            let failure = OnceLock::new();
            let files = stream::iter(files).take_while(|_| ready(failure.get().is_none()));
            let copies = files.map(|file| async move {
                // A later backup may have a file that this one lists as missing.
                let file = File::new(file.address, file.bytes);
                // Another cluster may need a stored file, whatever the rows say.
                if is_stored(storage, &file).await? || is_deleted(caller, &file).await? {
                    return Ok((true, file));
                }
                let _memory = budget.reserve(file.stored_bytes()).await;
                let is_restored = self.restore_file(list, map, &file, storage).await?;
                // A later run would skip the stored file, so this one must not give up.
                while is_restored && let Err(error) = undo_if_deleted(caller, &file, storage).await
                {
                    tracing::warn!(
                        error = without_secrets(&format!("{error:#}")),
                        "the restore of a media file is delayed"
                    );
                    sleep(RETRY).await;
                }
                anyhow::Ok((is_restored, file))
            });
            let mut copies = copies.buffer_unordered(REQUESTS);
            // After a failure, the copies that have begun still finish.
            while let Some(copy) = copies.next().await {
                let Ok((is_restored, file)) = copy.map_err(|error| failure.set(error)) else {
                    continue;
                };
                progress.advance(file.stored_bytes());
                if !is_restored {
                    writeln!(missing, "{}", file.address)?;
                    count += 1;
                }
            }
            drop(copies);
            failure.into_inner().map_or(Ok(()), Err)?;
        }
        // An interrupted run may have uploaded a file after its user's erasure had looked for it.
        if let Some((_, media)) = running {
            for address in of_erased {
                media.erase_unless_listed(address).await?;
            }
        }
        Ok(count)
    }

    /// Returns whether the storage has the file afterwards. It never gets a part of one.
    async fn restore_file(
        &self,
        list: &List,
        map: &ShardMap,
        file: &File,
        storage: &Objects,
    ) -> Result<bool> {
        let store = storage.store();
        let path = storage_path(file);
        let explain = |error| storage.explain(&error);
        // An encrypted backup accepts only authenticated copies.
        let mut layouts = self.layouts(&list.layout);
        layouts.retain(|it| it.key.is_some() || list.layout.key.is_none());
        let layouts = &layouts;
        let shards = &possible_shards(list, map.clone(), file)?;
        let piece = |number| async move {
            for shard in shards {
                if let Some(content) = self.any_copy(layouts, *shard, file, number).await? {
                    return Ok(Some(content));
                }
            }
            anyhow::Ok(None)
        };
        let Some(mut content) = piece(0).await? else {
            return Ok(false);
        };
        let headers = decode_headers(&content.split_to(usize::try_from(HEADER_BYTES)?))?;
        // A folder keeps no headers.
        let headers = if storage.is_folder() {
            Attributes::new()
        } else {
            headers
        };
        let pieces = usize::try_from(file.stored_bytes().div_ceil(PIECE_BYTES))?;
        if pieces == 1 {
            store
                .put_opts(&path, content.into(), headers.into())
                .await
                .map_err(explain)?;
            return Ok(true);
        }
        let upload = store.put_multipart_opts(&path, headers.into()).await;
        let mut upload = WriteMultipart::new(upload.map_err(explain)?);
        upload.put(content);
        for number in 1..pieces {
            upload.wait_for_capacity(1).await.map_err(explain)?;
            let Some(content) = piece(number).await? else {
                upload.abort().await.map_err(explain)?;
                return Ok(false);
            };
            upload.put(content);
        }
        // On Azure, the node that finishes a file first discards the parts of the others.
        if let Err(error) = upload.finish().await
            && !store
                .head(&path)
                .await
                .is_ok_and(|it| it.size == file.bytes)
        {
            return Err(explain(error).into());
        }
        Ok(true)
    }
}

/// Whether a running cluster has deleted the file since the backup.
async fn is_deleted(caller: Option<&Caller>, file: &File) -> Result<bool> {
    match caller {
        Some(caller) => Ok(!has_row(caller, file).await?),
        None => Ok(false),
    }
}

/// Removes the restored bytes if the file was deleted during the upload, when the deletion found none to remove.
async fn undo_if_deleted(caller: Option<&Caller>, file: &File, storage: &Objects) -> Result<()> {
    if !is_deleted(caller, file).await? {
        return Ok(());
    }
    match storage.store().delete(&storage_path(file)).await {
        Ok(()) | Err(NotFound { .. }) => Ok(()),
        Err(error) => Err(storage.explain(&error).into()),
    }
}

async fn is_stored(storage: &Objects, file: &File) -> Result<bool> {
    match storage.store().head(&storage_path(file)).await {
        Ok(found) => Ok(found.size == file.bytes),
        Err(NotFound { .. }) => Ok(false),
        Err(error) => Err(storage.explain(&error).into()),
    }
}

/// The shards whose folders may have a file: that of its list, then its owners before and after any doubling.
fn possible_shards(list: &List, mut map: ShardMap, file: &File) -> Result<Vec<u16>> {
    while 2 * map.count() <= MAX_SPLIT_SHARDS {
        map = map.doubled();
    }
    let Address { user, .. } = file.address.parse()?;
    let owners = map.lineage(map.shard_of(UserId(user).key())).map(|it| it.0);
    let mut shards = vec![list.shard];
    shards.extend(owners.filter(|it| *it != list.shard));
    Ok(shards)
}
