//! Runs this node's part of the backup jobs, on a thread of its own so that no client waits for it.
//!
//! Every node uploads the shards that it leads, and the leader of shard 0 does the rest. A refusal from
//! shard 0 is transient, or says that the job has ended, so the step is repeated. So is the read of a
//! segment that awaits its repair. Any other error ends the job with that error.

use std::{future::pending, sync::Arc, time::Duration};

use anyhow::{Context as _, Result, bail};
use chatd_core::{
    command::backup::{BackupJob, Backups, EndBackupJob, JobKind},
    level::Feature,
    placement::map::SYSTEM,
};
use logstore::reads::ReadError;
use tokio::time::{Instant, sleep};

use super::{
    cleanup::Cleanup,
    destination::Destination,
    jobs::{self, is_refusal},
    manifest::{Manifest, ShardEntry},
    media::MediaUpload,
    repository::{self, Repository},
    upload::{Pace, Upload},
    verify,
};
use crate::{caller::Caller, erasure, metrics::Metrics, watchdog::Watchdog};

/// How often a node looks for a job, and for the next step of one.
const POLL: Duration = Duration::from_millis(200);
/// The same for a node without a destination, which only reports that.
const IDLE_POLL: Duration = Duration::from_secs(5);
/// A backup fails after this time without progress, because it delays retention.
const STALL: Duration = Duration::from_secs(600);
/// How long a backup waits for the repair of a corrupt segment, and how often it reads that again.
const REPAIR_WAIT: Duration = Duration::from_secs(300);
const REPAIR_POLL: Duration = Duration::from_secs(1);

struct Runner {
    caller: Caller,
    /// Whether other nodes exist, from which a segment can be repaired.
    has_peers: bool,
    destination: Destination,
    metrics: Arc<Metrics>,
}

/// Starts to take part in the cluster's jobs.
pub(crate) fn start(
    destination: Option<Destination>,
    caller: Caller,
    has_peers: bool,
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
        metrics: Arc::clone(metrics),
    };
    let task = watchdog.task("backups", runner.run());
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
            let jobs = jobs::peek(&caller).await.unwrap_or_default();
            number = jobs.running().map(|job| job.number);
        }
        if let Some(number) = number {
            let error = "a node that leads shards has no `backup.url`: set it on every node";
            let end = EndBackupJob {
                number,
                error: Some(error.to_owned()),
                ..EndBackupJob::default()
            };
            drop(jobs::end(&caller, end).await);
        }
    }
}

impl Runner {
    async fn run(self) {
        loop {
            if let Some(jobs) = &self.look().await
                && let Some(job) = jobs.running()
            {
                tokio::select! {
                    result = self.work(jobs, job) => self.end(job, result).await,
                    () = self.until_ended(job) => {}
                }
            }
            sleep(POLL).await;
        }
    }

    /// Reads the jobs, and shows them in the metrics.
    async fn look(&self) -> Option<Backups> {
        let jobs = jobs::peek(&self.caller).await.ok()?;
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

    /// If this fails, the job still runs, and its step is done again.
    async fn end(&self, job: &BackupJob, result: Result<Option<u64>>) {
        let (backup, kind) = (&job.backup, job.kind());
        let error = result.as_ref().err().map(|error| format!("{error:#}"));
        match &error {
            Some(error) => tracing::error!(backup, ?kind, error, "a backup job has failed"),
            None => tracing::info!(backup, ?kind, "a backup job is complete"),
        }
        let end = EndBackupJob {
            number: job.number,
            error,
            oldest_backup_ms: result.ok().flatten(),
            only_destination: None,
        };
        if let Ok(jobs) = jobs::end(&self.caller, end).await {
            self.metrics.backups.show(&jobs);
        }
    }

    /// Returns when this node has completed the job or failed. The value is
    /// [`EndBackupJob::oldest_backup_ms`].
    async fn work(&self, jobs: &Backups, job: &BackupJob) -> Result<Option<u64>> {
        let repository = self.destination.open()?;
        if job.kind() == JobKind::Create {
            repository.check().await?;
            repository.check_not_vanished(jobs, job.destination).await?;
        }
        tokio::select! {
            error = self.upload(&repository, job) => Err(error),
            result = self.coordinate(&repository, job) => result,
        }
    }

    /// Returns only if an upload fails.
    async fn upload(&self, repository: &Repository, job: &BackupJob) -> anyhow::Error {
        if job.kind() != JobKind::Create {
            return pending().await;
        }
        let mut upload = Upload {
            caller: &self.caller,
            repository,
            number: job.number,
            pace: Pace::new(self.destination.bytes_per_second),
            uploaded: &self.metrics.backups.uploaded_bytes,
        };
        // The time of a failed read, and the bytes that were uploaded before it.
        let mut unreadable: Option<(Instant, u64)> = None;
        loop {
            match upload.led_shards().await {
                // The failed read has started a repair.
                Err(error) if self.has_peers && error.is::<ReadError>() => {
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
    async fn coordinate(&self, repository: &Repository, job: &BackupJob) -> Result<Option<u64>> {
        loop {
            self.until_leads(true).await;
            tokio::select! {
                result = self.lead(repository, job) => match result {
                    Err(error) if is_refusal(&error) => sleep(POLL).await,
                    result => return result,
                },
                () = self.until_leads(false) => {}
            }
        }
    }

    async fn until_leads(&self, leads: bool) {
        while self.caller.shards.leads(SYSTEM).await != leads {
            sleep(POLL).await;
        }
    }

    async fn lead(&self, repository: &Repository, job: &BackupJob) -> Result<Option<u64>> {
        let (caller, jobs) = (&self.caller, &jobs::read(&self.caller).await?);
        let cleanup = Cleanup {
            caller,
            repository,
            job,
            jobs,
        };
        match job.kind() {
            JobKind::Verify => {
                if (jobs.last_success.as_ref()).is_some_and(|it| it.backup == job.backup) {
                    repository.check_not_vanished(jobs, job.destination).await?;
                }
                self.complete_erasures(repository, jobs).await?;
                let pace = Pace::new(self.destination.bytes_per_second);
                verify::run(caller, repository, job, pace).await?;
                Ok(None)
            }
            JobKind::Delete => {
                cleanup.delete().await?;
                cleanup.oldest_ms().await
            }
            JobKind::Create => {
                self.write_manifest(repository, jobs, job).await?;
                // The backup is complete, and the next job cleans up again.
                let oldest_ms = async { cleanup.expire().await.and(cleanup.oldest_ms().await) };
                Ok(oldest_ms.await.unwrap_or_else(|error| {
                    let error = format!("{error:#}");
                    tracing::warn!(error, "old backups cannot be removed");
                    None
                }))
            }
        }
    }

    /// Makes sure that a restore would find every erasure of this cluster.
    async fn complete_erasures(&self, repository: &Repository, jobs: &Backups) -> Result<()> {
        let all = erasure::list(&self.caller, 0).await?;
        repository.check_erasures(&repository.complete_erasures(jobs, &all).await?)
    }

    async fn upload_media(
        &self,
        repository: &Repository,
        cluster: u64,
        job: &BackupJob,
    ) -> Result<Option<ShardEntry>> {
        let Some(place) = &self.destination.media else {
            return Ok(None);
        };
        // An older version would neither restore the files nor keep their pieces.
        if self.caller.check_feature(Feature::Privacy).is_err() {
            bail!("`backup.media` needs feature level 4: run `chatctl cluster finalize`");
        }
        let upload = MediaUpload {
            caller: &self.caller,
            repository,
            storage: place.open()?,
            cluster,
            pace: Pace::new(self.destination.bytes_per_second).into(),
        };
        upload.run(job.number).await.map(Some)
    }

    async fn write_manifest(
        &self,
        repository: &Repository,
        jobs: &Backups,
        job: &BackupJob,
    ) -> Result<()> {
        let media = self.upload_media(repository, jobs.cluster, job).await?;
        let (cluster, shards) = (jobs.cluster, self.until_uploaded(job).await?);
        self.complete_erasures(repository, jobs).await?;
        // No shard has a higher level than this node, which has received its progress.
        let level = self.caller.shards.peers().level().0;
        let manifest = Manifest {
            id: job.backup.clone(),
            label: job.label.clone(),
            created_ms: job.started_ms,
            version: env!("CARGO_PKG_VERSION").into(),
            level,
            ancestors: jobs.ancestors.clone(),
            shards,
            media,
        };
        let checked = repository.check_complete(cluster, &manifest).await;
        checked.context(
            "the uploaded objects cannot be read back: `backup.url` must name the same bucket or \
             shared folder on every node",
        )?;
        let path = repository::manifest_path(cluster, &job.backup);
        repository.put(&path, manifest.encode().into()).await
    }

    /// Waits until every shard is complete.
    async fn until_uploaded(&self, job: &BackupJob) -> Result<Vec<ShardEntry>> {
        let count = self.caller.shards.map().len_with_system();
        let (mut last, mut advanced) = (Vec::new(), Instant::now());
        loop {
            let jobs = jobs::read(&self.caller).await?;
            if jobs.running().map(|it| it.number) != Some(job.number) {
                return pending().await;
            }
            let complete = jobs.shards.iter().filter(|it| !it.list.is_empty());
            let entries = complete.map(|it| ShardEntry {
                list: String::from_utf8_lossy(&it.list).into_owned(),
                bytes: it.total_bytes,
            });
            let entries: Vec<_> = entries.collect();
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
