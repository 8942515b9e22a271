//! Devices with real sessions, and the calls of the server API. A refused request fails the test.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use bytes::Bytes;
use chat_node::message::ToWorker;
use chat_proto::{
    codec::{self, Encoding},
    frame::{self, Body, Frame, content, target::To},
    ids::{NodeId, SessionId, ShardId, UserId},
    limits::Limits,
};
use chatd_core::replication::placement::map::SYSTEM;
use chatd_core::rpc::request::{Request, ToShard};
use chatd_core::rpc::service::{Call, Reply};
use chatd_core::rpc::session::{Identity, Origin, ToSession};
use chatd_core::runtime::dispatch::acting::Actor;
use chatd_core::runtime::{ToHost, step_session};
use chatd_core::schema::command::queues::{Endpoint, WebhookChange};
use chatd_core::schema::settings::subscription::EventKind;
use chatd_core::session::{Input, Output, Session, SessionSettings};

use crate::node::{Node, counting};

pub(crate) const APP: &str = "default";

struct Device {
    session: Session,
    /// The frames that answer no request.
    received: Vec<Body>,
}

pub(crate) struct Clients {
    settings: Arc<SessionSettings>,
    devices: BTreeMap<SessionId, Device>,
    answers: BTreeMap<u32, Body>,
    replies: BTreeMap<SessionId, ToSession>,
    /// The last number that a session, a request or an id has got.
    number: u32,
}

impl Clients {
    pub(crate) fn new(limits: Limits) -> Self {
        let mut settings = SessionSettings::new(limits, [7; 32]);
        settings.capabilities.push("push".into());
        Self {
            settings: Arc::new(settings),
            devices: BTreeMap::new(),
            answers: BTreeMap::new(),
            replies: BTreeMap::new(),
            number: 0,
        }
    }

    pub(crate) fn forget_sessions(&mut self) {
        self.devices.clear();
    }

    const fn next_number(&mut self) -> u32 {
        self.number += 1;
        self.number
    }

    const fn next_session(&mut self) -> SessionId {
        SessionId {
            node: NodeId(1),
            start: 1,
            number: self.next_number(),
        }
    }
}

pub(crate) fn user(name: &str) -> u64 {
    UserId::of(APP, name).0
}

fn text(text: &str) -> frame::Content {
    let kind = Some(content::Kind::Text(text.into()));
    frame::Content { kind, extras: None }
}

pub(crate) fn block(name: &str) -> Body {
    let to = Some(To::Name(name.into()));
    Body::Block(frame::Block {
        user: Some(frame::Target { to }),
        blocked: true,
    })
}

/// The frames that carry an id.
impl Node {
    /// A new UUIDv7.
    pub(crate) fn id(&mut self) -> Bytes {
        let mut id = [0; 16];
        id[..6].copy_from_slice(&self.now.unix_ms.to_be_bytes()[2..]);
        (id[6], id[8]) = (0x70, 0x80);
        id[12..].copy_from_slice(&self.clients.next_number().to_be_bytes());
        Bytes::copy_from_slice(&id)
    }

    pub(crate) fn message(&mut self, to: To, content: &str) -> Body {
        Body::Send(frame::Send {
            client_msg_id: self.id(),
            to: Some(frame::Target { to: Some(to) }),
            content: Some(text(content)),
            ..frame::Send::default()
        })
    }

    pub(crate) fn edit(&mut self, (conversation, msg_id): (u64, i64), content: &str) -> Body {
        Body::Edit(frame::Edit {
            op_id: self.id(),
            conversation,
            msg_id,
            content: Some(text(content)),
            mentions: Vec::new(),
        })
    }

    pub(crate) fn deletion(&mut self, (conversation, msg_id): (u64, i64)) -> Body {
        Body::Delete(frame::Delete {
            op_id: self.id(),
            conversation,
            msg_id,
            for_everyone: true,
        })
    }

    pub(crate) fn reaction(&mut self, (conversation, msg_id): (u64, i64)) -> Body {
        Body::React(frame::React {
            op_id: self.id(),
            conversation,
            msg_id,
            emoji: "+1".into(),
            remove: false,
        })
    }
}

/// The devices.
impl Node {
    /// Connects one device of each user at the same time, and waits until all are welcomed.
    pub(crate) fn connect_all(&mut self, names: &[String]) -> Vec<SessionId> {
        let sessions: Vec<_> = names.iter().map(|name| self.hello(name)).collect();
        for id in &sessions {
            self.until(|node| node.clients.devices[id].session.is_live().then_some(()));
        }
        sessions
    }

    pub(crate) fn connect(&mut self, name: &str) -> SessionId {
        self.connect_all(&[name.into()])[0]
    }

    fn hello(&mut self, name: &str) -> SessionId {
        let id = self.clients.next_session();
        let (settings, map) = (&self.clients.settings, Arc::clone(&self.running.map));
        let seed = *blake3::hash(&id.number.to_be_bytes()).as_bytes();
        let hello = frame::Hello {
            min_version: 1,
            max_version: 1,
            token: name.into(),
            device: 1,
            capabilities: settings.capabilities.clone(),
            ..frame::Hello::default()
        };
        let device = Device {
            session: Session::new(settings.clone(), id, Encoding::Proto, map, seed, self.now),
            received: Vec::new(),
        };
        self.clients.devices.insert(id, device);
        self.input(id, Input::Frame(Body::Hello(hello).into()));
        id
    }

    pub(crate) fn disconnect(&mut self, session: SessionId) {
        self.input(session, Input::Lost);
        self.clients.devices.remove(&session);
    }

    /// Makes requests at the same time, and returns their answers in order.
    pub(crate) fn ask_all(&mut self, requests: Vec<(SessionId, Body)>) -> Vec<Body> {
        let mut numbers = Vec::new();
        for (session, body) in requests {
            let req = self.clients.next_number();
            numbers.push(req);
            self.input(session, Input::Frame(Frame::new(req, body)));
        }
        let answer = |req| self.until(|node| node.clients.answers.remove(&req));
        numbers.into_iter().map(answer).collect()
    }

    pub(crate) fn ask(&mut self, session: SessionId, body: Body) -> Body {
        self.ask_all(vec![(session, body)]).remove(0)
    }

    /// Takes the frames that a device has received without a request.
    pub(crate) fn take_received(&mut self, session: SessionId) -> Vec<Body> {
        std::mem::take(&mut self.clients.devices.get_mut(&session).unwrap().received)
    }

    pub(crate) fn tick_sessions(&mut self) {
        let is_due = |it: &Device| {
            it.session
                .deadline_ms()
                .is_some_and(|ms| ms <= self.now.mono_ms)
        };
        let due = self.clients.devices.iter().filter(|(_, it)| is_due(it));
        for session in due.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.input(session, Input::Tick);
        }
    }

    pub(crate) fn tell(&mut self, session: SessionId, message: ToSession) {
        if self.clients.devices.contains_key(&session) {
            self.input(session, Input::Host(message));
        } else {
            self.clients.replies.insert(session, message);
        }
    }

    /// Steps a session. Its device acknowledges each event at once.
    fn input(&mut self, session: SessionId, input: Input) {
        let device = self.clients.devices.get_mut(&session).unwrap();
        let (mut inputs, mut out) = (VecDeque::from([input]), Vec::with_capacity(16));
        while let Some(input) = inputs.pop_front() {
            counting(&mut self.allocations, || {
                step_session(&mut device.session, self.now, input, &mut out)
            });
            for output in out.drain(..) {
                match output {
                    Output::Authenticate(name) => {
                        // A new token for each connection, which its shard has to record.
                        let identity = Identity {
                            token_digest: u64::from(session.number) + 1,
                            ..Identity::of(APP, &name)
                        };
                        inputs.push_back(Input::Authenticated(Ok(identity)));
                    }
                    Output::Submit(to) => {
                        self.to_worker
                            .push_back(ToWorker::Host(ToHost::Session(to)));
                    }
                    Output::Write { bytes, .. } => {
                        let frame = codec::decode(Encoding::Proto, &bytes, usize::MAX).unwrap();
                        let body = frame.body.unwrap();
                        if let Body::Event(batch) = &body {
                            let inbox_seq = batch.events.last().unwrap().inbox_seq;
                            let ack = Body::Ack(frame::Ack { inbox_seq });
                            inputs.push_back(Input::Frame(ack.into()));
                        }
                        match (frame.req, body) {
                            (0, body) => device.received.push(body),
                            (_, Body::Error(error)) => panic!("a request is refused: {error:?}"),
                            (req, body) => drop(self.clients.answers.insert(req, body)),
                        }
                    }
                    _ => {}
                }
            }
        }
    }
}

/// The server API.
impl Node {
    fn submit(&mut self, build: impl FnOnce(Origin) -> ToShard) -> SessionId {
        let session = self.clients.next_session();
        let to = build(Origin { session, req: 1 });
        self.to_worker
            .push_back(ToWorker::Host(ToHost::Session(to)));
        session
    }

    fn reply(&mut self, session: SessionId) -> ToSession {
        self.until(|node| node.clients.replies.remove(&session))
    }

    /// Sends messages or changes groups in the names of users, and returns the answers in order.
    pub(crate) fn act_all(&mut self, frames: Vec<(String, Body)>) -> Vec<Body> {
        let (limits, map) = (self.config.host.limits, Arc::clone(&self.running.map));
        let mut answers = Vec::new();
        for chunk in frames.chunks(200) {
            let mut calls = Vec::new();
            for (name, frame) in chunk {
                let actor = Actor::new(APP, name, &limits, &map, self.config.host.level.get());
                let salt = *self.id().first_chunk().unwrap();
                calls.push(self.submit(|origin| match frame.clone() {
                    Body::Send(send) => actor.send(send, origin, salt).unwrap(),
                    change => actor.group_op(change, origin, salt).unwrap(),
                }));
            }
            answers.extend(calls.into_iter().map(|call| match self.reply(call) {
                ToSession::Sent { sent, .. } => Body::Sent(sent),
                ToSession::Answer { body, .. } => body,
                other => panic!("{other:?}"),
            }));
        }
        answers
    }

    /// Sends a message in the name of a user, and returns its id.
    pub(crate) fn send(&mut self, from: &str, to: To, content: &str) -> i64 {
        let send = self.message(to, content);
        match self.act_all(vec![(from.into(), send)]).remove(0) {
            Body::Sent(sent) => sent.msg_id,
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn create_group(&mut self, owner: &str, members: Vec<String>) -> u64 {
        let create = Body::GroupCreate(frame::GroupCreate {
            op_id: self.id(),
            name: "friends".into(),
            members,
            channel: false,
            ..Default::default()
        });
        match self.act_all(vec![(owner.into(), create)]).remove(0) {
            Body::GroupState(state) => state.group,
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn call(&mut self, shard: ShardId, call: Call) -> Reply {
        let session = self.submit(|origin| {
            let (user, call) = (UserId(origin.session.number.into()), Box::new(call));
            let request = Request::Service { origin, user, call };
            ToShard {
                shard,
                epoch: 1,
                request,
            }
        });
        match self.reply(session) {
            ToSession::Service(reply) => *reply,
            ToSession::Answer { .. } => Reply::Done,
            other => panic!("{other:?}"),
        }
    }

    /// Registers an endpoint for all events. Nothing delivers them, so they stay in their queues.
    pub(crate) fn register_webhook(&mut self) {
        let change = WebhookChange {
            endpoint: Endpoint {
                id: 77,
                app: APP.into(),
                events: 2 * EventKind::PushNeeded.bit() - 1,
                ..Endpoint::default()
            },
            ..WebhookChange::default()
        };
        self.call(SYSTEM, Call::Webhook(change));
        self.run(2_000);
    }
}
