//! The client's background task, which connects the session to a transport, the queue and the
//! application. Each client has one. It reads, handles and writes frames in batches.

use std::{
    sync::{Arc, atomic::Ordering},
    task::{Context, Poll},
    time::Duration,
};

use chat_proto::frame::Body;
use chat_wire::{error::Code, frame};
use tokio::time::Instant;

use crate::{
    ConnectError, Endpoint, Refused, Token, TransportKind,
    error::TransportError,
    shared::{Command, MAX_REQUESTS},
    transport::{Connector, Transport},
};

mod choice;
mod deliver;
mod state;
mod successor;
mod token;

pub(crate) use state::Driver;
use state::{Cause, End};

/// Commands and batches of frames taken in one pass, before writing.
const PASS: usize = 256;
/// The interval at which QUIC is checked for a stall while an answer is awaited.
const STALL_CHECK_MS: u64 = 250;
/// For this long, the HELLO of an abandoned connection can still arrive and replace the next session (R16, R25).
const LATE_HELLO: Duration = Duration::from_secs(15);

/// Runs until the application closes the client or the server refuses it.
pub(crate) async fn run(mut driver: Driver) {
    let error = match reconnect_loop(&mut driver).await {
        Ok(never) => match never {},
        Err(error) => error,
    };
    finish(driver, error).await;
}

enum Never {}

async fn reconnect_loop(driver: &mut Driver) -> Result<Never, ConnectError> {
    let connector = Connector::new(&driver.config, &driver.options)?;
    let mut failures = 0_u32;
    let mut successor = None;
    let mut refused_since = None;
    let mut abandoned_hello_at = None;
    // The last failure at each address before the first session, in the order of the first attempts.
    let mut causes: Vec<(Endpoint, String)> = Vec::new();
    loop {
        let own = driver.config.endpoint_at(driver.turn);
        let target = driver.next_endpoint.as_ref().unwrap_or(own).clone();
        let before = driver.shared.counts.connects.load(Ordering::Relaxed);
        let end = one_connection(driver, &connector, &mut successor).await;
        if matches!(end, End::Leave(_)) && driver.session.is_greeting() {
            abandoned_hello_at = Some(Instant::now());
        }
        driver.session.disconnected();
        driver.renewal = None;
        driver.is_stalled = false;
        driver.collect_at_ms = None;
        driver.leave_at_ms = None;
        if driver.is_closing() {
            return Err(ConnectError::Closed);
        }
        if driver.shared.counts.connects.load(Ordering::Relaxed) > before {
            driver.shared.voice.disconnected();
            failures = 0;
            driver.attempts = 0;
            refused_since = None;
        }
        let end = driver.retry_refused_token(end, &mut refused_since);
        // The server's advice holds even if the application resumes.
        let mut advised = Duration::ZERO;
        let (reason, pause) = match end {
            End::Final(ConnectError::Replaced)
                if abandoned_hello_at
                    .take()
                    .is_some_and(|at| at.elapsed() < LATE_HELLO) =>
            {
                (
                    "an earlier HELLO of this client arrived late".to_owned(),
                    Duration::ZERO,
                )
            }
            End::Final(error) => return Err(error),
            End::Leave(cause) => (cause.reason().to_owned(), Duration::ZERO),
            // Nothing serves the client meanwhile, so it waits no longer than after any other loss.
            End::Goaway { pause_ms } => {
                let longest = driver.config.backoff.pause(1, rand::random());
                (
                    Cause::Goaway.reason().to_owned(),
                    Duration::from_millis(pause_ms).min(longest),
                )
            }
            End::Lost { reason, pause_ms } => {
                failures = failures.saturating_add(1);
                advised = Duration::from_millis(pause_ms);
                let pause = driver.config.backoff.pause(failures, rand::random());
                (reason, pause.max(advised))
            }
        };
        if driver.ready.is_some() {
            match causes.iter_mut().find(|(at, _)| *at == target) {
                Some((_, cause)) => cause.clone_from(&reason),
                None => causes.push((target, reason.clone())),
            }
        }
        if driver.ready.is_some()
            && driver.started.elapsed() + pause > driver.config.connect_timeout
        {
            return Err(ConnectError::Unreachable {
                endpoint: driver.config.endpoint.to_string(),
                attempts: driver.attempts,
                last: describe_causes(&causes),
            });
        }
        tracing::debug!(%reason, ?pause, "the connection is lost");
        driver.shared.arrivals.push_disconnected(reason, pause);
        let shared = Arc::clone(&driver.shared);
        let resumed = async {
            tokio::time::sleep(advised).await;
            shared.resumed.notified().await;
        };
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            () = resumed => {
                driver.resumed();
                failures = 0;
            }
            () = shared.close.notified() => return Err(ConnectError::Closed),
        }
    }
}

/// The cause at the first address, and each different one with its address.
fn describe_causes(causes: &[(Endpoint, String)]) -> String {
    let is_new = |at: usize| causes[..at].iter().all(|(_, it)| *it != causes[at].1);
    let parts = (0..causes.len())
        .filter(|at| is_new(*at))
        .map(|at| match &causes[at] {
            (_, cause) if at == 0 => cause.clone(),
            (endpoint, cause) => format!("at {endpoint}: {cause}"),
        });
    Vec::from_iter(parts).join("; ")
}

/// Runs one session: on `successor` if the last session left one, and may leave one in turn.
async fn one_connection(
    driver: &mut Driver,
    connector: &Connector,
    successor: &mut Option<Transport>,
) -> End {
    driver.attempts += 1;
    let reuses_token = successor.is_some() && driver.fetched_token.is_some();
    let shared = Arc::clone(&driver.shared);
    let (token, mut transport) = loop {
        let resumed = driver.choice.next_resume(&shared);
        tokio::select! {
            opened = Box::pin(open(driver, connector, successor.take())) => match opened {
                Ok(opened) => break opened,
                Err(end) => return end,
            },
            () = resumed => driver.resumed(),
            () = shared.close.notified() => return End::Final(ConnectError::Closed),
        }
    };
    driver.transport_kind = transport.kind();
    driver.forget_unwanted();
    let unread = driver.shared.arrivals.unread();
    let longest_ms = match (driver.config.heartbeat, transport.kind()) {
        (Some(heartbeat), _) => u64::try_from(heartbeat.as_millis()).unwrap_or(u64::MAX),
        // NAT mappings for UDP expire quickly. The jitter keeps clients from pinging together.
        (None, TransportKind::Quic) => rand::random_range(23_000..=27_000),
        (None, _) => u64::MAX,
    };
    driver.session.limit_heartbeat(longest_ms);
    let now_ms = driver.now_ms();
    driver.session.hello(now_ms, token, unread);
    let (end, next) = successor::serve(driver, connector, &mut transport).await;
    *successor = next;
    match end {
        // The next attempt asks the token source.
        End::Final(ConnectError::Refused(refused))
            if reuses_token && refused.code == Some(Code::TokenExpired) =>
        {
            return End::lost(refused);
        }
        End::Final(_) => transport.close().await,
        End::Leave(Cause::Goaway) | End::Goaway { .. } => successor::close(transport).await,
        End::Leave(Cause::Stalled) => driver.choice.went_silent(transport.kind()),
        End::Leave(Cause::Resumed) | End::Lost { .. } => {}
    }
    end
}

/// Gets a token, and opens a connection unless one is open already.
async fn open(
    driver: &mut Driver,
    connector: &Connector,
    dialled: Option<Transport>,
) -> Result<(String, Transport), End> {
    // An open connection has only 5 s for HELLO, so it does not wait for a token source.
    let token = match (&dialled, &driver.fetched_token) {
        (Some(_), Some(token)) => token.clone(),
        _ => driver.token().await?,
    };
    if let Some(transport) = dialled {
        return Ok((token, transport));
    }
    let (endpoint, name) = driver.next_target();
    let connected = connector.connect(&endpoint, &name, driver.choice.preference());
    Ok((token, connected.await.map_err(ended)?))
}

fn ended(error: TransportError) -> End {
    if let TransportError::Closed { code, reason } = &error {
        let code_known = Code::from_number(*code);
        if code_known == Some(Code::Replaced) {
            return End::Final(ConnectError::Replaced);
        }
        if let Some(code) = code_known
            && (200..300).contains(&code.number())
            && code != Code::TokenExpired
        {
            return End::Final(ConnectError::Refused(Refused::new(code, reason.clone())));
        }
    }
    End::lost(error)
}

impl Driver {
    /// Where the next attempt goes, and the name that its certificate must have.
    fn next_target(&mut self) -> (Endpoint, String) {
        // A node that GOAWAY names must present a certificate for the configured name.
        if let Some(named) = self.next_endpoint.take() {
            return (named, self.config.endpoint.host().to_owned());
        }
        let own = self.config.endpoint_at(self.turn);
        // However this connection ends, another node is asked next.
        self.turn = self.turn.wrapping_add(1);
        (own.clone(), own.host().to_owned())
    }

    /// Does all work that is possible now. It is ready when the connection has ended.
    fn pass(&mut self, cx: &mut Context<'_>, transport: &mut Transport) -> Poll<End> {
        self.shared.arrivals.driver.register(cx.waker());
        loop {
            let mut progress = false;
            match self.read_frames(cx, transport) {
                Ok(read) => progress |= read,
                Err(end) => return Poll::Ready(end),
            }
            progress |= self.take_commands(cx);
            // The flag is read before `collect`, so that a close from another thread cannot overtake the last marks and ACK.
            let closing = self.is_closing();
            progress |= self.collect();
            let leave = self.time(transport).map(End::Leave);
            if let Some(end) = self.deliver().or(leave) {
                return Poll::Ready(end);
            }
            self.poll_renewal(cx);
            match self.write(cx, transport) {
                Ok(all) => {
                    if closing && all {
                        return Poll::Ready(End::Final(ConnectError::Closed));
                    }
                }
                Err(error) => return Poll::Ready(ended(error)),
            }
            self.persist_finished();
            if !progress && self.rest(cx) {
                return Poll::Pending;
            }
        }
    }

    fn read_frames(
        &mut self,
        cx: &mut Context<'_>,
        transport: &mut Transport,
    ) -> Result<bool, End> {
        if !self.shared.arrivals.has_capacity() {
            let now_ms = self.now_ms();
            self.session.not_listening(now_ms);
            return Ok(false);
        }
        let now_ms = self.now_ms();
        let mut progress = false;
        while self.frames.len() < PASS {
            match transport.poll_read(cx, &mut self.frames) {
                Poll::Ready(Ok(())) => progress = true,
                Poll::Ready(Err(error)) => {
                    // What came before the end still counts: an ERROR says why.
                    self.receive(now_ms);
                    if let Some(end) = self.deliver() {
                        return Err(end);
                    }
                    if let Some(at) = self.leave_at_ms {
                        let pause_ms = at.saturating_sub(now_ms);
                        return Err(End::Goaway { pause_ms });
                    }
                    if matches!(error, TransportError::Ended | TransportError::Io(_)) {
                        self.session.closed_without_reason(now_ms);
                    }
                    return Err(ended(error));
                }
                Poll::Pending => break,
            }
        }
        self.receive(now_ms);
        Ok(progress)
    }

    fn receive(&mut self, now_ms: u64) {
        for frame in self.frames.drain(..) {
            self.session.receive(now_ms, frame, &mut self.outputs);
        }
    }

    fn take_commands(&mut self, cx: &mut Context<'_>) -> bool {
        if self.session.open_requests() >= MAX_REQUESTS {
            self.forget_unwanted();
            if self.session.open_requests() >= MAX_REQUESTS {
                return false;
            }
        }
        let Poll::Ready(count) = self.commands.poll_recv_many(cx, &mut self.taken, PASS) else {
            return false;
        };
        if count == 0 {
            // The last client is gone.
            self.shared.closing.store(true, Ordering::Release);
            return false;
        }
        let mut taken = std::mem::take(&mut self.taken);
        for command in taken.drain(..) {
            self.command(command);
        }
        self.taken = taken;
        true
    }

    /// Requests whose caller has given up are not repeated.
    fn forget_unwanted(&mut self) {
        self.requests.retain(|ticket, answer| {
            let wanted = !answer.is_closed();
            if !wanted {
                self.session.forget_request(*ticket);
            }
            wanted
        });
    }

    fn command(&mut self, command: Command) {
        match command {
            Command::Send { id, send, answer } => {
                let is_in_thread = send.thread != 0;
                let ticket = self.session.send(id, *send);
                if is_in_thread {
                    self.session.refuse_unsupported(&mut self.outputs);
                }
                if let Some(answer) = answer {
                    self.sends.insert(ticket, answer);
                }
            }
            Command::Abandon(id) => self.session.abandon(id, &mut self.outputs),
            Command::Request { body, answer } => {
                let ticket = self.session.request(*body);
                self.requests.insert(ticket, answer);
            }
            Command::Typing(typing) => self.session.typing(typing),
            Command::Voice(voice) => self.session.voice(voice),
            Command::Reauth { token, answer } => {
                if let Token::Fixed(fixed) = &mut self.config.token {
                    fixed.clone_from(&token);
                }
                let ticket = self.session.request(Body::Reauth(frame::Reauth { token }));
                self.requests.insert(ticket, answer);
            }
        }
    }

    /// What the application has taken, acknowledged and seen.
    fn collect(&mut self) -> bool {
        let arrivals = &self.shared.arrivals;
        if !arrivals.is_dirty() {
            return false;
        }
        let now_ms = u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX);
        let at = *self
            .collect_at_ms
            .get_or_insert(now_ms + self.config.ack_delay_ms);
        if !arrivals.is_urgent() && now_ms < at && !self.shared.closing.load(Ordering::Acquire) {
            return false;
        }
        self.collect_at_ms = None;
        let collected = arrivals.collect();
        self.session
            .channel_events_taken(arrivals.collect_channel_events());
        self.session
            .taken(collected.taken, collected.acked, collected.generation);
        for (conversation, seen_up_to) in collected.marks {
            self.session
                .mark(conversation, seen_up_to, &mut self.outputs);
        }
        true
    }

    /// Runs the timers, and returns the cause if the connection should be replaced.
    fn time(&mut self, transport: &mut Transport) -> Option<Cause> {
        let now_ms = self.now_ms();
        if self.session.deadline_ms() <= now_ms {
            self.session.observe_progress(now_ms, transport.progress());
            self.session.tick(now_ms, &mut self.outputs);
        }
        if self.leave_at_ms.is_some_and(|at| at <= now_ms) {
            return Some(Cause::Goaway);
        }
        self.check_at_ms.take_if(|at| *at <= now_ms)?;
        let was_stalled = std::mem::replace(&mut self.is_stalled, transport.is_stalled(now_ms));
        (self.is_stalled && !was_stalled).then_some(Cause::Stalled)
    }

    /// True when all is written.
    fn write(
        &mut self,
        cx: &mut Context<'_>,
        transport: &mut Transport,
    ) -> Result<bool, TransportError> {
        let now_ms = self.now_ms();
        let mut all = false;
        while let Poll::Ready(writable) = transport.poll_writable(cx) {
            writable?;
            let mut failed = None;
            let more = self.session.transmit(now_ms, &mut |frame| {
                failed = transport.write(frame).err();
            });
            if let Some(error) = failed {
                return Err(error);
            }
            if !more {
                all = true;
                break;
            }
        }
        let flushed = match transport.poll_flush(cx) {
            Poll::Ready(flushed) => flushed.map(|()| true)?,
            Poll::Pending => false,
        };
        Ok(all && flushed)
    }

    /// Sets the timer; false if it has run out meanwhile.
    fn rest(&mut self, cx: &mut Context<'_>) -> bool {
        let can_fall_back = self.transport_kind == TransportKind::Quic
            && matches!(self.config.endpoint, Endpoint::Any { .. });
        if can_fall_back && self.session.is_waiting() {
            self.check_at_ms
                .get_or_insert(self.now_ms() + STALL_CHECK_MS);
        }
        let deadline = self
            .session
            .deadline_ms()
            .min(self.collect_at_ms.unwrap_or(u64::MAX))
            .min(self.check_at_ms.unwrap_or(u64::MAX))
            .min(self.leave_at_ms.unwrap_or(u64::MAX));
        // A day is for ever: the timer's own range is shorter than u64.
        let deadline = deadline.min(self.now_ms() + 86_400_000);
        if self.sleep_until_ms != deadline {
            self.sleep_until_ms = deadline;
            self.sleep
                .as_mut()
                .reset(self.started + Duration::from_millis(deadline));
        }
        self.sleep.as_mut().poll(cx).is_pending()
    }
}

async fn finish(mut driver: Driver, error: ConnectError) {
    driver.shared.closing.store(true, Ordering::Release);
    driver.shared.send_permits.close();
    driver.shared.voice.close();
    driver.commands.close();
    // Dropping the answers tells those who wait that the client is closed.
    while driver.commands.try_recv().is_ok() {}
    driver.sends.clear();
    driver.requests.clear();
    if let Some(writer) = driver.writer.take() {
        for (id, acknowledged) in driver.finished.drain(..) {
            if !writer.finished(id, acknowledged) {
                // The next process sends it once more, and gets the first answer.
                break;
            }
        }
        writer.stop().await;
    }
    match driver.ready.take() {
        Some(ready) => drop(ready.send(Err(error))),
        None => driver.shared.arrivals.end(error),
    }
    driver.shared.closed.store(true, Ordering::Release);
    driver.shared.closed_notify.notify_waiters();
}

#[cfg(test)]
mod tests {
    use futures_util::SinkExt as _;
    use prost::Message as _;
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::TcpListener,
    };
    use tokio_websockets::{Message, ServerBuilder};

    use super::*;
    use crate::{Client, Config};

    #[tokio::test]
    async fn a_goaway_without_an_address_leads_to_another_node() {
        let listen = async || TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (first, second) = (listen().await, listen().await);
        let at = |node: &TcpListener| format!("ws://{}", node.local_addr().unwrap());
        let mut config = Config::new(at(&first).parse().unwrap(), Token::dev("alice"), 1);
        config.others = vec![at(&second).parse().unwrap()];
        tokio::spawn(Client::connect(config));
        let (stream, _) = first.accept().await.unwrap();
        let (_, mut socket) = ServerBuilder::new().accept(stream).await.unwrap();
        let goaway = chat_proto::frame::Frame::from(Body::Goaway(frame::Goaway::default()));
        socket
            .send(Message::binary(goaway.encode_to_vec()))
            .await
            .unwrap();
        tokio::select! {
            _ = first.accept() => panic!("it is back where it was sent away"),
            _ = second.accept() => {}
        }
    }

    #[test]
    fn each_different_cause_is_given_once() {
        let causes = [
            ("ws://a:1", "refused"),
            ("ws://b:1", "HTTP 400"),
            ("ws://c:1", "refused"),
        ];
        let causes = causes.map(|(at, cause)| (at.parse().unwrap(), cause.to_owned()));
        assert_eq!(describe_causes(&causes), "refused; at ws://b:1: HTTP 400");
    }

    #[tokio::test]
    async fn a_failure_at_another_address_does_not_hide_the_failure_at_the_first() {
        let listen = async || TcpListener::bind("127.0.0.1:0").await.unwrap();
        let at = |listener: &TcpListener| format!("ws://{}", listener.local_addr().unwrap());
        let (first, second) = (listen().await, listen().await);
        let mut config = Config::new(at(&first).parse().unwrap(), Token::dev("alice"), 1);
        config.others = vec![at(&second).parse().unwrap()];
        let timeout = Duration::from_millis(500);
        config.connect_timeout = timeout;
        tokio::spawn(async move {
            let (mut refused, _) = first.accept().await.unwrap();
            let answer = b"HTTP/1.1 400 Bad Request\r\n\r\n";
            refused.write_all(answer).await.unwrap();
            let _unanswered = second.accept().await.unwrap();
            tokio::time::sleep(timeout).await;
        });
        let Err(error) = Client::connect(config).await else {
            panic!("a session has begun");
        };
        assert!(error.to_string().contains("HTTP 400"), "{error}");
    }

    #[tokio::test]
    async fn the_node_of_a_goaway_is_dialled_by_the_configured_name_and_then_the_own_list() {
        let listen = async || TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (own, named) = (listen().await, listen().await);
        let at = format!("ws://localhost:{}", own.local_addr().unwrap().port());
        let config = Config::new(at.parse().unwrap(), Token::dev("alice"), 1);
        tokio::spawn(Client::connect(config));
        let (stream, _) = own.accept().await.unwrap();
        let (_, mut socket) = ServerBuilder::new().accept(stream).await.unwrap();
        let goaway = chat_proto::frame::Frame::from(Body::Goaway(frame::Goaway {
            endpoint: named.local_addr().unwrap().to_string(),
            ..frame::Goaway::default()
        }));
        let goaway = Message::binary(goaway.encode_to_vec());
        socket.send(goaway).await.unwrap();
        let (mut stream, _) = tokio::select! {
            _ = own.accept() => panic!("it is back where it was sent away"),
            came = named.accept() => came.unwrap(),
        };
        let mut upgrade = String::new();
        while !upgrade.ends_with("\r\n\r\n") {
            upgrade.push(char::from(stream.read_u8().await.unwrap()));
        }
        assert!(upgrade.contains("localhost"), "{upgrade}");
        drop(stream);
        tokio::select! {
            _ = named.accept() => panic!("it insists on a node that has failed"),
            _ = own.accept() => {}
        }
    }
}
