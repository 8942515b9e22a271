//! Keeps a node whose volume is not mounted from serving an empty store in place of its own.

use std::{env, fs, path::Path, time::Duration};

use anyhow::{Result, bail, ensure};
use chat_objects::Objects;
use tokio::time::timeout;

use super::cluster;
use super::data::Data;
use crate::object_storage::destination::Destination;
use crate::object_storage::media_place::Place;
use crate::settings::Settings;

/// How long a first start waits for a location.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The variable that the container image sets.
const IN_IMAGE: &str = "CHAT_IN_IMAGE";

/// Refuses a data directory that would be deleted with its container.
pub(super) fn check_volume(settings: &Settings) -> Result<()> {
    if settings.dev || env::var_os(IN_IMAGE).is_none_or(|it| it.is_empty()) {
        return Ok(());
    }
    let Ok(mounts) = fs::read_to_string("/proc/self/mountinfo") else {
        return Ok(());
    };
    let path = settings.data.canonicalize();
    let path = path.or_else(|_| std::path::absolute(&settings.data))?;
    ensure!(
        is_on_volume(&path, &mounts),
        "the data directory {0} is on no volume, so all messages would be deleted with the container: mount one, as \
         with `--volume chatd:{0}`. To run without one, pass `--env {IN_IMAGE}=`",
        path.display()
    );
    Ok(())
}

/// Whether a path is below a mount point other than the root. The fifth field of a line names one.
fn is_on_volume(path: &Path, mountinfo: &str) -> bool {
    let mut points = mountinfo.lines().filter_map(|it| it.split(' ').nth(4));
    points.any(|it| it != "/" && path.starts_with(it.replace("\\040", " ")))
}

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

#[test]
fn only_a_mount_point_other_than_the_root_is_a_volume() {
    let mounts =
        "1 0 0:1 / / rw - overlay overlay rw\n2 1 8:1 /v /chat\\040data rw - ext4 /dev/sda1 rw";
    let paths = [
        "/chatd-data",
        "/chat data",
        "/chat data/a",
        "/chat database",
    ];
    let found = paths.map(|it| is_on_volume(Path::new(it), mounts));
    assert_eq!(found, [false, true, true, false]);
}
