//! The registry of sessions, and the mailboxes through which shard threads send to connections. An
//! empty mailbox holds no buffer.
//!
//! A shard thread never waits for a client. Each mailbox is bounded in messages and bytes, and all
//! mailboxes together are bounded in bytes. At a bound, the queued messages are dropped and the
//! session is closed as SLOW_CONSUMER; its events remain in the inbox. Credits keep well-behaved
//! clients below the bounds.

use std::collections::BTreeMap;
use std::{
    cmp::Reverse,
    collections::{BTreeSet, HashMap},
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::Instant,
};

use chat_node::peers::Peers;
use chat_proto::error::Refusal;
use chat_proto::ids::{NodeId, SessionId, ShardId, UserId};
use chatd_core::rpc::session::ToSession;

use self::mailbox::{Holder, lock, weight};
use super::removals::Recorder;

mod mailbox;

pub(crate) use mailbox::{Bounds, Mailbox, Signal, Spending, Spent, app_hash};

const STRIPES: usize = 64;
/// The maximum number of closed sessions whose cost is kept for the next overload check.
const MAX_ENDED_SESSIONS: usize = 65_536;

/// The queued output of one user, or of one unauthenticated session.
#[derive(Default)]
struct Backlog {
    bytes: usize,
    /// Whether one of the clients has read recently.
    reads: bool,
    mailboxes: Vec<Arc<Mailbox>>,
}

/// The sessions that share one lock.
type Stripe = HashMap<SessionId, Arc<Mailbox>>;

/// All live sessions of this node.
pub struct Sessions {
    stripes: Box<[Mutex<Stripe>]>,
    /// The mailboxes of requests that no client has made. They do not count as sessions.
    calls: Mutex<Stripe>,
    next_call: AtomicU64,
    node: NodeId,
    /// The next session ID, with `start` in the high half and `number` in the low half. An overflow
    /// of the number carries into the start.
    next: AtomicU64,
    bounds: Bounds,
    total: Arc<AtomicUsize>,
    ended: Mutex<Vec<Spent>>,
    pub(crate) removals: Recorder,
}

impl Sessions {
    /// An empty registry.
    #[must_use]
    pub fn new(node: NodeId, bounds: Bounds) -> Self {
        Self {
            stripes: (0..STRIPES).map(|_| Mutex::default()).collect(),
            calls: Mutex::default(),
            next_call: AtomicU64::new(rand::random()),
            node,
            next: AtomicU64::new(u64::from(rand::random::<u32>()) << 32 | 1),
            bounds,
            total: Arc::default(),
            ended: Mutex::default(),
            removals: Recorder::default(),
        }
    }

    /// Registers a new session, which is removed when the returned value is dropped.
    #[must_use]
    pub fn open(self: &Arc<Self>) -> Registration {
        self.register(&self.next, false)
    }

    /// Registers a mailbox for the answer to one request of the node itself.
    #[must_use]
    pub(crate) fn open_call(self: &Arc<Self>) -> Registration {
        self.register(&self.next_call, true)
    }

    fn register(self: &Arc<Self>, counter: &AtomicU64, is_call: bool) -> Registration {
        let next = counter.fetch_add(1, Ordering::Relaxed);
        #[expect(clippy::cast_possible_truncation, reason = "the two halves")]
        let session = SessionId {
            node: self.node,
            start: (next >> 32) as u32,
            number: next as u32,
        };
        let mailbox = Arc::new(Mailbox::new(session, Arc::clone(&self.total)));
        self.table(session, is_call)
            .insert(session, Arc::clone(&mailbox));
        Registration {
            is_call,
            sessions: Arc::clone(self),
            mailbox,
        }
    }

    /// Queues a message for a session and wakes its connection, without blocking. Returns false if
    /// the session is gone or overflows now. TYPING and audio are dropped for a client that is behind.
    pub fn send(&self, session: SessionId, message: ToSession) -> bool {
        (self.removals.hold(session, message)).is_none_or(|it| self.push(session, it))
    }

    /// Saves the waiting removals in the data directory, and then sends their answers.
    pub(crate) async fn save_removals(self: &Arc<Self>) -> bool {
        let sessions = Arc::clone(self);
        let save = move || {
            let (saved, answers) = sessions.removals.save();
            for (session, answer) in answers {
                sessions.push(session, answer);
            }
            saved
        };
        let saved = async { tokio::task::spawn_blocking(save).await? }.await;
        if let Err(error) = &saved {
            let error = format!("{error:#}");
            tracing::warn!(error, "REMOVALS_WAITING cannot be written");
        }
        saved.is_ok()
    }

    fn push(&self, session: SessionId, message: ToSession) -> bool {
        let Some(mailbox) = self.mailbox(session) else {
            return false;
        };
        let weight = weight(&message);
        if self.queued_bytes() + weight > self.bounds.total_bytes {
            self.make_room();
        }
        mailbox.push(message, weight, &self.bounds)
    }

    /// Closes users' sessions until an eighth of the total bound is free. Users who have read nothing
    /// for two seconds go first, then those with the largest backlog. A stuck client is thus closed
    /// before a slow one.
    fn make_room(&self) {
        let enough = self.bounds.total_bytes / 8 * 7;
        let now = Instant::now();
        let mut users: HashMap<Holder, Backlog> = HashMap::new();
        for stripe in &self.stripes {
            for mailbox in lock(stripe).values() {
                let (bytes, reads) = mailbox.waits(now);
                if bytes > 0 {
                    let backlog = users.entry(mailbox.holder()).or_default();
                    backlog.bytes += bytes;
                    backlog.reads |= reads;
                    backlog.mailboxes.push(Arc::clone(mailbox));
                }
            }
        }
        let mut users: Vec<_> = users.into_iter().collect();
        users.sort_unstable_by_key(|(holder, backlog)| {
            (backlog.reads, Reverse(backlog.bytes), *holder)
        });
        for (_, Backlog { mailboxes, .. }) in users {
            if self.queued_bytes() <= enough {
                break;
            }
            for mailbox in mailboxes {
                mailbox.overflow();
            }
        }
    }

    /// A session's mailbox, if the session is open.
    pub fn mailbox(&self, session: SessionId) -> Option<Arc<Mailbox>> {
        let of_client = self.stripe(session).get(&session).cloned();
        of_client.or_else(|| lock(&self.calls).get(&session).cloned())
    }

    /// Notifies sessions that the link to a node has broken, so that they retry the requests sent
    /// there.
    pub fn lost(&self, peers: &Peers, node: NodeId) {
        self.each(|mailbox| {
            for shard in mailbox.asked.lost(node) {
                let lost = peers.told(&mailbox.asked, node, ToSession::NotLed(shard));
                self.send(mailbox.session(), lost);
            }
        });
    }

    /// Notifies sessions of new shard leaders, so that they retry their requests there.
    pub fn moved(&self, peers: &Peers, moved: &BTreeSet<ShardId>) {
        self.each(|mailbox| {
            for shard in mailbox.asked.moved(peers, moved) {
                self.send(mailbox.session(), ToSession::Led(shard));
            }
        });
    }

    /// Calls `tell` for every mailbox without holding a lock, because a connection may close at once.
    fn each(&self, tell: impl Fn(&Mailbox)) {
        for stripe in self.stripes.iter().chain([&self.calls]) {
            let mailboxes: Vec<_> = lock(stripe).values().cloned().collect();
            mailboxes.iter().for_each(|mailbox| tell(mailbox));
        }
    }

    /// Collects every session's cost since the last call, including that of closed sessions. An idle
    /// session is listed only if `weighs` is true for its user.
    pub fn take_spending(&self, weighs: impl Fn(UserId) -> bool) -> Spending {
        let mut sessions = std::mem::take(&mut *lock(&self.ended));
        let mut idle = 0;
        let now = Instant::now();
        for stripe in &self.stripes {
            for spent in lock(stripe).values().filter_map(|it| it.take_spent(now)) {
                if spent.units > 0 || spent.held_bytes > 0 || weighs(spent.user) {
                    sessions.push(spent);
                } else {
                    idle += 1;
                }
            }
        }
        Spending { sessions, idle }
    }

    /// The sessions to close so that partial frames hold at most `most_bytes`. The largest frames go
    /// first.
    #[must_use]
    pub fn arriving_over(&self, most_bytes: u64) -> Vec<SessionId> {
        let mut all = Vec::new();
        for stripe in &self.stripes {
            for mailbox in lock(stripe).values() {
                let bytes = mailbox.arriving() as u64;
                if bytes > 0 {
                    all.push((bytes, mailbox.session()));
                }
            }
        }
        all.sort_unstable();
        let mut sum = 0_u64;
        all.retain(|(bytes, _)| {
            sum += *bytes;
            sum > most_bytes
        });
        all.into_iter().map(|(_, session)| session).collect()
    }

    /// Closes the sessions of some apps.
    pub(crate) fn close_apps<'a>(&self, apps: impl Iterator<Item = (&'a str, Refusal)>) {
        let apps = BTreeMap::from_iter(apps.map(|(app, refusal)| (app_hash(app), refusal)));
        if !apps.is_empty() {
            self.each(|mailbox| {
                if let Some(refusal) = apps.get(&mailbox.app()) {
                    self.send(mailbox.session(), ToSession::Close(refusal.clone()));
                }
            });
        }
    }

    /// The number of open sessions.
    #[must_use]
    pub fn len(&self) -> usize {
        self.stripes.iter().map(|stripe| lock(stripe).len()).sum()
    }

    /// Whether no session is open.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.stripes.iter().all(|stripe| lock(stripe).is_empty())
    }

    /// The bytes that wait in all mailboxes.
    #[must_use]
    pub fn queued_bytes(&self) -> usize {
        self.total.load(Ordering::Relaxed)
    }

    /// Asks one client to move to each destination. Returns how many were found.
    pub(crate) fn redirect(&self, destinations: &[NodeId]) -> u64 {
        let mut left = destinations;
        for stripe in &self.stripes {
            if left.is_empty() {
                break;
            }
            let mailboxes: Vec<_> = lock(stripe).values().cloned().collect();
            for mailbox in mailboxes {
                if let [to, rest @ ..] = left
                    && mailbox.redirect(*to)
                {
                    left = rest;
                }
            }
        }
        (destinations.len() - left.len()) as u64
    }

    /// Raises a signal in every session.
    pub fn signal_all(&self, signal: Signal) {
        self.each(|mailbox| mailbox.raise(signal));
    }

    fn table(&self, session: SessionId, is_call: bool) -> MutexGuard<'_, Stripe> {
        if is_call {
            lock(&self.calls)
        } else {
            self.stripe(session)
        }
    }

    fn stripe(&self, session: SessionId) -> MutexGuard<'_, Stripe> {
        let at = session.number as usize % STRIPES;
        lock(&self.stripes[at])
    }
}

/// Holds a session in the registry.
pub struct Registration {
    is_call: bool,
    sessions: Arc<Sessions>,
    mailbox: Arc<Mailbox>,
}

impl Registration {
    /// The session's mailbox.
    #[must_use]
    pub fn mailbox(&self) -> &Arc<Mailbox> {
        &self.mailbox
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        if let Some(spent) = self.mailbox.take_spent(Instant::now()) {
            let mut ended = lock(&self.sessions.ended);
            if ended.len() < MAX_ENDED_SESSIONS {
                ended.push(Spent {
                    held_bytes: 0,
                    ended: true,
                    ..spent
                });
            }
        }
        self.sessions
            .table(self.mailbox.session(), self.is_call)
            .remove(&self.mailbox.session());
        self.mailbox.shut();
    }
}

#[cfg(test)]
mod tests;
