//! Applies a drain to the node's parts, and undoes it. The state is kept in memory only.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use chat_admin::DrainRequest;
use tokio::task::AbortHandle;

use crate::edge::admission::Admission;
use crate::shards::Shards;
use crate::shards::mailboxes::{Sessions, Signal};

/// How often connections are closed after the timeout. One that was still in its handshake when
/// the drain began has missed the earlier signals.
const CLOSE_INTERVAL: Duration = Duration::from_secs(1);

/// Why the node is draining, if it is.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct DrainState {
    /// The drain that an operator requested.
    pub(super) requested: Option<DrainRequest>,
    /// The node is shutting down, which cannot be undone.
    pub(super) stopping: bool,
}

impl DrainState {
    pub(super) const fn is_draining(self) -> bool {
        self.stopping || self.requested.is_some()
    }

    pub(super) fn refuses_clients(self) -> bool {
        self.stopping || self.requested.is_some_and(|request| request.clients)
    }
}

#[derive(Default)]
struct Inner {
    state: DrainState,
    shards: Option<Shards>,
    /// The task that disconnects clients.
    eviction: Option<AbortHandle>,
}

/// The drain of one node.
pub(crate) struct Drain {
    sessions: Arc<Sessions>,
    admission: Arc<Admission>,
    /// How long clients have between GOAWAY and the close of their connection.
    timeout: Duration,
    inner: Mutex<Inner>,
}

impl Drain {
    pub(crate) fn new(
        sessions: Arc<Sessions>,
        admission: Arc<Admission>,
        timeout: Duration,
    ) -> Self {
        Self {
            sessions,
            admission,
            timeout,
            inner: Mutex::default(),
        }
    }

    pub(super) fn state(&self) -> DrainState {
        self.lock().state
    }

    /// Applies a drain that was requested before the shards were running.
    pub(super) fn attach(&self, shards: Shards) {
        let mut inner = self.lock();
        if inner.state.requested.is_some() {
            shards.set_drained(true);
        }
        inner.shards = Some(shards);
    }

    /// Starts, changes or (with `None`) ends the requested drain.
    pub(super) fn request(&self, request: Option<DrainRequest>) {
        let mut inner = self.lock();
        if std::mem::replace(&mut inner.state.requested, request) == request {
            return;
        }
        if let Some(shards) = &inner.shards {
            shards.set_drained(request.is_some());
        }
        self.admission.set_draining(inner.state.refuses_clients());
        if let Some(eviction) = inner.eviction.take() {
            eviction.abort();
        }
        let clients = request.is_some_and(|request| request.clients);
        if clients {
            let eviction = tokio::spawn(evict(Arc::clone(&self.sessions), self.timeout));
            inner.eviction = Some(eviction.abort_handle());
        }
        match request {
            Some(_) => tracing::info!(clients, "the node is draining"),
            None => tracing::info!("the drain has been cancelled"),
        }
    }

    /// Refuses new clients for good, and lets other nodes know that this one shuts down.
    pub(crate) fn begin_shutdown(&self) {
        let mut inner = self.lock();
        inner.state.stopping = true;
        self.admission.set_draining(true);
        if let Some(shards) = &inner.shards {
            shards.announce_shutdown();
        }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn evict(sessions: Arc<Sessions>, timeout: Duration) {
    sessions.signal_all(Signal::Drain);
    tokio::time::sleep(timeout).await;
    loop {
        sessions.signal_all(Signal::Stop);
        tokio::time::sleep(CLOSE_INTERVAL).await;
    }
}
