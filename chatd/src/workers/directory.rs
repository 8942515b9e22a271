//! Backfills the directory of each shard that this node leads with the users and groups from before feature level 4.

use std::{collections::BTreeSet, time::Duration};

use chat_proto::{error::Refusal, ids::ShardId};
use chatd_core::base::level::Feature;
use chatd_core::rpc::service::{Call, Query, Reply};
use tokio::time::sleep;

use crate::shards::caller::Caller;

/// How often the level and the leaders are looked up.
const REFRESH: Duration = Duration::from_millis(500);
/// The pause between two steps, which leaves the shard threads time for clients.
const STEP_PAUSE: Duration = Duration::from_millis(5);

/// Backfills the shards that are led here, one step at a time. A shard that is complete is not visited again.
pub(crate) async fn backfill(caller: Caller) {
    let mut done = BTreeSet::new();
    loop {
        sleep(REFRESH).await;
        let caller = caller.pinned();
        for shard in caller.map().shards() {
            if done.contains(&shard) {
                continue;
            }
            let is_led_here = caller.shards.peers().leader_elsewhere(shard).is_none();
            if is_led_here && complete(&caller, shard).await.is_ok() {
                done.insert(shard);
            }
        }
    }
}

async fn complete(caller: &Caller, shard: ShardId) -> Result<(), Refusal> {
    caller.check_feature(Feature::Directory)?;
    while let Reply::Unlisted(Some(page)) = caller.call(shard, Call::Read(Query::Unlisted)).await? {
        caller.call(shard, Call::Backfill(page)).await?;
        sleep(STEP_PAUSE).await;
    }
    Ok(())
}
