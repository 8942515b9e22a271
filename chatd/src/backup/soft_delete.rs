//! Tells whether a bucket with soft delete can still restore backups or media files that are deleted.
//!
//! After a job has deleted the oldest backups, it writes and deletes an empty marker that is named by their
//! time. The bucket keeps the marker for as long as it keeps their objects.

use std::time::Duration;

use anyhow::{Context as _, Result};
use chat_objects::{Objects, Service};
use chatd_core::command::backup::Backups;
use object_store::path::Path;
use tokio::{sync::OnceCell, time::timeout};

use super::{destination::Destination, layout, repository::Repository};
use crate::{media::store::Place, settings::Settings};

const MARKERS: &str = "deleted";
/// It stays below the timeout of a request to the server API.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(4);

impl Repository {
    /// Records that the backup of [`Backups::oldest_backup_ms`] has just been deleted with its objects.
    pub(super) async fn mark_deletion(&self, jobs: &Backups) -> Result<()> {
        if self.objects.location().service() != Some(Service::Gcs) || jobs.oldest_backup_ms == 0 {
            return Ok(());
        }
        let marker = layout::folder(
            jobs.cluster,
            &format!("{MARKERS}/{:020}", jobs.oldest_backup_ms),
        );
        self.put(&marker, Vec::new().into()).await?;
        self.delete(&marker).await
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
                .get_or_try_init(async || destination.open().map(|it| it.objects))
                .await?;
            let mut times = Vec::new();
            for cluster in jobs.ancestors.iter().chain([&jobs.cluster]) {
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
