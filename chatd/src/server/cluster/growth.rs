//! Refuses to turn a standalone node into a cluster if that is unsafe, or if it would lose its uploaded files.

use std::fs;

use anyhow::{Result, bail};
use chatd_core::level::Feature;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use object_store::ObjectStoreExt as _;

use crate::{
    media::store::Place, peer::bootstrap::cluster_config, server::data::Data, settings::Settings,
};

/// The most files that are looked up in `media.url` at once.
const CONCURRENT_LOOKUPS: usize = 64;

/// Checks that a directory with a WAL and without a cluster configuration may become a cluster.
pub(super) async fn check(settings: &Settings, data: &Data) -> Result<()> {
    let path = data.path().display();
    if cluster_config::has_voted(data.folder())? {
        bail!(
            "{path} holds the data of a cluster's member, but not its file CLUSTER: put that back"
        );
    }
    if !data.level.load()?.get().has(Feature::Membership) {
        bail!(
            "{path} holds the data of a standalone node that is not finalized, and `cluster.join` is \
             set: start the node without that setting, and run `chatctl cluster finalize` first"
        );
    }
    check_media(settings, data).await
}

/// Only a standalone node uses the folder in its data directory by default, so `media.url` must have those files.
async fn check_media(settings: &Settings, data: &Data) -> Result<()> {
    let folder = data.path().join("media");
    let files = folder.join("files");
    if !settings.media.enabled || !files.try_exists()? {
        return Ok(());
    }
    let Some(place) = Place::of(settings, true)? else {
        bail!(
            "this standalone node keeps uploaded files in {0}, but a cluster serves files only from `media.url`: \
             copy {0}/files to a bucket or to a folder that all nodes share, and set `media.url` to that. A cluster \
             that stays at one member can set it to {0}",
            folder.display()
        );
    };
    let objects = &place.open()?;
    let shown = &files.display().to_string();
    let entries = stream::iter(fs::read_dir(&files)?).map(|entry| anyhow::Ok(entry?));
    entries.try_for_each_concurrent(CONCURRENT_LOOKUPS, |entry| async move {
        let name = format!("files/{}", entry.file_name().display());
        match objects.store().head(&name.as_str().into()).await {
            Ok(found) if found.size == entry.metadata()?.len() => Ok(()),
            Ok(_) | Err(object_store::Error::NotFound { .. }) => bail!(
                "`media.url` lacks the uploaded file {name}: copy {shown} there before this node becomes a \
                 cluster. If the node has already been using `media.url`, rename that folder instead"
            ),
            Err(error) => bail!("`media.url` cannot be read: {}", objects.explain(&error)),
        }
    }).await
}
