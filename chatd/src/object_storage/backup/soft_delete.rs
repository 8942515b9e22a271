//! Tells whether a bucket with soft delete can still restore backups or media files that are deleted.
//!
//! After a job has deleted the oldest backups, it writes and deletes an empty marker that is named by their
//! time. The bucket keeps the marker for as long as it keeps their objects.

use std::time::Duration;

use anyhow::{Context as _, Result};
use chat_objects::{Objects, Service};
use chatd_core::schema::command::backup::Backups;
use object_store::path::Path;
use tokio::{sync::OnceCell, time::timeout};

use crate::object_storage::backup_format::layout;
use crate::object_storage::destination::Destination;
use crate::object_storage::media_place::Place;
use crate::object_storage::repository::Repository;
use crate::settings::Settings;

const MARKERS: &str = "deleted";
/// The timeout of a survey. It stays below that of a request to the server API.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(4);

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
        if self.objects.location().service() != Some(Service::Gcs) {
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

/// The locations of a node that may have soft delete. Each is opened at its first use.
pub(crate) struct SoftDelete {
    backups: Option<(Destination, OnceCell<Objects>)>,
    media: Option<(Place, OnceCell<Objects>)>,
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
        let google = Some(Service::Gcs);
        let backups = Destination::of(settings)?.filter(|it| it.location.service() == google);
        let media = Place::configured(settings, true)?.filter(|it| it.location.service() == google);
        Ok(Self {
            backups: backups.map(|it| (it, OnceCell::new())),
            media: media.map(|it| (it, OnceCell::new())),
        })
    }

    pub(crate) async fn survey(&self, jobs: &Backups) -> Result<Restorable> {
        timeout(SURVEY_TIMEOUT, self.list(jobs))
            .await
            .context("the bucket does not answer")?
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
