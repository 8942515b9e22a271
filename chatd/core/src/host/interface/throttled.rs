//! Names the conversations whose writes wait for deliveries, for logs, metrics and the diagnosis.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
};

use chat_proto::ids::{GroupId, ShardId, UserId};

/// For how long a conversation is reported after its last long wait.
const REPORTED_MS: u64 = 30_000;

/// A conversation that offers more than the cluster delivers. Without a group or a sender, it is an app's import of
/// direct messages.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Throttled {
    /// The name of its app.
    pub app: String,
    /// The group.
    pub group: Option<GroupId>,
    /// The sender of direct messages.
    pub sender: Option<UserId>,
}

/// The heaviest throttled conversation of each shard that a node leads.
#[derive(Debug, Default)]
pub struct ThrottledShards(Mutex<BTreeMap<ShardId, (u64, Throttled)>>);

impl ThrottledShards {
    pub(in crate::host) fn record(&self, now_ms: u64, shard: ShardId, throttled: Throttled) {
        self.lock().insert(shard, (now_ms, throttled));
    }

    /// The recent ones, in the order of their shards.
    #[must_use]
    pub fn recent(&self, now_ms: u64) -> Vec<Throttled> {
        let mut all = self.lock();
        all.retain(|_, (at_ms, _)| now_ms < *at_ms + REPORTED_MS);
        all.values().map(|(_, it)| it.clone()).collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<ShardId, (u64, Throttled)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
