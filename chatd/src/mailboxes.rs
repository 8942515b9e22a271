//! What shard threads say to connections: a registry of sessions, and a mailbox for
//! each that exists only while something waits in it.
//!
//! A shard thread never waits for a client. A mailbox is bounded in messages and in
//! bytes, all of them together in bytes; at a bound everything queued is dropped and
//! the session ends as SLOW_CONSUMER, whose events wait in the inbox. Credits keep
//! well-behaved clients below these bounds.

use std::{
    cmp::Reverse,
    collections::{BTreeSet, HashMap},
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::Instant,
};

use chat_core::message::ToSession;
use chat_node::peers::Peers;
use chat_wire::ids::{NodeId, SessionId, ShardId, UserId};

mod mailbox;

pub(crate) use mailbox::{Bounds, Mailbox, Signal, Spending, Spent};

use mailbox::{Holder, lock, weight};

const STRIPES: usize = 64;
/// Sessions that have ended since it was looked what all have spent; more are forgotten.
const ENDED: usize = 65_536;

/// What waits for a holder.
#[derive(Default)]
struct Backlog {
    bytes: usize,
    /// One of its clients has taken something lately.
    reads: bool,
    mailboxes: Vec<Arc<Mailbox>>,
}

/// Sessions of one lock.
type Stripe = HashMap<SessionId, Arc<Mailbox>>;

/// All live sessions of this node.
pub struct Sessions {
    stripes: Box<[Mutex<Stripe>]>,
    node: NodeId,
    /// The start above, the number below: a start that has given out all numbers is followed by
    /// the next.
    next: AtomicU64,
    bounds: Bounds,
    total: Arc<AtomicUsize>,
    ended: Mutex<Vec<Spent>>,
}

impl Sessions {
    /// An empty registry.
    #[must_use]
    pub fn new(node: NodeId, bounds: Bounds) -> Self {
        Self {
            stripes: (0..STRIPES).map(|_| Mutex::default()).collect(),
            node,
            next: AtomicU64::new(u64::from(rand::random::<u32>()) << 32 | 1),
            bounds,
            total: Arc::default(),
            ended: Mutex::default(),
        }
    }

    /// Begins a session; it is forgotten when the returned value is dropped.
    #[must_use]
    pub fn open(self: &Arc<Self>) -> Registration {
        let next = self.next.fetch_add(1, Ordering::Relaxed);
        #[expect(clippy::cast_possible_truncation, reason = "the two halves")]
        let session = SessionId {
            node: self.node,
            start: (next >> 32) as u32,
            number: next as u32,
        };
        let mailbox = Arc::new(Mailbox::new(session, Arc::clone(&self.total)));
        self.stripe(session).insert(session, Arc::clone(&mailbox));
        Registration {
            sessions: Arc::clone(self),
            mailbox,
        }
    }

    /// Puts a message into a session's mailbox and wakes its connection. Never waits.
    /// False if the session is gone, or goes because its mailbox is full. TYPING is dropped for
    /// who is behind.
    pub fn send(&self, session: SessionId, message: ToSession) -> bool {
        let Some(mailbox) = self.mailbox(session) else {
            return false;
        };
        let weight = weight(&message);
        if self.queued_bytes() + weight > self.bounds.total_bytes {
            self.make_room();
        }
        mailbox.push(message, weight, &self.bounds)
    }

    /// All mailboxes together are full: users are closed until an eighth is free. First those who
    /// have taken nothing for two seconds, then those for whom most waits. So who does not read
    /// goes, and not who reads slowly, nor who gets something.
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

    /// A session's mailbox, if it lives.
    pub fn mailbox(&self, session: SessionId) -> Option<Arc<Mailbox>> {
        self.stripe(session).get(&session).cloned()
    }

    /// The link to a node has broken: sessions ask again what they asked there.
    pub fn lost(&self, peers: &Peers, node: NodeId) {
        self.each(|mailbox| {
            for shard in mailbox.asked.lost(node) {
                let lost = peers.told(&mailbox.asked, node, ToSession::NotLed(shard));
                self.send(mailbox.session(), lost);
            }
        });
    }

    /// Shards have new leaders: sessions ask there what they have asked elsewhere.
    pub fn moved(&self, peers: &Peers, moved: &BTreeSet<ShardId>) {
        self.each(|mailbox| {
            for shard in mailbox.asked.moved(peers, moved) {
                self.send(mailbox.session(), ToSession::Led(shard));
            }
        });
    }

    /// Outside the locks: a connection may end at once.
    fn each(&self, tell: impl Fn(&Mailbox)) {
        for stripe in &self.stripes {
            let mailboxes: Vec<_> = lock(stripe).values().cloned().collect();
            mailboxes.iter().for_each(|mailbox| tell(mailbox));
        }
    }

    /// What was spent since this was asked last, also by sessions that have ended. Looks at all of them.
    /// Sessions of a user who `weighs` already are named whatever they did.
    pub fn take_spending(&self, weighs: impl Fn(UserId) -> bool) -> Spending {
        let mut sessions = std::mem::take(&mut *lock(&self.ended));
        let (mut idle, now) = (0, Instant::now());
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

    /// Sessions that must go so that frames which have come in part hold `most_bytes` at most: those with the longest.
    #[must_use]
    pub fn arriving_beyond(&self, most_bytes: u64) -> Vec<SessionId> {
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

    /// Live sessions.
    #[must_use]
    pub fn len(&self) -> usize {
        self.stripes.iter().map(|stripe| lock(stripe).len()).sum()
    }

    /// Whether no session lives.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.stripes.iter().all(|stripe| lock(stripe).is_empty())
    }

    /// Bytes that wait in all mailboxes.
    #[must_use]
    pub fn queued_bytes(&self) -> usize {
        self.total.load(Ordering::Relaxed)
    }

    /// Raises a signal in every session.
    pub fn signal_all(&self, signal: Signal) {
        self.each(|mailbox| mailbox.raise(signal));
    }

    fn stripe(&self, session: SessionId) -> MutexGuard<'_, Stripe> {
        let at = session.number as usize % STRIPES;
        lock(&self.stripes[at])
    }
}

/// Holds a session in the registry.
pub struct Registration {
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
            if ended.len() < ENDED {
                ended.push(Spent {
                    held_bytes: 0,
                    ended: true,
                    ..spent
                });
            }
        }
        self.sessions
            .stripe(self.mailbox.session())
            .remove(&self.mailbox.session());
        self.mailbox.shut();
    }
}

#[cfg(test)]
mod tests;
