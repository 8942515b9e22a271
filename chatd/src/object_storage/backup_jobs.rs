//! The calls by which any node reads and changes the backup jobs in shard 0.

use std::time::Duration;

use chat_proto::error::Refusal;
use chatd_core::base::level::Feature;
use chatd_core::replication::placement::map::{SYSTEM, ShardMap};
use chatd_core::rpc::service::{Call, Query, Reply};
use chatd_core::schema::command::backup::{
    BackupJob, BackupProgress, BackupStep, BackupUpdate, Backups, EndBackupJob, ShardProgress,
};

use crate::shards::caller::{Caller, unexpected};

/// How often a node looks for a job, and for the next step of one.
pub(super) const POLL: Duration = Duration::from_millis(200);

/// Waits until this node leads shard 0, or no longer does.
pub(super) async fn until_leads(caller: &Caller, leads: bool) {
    while caller.shards.leads(SYSTEM).await != leads {
        tokio::time::sleep(POLL).await;
    }
}

/// Whether an error comes from a shard, and not from the destination or the disk.
pub(crate) fn is_refusal(error: &anyhow::Error) -> bool {
    error.is::<Refusal>()
}

async fn call(caller: &Caller, call: Call) -> Result<Backups, Refusal> {
    match caller.call(SYSTEM, call).await? {
        Reply::Backups(jobs) => Ok(*jobs),
        _ => Err(unexpected()),
    }
}

/// A linearizable read of the jobs, with the progress of the running one.
pub(crate) async fn read(caller: &Caller) -> Result<Backups, Refusal> {
    let with_progress = true;
    call(caller, Call::Read(Query::Backups { with_progress })).await
}

/// The map of the running job, for the leader of shard 0. No doubling happens during a job, but the node may not have
/// stored and adopted the last one yet.
pub(super) fn map(caller: &Caller) -> ShardMap {
    let committed = caller.shards.committed_topology().borrow().map();
    let adopted = caller.shards.map();
    if committed.epoch > adopted.epoch {
        committed
    } else {
        ShardMap::clone(&adopted)
    }
}

/// A cheap read of the jobs, which may be stale and has no progress.
pub(super) async fn peek(caller: &Caller) -> Result<Backups, Refusal> {
    let with_progress = false;
    call(caller, Call::Peek(Query::Backups { with_progress })).await
}

/// Waits until no automatic backup runs, for `limit` at most.
pub(crate) async fn after_automatic(caller: &Caller, limit: Duration) {
    let is_automatic =
        |job: &BackupJob| job.label == chat_admin::BackupJob::automatic_label(&job.backup);
    let is_busy = |jobs: Backups| jobs.running().is_some_and(is_automatic);
    let ended = async {
        while read(caller).await.is_ok_and(is_busy) {
            tokio::time::sleep(POLL).await;
        }
    };
    tokio::time::timeout(limit, ended).await.ok();
}

/// Starts a job, and returns it as it was stored.
pub(crate) async fn begin(caller: &Caller, job: BackupJob) -> Result<BackupJob, Refusal> {
    let token = rand::random();
    let jobs = call(
        caller,
        Call::BeginBackupJob(Box::new(BackupJob { token, ..job })),
    )
    .await?;
    jobs.job.ok_or_else(unexpected)
}

/// Records progress. It is refused once the job has ended.
pub(super) async fn report(
    caller: &Caller,
    number: u64,
    shards: Vec<ShardProgress>,
) -> Result<(), Refusal> {
    let report = Call::BackupProgress(BackupProgress { number, shards });
    caller.call(SYSTEM, report).await.map(drop)
}

/// Ends a job, unless it has ended before.
pub(crate) async fn end(caller: &Caller, end: EndBackupJob) -> Result<Backups, Refusal> {
    call(caller, Call::EndBackupJob(end)).await
}

/// Records a restore, a change of the role or a verification.
pub(crate) async fn update(caller: &Caller, step: BackupStep) -> Result<(), Refusal> {
    caller.check_feature(Feature::Ownership)?;
    let update = Call::BackupUpdate(BackupUpdate { step: Some(step) });
    caller.call(SYSTEM, update).await.map(drop)
}
