//! Tells a folder from the empty mount point of a share that is not mounted.
//!
//! The folders of `media.url` and `backup.url` hold an empty subfolder as their marker. A node creates it only the
//! first time that it starts with that path, which the file `FOLDERS` in its data directory records.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use chat_objects::Location;

use crate::base::private_dir::PrivateDir;
use crate::settings::Settings;

const MARKER: &str = "mounted";
const FILE: &str = "FOLDERS";
const FILE_BYTES: u64 = 64 << 10;

/// Fails unless the folder has its marker.
pub(crate) fn check(folder: &Path) -> io::Result<()> {
    let marker = folder.join(MARKER);
    if marker.try_exists()? {
        return Ok(());
    }
    Err(io::Error::other(format!(
        "the folder {} has vanished: check that the storage is mounted on every node. If its content is lost, \
         create that folder to go on without it",
        marker.display()
    )))
}

fn create(folder: &Path) -> io::Result<()> {
    fs::create_dir_all(folder.join(MARKER))?;
    File::open(folder)?.sync_all()
}

/// Marks the folders that are new to this node. A node that joins a running cluster marks none that is empty, because
/// the members use them already.
pub(crate) fn mark_new(settings: &Settings, data: &PrivateDir, is_joining: bool) -> Result<()> {
    let stored = data.read(FILE, FILE_BYTES)?;
    let known: Option<BTreeSet<PathBuf>> = stored
        .map(|it| serde_json::from_slice(&it))
        .transpose()
        .with_context(|| format!("{} is corrupt", data.path().join(FILE).display()))?;
    let known = known.unwrap_or_default();
    let mut folders = BTreeSet::new();
    for url in settings.backup.url.iter().chain(&settings.media.url) {
        let Ok(Location::Folder(folder)) = url.parse() else {
            continue;
        };
        // A restore refuses a missing folder, because its share may not be mounted.
        let is_source = |it: &String| it.parse() == Ok(Location::Folder(folder.clone()));
        let is_missing_source =
            settings.restore.url.as_ref().is_some_and(is_source) && !folder.exists();
        if is_missing_source && !known.contains(&folder) {
            continue;
        }
        let is_empty = || !fs::read_dir(&folder).is_ok_and(|mut it| it.next().is_some());
        if known.contains(&folder) || is_joining && is_empty() {
            if let Err(error) = check(&folder) {
                tracing::warn!("{error}");
            }
        } else if let Err(error) = create(&folder) {
            tracing::warn!(folder = %folder.display(), %error, "the folder cannot be written");
            continue;
        }
        folders.insert(folder);
    }
    // A node on a full disk must still start.
    if folders != known
        && let Err(error) = data.replace(FILE, &serde_json::to_vec(&folders)?)
    {
        tracing::warn!(%error, "{FILE} cannot be written");
    }
    Ok(())
}
