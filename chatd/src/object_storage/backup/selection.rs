//! Finds the backup that an ID or `latest` names, in a location that several clusters may share.

use std::collections::BTreeSet;

use anyhow::{Result, bail, ensure};

use crate::object_storage::backup_format::encryption::BackupKeyError;
use crate::object_storage::backup_format::manifest::LATEST;
use crate::object_storage::repository::{Found, Repository};

/// The error for an ID that names no backup.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct NoSuchBackup(String);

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
    /// The backup with this ID, or else the error is [`NoSuchBackup`]. [`LATEST`] is the newest backup,
    /// and is refused if that needs a choice between clusters.
    pub(crate) async fn find(&self, id: &str) -> Result<Found> {
        let all = self.ordered_ids(&self.clusters().await?).await?;
        let location = self.location();
        ensure!(
            !all.is_empty(),
            NoSuchBackup(format!("{location} holds no backup"))
        );
        let named = all.iter().rfind(|it| id == LATEST || it.1 == id).cloned();
        let Some(found) = self.read_if_any(named).await? else {
            let newest = all.iter().rev().take(5).map(|it| it.1.as_str());
            let newest = newest.collect::<Vec<_>>().join(", ");
            bail!(NoSuchBackup(format!(
                "{location} holds no backup {id:?}: the newest are {newest}"
            )))
        };
        if id == LATEST && !is_one_history(&all, &found) {
            found.check_key()?;
            let mut seen = BTreeSet::new();
            let newest = all.iter().rev().filter(|it| seen.insert(it.0));
            let choices = newest.map(|it| format!("{} of cluster {:016x}", it.1, it.0));
            bail!(
                "{location} holds the backups of several clusters, so `latest` is ambiguous: name \
                 a backup by its ID, for a restore in `restore.backup`. The newest are {}",
                choices.collect::<Vec<_>>().join(", ")
            );
        }
        Ok(found)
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
        let newest = self.ordered_ids(&[cluster]).await?.pop();
        self.read_if_any(newest).await?.ok_or_else(|| {
            let location = self.location();
            NoSuchBackup(format!("{location} holds no backup of this cluster")).into()
        })
    }
}
