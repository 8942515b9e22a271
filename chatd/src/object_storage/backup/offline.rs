//! Lists and verifies backups without a node, for `chatd --list-backups` and `--verify-backup`.

use std::fmt::Write as _;

use anyhow::{Context as _, Result};
use indicatif::HumanBytes;

use super::progress::Progress;
use super::verify::Verification;
use crate::object_storage::backup_format::manifest::rfc3339;
use crate::object_storage::destination::{Destination, Source};
use crate::object_storage::repository::Repository;
use crate::settings::Settings;

/// The missing or damaged media files that a verification names.
const NAMED_FILES: usize = 10_000;

fn open(settings: &Settings) -> Result<Repository> {
    if let Some(source) = Source::of(settings)? {
        return source.open();
    }
    let unset = "name the place of the backups, as in --set restore.url=/mnt/backups";
    Destination::of(settings)?.context(unset)?.open_existing()
}

/// A table of the backups in `restore.url`, or else in `backup.url`.
///
/// # Errors
/// If neither is set, or the location cannot be read.
pub async fn list_backups(settings: &Settings) -> Result<String> {
    let row = |[id, cluster, created, size, key, note]: [&str; 6]| {
        format!("{id:<27}{cluster:<18}{created:<22}{size:<13}{key:<18}{note}")
    };
    let mut table = row(["ID", "CLUSTER", "CREATED", "SIZE", "KEY", "LABEL"]);
    let repository = open(settings)?;
    for found in repository.backups().await? {
        let key = found.manifest.as_ref().ok().and_then(|it| it.key);
        let key = key.map_or("-".into(), |id| format!("{id:016x}"));
        let [created, size, note] = match found.manifest {
            Ok(it) => [
                rfc3339(it.created_ms),
                HumanBytes(it.bytes).to_string(),
                match it.missing_files {
                    0 => it.label,
                    count => format!("(lacks {count} media files) {}", it.label),
                },
            ],
            Err(error) => ["-".into(), "-".into(), format!("{error:#}")],
        };
        let cluster = format!("{:016x}", found.cluster);
        let note = note.replace(char::is_control, " ");
        let row = row([&found.id, &cluster, &created, &size, &key, &note]);
        write!(table, "\n{}", row.trim_end())?;
    }
    for id in repository.erasure_keys().await? {
        write!(table, "\nThe stored erasures need key {id:016x}.")?;
    }
    Ok(table)
}

/// Reads all that a restore of this backup would read, and returns a sentence if it is intact.
/// Without an ID or a time it takes `restore.backup`.
///
/// # Errors
/// If the backup cannot be found, read or restored.
pub async fn verify_backup(settings: &Settings, id: Option<&str>) -> Result<String> {
    let repository = open(settings)?;
    let id = id.unwrap_or(&settings.restore.backup);
    let found = repository.find(id).await?;
    let id = found.id;
    let cluster = found.cluster;
    let manifest = found.manifest?;
    let progress = Progress::new(&id, manifest.bytes());
    let mut verification =
        Verification::begin(&repository, cluster, Some(&id), Some(NAMED_FILES)).await?;
    verification.select(manifest.all_lists());
    while let Some(bytes) = verification.next().await? {
        progress.advance(bytes);
    }
    verification.finish().await?;
    let size = HumanBytes(manifest.bytes());
    Ok(format!(
        "backup {id} of cluster {cluster:016x} is intact: {size} were read"
    ))
}
