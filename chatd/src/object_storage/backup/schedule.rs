//! Verifies the newest backup on a schedule, and replaces the damaged objects with one more backup.
//!
//! A large backup takes hours to read, so this is no job, and backups go on meanwhile. Each shard is read from the
//! backup that is the newest at that time, and shard 0 records how far the verification has come.

use std::time::Duration;

use anyhow::{Result, bail};
use chat_proto::error::Code;
use chatd_core::base::level::Feature;
use chatd_core::schema::command::backup::{BackupJob, BackupStep, Backups};
use tokio::time::{Instant, sleep};

use super::contents::Kind;
use super::expiry::Class;
use super::plan;
use super::upload::Pace;
use super::verify::{self, Verification};
use crate::base::clock;
use crate::object_storage::backup_format::encryption::BackupKeyError;
use crate::object_storage::backup_format::layout::without_secrets;
use crate::object_storage::backup_jobs;
use crate::object_storage::destination::Destination;
use crate::object_storage::ownership::Ownership;
use crate::shards::caller::Caller;
use crate::shards::erasures;
use crate::telemetry::metrics::Metrics;

const POLL: Duration = Duration::from_secs(1);
/// The time between a cluster's first backup and its verification, and the pause after the destination has failed.
const DELAY: Duration = Duration::from_secs(600);
/// The longest time until a damaged backup is verified and repaired again.
const AFTER_DAMAGE: Duration = Duration::from_secs(3_600);
/// How often the progress is recorded.
const CHECKPOINT: Duration = Duration::from_secs(60);

pub(super) struct Schedule<'a> {
    pub(super) caller: &'a Caller,
    pub(super) destination: &'a Destination,
    pub(super) ownership: &'a Ownership,
    pub(super) metrics: &'a Metrics,
}

impl Schedule<'_> {
    /// Runs the schedule whenever this node leads shard 0.
    pub(super) async fn run(&self) {
        let interval = Duration::from_secs(self.destination.verify_interval_s);
        let blocked = &self.metrics.backups.verification_blocked;
        while !interval.is_zero() {
            backup_jobs::until_leads(self.caller, true).await;
            let round = async {
                self.until_due(interval).await;
                let result = self.verify_and_repair().await;
                blocked.set(result.is_err().into());
                if let Err(error) = result {
                    tracing::warn!(
                        error = without_secrets(&format!("{error:#}")),
                        "the scheduled verification cannot finish"
                    );
                }
                sleep(DELAY.min(interval)).await;
            };
            tokio::select! {
                () = Box::pin(round) => {}
                () = backup_jobs::until_leads(self.caller, false) => drop(blocked.set(0)),
            }
        }
    }

    async fn until_due(&self, interval: Duration) {
        let mut first_backup = None;
        loop {
            sleep(POLL).await;
            let jobs = backup_jobs::peek(self.caller).await.unwrap_or_default();
            if jobs.last_success.is_none() || self.caller.check_feature(Feature::Ownership).is_err()
            {
                continue;
            }
            let is_due = match jobs.verified {
                Some(last) => {
                    let interval = last.error.map_or(interval, |_| interval.min(AFTER_DAMAGE));
                    Duration::from_millis(clock::now().unix_ms.abs_diff(last.ended_ms)) >= interval
                }
                None => {
                    first_backup.get_or_insert_with(Instant::now).elapsed() >= DELAY.min(interval)
                }
            };
            if is_due {
                return;
            }
        }
    }

    async fn verify_and_repair(&self) -> Result<()> {
        if !self
            .ownership
            .is_read_only(self.ownership.backups.as_ref(), self.caller)
            .await?
            && self.finds_damage().await?
        {
            self.repair().await?;
            self.finds_damage().await?;
        }
        Ok(())
    }

    async fn finds_damage(&self) -> Result<bool> {
        let Some((backup, error)) = self
            .read_newest(&backup_jobs::read(self.caller).await?)
            .await?
        else {
            return Ok(false);
        };
        let is_damaged = error.is_some();
        match &error {
            Some(error) => tracing::error!(
                backup,
                error,
                "the newest backup is damaged, and older ones may share its objects"
            ),
            None => tracing::info!(backup, "the newest backup is verified"),
        }
        verify::record(self.caller, backup, error).await?;
        Ok(is_damaged)
    }

    /// Returns the ID of the newest backup and its damage, or `None` if the destination has no backup.
    async fn read_newest(&self, jobs: &Backups) -> Result<Option<(String, Option<String>)>> {
        let repository = &self.destination.open()?;
        let cluster = jobs.cluster;
        repository
            .check_not_vanished(jobs, self.destination.digest())
            .await?;
        let erasures = erasures::list(self.caller, 0).await?;
        repository
            .complete_erasures(self.caller, jobs, &erasures)
            .await?;
        let newest = repository
            .ordered_ids(&[cluster])
            .await?
            .pop()
            .map(|it| it.1);
        let mut done = Verification::begin(repository, cluster, newest.as_deref(), None).await?;
        let mut shard = u16::try_from(jobs.verified.as_ref().map_or(0, |it| it.next_shard))?;
        let mut pace = Pace::new(self.destination.bytes_per_second);
        let mut recorded = Instant::now();
        'newest: while let Some((_, id)) = repository.ordered_ids(&[cluster]).await?.pop() {
            let manifest = match repository
                .read(cluster, id.clone())
                .await?
                .map(|it| it.manifest)
            {
                Some(Ok(manifest)) => manifest,
                Some(Err(error)) if error.is::<BackupKeyError>() => return Err(error),
                Some(Err(error)) => return Ok(Some((id, Some(format!("{error:#}"))))),
                None => bail!("backup {id} was deleted meanwhile"),
            };
            while shard <= manifest.shard_count() {
                let mut further = done.clone();
                further.select(
                    [Kind::Segments, Kind::Media]
                        .into_iter()
                        .filter_map(|it| manifest.list(it, shard))
                        .collect(),
                );
                while let Some(bytes) = further.next().await? {
                    pace.admit(bytes).await;
                }
                // The objects of a backup that has expired meanwhile are rightly missing.
                if further.faults > done.faults
                    && repository.read(cluster, id.clone()).await?.is_none()
                {
                    continue 'newest;
                }
                (done, shard) = (further, shard + 1);
                if recorded.elapsed() >= CHECKPOINT {
                    if done.faults == 0 {
                        backup_jobs::update(self.caller, BackupStep::VerifiedBelow(shard.into()))
                            .await?;
                    }
                    recorded = Instant::now();
                    continue 'newest;
                }
            }
            return Ok(Some((id, done.damage())));
        }
        Ok(None)
    }

    /// Takes a backup that expires no other. After recorded damage, it uploads what is marked or missing.
    async fn repair(&self) -> Result<()> {
        let number = loop {
            let backup = Class::Requested.new_id();
            let job = BackupJob {
                label: format!("repair-{backup}"),
                backup,
                destination: self.destination.digest(),
                options: plan::options(self.destination, self.caller)?,
                keep_last: u32::MAX,
                ..BackupJob::default()
            };
            match backup_jobs::begin(self.caller, job).await {
                Err(busy) if busy.code == Code::Conflict || busy.code.retryable() => {
                    sleep(POLL).await
                }
                begun => break begun?.number,
            }
        };
        while backup_jobs::read(self.caller)
            .await?
            .running()
            .is_some_and(|it| it.number == number)
        {
            sleep(POLL).await;
        }
        Ok(())
    }
}
