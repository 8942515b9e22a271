//! The simulated network. Connections open, close at one end first, hang, and lose data in flight. Even on
//! a working connection, some Raft and cross-shard messages are lost, duplicated or delayed.

use std::{
    collections::{BTreeMap, VecDeque},
    task::{Context, Poll, Waker},
};

use bytes::{Buf as _, BufMut as _, BytesMut};
use chat_node::peers::{
    Connection, Ended, InFlightRequests, InboundStream, Incoming, LocalDispatcher, Negotiated, Way,
};
use chat_node::topology::Cache;
use chatd_core::rpc::between_shards::ShardMessage;

use super::*;

/// Of a thousand messages that may be, so many are lost, if that fault is on …
const LOST: u64 = 20;
/// … and so many of those by which a leader asks another replica to lead.
const LOST_HAND_OVERS: u64 = 300;
const DUPLICATED: u64 = 30;
const REORDERED: u64 = 120;
/// A connection that can begin does so once in so many ms.
const CONNECTS_MS: u64 = 30;

/// The connections between all nodes, and the messages that are being delayed.
pub(super) struct Between {
    /// By the node that writes, and the node that hears.
    routes: Vec<Vec<Route>>,
    /// What is held back, by when it arrives and a number: from a node, to a node.
    late: BTreeMap<(u64, u64), (usize, usize, ToNode)>,
}

/// The network path from one node to another.
#[derive(Default)]
struct Route {
    wire: Option<Box<Wire>>,
    cut_until_ms: u64,
    slow_until_ms: u64,
    delay_ms: u64,
}

impl Between {
    pub(super) fn new(nodes: usize) -> Self {
        let routes = |_| (0..nodes).map(|_| Route::default()).collect();
        Self {
            routes: (0..nodes).map(routes).collect(),
            late: BTreeMap::new(),
        }
    }

    pub(super) fn heal(&mut self) {
        for route in self.routes.iter_mut().flatten() {
            (route.cut_until_ms, route.slow_until_ms) = (0, 0);
        }
    }

    pub(super) fn cut(&mut self, from: usize, to: usize, until_ms: u64) {
        self.routes[from][to].cut_until_ms = until_ms;
    }

    pub(super) fn delay(&mut self, from: usize, to: usize, delay_ms: u64, until_ms: u64) {
        let route = &mut self.routes[from][to];
        (route.delay_ms, route.slow_until_ms) = (delay_ms, until_ms);
    }

    pub(super) fn reset(&mut self, from: usize, to: usize) {
        if let Some(wire) = &mut self.routes[from][to].wire {
            wire.is_reset = true;
        }
    }

    /// Whether nobody hears a node.
    pub(super) fn is_cut_off(&self, at: usize, now_ms: u64) -> bool {
        self.routes[at]
            .iter()
            .all(|route| now_ms < route.cut_until_ms)
    }
}

/// A connection.
struct Wire {
    /// The processes at its ends.
    starts: (u32, u32),
    negotiated: Negotiated,
    /// `None` if its writer has closed it.
    writer: Option<Connection>,
    hearer: Hearer,
    /// Whole frames, and when they arrive at the earliest.
    on_the_way: VecDeque<(u64, BytesMut)>,
    /// Since when nothing comes through.
    silent_ms: Option<u64>,
    is_reset: bool,
    incoming: Incoming,
}

/// The receiving end of a connection.
enum Hearer {
    NotYet,
    Hears(Connection, InboundStream),
    Leaves(Ended),
    Closed,
}

impl World {
    pub(super) fn tend_links(&mut self, faults: bool) {
        for from in 0..self.nodes.len() {
            for to in (0..self.nodes.len()).filter(|to| *to != from) {
                if self.chance.permille(RUNS) {
                    self.tend_wire(from, to, faults);
                }
            }
        }
        while let Some(first) = self.between.late.first_entry()
            && first.key().0 <= self.now.mono_ms
        {
            let (from, to, message) = first.remove();
            self.arrives(from, to, &mut InboundStream::new(node(from)), message);
        }
    }

    pub(super) fn is_cut(&self, from: usize, to: usize) -> bool {
        self.now.mono_ms < self.between.routes[from][to].cut_until_ms
            || self.is_paused(from)
            || self.is_paused(to)
    }

    /// Whether the current processes of two nodes have a connection that delivers.
    pub(super) fn is_linked(&self, from: usize, to: usize) -> bool {
        let starts = (self.nodes[from].start, self.nodes[to].start);
        let wire = self.between.routes[from][to].wire.as_ref();
        wire.is_some_and(|it| it.starts == starts && matches!(it.hearer, Hearer::Hears(..)))
            && !self.is_cut(from, to)
    }

    /// Both ends of a connection look what there is.
    fn tend_wire(&mut self, from: usize, to: usize, faults: bool) {
        let is_cut = self.is_cut(from, to);
        let is_there = |node: &Process| node.running.is_some();
        let [one, other] = [from, to].map(|at| is_there(&self.nodes[at]));
        let starts = (self.nodes[from].start, self.nodes[to].start);
        let Some(mut wire) = self.between.routes[from][to].wire.take() else {
            if one
                && other
                && !is_cut
                && self.chance.below(CONNECTS_MS) == 0
                && self.know_each_other(from, to)
                && self.passes_fences(from, to)
                && let Some(negotiated) = self.negotiate(from, to)
            {
                let wire = Wire {
                    starts,
                    negotiated,
                    writer: Some(self.nodes[from].peers.begins_with(
                        node(to),
                        Way::Out,
                        negotiated,
                    )),
                    hearer: Hearer::NotYet,
                    on_the_way: VecDeque::new(),
                    is_reset: false,
                    incoming: Incoming::default(),
                    silent_ms: None,
                };
                self.between.routes[from][to].wire = Some(Box::new(wire));
            }
            return;
        };
        if !one || wire.starts.0 != starts.0 {
            wire.writer = None;
        }
        if !other || wire.starts.1 != starts.1 {
            wire.hearer = Hearer::Closed;
        }
        wire.silent_ms = is_cut.then(|| wire.silent_ms.unwrap_or(self.now.mono_ms));
        let is_silent = wire
            .silent_ms
            .is_some_and(|since| self.now.mono_ms >= since + self.scenario.silent_ms);
        if !self.is_paused(from) {
            self.write(from, to, &mut wire, is_silent);
        }
        if !self.is_paused(to) {
            self.hear(from, to, &mut wire, is_silent, faults);
        }
        if wire.writer.is_some() || !matches!(wire.hearer, Hearer::Closed) {
            self.between.routes[from][to].wire = Some(wire);
        }
    }

    fn write(&mut self, from: usize, to: usize, wire: &mut Wire, is_silent: bool) {
        let Some(connection) = wire.writer else {
            return;
        };
        let (now_ms, route) = (self.now.mono_ms, &self.between.routes[from][to]);
        let delay_ms = if now_ms < route.slow_until_ms {
            route.delay_ms
        } else {
            0
        };
        let context = Context::from_waker(Waker::noop());
        loop {
            match self.nodes[from].peers.poll_write(connection, &context) {
                Poll::Ready(Some(frame)) => {
                    let mut bytes = BytesMut::with_capacity(frame.remaining());
                    bytes.put(frame);
                    trace::bytes((from << 8 | to) as u64, &bytes);
                    wire.on_the_way.push_back((now_ms + delay_ms, bytes));
                }
                Poll::Pending if !is_silent && !matches!(wire.hearer, Hearer::Closed) => return,
                _ => break,
            }
        }
        wire.writer = None;
        // Some of what was on its way may arrive all the same.
        wire.on_the_way
            .truncate(self.chance.index(wire.on_the_way.len() + 1));
        if self.nodes[from].peers.ended(connection) {
            self.lost(from, to);
        }
    }

    fn hear(&mut self, from: usize, to: usize, wire: &mut Wire, is_silent: bool, faults: bool) {
        let peers = Arc::clone(&self.nodes[to].peers);
        wire.hearer = match std::mem::replace(&mut wire.hearer, Hearer::Closed) {
            Hearer::NotYet if wire.writer.is_none() => Hearer::Closed,
            Hearer::NotYet => Hearer::Hears(
                peers.begins_with(node(from), Way::In, wire.negotiated),
                InboundStream::new(node(from)),
            ),
            Hearer::Hears(connection, mut inbound) => {
                let (now_ms, is_open) = (self.now.mono_ms, wire.silent_ms.is_none());
                while let Some((_, mut bytes)) =
                    wire.on_the_way.pop_front_if(|it| is_open && it.0 <= now_ms)
                {
                    while let Some(message) = wire.incoming.decode(&mut bytes).unwrap() {
                        self.check_protocol(from, &message, wire.negotiated);
                        if !faults || self.is_in_time(from, to, &message) {
                            self.arrives(from, to, &mut inbound, message);
                        }
                    }
                }
                inbound.offer(&mut self.nodes[to]);
                let is_closed = is_open && wire.writer.is_none() && wire.on_the_way.is_empty();
                if is_closed
                    || is_silent
                    || wire.is_reset
                    || peers.is_over(connection)
                    || inbound.is_full()
                {
                    if peers.ended(connection) {
                        self.lost(to, from);
                    }
                    Hearer::Leaves(inbound.end(WORKERS))
                } else {
                    Hearer::Hears(connection, inbound)
                }
            }
            Hearer::Leaves(mut ended) => {
                if ended.tell(&mut self.nodes[to]) {
                    Hearer::Closed
                } else {
                    Hearer::Leaves(ended)
                }
            }
            Hearer::Closed => Hearer::Closed,
        };
    }

    /// The link between two nodes has broken, as the first one knows.
    pub(super) fn lost(&mut self, at: usize, other: usize) {
        trace::note(at, || format!("the link to n{other} breaks"));
        self.happened.once(Event::BrokenLink);
        for (session, shards) in self.asked(at, |asked| asked.lost(node(other))) {
            for shard in shards {
                self.tell(at, node(other), session, ToSession::NotLed(shard));
            }
        }
    }

    /// What the node of some sessions finds in what they have asked.
    fn asked(
        &self,
        at: usize,
        find: impl Fn(&InFlightRequests) -> Vec<ShardId>,
    ) -> Vec<(SessionId, Vec<ShardId>)> {
        let people = self.people.iter().filter(|person| person.is_at(node(at)));
        let connected = people.filter_map(|person| person.connected.as_ref());
        let subscribers = self
            .subscribers
            .connections()
            .filter(|it| it.id.node == node(at));
        let all = connected
            .map(|it| (it.id, &it.asked))
            .chain(subscribers.map(|it| (it.id, &it.asked)))
            .chain(self.devices.sessions_at(node(at)));
        all.map(|(id, asked)| (id, find(asked))).collect()
    }

    /// Some of what is said to the sessions of a node arrives.
    pub(super) fn tell_sessions(&mut self, at: usize) {
        let peers = Arc::clone(&self.nodes[at].peers);
        let context = Context::from_waker(Waker::noop());
        if let Poll::Ready(moved) = peers.poll_moved(&context) {
            for (session, shards) in self.asked(at, |asked| asked.moved(&peers, &moved)) {
                for shard in shards {
                    self.tell(at, node(at), session, ToSession::Led(shard));
                }
            }
            for worker in 0..WORKERS {
                let shards = moved.clone();
                LocalDispatcher::tell_worker(&mut self.nodes[at], worker, ToHost::Moved { shards });
            }
        }
        for _ in 0..self.chance.below(20) {
            let Some((from, session, message)) = self.nodes[at].to_sessions.pop_front() else {
                return;
            };
            self.tell(at, from, session, message);
        }
    }

    /// A worker says something to a session, of its node or another one.
    pub(super) fn send_to_session(&mut self, at: usize, session: SessionId, message: ToSession) {
        let own = &mut self.nodes[at];
        if own.peers.is_own(session) {
            own.to_sessions.push_back((node(at), session, message));
        } else {
            let to_node = ToNode::Session(session, message);
            own.peers.send_to_node(session.node, &to_node);
        }
    }

    /// A worker says something to where a shard is led.
    pub(super) fn send_to_shard(&mut self, at: usize, message: Box<ShardMessage>, faults: bool) {
        let tells_own = self.carrier == Carrier::TellsOwnCopy;
        let own = &mut self.nodes[at];
        let has_copy = tells_own && own.status(message.to).is_some();
        let leader = own.peers.leader_elsewhere(message.to);
        match leader.filter(|_| !has_copy) {
            Some(leader) => {
                own.peers.send_to_node(leader, &ToNode::Shard(message));
            }
            None => {
                let to_node = ToNode::Shard(message);
                if !faults || self.is_in_time(at, at, &to_node) {
                    self.arrives(at, at, &mut InboundStream::new(node(at)), to_node);
                }
            }
        }
    }

    fn arrives(&mut self, from: usize, to: usize, inbound: &mut InboundStream, message: ToNode) {
        if self.calls.is_outdated(&message) {
            return;
        }
        trace::arrow(from, to, || trace::describe(&message));
        if Cache::is_recipient(&message) {
            let now = self.now_at(to);
            return self.nodes[to].hear_topology(now, node(from), message);
        }
        let peers = Arc::clone(&self.nodes[to].peers);
        inbound.take(&peers, &mut self.nodes[to], message);
    }

    /// What is known to be lossy gets worse than a connection makes it. False if it is lost, or comes later.
    fn is_in_time(&mut self, from: usize, to: usize, to_node: &ToNode) -> bool {
        let lost = match to_node {
            ToNode::Replica(_, message) if message.hands_over() => LOST_HAND_OVERS,
            ToNode::Replica(..) | ToNode::Shard(_) | ToNode::Segments(..) => LOST,
            _ => return true,
        };
        let mut strikes =
            |fault, permille| self.chance.permille(permille) && self.scenario.has(fault);
        if strikes(Fault::Loss, lost) {
            trace::arrow(from, to, || format!("LOST {}", trace::describe(to_node)));
            self.happened.once(Event::Lost);
            return false;
        }
        let twice = strikes(Fault::Duplication, DUPLICATED);
        if !twice && !strikes(Fault::Reordering, REORDERED) {
            return true;
        }
        self.happened.once(if twice {
            Event::Duplicated
        } else {
            Event::Reordered
        });
        let most_ms = self
            .chance
            .pick(&[10, 30, 100, if twice { 3_000 } else { 100 }]);
        let when = (
            self.now.mono_ms + self.chance.below(most_ms),
            self.chance.next(),
        );
        self.between.late.insert(when, (from, to, to_node.clone()));
        twice
    }

    /// A node has ended, and with it its sessions.
    pub(super) fn ended(&mut self, at: usize) {
        trace::note(at, || "ends".into());
        for person in &mut self.people {
            person.forgotten(node(at));
        }
        self.subscribers.forgotten(node(at));
        self.devices.forgotten(node(at));
        // The others may hear of it, or have to find out.
        if self.nodes.len() > 1 && self.chance.permille(500) {
            self.report_gone(at);
        }
    }

    pub(super) fn report_gone(&mut self, at: usize) {
        for other in (0..self.nodes.len()).filter(|other| *other != at) {
            for worker in 0..WORKERS {
                let gone = ToHost::Gone { node: node(at) };
                LocalDispatcher::tell_worker(&mut self.nodes[other], worker, gone);
            }
        }
    }
}
