//! Connects simulated users to the nodes that they choose, as the daemon's edge does.

use std::collections::BTreeMap;

use chat_proto::codec::Encoding;
use chatd_core::session::{Input, Session};

use super::*;
use crate::person::user;

/// A person looks at its device once in so many ms …
const LOOKS_MS: u64 = 16;
/// … and so many of a thousand times it may begin something new.
const BEGINS: u64 = 50;
/// The same in a burst, which is a quarter of each period.
const STARTS_PER_BURST: u64 = 500;
const PERIOD_MS: u64 = 900;
/// Of a thousand times that it looks while its node is cut off, it reads.
const READS_CUT_OFF: u64 = 500;
/// Of a thousand times that it looks while its node stands still, it goes to another.
const FAILOVERS_PER_THOUSAND: u64 = 15;

impl World {
    /// A session asks something, where it is connected. The request comes back if a queue is full.
    fn ask(&mut self, at: usize, to: ToShard) -> Option<ToShard> {
        self.webhooks.asked(&to.request);
        let to = self.carrier.asks(to)?;
        let session = to.request.describe().session;
        self.nodes[index(session.node)].forward(self.people[at].asked(session)?, to)
    }

    pub(super) fn tend_people(&mut self, chat: bool) {
        for at in 0..self.people.len() {
            if self.chance.below(LOOKS_MS) == 0 {
                let bursts = self.now.mono_ms % PERIOD_MS < PERIOD_MS / 4;
                let begins = chat
                    && self
                        .chance
                        .permille(if bursts { STARTS_PER_BURST } else { BEGINS });
                self.person(at, begins);
            }
        }
    }

    /// Somebody loses its connection, or does not look at its device for a while.
    pub(super) fn disturb_somebody(&mut self, until_ms: u64) {
        let at = self.chance.index(self.people.len());
        if self.chance.permille(400) {
            self.people[at].looks_away(until_ms);
        } else {
            self.disconnect(at);
        }
    }

    /// A session goes by the clock of its node.
    fn now_of(&self, person: usize) -> Now {
        self.people[person]
            .node()
            .map_or(self.now, |at| self.now_at(at))
    }

    fn input(&mut self, at: usize, input: Input) {
        let now = self.now_of(at);
        let submitted = self.people[at].input(now, input);
        self.submit(at, submitted);
    }

    fn person(&mut self, at: usize, begins: bool) {
        let now = self.now_of(at);
        let submitted = self.people[at].leaves(now);
        self.submit(at, submitted);
        let is_away = self.away == Some(at) || self.people[at].is_away(now);
        let Some(node) = self.people[at].node() else {
            if !is_away {
                self.connect(at);
            }
            return;
        };
        if self.is_paused(node) {
            if self.chance.permille(FAILOVERS_PER_THOUSAND) {
                self.disconnect(at);
            }
            return;
        }
        if self.people[at].is_due(now) {
            self.input(at, Input::Tick);
        }
        if is_away {
            return;
        }
        let submitted = self.people[at].looks(now);
        self.submit(at, submitted);
        self.look_at_marks(at);
        let is_cut_off = self.between.is_cut_off(node, now.mono_ms);
        if begins || is_cut_off {
            self.people[at].history.owed = self.owed_to(at as u64);
        }
        let frame = if is_cut_off && self.chance.permille(READS_CUT_OFF) {
            self.people[at].reads(&mut self.chance)
        } else {
            self.people[at].produce(now, &mut self.chance, begins)
        };
        if let Some(frame) = frame {
            self.input(at, Input::Frame(frame));
        }
    }

    /// What others have been told to be with somebody, by their conversation.
    fn owed_to(&self, to: u64) -> BTreeMap<u64, i64> {
        let people = self.people.iter().zip(0..);
        let said = people.filter_map(|(from, number)| {
            let conversation = user(number).0;
            Some((conversation, from.last_id_sent_to(to)?))
        });
        said.collect()
    }

    pub(super) fn disconnect(&mut self, at: usize) {
        let submitted = self.people[at].input(self.now, Input::Lost);
        self.people[at].disconnected();
        self.submit(at, submitted);
    }

    fn connect(&mut self, at: usize) {
        let node = self.chance.index(self.nodes.len());
        if let Some((id, session)) = self.open_session(node) {
            let hello = self.people[at].hello(id, session);
            self.input(at, Input::Frame(hello.into()));
        }
    }

    /// A new session at a node, if that takes clients now.
    pub(super) fn open_session(&mut self, at: usize) -> Option<(SessionId, Session)> {
        if self.ailments[at].is_avoided || self.is_paused(at) {
            return None;
        }
        let (now, node) = (self.now_at(at), &self.nodes[at]);
        node.running.as_ref()?;
        let map = Arc::clone(&node.config.host.map);
        self.sessions += 1;
        let id = SessionId {
            node: node.config.host.node,
            start: node.start,
            number: self.sessions,
        };
        let salt = *blake3::hash(&self.sessions.to_be_bytes()).as_bytes();
        let settings = Arc::clone(&self.settings[at]);
        let session = Session::new(settings, id, Encoding::Proto, map, salt, now);
        Some((id, session))
    }

    fn submit(&mut self, at: usize, submitted: Vec<ToShard>) {
        for to in submitted {
            let twice = self.carrier == Carrier::AsksTwice;
            if let Request::Send { origin, send, body } = &to.request
                && twice
            {
                let request = Request::Send {
                    origin: *origin,
                    send: send.clone(),
                    body: body.clone(),
                };
                let shard = to.shard;
                drop(self.ask(
                    at,
                    ToShard {
                        shard,
                        epoch: to.epoch,
                        request,
                    },
                ));
            }
            if let Some(to) = self.ask(at, to) {
                let more = self.people[at].came_back(self.now, to);
                self.submit(at, more);
            }
        }
    }

    /// Gives a node's map to all of its sessions.
    pub(super) fn announce_map(&mut self, at: usize) {
        let map = Arc::clone(&self.nodes[at].config.host.map);
        let input = || Input::Map(Arc::clone(&map));
        for who in 0..self.people.len() {
            if self.people[who].is_at(node(at)) {
                self.input(who, input());
            }
        }
        for who in self.subscribers.connected_to(node(at)) {
            self.subscriber_input(who, input());
        }
        for key in self.devices.connected_to(node(at)) {
            self.device_input(key, input());
        }
    }

    /// A session at a node is told something by a node.
    pub(super) fn tell(&mut self, at: usize, from: NodeId, session: SessionId, message: ToSession) {
        if self.tell_webhooks(session, &message) || self.calls.told(session, &message) {
            return;
        }
        let Some(message) = self.tell_devices(from, session, message) else {
            return;
        };
        self.probes.told(session, &message);
        let connected = |person: &Person| person.connected.as_ref().map(|it| it.id);
        let mut people = self.people.iter();
        // Who is gone needs nothing any more.
        let Some(who) = people.position(|person| connected(person) == Some(session)) else {
            return self.tell_subscriber(from, session, message);
        };
        let asked = self.people[who].asked(session).unwrap();
        let message = self.nodes[at].peers.told(asked, from, message);
        self.input(who, Input::Host(message));
        self.look_at_marks(who);
    }
}
