//! Makes sure that a node's storage is the one that holds the cluster's files.
//!
//! Shard 0 records that storage. A node with another one neither stores nor deletes files, and takes none for lost,
//! until it has found every file there and has recorded the move. The leases cannot tell that, because a node writes
//! them wherever it runs, and a copy need not include them.
//!
//! Nodes can reach one storage by different paths or endpoints. So a node writes an object with a random name before it
//! records a move, and a running node that finds this probe in the previous storage records that both are the same.

use std::{
    fs,
    pin::pin,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use chat_objects::ErrorKind;
use chat_proto::{error::Refusal, ids::UserId};
use chatd_core::rpc::service::media::MediaQuery;
use chatd_core::rpc::service::{Call, Query, Reply};
use chatd_core::schema::command::backup::BackupStep;
use chatd_core::schema::command::media::{MediaFile, MediaState};
use chatd_core::schema::command::places::{MediaFound, MediaSearched, Places, SameMedia};
use futures_util::{Stream, TryStreamExt as _, future::try_join_all, stream};
use object_store::{ObjectStoreExt as _, PutPayload};
use tokio::time::{Instant, sleep};

use super::Media;
use super::backend::StoreError;
use super::location::Verdict;
use crate::object_storage::backup_jobs;
use crate::object_storage::media_place::IN_DATA_DIRECTORY;
use crate::shards::caller::{Caller, unexpected};

/// How often a node compares its storage with the record.
const INTERVAL: Duration = Duration::from_secs(2);
/// How long after a move the other nodes may still finish uploads in the previous storage.
const SETTLING: Duration = Duration::from_secs(5);
/// How often a node looks whether the cluster has been finalized.
const FINALIZATION_POLL: Duration = Duration::from_millis(200);
/// The most users whose files are looked up at once. Each has a page of requests in flight.
const USERS_AT_ONCE: usize = 4;
/// An operator creates this object in a storage to go on without the files that it lacks. It holds for one move.
const ACCEPT_LOSS: &str = "accept-missing-files";

/// How a node's storage has related to the record since the node started.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum History {
    #[default]
    NeverRecorded,
    Recorded,
    /// A node with newer settings has moved the files. A probe that appears after this is a copy.
    Replaced,
}

fn probe_path(probe: u64) -> String {
    format!("owners/{probe:016x}.probe")
}

/// What the comparisons remember.
#[derive(Default)]
struct Progress {
    history: History,
    /// When this node first read that the recorded storage needs a search.
    search_seen: Option<Instant>,
    /// A file that the storage lacks. The search is not repeated while that lasts.
    lacking: Option<MediaFile>,
    is_acceptance_gone: bool,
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
                Ok(None) => continue,
                Ok(Some(verdict)) => {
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

    /// Returns `None` if it has proposed a change of the record, which must be read again.
    async fn compare(&self, progress: &mut Progress) -> Result<Option<Verdict>, Refusal> {
        let jobs = backup_jobs::read(&self.caller).await?;
        let places = jobs.places.unwrap_or_default();
        let provenance = jobs.provenance.unwrap_or_default();
        let own = &self.location.place;
        let old = places.media.clone().unwrap_or_default();
        let mut found = MediaFound {
            place: own.clone(),
            generation: provenance.generation,
            replaces: Some(old.digest),
            ..MediaFound::default()
        };
        if !self.is_on() {
            return self.compare_without_storage(&places, found).await.map(Some);
        }
        let is_restored = places.generation != provenance.generation;
        let is_recorded = places.is_media(own.digest);
        if is_recorded && !is_restored {
            progress.history = History::Recorded;
            return self.search(&places, progress).await.map(Some);
        }
        progress.search_seen = None;
        let moved = |remedy: &str| {
            let url = &old.url;
            let cause = format!("Another node has moved the media files to {url}: {remedy}");
            Ok(Some(Verdict::Wrong(cause)))
        };
        if !is_recorded && progress.history != History::NeverRecorded {
            if progress.history == History::Recorded && self.has_probe(&places).await? {
                let (probe, digest) = (places.probe, own.digest);
                let same = BackupStep::SameMedia(SameMedia { probe, digest });
                backup_jobs::update(&self.caller, same).await?;
                return Ok(None);
            }
            progress.history = History::Replaced;
            return moved("give every node that `media.url`, and restart it.");
        }
        if old.digest == 0 {
            found.has_files = self.has_rows().await?;
            let has_own_files = !(provenance.lacks_media || provenance.role().acts_as_copy());
            found.needs_search = found.has_files && has_own_files;
        } else if is_restored || provenance.role().acts_as_copy() {
            // A restore reports the files that it could not copy.
            found.leaves_files = places.has_files && !is_recorded;
        } else if self.is_left(&places).await? {
            return moved(
                "set `media.url` to that. To move back, mirror its folders `files` and `owners` first.",
            );
        } else if self.lacks_files(&mut progress.lacking).await? {
            return Ok(Some(lacking_from(&old.url)));
        } else {
            self.remove_erased_copies().await?;
            found.leaves_files = self.has_rows().await?;
            found.needs_search = found.leaves_files;
        }
        // A node that joins a cluster removes the originals from its data directory.
        if old.digest == IN_DATA_DIRECTORY {
            let originals = fs::read_dir(&self.location.local_files);
            found.leaves_files &= originals.is_ok_and(|mut it| it.next().is_some());
            found.needs_search = false;
        } else if ![0, own.digest].contains(&old.digest) {
            found.probe = self.write_probe().await?;
        }
        self.record(found).await?;
        Ok(None)
    }

    async fn compare_without_storage(
        &self,
        places: &Places,
        mut found: MediaFound,
    ) -> Result<Verdict, Refusal> {
        let is_recorded = places.media.is_some();
        found.has_files = (places.has_files || !is_recorded) && self.has_rows().await?;
        if !is_recorded {
            self.record(found.clone()).await?;
        } else if let Some(media) = places
            .media
            .as_ref()
            .filter(|_| places.needs_search && !found.has_files)
        {
            // No file is left to search for.
            self.end_search(media.digest, false).await?;
        }
        let off = "The cluster has media files, which it cannot erase without their storage: set `media.url` to that \
                   storage, and leave `media.enabled` on.";
        Ok(if found.has_files {
            Verdict::Wrong(off.into())
        } else {
            Verdict::Right
        })
    }

    /// Searches the recorded storage for the files that were stored elsewhere before the record reached every node.
    async fn search(&self, places: &Places, progress: &mut Progress) -> Result<Verdict, Refusal> {
        let location = &self.location;
        location
            .has_noted_upload
            .fetch_or(places.has_files, Ordering::Relaxed);
        location
            .has_moved
            .store(places.has_moved, Ordering::Relaxed);
        if !places.needs_search {
            progress.search_seen = None;
            progress.is_acceptance_gone =
                progress.is_acceptance_gone || !places.has_moved || self.remove_acceptance().await;
            return Ok(Verdict::Right);
        }
        let previous = places.earlier_media.last();
        let seen = progress.search_seen.get_or_insert_with(Instant::now);
        if previous.is_some() && seen.elapsed() < SETTLING {
            return Ok(Verdict::Right);
        }
        if previous.is_none() {
            // A cluster that has lost a file before its first record goes on, and only its receipts wait.
            location.verdict.send_replace(Verdict::Right);
        }
        let lacks_files = self.lacks_files(&mut progress.lacking).await?
            && progress.lacking.as_ref().is_some_and(is_stored);
        if let Some(previous) = previous.filter(|_| lacks_files) {
            return Ok(lacking_from(&previous.url));
        }
        self.end_search(location.place.digest, lacks_files).await?;
        progress.is_acceptance_gone = self.remove_acceptance().await;
        Ok(Verdict::Right)
    }

    /// Deletes [`ACCEPT_LOSS`] after a move, and returns whether it is gone. A mirror would copy it, and it would then
    /// accept the losses of the next move too.
    async fn remove_acceptance(&self) -> bool {
        let Some(Ok(objects)) = self.location.shared.as_ref().map(|it| it.open()) else {
            return true;
        };
        let ownership = &self.ownership;
        let is_read_only = ownership.is_read_only(ownership.media.as_ref(), &self.caller);
        if !matches!(is_read_only.await, Ok(false)) {
            return false;
        }
        match self.object_bytes(ACCEPT_LOSS.into()).await {
            Ok(Some(_)) => objects.store().delete(&ACCEPT_LOSS.into()).await.is_ok(),
            found => found.is_ok(),
        }
    }

    async fn end_search(&self, digest: u64, lacks_files: bool) -> Result<(), Refusal> {
        let searched = MediaSearched {
            digest,
            lacks_files,
        };
        backup_jobs::update(&self.caller, BackupStep::MediaSearched(searched)).await
    }

    /// Whether the files have moved away from this storage, and nothing shows that they are to move back.
    async fn is_left(&self, places: &Places) -> Result<bool, Refusal> {
        let own = self.location.place.digest;
        let earlier = &places.earlier_media;
        let is_earlier = earlier.iter().any(|it| it.digest == own)
            || (!earlier.is_empty() && places.previous_names.contains(&own));
        Ok(places.probe != 0
            && is_earlier
            && !self.has_probe(places).await?
            && self.object_bytes(ACCEPT_LOSS.into()).await?.is_none())
    }

    async fn has_probe(&self, places: &Places) -> Result<bool, Refusal> {
        Ok(places.probe != 0 && self.object_bytes(probe_path(places.probe)).await?.is_some())
    }

    /// Returns the name of a new probe, or 0 if this cluster may not write one.
    async fn write_probe(&self) -> Result<u64, Refusal> {
        let ownership = &self.ownership;
        let is_read_only = ownership
            .is_read_only(ownership.media.as_ref(), &self.caller)
            .await;
        let is_read_only = is_read_only.map_err(|it| self.owner_unknown(it))?;
        let Some(place) = self.location.shared.as_ref().filter(|_| !is_read_only) else {
            return Ok(0);
        };
        let objects = place.open().map_err(|it| self.owner_unknown(it))?;
        let probe = rand::random();
        let written = objects
            .store()
            .put(&probe_path(probe).into(), PutPayload::new())
            .await;
        match written.map_err(|error| objects.explain(&error)) {
            Ok(_) => Ok(probe),
            // A policy may allow only the folders of the data.
            Err(error) if error.kind == ErrorKind::Credentials => Ok(0),
            Err(error) => Err(self.failed(error.into())),
        }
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
        if let Some(file) = lacking.as_ref()
            && self.is_unchanged(file).await?
            && !self.holds(file).await?
        {
            return Ok(true);
        }
        *lacking = self.find_lacking().await?;
        if let Some(file) = lacking {
            let prefix = format!("files/{:016x}{:016x}", file.user, file.id);
            tracing::warn!(prefix, "`media.url` lacks a file");
        }
        Ok(lacking.is_some())
    }

    /// Whether the row of a file is still as it was read, which a deletion in the meantime would have changed.
    async fn is_unchanged(&self, file: &MediaFile) -> Result<bool, Refusal> {
        let rows = self.page(file.user, file.id.saturating_sub(1)).await?.files;
        let is_same = |it: &MediaFile| (it.address(), it.state) == (file.address(), file.state);
        Ok(rows.iter().any(is_same))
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
                } else if !is_stored(&file) {
                    lacking = Some(file);
                } else if self.is_unchanged(&file).await? {
                    return Ok((holds_any, Some(file)));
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

fn lacking_from(previous_url: &str) -> Verdict {
    Verdict::Wrong(format!(
        "`media.url` lacks files of this cluster, so none is stored or erased: change the setting back, or copy the \
         folder `files` from the previous storage, {previous_url}. If that is lost, create the object `{ACCEPT_LOSS}` \
         in the new one."
    ))
}

fn is_stored(file: &MediaFile) -> bool {
    file.state() == MediaState::Stored
}
