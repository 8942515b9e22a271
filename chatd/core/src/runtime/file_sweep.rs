//! Orders the steps that end the files which nothing names. Any node can repeat them from the start after an error.

use chat_proto::{
    error::{Code, Refusal},
    ids::ShardId,
};

use crate::features::erasure::procedure::{Cluster, drain};
use crate::replication::placement::map::SYSTEM;
use crate::rpc::service::{Call, Query, Reply};
use crate::schema::command::file_references::SweepFiles;
use crate::schema::settings::RETENTION_PAUSED;

/// The rows of one page of the scan, and the most pages of a shard in one sweep.
const SCANNED_ROWS: u32 = 2_048;
const SCANNED_PAGES: usize = 256;

/// A cluster that answers any call to a shard.
pub trait Service: Cluster {
    /// Makes one call.
    fn call_shard(
        &self,
        shard: ShardId,
        call: Call,
    ) -> impl Future<Output = Result<Reply, Refusal>>;
}

/// Removes the references of expired, erased and deleted messages in some shards. If it `withdraws`, it then begins the
/// removal of the files without references. One may be on its way, so all scans must have ended, and all outboxes are
/// drained first.
pub async fn sweep(
    cluster: &impl Service,
    shards: &[ShardId],
    withdraws: bool,
) -> Result<(), Refusal> {
    let expired_ms = expired_ms(cluster).await?;
    // Retention is paused after a loss of data, when devices may send lost messages again with their files.
    let (withdraws, expired_ms) = (withdraws && expired_ms.is_some(), expired_ms.unwrap_or(0));
    let mut positions = Vec::new();
    for &shard in shards {
        let peek = Call::Peek(Query::NeedsSweep { expired_ms });
        if cluster.call_shard(shard, peek).await? == Reply::Count(1) {
            positions.push((shard, sweep_shard(cluster, shard, expired_ms, 0).await?));
        }
    }
    for &shard in shards {
        scan(cluster, shard).await?;
    }
    if positions.is_empty() || !withdraws {
        return Ok(());
    }
    for shard in cluster.shards() {
        let peek = Call::Peek(Query::FileScan { rows: 1 });
        if cluster.call_shard(shard, peek).await? != Reply::Done {
            return Ok(());
        }
    }
    // A use that the scan has found goes to its home, and from there to the shard of the file.
    drain(cluster).await?;
    drain(cluster).await?;
    for (shard, position) in positions {
        sweep_shard(cluster, shard, expired_ms, position).await?;
    }
    Ok(())
}

/// Goes on with a shard's scan for the uses of files from before feature level 7.
async fn scan(cluster: &impl Service, shard: ShardId) -> Result<(), Refusal> {
    for _ in 0..SCANNED_PAGES {
        let peek = Call::Peek(Query::FileScan { rows: SCANNED_ROWS });
        let Reply::Scanned(page) = cluster.call_shard(shard, peek).await? else {
            break;
        };
        let record = SweepFiles {
            scanned: Some(page),
            ..SweepFiles::default()
        };
        cluster.call_shard(shard, Call::SweepFiles(record)).await?;
    }
    Ok(())
}

/// Repeats the command until it changes nothing, and returns its last log index.
async fn sweep_shard(
    cluster: &impl Service,
    shard: ShardId,
    expired_ms: u64,
    drained_at: u64,
) -> Result<u64, Refusal> {
    loop {
        let sweep = SweepFiles {
            expired_ms,
            drained_at,
            scanned: None,
        };
        match cluster.call_shard(shard, Call::SweepFiles(sweep)).await? {
            Reply::Swept(swept) if swept.has_changed => {}
            Reply::Swept(swept) => return Ok(swept.position),
            _ => return Err(unexpected(shard)),
        }
    }
}

/// The time up to which messages have expired in every shard, which is 0 without retention, or `None` while it is paused.
async fn expired_ms(cluster: &impl Service) -> Result<Option<u64>, Refusal> {
    let Reply::Settings(settings) = cluster
        .call_shard(SYSTEM, Call::Read(Query::Settings))
        .await?
    else {
        return Err(unexpected(SYSTEM));
    };
    let limits = settings.retention_age_ms | settings.retention_bytes;
    if limits == 0 || limits & RETENTION_PAUSED != 0 {
        return Ok((limits == 0).then_some(0));
    }
    let mut before_ms = u64::MAX;
    for shard in cluster.shards() {
        let Reply::Count(ms) = cluster
            .call_shard(shard, Call::Peek(Query::ExpiredBefore))
            .await?
        else {
            return Err(unexpected(shard));
        };
        before_ms = before_ms.min(ms);
    }
    Ok(Some(before_ms.saturating_sub(1)))
}

fn unexpected(shard: ShardId) -> Refusal {
    let other = format!("shard {shard} has answered the sweep of files with another kind of reply");
    Refusal::new(Code::Unavailable, other)
}
