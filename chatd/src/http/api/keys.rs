//! The API keys that are in use at this node. They are read from shard 0, and outlast its outage for a while.

use std::{
    collections::HashMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use chat_proto::error::{Code, Refusal};
use chatd_core::replication::placement::map::SYSTEM;
use chatd_core::rpc::service::{Call, Query, Reply};
use chatd_core::schema::command::queues::ApiKey;
use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use crate::shards::caller::{Caller, unexpected};

/// For how long a key that was read is trusted. It bounds the delay of a revocation.
const FRESH_FOR: Duration = Duration::from_secs(1);
/// How long a key is trusted while shard 0 does not answer, and how long it is refreshed after its last use.
const KEPT_FOR: Duration = Duration::from_secs(600);
/// Shard 0 counts as unavailable if a known key cannot be read within this time.
const PATIENCE: Duration = Duration::from_secs(2);

struct Known {
    /// A revoked key stays as `None`, so that an earlier read which ends later cannot bring it back.
    key: Option<Arc<ApiKey>>,
    /// The time just before the key was read.
    read_at: Instant,
    used_at: Instant,
}

/// The cache of one node.
#[derive(Default)]
pub(crate) struct Keys {
    known: Mutex<HashMap<u64, Known>>,
    is_shard_down: AtomicBool,
}

impl Keys {
    fn known(&self) -> MutexGuard<'_, HashMap<u64, Known>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The stored key with this id.
    pub(super) async fn get(
        &self,
        caller: &Caller,
        id: u64,
    ) -> Result<Option<Arc<ApiKey>>, Refusal> {
        let known = |max_age| {
            let mut all = self.known();
            let known = all.get_mut(&id).filter(|it| it.key.is_some())?;
            known.used_at = Instant::now();
            known
                .key
                .clone()
                .filter(|_| known.read_at.elapsed() < max_age)
        };
        if known(FRESH_FOR).is_none() {
            if known(KEPT_FOR).is_none() {
                self.read(caller, id).await.map_err(|refusal| match refusal.code {
                    Code::Unavailable => Refusal {
                        message: "the API key cannot be checked, because shard 0 is unavailable: try again".into(),
                        ..refusal
                    },
                    _ => refusal,
                })?;
            } else if !self.is_shard_down.load(Relaxed) {
                self.refresh(caller, id).await?;
            }
        }
        Ok(known(Duration::MAX))
    }

    /// Reads the keys in use every second. An outage therefore revives no key that was revoked earlier.
    pub(crate) async fn follow(self: Arc<Self>, caller: Caller) {
        loop {
            sleep(FRESH_FOR).await;
            self.known().retain(|_, it| it.used_at.elapsed() < KEPT_FOR);
            let ids: Vec<_> = self.known().keys().copied().collect();
            join_all(ids.into_iter().map(|id| self.refresh(&caller, id))).await;
        }
    }

    /// Reads a known key again. An outage of shard 0 is no error.
    async fn refresh(&self, caller: &Caller, id: u64) -> Result<(), Refusal> {
        match timeout(PATIENCE, self.read(caller, id)).await {
            Ok(Err(refusal)) if refusal.code != Code::Unavailable => return Err(refusal),
            Ok(Ok(())) => {}
            _ if self.is_shard_down.swap(true, Relaxed) => {}
            _ => tracing::warn!(
                "shard 0 does not answer, so the server API accepts the keys that are in use for up to 10 minutes"
            ),
        }
        Ok(())
    }

    async fn read(&self, caller: &Caller, id: u64) -> Result<(), Refusal> {
        let read_at = Instant::now();
        let read = Call::Read(Query::ApiKeys(Some(id)));
        let Reply::ApiKeys(mut found) = caller.call(SYSTEM, read).await? else {
            return Err(unexpected());
        };
        self.is_shard_down.store(false, Relaxed);
        let key = found.pop().map(Arc::new);
        let mut all = self.known();
        match all.get_mut(&id) {
            Some(known) if key.is_some() => known.read_at = known.read_at.max(read_at),
            Some(known) if known.key.is_some() => {
                known.key = None;
                tracing::info!(id = format!("{id:016x}"), "an API key in use was revoked");
            }
            None if key.is_some() => {
                let used_at = read_at;
                all.insert(
                    id,
                    Known {
                        key,
                        read_at,
                        used_at,
                    },
                );
            }
            _ => {}
        }
        Ok(())
    }
}
