//! Records the role of a restored cluster before it serves, and follows that role until the cluster is the owner.

use std::{sync::Arc, time::Duration};

use anyhow::Result;
use chat_proto::error::Refusal;
use chatd_core::{
    command::backup::{BackupStep, EndBackupJob, Provenance, Role},
    level::Feature,
    placement::map::SYSTEM,
    service::{Call, Query, Reply},
};
use tokio::time::sleep;

use super::erasure_list;
use crate::{
    backup::{
        destination::{Destination, Source},
        download::Download,
        jobs,
        media::rows::Rows,
    },
    caller::{Caller, unexpected},
    media::store::Place,
    metrics::Metrics,
    ownership::{Ownership, Standing, lease::Holder, receiver_digest},
    settings::{Loss, RestoreMode, Settings},
};

pub(super) const POLL: Duration = Duration::from_millis(500);
/// The pause after a location has failed.
const RETRY: Duration = Duration::from_secs(10);

/// The row in shard 0 has room for so many beside the receivers.
const MAX_RECORDED_SHARDS: usize = 1_024;

async fn until_answered<T, F: Future<Output = Result<T, Refusal>>>(call: impl Fn() -> F) -> T {
    loop {
        match call().await {
            Ok(answer) => return answer,
            Err(refusal) => tracing::info!(%refusal, "the restore waits for a leader of shard 0"),
        }
        sleep(POLL).await;
    }
}

/// Adds the source's receivers and the accepted loss to a decision, and proposes it to shard 0.
async fn record(
    mut decision: Provenance,
    settings: &Settings,
    ownership: &Ownership,
    caller: &Caller,
) -> Result<()> {
    let read = until_answered(|| caller.call(SYSTEM, Call::Read(Query::Endpoints))).await;
    let Reply::Endpoints { endpoints, .. } = read else {
        return Err(unexpected().into());
    };
    decision.receivers = endpoints
        .iter()
        .map(|it| receiver_digest(&it.url))
        .collect();
    let accepted = &settings.restore.accept_loss;
    let shards = (1..=caller.map().count()).filter(|it| accepted.contains(&Loss::Shard(*it)));
    decision.accepted_shards = shards.take(MAX_RECORDED_SHARDS).map(u32::from).collect();
    decision.accepts_erasures = accepted.contains(&Loss::Erasures);
    ownership.store(decision)?;
    until_answered(|| ownership.refresh(caller)).await;
    Ok(())
}

/// Records the role that the download has decided, unless the source has come back since.
pub(super) async fn after_backup(
    settings: &Settings,
    ownership: &Ownership,
    caller: &Caller,
) -> Result<()> {
    let Some(mut decision) = ownership.uncommitted() else {
        return Ok(());
    };
    if !decision.role().acts_as_copy() {
        let jobs = until_answered(|| jobs::read(caller)).await;
        let holder = Holder {
            cluster: jobs.cluster,
            generation: decision.generation,
            ancestors: jobs.ancestors,
        };
        let role = ownership
            .decide(&holder, decision.source, Role::Owner)
            .await?;
        if role.acts_as_copy() {
            decision.set_role(role);
        }
    }
    record(decision, settings, ownership, caller).await
}

/// Decides and records the role of a cluster that starts from disk snapshots.
pub(super) async fn after_snapshot(
    settings: &Settings,
    ownership: &Ownership,
    caller: &Caller,
) -> Result<()> {
    let has_no_lease =
        ownership.mode == RestoreMode::Auto && ownership.own_locations().next().is_none();
    // A cluster that was never finalized has no backups, files or receivers.
    if has_no_lease || caller.check_feature(Feature::Backups).is_err() {
        return Ok(());
    }
    // The leader proposes the new generation first, so a read after any other command shows it.
    until_answered(|| jobs::read(caller)).await;
    drop(jobs::end(caller, EndBackupJob::default()).await);
    let standing = until_answered(|| ownership.refresh(caller)).await;
    let (holder, mut decision) = (&standing.holder, standing.provenance.clone());
    let role = ownership
        .decide(holder, holder.cluster, decision.role())
        .await?;
    if !decision.role().acts_as_copy() {
        decision.lacks_media = false;
        (decision.source, decision.source_has_leases) = (holder.cluster, standing.is_finalized);
    }
    (decision.generation, decision.role) = (holder.generation, role.into());
    decision.has_source_stopped = false;
    record(decision, settings, ownership, caller).await
}

/// Logs each change of the role, and lets a successor take over.
pub(super) async fn follow(
    settings: Settings,
    ownership: Arc<Ownership>,
    caller: Caller,
    metrics: Arc<Metrics>,
) {
    let mut last = Role::Owner;
    loop {
        if let Ok(standing) = ownership.refresh(&caller).await {
            let role = standing.provenance.role();
            metrics
                .backups
                .awaits_promotion
                .set((role != Role::Owner && ownership.mode != RestoreMode::Copy).into());
            if std::mem::replace(&mut last, role) != role {
                log(role);
            }
            if role == Role::Owner && ownership.uncommitted().is_none() {
                return std::future::pending().await;
            }
            if role == Role::Successor
                && let Err(error) = take_over(&settings, &ownership, &standing, &caller).await
            {
                tracing::warn!(
                    error = format!("{error:#}"),
                    "the cluster cannot replace its source yet"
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
            "this cluster is a copy: it changes none of its source's backups and media files, and sends no webhooks or \
             pushes to its receivers. If it replaces the source, run `chatctl cluster promote`"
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

/// The source has run since the restore, so its later erasures are applied first. A promoted copy also
/// restores the media files that it had to leave out.
async fn take_over(
    settings: &Settings,
    ownership: &Ownership,
    standing: &Standing,
    caller: &Caller,
) -> Result<()> {
    let Standing {
        holder, provenance, ..
    } = standing;
    if !caller.shards.leads(SYSTEM).await {
        return Ok(());
    }
    if !provenance.has_source_stopped && !ownership.has_source_stopped(holder).await? {
        sleep(Duration::from_secs(settings.backup.lease_s) / 8).await;
        return Ok(());
    }
    let (source, destination) = (Source::of(settings)?, Destination::of(settings)?);
    let mut lacks_media = provenance.lacks_media;
    for repository in [source.map(|it| it.open()), destination.map(|it| it.open())]
        .into_iter()
        .flatten()
    {
        let repository = repository?.for_restore(&settings.restore.accept_loss);
        erasure_list::reapply(&repository, provenance.source, caller).await?;
        if lacks_media && let Some(download) = Download::find_again(repository, provenance).await? {
            download
                .media(
                    Rows::Running(caller),
                    Place::of(settings, false)?,
                    &settings.data,
                )
                .await?;
            lacks_media = false;
        }
    }
    if lacks_media {
        tracing::warn!(
            "no media file is restored, because neither `restore.url` nor `backup.url` has a backup of the source"
        );
    }
    Ok(jobs::update(caller, BackupStep::TakeOver(())).await?)
}
