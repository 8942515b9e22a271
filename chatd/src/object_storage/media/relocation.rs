//! Makes sure that a node's storage is the one that holds the cluster's files.
//!
//! Shard 0 records that storage. A node with another one neither stores nor deletes files, and takes none for lost,
//! until it has found every file there and has recorded the move. The leases cannot tell that, because a node writes
//! them wherever it runs, and a copy need not include them.

use std::{
    fs,
    pin::pin,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use chat_proto::{error::Refusal, ids::UserId};
use chatd_core::rpc::service::media::MediaQuery;
use chatd_core::rpc::service::{Call, Query, Reply};
use chatd_core::schema::command::backup::BackupStep;
use chatd_core::schema::command::media::{MediaFile, MediaState};
use chatd_core::schema::command::places::MediaFound;
use futures_util::{Stream, TryStreamExt as _, future::try_join_all, stream};
use tokio::time::sleep;

use super::Media;
use super::backend::StoreError;
use super::location::Verdict;
use crate::object_storage::backup_jobs;
use crate::object_storage::media_place::IN_DATA_DIRECTORY;
use crate::shards::caller::{Caller, unexpected};

/// How often a node compares its storage with the record.
const INTERVAL: Duration = Duration::from_secs(2);
/// How often a node looks whether the cluster has been finalized.
const FINALIZATION_POLL: Duration = Duration::from_millis(200);
/// The most users whose files are looked up at once. Each has a page of requests in flight.
const USERS_AT_ONCE: usize = 4;
/// An operator creates this object in a storage to go on without the files that it lacks.
const ACCEPT_LOSS: &str = "accept-missing-files";

/// What the comparisons remember.
#[derive(Default)]
struct Progress {
    /// The storage has been the recorded one. If it ceases to be, a node with newer settings has moved the files.
    was_right: bool,
    /// A file that the storage lacks. The search is not repeated while that lasts.
    lacking: Option<MediaFile>,
}

/// The users who have the row of a file.
fn owners(caller: &Caller) -> impl Stream<Item = Result<UserId, Refusal>> {
    let first_pages = Vec::from_iter(caller.map().shards().map(|shard| (shard, 0)));
    let pages = stream::try_unfold(first_pages, move |mut unread| async move {
        let Some((shard, after)) = unread.pop() else {
            return Ok(None);
        };
        let read = Call::Read(Query::Media(MediaQuery::Owners { after }));
        let Reply::Media(rows) = caller.call(shard, read).await? else {
            return Err(unexpected());
        };
        unread.extend(rows.last_inbox.map(|last| (shard, last)));
        let users = Vec::from_iter(rows.files.iter().map(|it| Ok(UserId(it.user))));
        Ok(Some((stream::iter(users), unread)))
    });
    pages.try_flatten()
}

impl Media {
    /// Compares the storage with the record until the node stops.
    pub(crate) async fn watch_location(self: Arc<Self>) {
        while !self.has_places() {
            sleep(FINALIZATION_POLL).await;
        }
        let mut progress = Progress::default();
        loop {
            match self.compare(&mut progress).await {
                Ok(verdict) => {
                    if let (Verdict::Wrong(cause), true) = (&verdict, self.is_on()) {
                        self.failed(StoreError::Other(cause.clone()));
                    }
                    self.location.verdict.send_replace(verdict);
                    // A node without a storage cannot change whether there are files.
                    if !self.is_on() {
                        return std::future::pending().await;
                    }
                }
                Err(refusal) => {
                    tracing::debug!(%refusal, "the storage of the media files cannot be checked now");
                }
            }
            sleep(INTERVAL).await;
        }
    }

    async fn compare(&self, progress: &mut Progress) -> Result<Verdict, Refusal> {
        let jobs = backup_jobs::read(&self.caller).await?;
        let places = jobs.places.unwrap_or_default();
        let provenance = jobs.provenance.unwrap_or_default();
        let own = &self.location.place;
        let mut found = MediaFound {
            place: own.clone(),
            generation: provenance.generation,
            ..MediaFound::default()
        };
        let old = places.media.clone().unwrap_or_default();
        if !self.is_on() {
            let is_recorded = places.media.is_some();
            found.has_files = (places.has_files || !is_recorded) && self.has_rows().await?;
            if !is_recorded {
                self.record(found.clone()).await?;
            }
            let off = "The cluster has media files, which it cannot erase without their storage: set `media.url` \
                       to that storage, and leave `media.enabled` on.";
            return Ok(if found.has_files {
                Verdict::Wrong(off.into())
            } else {
                Verdict::Right
            });
        }
        let is_restored = places.generation != provenance.generation;
        if old.digest == own.digest && !is_restored {
            progress.was_right = true;
            let is_noted = &self.location.has_noted_upload;
            is_noted.fetch_or(places.has_files, Ordering::Relaxed);
            return Ok(Verdict::Right);
        }
        let old_url = &old.url;
        if progress.was_right && old.digest != own.digest {
            return Ok(Verdict::Wrong(format!(
                "Another node has moved the media files: give every node the same `media.url`, which is {old_url}, and \
                 restart it."
            )));
        }
        if old.digest == 0 {
            found.has_files = self.has_rows().await?;
        } else if is_restored || provenance.role().acts_as_copy() {
            // A restore reports the files that it could not copy.
            found.leaves_files = places.has_files;
        } else if self.lacks_files(&mut progress.lacking).await? {
            return Ok(Verdict::Wrong(format!(
                "`media.url` lacks files of this cluster, so none is stored or erased: change the setting back, or copy \
                 the folder `files` from the previous storage, {old_url}. If that is lost, create the object \
                 `{ACCEPT_LOSS}` in the new one."
            )));
        } else {
            self.remove_erased_copies().await?;
            found.leaves_files = self.has_rows().await?;
        }
        // A node that joins a cluster removes the originals from its data directory.
        if old.digest == IN_DATA_DIRECTORY {
            let originals = fs::read_dir(&self.location.local_files);
            found.leaves_files &= originals.is_ok_and(|mut it| it.next().is_some());
        }
        self.record(found).await?;
        progress.was_right = true;
        Ok(Verdict::Right)
    }

    async fn record(&self, found: MediaFound) -> Result<(), Refusal> {
        backup_jobs::update(&self.caller, BackupStep::MediaFound(found)).await
    }

    async fn has_rows(&self) -> Result<bool, Refusal> {
        let caller = self.caller.pinned();
        Ok(pin!(owners(&caller)).try_next().await?.is_some())
    }

    async fn object_bytes(&self, path: String) -> Result<Option<u64>, Refusal> {
        let found = self.store()?.object_bytes(path).await;
        found.map_err(|error| self.failed(error))
    }

    async fn holds(&self, file: &MediaFile) -> Result<bool, Refusal> {
        let path = format!("files/{}", file.address());
        Ok(self.object_bytes(path).await? == Some(file.size_bytes))
    }

    /// Whether the storage lacks a file, unless an operator accepts that.
    async fn lacks_files(&self, lacking: &mut Option<MediaFile>) -> Result<bool, Refusal> {
        if self.object_bytes(ACCEPT_LOSS.into()).await?.is_some() {
            return Ok(false);
        }
        if let Some(file) = lacking.as_ref() {
            let rows = self.page(file.user, file.id.saturating_sub(1)).await?.files;
            let is_same = |it: &MediaFile| (it.address(), it.state) == (file.address(), file.state);
            if rows.iter().any(is_same) && !self.holds(file).await? {
                return Ok(true);
            }
        }
        *lacking = self.find_lacking().await?;
        if let Some(file) = lacking {
            let prefix = format!("files/{:016x}{:016x}", file.user, file.id);
            tracing::warn!(prefix, "`media.url` lacks a file");
        }
        Ok(lacking.is_some())
    }

    /// A file that the storage lacks. One that is being deleted may have no bytes in any storage, so it counts only if
    /// nothing shows that this one is a copy.
    async fn find_lacking(&self) -> Result<Option<MediaFile>, Refusal> {
        let caller = self.caller.pinned();
        let lookups = owners(&caller).map_ok(|user| self.look_up(user));
        let mut lookups = pin!(lookups.try_buffer_unordered(USERS_AT_ONCE));
        let (mut holds_any, mut deleted) = (false, None);
        while let Some((holds_some, lacking)) = lookups.try_next().await? {
            if lacking.as_ref().is_some_and(is_stored) {
                return Ok(lacking);
            }
            holds_any |= holds_some;
            deleted = deleted.or(lacking);
        }
        Ok(deleted.filter(|_| !holds_any))
    }

    /// Whether the storage holds any file of a user, and one that it lacks, which is a stored one if there is such.
    async fn look_up(&self, user: UserId) -> Result<(bool, Option<MediaFile>), Refusal> {
        let (mut holds_any, mut lacking, mut next) = (false, None, Some(0));
        while let Some(after) = next {
            let mut files;
            (files, next) = self.rows_after(user, after).await?;
            files.retain(|it| it.state() != MediaState::Uploading);
            let lookups = Vec::from_iter(files.iter().map(|it| self.holds(it)));
            let held = try_join_all(lookups).await?;
            for (file, is_held) in files.into_iter().zip(held) {
                if is_held {
                    holds_any = true;
                } else if is_stored(&file) {
                    return Ok((holds_any, Some(file)));
                } else {
                    lacking = Some(file);
                }
            }
        }
        Ok((holds_any, lacking))
    }

    /// Why this node cannot reach the cluster's files, with the remedy.
    pub(crate) fn misplacement(&self) -> Option<String> {
        match &*self.location.verdict.borrow() {
            Verdict::Wrong(cause) => Some(cause.clone()),
            Verdict::Unknown | Verdict::Right => None,
        }
    }

    /// Refuses the download of a file that may be in another storage, because a client would take it for deleted.
    pub(super) async fn check_present(&self, file: &MediaFile) -> Result<(), Refusal> {
        if self.location.is_right() || !self.has_places() || self.holds(file).await? {
            return Ok(());
        }
        self.check_location().await
    }

    /// Records that the cluster has files, before it stores the first.
    pub(super) async fn note_upload(&self) -> Result<(), Refusal> {
        let is_noted = &self.location.has_noted_upload;
        if self.has_places() && !is_noted.load(Ordering::Relaxed) {
            backup_jobs::update(&self.caller, BackupStep::FirstUpload(())).await?;
            is_noted.store(true, Ordering::Relaxed);
        }
        Ok(())
    }
}

fn is_stored(file: &MediaFile) -> bool {
    file.state() == MediaState::Stored
}
