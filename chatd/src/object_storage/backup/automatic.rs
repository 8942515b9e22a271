//! Starts a backup whenever none has begun for `backup.interval_s`.
//!
//! The leader of shard 0 derives the next start from the replicated jobs, so a new leader keeps the schedule.

use std::time::Duration;

use anyhow::Result;
use chatd_core::replication::placement::map::SYSTEM;
use chatd_core::schema::command::backup::{BackupJob, Backups};
use tokio::time::{Instant, sleep};

use super::expiry::Class;
use super::plan;
use crate::base::clock;
use crate::object_storage::backup_format::layout::without_secrets;
use crate::object_storage::backup_jobs::{self, is_refusal};
use crate::object_storage::destination::Destination;
use crate::object_storage::ownership::Ownership;
use crate::shards::caller::Caller;

const POLL: Duration = Duration::from_millis(500);
/// The longest wait for a planned start. It is below [`RETRY_MS`], because a failed request brings the start forward.
const PLANNED_POLL: Duration = Duration::from_secs(15);
/// How often another node looks whether it has become the leader.
const FOLLOWER_POLL: Duration = Duration::from_secs(2);
/// The shortest pause after a job. Its requester reads the result meanwhile, and a waiting request goes first.
const MIN_PAUSE_MS: u64 = 2_000;
/// The pause after a failure. It grows to the interval while the backups keep failing.
const RETRY_MS: u64 = 30_000;

pub(super) struct Automatic<'a> {
    pub(super) caller: &'a Caller,
    pub(super) destination: &'a Destination,
    pub(super) ownership: &'a Ownership,
}

/// When the next backup is due, in ms since 1970, or `None` while a job runs. `destination` is a digest, and
/// `since_ms` is when this node began its schedule.
fn due_ms(jobs: &Backups, destination: u64, interval_ms: u64, since_ms: u64) -> Option<u64> {
    let free_ms = match &jobs.job {
        Some(job) => job.ended_ms? + MIN_PAUSE_MS,
        None => 0,
    };
    let last = jobs.last_attempt.as_ref();
    let Some(last) = last.filter(|it| it.destination == destination) else {
        return Some(free_ms);
    };
    let ended_ms = last.ended_ms?;
    // A backup holds back merges, retention and purges, so they get as much time as it took, up to an interval.
    let rested_ms = ended_ms + ended_ms.saturating_sub(last.started_ms).min(interval_ms);
    let good = jobs.last_success.as_ref();
    let missed_ms = good.map_or(since_ms, |it| it.started_ms + interval_ms);
    let overdue_ms = ended_ms.saturating_sub(missed_ms);
    let next_ms = match last.error {
        Some(_) => ended_ms + overdue_ms.max(RETRY_MS).min(interval_ms),
        None => last.started_ms + interval_ms,
    };
    Some(next_ms.max(rested_ms).max(free_ms))
}

impl Automatic<'_> {
    /// Runs the schedule whenever this node leads shard 0.
    pub(super) async fn run(&self) {
        if self.destination.interval_s == 0 {
            return;
        }
        let interval_ms = self.destination.interval_s * 1_000;
        let since_ms = clock::now().unix_ms;
        loop {
            self.until_due(interval_ms, since_ms).await;
            match self.begin().await {
                Ok(true) => continue,
                Ok(false) => {}
                Err(error) if is_refusal(&error) => continue,
                Err(error) => tracing::warn!(
                    error = without_secrets(&format!("{error:#}")),
                    "the automatic backup cannot start"
                ),
            }
            sleep(Duration::from_millis(RETRY_MS.min(interval_ms))).await;
        }
    }

    /// Waits until a backup is due, and this cluster may write it.
    async fn until_due(&self, interval_ms: u64, since_ms: u64) {
        let (caller, ownership) = (self.caller, self.ownership);
        let mut planned: Option<(u64, Instant)> = None;
        loop {
            let left = planned.map_or_default(|it| it.1.saturating_duration_since(Instant::now()));
            sleep(left.clamp(POLL, PLANNED_POLL)).await;
            if self.destination.active_interval_s(caller) == 0 {
                continue;
            }
            if !caller.shards.leads(SYSTEM).await {
                sleep(FOLLOWER_POLL).await;
                continue;
            }
            let jobs = backup_jobs::peek(caller).await.ok();
            let due =
                jobs.and_then(|it| due_ms(&it, self.destination.digest(), interval_ms, since_ms));
            let Some(due) = due else { continue };
            planned.take_if(|(earlier, _)| *earlier != due);
            // The bound keeps a clock that was set back from stopping the backups.
            let (_, start) = planned.get_or_insert_with(|| {
                let wait_ms = due.saturating_sub(clock::now().unix_ms);
                let wait = Duration::from_millis(wait_ms.min(interval_ms.max(MIN_PAUSE_MS)));
                (due, Instant::now() + wait)
            });
            if *start > Instant::now() || ownership.refresh(caller).await.is_err() {
                continue;
            }
            let is_read_only = ownership.is_read_only(ownership.backups.as_ref(), caller);
            if !matches!(is_read_only.await, Ok(true)) {
                return;
            }
        }
    }

    /// Starts a backup, unless the cluster has started empty beside the backups of another. Its first backup would
    /// make `latest` ambiguous, so that needs a request.
    async fn begin(&self) -> Result<bool> {
        let (caller, ownership) = (self.caller, self.ownership);
        if (ownership.is_read_only(ownership.backups.as_ref(), caller)).await? {
            return Ok(false);
        }
        let jobs = backup_jobs::read(caller).await?;
        if jobs.last_success.is_none() && jobs.ancestors.is_empty() {
            let repository = self.destination.open_without_keys()?;
            let mut others = repository.clusters().await?;
            others.retain(|it| *it != jobs.cluster);
            if !repository.ids(&others).await?.is_empty() {
                return Ok(false);
            }
        }
        let backup = Class::Automatic.new_id();
        let job = BackupJob {
            label: chat_admin::BackupJob::automatic_label(&backup),
            backup,
            destination: self.destination.digest(),
            options: plan::options(self.destination, caller)?,
            keep_last: self.destination.keep_last,
            max_age_s: self.destination.max_age_s,
            ..BackupJob::default()
        };
        backup_jobs::begin(caller, job).await?;
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The second at which a backup is due, after a good one at second 700 and an attempt at 1,000. The interval is 300 s.
    fn due_s(ended_s: Option<u64>, error: Option<&str>, destination: u64) -> Option<u64> {
        let job = Some(BackupJob {
            destination: 7,
            started_ms: 1_000_000,
            ended_ms: ended_s.map(|it| it * 1_000),
            error: error.map(Into::into),
            ..BackupJob::default()
        });
        let jobs = Backups {
            last_attempt: job.clone(),
            last_success: Some(BackupJob {
                started_ms: 700_000,
                ..BackupJob::default()
            }),
            job,
            ..Backups::default()
        };
        due_ms(&jobs, destination, 300_000, 0).map(|it| it / 1_000)
    }

    #[test]
    fn a_backup_is_due_after_the_interval_and_sooner_after_a_failure_or_a_move() {
        assert_eq!(due_ms(&Backups::default(), 7, 300_000, 0), Some(0));
        assert_eq!(due_s(None, None, 7), None);
        assert_eq!(due_s(Some(1_005), None, 7), Some(1_300));
        assert_eq!(due_s(Some(1_005), Some("full"), 7), Some(1_035));
        assert_eq!(due_s(Some(1_005), None, 8), Some(1_007));
    }

    #[test]
    fn a_cluster_that_has_never_succeeded_retries_less_and_less_often() {
        let pause = |ended_ms| {
            let job = BackupJob {
                started_ms: ended_ms,
                ended_ms: Some(ended_ms),
                error: Some("denied".into()),
                ..BackupJob::default()
            };
            let jobs = Backups {
                last_attempt: Some(job),
                ..Backups::default()
            };
            due_ms(&jobs, 0, 300_000, 5_000_000).unwrap() - ended_ms
        };
        assert_eq!(
            [5_001_000, 5_090_000, 9_000_000].map(pause),
            [30_000, 90_000, 300_000]
        );
    }

    #[test]
    fn a_slow_backup_is_followed_by_a_pause_for_merges() {
        assert_eq!(due_s(Some(1_200), None, 7), Some(1_400));
        assert_eq!(due_s(Some(9_000), None, 7), Some(9_300));
        assert_eq!(due_s(Some(1_600), Some("stalled"), 7), Some(1_900));
    }
}
