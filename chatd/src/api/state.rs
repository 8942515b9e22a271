//! What the routes of the server API share.

use std::sync::Arc;

use chat_proto::limits::Limits;
use chatd_core::{address::Policy, session::AppRateLimiter};
use tokio::sync::Semaphore;

use super::keys::Keys;
use crate::{
    caller::Caller, edge::auth::issuer::Issuer, metrics::Metrics, overload::backends::Backends,
};

/// The state of the server API on one node.
pub(crate) struct Api {
    pub caller: Caller,
    pub eraser: crate::erasure::Eraser,
    pub soft_delete: crate::backup::soft_delete::SoftDelete,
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
    pub backends: Arc<Backends>,
    pub keys: Arc<Keys>,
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
