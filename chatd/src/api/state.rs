//! What the routes of the server API share, including the cache of API keys.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use chat_proto::{error::Refusal, limits::Limits};
use chatd_core::{
    address::Policy,
    features::queues::command::ApiKey,
    placement::map::SYSTEM,
    service::{Call, Query, Reply},
    session::AppRateLimiter,
};
use tokio::sync::Semaphore;

use crate::{
    caller::{Caller, unexpected},
    edge::auth::issuer::Issuer,
    metrics::Metrics,
};

/// For how long a key that was read from shard 0 is trusted. It bounds the delay of a revocation.
const KEY_FRESH_FOR: Duration = Duration::from_secs(1);

/// The state of the server API on one node.
pub(crate) struct Api {
    pub caller: Caller,
    pub eraser: crate::erasure::Eraser,
    pub limits: Limits,
    pub issuer: Option<Arc<Issuer>>,
    /// Which URLs webhooks may have.
    pub policy: Policy,
    /// Whether the development key is accepted.
    pub dev: bool,
    /// Whether other machines may call without TLS.
    pub allow_plain: bool,
    pub metrics: Arc<Metrics>,
    pub memory: MemoryPools,
    /// The limit of `api.requests_per_second`.
    pub rate_limiter: AppRateLimiter,
    /// The keys that were used within the last second, each with the time before it was read.
    pub keys: Mutex<HashMap<u64, (Instant, Arc<ApiKey>)>>,
}

impl Api {
    /// The stored key with this id.
    pub(super) async fn key(&self, id: u64) -> Result<Option<Arc<ApiKey>>, Refusal> {
        let keys = || self.keys.lock().unwrap_or_else(PoisonError::into_inner);
        let cached = keys().get(&id).cloned();
        if let Some((_, key)) = cached.filter(|(at, _)| at.elapsed() < KEY_FRESH_FOR) {
            return Ok(Some(key));
        }
        let (asked, read) = (Instant::now(), Call::Read(Query::ApiKeys(Some(id))));
        let Reply::ApiKeys(mut found) = self.caller.call(SYSTEM, read).await? else {
            return Err(unexpected());
        };
        let key = found.pop().map(Arc::new);
        let mut keys = keys();
        keys.retain(|_, (at, _)| at.elapsed() < KEY_FRESH_FOR);
        keys.extend(key.clone().map(|key| (id, (asked, key))));
        Ok(key)
    }
}

/// The free bytes of each kind of work. One kind therefore cannot delay another.
pub(crate) struct MemoryPools {
    pub short: Arc<Semaphore>,
    pub batches: Arc<Semaphore>,
    /// The long responses to reads that their callers have not received yet.
    pub pages: Arc<Semaphore>,
}

impl MemoryPools {
    pub(crate) fn new(bytes_each: usize) -> Self {
        let pool = || Arc::new(Semaphore::new(bytes_each));
        Self {
            short: pool(),
            batches: pool(),
            pages: pool(),
        }
    }
}
