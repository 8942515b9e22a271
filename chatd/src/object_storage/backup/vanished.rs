//! Notices that a destination has lost all backups that the cluster knows to be there, as happens when
//! a share is not mounted. Whatever is written there meanwhile disappears when the share returns.

use anyhow::{Result, bail};
use chatd_core::schema::command::backup::Backups;

use crate::object_storage::repository::Repository;

impl Repository {
    /// The ID of the last good backup, if the backups have vanished. `destination` is the digest of
    /// this location.
    pub(crate) async fn vanished(
        &self,
        jobs: &Backups,
        destination: u64,
    ) -> Result<Option<String>> {
        let Some(last) = &jobs.last_success else {
            return Ok(None);
        };
        let is_expected = last.destination == destination
            && (1..=last.started_ms).contains(&jobs.oldest_backup_ms);
        let lineage = [&jobs.ancestors[..], &[jobs.cluster]].concat();
        let has_vanished = is_expected && self.ids(&lineage).await?.is_empty();
        Ok(has_vanished.then(|| last.backup.clone()))
    }

    /// Fails if the backups have vanished.
    pub(crate) async fn check_not_vanished(&self, jobs: &Backups, destination: u64) -> Result<()> {
        let Some(last) = self.vanished(jobs, destination).await? else {
            return Ok(());
        };
        let location = self.location();
        // Before feature level 4 a job does not record its destination, which may have changed.
        if destination == 0 {
            tracing::warn!(%location, "the destination holds none of this cluster's earlier backups");
            return Ok(());
        }
        bail!(
            "the backups of this cluster have vanished from {location}: check that the storage is \
             mounted on every node. If they are lost, run `chatctl backup delete {last}` to start anew"
        )
    }
}
