//! Ends the files that nothing names, in the shards that this node leads, and then has their bytes removed.

use std::{sync::Arc, time::Duration};

use chat_proto::{error::Refusal, ids::ShardId};
use chatd_core::base::level::Feature;
use chatd_core::features::erasure::procedure::drain;
use chatd_core::replication::placement::map::SYSTEM;
use chatd_core::rpc::service::{Call, Query, Reply};
use chatd_core::schema::command::file_references::SweepFiles;
use chatd_core::schema::settings::RETENTION_PAUSED;

use super::erasure::Eraser;
use crate::object_storage::media::Media;
use crate::shards::caller::{Caller, unexpected};

/// The longest pause between two sweeps.
const INTERVAL: Duration = Duration::from_secs(30);

/// Sweeps until the node stops. Whatever fails is repeated by the next sweep.
pub(crate) async fn sweep(media: Arc<Media>, caller: Caller) {
    loop {
        tokio::time::sleep(INTERVAL.min(media.upload_timeout())).await;
        if !media.is_on() || caller.check_feature(Feature::Media).is_err() {
            continue;
        }
        let is_led = |shard: &ShardId| caller.shards.peers().leader_elsewhere(*shard).is_none();
        let led: Vec<_> = caller.shards.walk_order().filter(is_led).collect();
        if media.expires_with_messages
            && caller.check_feature(Feature::FileReferences).is_ok()
            && let Err(refusal) = withdraw_unused(&caller.pinned(), &led).await
        {
            tracing::debug!(%refusal, "the files of deleted or expired messages cannot be withdrawn now");
        }
        for shard in led {
            if let Err(refusal) = media.remove_due(shard).await {
                tracing::debug!(%shard, %refusal, "deleted files and unfinished uploads cannot be removed now");
            }
        }
    }
}

/// A file without references may have one on its way, so it is withdrawn only after all outboxes have been drained.
async fn withdraw_unused(caller: &Caller, led: &[ShardId]) -> Result<(), Refusal> {
    let expired_ms = expired_ms(caller).await?;
    let mut positions = Vec::new();
    for &shard in led {
        let peek = Call::Peek(Query::NeedsSweep { expired_ms });
        if caller.call(shard, peek).await? == Reply::Count(1) {
            positions.push((shard, sweep_shard(caller, shard, expired_ms, 0).await?));
        }
    }
    if positions.is_empty() {
        return Ok(());
    }
    drain(&Eraser::without_media(caller)).await?;
    for (shard, position) in positions {
        sweep_shard(caller, shard, expired_ms, position).await?;
    }
    Ok(())
}

/// Repeats the command until it changes nothing, and returns its last log index.
async fn sweep_shard(
    caller: &Caller,
    shard: ShardId,
    expired_ms: u64,
    drained_at: u64,
) -> Result<u64, Refusal> {
    let sweep = SweepFiles {
        expired_ms,
        drained_at,
    };
    loop {
        match caller.call(shard, Call::SweepFiles(sweep)).await? {
            Reply::Swept(swept) if swept.has_changed => {}
            Reply::Swept(swept) => return Ok(swept.position),
            _ => return Err(unexpected()),
        }
    }
}

/// The time up to which messages have expired in every shard, or 0 while retention is off or paused.
async fn expired_ms(caller: &Caller) -> Result<u64, Refusal> {
    let Reply::Settings(settings) = caller.call(SYSTEM, Call::Read(Query::Settings)).await? else {
        return Err(unexpected());
    };
    let limits = settings.retention_age_ms | settings.retention_bytes;
    if limits == 0 || limits & RETENTION_PAUSED != 0 {
        return Ok(0);
    }
    let mut before_ms = u64::MAX;
    for shard in caller.map().shards() {
        let Reply::Count(ms) = caller.call(shard, Call::Peek(Query::ExpiredBefore)).await? else {
            return Err(unexpected());
        };
        before_ms = before_ms.min(ms);
    }
    Ok(before_ms.saturating_sub(1))
}
