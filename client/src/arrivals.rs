//! The buffer between the client's background task and the application, for everything that arrives
//! from the server.
//!
//! It uses one lock per batch instead of a channel, because waiting receipts are merged here and
//! [`crate::State`] must cover exactly what the application has taken. The lock is never held across
//! an await.
//!
//! The session's credits bound the events ([`crate::Config::event_buffer`]). Reconnects between two
//! events are merged into one. At most [`MAX_SIGNALS`] presence and typing signals wait, and the
//! oldest is dropped first. Receipts are merged by maximum for up to [`MAX_RECEIPTS`] pairs of
//! conversation and user. When a new pair does not fit, the client stops reading from its socket
//! until the application takes some.

use std::{
    collections::{HashMap, VecDeque},
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use chat_wire::{
    frame,
    ids::{GroupId, UserId},
};
use futures_util::task::AtomicWaker;

use crate::{
    ConnectError, DetailedEvent, EventDetails, Extras, State, channel_item::ChannelItem,
    config::raise_known,
};

mod events;

pub use events::Events;

/// Signals that wait; the oldest is dropped for one more.
pub(crate) const MAX_SIGNALS: usize = 1024;
/// Pairs of conversation and user whose receipts wait; the client stops reading at this bound.
pub(crate) const MAX_RECEIPTS: usize = 4096;
/// Marks that wait for their confirmation; the oldest is forgotten for one more.
pub(crate) const MAX_MARKS: usize = 4096;

/// An item that the application receives from [`Events`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Incoming {
    /// An inbox event. Events arrive in inbox order, without duplicates.
    Event(frame::Event),
    /// Events that this device has not received are no longer in the inbox. Read CONVERSATIONS and
    /// HISTORY instead. Events continue after `head`.
    Gap {
        /// The oldest event that is still in the inbox.
        oldest: u64,
        /// The newest event when the gap was reported.
        head: u64,
    },
    /// An entry of a channel's log, the user's own messages included. Entries arrive in the order of
    /// their `group_seq`, without gaps or duplicates. Their `inbox_seq` is 0, and they need no ACK.
    ChannelEvent(frame::Event),
    /// Entries of a channel expired before this device had read them.
    ChannelGap {
        /// The channel.
        group: GroupId,
        /// The entry with which the channel continues.
        next_seq: u64,
    },
    /// The backend has deleted a group or channel: drop it with its messages. The user's removal follows
    /// as its last event.
    GroupDeleted(GroupId),
    /// A device of the user changed the account data. Changes are not repeated after a reconnect, and
    /// a `version` that skips a number shows a missed one: call [`crate::Client::account_data`].
    AccountData(frame::AccountDatum),
    /// A user's delivery and read marks in a conversation.
    Receipt(frame::Receipt),
    /// A user came online or went offline.
    Presence(frame::Presence),
    /// A user started or stopped typing.
    Typing(frame::Typing),
    /// The app's backend has sent a signal, such as a piece of a streamed message.
    Signal(Signal),
    /// A session began: the first, or another after a connection was lost.
    Connected(Connected),
    /// The connection was lost; the client is trying again.
    Disconnected {
        /// What ended the connection, for people.
        reason: String,
        /// The pause before the next attempt.
        retry_in: Duration,
    },
    /// The token expires soon and the client has no newer one. Call [`crate::Client::reauth`].
    TokenExpiring {
        /// The time until it expires.
        within: Duration,
    },
    /// The client has ended; nothing follows.
    Closed(ConnectError),
}

/// Data that the app's backend shows in a conversation. It is never stored, and may be lost.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Signal {
    /// The group, or the sender.
    pub conversation: chat_wire::ids::ConversationId,
    /// The user in whose name it is sent.
    pub user: UserId,
    /// A name that the app has chosen, or `stream`.
    pub kind: String,
    /// Its JSON.
    pub data: String,
}

/// The details of a newly opened session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Connected {
    /// The number that WELCOME and the server's logs show.
    pub session: u64,
    /// The id of the session's user.
    pub user: UserId,
    /// The name of the session's user.
    pub name: String,
    /// The cluster's generation.
    pub generation: u32,
    /// The newest event when the session was opened.
    pub inbox_head: u64,
    /// The transport of the session.
    pub transport: TransportKind,
    /// The number of connection attempts that it took.
    pub attempts: u32,
}

/// The transport of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransportKind {
    /// QUIC.
    Quic,
    /// A WebSocket over TLS.
    WebSocketTls,
    /// A WebSocket without TLS.
    WebSocket,
}

impl std::fmt::Display for TransportKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Quic => "QUIC",
            Self::WebSocketTls => "WebSocket with TLS",
            Self::WebSocket => "WebSocket",
        })
    }
}

/// An item that keeps its place in inbox order, because taking it can move the cursor.
#[expect(clippy::large_enum_variant, reason = "nearly every item is an event")]
enum Ordered {
    Event(DetailedEvent),
    Channel(ChannelItem),
    Gap {
        oldest: u64,
        head: u64,
        /// Set if the gap came with a new session.
        begins: Option<Begins>,
    },
    /// A new session and its cursor. The cursor is `None` if a gap follows, so that an application
    /// that exits between the two is told of the gap again.
    Connected(Connected, Option<(u64, Begins)>),
    /// A lost connection. It is ordered between its two sessions, because an application that saw it
    /// after the next one would believe that it is offline.
    Disconnected {
        reason: String,
        retry_in: Duration,
    },
}

/// The state with which a session begins, apart from its cursor.
#[derive(Clone, Copy)]
struct Begins {
    generation: u32,
    marks_version: u64,
    highest_id: i64,
}

struct Waiting {
    ordered: VecDeque<Ordered>,
    signals: VecDeque<Incoming>,
    receipts: HashMap<(u64, u64), frame::Receipt>,
    receipt_order: VecDeque<(u64, u64)>,
    /// The version that the state gets when all receipts are taken.
    marks_version: u64,
    /// Of a session whose gap has not come yet.
    begins: Option<Begins>,
    state: State,
    /// Events taken since the task looked.
    taken: u32,
    /// The same for the events of channels.
    channel_taken: u32,
    fresh_marks: Vec<(u64, i64)>,
    mark_order: VecDeque<u64>,
    last: Option<ConnectError>,
    ended: bool,
    /// The application dropped [`Events`]: what comes is dropped too.
    unwanted: bool,
}

/// The buffer that the client's task fills and the application drains.
pub(crate) struct Arrivals {
    waiting: Mutex<Waiting>,
    consumer: AtomicWaker,
    /// Wakes the client's task.
    pub(crate) driver: AtomicWaker,
    /// Something for [`Arrivals::collect`] is there.
    dirty: AtomicBool,
    /// It should be collected now: the server is about to run out of credits.
    urgent: AtomicBool,
    urgent_at: u32,
    auto_ack: bool,
}

/// What the application has done since the previous collection.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Collected {
    pub(crate) taken: u32,
    pub(crate) acked: u64,
    /// The generation to which the acknowledged number belongs.
    pub(crate) generation: u32,
    pub(crate) marks: Vec<(u64, i64)>,
}

impl Arrivals {
    pub(crate) fn new(state: State, event_buffer: u32, auto_ack: bool) -> Arc<Self> {
        Arc::new(Self {
            waiting: Mutex::new(Waiting {
                ordered: VecDeque::new(),
                signals: VecDeque::new(),
                receipts: HashMap::new(),
                receipt_order: VecDeque::new(),
                marks_version: state.marks_version,
                begins: None,
                mark_order: state.marks.keys().copied().collect(),
                fresh_marks: Vec::new(),
                state,
                taken: 0,
                channel_taken: 0,
                last: None,
                ended: false,
                unwanted: false,
            }),
            consumer: AtomicWaker::new(),
            driver: AtomicWaker::new(),
            dirty: AtomicBool::new(false),
            urgent: AtomicBool::new(false),
            urgent_at: (event_buffer / 4).max(1),
            auto_ack,
        })
    }

    fn lock(&self) -> MutexGuard<'_, Waiting> {
        // Nothing panics while it holds the lock, and a queue is whole after each step.
        self.waiting
            .lock()
            .unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    // ------------------------------------------------------ the client's task

    pub(crate) fn push_events(&self, events: Vec<DetailedEvent>) {
        let mut waiting = self.lock();
        if waiting.unwanted {
            // The session continues even if the application has dropped `Events`.
            waiting.taken = waiting.taken.saturating_add(length(events.len()));
            drop(waiting);
            self.dirty.store(true, Ordering::Release);
            self.urgent.store(true, Ordering::Release);
            return;
        }
        waiting
            .ordered
            .extend(events.into_iter().map(Ordered::Event));
        drop(waiting);
        self.consumer.wake();
    }

    /// If the application has dropped `Events`, the events are never reported as taken, so the session
    /// stops reading channels.
    pub(crate) fn push_channels(&self, items: Vec<ChannelItem>) {
        let mut waiting = self.lock();
        if !waiting.unwanted {
            waiting
                .ordered
                .extend(items.into_iter().map(Ordered::Channel));
        }
        drop(waiting);
        self.consumer.wake();
    }

    /// The number of channel events that were taken since the previous call.
    pub(crate) fn collect_channel_events(&self) -> u32 {
        std::mem::take(&mut self.lock().channel_taken)
    }

    pub(crate) fn push_gap(&self, oldest: u64, head: u64) {
        let mut waiting = self.lock();
        let begins = waiting.begins.take();
        waiting.ordered.push_back(Ordered::Gap {
            oldest,
            head,
            begins,
        });
        drop(waiting);
        self.consumer.wake();
    }

    /// `cursor` is where events go on; a gap says it if it is `None`.
    pub(crate) fn push_connected(
        &self,
        connected: Connected,
        cursor: Option<u64>,
        marks_version: u64,
        highest_id: i64,
    ) {
        let begins = Begins {
            generation: connected.generation,
            marks_version,
            highest_id,
        };
        let mut waiting = self.lock();
        waiting.marks_version = marks_version;
        // Reconnects without anything taken between do not pile up.
        if let [.., Ordered::Connected(..), Ordered::Disconnected { .. }] =
            waiting.ordered.make_contiguous()
        {
            waiting.ordered.pop_back();
        }
        if let Some(Ordered::Connected(..)) = waiting.ordered.back() {
            waiting.ordered.pop_back();
        }
        waiting.begins = cursor.is_none().then_some(begins);
        let begins = cursor.map(|cursor| (cursor, begins));
        waiting
            .ordered
            .push_back(Ordered::Connected(connected, begins));
        drop(waiting);
        self.consumer.wake();
    }

    pub(crate) fn push_disconnected(&self, reason: String, retry_in: Duration) {
        let mut waiting = self.lock();
        if waiting.unwanted {
            return;
        }
        if let Some(Ordered::Disconnected { .. }) = waiting.ordered.back() {
            waiting.ordered.pop_back();
        }
        let lost = Ordered::Disconnected { reason, retry_in };
        waiting.ordered.push_back(lost);
        drop(waiting);
        self.consumer.wake();
    }

    /// Events that wait to be taken, or that the task has not collected: they have used up credits.
    pub(crate) fn unread(&self) -> u32 {
        let waiting = self.lock();
        waiting.taken.saturating_add(length(waiting.events()))
    }

    /// Whether one more receipt fits. Otherwise the task stops reading.
    pub(crate) fn has_capacity(&self) -> bool {
        let waiting = self.lock();
        waiting.unwanted || waiting.receipts.len() < MAX_RECEIPTS
    }

    /// `marks_version` is what the session has without a hole, this one included.
    pub(crate) fn push_receipt(&self, receipt: frame::Receipt, marks_version: u64) {
        let mut waiting = self.lock();
        waiting.marks_version = marks_version;
        if waiting.unwanted {
            return;
        }
        let key = (receipt.conversation, receipt.user);
        if let Some(old) = waiting.receipts.get_mut(&key) {
            old.delivered_up_to = old.delivered_up_to.max(receipt.delivered_up_to);
            old.seen_up_to = old.seen_up_to.max(receipt.seen_up_to);
            old.to_version = old.to_version.max(receipt.to_version);
        } else {
            waiting.receipts.insert(key, receipt);
            waiting.receipt_order.push_back(key);
        }
        drop(waiting);
        self.consumer.wake();
    }

    pub(crate) fn push_signal(&self, signal: Incoming) {
        let mut waiting = self.lock();
        if waiting.unwanted {
            return;
        }
        if waiting.signals.len() >= MAX_SIGNALS {
            waiting.signals.pop_front();
        }
        waiting.signals.push_back(signal);
        drop(waiting);
        self.consumer.wake();
    }

    pub(crate) fn confirm_mark(&self, conversation: u64, seen_up_to: i64) {
        let mut waiting = self.lock();
        if waiting
            .state
            .marks
            .get(&conversation)
            .is_some_and(|mark| *mark <= seen_up_to)
        {
            waiting.state.marks.remove(&conversation);
            waiting.mark_order.retain(|other| *other != conversation);
        }
    }

    pub(crate) fn end(&self, error: ConnectError) {
        let mut waiting = self.lock();
        if !waiting.ended {
            waiting.ended = true;
            waiting.last = Some(error);
        }
        drop(waiting);
        self.consumer.wake();
    }

    pub(crate) fn is_dirty(&self) -> bool {
        self.dirty.load(Ordering::Acquire)
    }

    pub(crate) fn is_urgent(&self) -> bool {
        self.urgent.load(Ordering::Acquire)
    }

    pub(crate) fn collect(&self) -> Collected {
        let mut waiting = self.lock();
        self.dirty.store(false, Ordering::Release);
        self.urgent.store(false, Ordering::Release);
        Collected {
            taken: std::mem::take(&mut waiting.taken),
            acked: waiting.state.acked,
            generation: waiting.state.generation,
            marks: std::mem::take(&mut waiting.fresh_marks),
        }
    }

    // -------------------------------------------------------- the application

    pub(crate) fn state(&self) -> State {
        self.lock().state.clone()
    }

    /// Whether the application has yet to take this event.
    pub(crate) fn awaits(&self, inbox_seq: u64) -> bool {
        let waiting = self.lock();
        !waiting.unwanted && waiting.state.inbox_seq < inbox_seq
    }

    pub(crate) fn ack(&self, inbox_seq: u64) {
        let mut waiting = self.lock();
        if inbox_seq > waiting.state.acked {
            waiting.state.acked = inbox_seq;
            drop(waiting);
            self.touch();
        }
    }

    pub(crate) fn mark(&self, conversation: u64, seen_up_to: i64) {
        let mut waiting = self.lock();
        let known = waiting.state.marks.get(&conversation).copied();
        if known.is_some_and(|known| known >= seen_up_to) {
            return;
        }
        if known.is_none() {
            if waiting.state.marks.len() >= MAX_MARKS
                && let Some(oldest) = waiting.mark_order.pop_front()
            {
                waiting.state.marks.remove(&oldest);
            }
            waiting.mark_order.push_back(conversation);
        }
        waiting.state.marks.insert(conversation, seen_up_to);
        if let Some(fresh) = waiting
            .fresh_marks
            .iter_mut()
            .rev()
            .take(16)
            .find(|fresh| fresh.0 == conversation)
        {
            fresh.1 = seen_up_to;
        } else {
            if waiting.fresh_marks.len() >= MAX_MARKS {
                waiting.fresh_marks.remove(0);
            }
            waiting.fresh_marks.push((conversation, seen_up_to));
        }
        drop(waiting);
        self.touch();
    }

    fn touch(&self) {
        if !self.dirty.swap(true, Ordering::AcqRel) {
            self.driver.wake();
        }
    }

    fn hurry(&self) {
        self.dirty.store(true, Ordering::Release);
        if !self.urgent.swap(true, Ordering::AcqRel) {
            self.driver.wake();
        }
    }

    /// Takes up to `most` items into `out`, and sets `details` for each event. Returns whether there will be more.
    fn take(
        &self,
        out: &mut Vec<Incoming>,
        details: &mut (EventDetails, Extras),
        most: usize,
    ) -> bool {
        let mut waiting = self.lock();
        let was_full = waiting.receipts.len() >= MAX_RECEIPTS;
        let before = out.len();
        let mut touched = false;
        while out.len() - before < most {
            let Some(incoming) = waiting.pop(self.auto_ack, &mut touched, details) else {
                break;
            };
            out.push(incoming);
        }
        let more = out.len() > before || !waiting.ended;
        let urgent = waiting.taken.max(waiting.channel_taken) >= self.urgent_at
            || (was_full && out.len() > before);
        drop(waiting);
        if urgent {
            self.hurry();
        } else if touched {
            self.touch();
        }
        more
    }
}

impl Waiting {
    fn events(&self) -> usize {
        self.ordered
            .iter()
            .filter(|ordered| matches!(ordered, Ordered::Event(_)))
            .count()
    }

    fn begin(&mut self, begins: Begins) {
        self.state.highest_id = begins.highest_id;
        if self.state.generation != begins.generation {
            if self.state.generation != 0 {
                // The numbers of another generation mean nothing.
                self.state.acked = 0;
                self.state.channels.clear();
            }
            self.state.generation = begins.generation;
            self.state.marks_version = begins.marks_version;
        }
    }

    /// Moves a channel's cursor, and returns what the application is shown, if anything.
    fn take_channel(
        &mut self,
        item: ChannelItem,
        touched: &mut bool,
        details: &mut (EventDetails, Extras),
    ) -> Option<Incoming> {
        let cursors = &mut self.state.channels;
        match item {
            ChannelItem::Event(it) => {
                let event = it.event;
                *details = (it.details, it.extras);
                cursors.insert(event.conversation, event.group_seq);
                self.channel_taken = self.channel_taken.saturating_add(1);
                *touched = true;
                return Some(Incoming::ChannelEvent(event));
            }
            ChannelItem::Gap { group, next_seq } => {
                cursors.insert(group, next_seq - 1);
                let group = GroupId(group);
                return Some(Incoming::ChannelGap { group, next_seq });
            }
            ChannelItem::Deleted { group } => return Some(Incoming::GroupDeleted(GroupId(group))),
            ChannelItem::Cursor {
                group,
                seq: Some(seq),
            } => cursors.insert(group, seq),
            ChannelItem::Cursor { group, seq: None } => cursors.remove(&group),
        };
        None
    }

    fn pop(
        &mut self,
        auto_ack: bool,
        touched: &mut bool,
        details: &mut (EventDetails, Extras),
    ) -> Option<Incoming> {
        while let Some(ordered) = self.ordered.pop_front() {
            return Some(match ordered {
                Ordered::Channel(item) => match self.take_channel(item, touched, details) {
                    Some(incoming) => incoming,
                    None => continue,
                },
                Ordered::Event(it) => {
                    let event = it.event;
                    *details = (it.details, it.extras);
                    self.state.inbox_seq = event.inbox_seq;
                    raise_known(&mut self.state.highest_id, event.msg_id);
                    self.taken = self.taken.saturating_add(1);
                    if auto_ack {
                        self.state.acked = event.inbox_seq;
                    }
                    *touched = true;
                    Incoming::Event(event)
                }
                Ordered::Gap {
                    oldest,
                    head,
                    begins,
                } => {
                    self.state.highest_id = 0;
                    if let Some(begins) = begins {
                        self.begin(begins);
                        self.state.marks_version = begins.marks_version;
                    }
                    // A server that was put back from a disk snapshot uses the higher numbers again.
                    if self.state.acked > head {
                        self.state.acked = 0;
                    }
                    self.state.inbox_seq = head;
                    Incoming::Gap { oldest, head }
                }
                Ordered::Connected(connected, begins) => {
                    if let Some((cursor, begins)) = begins {
                        self.begin(begins);
                        self.state.inbox_seq = cursor;
                    }
                    Incoming::Connected(connected)
                }
                Ordered::Disconnected { reason, retry_in } => {
                    Incoming::Disconnected { reason, retry_in }
                }
            });
        }
        if let Some(key) = self.receipt_order.pop_front() {
            let receipt = self.receipts.remove(&key);
            if self.receipts.is_empty() {
                self.state.marks_version = self.marks_version;
            }
            return receipt.map(Incoming::Receipt);
        }
        if let Some(signal) = self.signals.pop_front() {
            return Some(signal);
        }
        self.last.take().map(Incoming::Closed)
    }
}

fn length(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests;
