//! Finds the backup that an ID, a time or `latest` names, in a location that several clusters may share.

use std::collections::BTreeSet;

use anyhow::{Result, bail};

use crate::object_storage::backup_format::encryption::BackupKeyError;
use crate::object_storage::backup_format::manifest::{LATEST, time_of_id};
use crate::object_storage::repository::{Found, Repository};
use crate::settings::backup_time;

/// The error for an ID that names no backup.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct NoSuchBackup(String);

/// The error for `latest` or a time, if the backups are those of several clusters.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Ambiguous(String);

/// Whether the cluster of the newest backup has replaced all others: it descends from each, and none
/// has made a backup since its own first one. The backups are sorted, oldest first.
fn is_one_history(all: &[(u64, String)], newest: &Found) -> bool {
    let ancestors = newest.manifest.as_ref().map_or(&[][..], |it| &it.ancestors);
    let mut rest = all.iter().skip_while(|it| ancestors.contains(&it.0));
    rest.all(|it| it.0 == newest.cluster)
}

impl Found {
    /// Fails if the manifest needs another key.
    pub(crate) fn check_key(self) -> Result<Self> {
        match self.manifest {
            Err(error) if error.is::<BackupKeyError>() => Err(error),
            _ => Ok(self),
        }
    }
}

impl Repository {
    /// The backup with this ID, or else the error is [`NoSuchBackup`]. [`LATEST`] is the newest backup, and a time
    /// is the newest one that began at or before it. Both are refused if that needs a choice between clusters.
    pub(crate) async fn find(&self, id: &str) -> Result<Found> {
        let time_ms = backup_time::parse(id)?;
        let mut all = self.ordered_ids(&self.clusters().await?).await?;
        let location = self.location();
        let Some((_, oldest)) = all.first().cloned() else {
            bail!(NoSuchBackup(format!("{location} holds no backup")))
        };
        let found = if let Some(time_ms) = time_ms {
            let found = self.drop_later(&mut all, time_ms).await?;
            found.ok_or_else(|| {
                NoSuchBackup(format!(
                    "{location} holds no backup that began at or before {id}: the oldest is {oldest}"
                ))
            })?
        } else {
            let named = all.iter().rfind(|it| id == LATEST || it.1 == id).cloned();
            self.read_if_any(named).await?.ok_or_else(|| {
                let newest = all.iter().rev().take(5).map(|it| it.1.as_str());
                let newest = newest.collect::<Vec<_>>().join(", ");
                NoSuchBackup(format!(
                    "{location} holds no backup {id:?}: the newest are {newest}"
                ))
            })?
        };
        if found.id != id && !is_one_history(&all, &found) {
            found.check_key()?;
            let mut seen = BTreeSet::new();
            let newest = all.iter().rev().filter(|it| seen.insert(it.0));
            let choices = newest.map(|it| format!("{} of cluster {:016x}", it.1, it.0));
            bail!(Ambiguous(format!(
                "{location} holds the backups of several clusters, so `{id}` is ambiguous: name \
                 a backup by its ID, for a restore in `restore.backup`. The newest are {}",
                choices.collect::<Vec<_>>().join(", ")
            )));
        }
        Ok(found)
    }

    /// Removes the backups that began after a time from the end of `all`, and returns the last one that is left.
    async fn drop_later(
        &self,
        all: &mut Vec<(u64, String)>,
        time_ms: u64,
    ) -> Result<Option<Found>> {
        // An ID has whole seconds, so the manifest decides. An unreadable one is not skipped.
        all.retain(|it| time_of_id(&it.1) <= Some(time_ms));
        while let Some((cluster, id)) = all.last().cloned() {
            if let Some(found) = self.read(cluster, id).await?
                && found.manifest.iter().all(|it| it.created_ms <= time_ms)
            {
                return Ok(Some(found));
            }
            all.pop();
        }
        Ok(None)
    }

    /// The newest backup of these clusters.
    pub(super) async fn newest(&self, clusters: &[u64]) -> Result<Option<Found>> {
        let newest = self.ordered_ids(clusters).await?.pop();
        self.read_if_any(newest).await
    }

    pub(super) async fn read_if_any(&self, backup: Option<(u64, String)>) -> Result<Option<Found>> {
        match backup {
            Some((cluster, id)) => self.read(cluster, id).await,
            None => Ok(None),
        }
    }

    /// Like [`Self::find`], but [`LATEST`] is the newest backup of `cluster`.
    pub(crate) async fn find_for(&self, cluster: u64, id: &str) -> Result<Found> {
        if id != LATEST {
            return self.find(id).await;
        }
        self.newest(&[cluster]).await?.ok_or_else(|| {
            let location = self.location();
            NoSuchBackup(format!("{location} holds no backup of this cluster")).into()
        })
    }
}
