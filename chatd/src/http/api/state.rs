//! What the routes of the server API share.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError, Weak},
};

use chat_proto::limits::Limits;
use chatd_core::base::address::Policy;
use chatd_core::session::AppRateLimiter;
use tokio::sync::Semaphore;

use super::keys::Keys;
use crate::edge::auth::issuer::Issuer;
use crate::shards::caller::Caller;
use crate::shards::caller::backends::Backends;
use crate::telemetry::metrics::Metrics;

/// The size of the smallest pool.
pub(crate) const MIN_POOL_BYTES: u64 = 8 << 20;

/// The state of the server API on one node.
pub(crate) struct Api {
    pub caller: Caller,
    pub eraser: crate::workers::erasure::Eraser,
    pub soft_delete: crate::object_storage::backup::soft_delete::SoftDelete,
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
    /// One permit for each shard thread. An import would otherwise queue several long commands ahead of every send.
    pub imported_pages: Semaphore,
    /// The limit of `api.requests_per_second`.
    pub rate_limiter: AppRateLimiter,
    pub backends: Arc<Backends>,
    pub keys: Arc<Keys>,
    pub console: Arc<super::console::Console>,
}

/// The free bytes of each kind of work. One kind therefore cannot delay another.
pub(crate) struct MemoryPools {
    pub short: SharedPool,
    pub batches: SharedPool,
    /// The long responses to reads that their callers have not received yet.
    pub pages: Arc<Semaphore>,
}

impl MemoryPools {
    pub(crate) fn new(bytes_each: usize) -> Self {
        let shared = || SharedPool {
            all: Arc::new(Semaphore::new(bytes_each)),
            app_bytes: (bytes_each / 4 * 3)
                .max(usize::try_from(MIN_POOL_BYTES).unwrap_or(usize::MAX)),
            apps: Mutex::default(),
        };
        Self {
            short: shared(),
            batches: shared(),
            pages: Arc::new(Semaphore::new(bytes_each)),
        }
    }
}

/// A pool of which one app gets three quarters, because its requests keep their memory while they are throttled.
pub(crate) struct SharedPool {
    pub all: Arc<Semaphore>,
    app_bytes: usize,
    /// A share exists while a request holds it or waits for it.
    apps: Mutex<HashMap<String, Weak<Semaphore>>>,
}

impl SharedPool {
    pub(super) fn share_of(&self, app: &str) -> Arc<Semaphore> {
        let mut apps = self.apps.lock().unwrap_or_else(PoisonError::into_inner);
        apps.get(app).and_then(Weak::upgrade).unwrap_or_else(|| {
            apps.retain(|_, it| it.strong_count() > 0);
            let share = Arc::new(Semaphore::new(self.app_bytes));
            apps.insert(app.to_owned(), Arc::downgrade(&share));
            share
        })
    }
}
