//! Tells whether a bucket with soft delete or versions can still restore backups or media files that are deleted.
//!
//! After a job has deleted the oldest backups, it writes and deletes an empty marker that is named by their
//! time. The bucket keeps the marker for as long as it keeps their objects.

use std::{
    collections::HashSet,
    time::{Duration, UNIX_EPOCH},
};

use anyhow::{Context as _, Result};
use chat_objects::Objects;
use chatd_core::schema::command::backup::Backups;
use futures_util::future::try_join;
use object_store::path::Path;
use tokio::{
    sync::{Mutex, OnceCell, Semaphore},
    time::timeout,
};

use crate::object_storage::backup_format::layout;
use crate::object_storage::destination::Destination;
use crate::object_storage::media_place::Place;
use crate::object_storage::repository::{REQUESTS, Repository};
use crate::settings::Settings;

const MARKERS: &str = "deleted";
/// The timeout of a survey. It stays below that of a request to the server API.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(4);
/// The most erasures for which a node remembers that no version is left. It then forgets all.
const MAX_CLEARED: usize = 65_536;
/// The difference between the bucket's clock and the cluster's that is tolerated.
const CLOCK_SKEW: Duration = Duration::from_secs(60);

/// The markers that a lock still keeps from being deleted.
async fn live_markers(objects: &Objects, cluster: u64) -> Result<Vec<Path>> {
    let all = objects
        .sizes(&layout::folder(cluster, MARKERS), |it| {
            it.parse::<u64>().is_ok()
        })
        .await?;
    Ok(all.into_keys().collect())
}

impl Repository {
    /// Records that the backup of [`Backups::oldest_backup_ms`] is gone, unless it still is the oldest.
    pub(super) async fn mark_deletion(&self, jobs: &Backups, oldest_ms: u64) -> Result<()> {
        if self.objects.is_folder() {
            return Ok(());
        }
        if ![0, oldest_ms].contains(&jobs.oldest_backup_ms) {
            let marker = layout::folder(
                jobs.cluster,
                &format!("{MARKERS}/{:020}", jobs.oldest_backup_ms),
            );
            self.put_or_keep(&marker, Vec::new().into(), |_| true)
                .await?;
        }
        for cluster in jobs.ancestors.iter().chain([&jobs.cluster]) {
            for marker in live_markers(&self.objects, *cluster).await? {
                // The newer ones are locked too, and a later job tries again.
                if self.delete(&marker).await.is_err() {
                    break;
                }
            }
        }
        Ok(())
    }
}

/// The locations of a node that may have soft delete or versions. Each is opened at its first use.
pub(crate) struct SoftDelete {
    backups: Option<(Destination, OnceCell<Objects>)>,
    media: Option<(Place, OnceCell<Objects>)>,
    /// A page of receipts checks so many users at once, and the others wait.
    checks: Semaphore,
    /// The users whose files had no version left, each with the time of the erasure.
    cleared: Mutex<HashSet<(u64, u64)>>,
}

/// What the buckets can still restore.
#[derive(Default)]
pub(crate) struct Restorable {
    /// When the oldest such backup started.
    pub(crate) oldest_backup_ms: Option<u64>,
    /// For how long a media file stays after its deletion.
    pub(crate) media_retention_ms: Option<u64>,
}

impl SoftDelete {
    pub(crate) fn of(settings: &Settings) -> Result<Self> {
        let backups = Destination::of(settings)?.filter(|it| it.location.service().is_some());
        let media = Place::configured(settings, true)?.filter(|it| it.location.service().is_some());
        Ok(Self {
            backups: backups.map(|it| (it, OnceCell::new())),
            media: media.map(|it| (it, OnceCell::new())),
            checks: Semaphore::new(2 * REQUESTS),
            cleared: Mutex::default(),
        })
    }

    pub(crate) async fn survey(&self, jobs: &Backups) -> Result<Restorable> {
        timeout(SURVEY_TIMEOUT, self.list(jobs))
            .await
            .context("the bucket does not answer")?
    }

    /// Whether the media bucket keeps a version of a file that this user has uploaded before `removed_ms`.
    pub(crate) async fn keeps_files(&self, user: u64, removed_ms: u64) -> Result<bool> {
        let Some((place, opened)) = &self.media else {
            return Ok(false);
        };
        if self.cleared.lock().await.contains(&(user, removed_ms)) {
            return Ok(false);
        }
        let objects = opened.get_or_try_init(async || place.open()).await?;
        let prefixes = ["files", "uploads"].map(|it| format!("{it}/{user:016x}"));
        let [files, uploads] = prefixes.each_ref().map(|it| objects.old_versions(it));
        let listed = async {
            let _turn = self.checks.acquire().await;
            try_join(files, uploads).await
        };
        let listed = timeout(SURVEY_TIMEOUT, listed).await;
        let (files, uploads) = listed.context("the bucket does not answer")??;
        let removed = UNIX_EPOCH + Duration::from_millis(removed_ms) + CLOCK_SKEW;
        if files.iter().chain(&uploads).any(|it| it.written <= removed) {
            return Ok(true);
        }
        let mut cleared = self.cleared.lock().await;
        if cleared.len() >= MAX_CLEARED {
            cleared.clear();
        }
        cleared.insert((user, removed_ms));
        Ok(false)
    }

    async fn list(&self, jobs: &Backups) -> Result<Restorable> {
        let mut restorable = Restorable::default();
        if let Some((destination, opened)) = &self.backups {
            let objects = opened
                .get_or_try_init(async || destination.objects())
                .await?;
            let mut times = Vec::new();
            for cluster in jobs.ancestors.iter().chain([&jobs.cluster]) {
                let locked = live_markers(objects, *cluster).await?;
                times.extend(
                    locked
                        .first()
                        .and_then(|it| it.filename()?.parse::<u64>().ok()),
                );
                let marker = objects
                    .first_soft_deleted(&layout::folder(*cluster, MARKERS))
                    .await?;
                times.extend(marker.and_then(|it| it.name.parse::<u64>().ok()));
                let prefix = format!("{}/", layout::folder(*cluster, MARKERS));
                let versions = objects.old_versions(&prefix).await?;
                times.extend(versions.iter().filter_map(|it| it.name.parse::<u64>().ok()));
            }
            restorable.oldest_backup_ms = times.into_iter().min();
        }
        if let Some((place, opened)) = &self.media {
            let objects = opened.get_or_try_init(async || place.open()).await?;
            if let Some(any) = objects.first_soft_deleted(&Path::default()).await? {
                restorable.media_retention_ms = Some(any.retention.as_millis().try_into()?);
            }
        }
        Ok(restorable)
    }
}
