//! Ends the files that nothing names, in the shards that this node leads, and then has their bytes removed.

use std::{sync::Arc, time::Duration};

use chat_proto::{error::Refusal, ids::ShardId};
use chatd_core::base::level::Feature;
use chatd_core::rpc::service::{Call, Reply};
use chatd_core::runtime::file_sweep::{self, Service};

use super::erasure::Eraser;
use crate::object_storage::media::Media;
use crate::shards::caller::Caller;

/// The longest pause between two sweeps.
const INTERVAL: Duration = Duration::from_secs(30);

impl Service for Eraser {
    async fn call_shard(&self, shard: ShardId, call: Call) -> Result<Reply, Refusal> {
        self.caller.call(shard, call).await
    }
}

/// Sweeps until the node stops. Whatever fails is repeated by the next sweep.
pub(crate) async fn sweep(media: Arc<Media>, caller: Caller) {
    loop {
        tokio::time::sleep(INTERVAL.min(media.upload_timeout())).await;
        if caller.check_feature(Feature::Media).is_err() {
            continue;
        }
        let is_led = |shard: &ShardId| caller.shards.peers().leader_elsewhere(*shard).is_none();
        let led: Vec<_> = caller.shards.walk_order().filter(is_led).collect();
        let cluster = Eraser::without_media(&caller.pinned());
        let withdraws = media.is_on() && media.expires_with_messages;
        if caller.check_feature(Feature::FileReferences).is_ok()
            && let Err(refusal) = file_sweep::sweep(&cluster, &led, withdraws).await
        {
            tracing::debug!(%refusal, "the files of deleted or expired messages cannot be withdrawn now");
        }
        for shard in led.into_iter().filter(|_| media.is_on()) {
            if let Err(refusal) = media.remove_due(shard).await {
                tracing::debug!(%shard, %refusal, "deleted files and unfinished uploads cannot be removed now");
            }
        }
    }
}
