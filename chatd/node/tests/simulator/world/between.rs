//! What lies between nodes: connections that begin, close at one end first, fall silent, and lose what was
//! on its way. Of what replicas say to each other some is lost, comes twice or late also while a connection
//! stands.

use std::{
    collections::{BTreeMap, BTreeSet},
    task::{Context, Poll, Waker},
};

use bytes::{BufMut as _, BytesMut};
use chat_core::{host::PeerMessage, message::ShardMessage};
use chat_node::peers::{Asked, Connection, Ear, Ended, Here, Incoming, Way};

use super::*;

/// So long a connection may be silent before its ends give it up.
const SILENT_MS: u64 = 500;
/// Of a thousand times that a leader asks another replica to lead.
const LOST_HAND_OVERS: u64 = 300;
/// What replicas say passes each other by so many places.
const PASS_BY: u64 = 8;

/// See the module.
#[derive(Default)]
pub(super) struct Between {
    /// From the first node to the second.
    wires: BTreeMap<(usize, usize), Wire>,
    /// Nothing comes from the first to the second.
    cut: BTreeSet<(usize, usize)>,
    /// To a node's replica of a shard.
    late: Vec<(usize, ShardId, Box<PeerMessage>)>,
}

impl Between {
    pub(super) fn heal(&mut self) {
        self.cut.clear();
    }

    /// Nothing comes from a node, and nothing to it.
    fn cut_off(&mut self, at: usize, nodes: usize) {
        let others = (0..nodes).filter(|other| *other != at);
        self.cut
            .extend(others.flat_map(|other| [(at, other), (other, at)]));
    }

    fn is_cut_off(&self, at: usize, nodes: usize) -> bool {
        let mut others = (0..nodes).filter(|other| *other != at);
        others.all(|other| self.cut.contains(&(at, other)) && self.cut.contains(&(other, at)))
    }
}

/// A connection.
struct Wire {
    /// The processes at its ends.
    starts: (u32, u32),
    /// `None` if its writer has closed it.
    writer: Option<Connection>,
    hearer: Hearer,
    bytes: BytesMut,
    incoming: Incoming,
    /// Since when nothing comes through.
    silent_ms: Option<u64>,
}

/// The end that hears.
enum Hearer {
    NotYet,
    Hears(Connection, Ear),
    Leaves(Ended),
    Closed,
}

impl World {
    pub(super) fn tend_links(&mut self, faults: bool) {
        let nodes = self.nodes.len() as u64;
        let [from, to, at] = [0; 3].map(|_: u8| self.chance.below(nodes) as usize);
        if from != to {
            self.tend_wire(from, to, faults);
        }
        // As many as come, however many shards there are.
        for _ in 0..=self.between.late.len() / 16 {
            self.deliver_late(faults);
        }
        self.tell_sessions(at);
    }

    /// Both ends of a connection look what there is.
    fn tend_wire(&mut self, from: usize, to: usize, faults: bool) {
        let is_cut = self.between.cut.contains(&(from, to));
        let is_there = |node: &Process| node.running.is_some();
        let [one, other] = [from, to].map(|at| is_there(&self.nodes[at]));
        let starts = (self.nodes[from].start, self.nodes[to].start);
        let Some(mut wire) = self.between.wires.remove(&(from, to)) else {
            if one && other && !is_cut {
                let wire = Wire {
                    starts,
                    writer: Some(self.nodes[from].peers.begins(node(to), Way::Out)),
                    hearer: Hearer::NotYet,
                    bytes: BytesMut::new(),
                    incoming: Incoming::default(),
                    silent_ms: None,
                };
                self.between.wires.insert((from, to), wire);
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
            .is_some_and(|since| self.now.mono_ms >= since + SILENT_MS);
        self.write(from, to, &mut wire, is_silent);
        self.hear(from, to, &mut wire, is_silent, faults);
        if wire.writer.is_some() || !matches!(wire.hearer, Hearer::Closed) {
            self.between.wires.insert((from, to), wire);
        }
    }

    fn write(&mut self, from: usize, to: usize, wire: &mut Wire, is_silent: bool) {
        let Some(connection) = wire.writer else {
            return;
        };
        let peers = Arc::clone(&self.nodes[from].peers);
        let context = Context::from_waker(Waker::noop());
        match peers.poll_write(connection, &context) {
            Poll::Ready(Some(frame)) => wire.bytes.put(frame),
            Poll::Pending if !is_silent && !matches!(wire.hearer, Hearer::Closed) => {}
            _ => {
                wire.writer = None;
                // What was on its way may arrive all the same.
                if self.chance.permille(500) {
                    wire.bytes.clear();
                }
                if peers.ended(connection) {
                    self.lost(from, to);
                }
            }
        }
    }

    fn hear(&mut self, from: usize, to: usize, wire: &mut Wire, is_silent: bool, faults: bool) {
        let peers = Arc::clone(&self.nodes[to].peers);
        wire.hearer = match std::mem::replace(&mut wire.hearer, Hearer::Closed) {
            Hearer::NotYet if wire.writer.is_none() => Hearer::Closed,
            Hearer::NotYet => {
                Hearer::Hears(peers.begins(node(from), Way::In), Ear::new(node(from)))
            }
            Hearer::Hears(connection, mut ear) => {
                let mut is_over = is_silent || peers.is_over(connection);
                let most = if wire.silent_ms.is_some() { 0 } else { 20 };
                for _ in 0..self.chance.below(most + 1) {
                    match wire.incoming.decode(&mut wire.bytes).unwrap() {
                        // Known to be lossy: it gets worse than a connection makes it.
                        Some(ToNode::Replica(shard, message)) => {
                            self.between.late.push((to, shard, message));
                        }
                        Some(said) => ear.take(&peers, &mut self.nodes[to], said),
                        None => is_over |= wire.writer.is_none(),
                    }
                }
                ear.offer(&mut self.nodes[to]);
                if is_over || ear.is_full() || (faults && self.chance.permille(1)) {
                    if peers.ended(connection) {
                        self.lost(to, from);
                    }
                    Hearer::Leaves(ear.end(WORKERS))
                } else {
                    Hearer::Hears(connection, ear)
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
    fn lost(&mut self, at: usize, other: usize) {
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
        find: impl Fn(&Asked) -> Vec<ShardId>,
    ) -> Vec<(SessionId, Vec<ShardId>)> {
        let people = self.people.iter().filter(|person| person.is_at(node(at)));
        let connected = people.filter_map(|person| person.connected.as_ref());
        connected.map(|it| (it.id, find(&it.asked))).collect()
    }

    /// Some of what is said to the sessions of a node arrives.
    fn tell_sessions(&mut self, at: usize) {
        let peers = Arc::clone(&self.nodes[at].peers);
        let context = Context::from_waker(Waker::noop());
        if let Poll::Ready(moved) = peers.poll_moved(&context) {
            for (session, shards) in self.asked(at, |asked| asked.moved(&peers, &moved)) {
                for shard in shards {
                    self.tell(at, node(at), session, ToSession::Led(shard));
                }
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
    pub(super) fn say_to_session(&mut self, at: usize, session: SessionId, message: ToSession) {
        let own = &mut self.nodes[at];
        if own.peers.is_own(session) {
            own.to_sessions.push_back((node(at), session, message));
        } else {
            let said = ToNode::Session(session, message);
            own.peers.say(session.node, &said);
        }
    }

    /// A worker says something to where a shard is led.
    pub(super) fn say_to_shard(&mut self, at: usize, message: Box<ShardMessage>) {
        let tells_own = self.carrier == Carrier::TellsOwnCopy;
        let own = &mut self.nodes[at];
        let has_copy = tells_own && own.status(message.to).is_some();
        let leader = own.peers.leader_elsewhere(message.to);
        match leader.filter(|_| !has_copy) {
            Some(leader) => {
                own.peers.say(leader, &ToNode::Shard(message));
            }
            None => own.tell_worker(message.to, ToWorker::Host(ToHost::Shard(message))),
        }
    }

    /// One message between replicas arrives, or is lost, or comes again.
    fn deliver_late(&mut self, faults: bool) {
        let waiting = self.between.late.len() as u64;
        if waiting == 0 {
            return;
        }
        let first = self.chance.below(PASS_BY.min(waiting)) as usize;
        let (to, shard, message) = self.between.late.remove(first);
        // A leader that hands over asks once, and leads on if nobody has heard it.
        if message.hands_over() && self.chance.permille(LOST_HAND_OVERS) {
            return;
        }
        if faults && self.chance.permille(20) {
            return;
        }
        if faults && self.chance.permille(10) {
            self.between.late.push((to, shard, message.clone()));
        }
        let to_host = ToHost::Peer { shard, message };
        self.nodes[to].tell_worker(shard, ToWorker::Host(to_host));
    }

    /// A node has ended, and with it its sessions.
    pub(super) fn ended(&mut self, at: usize) {
        for person in &mut self.people {
            person.forgotten(node(at));
        }
        // The others may hear of it, or have to find out.
        if self.nodes.len() > 1 && self.chance.permille(500) {
            self.say_gone(at);
        }
    }

    fn say_gone(&mut self, at: usize) {
        for other in (0..self.nodes.len()).filter(|other| *other != at) {
            for worker in 0..WORKERS {
                let gone = ToHost::Gone { node: node(at) };
                Here::tell_worker(&mut self.nodes[other], worker, gone);
            }
        }
    }

    /// Links break one way, and heal; a node that lives is taken for gone; now and then all nodes lose
    /// power at once.
    pub(super) fn fault_between(&mut self) {
        let nodes = self.nodes.len() as u64;
        if nodes == 1 {
            return;
        }
        let link = (
            self.chance.below(nodes) as usize,
            self.chance.below(nodes) as usize,
        );
        match self.chance.below(20_000) {
            0..20 => {
                self.happened.once(Event::CutLink);
                self.between.cut.insert(link);
            }
            20..60 => {
                self.between.cut.remove(&link);
            }
            60..65 => self.between.heal(),
            65..67 => {
                self.happened.once(Event::AllCut);
                for node in &mut self.nodes {
                    node.lose_power(&mut self.chance);
                }
                self.between.late.clear();
                (0..self.nodes.len()).for_each(|at| self.ended(at));
            }
            67..70 => self.say_gone(link.0),
            70..78 => self.cut_off_leader(),
            78..84 => {
                let better_not = self.chance.permille(500);
                self.better_not_lead(link.0, better_not);
            }
            _ => {}
        }
    }

    /// A node has another clock than the others, or does not reach all of them; or no longer.
    pub(super) fn better_not_lead(&mut self, at: usize, better_not: bool) {
        for worker in 0..WORKERS {
            let event = ToHost::BetterNotLead(better_not);
            Here::tell_worker(&mut self.nodes[at], worker, event);
        }
    }

    /// The leader of a shard loses the others, and does not know it yet. They may take it for gone, and then have another one
    /// at once.
    fn cut_off_leader(&mut self) {
        let shard = ShardId(1 + self.chance.below(self.nodes[0].config.shards.into()) as u16);
        let Some(leader) = self.nodes.iter().position(|node| node.leads(shard)) else {
            return;
        };
        self.happened.once(Event::CutOffLeader);
        self.between.cut_off(leader, self.nodes.len());
        if self.chance.permille(500) {
            self.say_gone(leader);
        }
    }

    /// Whether the node of a person has lost all others.
    pub(super) fn is_cut_off(&self, person: usize) -> bool {
        let nodes = self.nodes.len();
        let mut all = (0..nodes).filter(|at| self.people[person].is_at(node(*at)));
        all.any(|at| nodes > 1 && self.between.is_cut_off(at, nodes))
    }
}

const fn node(at: usize) -> NodeId {
    NodeId(FIRST_NODE + at as u64)
}
