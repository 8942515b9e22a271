//! The load that each app's backend causes through the server API of this node. It counts against the app's rate
//! limit, and load shedding treats the backend as one user of the app.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use chat_proto::{
    error::{Code, Refusal},
    ids::{SessionId, UserId},
};
use chatd_core::rpc::backend_cost::Class;
use chatd_core::session::AppRateLimiter;

use crate::shards::mailboxes::{Spent, app_hash};

/// How long a top consumer is throttled, in ms. It lasts beyond the next check.
pub(crate) const SHED_MS: u32 = 500;
/// An idle backend is forgotten after this time, when its weight has decayed.
const IDLE_MS: u64 = 60_000;
/// The most refusable requests of an app that wait for its limits. Each holds a connection.
const MAX_WAITING: usize = 64;

#[derive(Default)]
struct Backend {
    /// The cost since the last overload check.
    units: u64,
    used_ms: u64,
    shed_until_ms: u64,
    /// When the app's rate limit last held a request up for long, or refused one.
    limited_ms: u64,
    /// Counts the waiting requests, each of which holds a clone.
    waiting: Arc<()>,
}

/// The backends that have used this node lately, by app.
pub(crate) struct Backends {
    pub(crate) limiter: Arc<AppRateLimiter>,
    all: Mutex<BTreeMap<String, Backend>>,
}

impl Backends {
    pub(crate) fn new(limiter: Arc<AppRateLimiter>) -> Self {
        Self {
            limiter,
            all: Mutex::default(),
        }
    }

    /// Whether a request may go ahead now. A refusal has a retry time.
    pub(crate) fn passes(
        &self,
        app: &str,
        class: Class,
        is_batch: bool,
        now_ms: u64,
    ) -> Result<(), Refusal> {
        let shed_until_ms = self.lock().get(app).map_or(0, |it| it.shed_until_ms);
        if now_ms < shed_until_ms && matches!(class, Class::Adds | Class::Reads) {
            let shed = "the server is overloaded, and this app's backend is among its top consumers: try again later";
            return Err(Refusal {
                retry_after_ms: u32::try_from(shed_until_ms - now_ms).ok(),
                ..Refusal::new(Code::Overloaded, shed)
            });
        }
        match class {
            Class::Adds if is_batch => self.limiter.passes_in_bulk(app, now_ms),
            Class::Adds => self.limiter.passes(app, now_ms),
            _ => Ok(()),
        }
    }

    /// A slot in which a request may wait for its app's limits, unless too many do.
    pub(crate) fn waiting_slot(&self, app: &str) -> Option<Arc<()>> {
        let mut all = self.lock();
        let waiting = &all.entry(app.to_owned()).or_default().waiting;
        (Arc::strong_count(waiting) <= MAX_WAITING).then(|| Arc::clone(waiting))
    }

    /// Records that a backend is held up, so that the node names it.
    pub(crate) fn report(&self, app: &str, now_ms: u64) {
        let mut all = self.lock();
        let backend = all.entry(app.to_owned()).or_default();
        (backend.limited_ms, backend.used_ms) = (now_ms, now_ms);
    }

    /// How much of a write's estimated cost is charged in advance.
    pub(crate) fn advance(&self, app: &str, estimate: u32) -> u32 {
        self.limiter.advance(app, estimate)
    }

    /// Settles the difference between a write's charge and its cost with the app's rate limit.
    pub(crate) fn settle(&self, app: &str, now_ms: u64, charged: u32, cost: u32) {
        self.limiter.settle(app, now_ms, charged, cost);
    }

    /// Adds a request's cost to its backend's weight in load shedding.
    pub(crate) fn weigh(&self, app: &str, now_ms: u64, cost: u32) {
        self.limiter.usage.with(app, |it| it.settle(0, cost));
        let mut all = self.lock();
        let backend = all.entry(app.to_owned()).or_default();
        backend.units = backend.units.saturating_add(cost.into());
        backend.used_ms = now_ms;
    }

    /// The cost of each backend since the last call.
    pub(crate) fn take_spending(&self, now_ms: u64) -> Vec<Spent> {
        let mut all = self.lock();
        all.retain(|_, it| now_ms < it.used_ms + IDLE_MS || Arc::strong_count(&it.waiting) > 1);
        let spent = all.iter_mut().map(|(app, backend)| Spent {
            session: session_of(app),
            user: UserId::of(app, ""),
            app: app_hash(app),
            units: std::mem::take(&mut backend.units),
            held_bytes: 0,
            ended: false,
        });
        spent.collect()
    }

    /// Sheds the backend that a session stands for, if it stands for one.
    pub(crate) fn shed(&self, session: SessionId, now_ms: u64) {
        if session.node == SessionId::default().node
            && let Some((_, backend)) = self
                .lock()
                .iter_mut()
                .find(|(app, _)| session_of(app) == session)
        {
            backend.shed_until_ms = now_ms + u64::from(SHED_MS);
        }
    }

    /// The apps whose backends were shed or limited after a time.
    pub(crate) fn throttled_since(&self, since_ms: u64) -> Vec<String> {
        let all = self.lock();
        let throttled = all
            .iter()
            .filter(|(_, it)| it.shed_until_ms.max(it.limited_ms) > since_ms);
        throttled.map(|(app, _)| app.clone()).collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Backend>> {
        self.all.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The session that stands for a backend in load shedding. It belongs to no node.
#[expect(clippy::cast_possible_truncation, reason = "the two halves")]
fn session_of(app: &str) -> SessionId {
    let hash = app_hash(app);
    SessionId {
        start: (hash >> 32) as u32,
        number: hash as u32,
        ..SessionId::default()
    }
}
