//! The client side of the protocol, as a state machine without I/O. Its inputs are frames and the
//! time, and its outputs are frames to write and [`Output`]s.
//!
//! A session outlives its connections. [`Session::hello`] begins a connection and
//! [`Session::disconnected`] ends it, and everything unanswered is resent on the next one. Call
//! [`Session::receive`] for each frame, and then take the outputs. Call [`Session::transmit`] while
//! the transport accepts frames, and [`Session::tick`] when [`Session::deadline_ms`] has passed.
//!
//! The session remembers `after` for at most the last 20,000 conversations. In an older one, a reply
//! may be ordered by the shards' clocks alone.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use chat_proto::{
    capability::{Capabilities, Capability},
    frame::{self, Body, Frame},
};
use chat_wire::{ids::ClientId, limits};

use crate::{Backoff, Refused, State};

mod channels;
mod credits;
mod idle_timeout;
mod incoming;
mod marks;
mod outgoing;
mod output;
mod requests;
mod seen;

use channels::Channels;
use credits::Credits;
use idle_timeout::IdleTimeout;
use marks::{Marks, ReceiptOutcome};
pub(crate) use outgoing::KEPT_MS;
use outgoing::{Outgoing, Verdict};
pub(crate) use output::{Attached, Output, Tally};
use requests::Requests;
use seen::Seen;

/// For how long the answer to HELLO is awaited, ms.
const HELLO_TIMEOUT_MS: u64 = 10_000;
/// For how long the answer to PING is awaited, ms.
const PONG_MS: u64 = 10_000;
/// The shorter PING timeout while a request is waiting, so that failover is faster, ms.
const URGENT_PONG_MS: u64 = 5_000;
/// The idle time after which a waiting request triggers a PING, ms. On QUIC nothing else reveals that
/// a server was killed.
const PENDING_PING_INTERVAL_MS: u64 = 2_000;
/// A PING waits behind a large request, whose progress a TCP proxy hides. Its timeout allows for 16 kbit/s.
const SLOWEST_BYTES_PER_MS: u64 = 2;
/// Smaller requests fit into the ordinary timeout.
const SMALL_REQUEST_BYTES: u64 = 4_000;
/// No heartbeat is shorter, ms.
const SHORTEST_HEARTBEAT_MS: u64 = 25_000;
/// Groups whose marks are followed; for one more the oldest is followed no longer after a reconnect.
const MAX_FOLLOWED: usize = 64;

/// The settings of a session, which never change.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Settings {
    pub(crate) device: u64,
    /// Events that may be on their way or wait to be taken.
    pub(crate) event_buffer: u32,
    pub(crate) backoff: Backoff,
    /// Acknowledged messages that are kept for another generation.
    pub(crate) kept: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Detached,
    /// HELLO has been sent.
    Greeting {
        until_ms: u64,
    },
    /// WELCOME has arrived, but RESUMED or GAP has not.
    Resuming,
    Attached,
}

pub(crate) struct Session {
    settings: Settings,
    phase: Phase,
    /// The last event received; none before the first session of a fresh device.
    cursor: Option<u64>,
    /// See [`State::highest_id`].
    highest_id: i64,
    generation: u32,
    resume_token: Bytes,
    welcome: Option<Box<frame::Welcome>>,
    user: u64,
    /// The user whose token every connection must have.
    pub(crate) only_user: Option<u64>,
    /// The capabilities in HELLO.
    pub(crate) announced: &'static [Capability],
    capabilities: Capabilities,

    acked: u64,
    ack_due: bool,
    marks: Marks,
    channels: Channels,
    device_name: String,

    seen: Seen,
    outgoing: Outgoing,
    requests: Requests,
    control: VecDeque<Frame>,

    credits: Credits,
    bulk_due: u32,
    bulk_window: u32,

    in_flight_limit: usize,
    heartbeat_ms: u64,
    longest_heartbeat_ms: u64,
    silent_losses: u32,
    idle_timeout: IdleTimeout,
    last_received_ms: u64,
    /// Since when something has been in flight all the time.
    waiting_since_ms: u64,
    pong_by_ms: Option<u64>,
    unanswered_pings: u32,
    /// The last value that [`Session::observe_progress`] was given.
    progress: u64,
    /// The bytes beyond [`SMALL_REQUEST_BYTES`] of the requests in flight, by their `req`.
    large_requests: BTreeMap<u32, u64>,
    tally: Tally,
}

impl Session {
    /// A session that has never been connected. `resume` is where a device goes on.
    pub(crate) fn new(settings: Settings, resume: Option<State>, seed: u64) -> Self {
        let state = resume.clone().unwrap_or_default();
        Self {
            settings,
            phase: Phase::Detached,
            cursor: resume.is_some().then_some(state.inbox_seq),
            highest_id: state.highest_id,
            generation: state.generation,
            resume_token: Bytes::new(),
            welcome: None,
            user: 0,
            only_user: None,
            announced: &[
                Capability::Edits,
                Capability::Accounts,
                Capability::Voice,
                Capability::Channels,
                Capability::Moderation,
                Capability::Threads,
                Capability::Pins,
                Capability::Signals,
            ],
            capabilities: Capabilities::default(),
            acked: state.acked.min(state.inbox_seq),
            ack_due: false,
            channels: Channels::new(&state.channels, settings.event_buffer),
            device_name: String::new(),
            marks: Marks::new(state.marks_version, state.marks),
            seen: Seen::new(),
            outgoing: Outgoing::new(settings.backoff, settings.kept, seed),
            requests: Requests::new(settings.backoff, seed),
            control: VecDeque::new(),
            credits: Credits::new(0, settings.event_buffer, 0),
            bulk_due: 0,
            bulk_window: 1,
            in_flight_limit: 1,
            heartbeat_ms: SHORTEST_HEARTBEAT_MS,
            longest_heartbeat_ms: u64::MAX,
            silent_losses: 0,
            idle_timeout: IdleTimeout::default(),
            last_received_ms: 0,
            waiting_since_ms: 0,
            pong_by_ms: None,
            unanswered_pings: 0,
            progress: 0,
            large_requests: BTreeMap::new(),
            tally: Tally::default(),
        }
    }

    /// Caps the heartbeat of the next connection, because a NAT or proxy may time out sooner than the
    /// server assumes.
    pub(crate) const fn limit_heartbeat(&mut self, longest_ms: u64) {
        self.longest_heartbeat_ms = longest_ms;
    }

    /// Sets the name that each HELLO gives the device.
    pub(crate) fn name_device(&mut self, name: &str) {
        name.clone_into(&mut self.device_name);
    }

    /// Begins a connection. `unread` events wait for the application already.
    pub(crate) fn hello(&mut self, now_ms: u64, token: String, unread: u32) {
        self.phase = Phase::Greeting {
            until_ms: now_ms + HELLO_TIMEOUT_MS,
        };
        self.last_received_ms = now_ms;
        self.pong_by_ms = None;
        self.unanswered_pings = 0;
        self.large_requests.clear();
        self.credits = Credits::new(now_ms, self.settings.event_buffer, unread);
        self.bulk_due = 0;
        self.control.clear();
        self.control.push_back(
            Body::Hello(frame::Hello {
                min_version: *limits::VERSIONS.start(),
                max_version: *limits::VERSIONS.end(),
                token,
                device: self.settings.device,
                capabilities: self
                    .announced
                    .iter()
                    .map(|it| it.name().to_owned())
                    .collect(),
                resume: self.cursor.map(|inbox_seq| frame::Resume {
                    inbox_seq,
                    marks_version: self.marks.version(),
                    generation: self.generation,
                    highest_id: self.highest_id,
                    resume_token: self.resume_token.clone(),
                }),
                event_credits: Some(self.credits.grant().unwrap_or(0)),
                device_name: self.device_name.clone(),
            })
            .into(),
        );
    }

    /// The other end closed the connection without a reason, as a proxy does with an idle one.
    pub(crate) fn closed_without_reason(&mut self, now_ms: u64) {
        if self.phase == Phase::Attached {
            let idle_ms = now_ms.saturating_sub(self.last_received_ms);
            self.idle_timeout.closed(now_ms, idle_ms);
        }
    }

    /// Ends the connection. Everything unanswered is resent on the next one.
    pub(crate) fn disconnected(&mut self) {
        self.phase = Phase::Detached;
        self.control.clear();
        self.outgoing.disconnected();
        self.requests.disconnected();
    }

    /// The client has paused reading, so the server's silence must not count as a timeout.
    pub(crate) fn not_listening(&mut self, now_ms: u64) {
        if self.phase == Phase::Attached {
            self.last_received_ms = now_ms;
            self.pong_by_ms = None;
        }
    }

    pub(crate) fn tally(&self) -> Tally {
        self.tally
    }

    // ------------------------------------------------------------ application

    /// Queues a message. `acknowledged` ones of an earlier process are only kept.
    pub(crate) fn send(&mut self, id: ClientId, mut send: frame::Send) -> u64 {
        if send.after == 0
            && let Some(conversation) = self.outgoing.conversation_of(&send)
        {
            send.after = self.seen.highest(conversation);
        }
        self.outgoing.push(id, send)
    }

    /// Refuses the queued replies in threads, if the session is attached to a server without threads.
    pub(crate) fn refuse_unsupported(&mut self, out: &mut Vec<Output>) {
        if self.phase != Phase::Attached || self.capabilities.has(Capability::Threads) {
            return;
        }
        let removed = self.outgoing.remove_threaded().into_iter();
        out.extend(removed.map(|done| Output::SendRefused {
            ticket: done.ticket,
            id: done.id,
            refused: Refused::unsupported(Capability::Threads),
        }));
    }

    /// Keeps a message that an earlier process had acknowledged.
    pub(crate) fn keep(&mut self, id: ClientId, send: frame::Send) {
        self.outgoing.keep(id, send);
    }

    pub(crate) fn abandon(&mut self, id: ClientId, out: &mut Vec<Output>) {
        if let Some(ticket) = self.outgoing.abandon(id) {
            out.push(Output::Abandoned { ticket, id });
        }
    }

    pub(crate) fn request(&mut self, body: Body) -> u64 {
        self.requests.push(body)
    }

    /// Nobody waits for the answer any more.
    pub(crate) fn forget_request(&mut self, ticket: u64) {
        self.requests.forget(ticket);
    }

    pub(crate) fn open_requests(&self) -> usize {
        self.requests.len()
    }

    /// Not answered and not repeated.
    pub(crate) fn typing(&mut self, typing: frame::Typing) {
        if self.phase == Phase::Attached && self.control.len() < 64 {
            self.control.push_back(Body::Typing(typing).into());
        }
    }

    /// Queues audio, unless a second of it waits already.
    pub(crate) fn voice(&mut self, voice: frame::Voice) {
        if self.phase == Phase::Attached && self.control.len() < 50 {
            self.control.push_back(Body::Voice(voice).into());
        }
    }

    /// The application has taken `events`, and acknowledged in this generation.
    pub(crate) fn taken(&mut self, events: u32, acked: u64, generation: u32) {
        self.credits.release(events);
        if generation != self.generation {
            return;
        }
        let acked = acked.min(self.cursor.unwrap_or(0));
        if acked > self.acked {
            self.acked = acked;
            self.ack_due = true;
        }
    }

    /// The application has taken so many events of channels.
    pub(crate) const fn channel_events_taken(&mut self, events: u32) {
        self.channels.taken(events);
    }

    /// Seen up to here; repeated until it is confirmed.
    pub(crate) fn mark(&mut self, conversation: u64, seen_up_to: i64, out: &mut Vec<Output>) {
        if self.marks.mark(conversation, seen_up_to) {
            out.push(Output::MarkConfirmed {
                conversation,
                seen_up_to,
            });
        }
    }

    // ------------------------------------------------------------------- time

    /// When [`Session::tick`] is due.
    pub(crate) fn deadline_ms(&self) -> u64 {
        let heartbeat = match self.phase {
            Phase::Detached => return u64::MAX,
            Phase::Greeting { until_ms } => return until_ms,
            Phase::Resuming => return self.last_received_ms + HELLO_TIMEOUT_MS,
            Phase::Attached => self.pong_by_ms.unwrap_or(self.next_ping_ms()),
        };
        heartbeat
            .min(self.outgoing.deadline_ms())
            .min(self.requests.deadline_ms())
    }

    fn in_flight(&self) -> usize {
        self.requests.in_flight() + self.outgoing.in_flight()
    }

    /// When the next PING is due.
    fn next_ping_ms(&self) -> u64 {
        let heartbeat = self.last_received_ms
            + self
                .heartbeat_ms
                .min(self.idle_timeout.heartbeat_ms(self.last_received_ms));
        if self.in_flight() == 0 {
            return heartbeat;
        }
        heartbeat.min(self.last_received_ms.max(self.waiting_since_ms) + PENDING_PING_INTERVAL_MS)
    }

    fn pong_timeout_ms(&self) -> u64 {
        if self.in_flight() == 0 {
            return PONG_MS;
        }
        let bytes = self.large_requests.values().max().unwrap_or(&0);
        // An earlier timeout may mean that the link is slower still.
        URGENT_PONG_MS + ((bytes / SLOWEST_BYTES_PER_MS) << self.silent_losses.min(2))
    }

    /// Sends PING, unless the handshake is under way.
    pub(crate) fn ping(&mut self, now_ms: u64) {
        if self.phase == Phase::Attached {
            self.control.push_back(Body::Ping(frame::Ping {}).into());
            self.unanswered_pings += 1;
            self.pong_by_ms
                .get_or_insert(now_ms + self.pong_timeout_ms());
        }
    }

    /// Whether the server has answered HELLO and every PING.
    pub(crate) fn is_confirmed(&self) -> bool {
        self.phase == Phase::Attached && self.unanswered_pings == 0
    }

    /// Whether HELLO has no answer yet.
    pub(crate) const fn is_greeting(&self) -> bool {
        matches!(self.phase, Phase::Greeting { .. })
    }

    /// Whether the handshake or a request waits for its answer.
    pub(crate) fn is_waiting(&self) -> bool {
        self.phase != Phase::Attached || self.in_flight() > 0
    }

    /// Takes the transport's counter before each tick. PONG is awaited for as long as that rises.
    pub(crate) fn observe_progress(&mut self, now_ms: u64, progress: u64) {
        if std::mem::replace(&mut self.progress, progress) != progress {
            self.pong_by_ms = self.pong_by_ms.map(|by| by.max(now_ms + PONG_MS));
        }
    }

    /// Time has passed.
    pub(crate) fn tick(&mut self, now_ms: u64, out: &mut Vec<Output>) {
        let lost = |reason: &str| Output::Lost {
            reason: reason.to_owned(),
            retry_after_ms: 0,
        };
        match self.phase {
            Phase::Detached => {}
            Phase::Greeting { until_ms } => {
                if now_ms >= until_ms {
                    out.push(lost("no answer to HELLO within 10 s"));
                }
            }
            Phase::Resuming => {
                if now_ms >= self.last_received_ms + HELLO_TIMEOUT_MS {
                    out.push(lost("no answer to the resume within 10 s"));
                }
            }
            Phase::Attached => {
                if self.pong_by_ms.is_some_and(|by| now_ms >= by) {
                    // A middlebox may have dropped the idle connection, so ping sooner next time.
                    self.silent_losses = (self.silent_losses + 1).min(16);
                    out.push(Output::Silent);
                } else if self.pong_by_ms.is_none() && now_ms >= self.next_ping_ms() {
                    self.ping(now_ms);
                }
                self.outgoing.tick(now_ms);
                self.requests.tick(now_ms);
            }
        }
    }

    // --------------------------------------------------------------- to server

    /// Writes at most one frame; false if there is none.
    pub(crate) fn transmit(&mut self, now_ms: u64, write: &mut impl FnMut(&Frame)) -> bool {
        if let Some(frame) = self.control.pop_front() {
            write(&frame);
            return true;
        }
        if self.phase != Phase::Attached {
            return false;
        }
        if self.ack_due {
            self.ack_due = false;
            let inbox_seq = self.acked;
            write(&Body::Ack(frame::Ack { inbox_seq }).into());
            return true;
        }
        if let Some(n) = self.credits.grant() {
            let lane = frame::Lane::Events.into();
            write(&Body::Credit(frame::Credit { lane, n }).into());
            return true;
        }
        if self.bulk_due >= (self.bulk_window / 2).max(1) {
            let n = std::mem::take(&mut self.bulk_due);
            let lane = frame::Lane::Bulk.into();
            write(&Body::Credit(frame::Credit { lane, n }).into());
            return true;
        }
        if let Some(mark) = self.marks.next() {
            write(&Body::Mark(mark).into());
            return true;
        }
        self.channels
            .read(|get| self.requests.push(Body::History(get)));
        let in_flight = self.in_flight();
        if in_flight >= self.in_flight_limit {
            return false;
        }
        if in_flight == 0 {
            self.waiting_since_ms = now_ms;
        }
        let write = &mut |frame: &Frame| {
            let bytes = prost::Message::encoded_len(frame) as u64;
            if bytes > SMALL_REQUEST_BYTES {
                self.large_requests
                    .insert(frame.req, bytes - SMALL_REQUEST_BYTES);
            }
            write(frame);
        };
        let req = self.requests.next_req();
        if self.requests.transmit(req, write) {
            return true;
        }
        if let Some(attempt) = self.outgoing.transmit(now_ms, req, write) {
            self.tally.sent += 1;
            self.tally.resent += u64::from(attempt.again);
            self.tally.resubmitted += u64::from(attempt.resubmission);
            return true;
        }
        false
    }
}

/// Random numbers that only spread retries: SplitMix64.
fn next_random(state: &mut u64) -> u64 {
    *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    chat_wire::ids::mix64(*state)
}

#[cfg(test)]
mod tests;
