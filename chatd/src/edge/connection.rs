//! The task that drives one session over a transport, for both WebSocket and QUIC.
//!
//! There may be millions of connections, so each is a single hand-written future without a channel or
//! a permanent timer. An idle one holds only its socket, its session and its empty mailbox. Every
//! event wakes the task, which handles its inputs in turns and writes the responses together.
//!
//! While [`WRITE_BYTES`] are queued for the client, the task reads neither from the client nor from
//! the mailbox. One read is at most 16 KiB, and all frames in it are handled. A turn takes at most
//! `TURN_MESSAGES` messages, and the task yields after `TURNS` turns.

use std::{
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use chat_proto::{
    codec::{self, BadRequest, Encoding},
    error::{Code, Refusal},
};
use chatd_core::base::time::Now;
use chatd_core::replication::router;
use chatd_core::rpc::request::{Request, ToShard};
use chatd_core::rpc::session::{Identity, Origin, ToSession};
use chatd_core::runtime::step_session;
use chatd_core::session::{Input, Output, Session, SessionSettings};

use super::admission::ConnectionSlot;
use super::deliveries::Deliveries;
use super::transport::{Arrival, Transport, Unfinished, too_much_before_welcome};
use super::voice;
use crate::base::{clock, planted};
use crate::shards::mailboxes::{Registration, Signal};
use crate::telemetry::metrics::{Closed, Transport as TransportLabel};
use crate::telemetry::refusals::causes;

pub(crate) use super::shared::Shared;

/// The amount of queued output at which a connection stops taking input.
pub(crate) const WRITE_BYTES: usize = 16 * 1024;
/// Messages from shard threads in one turn.
const TURN_MESSAGES: usize = 64;
/// Turns of a task before others run.
const TURNS: usize = 8;
/// How long a closing connection waits for the client to take what was written.
const LINGER_MS: u64 = 3_000;
/// The same for a client that has not authenticated.
const UNAUTHENTICATED_LINGER_MS: u64 = 1_000;
/// The longest wait for the answer to a ping. Half a heartbeat interval applies if that is less.
const PONG_MS: u64 = 30_000;
/// How many times, a second apart, a closed session tries to detach from a shard whose queue is full.
const DETACH_TRIES: u8 = 8;

/// The future of one connection, which completes when the connection has closed.
pub(crate) struct Connection<T: Transport> {
    shared: Arc<Shared>,
    /// Dropped as soon as the connection is over, even if the session is not.
    transport: Option<T>,
    session: Session,
    encoding: Encoding,
    /// Bytes of a frame at most.
    frame_bytes: u32,
    registration: Registration,
    login: Option<Login>,
    /// A precise timer, for which the wheels of `heartbeat` are too coarse. It times a pause or a
    /// retry after a leader change.
    timer: Option<Pin<Box<tokio::time::Sleep>>>,
    /// The client has ignored a request to wait, so nothing is read until the timer fires.
    is_paused: bool,
    heartbeat_ms: u32,
    last_received_ms: u64,
    unfinished: Unfinished,
    pinged: bool,
    /// The mailbox holds a message that closes the session.
    ending: bool,
    phase: Phase,
    /// Why the connection closes, unless it was simply lost.
    reason: Option<Box<Reason>>,
    deliveries: Deliveries,
    /// The connection's slot in admission control.
    place: ConnectionSlot,
    /// The client has been sent WELCOME.
    welcomed: bool,
    /// The authenticator has refused its token and has recorded why.
    login_refused: bool,
}

/// A label of the metric of closed connections. It is boxed, so that an open connection stays small.
struct Reason(&'static str);

type Login = Pin<Box<dyn Future<Output = Result<Identity, Refusal>> + Send>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Open,
    /// The client has until this deadline to read the remaining output.
    Closing {
        until_ms: u64,
    },
    /// The transport is closed, but the session may still have to detach from its shards.
    Gone {
        tries: u8,
    },
}

impl<T: Transport> Connection<T> {
    /// A connection whose transport is ready for frames, and whose client has until
    /// `hello_by_ms` for HELLO.
    pub(crate) fn new(
        shared: &Arc<Shared>,
        settings: &Arc<SessionSettings>,
        transport: T,
        encoding: Encoding,
        place: ConnectionSlot,
        hello_by_ms: u64,
    ) -> Self {
        let now = clock::now();
        let registration = shared.sessions.open();
        let session = Session::new(
            Arc::clone(settings),
            registration.mailbox().session(),
            encoding,
            shared.shards.map(),
            rand::random(),
            now,
        )
        .hello_by(hello_by_ms);
        let label = TransportLabel { transport: T::NAME };
        shared.metrics.connections.get_or_create(&label).inc();
        shared
            .metrics
            .connections_opened
            .get_or_create(&label)
            .inc();
        Self {
            shared: Arc::clone(shared),
            transport: Some(transport),
            session,
            encoding,
            frame_bytes: settings.limits.frame_bytes,
            registration,
            login: None,
            heartbeat_ms: settings.heartbeat_ms,
            last_received_ms: now.mono_ms,
            unfinished: Unfinished::default(),
            pinged: false,
            ending: false,
            phase: Phase::Open,
            reason: None,
            deliveries: Deliveries::new(now.unix_ms),
            timer: None,
            is_paused: false,
            place,
            welcomed: false,
            login_refused: false,
        }
    }

    /// Spawns the connection's task. The future is boxed, because tokio aligns a task to 128 bytes
    /// and the allocator pads a large one by as much again.
    pub(crate) fn spawn(self) {
        tokio::spawn(Box::new(self));
    }

    fn poll_turns(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let mut out = Vec::new();
        for _ in 0..TURNS {
            let now = clock::now();
            let mut progress = self.take_signals(now, &mut out);
            if self.phase == Phase::Open && self.place.poll_ousted(cx).is_ready() {
                self.make_room(cx, now, &mut out);
                progress = true;
            }
            if self.phase == Phase::Open {
                progress |= self.take_login(cx, now, &mut out);
                progress |= self.take_messages(now, &mut out);
                progress |= self.take_arrivals(cx, now, &mut out);
                progress |= self.take_alarm(cx, now, &mut out);
            }
            if !matches!(self.phase, Phase::Gone { .. }) {
                // Input was skipped above while the output was full, and nothing else would wake the
                // task for it.
                let waited = !self.has_room();
                self.flush(cx, now, &mut out);
                progress |= waited && self.has_room();
            }
            if let Phase::Closing { .. } = self.phase
                && let Some(transport) = &mut self.transport
                && transport.poll_closed(cx).is_ready()
            {
                self.gone(now, None, &mut out);
            }
            if let Phase::Gone { tries } = self.phase
                && (self.session.is_over() || tries >= DETACH_TRIES)
            {
                return Poll::Ready(());
            }
            if !progress {
                self.schedule(now);
                return Poll::Pending;
            }
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    fn take_signals(&mut self, now: Now, out: &mut Vec<Output>) -> bool {
        let signals = self.registration.mailbox().take_signals();
        if signals.has(Signal::Map) {
            self.step(now, Input::Map(self.shared.shards.map()), out);
        }
        if signals.has(Signal::Drain) && self.phase == Phase::Open {
            let reconnect_within_ms = self.shared.reconnect_within_ms;
            let drain = Input::Drain {
                reconnect_within_ms,
                endpoint: self.shared.shards.peers().elsewhere(self.session.id()),
            };
            self.step(now, drain, out);
        }
        if signals.has(Signal::Redirect) && self.phase == Phase::Open {
            let to = self.registration.mailbox().redirected_to();
            let redirect = Input::Redirect {
                reconnect_within_ms: super::balance::RECONNECT_WITHIN_MS,
                endpoint: self.shared.shards.peers().client_address(to),
            };
            self.step(now, redirect, out);
        }
        if signals.has(Signal::Overflow) {
            let slow = "this client reads its frames too slowly: connect again and resume";
            self.end(now, Refusal::new(Code::SlowConsumer, slow), out);
        }
        if signals.has(Signal::Stop) {
            let stops = "the server is shutting down: connect again";
            self.end(now, Refusal::new(Code::GoingAway, stops), out);
        }
        if signals.has(Signal::Keys) {
            self.check_key(now, out);
        }
        self.ending |= signals.has(Signal::Ending);
        if signals.has(Signal::Due) {
            self.due(now, out);
        }
        signals.any()
    }

    /// Ends a session whose token was signed by a key that has been withdrawn, as after a leak.
    fn check_key(&mut self, now: Now, out: &mut Vec<Output>) {
        if !self.shared.authenticator.accepts(self.session.key_digest()) {
            let gone = "the token's signing key is no longer accepted: connect with a new token";
            self.end(now, Refusal::new(Code::TokenExpired, gone), out);
        }
    }

    fn due(&mut self, now: Now, out: &mut Vec<Output>) {
        match &mut self.phase {
            Phase::Open => {
                if self
                    .session
                    .deadline_ms()
                    .is_some_and(|at| at <= now.mono_ms)
                {
                    self.step(now, Input::Tick, out);
                }
                self.listen_for_life(now, out);
            }
            Phase::Closing { until_ms } if *until_ms <= now.mono_ms => self.gone(now, None, out),
            Phase::Closing { .. } => {}
            Phase::Gone { tries } => {
                *tries += 1;
                self.step(now, Input::Tick, out);
            }
        }
    }

    fn take_alarm(&mut self, cx: &mut Context<'_>, now: Now, out: &mut Vec<Output>) -> bool {
        if self.is_paused {
            return false;
        }
        let Some(due_ms) = self.session.next_retry_ms() else {
            self.timer = None;
            return false;
        };
        if due_ms <= now.mono_ms {
            self.step(now, Input::Tick, out);
            return true;
        }
        let wait = Duration::from_millis(due_ms - now.mono_ms);
        let alarm = self.timer.insert(Box::pin(tokio::time::sleep(wait)));
        alarm.as_mut().poll(cx).is_ready()
    }

    /// Pings a silent client and then closes it. A client that stalls within a frame is closed too.
    fn listen_for_life(&mut self, now: Now, out: &mut Vec<Output>) {
        let until_ms = self.unfinished.until_ms();
        if self.phase == Phase::Open && until_ms.is_some_and(|until| now.mono_ms >= until) {
            let late = "less than 16 KiB of a frame came in a minute: connect again";
            return self.end(now, Refusal::new(Code::Silent, late), out);
        }
        if self.phase != Phase::Open || now.mono_ms < self.silent_until() {
            return;
        }
        if self.pinged {
            let silent =
                "the connection was idle for too long: send PING at least every heartbeat_ms";
            return self.end(now, Refusal::new(Code::Silent, silent), out);
        }
        self.pinged = true;
        if let Some(transport) = &mut self.transport {
            transport.ping();
        }
    }

    fn silent_until(&self) -> u64 {
        let heartbeat_ms = u64::from(self.heartbeat_ms);
        let asked = self.last_received_ms + heartbeat_ms * 3 / 2;
        let answer_ms = (heartbeat_ms / 2).min(PONG_MS);
        if self.pinged {
            asked + answer_ms
        } else {
            asked
        }
    }

    fn take_login(&mut self, cx: &mut Context<'_>, now: Now, out: &mut Vec<Output>) -> bool {
        let Some(login) = &mut self.login else {
            return false;
        };
        let Poll::Ready(result) = login.as_mut().poll(cx) else {
            return false;
        };
        self.login = None;
        let valid = result.is_ok();
        self.login_refused = !valid && !self.welcomed;
        self.step(now, Input::Authenticated(result), out);
        if valid {
            self.place.token_is_valid();
            // The signal may have come between the verification and now.
            self.check_key(now, out);
        }
        if let (Some(user), Some(app)) = (self.session.user(), self.session.app()) {
            self.registration.mailbox().note_user(user, app);
        }
        true
    }

    /// Closes an evicted connection. The client gets the reason if the socket accepts it at once.
    fn make_room(&mut self, cx: &mut Context<'_>, now: Now, out: &mut Vec<Output>) {
        let full = "the server is full, and HELLO has not come: connect again and send it at once";
        self.end(now, Refusal::new(Code::TooManyConnections, full), out);
        self.flush(cx, now, out);
        self.gone(now, None, out);
    }

    fn take_messages(&mut self, now: Now, out: &mut Vec<Output>) -> bool {
        if self.ending && !self.has_room() {
            return self.skip_to_the_end(now, out);
        }
        let mut taken = 0;
        while taken < TURN_MESSAGES && self.has_room() {
            let Some(message) = self.registration.mailbox().take() else {
                break;
            };
            if let ToSession::Events(events) = &message {
                self.deliveries.note(events);
            }
            self.step(now, Input::Host(message), out);
            taken += 1;
        }
        if !self.welcomed && self.session.is_live() {
            self.welcomed = true;
            if let Some(transport) = &mut self.transport {
                transport.welcomed();
            }
        }
        taken > 0
    }

    /// Skips to the message that ends the session. The client is not reading, so earlier messages
    /// could never be written.
    fn skip_to_the_end(&mut self, now: Now, out: &mut Vec<Output>) -> bool {
        self.ending = false;
        while let Some(message) = self.registration.mailbox().take() {
            if matches!(message, ToSession::Close(_) | ToSession::Replaced) {
                self.step(now, Input::Host(message), out);
                return true;
            }
        }
        false
    }

    fn take_arrivals(&mut self, cx: &mut Context<'_>, now: Now, out: &mut Vec<Output>) -> bool {
        if !self.has_room() {
            return false;
        }
        if self.is_paused
            && let Some(pause) = &mut self.timer
        {
            if pause.as_mut().poll(cx).is_pending() {
                return false;
            }
            (self.timer, self.is_paused) = (None, false);
        }
        let Some(transport) = &mut self.transport else {
            return false;
        };
        let mut arrivals = Vec::new();
        let has_arrivals = transport.poll_arrivals(cx, &mut arrivals).is_ready();
        let arriving = transport.arriving();
        // Datagrams are read after the stream and handled before it, so that FLOOR_RELEASE does not
        // overtake the last packets.
        let has_datagrams = self.take_datagrams(cx, now, out);
        if !has_arrivals {
            self.pause_if_asked();
            return has_datagrams;
        }
        self.registration.mailbox().note_arriving(arriving);
        let is_frame = |arrival: &Arrival| matches!(arrival, Arrival::Frame(_));
        let whole = arrivals.iter().any(is_frame);
        self.unfinished.came(now.mono_ms, whole, arriving);
        self.last_received_ms = now.mono_ms;
        self.pinged = false;
        for arrival in arrivals {
            if self.phase != Phase::Open {
                break;
            }
            match arrival {
                Arrival::Frame(bytes) => {
                    self.shared.metrics.frames_received.inc();
                    planted::frame(self.session.user());
                    self.session.set_next_frame_bytes(bytes.len());
                    let input = self.decode(&bytes);
                    self.step(now, input, out);
                }
                Arrival::Alive => self.session.charge_non_frame_input(now),
                Arrival::Bad(refusal) if refusal.code == Code::FrameTooLarge && !self.welcomed => {
                    let mut refusal = too_much_before_welcome();
                    let limit = self.shared.authenticator.hello_bytes();
                    refusal.message += &format!(" ({limit} bytes in all)");
                    self.step(now, Input::BadFrame(refusal), out);
                }
                Arrival::Bad(refusal) => self.step(now, Input::BadFrame(refusal), out),
                Arrival::Closing(reason) => {
                    self.reason = Some(Box::new(Reason(reason)));
                    self.phase = Phase::Closing {
                        until_ms: now.mono_ms + self.linger_ms(),
                    };
                    self.step(now, Input::Lost, out);
                }
                Arrival::Gone(reason) => self.gone(now, Some(reason), out),
            }
        }
        self.pause_if_asked();
        true
    }

    /// Takes the datagrams that have arrived. They are read only while the session uses push-to-talk, so
    /// that other connections need no memory for waiting on them.
    fn take_datagrams(&mut self, cx: &mut Context<'_>, now: Now, out: &mut Vec<Output>) -> bool {
        for taken in 0..TURN_MESSAGES {
            let is_wanted = self.session.uses_voice() && self.phase == Phase::Open;
            let Some(transport) = &mut self.transport else {
                return taken > 0;
            };
            let Poll::Ready(bytes) = transport.poll_datagram(cx, is_wanted) else {
                return taken > 0;
            };
            self.last_received_ms = now.mono_ms;
            self.session.set_next_frame_bytes(bytes.len());
            match self.decode(&bytes) {
                input if voice::is_audio(&input) => self.step(now, input, out),
                // Other frames depend on their order, which datagrams do not keep.
                _ => self.session.charge_non_frame_input(now),
            }
        }
        true
    }

    fn pause_if_asked(&mut self) {
        if let Some(ms) = self.session.take_pause_ms() {
            self.timer = Some(Box::pin(tokio::time::sleep(Duration::from_millis(ms))));
            self.is_paused = true;
        }
    }

    fn decode(&self, bytes: &bytes::Bytes) -> Input {
        let limit = self.frame_bytes as usize;
        match codec::decode(self.encoding, bytes, limit) {
            Ok(frame) => Input::Frame(frame),
            Err(refusal) => BadRequest::find(self.encoding, bytes, limit)
                .map_or(Input::BadFrame(refusal), Input::BadRequest),
        }
    }

    fn flush(&mut self, cx: &mut Context<'_>, now: Now, out: &mut Vec<Output>) {
        let Some(transport) = &mut self.transport else {
            return;
        };
        let before = transport.held();
        let flushed = transport.poll_flush(cx);
        if self.phase == Phase::Open {
            let (mailbox, held) = (self.registration.mailbox(), transport.held());
            mailbox.note_held(held);
            if 0 < held && held < before {
                mailbox.note_read();
            }
        }
        match flushed {
            Poll::Pending => {}
            Poll::Ready(Ok(())) => self
                .deliveries
                .observe(&self.shared.metrics.delivery_seconds),
            Poll::Ready(Err(_)) => self.gone(now, Some("lost"), out),
        }
    }

    /// Steps the session, and carries out its outputs until there are none.
    fn step(&mut self, now: Now, input: Input, out: &mut Vec<Output>) {
        step_session(&mut self.session, now, input, out);
        self.registration.mailbox().note_spent(self.session.spent());
        while !out.is_empty() {
            for output in std::mem::take(out) {
                self.carry_out(now, output, out);
            }
        }
    }

    fn carry_out(&mut self, now: Now, output: Output, out: &mut Vec<Output>) {
        match output {
            Output::Write { bytes, bulk } => {
                if let (Phase::Open, Some(transport)) = (self.phase, &mut self.transport) {
                    self.shared.metrics.frames_sent.inc();
                    transport.queue(bytes, bulk);
                }
            }
            Output::Voice(output) => {
                let transport = self
                    .transport
                    .as_mut()
                    .filter(|_| self.phase == Phase::Open);
                let mailbox = self.registration.mailbox();
                voice::carry_out(output, transport, mailbox, &self.shared.metrics.voice);
            }
            Output::Authenticate(token) => {
                self.place.hello_received();
                let authenticator = Arc::clone(&self.shared.authenticator);
                let client = self.place.address();
                let login = async move { authenticator.login(token, client).await };
                self.login = Some(Box::pin(login));
            }
            Output::Media { req, body } => {
                let (shared, session) = (&self.shared, self.session.id());
                let user = self.session.user().expect("a live session has a user");
                shared
                    .media
                    .submit(&shared.sessions, Origin { session, req }, user, body);
            }
            Output::Hook(question) => {
                (self.shared.hooks).ask(&self.shared.sessions, self.session.id(), *question)
            }
            Output::Submit(to) => {
                let mailbox = self.registration.mailbox();
                if let Err(to) = self.shared.shards.submit(mailbox, to) {
                    step_session(&mut self.session, now, Input::Overloaded(to), out);
                }
            }
            Output::Unserved => {
                let peers = self.shared.shards.peers();
                let elsewhere = peers.served_elsewhere(self.session.id());
                if let Some(endpoint) = elsewhere {
                    let drain = Input::Drain {
                        reconnect_within_ms: self.shared.reconnect_within_ms,
                        endpoint,
                    };
                    step_session(&mut self.session, now, drain, out);
                }
            }
            Output::Close(refusal) => {
                self.record_refusal(refusal.as_ref());
                if let (Phase::Open, Some(transport)) = (self.phase, &mut self.transport) {
                    let reason = refusal.as_ref().map_or("server", |it| it.code.name());
                    self.reason = Some(Box::new(Reason(reason)));
                    transport.close(refusal.as_ref());
                    self.phase = Phase::Closing {
                        until_ms: now.mono_ms + self.linger_ms(),
                    };
                    self.login = None;
                }
            }
        }
    }

    fn record_refusal(&self, refusal: Option<&Refusal>) {
        if let Some(refusal) = refusal.filter(|_| self.phase == Phase::Open && !self.login_refused)
            && let Some(cause) = causes::of_close(refusal.code, self.welcomed)
        {
            let refusals = &self.shared.metrics.refusals;
            refusals.record(cause, self.place.address(), refusal);
        }
    }

    /// Closes the connection with this refusal, if it is still open.
    fn end(&mut self, now: Now, refusal: Refusal, out: &mut Vec<Output>) {
        if self.phase == Phase::Open {
            self.step(now, Input::Host(ToSession::Close(refusal)), out);
        }
    }

    fn gone(&mut self, now: Now, reason: Option<&'static str>, out: &mut Vec<Output>) {
        if let Some(reason) = reason.filter(|_| self.phase == Phase::Open) {
            self.reason = Some(Box::new(Reason(reason)));
        }
        self.phase = Phase::Gone { tries: 0 };
        self.transport = None;
        self.login = None;
        self.step(now, Input::Lost, out);
    }

    fn linger_ms(&self) -> u64 {
        if self.session.user().is_some() {
            LINGER_MS
        } else {
            UNAUTHENTICATED_LINGER_MS
        }
    }

    fn has_room(&self) -> bool {
        self.phase == Phase::Open
            && self
                .transport
                .as_ref()
                .is_some_and(|transport| transport.queued() < WRITE_BYTES)
    }

    fn schedule(&self, now: Now) {
        let at = match self.phase {
            Phase::Open => {
                let others = [self.session.deadline_ms(), self.unfinished.until_ms()];
                let others = others.into_iter().flatten().min();
                others.map_or(self.silent_until(), |at| at.min(self.silent_until()))
            }
            Phase::Closing { until_ms } => until_ms,
            Phase::Gone { .. } => now.mono_ms,
        };
        self.shared
            .heartbeat
            .schedule(self.registration.mailbox(), Some(at));
    }

    /// Detaches from the shard without stepping the session, which a panic has left invalid. If the
    /// shard's queue is full, the device's next session replaces this one there.
    fn detach(&self) {
        let Some(user) = self.session.user() else {
            return;
        };
        let map = self.shared.shards.map();
        let session = self.session.id();
        let request = Request::Detach { session, user };
        let to = ToShard::new(&map, router::of_user(&map, user), request);
        drop(self.shared.shards.submit(self.registration.mailbox(), to));
    }
}

impl<T: Transport> Future for Connection<T> {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let this = self.get_mut();
        // The waker is registered before any input is taken, so that no wake-up is lost.
        this.registration.mailbox().register(cx.waker());
        ready!(this.poll_turns(cx));
        Poll::Ready(())
    }
}

impl<T: Transport> Drop for Connection<T> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.reason = Some(Box::new(Reason("panic")));
            self.detach();
        }
        let metrics = &self.shared.metrics;
        metrics
            .connections
            .get_or_create(&TransportLabel { transport: T::NAME })
            .dec();
        let closed = Closed {
            transport: T::NAME,
            reason: self.reason.as_ref().map_or("lost", |reason| reason.0),
        };
        metrics.connections_closed.get_or_create(&closed).inc();
    }
}
