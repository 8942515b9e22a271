//! Devices that a script controls. A device connects to any node when the script needs it, repeats each
//! request until it is answered, and keeps the frames that answer nothing.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use chat_node::peers::InFlightRequests;
use chat_proto::{
    codec::{self, Encoding},
    error::Code,
    frame::{self, Body, Frame, Lane, event::What},
};
use chatd_core::rpc::session::Identity;
use chatd_core::rpc::verdict::Verdict;
use chatd_core::runtime::step_session;
use chatd_core::session::{Input, Output, Session, VoiceOutput};

use super::{
    driven::{Driven, sleep},
    *,
};

/// A device gives up a connection on which a request has no answer for this long.
const ANSWER_MS: u64 = 3_000;
/// The timers of sessions are checked at this interval.
const TICK_MS: u64 = 4;
/// The longest random pause before a refused request is repeated.
const MAX_BACKOFF_MS: u64 = 320;
/// More pages than a session ever reads.
const BULK_CREDITS: u32 = 10_000;

/// The script's number for an account, and the number of one of its devices.
pub(super) type DeviceKey = (usize, u64);

struct Connection {
    id: SessionId,
    session: Session,
    asked: InFlightRequests,
}

/// One device, with what it has received.
pub(super) struct Device {
    pub(super) identity: Identity,
    name: String,
    /// The last event that it has. The next connection resumes from there.
    pub(super) inbox_seq: u64,
    /// Whether it acknowledges its events.
    pub(super) acks: bool,
    /// It opens read-only sessions of the device with this number.
    pub(super) reads_as: Option<u64>,
    /// The request that it makes after each WELCOME.
    pub(super) subscription: Option<Body>,
    /// The frames without a request number, until the script takes them.
    pub(super) received: Vec<Body>,
    /// The newest head of each channel.
    pub(super) heads: BTreeMap<u64, u64>,
    /// The channels whose join it has received. A client then reads the log without waiting for a head.
    pub(super) joined: BTreeSet<u64>,
    /// What its app's hook decides about its messages and edits.
    pub(super) verdict: Verdict,
    /// While this is set, the hook does not answer, and keeps the numbers of the requests here.
    pub(super) held: Option<Vec<u32>>,
    answers: BTreeMap<u32, Body>,
    connection: Option<Connection>,
    /// The server has refused its token or its user with this code.
    refusal: Option<Code>,
}

impl Device {
    pub(super) const fn new(identity: Identity, name: String) -> Self {
        Self {
            identity,
            name,
            inbox_seq: 0,
            acks: false,
            reads_as: None,
            subscription: None,
            received: Vec::new(),
            heads: BTreeMap::new(),
            joined: BTreeSet::new(),
            verdict: Verdict::Allow,
            held: None,
            answers: BTreeMap::new(),
            connection: None,
            refusal: None,
        }
    }

    fn live_session(&self) -> Option<SessionId> {
        let connection = self.connection.as_ref();
        connection.filter(|it| it.session.is_live()).map(|it| it.id)
    }

    /// Keeps a frame, and returns the frames that a client sends in response.
    fn receive(&mut self, Frame { req, body }: Frame) -> Vec<Frame> {
        let (body, mut responses) = (body.unwrap(), Vec::new());
        match &body {
            Body::Welcome(_) => {
                let (lane, n) = (Lane::Bulk.into(), BULK_CREDITS);
                responses.push(Body::Credit(frame::Credit { lane, n }).into());
                responses.extend(self.subscription.clone().map(|it| Frame::new(1, it)));
            }
            Body::Event(batch) => {
                let inbox_seq = batch.events.last().unwrap().inbox_seq;
                self.inbox_seq = inbox_seq;
                let is_join = |it: &&frame::Event| matches!(&it.what, Some(What::GroupChange(it)) if it.channel);
                let joins = batch.events.iter().filter(is_join);
                self.joined.extend(joins.map(|it| it.conversation));
                let (lane, n) = (Lane::Events.into(), batch.events.len() as u32);
                responses.push(Body::Credit(frame::Credit { lane, n }).into());
                responses.extend(
                    self.acks
                        .then(|| Body::Ack(frame::Ack { inbox_seq }).into()),
                );
            }
            Body::Gap(gap) => self.inbox_seq = gap.head,
            Body::GroupHead(head) => drop(self.heads.insert(head.group, head.group_seq)),
            _ => {}
        }
        match req {
            0 => self.received.push(body),
            req => drop(self.answers.insert(req, body)),
        }
        responses
    }
}

/// The devices of a script.
#[derive(Default)]
pub(super) struct Devices(pub(super) BTreeMap<DeviceKey, Device>);

impl Devices {
    pub(super) fn get(&mut self, key: DeviceKey) -> &mut Device {
        self.0.get_mut(&key).unwrap()
    }

    pub(super) fn sessions_at(
        &self,
        node: NodeId,
    ) -> impl Iterator<Item = (SessionId, &InFlightRequests)> {
        let connections = self.0.values().filter_map(|it| it.connection.as_ref());
        let here = connections.filter(move |it| it.id.node == node);
        here.map(|it| (it.id, &it.asked))
    }

    pub(super) fn connected_to(&self, node: NodeId) -> Vec<DeviceKey> {
        let is_here = |key: &DeviceKey| {
            self.0[key]
                .connection
                .as_ref()
                .is_some_and(|it| it.id.node == node)
        };
        self.0.keys().copied().filter(is_here).collect()
    }

    /// A node has ended, and with it its sessions.
    pub(super) fn forgotten(&mut self, node: NodeId) {
        for device in self.0.values_mut() {
            device.connection.take_if(|it| it.id.node == node);
        }
    }
}

impl World {
    pub(super) fn tend_devices(&mut self) {
        let now_ms = self.now.mono_ms;
        if !now_ms.is_multiple_of(TICK_MS) {
            return;
        }
        let is_due = |it: &Connection| {
            it.session.deadline_ms().is_some_and(|ms| ms <= now_ms)
                && !self.is_paused(index(it.id.node))
        };
        let all = self.devices.0.iter();
        let due = all.filter(|(_, device)| device.connection.as_ref().is_some_and(is_due));
        for key in due.map(|(key, _)| *key).collect::<Vec<_>>() {
            self.device_input(key, Input::Tick);
        }
    }

    /// Passes a message to its session. It comes back unless that is the session of a device.
    pub(super) fn tell_devices(
        &mut self,
        from: NodeId,
        session: SessionId,
        message: ToSession,
    ) -> Option<ToSession> {
        let ToSession::Audio(audio) = message else {
            return self.tell_device(from, session, message);
        };
        for (session, audio) in audio.split(session) {
            self.tell_device(from, session, ToSession::Audio(audio));
        }
        None
    }

    fn tell_device(
        &mut self,
        from: NodeId,
        to: SessionId,
        message: ToSession,
    ) -> Option<ToSession> {
        let found = self.devices.0.iter().find_map(|(key, device)| {
            Some((*key, device.connection.as_ref().filter(|it| it.id == to)?))
        });
        let Some((key, connection)) = found else {
            return Some(message);
        };
        let peers = &self.nodes[index(to.node)].peers;
        let message = peers.told(&connection.asked, from, message);
        self.device_input(key, Input::Host(message));
        None
    }

    /// Steps the session of a device, if it has one.
    pub(super) fn device_input(&mut self, key: DeviceKey, input: Input) {
        let Some(mut connection) = self.devices.get(key).connection.take() else {
            return;
        };
        let at = index(connection.id.node);
        let (now, device) = (self.now_at(at), self.devices.get(key));
        let note = |verb, frame: &Frame| {
            trace::note(at, || format!("u{}/{} {verb} {frame:?}", key.0, key.1));
        };
        let (mut inputs, mut out) = (VecDeque::from([input]), Vec::new());
        while let Some(input) = inputs.pop_front() {
            if let Input::Frame(frame) = &input {
                note("says", frame);
            }
            step_session(&mut connection.session, now, input, &mut out);
            for output in out.drain(..) {
                match output {
                    Output::Write { bytes, .. } | Output::Voice(VoiceOutput::Write(bytes)) => {
                        let frame = codec::decode(Encoding::Proto, &bytes, usize::MAX).unwrap();
                        trace::bytes(key.1, &bytes);
                        note("hears", &frame);
                        inputs.extend(device.receive(frame).into_iter().map(Input::Frame));
                    }
                    Output::Authenticate(_) => {
                        inputs.push_back(Input::Authenticated(Ok(device.identity.clone())));
                    }
                    Output::Submit(to) => {
                        let refused = self.nodes[at].forward(&connection.asked, to);
                        inputs.extend(refused.map(Input::Overloaded));
                    }
                    Output::Unserved => inputs.push_back(Input::Lost),
                    Output::Close(why) => {
                        let code = why.map(|it| it.code);
                        device.refusal =
                            code.filter(|it| matches!(it, Code::BadToken | Code::Banned));
                    }
                    Output::Voice(_) => {}
                    Output::Hook(question) if let Some(held) = &mut device.held => {
                        held.push(question.req)
                    }
                    Output::Hook(question) => {
                        let (req, verdict) = (question.req, Box::new(device.verdict.clone()));
                        inputs.push_back(Input::Host(ToSession::Verdict { req, verdict }));
                    }
                    Output::Media { .. } => {
                        unreachable!("the capability is not offered")
                    }
                }
            }
        }
        device.connection = Some(connection).filter(|it| !it.session.is_over());
    }

    /// The hook allows the requests that it holds, and answers at once again.
    pub(super) fn allow_held(&mut self, key: DeviceKey) {
        for req in self.devices.get(key).held.take().unwrap() {
            let verdict = Box::new(Verdict::Allow);
            self.device_input(key, Input::Host(ToSession::Verdict { req, verdict }));
        }
    }

    /// Returns the device's session once it is live and its node runs, and otherwise works towards that.
    fn connect_device(&mut self, key: DeviceKey) -> Result<Option<SessionId>, Code> {
        let device = self.devices.get(key);
        if let Some(code) = device.refusal {
            return Err(code);
        }
        if device.connection.is_some() {
            let live = device.live_session();
            return Ok(live.filter(|it| !self.is_paused(index(it.node))));
        }
        let at = self.chance.index(self.nodes.len());
        if let Some((id, session)) = self.open_session(at) {
            let (device, asked) = (self.devices.get(key), InFlightRequests::default());
            device.connection = Some(Connection { id, session, asked });
            let capabilities = [
                "edits",
                "accounts",
                "channels",
                "e2ee",
                "voice",
                "permissions",
                "moderation",
                "search",
                "threads",
                "pins",
                "mentions",
                "signals",
            ];
            let hello = frame::Hello {
                min_version: 1,
                max_version: 1,
                token: "token".into(),
                device: device.reads_as.unwrap_or(key.1),
                device_name: device.name.clone(),
                capabilities: capabilities
                    .into_iter()
                    .chain(device.reads_as.map(|_| "read_only"))
                    .map(String::from)
                    .collect(),
                resume: Some(frame::Resume {
                    inbox_seq: device.inbox_seq,
                    ..frame::Resume::default()
                }),
                ..frame::Hello::default()
            };
            self.device_input(key, Input::Frame(Body::Hello(hello).into()));
        }
        Ok(None)
    }
}

impl Driven<'_> {
    /// Waits until a device has a session. It fails if the server refuses the device.
    pub(super) async fn connect(&self, key: DeviceKey) -> Result<SessionId, Code> {
        loop {
            if let Some(session) = self.world().connect_device(key)? {
                return Ok(session);
            }
            sleep(TICK_MS).await;
        }
    }

    /// Closes the connection of a device, and forgets that it was refused.
    pub(super) fn disconnect(&self, key: DeviceKey) {
        let mut world = self.world();
        world.device_input(key, Input::Lost);
        world.devices.get(key).refusal = None;
    }

    /// Sends a frame that gets no answer.
    pub(super) async fn signal(&self, key: DeviceKey, body: Body) {
        self.connect(key).await.unwrap();
        self.world().device_input(key, Input::Frame(body.into()));
    }

    /// Repeats a request until it gets an answer or a final error.
    pub(super) async fn ask(&self, key: DeviceKey, body: Body) -> Result<Body, Code> {
        let mut backoff_ms = 10;
        loop {
            let session = self.connect(key).await?;
            let req = self.world().calls.begin();
            let frame = Input::Frame(Frame::new(req, body.clone()));
            self.world().device_input(key, frame);
            let answer = self.answer(key, session, req).await;
            self.world().calls.end(req);
            match answer {
                Some(Body::Error(error)) if error.retryable => {
                    backoff_ms = (2 * backoff_ms).min(MAX_BACKOFF_MS);
                    let jitter_ms = self.world().chance.below(backoff_ms);
                    sleep(u64::from(error.retry_after_ms) + 1 + jitter_ms).await;
                }
                Some(Body::Error(error)) => return Err(Code::from_number(error.code).unwrap()),
                Some(answer) => return Ok(answer),
                None => {}
            }
        }
    }

    /// The answer to a request, or `None` if its session ends first.
    async fn answer(&self, key: DeviceKey, session: SessionId, req: u32) -> Option<Body> {
        for _ in 0..ANSWER_MS {
            sleep(1).await;
            let mut world = self.world();
            let device = world.devices.get(key);
            let answer = device.answers.remove(&req);
            if answer.is_some() || device.live_session() != Some(session) {
                return answer;
            }
        }
        self.disconnect(key);
        None
    }
}
