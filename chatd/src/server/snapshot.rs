//! Does for a node that starts from a disk snapshot what the restore of a backup does: applies later
//! erasures, decides the cluster's role, and pauses retention.
//!
//! The shards remove the marker of `chatctl inspect --restored` before any of that is done, so each has an
//! empty file of its own that lasts until then.

use std::{fs, path::Path, time::Duration};

use anyhow::{Context as _, Result, ensure};
use chatd_core::base::level::Feature;
use chatd_core::replication::placement::map::SYSTEM;
use chatd_core::schema::settings::SettingsChange;
use logstore::{loss, storage::disk::Disk};
use tokio::time::sleep;

use super::data::Data;
use super::{erasure_list, removal_list, retry, role};
use crate::base::clock;
use crate::object_storage::backup_jobs;
use crate::object_storage::destination::Destination;
use crate::object_storage::ownership::Ownership;
use crate::peer::{self, Membership};
use crate::settings::{RestoreMode, Settings};
use crate::shards::Shards;
use crate::shards::caller::Caller;

pub(super) const ERASURES_DUE: &str = "ERASURES_DUE";
const PAUSE_DUE: &str = "PAUSE_DUE";
const ROLE_DUE: &str = "ROLE_DUE";
/// An empty file, with which a forced recovery or an accepted loss shows that the directory is no snapshot.
const REPAIRED: &str = "REPAIRED";
/// The pause after shard 0 has not answered.
const RETRY: Duration = Duration::from_millis(500);

fn is_marked(data: &Data) -> Result<bool> {
    Ok(loss::pending(&Disk::new(data.path())?)?.contains(&SYSTEM.0))
}

/// Records a repair, unless the directory is a snapshot whose role is still to be decided.
pub(super) fn note_repair(data: &Data) -> Result<()> {
    if !is_marked(data)? && !data.path().join(ROLE_DUE).try_exists()? {
        data.folder().replace(REPAIRED, &[])?;
    }
    Ok(())
}

/// Records what is due, if the data directory is marked as restored.
pub(super) fn note(data: &Data) -> Result<()> {
    if is_marked(data)? {
        data.folder().replace(ERASURES_DUE, &[])?;
        data.folder().replace(PAUSE_DUE, &[])?;
        data.folder().replace(ROLE_DUE, &[])?;
    }
    Ok(())
}

/// A revision follows the clock, so the pause will have at least the one that this returns.
pub(super) fn expiry_needs_revision(data: &Data) -> u64 {
    if data.path().join(PAUSE_DUE).exists() {
        clock::now().unix_ms
    } else {
        0
    }
}

/// Pauses retention if that is due. It waits for a leader of shard 0.
pub(super) async fn pause_retention(data: &Path, membership: Option<&Membership>, shards: &Shards) {
    let marker = data.join(PAUSE_DUE);
    if !marker.exists() {
        return;
    }
    let pause = SettingsChange {
        retention_paused: Some(true),
        ..SettingsChange::default()
    };
    if shards.peers().level().has(Feature::ClusterSettings) {
        while peer::change_settings(membership, shards, pause)
            .await
            .is_err()
        {
            sleep(RETRY).await;
        }
        tracing::info!("retention is paused until you run `chatctl cluster retention --resume`");
    }
    if let Err(error) = fs::remove_file(&marker) {
        tracing::warn!(%error, "{PAUSE_DUE} cannot be removed, so the next start pauses retention again");
    }
}

/// Applies the removals and erasures that followed a disk snapshot, before any client is served.
pub(super) async fn apply_erasures(
    settings: &Settings,
    data: &Data,
    caller: &Caller,
) -> Result<role::Applied> {
    if !data.path().join(ERASURES_DUE).try_exists()? {
        return Ok(role::Applied::default());
    }
    let mut applied = role::Applied::default();
    let has_erasure = caller.check_feature(Feature::Erasure).is_ok();
    if let Some(destination) = Destination::of(settings)?.filter(|_| has_erasure) {
        let jobs = loop {
            match backup_jobs::read(caller).await {
                Ok(jobs) => break jobs,
                Err(refusal) => tracing::info!(%refusal, "the node waits to apply later erasures"),
            }
            sleep(RETRY).await;
        };
        let applying = async {
            let repository = destination
                .open()?
                .for_restore(&settings.restore.accept_loss);
            // A share that is not mounted looks like a destination without erasures.
            let has_backups = jobs.last_success.is_some() && jobs.oldest_backup_ms != 0;
            ensure!(
                !has_backups || repository.clusters().await?.contains(&jobs.cluster),
                "{} holds nothing of this cluster, which has made backups: check that the storage \
                 is mounted",
                destination.location
            );
            let origin = jobs.cluster;
            anyhow::Ok(role::Applied {
                removals: removal_list::repeat(settings, &repository, origin, None, None, caller)
                    .await?,
                skipped_erasures: erasure_list::reapply(&repository, origin, caller).await?,
            })
        };
        applied = applying.await.context(
            "this node was restored, and must apply the erasures in `backup.url` before it serves: \
             repair the destination, or start without `backup.url` and repeat the erasures yourself",
        )?;
    } else {
        tracing::warn!(
            "this node was restored, and cannot apply later erasures without `backup.url` and a \
             finalized cluster: repeat them"
        );
    }
    let path = data.path().join(ERASURES_DUE);
    fs::remove_file(&path).with_context(|| format!("{} cannot be removed", path.display()))?;
    Ok(applied)
}

/// Decides whether the cluster is a copy if that is due, before any client is served.
pub(super) async fn decide_role(
    applied: role::Applied,
    settings: &Settings,
    data: &Data,
    ownership: &Ownership,
    caller: &Caller,
) -> Result<()> {
    let [due, repaired] = [ROLE_DUE, REPAIRED].map(|it| data.path().join(it));
    let remove = |path: &Path| {
        fs::remove_file(path).with_context(|| format!("{} cannot be removed", path.display()))
    };
    let is_repaired = repaired.try_exists()?;
    if due.try_exists()? {
        let mut mode = Some(settings.restore.mode);
        if is_repaired {
            // A repaired copy stays one, and a repaired owner without leases has no source to wait for.
            let standing = retry::until_answered(|| ownership.refresh(caller));
            let has_leases = ownership.own_locations().next().is_some()
                && caller.check_feature(Feature::Backups).is_ok();
            let is_owner = has_leases && !standing.await.provenance.role().acts_as_copy();
            mode = is_owner.then_some(RestoreMode::Replacement);
        }
        if let Some(mode) = mode {
            role::after_snapshot(mode, applied, settings, ownership, caller).await?;
        }
        remove(&due)?;
    }
    if is_repaired {
        remove(&repaired)?;
    }
    Ok(())
}
