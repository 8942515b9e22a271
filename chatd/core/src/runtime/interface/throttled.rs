//! Names the conversations whose writes wait for deliveries, for logs, metrics and the diagnosis.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
};

use chat_proto::ids::{GroupId, UserId};

/// For how long a conversation is reported after its last long wait.
const REPORTED_MS: u64 = 30_000;
/// The most reported conversations of one app, so that it cannot hide those of others.
const MAX_PER_APP: usize = 4;

/// A conversation that offers more than the cluster delivers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Throttled {
    /// The name of its app.
    pub app: String,
    /// The group.
    pub group: Option<GroupId>,
    /// The sender of direct messages.
    pub sender: Option<UserId>,
    /// Whether the writes are imported history.
    pub is_import: bool,
}

/// The conversations that recently had the most held rows at a shard that this node leads.
#[derive(Debug, Default)]
pub struct ThrottledConversations(Mutex<BTreeMap<Throttled, u64>>);

impl ThrottledConversations {
    pub(crate) fn record(&self, now_ms: u64, throttled: Throttled) {
        let mut all = self.lock();
        let of_app = all.keys().filter(|it| it.app == throttled.app).count();
        if of_app < MAX_PER_APP || all.contains_key(&throttled) {
            all.insert(throttled, now_ms);
        }
    }

    /// Returns the conversations that were reported recently.
    #[must_use]
    pub fn recent(&self, now_ms: u64) -> Vec<Throttled> {
        let mut all = self.lock();
        all.retain(|_, at_ms| now_ms < *at_ms + REPORTED_MS);
        all.keys().cloned().collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Throttled, u64>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
