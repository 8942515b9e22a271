//! Keeps a standalone node whose volume is not mounted from serving an empty store in place of its own.

use std::time::Duration;

use anyhow::{Result, bail};
use chat_objects::Objects;
use tokio::time::timeout;

use super::cluster;
use super::data::Data;
use crate::object_storage::destination::Destination;
use crate::object_storage::media_place::Place;
use crate::settings::Settings;

/// How long a first start waits for a location.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Whether a location has leases, media files or backups.
async fn is_used(objects: Result<Objects>) -> Result<bool> {
    let is_of_store = |name: &str| {
        matches!(name, "owners" | "files")
            || name.len() == 16 && name.bytes().all(|it| it.is_ascii_hexdigit())
    };
    let names = timeout(TIMEOUT, objects?.folders(is_of_store)).await??;
    Ok(!names.is_empty())
}

/// Refuses an empty data directory if a location shows that a store has existed.
pub(super) async fn check(settings: &Settings, data: &Data) -> Result<()> {
    if cluster::has_log(data) || settings.allow_empty_start {
        return Ok(());
    }
    let backups = Destination::of(settings)?.map(|it| ("backup.url", it.objects()));
    let media = Place::configured(settings, true)?.map(|it| ("media.url", it.open()));
    for (setting, objects) in backups.into_iter().chain(media) {
        match is_used(objects).await {
            Ok(false) => {}
            Ok(true) => bail!(
                "the data directory {} is empty, but `{setting}` shows an earlier store: mount the volume, or \
                 restore a backup with `restore.url`. To start a new, empty store beside it, set `allow_empty_start`",
                data.path().display()
            ),
            Err(error) => tracing::warn!(
                setting,
                error = format!("{error:#}"),
                "the node starts with an empty data directory, and cannot look for an earlier store"
            ),
        }
    }
    Ok(())
}
