//! One session's mailbox: shard threads put messages in, the connection takes them out.

use std::{
    collections::VecDeque,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU8, AtomicU64, AtomicUsize, Ordering},
    },
    task::Waker,
    time::{Duration, Instant},
};

use chat_core::message::ToSession;
use chat_node::peers::Asked;
use chat_wire::{
    frame::Body,
    ids::{SessionId, UserId},
};
use futures_util::task::AtomicWaker;

/// Who has taken nothing for so long does not read.
pub(super) const STUCK: Duration = Duration::from_secs(2);
/// Behind so many messages a client would hear too late that somebody types.
pub(super) const TYPING_BEHIND: usize = 64;

/// What a session has spent since it was weighed last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Spent {
    /// As its connection knows it.
    pub session: SessionId,
    /// The user who pays for it.
    pub user: UserId,
    /// A number of its app.
    pub app: u64,
    /// A plain SEND is 100.
    pub units: u64,
    /// Bytes that wait for its client now, or have come in part.
    pub held_bytes: u64,
    /// It is over.
    pub ended: bool,
}

/// What all sessions with a user have spent.
#[derive(Debug)]
pub struct Spending {
    /// Those that weigh something, or whose users do.
    pub sessions: Vec<Spent>,
    /// The others are only counted: they are nearly all.
    pub idle: usize,
}

/// Bounds of mailboxes.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// Messages in one mailbox.
    pub session_messages: usize,
    /// Bytes in one mailbox.
    pub session_bytes: usize,
    /// Bytes in all mailboxes. At it those of the users for whom most waits are closed.
    pub total_bytes: usize,
}

impl Default for Bounds {
    fn default() -> Self {
        Self {
            session_messages: 4096,
            session_bytes: 8 * 1024 * 1024,
            total_bytes: 256 * 1024 * 1024,
        }
    }
}

/// Whose mailbox it is: a user, or a session that nobody's token was seen of.
pub(super) type Holder = (u64, u64);

/// What a connection is told besides messages; each is raised once until taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Signal {
    /// A deadline is due.
    Due = 1,
    /// The node drains: tell the client.
    Drain = 2,
    /// The node stops: close now.
    Stop = 4,
    /// The mailbox was full.
    Overflow = 8,
    /// A message that ends the session waits in the mailbox, maybe behind others.
    Ending = 16,
}

/// One session's queue. The connection that owns it takes; everybody else puts.
pub struct Mailbox {
    session: SessionId,
    waker: AtomicWaker,
    signals: AtomicU8,
    /// The wheel's: when the session wants to be woken, and where its entry stands.
    pub(crate) wanted_tick: AtomicU64,
    /// See `wanted_tick`.
    pub(crate) entered_tick: AtomicU64,
    /// What its requests cost, since it began: see `chat_core::cost`.
    spent: AtomicU64,
    /// So much of that has been taken.
    weighed: AtomicU64,
    /// Whose session it is, and of which app; 0 until a token said so.
    user: AtomicU64,
    app: AtomicU64,
    /// Bytes that the transport keeps for the client.
    held: AtomicUsize,
    /// Bytes of a frame of the client's that has come in part.
    arriving: AtomicUsize,
    total: Arc<AtomicUsize>,
    /// Other nodes that have something of the session.
    pub(crate) asked: Asked,
    pub(super) queue: Mutex<Queue>,
}

pub(super) struct Queue {
    /// With their weights: measuring a page takes as long as encoding a part of it.
    pub(super) messages: VecDeque<(usize, ToSession)>,
    bytes: usize,
    /// When the client took something last, or something began to wait for it.
    pub(super) moved: Option<Instant>,
    open: bool,
}

impl Mailbox {
    pub(super) fn new(session: SessionId, total: Arc<AtomicUsize>) -> Self {
        Self {
            session,
            waker: AtomicWaker::new(),
            signals: AtomicU8::new(0),
            wanted_tick: AtomicU64::new(u64::MAX),
            entered_tick: AtomicU64::new(u64::MAX),
            spent: AtomicU64::new(0),
            weighed: AtomicU64::new(0),
            user: AtomicU64::new(0),
            app: AtomicU64::new(0),
            held: AtomicUsize::new(0),
            arriving: AtomicUsize::new(0),
            total,
            asked: Asked::default(),
            queue: Mutex::new(Queue {
                messages: VecDeque::new(),
                bytes: 0,
                moved: None,
                open: true,
            }),
        }
    }

    /// Whose it is.
    #[must_use]
    pub fn session(&self) -> SessionId {
        self.session
    }

    /// Whose it is; before a token said so a session is somebody of its own.
    pub(super) fn holder(&self) -> Holder {
        match self.user.load(Ordering::Relaxed) {
            0 => (0, u64::from(self.session.number)),
            user => (user, 0),
        }
    }

    /// Bytes that wait in it, and in its transport; and whether the client has taken some lately.
    pub(super) fn waits(&self, now: Instant) -> (usize, bool) {
        let queue = lock(&self.queue);
        let bytes = queue.bytes + self.held.load(Ordering::Relaxed);
        let reads = queue.moved.is_some_and(|moved| now < moved + STUCK);
        (bytes, reads)
    }

    /// The transport keeps so many bytes for the client now: what was taken from here is not with
    /// the client yet.
    pub fn note_held(&self, bytes: usize) {
        let before = self.held.swap(bytes, Ordering::Relaxed);
        self.total.fetch_add(bytes, Ordering::Relaxed);
        self.total.fetch_sub(before, Ordering::Relaxed);
    }

    /// The client took some of what its transport keeps for it. While that keeps something, to
    /// pass it more is no sign that the client reads.
    pub fn note_read(&self) {
        lock(&self.queue).moved = Some(Instant::now());
    }

    /// What its session has spent, for who looks for the heaviest.
    pub fn note_spent(&self, units: u64) {
        self.spent.store(units, Ordering::Relaxed);
    }

    /// Whose session it is.
    pub fn note_user(&self, user: UserId, app: &str) {
        let hash = blake3::hash(app.as_bytes());
        let number = hash.as_bytes()[..8].iter();
        let number = number.fold(0, |number, byte| number << 8 | u64::from(*byte));
        self.app.store(number, Ordering::Relaxed);
        self.user.store(user.0, Ordering::Relaxed);
    }

    /// Wakes `waker` at the next message or signal. Call before [`Mailbox::take`].
    pub fn register(&self, waker: &Waker) {
        self.waker.register(waker);
    }

    /// The next message.
    pub fn take(&self) -> Option<ToSession> {
        let mut queue = lock(&self.queue);
        let (weight, message) = queue.messages.pop_front()?;
        queue.bytes -= weight;
        if queue.messages.is_empty() {
            queue.messages = VecDeque::new();
        } else if self.held.load(Ordering::Relaxed) == 0 {
            queue.moved = Some(Instant::now());
        }
        drop(queue);
        self.total.fetch_sub(weight, Ordering::Relaxed);
        Some(message)
    }

    /// Takes the signals that were raised.
    #[must_use]
    pub fn take_signals(&self) -> Signals {
        Signals(self.signals.swap(0, Ordering::AcqRel))
    }

    /// Raises a signal and wakes the connection.
    pub fn raise(&self, signal: Signal) {
        self.signals.fetch_or(signal as u8, Ordering::AcqRel);
        self.waker.wake();
    }

    pub(crate) fn note_arriving(&self, bytes: usize) {
        self.arriving.store(bytes, Ordering::Relaxed);
    }

    pub(super) fn arriving(&self) -> usize {
        self.arriving.load(Ordering::Relaxed)
    }

    pub(super) fn take_spent(&self, now: Instant) -> Option<Spent> {
        let spent = self.spent.load(Ordering::Relaxed);
        let user = self.user.load(Ordering::Relaxed);
        (user != 0).then(|| Spent {
            session: self.session,
            user: UserId(user),
            app: self.app.load(Ordering::Relaxed),
            units: spent.saturating_sub(self.weighed.fetch_max(spent, Ordering::Relaxed)),
            held_bytes: (self.waits(now).0 + self.arriving()) as u64,
            ended: false,
        })
    }

    pub(super) fn push(&self, message: ToSession, weight: usize, bounds: &Bounds) -> bool {
        let ends = matches!(message, ToSession::Close(_) | ToSession::Replaced);
        let mut queue = lock(&self.queue);
        if !queue.open {
            return false;
        }
        let is_typing = matches!(message, ToSession::Signal(Body::Typing(_)));
        if is_typing && queue.messages.len() >= TYPING_BEHIND {
            return true;
        }
        let bytes = queue.bytes + weight;
        self.total.fetch_add(weight, Ordering::Relaxed);
        let full = queue.messages.len() >= bounds.session_messages
            // A single answer longer than the bound must be deliverable.
            || (bytes > bounds.session_bytes && !queue.messages.is_empty());
        if full {
            queue.bytes = bytes;
            self.clear(queue);
            self.raise(Signal::Overflow);
            return false;
        }
        if queue.messages.is_empty() && self.held.load(Ordering::Relaxed) == 0 {
            queue.moved = Some(Instant::now());
        }
        queue.bytes = bytes;
        queue.messages.push_back((weight, message));
        drop(queue);
        if ends {
            self.raise(Signal::Ending);
        } else {
            self.waker.wake();
        }
        true
    }

    /// The client does not take what it gets: its session ends.
    pub(super) fn overflow(&self) {
        self.clear(lock(&self.queue));
        self.raise(Signal::Overflow);
    }

    pub(super) fn shut(&self) {
        self.clear(lock(&self.queue));
    }

    /// Nothing more comes in, and what waits is dropped.
    fn clear(&self, mut queue: MutexGuard<'_, Queue>) {
        queue.open = false;
        let held = std::mem::take(&mut queue.bytes);
        let dropped = std::mem::take(&mut queue.messages);
        drop(queue);
        drop(dropped);
        self.total.fetch_sub(held, Ordering::Relaxed);
        // Its transport goes with the connection, which is told.
        self.note_held(0);
    }
}

/// Signals that were raised.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Signals(u8);

impl Signals {
    /// Whether any was.
    #[must_use]
    pub fn any(self) -> bool {
        self.0 != 0
    }

    /// Whether this one was.
    #[must_use]
    pub fn has(self, signal: Signal) -> bool {
        self.0 & signal as u8 != 0
    }
}

/// About what a message keeps in memory. Bodies are shared among receivers and are
/// counted for each: the bound holds when nobody shares.
pub(super) fn weight(message: &ToSession) -> usize {
    const FIXED: usize = 192;
    match message {
        ToSession::Events(events) => events
            .iter()
            .map(|event| FIXED + event.body.content.len())
            .sum(),
        ToSession::Answer { body, .. } | ToSession::Signal(body) => FIXED + body.encoded_len(),
        ToSession::Receipts(receipts) => FIXED + size_of_val(receipts.as_slice()),
        ToSession::Attached(_)
        | ToSession::Sent { .. }
        | ToSession::Refused { .. }
        | ToSession::Wait { .. }
        | ToSession::SpentBefore { .. }
        | ToSession::Unfollowed(_)
        | ToSession::NotLed(_)
        | ToSession::Led(_)
        | ToSession::Replaced
        | ToSession::Close(_) => FIXED,
    }
}

/// A panic of another holder leaves a queue that is still a queue.
pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
