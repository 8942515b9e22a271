//! Records the role of a restored cluster before it serves, and follows the changes of that role.

use std::{sync::Arc, time::Duration};

use anyhow::{Result, bail, ensure};
use chatd_core::base::level::Feature;
use chatd_core::replication::placement::map::SYSTEM;
use chatd_core::rpc::service::{Call, Query, Reply};
use chatd_core::schema::command::backup::{
    BackupStep, EndBackupJob, Provenance, RepeatedRemovals, Role,
};
use futures_util::future::OptionFuture;
use tokio::time::sleep;

use super::retry::{POLL, until_answered};
use super::{erasure_list, removal_list};
use crate::object_storage::backup::download::Download;
use crate::object_storage::backup::media::rows::Rows;
use crate::object_storage::backup_jobs;
use crate::object_storage::destination::{Destination, Source};
use crate::object_storage::media::Media;
use crate::object_storage::media_place::Place;
use crate::object_storage::ownership::lease::Holder;
use crate::object_storage::ownership::{OUTDATED, Ownership, Standing, receiver_digest};
use crate::object_storage::repository::Repository;
use crate::settings::{Loss, RestoreMode, Settings};
use crate::shards::caller::{Caller, unexpected};
use crate::shards::erasures;
use crate::telemetry::metrics::Metrics;

/// The pause after a location has failed, and while the owner has nothing to do.
const RETRY: Duration = Duration::from_secs(10);

/// The row in shard 0 has room for so many beside the receivers.
const MAX_RECORDED_SHARDS: usize = 1_024;

/// What a restore has made of the erasures and removals in the destination.
#[derive(Default)]
pub(super) struct Applied {
    pub(super) skipped_erasures: u64,
    pub(super) removals: Option<RepeatedRemovals>,
}

/// Adds the source's receivers and the accepted loss to a decision, and proposes it to shard 0.
async fn record(
    mut decision: Provenance,
    applied: Applied,
    settings: &Settings,
    ownership: &Ownership,
    caller: &Caller,
) -> Result<()> {
    let read = until_answered(|| caller.call(SYSTEM, Call::Read(Query::Endpoints))).await;
    let Reply::Endpoints { endpoints, .. } = read else {
        return Err(unexpected().into());
    };
    decision.url_revision = endpoints
        .iter()
        .map(|it| it.url_revision)
        .max()
        .unwrap_or(0);
    decision.receivers = endpoints
        .iter()
        .filter(|it| !it.is_in_policy())
        .map(|it| receiver_digest(&it.url))
        .collect();
    let accepted = &settings.restore.accept_loss;
    let shards = (1..=caller.map().count()).filter(|it| accepted.contains(&Loss::Shard(*it)));
    decision.accepted_shards = shards.take(MAX_RECORDED_SHARDS).map(u32::from).collect();
    decision.accepts_erasures = accepted.contains(&Loss::Erasures);
    decision.has_erased_files = true;
    (decision.skipped_erasures, decision.repeated) = (applied.skipped_erasures, applied.removals);
    ownership.store(decision)?;
    until_answered(|| ownership.refresh(caller)).await;
    Ok(())
}

/// Records the role that the download has decided, unless the source has come back since.
pub(super) async fn after_backup(
    applied: Applied,
    settings: &Settings,
    ownership: &Ownership,
    caller: &Caller,
) -> Result<()> {
    let Some(mut decision) = ownership.uncommitted() else {
        return Ok(());
    };
    if !decision.role().acts_as_copy() {
        let jobs = until_answered(|| backup_jobs::read(caller)).await;
        let holder = Holder {
            cluster: jobs.cluster,
            generation: decision.generation,
            ancestors: jobs.ancestors,
        };
        let role = ownership.decide(settings.restore.mode, &holder, decision.source);
        decision.set_role(role.await?);
    }
    record(decision, applied, settings, ownership, caller).await
}

/// Decides and records the role of a cluster that starts from disk snapshots.
pub(super) async fn after_snapshot(
    mode: RestoreMode,
    applied: Applied,
    settings: &Settings,
    ownership: &Ownership,
    caller: &Caller,
) -> Result<()> {
    // A cluster that was never finalized has no backups, files or receivers.
    if caller.check_feature(Feature::Backups).is_err() {
        return Ok(());
    }
    // The leader proposes the new generation first, so a read after any other command shows it.
    until_answered(|| backup_jobs::read(caller)).await;
    drop(backup_jobs::end(caller, EndBackupJob::default()).await);
    let standing = until_answered(|| ownership.refresh(caller)).await;
    let (holder, mut decision) = (&standing.holder, standing.provenance.clone());
    let mut role = ownership.decide(mode, holder, holder.cluster).await?;
    if role == Role::Owner && standing.is_finalized && ownership.hides_source(holder).await? {
        role = Role::Successor;
    }
    if !decision.role().acts_as_copy() {
        (decision.lacks_media, decision.kept_files_ms) = (false, 0);
        (decision.source, decision.source_has_leases) = (holder.cluster, standing.is_finalized);
    }
    (decision.generation, decision.role) = (holder.generation, role.into());
    decision.has_source_stopped = false;
    record(decision, applied, settings, ownership, caller).await
}

/// Logs each change of the role, and lets a successor take over.
pub(super) async fn follow(
    settings: Settings,
    ownership: Arc<Ownership>,
    caller: Caller,
    media: Arc<Media>,
    metrics: Arc<Metrics>,
) {
    let mut last = Role::Owner;
    loop {
        if let Ok(standing) = ownership.refresh(&caller).await {
            let role = standing.provenance.role();
            metrics
                .backups
                .awaits_promotion
                .set((role != Role::Owner).into());
            if std::mem::replace(&mut last, role) != role {
                log(role);
            }
            let (provenance, is_committed) =
                (&standing.provenance, ownership.uncommitted().is_none());
            if role == Role::Copy && standing.is_finalized {
                // The next round repeats this.
                drop(Ownership::note_deletions(&standing, &caller).await);
            }
            let must_erase = provenance.has_erased_files && media.is_on() && is_committed;
            if role == Role::Owner && !provenance.lacks_media && is_committed && !must_erase {
                // Only in a restored cluster can a promotion ask for another search.
                if *provenance == Provenance::default() {
                    return std::future::pending().await;
                }
                sleep(RETRY).await;
                continue;
            }
            let stepped = match (role, caller.shards.leads(SYSTEM).await) {
                (Role::Successor, true) => {
                    take_over(&settings, &ownership, &standing, &caller).await
                }
                (Role::Owner, true) => {
                    let restored = OptionFuture::from(
                        provenance
                            .lacks_media
                            .then(|| restore_media(&settings, provenance, &media, &caller)),
                    );
                    let erased = OptionFuture::from(
                        must_erase.then(|| erase_files(provenance, &media, &caller)),
                    );
                    let (restored, erased) = tokio::join!(restored, erased);
                    restored.into_iter().chain(erased).collect()
                }
                _ => Ok(()),
            };
            if let Err(error) = stepped {
                tracing::warn!(
                    error = format!("{error:#}"),
                    "the takeover from the source, or the search for the files of erased users, cannot go on"
                );
                sleep(RETRY).await;
            }
        }
        sleep(POLL).await;
    }
}

fn log(role: Role) {
    match role {
        Role::Owner => tracing::info!("this cluster has replaced its source"),
        Role::Copy => tracing::warn!(
            "this cluster is a copy until it is promoted: it writes no backups or files to its source's locations, and \
             sends no webhooks or pushes to its receivers. Unless this is a rehearsal, run `chatctl cluster promote`"
        ),
        Role::Successor => {
            tracing::warn!("this cluster acts as a copy until its source has stopped")
        }
        Role::Unconfirmed => tracing::warn!(
            "this cluster deletes no media files, because its source may still use them. If the source is gone, run \
             `chatctl cluster promote`"
        ),
    }
}

/// The locations that may hold the source's backups.
fn repositories(settings: &Settings) -> Result<Vec<Repository>> {
    let (source, destination) = (Source::of(settings)?, Destination::of(settings)?);
    let all = [source.map(|it| it.open()), destination.map(|it| it.open())]
        .into_iter()
        .flatten();
    all.map(|it| Ok(it?.for_restore(&settings.restore.accept_loss)))
        .collect()
}

/// The source has run since the restore, so its later removals and erasures are applied first.
async fn take_over(
    settings: &Settings,
    ownership: &Ownership,
    standing: &Standing,
    caller: &Caller,
) -> Result<()> {
    let has_stopped = ownership.has_source_stopped(standing).await?;
    // This follows the look at the lease, because a running source goes on deleting lists.
    if ownership.lacks_removals(standing).await? {
        let gap = "All removals between this cluster's restore and the source's oldest backup: their lists have expired.";
        removal_list::report(&settings.data, &[gap.to_owned()])?;
        bail!(OUTDATED);
    }
    if !has_stopped {
        sleep(Duration::from_secs(settings.backup.lease_s) / 8).await;
        return Ok(());
    }
    let source = standing.provenance.source;
    let backup = standing.provenance.backup.as_deref();
    let backup = backup.filter(|_| source != standing.holder.cluster);
    for repository in repositories(settings)? {
        let earlier = standing.provenance.repeated.as_ref();
        removal_list::repeat(settings, &repository, source, backup, earlier, caller).await?;
        erasure_list::reapply(&repository, source, caller).await?;
    }
    Ok(backup_jobs::update(caller, BackupStep::TakeOver(())).await?)
}

/// Restores the media files that the cluster had to leave out as a copy.
async fn restore_media(
    settings: &Settings,
    of: &Provenance,
    media: &Media,
    caller: &Caller,
) -> Result<()> {
    if let Some(download) = Download::find_media(repositories(settings)?, of).await? {
        download
            .media(
                Rows::Running(caller, media),
                Place::of(settings, true)?,
                &settings.data,
            )
            .await?;
        tracing::info!("the media files are restored");
    } else {
        ensure!(
            settings.restore.url.is_none(),
            "no backup of the source's media files is readable: check that the storage is mounted, or remove `restore.url` to go on without them"
        );
        tracing::warn!(
            "no media file is restored, because `backup.url` has no backup of the source's files"
        );
    }
    Ok(backup_jobs::update(caller, BackupStep::MediaRestored(())).await?)
}

/// Removes the files that erasures have left while the cluster was not the owner.
async fn erase_files(of: &Provenance, media: &Media, caller: &Caller) -> Result<()> {
    let erasures = erasures::list(caller, 0).await?.into_iter();
    let erased_ms = erasures.map(|it| (it.user, it.requested_ms)).collect();
    media.remove_orphans(of, &erased_ms).await?;
    backup_jobs::update(caller, BackupStep::FilesErased(of.source_may_run)).await?;
    tracing::info!("the search for the files of erased users is complete");
    Ok(())
}
