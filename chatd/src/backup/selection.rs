//! Finds the backup that an ID or `latest` names, in a location that several clusters may share.

use std::collections::BTreeSet;

use anyhow::{Result, bail, ensure};

use super::{
    manifest::LATEST,
    repository::{Found, Repository},
};

/// The error for an ID that names no backup.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct NoSuchBackup(String);

/// Whether the cluster of the newest backup has replaced all others: it descends from each, and none
/// has made a backup since its own first one. The backups are sorted, oldest first.
fn is_one_history(all: &[Found]) -> bool {
    let Some(newest) = all.last() else {
        return true;
    };
    let ancestors = newest.manifest.as_ref().map_or(&[][..], |it| &it.ancestors);
    let mut rest = all.iter().skip_while(|it| ancestors.contains(&it.cluster));
    rest.all(|it| it.cluster == newest.cluster)
}

impl Repository {
    /// The backup with this ID, or else the error is [`NoSuchBackup`]. [`LATEST`] is the newest backup,
    /// and is refused if that needs a choice between clusters.
    pub(crate) async fn find(&self, id: &str) -> Result<Found> {
        let (mut all, location) = (self.backups().await?, self.location());
        ensure!(
            !all.is_empty(),
            NoSuchBackup(format!("{location} holds no backup"))
        );
        if id == LATEST && !is_one_history(&all) {
            let mut seen = BTreeSet::new();
            let newest = all.iter().rev().filter(|it| seen.insert(it.cluster));
            let choices = newest.map(|it| format!("{} of cluster {:016x}", it.id, it.cluster));
            bail!(
                "{location} holds the backups of several clusters, so `latest` is ambiguous: name \
                 a backup by its ID, for a restore in `restore.backup`. The newest are {}",
                choices.collect::<Vec<_>>().join(", ")
            );
        }
        match all.iter().rposition(|it| id == LATEST || it.id == id) {
            Some(at) => Ok(all.swap_remove(at)),
            None => {
                let newest = all.iter().rev().take(5).map(|it| it.id.as_str());
                let newest = newest.collect::<Vec<_>>().join(", ");
                bail!(NoSuchBackup(format!(
                    "{location} holds no backup {id:?}: the newest are {newest}"
                )))
            }
        }
    }

    /// Like [`Self::find`], but [`LATEST`] is the newest backup of `cluster`.
    pub(crate) async fn find_for(&self, cluster: u64, id: &str) -> Result<Found> {
        if id != LATEST {
            return self.find(id).await;
        }
        let newest = self.backups_of(&[cluster]).await?.pop();
        newest.ok_or_else(|| {
            let location = self.location();
            NoSuchBackup(format!("{location} holds no backup of this cluster")).into()
        })
    }
}
