//! Restores a backup at a node's first start, as the `restore` settings ask.
//!
//! The file RESTORE records how far that has come. It makes the settings harmless at later starts,
//! resumes an interrupted restore, and keeps a node with half of a backup from serving. In a cluster
//! the bootstrap chooses the backup, and nodes that are added later get their data from the members.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, bail, ensure};
use chat_proto::ids::mix64;
use chatd_core::base::level::{Feature, Level};
use chatd_core::schema::command::backup::Provenance;
use chatd_core::schema::settings::Bootstrap;
use serde::{Deserialize, Serialize};

use super::data::Data;
use super::{cluster, erasure_list, lost_shards, removal_list, retry, role, upgrade_check};
use crate::object_storage::backup::download::{Download, MISSING_MEDIA};
use crate::object_storage::backup::media::rows::Rows;
use crate::object_storage::backup::removals::UNREPEATED;
use crate::object_storage::backup_format::manifest::{LATEST, time_of_id};
use crate::object_storage::backup_jobs;
use crate::object_storage::destination::Source;
use crate::object_storage::media_place::Place;
use crate::object_storage::ownership::lease::Holder;
use crate::object_storage::ownership::{Ownership, Standing};
use crate::peer::{ClusterConfig, Membership};
use crate::settings::{Loss, RestoreMode, Settings};
use crate::shards::caller::Caller;

const FILE: &str = "RESTORE";
const FILE_BYTES: u64 = 64 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
enum Stage {
    /// The node began with an empty directory, to join a cluster.
    Joining,
    Downloading,
    /// The shards are complete, and the erasures since the backup are still to be applied.
    Erasing,
    Done,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
struct Progress {
    stage: Stage,
    /// The ID of the backup. It is empty while the node is joining.
    backup: String,
    /// The ID of the new cluster.
    cluster: u64,
    /// The ID of the cluster that made the backup. It is known after the download.
    #[serde(default)]
    origin: u64,
    /// The damaged shards. Other nodes rely on this list, so a shard leaves it only if one of them has it intact.
    #[serde(default)]
    lost: BTreeSet<u16>,
    /// The time by which the backup was chosen, in ms since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    time_ms: Option<u64>,
}

impl Progress {
    const fn new(stage: Stage, backup: String, cluster: u64) -> Self {
        Self {
            stage,
            backup,
            cluster,
            origin: 0,
            lost: BTreeSet::new(),
            time_ms: None,
        }
    }

    fn read(data: &Data) -> Result<Option<Self>> {
        let bytes = data.folder().read(FILE, FILE_BYTES)?;
        let read = bytes
            .map(|bytes| serde_json::from_slice(&bytes))
            .transpose();
        read.with_context(|| format!("{} is corrupt", data.path().join(FILE).display()))
    }

    fn write(&mut self, data: &Data, stage: Stage) -> Result<()> {
        self.stage = stage;
        Ok(data.folder().replace(FILE, &serde_json::to_vec(self)?)?)
    }

    /// Returns once all replicas of these shards are damaged. Empty and intact ones together would diverge.
    async fn agree_on_loss(
        &mut self,
        damaged: &BTreeSet<u16>,
        data: &Data,
        membership: &Membership,
    ) -> Result<()> {
        self.lost.extend(damaged);
        self.write(data, self.stage)?;
        membership.lost_shards.get_or_init(|| self.lost.clone());
        if let Some((peer, intact)) = lost_shards::find_intact(damaged, membership).await {
            self.lost = &self.lost - &intact;
            self.write(data, self.stage)?;
            bail!(
                "{peer} has found the shards {intact:?} intact, so the backup has changed meanwhile: start this node again \
                 to repeat their download. If they stay damaged, replace this node, or restore into a new cluster if \
                 this one has no quorum"
            );
        }
        Ok(())
    }
}

/// Refuses a restore over existing data, unless it is optional. It changes no directory that has any.
pub(super) fn check(settings: &Settings, data: &Data) -> Result<()> {
    let Some(source) = Source::of(settings)? else {
        return Ok(());
    };
    let (progress, record) = (Progress::read(data)?, ClusterConfig::read(data.folder())?);
    let is_member = record.is_some();
    let begun = progress.clone().filter(|it| it.stage != Stage::Joining);
    let is_unfinished = begun.as_ref().is_some_and(|it| it.stage != Stage::Done);
    // A node that was added later knows only the backup, and not the time that has chosen it.
    let chosen_by = begun.as_ref().map(|it| it.time_ms);
    let is_named = |id: &str| match source.time_ms {
        None => source.backup == LATEST || source.backup == id,
        time_ms => chosen_by.map_or_else(|| time_of_id(id) <= time_ms, |it| it == time_ms),
    };
    let restored = begun
        .map(|it| it.backup)
        .or(record.and_then(|it| it.restores));
    let holds = match restored {
        Some(id) if is_named(&id) => return Ok(()),
        Some(id) => format!("a restore of backup {id}"),
        None if is_member && progress.is_some() => return Ok(()),
        None if is_member || cluster::has_log(data) => "data".to_owned(),
        None if settings.cluster.join.is_empty() => return Ok(()),
        None => {
            let mut joining = Progress::new(Stage::Joining, String::new(), 0);
            return joining.write(data, Stage::Joining);
        }
    };
    ensure!(
        source.is_optional && !is_unfinished,
        "{} already holds {holds}, and a restore never replaces existing data: remove `restore.url` to \
         keep using it, or restore into another, empty data directory",
        data.path().display()
    );
    Ok(())
}

fn source(settings: &Settings, backup: &str) -> Result<Source> {
    Source::of(settings)?.with_context(|| {
        format!("the restore of backup {backup} is not complete: set `restore.url` to continue it")
    })
}

/// Downloads this node's shards, if it is to be restored and lacks some.
pub(super) async fn download(
    settings: &Settings,
    data: &Data,
    membership: Option<&Membership>,
    ownership: &Ownership,
) -> Result<()> {
    let record = membership.and_then(Membership::record);
    let record = record.as_deref();
    let begun = Progress::read(data)?.filter(|it| it.stage != Stage::Joining);
    let stage = Stage::Downloading;
    let (mut progress, chosen) = match (begun, record, Source::of(settings)?) {
        (Some(progress), ..) if progress.stage == stage => (progress, None),
        (Some(progress), ..) => {
            if let Some(membership) = membership {
                membership.lost_shards.get_or_init(|| progress.lost);
            }
            return Ok(());
        }
        (None, Some(record), _) if !cluster::has_log(data) => {
            let is_initial = !record.initial_voters_for(data.node).is_empty();
            let Some(backup) = record.restores.clone().filter(|_| is_initial) else {
                return Ok(());
            };
            let cluster = record.cluster;
            (Progress::new(stage, backup, cluster), None)
        }
        (None, None, Some(source)) if !cluster::has_log(data) => {
            let chosen = Download::choose(&source).await;
            let Some(chosen) = chosen.context("the backup cannot be restored")? else {
                return Ok(());
            };
            let (backup, cluster) = (chosen.manifest.id.clone(), rand::random());
            (Progress::new(stage, backup, cluster), Some(chosen))
        }
        _ => return Ok(()),
    };
    progress.time_ms = Source::of(settings)?.and_then(|it| it.time_ms);
    progress.write(data, stage)?;
    let downloaded = async {
        let download = match chosen {
            Some(chosen) => chosen,
            None => Download::find(&source(settings, &progress.backup)?, &progress.backup).await?,
        };
        check_settings(settings, &download, record.is_some())?;
        data.level.raise(Level(download.manifest.level)).await?;
        if settings
            .restore
            .accept_loss
            .iter()
            .any(|it| *it != Loss::Erasures)
        {
            // Lower levels cannot list the permissions that a lost shard needs.
            data.level.raise(Feature::Ownership.since()).await?;
        }
        let mut settings = settings.clone();
        settings.cluster.shards = download.manifest.shard_count();
        let alone = || standalone(progress.cluster, settings.cluster.shards);
        let cluster = record.map_or_else(alone, ClusterConfig::bootstrap);
        let config = cluster::node_config(&settings, data, record, Vec::new())?;
        // Replicas must write equal rows, and a node of an older release would not pause.
        let pauses_retention = record.is_none_or(|it| it.level().has(Feature::Privacy));
        if !pauses_retention {
            tracing::warn!("retention is not paused, because a node runs an older version");
        }
        let holder = Holder {
            cluster: progress.cluster,
            generation: cluster.generation,
            ancestors: [&download.manifest.ancestors[..], &[download.cluster]].concat(),
        };
        let shards = download.run(
            config.clone(),
            cluster.clone(),
            pauses_retention,
            &progress.lost,
        );
        let (damaged, mut standing) = tokio::try_join!(
            shards,
            decide_role(settings.restore.mode, &download, holder, ownership)
        )?;

        if let Some(membership) = membership {
            progress.agree_on_loss(&damaged, data, membership).await?;
        }
        if !damaged.is_empty() {
            download.accept_loss(config.clone(), cluster).await?;
        }
        let has_files = download.manifest.media_bytes() > 0;
        if download.has_media() && ownership.may_restore_media(&standing, has_files).await? {
            let place = Place::of(&settings, record.is_some())?;
            download
                .media(Rows::restored(config), place, data.path())
                .await?;
        } else if download.has_media() {
            tracing::warn!(
                "this copy restores no media files, because `media.url` belongs to another cluster or denies its folder `owners`. A promotion restores them, and needs that folder"
            );
            standing.provenance.lacks_media = true;
            ownership.store(standing.provenance)?;
        }
        anyhow::Ok(download.cluster)
    };
    let downloaded = downloaded.await;
    let failed = || format!("backup {} cannot be restored", progress.backup);
    progress.origin = downloaded.with_context(failed)?;
    progress.write(data, Stage::Erasing)
}

/// Refuses settings with which the new cluster would not serve all that the backup holds.
fn check_settings(settings: &Settings, download: &Download, is_cluster: bool) -> Result<()> {
    let needed = upgrade_check::needed_settings(settings, Level(download.manifest.level));
    ensure!(
        needed.is_empty(),
        "an older version has made it, and {}",
        needed.join("; ")
    );
    let lacks_storage = is_cluster && settings.media.enabled && settings.media.url.is_none();
    ensure!(
        !lacks_storage || download.manifest.media_bytes() == 0,
        "it has media files, which a cluster stores only in `media.url`: set that, or `media.enabled: false` to go \
         on without them"
    );
    Ok(())
}

/// Decides whether the new cluster is a copy.
async fn decide_role(
    mode: RestoreMode,
    download: &Download,
    holder: Holder,
    ownership: &Ownership,
) -> Result<Standing> {
    let (manifest, source) = (&download.manifest, download.cluster);
    let source_has_leases = Level(manifest.level).has(Feature::Ownership);
    let role = ownership.decide(mode, &holder, source).await?;
    let provenance = Provenance {
        generation: holder.generation,
        role: role.into(),
        source,
        backup: Some(manifest.id.clone()),
        source_has_leases,
        ..Provenance::default()
    };
    ownership.store(provenance.clone())?;
    Ok(Standing {
        holder,
        provenance,
        is_finalized: true,
        has_backups: false,
    })
}

fn standalone(cluster: u64, shards: u16) -> Bootstrap {
    let generation = u32::try_from(mix64(cluster) >> 32).expect("32 bits");
    Bootstrap {
        cluster_id: u128::from(cluster).to_be_bytes().to_vec().into(),
        generation: generation.max(1),
        shards: shards.into(),
        ..Bootstrap::default()
    }
}

/// Applies the later removals and erasures, and records the role once the shards run, and before any client is served.
pub(super) async fn finish(
    settings: &Settings,
    data: &Data,
    ownership: &Ownership,
    caller: &Caller,
) -> Result<()> {
    let Some(mut progress) = Progress::read(data)?.filter(|it| it.stage == Stage::Erasing) else {
        return Ok(());
    };
    let source = source(settings, &progress.backup)?;
    let repository = source.open()?.for_restore(&source.accepted_loss);
    // After a restart, a share that is not mounted would look like a source without erasures.
    ensure!(
        repository.clusters().await?.contains(&progress.origin),
        "the restore must apply later erasures, but {} no longer holds backup {}: check that the \
         storage is mounted",
        source.location,
        progress.backup
    );
    let mut applied = role::Applied::default();
    // A node that has finished earlier may already serve requests that undo some of them.
    if retry::until_answered(|| backup_jobs::read(caller))
        .await
        .provenance
        .is_none_or(|it| it.backup.as_ref() != Some(&progress.backup))
    {
        let backup = Some(&*progress.backup);
        applied.removals =
            removal_list::repeat(settings, &repository, progress.origin, backup, None, caller)
                .await?;
    }
    applied.skipped_erasures = erasure_list::reapply(&repository, progress.origin, caller).await?;
    while !retry::until_answered(|| lost_shards::copy_permissions(&source.accepted_loss, caller))
        .await
    {
        tokio::time::sleep(retry::POLL).await;
    }
    role::after_backup(applied, settings, ownership, caller).await?;
    let mut gaps = vec![MISSING_MEDIA, UNREPEATED];
    gaps.retain(|it| data.path().join(it).exists());
    if gaps.is_empty() {
        tracing::info!(
            backup = progress.backup,
            "the restore is complete; `chatctl cluster retention --resume` lets retention delete again"
        );
    } else {
        tracing::warn!(
            backup = progress.backup,
            lists = ?gaps,
            "the restore lacks a part of the data: run `chatctl doctor`"
        );
    }
    progress.write(data, Stage::Done)
}
