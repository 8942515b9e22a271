//! Runs this node's part of the backup jobs, on a thread of its own so that no client waits for it.
//!
//! Every node uploads the shards that it leads, and the leader of shard 0 does the rest. A refusal from
//! shard 0 is transient, or says that the job has ended, so the step is repeated. So is the read of a
//! segment that awaits its repair. Any other error ends the job with that error.

use std::{collections::BTreeMap, future::pending, sync::Arc, time::Duration};

use anyhow::{Context as _, Result, bail, ensure};
use chat_admin::KEY_NEEDED;
use chat_objects::Location;
use chatd_core::base::level::Feature;
use chatd_core::replication::placement::map::SYSTEM;
use chatd_core::replication::store::Unreadable;
use chatd_core::schema::command::backup::{
    BackupJob, Backups, EndBackupJob, JobKind, ShardProgress,
};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use logstore::reads::ReadError;
use tokio::time::{Instant, sleep};

use super::automatic::Automatic;
use super::cleanup::Cleanup;
use super::contents::{Kind, List};
use super::erasures::Stored;
use super::expiry::{Class, Policy};
use super::plan::Plan;
use super::schedule::Schedule;
use super::upload::media::MediaUpload;
use super::upload::{Pace, Upload};
use super::verify;
use crate::base::watchdog::Watchdog;
use crate::object_storage::backup_format::encryption::BackupKeyError;
use crate::object_storage::backup_format::layout::{self, without_secrets};
use crate::object_storage::backup_format::manifest::{Manifest, ShardEntry};
use crate::object_storage::backup_jobs::{self, POLL, is_refusal};
use crate::object_storage::destination::Destination;
use crate::object_storage::folder_marker;
use crate::object_storage::ownership::{Ownership, READ_ONLY};
use crate::object_storage::repository::{REQUESTS, Repository};
use crate::shards::caller::Caller;
use crate::shards::erasures;
use crate::telemetry::metrics::Metrics;
use crate::telemetry::metrics::memory::Charge;

/// How often a node without a destination looks for a job, which it then fails.
const IDLE_POLL: Duration = Duration::from_secs(5);
/// A backup fails after this time without progress, because it delays retention.
const STALL: Duration = Duration::from_secs(600);
/// How long a backup waits for the repair of a corrupt segment, and how often it reads that again.
const REPAIR_WAIT: Duration = Duration::from_secs(300);
const REPAIR_POLL: Duration = Duration::from_secs(1);
/// What the metrics count for a running job: the most that its pieces and the names of its lists take.
const JOB_MEMORY_BYTES: usize = 16 << 20;

struct Runner {
    caller: Caller,
    /// Whether other nodes exist, from which a segment can be repaired.
    has_peers: bool,
    destination: Destination,
    ownership: Arc<Ownership>,
    metrics: Arc<Metrics>,
}

/// Starts to take part in the cluster's jobs.
pub(crate) fn start(
    destination: Option<Destination>,
    caller: Caller,
    has_peers: bool,
    ownership: &Arc<Ownership>,
    metrics: &Arc<Metrics>,
    watchdog: &Arc<Watchdog>,
) -> Result<()> {
    let Some(destination) = destination else {
        tokio::spawn(watchdog.task("backups", refuse_jobs(caller)));
        return Ok(());
    };
    let runner = Runner {
        caller,
        has_peers,
        destination,
        ownership: Arc::clone(ownership),
        metrics: Arc::clone(metrics),
    };
    let task = watchdog.task("backups", async move {
        let schedule = Schedule {
            caller: &runner.caller,
            destination: &runner.destination,
            ownership: &runner.ownership,
            metrics: &runner.metrics,
        };
        let automatic = Automatic {
            caller: &runner.caller,
            destination: &runner.destination,
            ownership: &runner.ownership,
        };
        tokio::join!(runner.run(), schedule.run(), Box::pin(automatic.run()));
    });
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().thread_name("backup-io").build()?;
    let thread = std::thread::Builder::new().name("backup".into());
    let spawned = thread.spawn(move || runtime.block_on(task));
    spawned.context("the backup thread cannot be started")?;
    Ok(())
}

/// Fails a job that needs this node, which has no destination.
async fn refuse_jobs(caller: Caller) {
    loop {
        sleep(IDLE_POLL).await;
        let mut number = caller.shards.open_cuts().await.first().map(|it| it.number);
        if number.is_none() && caller.shards.leads(SYSTEM).await {
            let jobs = backup_jobs::peek(&caller).await.unwrap_or_default();
            number = jobs.running().map(|job| job.number);
        }
        if let Some(number) = number {
            let error = "a node that leads shards has no `backup.url`: set it on every node";
            let end = EndBackupJob {
                number,
                error: Some(error.to_owned()),
                ..EndBackupJob::default()
            };
            drop(backup_jobs::end(&caller, end).await);
        }
    }
}

/// The entries for a shard's segments and media files. Its leader wrote the list last, so reading that
/// shows that both nodes use the same destination.
async fn read_back(upload: &Upload<'_>, shard: ShardProgress) -> Result<(ShardEntry, ShardEntry)> {
    let name = String::from_utf8_lossy(&shard.list).into_owned();
    let list = List::new(
        &upload.plan.layout,
        Kind::Segments,
        shard.shard.try_into()?,
        name,
    );
    let segments = upload.repository.segments(&list).await?;
    let bytes = segments.segments().iter().map(|it| it.file_bytes).sum();
    let media = ShardEntry {
        list: shard.media_list,
        bytes: shard.total_bytes.saturating_sub(bytes),
    };
    Ok((
        ShardEntry {
            list: list.name,
            bytes,
        },
        media,
    ))
}

impl Runner {
    async fn run(&self) {
        loop {
            if let Some(jobs) = &self.look().await
                && let Some(job) = jobs.running()
                && self.ownership.refresh(&self.caller).await.is_ok()
            {
                tokio::select! {
                    result = Box::pin(self.work(jobs, job)) => self.end(job, result).await,
                    () = self.until_ended(job) => {}
                }
            }
            sleep(POLL).await;
        }
    }

    /// Reads the jobs, and shows them in the metrics.
    async fn look(&self) -> Option<Backups> {
        let jobs = backup_jobs::peek(&self.caller).await.ok()?;
        self.metrics.backups.show(&jobs);
        Some(jobs)
    }

    async fn until_ended(&self, job: &BackupJob) {
        let has_ended = |jobs: Backups| {
            let newest = jobs.job.unwrap_or_default();
            (newest.number, newest.ended_ms.is_some()) > (job.number, false)
        };
        while !self.look().await.is_some_and(has_ended) {
            sleep(POLL).await;
        }
    }

    /// Ends a job with its result. If that fails, the job still runs, and its step is done again.
    async fn end(&self, job: &BackupJob, result: Result<Option<u64>>) {
        let backup = &job.backup;
        let kind = job.kind();
        let error = result.as_ref().err().map(|error| {
            let code = error.is::<BackupKeyError>().then_some(KEY_NEEDED);
            without_secrets(&format!("{}{error:#}", code.unwrap_or_default()))
        });
        match &error {
            Some(error) => tracing::error!(backup, ?kind, error, "a backup job has failed"),
            None => tracing::info!(backup, ?kind, "a backup job is complete"),
        }
        let end = EndBackupJob {
            number: job.number,
            error,
            oldest_backup_ms: result.ok().flatten(),
            ..EndBackupJob::default()
        };
        if let Ok(jobs) = backup_jobs::end(&self.caller, end).await {
            self.metrics.backups.show(&jobs);
        }
    }

    /// Opens the destination for writing.
    async fn open(&self) -> Result<Repository> {
        let mut repository = self.destination.open()?;
        let access = self
            .ownership
            .access(self.ownership.backups.as_ref(), &self.caller)
            .await?;
        ensure!(!access.is_read_only, READ_ONLY);
        repository.shared_with = access.shared_with;
        Ok(repository)
    }

    /// Returns when this node has completed the job or failed. The value is
    /// [`EndBackupJob::oldest_backup_ms`].
    async fn work(&self, jobs: &Backups, job: &BackupJob) -> Result<Option<u64>> {
        let _charge = Charge::new(self.metrics.memory.part("backups"), JOB_MEMORY_BYTES);
        let repository = &self.open().await?;
        match job.kind() {
            JobKind::Create => self.create(repository, jobs, job).await,
            JobKind::Verify => self.coordinate(|| self.verify(repository, job)).await,
            JobKind::Delete => self.coordinate(|| self.delete(repository, job)).await,
        }
    }

    async fn create(
        &self,
        repository: &Repository,
        jobs: &Backups,
        job: &BackupJob,
    ) -> Result<Option<u64>> {
        repository.check().await?;
        self.check_not_vanished(repository, jobs, job).await?;
        // A cluster without a backup of its own has none that could have vanished.
        if let (None, Location::Folder(folder)) = (&jobs.last_success, repository.location()) {
            folder_marker::check(folder)?;
        }
        let media = match (job.options.map(|it| it.has_media), &self.destination.media) {
            (None, _) => None,
            (Some(false), _) if !self.destination.requires_media => None,
            (Some(true), Some(place)) => Some(place.open_mounted()?),
            _ => bail!("the nodes differ in `backup.media`: give all of them the same settings"),
        };
        // A bucket that does not exist would look like the loss of every file.
        if let Some(storage) = &media {
            storage.check().await.context("media.url")?;
        }
        let upload = &Upload {
            caller: &self.caller,
            repository,
            number: job.number,
            plan: Plan::of(repository, jobs, job).await?,
            media,
            pace: Pace::new(self.destination.bytes_per_second).into(),
            uploaded: &self.metrics.backups.uploaded_bytes,
        };
        tokio::select! {
            error = self.upload(upload) => Err(error),
            result = self.coordinate(|| self.complete(upload, job)) => result,
        }
    }

    /// Fails if the backups have vanished. Nodes may name one destination differently, so only their absence shows that
    /// this node has another one than the node that has begun the job.
    async fn check_not_vanished(
        &self,
        repository: &Repository,
        jobs: &Backups,
        job: &BackupJob,
    ) -> Result<()> {
        if [0, self.destination.digest()].contains(&job.destination) {
            return repository.check_not_vanished(jobs, job.destination).await;
        }
        ensure!(
            repository.vanished(jobs, job.destination).await?.is_none(),
            "the nodes differ in `backup.url`, and {} holds none of the backups: give all of them the same storage",
            repository.location()
        );
        Ok(())
    }

    /// Returns only if an upload fails.
    async fn upload(&self, upload: &Upload<'_>) -> anyhow::Error {
        // The time of a failed read, and the bytes that were uploaded before it.
        let mut unreadable: Option<(Instant, u64)> = None;
        loop {
            match upload.led_shards().await {
                // The failed read has started a repair.
                Err(error)
                    if self.has_peers && (error.is::<ReadError>() || error.is::<Unreadable>()) =>
                {
                    // After progress this is another segment, which gets a wait of its own.
                    let uploaded = upload.uploaded.get();
                    unreadable.take_if(|(_, before)| *before != uploaded);
                    let (since, _) = unreadable.get_or_insert((Instant::now(), uploaded));
                    if since.elapsed() >= REPAIR_WAIT {
                        return error.context("a segment was not repaired in time");
                    }
                    sleep(REPAIR_POLL).await;
                }
                Err(error) if !is_refusal(&error) => return error,
                _ => sleep(POLL).await,
            }
        }
    }

    /// Does the leader's part whenever this node leads shard 0.
    async fn coordinate<F>(&self, lead: impl Fn() -> F) -> Result<Option<u64>>
    where
        F: Future<Output = Result<Option<u64>>>,
    {
        loop {
            backup_jobs::until_leads(&self.caller, true).await;
            tokio::select! {
                result = Box::pin(lead()) => match result {
                    Err(error) if is_refusal(&error) => sleep(POLL).await,
                    result => return result,
                },
                () = backup_jobs::until_leads(&self.caller, false) => {}
            }
        }
    }

    async fn verify(&self, repository: &Repository, job: &BackupJob) -> Result<Option<u64>> {
        let jobs = &backup_jobs::read(&self.caller).await?;
        if (jobs.last_success.as_ref()).is_some_and(|it| it.backup == job.backup) {
            self.check_not_vanished(repository, jobs, job).await?;
        }
        self.complete_erasures(repository, jobs).await?;
        let pace = Pace::new(self.destination.bytes_per_second);
        verify::run(&self.caller, repository, job, pace).await?;
        Ok(None)
    }

    async fn delete(&self, repository: &Repository, job: &BackupJob) -> Result<Option<u64>> {
        let jobs = &backup_jobs::read(&self.caller).await?;
        let mut cleanup = Cleanup::new(&self.caller, repository, job, jobs);
        cleanup.delete().await?;
        cleanup.oldest_ms().await
    }

    /// Writes the manifest, and then expires older backups.
    async fn complete(&self, upload: &Upload<'_>, job: &BackupJob) -> Result<Option<u64>> {
        let jobs = &backup_jobs::read(&self.caller).await?;
        self.write_manifest(upload, jobs, job).await?;
        // The backup is complete, and a later job cleans up again.
        let warn = |error: anyhow::Error| {
            let error = without_secrets(&format!("{error:#}"));
            tracing::warn!(error, "old backups cannot be removed");
        };
        let policy = Policy {
            keep_last: job.keep_last,
            keep_hourly: self.destination.keep_hourly,
            keep_daily: self.destination.keep_daily,
            max_age_s: job.max_age_s,
            has_schedule: self.destination.interval_s > 0,
        };
        let policy = policy.for_class(Class::of(&job.backup, &job.label));
        let mut cleanup = Cleanup::new(&self.caller, upload.repository, job, jobs);
        let has_media = self.destination.included_media(&self.caller).is_some();
        let is_full_check = upload.plan.base.is_none();
        cleanup
            .expire(policy, is_full_check, has_media)
            .await
            .unwrap_or_else(warn);
        // The data of an expired backup counts as present until its objects are gone.
        if !is_full_check || cleanup.sweep(jobs.cluster).await.map_err(warn).is_err() {
            return Ok(None);
        }
        for ancestor in cleanup.replaced() {
            cleanup.sweep(*ancestor).await.unwrap_or_else(warn);
        }
        Ok(cleanup.oldest_ms().await.map_err(warn).unwrap_or_default())
    }

    /// Makes sure that a restore would find every erasure of this cluster.
    async fn complete_erasures(&self, repository: &Repository, jobs: &Backups) -> Result<Stored> {
        let all = erasures::list(&self.caller, 0).await?;
        let stored = repository
            .complete_erasures(&self.caller, jobs, &all)
            .await?;
        repository.check_erasures(&stored)?;
        Ok(stored)
    }

    async fn upload_media_of_format_1(&self, upload: &Upload<'_>) -> Result<Option<ShardEntry>> {
        let included = self.destination.included_media(&self.caller);
        let (Some(place), true) = (included, upload.plan.layout.is_format_1) else {
            return Ok(None);
        };
        // An older version would neither restore the files nor keep their pieces.
        if self.caller.check_feature(Feature::Privacy).is_err() {
            bail!("`backup.media` needs feature level 4: run `chatctl cluster finalize`");
        }
        let storage = place.open_mounted()?;
        let media = MediaUpload::begin(upload, &storage, 0).await?;
        media.run_for_format_1().await.map(Some)
    }

    async fn write_manifest(
        &self,
        upload: &Upload<'_>,
        jobs: &Backups,
        job: &BackupJob,
    ) -> Result<()> {
        let repository = upload.repository;
        let Plan { layout, base, .. } = &upload.plan;
        let media = self.upload_media_of_format_1(upload).await?;
        let uploaded = self.until_uploaded(job).await?;
        let missing_files = uploaded.iter().map(|it| it.missing_files).sum();
        let uploaded = stream::iter(uploaded);
        let entries = uploaded.map(|it| read_back(upload, it)).buffered(REQUESTS);
        let (shards, of_media): (Vec<_>, Vec<_>) = entries.try_collect().await.context(
            "the uploaded objects cannot be read back: `backup.url` must name the same bucket or \
             shared folder on every node",
        )?;
        let shard_media: BTreeMap<_, _> = (0..)
            .zip(of_media)
            .filter(|it| !it.1.list.is_empty())
            .collect();
        let erasures = async {
            if base.is_none() {
                let stored = self.complete_erasures(repository, jobs).await?;
                if !layout.is_format_1 {
                    repository
                        .combine_erasures(jobs, stored, layout.key.as_deref())
                        .await?;
                }
            }
            anyhow::Ok(())
        };
        // A key can come back, so the data is stored first. The job then fails, and nothing expires.
        let erasures = match erasures.await {
            Err(error) if !error.is::<BackupKeyError>() => return Err(error),
            checked => checked,
        };
        // No shard has a higher level than this node, which has received its progress.
        let level = self.caller.shards.peers().level().0;
        let map = backup_jobs::map(&self.caller);
        ensure!(
            shards.len() == map.len_with_system(),
            "the shards have doubled during the backup: create it again"
        );
        let manifest = Manifest {
            id: job.backup.clone(),
            label: job.label.clone(),
            created_ms: job.started_ms,
            version: env!("CARGO_PKG_VERSION").into(),
            level,
            ancestors: jobs.ancestors.clone(),
            is_of_copy: self
                .ownership
                .standing(&self.caller)
                .await?
                .provenance
                .role()
                .acts_as_copy(),
            shards,
            doublings: map.doublings(),
            media,
            shard_media,
            checked_ms: base.as_ref().map_or(job.started_ms, |it| it.checked_ms),
            missing_files,
            layout: layout.clone(),
        };
        let cluster = jobs.cluster;
        let id = &job.backup;
        // An earlier leader may have written the manifest.
        let is_intact =
            |old: bytes::Bytes| Manifest::decode(&old, cluster, id, &repository.keys).is_ok();
        let path = layout::manifest_path(cluster, id);
        repository
            .put_or_keep(&path, manifest.encode().into(), is_intact)
            .await?;
        erasures.context("its data is stored, but a restore needs another key")
    }

    /// Waits until every shard is complete.
    async fn until_uploaded(&self, job: &BackupJob) -> Result<Vec<ShardProgress>> {
        let mut last = Vec::new();
        let mut advanced = Instant::now();
        loop {
            let jobs = backup_jobs::read(&self.caller).await?;
            if jobs.running().map(|it| it.number) != Some(job.number) {
                return pending().await;
            }
            let complete = jobs.shards.iter().filter(|it| !it.list.is_empty());
            let entries: Vec<_> = complete.cloned().collect();
            let count = backup_jobs::map(&self.caller).len_with_system();
            if entries.len() == count {
                return Ok(entries);
            }
            if jobs.shards != last {
                (last, advanced) = (jobs.shards, Instant::now());
            } else if advanced.elapsed() >= STALL {
                bail!(
                    "{} shards have made no progress for {} s: `chatctl cluster status` shows \
                     whether each has a leader",
                    count - entries.len(),
                    STALL.as_secs()
                );
            }
            sleep(POLL).await;
        }
    }
}
