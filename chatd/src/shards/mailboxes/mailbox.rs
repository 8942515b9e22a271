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

use chat_node::peers::InFlightRequests;
use chat_proto::{
    frame::Body,
    ids::{NodeId, SessionId, UserId},
};
use chatd_core::rpc::session::ToSession;
use chatd_core::rpc::verdict::Verdict;
use futures_util::task::AtomicWaker;

/// A client that has read nothing for this long counts as stuck.
pub(super) const STUCK: Duration = Duration::from_secs(2);
/// TYPING is dropped behind this many queued messages, because it would arrive too late.
pub(super) const TYPING_BEHIND: usize = 64;
/// Audio is dropped behind this many queued messages, so that it never closes a slow client.
const AUDIO_BEHIND: usize = 128;
/// A mailbox with this many bytes takes no further signal of a backend.
const SIGNAL_BYTES: usize = 32 << 10;

/// The cost that a session has incurred since the last overload check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Spent {
    /// The session's ID.
    pub session: SessionId,
    /// The user who pays for it.
    pub user: UserId,
    /// A hash of the app's name.
    pub app: u64,
    /// The cost. A plain SEND costs 100 units.
    pub units: u64,
    /// The bytes that are queued for the client or held for its partial frame.
    pub held_bytes: u64,
    /// The session has closed.
    pub ended: bool,
}

/// The value of [`Spent::app`].
pub(crate) fn app_hash(app: &str) -> u64 {
    let hash = blake3::hash(app.as_bytes());
    let bytes = hash.as_bytes()[..8].iter();
    bytes.fold(0, |number, byte| number << 8 | u64::from(*byte))
}

/// The costs of all authenticated sessions.
#[derive(Debug)]
pub struct Spending {
    /// The sessions that have a cost, or whose users have a weight.
    pub sessions: Vec<Spent>,
    /// The number of the remaining sessions, which are usually the vast majority.
    pub idle: usize,
}

/// The size limits of mailboxes.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// Messages in one mailbox.
    pub session_messages: usize,
    /// Bytes in one mailbox.
    pub session_bytes: usize,
    /// Bytes in all mailboxes. At this limit the users with the largest backlog are closed.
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

/// The owner of a mailbox: a user, or the session itself before it has authenticated.
pub(super) type Holder = (u64, u64);

/// An out-of-band notification for a connection. Repeated signals merge until they are taken.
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
    /// The client should move to another node.
    Redirect = 32,
    /// The node has a new shard map.
    Map = 64,
    /// A key no longer verifies tokens.
    Keys = 128,
}

/// One session's queue. Any thread may add messages, and only the session's connection removes them.
pub struct Mailbox {
    session: SessionId,
    waker: AtomicWaker,
    signals: AtomicU8,
    /// The tick of the timer wheel at which the session wants to be woken.
    pub(crate) wanted_tick: AtomicU64,
    /// The tick at which the session's entry is in the timer wheel.
    pub(crate) entered_tick: AtomicU64,
    /// The total cost of the session's requests, in the units of `chatd_core::rpc::cost`.
    spent: AtomicU64,
    /// The part of that cost which overload checks have collected.
    weighed: AtomicU64,
    /// The session's user, which like the app is 0 until it has authenticated.
    user: AtomicU64,
    app: AtomicU64,
    /// The node to which the client was redirected, or 0.
    redirected_to: AtomicU64,
    /// Bytes that the transport keeps for the client.
    held: AtomicUsize,
    /// The bytes of a partially received frame.
    arriving: AtomicUsize,
    total: Arc<AtomicUsize>,
    /// The other nodes that hold requests or state of this session.
    pub(crate) asked: InFlightRequests,
    pub(super) queue: Mutex<Queue>,
}

pub(super) struct Queue {
    /// Each message with its size, which is cached because measuring a page is expensive.
    pub(super) messages: VecDeque<(usize, ToSession)>,
    bytes: usize,
    /// When the client last read something, or when output began to wait for it.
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
            redirected_to: AtomicU64::new(0),
            weighed: AtomicU64::new(0),
            user: AtomicU64::new(0),
            app: AtomicU64::new(0),
            held: AtomicUsize::new(0),
            arriving: AtomicUsize::new(0),
            total,
            asked: InFlightRequests::default(),
            queue: Mutex::new(Queue {
                messages: VecDeque::new(),
                bytes: 0,
                moved: None,
                open: true,
            }),
        }
    }

    /// The session that owns the mailbox.
    #[must_use]
    pub fn session(&self) -> SessionId {
        self.session
    }

    /// The user, or the session itself before it has authenticated.
    pub(super) fn holder(&self) -> Holder {
        match self.user.load(Ordering::Relaxed) {
            0 => (0, u64::from(self.session.number)),
            user => (user, 0),
        }
    }

    /// The bytes queued here and in the transport, and whether the client has read recently.
    pub(super) fn waits(&self, now: Instant) -> (usize, bool) {
        let queue = lock(&self.queue);
        let bytes = queue.bytes + self.held.load(Ordering::Relaxed);
        let reads = queue.moved.is_some_and(|moved| now < moved + STUCK);
        (bytes, reads)
    }

    /// Records the bytes that have left the mailbox but are still buffered in the transport.
    pub fn note_held(&self, bytes: usize) {
        let before = self.held.swap(bytes, Ordering::Relaxed);
        self.total.fetch_add(bytes, Ordering::Relaxed);
        self.total.fetch_sub(before, Ordering::Relaxed);
    }

    /// The bytes that the transport could not write at its last flush.
    pub(crate) fn held(&self) -> usize {
        self.held.load(Ordering::Relaxed)
    }

    /// Records that the client has read from the transport's buffer. While that buffer is not empty,
    /// moving more messages into it does not show that the client reads.
    pub fn note_read(&self) {
        lock(&self.queue).moved = Some(Instant::now());
    }

    /// Publishes the session's total cost for load shedding.
    pub fn note_spent(&self, units: u64) {
        self.spent.store(units, Ordering::Relaxed);
    }

    /// The [`app_hash`] of the session's app, once it is authenticated.
    pub(super) fn app(&self) -> u64 {
        self.app.load(Ordering::Relaxed)
    }

    /// Records the authenticated user and app.
    pub fn note_user(&self, user: UserId, app: &str) {
        self.app.store(app_hash(app), Ordering::Relaxed);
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

    /// Asks an authenticated client to move to a node, unless it was asked before. Returns whether it did.
    pub(super) fn redirect(&self, to: NodeId) -> bool {
        let is_new = self.user.load(Ordering::Relaxed) != 0 && self.redirected_to().0 == 0;
        if is_new {
            self.redirected_to.store(to.0, Ordering::Release);
            self.raise(Signal::Redirect);
        }
        is_new
    }

    /// The destination of [`Signal::Redirect`].
    pub(crate) fn redirected_to(&self) -> NodeId {
        NodeId(self.redirected_to.load(Ordering::Acquire))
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
        // A slow link loses signals, instead of its connection.
        if matches!(message, ToSession::Signal(Body::Signal(_)))
            && (queue.messages.len() >= TYPING_BEHIND
                || queue.bytes + weight > SIGNAL_BYTES.min(bounds.session_bytes / 2))
        {
            return true;
        }
        if matches!(message, ToSession::Audio(_) | ToSession::AudioDropped)
            && (queue.messages.len() >= AUDIO_BEHIND.min(bounds.session_messages)
                || queue.bytes + weight > bounds.session_bytes)
        {
            return false;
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

    /// Drops the queued messages and signals the connection to close as SLOW_CONSUMER.
    pub(super) fn overflow(&self) {
        self.clear(lock(&self.queue));
        self.raise(Signal::Overflow);
    }

    pub(super) fn shut(&self) {
        self.clear(lock(&self.queue));
    }

    /// Closes the mailbox and drops its messages.
    fn clear(&self, mut queue: MutexGuard<'_, Queue>) {
        queue.open = false;
        let held = std::mem::take(&mut queue.bytes);
        let dropped = std::mem::take(&mut queue.messages);
        drop(queue);
        drop(dropped);
        self.total.fetch_sub(held, Ordering::Relaxed);
        // The transport's buffer is freed when the connection closes.
        self.note_held(0);
    }
}

/// A set of raised signals.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Signals(u8);

impl Signals {
    /// Whether any signal was raised.
    #[must_use]
    pub fn any(self) -> bool {
        self.0 != 0
    }

    /// Whether this signal was raised.
    #[must_use]
    pub fn has(self, signal: Signal) -> bool {
        self.0 & signal as u8 != 0
    }
}

/// The approximate memory use of a message. A shared body counts for each receiver, so the bound also
/// holds when nothing is shared.
pub(super) fn weight(message: &ToSession) -> usize {
    const FIXED: usize = 192;
    match message {
        ToSession::Events(events) => events
            .iter()
            .map(|event| FIXED + event.body.content.len())
            .sum(),
        ToSession::Answer { body, .. } | ToSession::Signal(body) => FIXED + body.encoded_len(),
        ToSession::Receipts(receipts) => FIXED + size_of_val(receipts.as_slice()),
        ToSession::Part { part, .. } => FIXED + part.bytes(),
        ToSession::Restriction(news) => FIXED + news.bytes(),
        ToSession::Verdict { verdict, .. } => match &**verdict {
            Verdict::Replace(content) => FIXED + prost::Message::encoded_len(content),
            Verdict::Allow | Verdict::Refuse(_) => FIXED,
        },
        ToSession::Audio(audio) => FIXED + audio.packet.voice.data.len(),
        ToSession::Attached(_)
        | ToSession::TokensNotBefore(_)
        | ToSession::Service(_)
        | ToSession::Sent { .. }
        | ToSession::Refused { .. }
        | ToSession::Wait { .. }
        | ToSession::SpentBefore { .. }
        | ToSession::ReceiptsUnsubscribed(_)
        | ToSession::AudioDropped
        | ToSession::NotLed(_)
        | ToSession::Led(_)
        | ToSession::Replaced
        | ToSession::Close(_) => FIXED,
    }
}

/// Ignores poisoning, because a panic leaves the queue valid.
pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
