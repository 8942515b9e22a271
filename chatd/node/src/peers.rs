//! A node's view of its peers: which are connected, which node leads each shard, and the outgoing bytes for
//! each.
//!
//! A sender encodes its message into the link's buffer on its own thread, and the link's task writes what
//! has accumulated. The buffer is bounded in bytes (`budget`), and is split into classes that do not block
//! each other (`frames`).
//!
//! A link is one connection in each direction. Both end together, because a node that receives a request
//! must be able to answer it. When a link breaks, the messages in flight are lost and both nodes know it.
//! This node's sessions retry their requests ([`InFlightRequests`]), and the state of the other node's sessions is
//! dropped ([`InboundStream`]).
//!
//! The set of links [follows the topology](Peers::follow). Each node announces the shards that it leads
//! whenever its leadership changes or a link comes up.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Waker},
};

use arc_swap::ArcSwap;
use chat_proto::ids::{MAX_SHARD, NodeId, SessionId, ShardId, mix64};
use chatd_core::base::level::{Feature, Level, NodeLevel};
use chatd_core::replication::topology::Topology;
use chatd_core::rpc::peer::{self, SessionCount, ToNode};
use chatd_core::rpc::request::{Request, ToShard};
use chatd_core::rpc::session::ToSession;
use chatd_core::shard::leader::outbound::Backlog;
use frames::Outgoing;

mod budget;
mod clients;
mod frames;
mod heads;
mod in_flight;
mod inbound;
pub use frames::{Frame, Incoming};
pub use in_flight::InFlightRequests;
pub use inbound::{Ended, InboundStream, LocalDispatcher};

/// The links to all other nodes, and the table of shard leaders by which requests are routed.
pub struct Peers {
    own: NodeId,
    /// Where clients reach this node: `host:port`, or nothing.
    clients: String,
    links: ArcSwap<BTreeMap<NodeId, Arc<Mutex<Link>>>>,
    /// A standalone node never gets peers, so it skips all routing.
    is_standalone: bool,
    leaders: Mutex<Leaders>,
    /// Whether this node is partitioned, so that other nodes may have leaders which it cannot reach.
    cut_off: AtomicBool,
    level: NodeLevel,
    /// The memory for the queues of all links.
    memory_bytes: usize,
}

/// The last announced leader of each shard.
struct Leaders {
    /// By shard.
    all: Box<[Leader]>,
    /// The shards whose new leader has not been announced to sessions.
    moved: BTreeSet<ShardId>,
    waker: Option<Waker>,
}

#[derive(Clone, Copy, Default)]
struct Leader {
    /// If two nodes claim the leadership, the later term wins.
    term: u64,
    /// `None` if it leads no more.
    node: Option<NodeId>,
}

/// The state of the two connections with one peer.
#[derive(Default)]
struct Link {
    /// How often the link has broken. A connection that began before the last break must end.
    generation: u64,
    /// Whether the outbound connection is up.
    writes: bool,
    /// Whether the inbound connection is up.
    hears: bool,
    /// The older of the peer protocols of its connections.
    protocol: u32,
    /// Where clients reach that node, once it has said so.
    clients: String,
    /// The rate-limit units spent and the number of users, as the peer last reported them.
    spent: Option<(u64, u64)>,
    /// The peer's last report of its sessions, until it is taken.
    sessions: Option<SessionCount>,
    waiting: Outgoing,
    waker: Option<Waker>,
}

/// The direction of one of a link's two connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    /// This node writes to it.
    Out,
    /// This node reads from it.
    In,
}

/// A connection of a link, from when it begins until it [ends](Peers::ended).
#[derive(Clone, Copy, Debug)]
pub struct Connection {
    node: NodeId,
    way: Way,
    generation: u64,
    level: Level,
}

/// What the handshake of a connection has established.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Negotiated {
    /// The peer protocol.
    pub protocol: u32,
    /// The feature level that the receiving node is known to have reached.
    pub level: Level,
}

/// The result of routing a session's request.
pub enum Forwarded {
    /// It is for a shard of this node.
    Local(ToShard),
    /// Another node is asked.
    Sent,
    /// The queue to that node is full, so the request is returned.
    Full(ToShard),
    /// The leader is not connected, or the node that was last asked no longer leads. The session must be
    /// [told](Peers::told) that the shard has no leader.
    NoLeader(NodeId, ShardId),
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Every critical section leaves the state consistent, so poisoning can be ignored.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn wake(waker: Option<Waker>) {
    if let Some(waker) = waker {
        waker.wake();
    }
}

impl Peers {
    /// Creates the state of node `own` with these peers. Without any, the node is standalone.
    #[must_use]
    pub fn new(own: NodeId, others: impl IntoIterator<Item = NodeId>) -> Self {
        let links = others.into_iter().map(|node| (node, Arc::default()));
        let links: BTreeMap<_, _> = links.collect();
        Self {
            own,
            clients: String::new(),
            is_standalone: links.is_empty(),
            links: ArcSwap::from_pointee(links),
            leaders: Mutex::new(Leaders {
                all: vec![Leader::default(); usize::from(MAX_SHARD) + 1].into(),
                moved: BTreeSet::new(),
                waker: None,
            }),
            cut_off: AtomicBool::new(false),
            level: NodeLevel::default(),
            memory_bytes: usize::MAX,
        }
    }

    /// Marks the node as a member of a cluster, which may gain peers even if it has none now.
    #[must_use]
    pub fn in_cluster(self) -> Self {
        Self {
            is_standalone: false,
            ..self
        }
    }

    /// Adds links to the new members of a topology, and breaks those to former members, which it
    /// returns. A node that is not a member itself keeps no link. Calls must not overlap.
    pub fn follow(&self, topology: &Topology) -> Vec<NodeId> {
        let members = topology.members.iter().map(|member| NodeId(member.id()));
        let is_member = topology.member(self.own.0).is_some();
        self.set_others(members.filter(|node| is_member && *node != self.own))
    }

    fn set_others(&self, others: impl Iterator<Item = NodeId>) -> Vec<NodeId> {
        let old = self.links.load_full();
        let link = |node| (node, old.get(&node).cloned().unwrap_or_default());
        let new = Arc::new(others.map(link).collect::<BTreeMap<_, _>>());
        assert!(
            new.is_empty() || !self.is_standalone,
            "a standalone node has not recorded its leaders"
        );
        self.links.store(Arc::clone(&new));
        let dropped = old.iter().filter(|(node, _)| !new.contains_key(node));
        let dropped = dropped.map(|(node, link)| {
            let waker = lock(link).reset();
            wake(waker);
            *node
        });
        dropped.collect()
    }

    fn link(&self, node: NodeId) -> Option<Arc<Mutex<Link>>> {
        self.links.load().get(&node).cloned()
    }

    /// Follows the node's feature level: when it rises, connections that began below it end.
    #[must_use]
    pub fn with_level(self, level: NodeLevel) -> Self {
        Self { level, ..self }
    }

    /// Shortens the queues of the links if they would take more memory than this.
    #[must_use]
    pub fn with_memory(self, memory_bytes: usize) -> Self {
        Self {
            memory_bytes,
            ..self
        }
    }

    /// The feature level that a peer must reach before this node sends to it.
    #[must_use]
    pub fn level(&self) -> Level {
        self.level.get()
    }

    /// Sets this node's client address, to which peers redirect their clients when they shut down.
    #[must_use]
    pub fn with_clients_at(self, clients: String) -> Self {
        Self { clients, ..self }
    }

    /// Another node says where clients reach it.
    fn clients_at(&self, node: NodeId, clients: String) {
        if let Some(link) = self.links.load().get(&node) {
            lock(link).clients = clients;
        }
    }

    /// Records whether this node is partitioned from nodes that may have leaders.
    pub fn note_partitioned(&self, cut_off: bool) {
        self.cut_off.store(cut_off, Ordering::Relaxed);
    }

    /// Where the client of a leaderless session could go. The address may be empty. It is `None` if no
    /// other node would serve the client.
    #[must_use]
    pub fn served_elsewhere(&self, session: SessionId) -> Option<String> {
        let cut_off = self.cut_off.load(Ordering::Relaxed);
        cut_off.then(|| {
            let linked = self.elsewhere(session);
            if linked.is_empty() {
                // The client may reach nodes that this node cannot.
                self.spread(session, |_| true)
            } else {
                linked
            }
        })
    }

    /// The address of a connected node to which a session's client could move, or empty if there is none.
    #[must_use]
    pub fn elsewhere(&self, session: SessionId) -> String {
        self.spread(session, Link::is_whole)
    }

    /// Clients are spread over the nodes that have said where.
    fn spread(&self, session: SessionId, among: impl Fn(&Link) -> bool) -> String {
        let at = |link: &Arc<Mutex<Link>>| {
            let link = lock(link);
            (among(&link) && !link.clients.is_empty()).then(|| link.clients.clone())
        };
        let mut there: Vec<_> = self.links.load().values().filter_map(at).collect();
        if there.is_empty() {
            return String::new();
        }
        let count = u64::try_from(there.len()).expect("a few");
        let at = usize::try_from(mix64(session.number.into()) % count).expect("below a few");
        there.swap_remove(at)
    }

    /// Nodes for which much is waiting: sessions there get fewer events until it is less.
    pub fn busy(&self) -> impl Iterator<Item = (NodeId, Backlog)> {
        let links = self.links.load();
        let (busy, scale) = (
            links.iter(),
            budget::find_scale(self.memory_bytes, links.len()),
        );
        let busy = busy
            .filter_map(|(node, link)| Some((*node, budget::backlog(&lock(link).waiting, scale)?)));
        busy.collect::<Vec<_>>().into_iter()
    }

    /// The bytes that wait to be sent to other nodes.
    pub fn queued_bytes(&self) -> usize {
        self.links
            .load()
            .values()
            .map(|link| lock(link).waiting.bytes())
            .sum()
    }

    /// Reports to the peers the units that this node's sessions have spent since start-up, and the number
    /// of users. The peers need both to identify their top consumers.
    pub fn tell_spent(&self, units: u64, users: u64) {
        self.broadcast(&ToNode::Spent(units, users));
    }

    /// Queues a message for every connected peer.
    pub fn broadcast(&self, message: &ToNode) {
        for node in self.links.load().keys() {
            self.send_to_node(*node, message);
        }
    }

    /// The spending that each connected peer has reported. It is per node, because a sum would jump when
    /// one fails.
    #[must_use]
    pub fn spent_elsewhere(&self) -> Vec<(NodeId, u64, u64)> {
        let links = self.links.load();
        let all = links.iter().filter_map(|(node, link)| {
            let (units, users) = lock(link).spent?;
            Some((*node, units, users))
        });
        all.collect()
    }

    /// Records the spending that a peer has reported.
    fn spent(&self, node: NodeId, units: u64, users: u64) {
        if let Some(link) = self.links.load().get(&node) {
            lock(link).spent = Some((units, users));
        }
    }

    /// Whether this node has peers, or may get some.
    #[must_use]
    pub const fn has_others(&self) -> bool {
        !self.is_standalone
    }

    /// Whether a session is of this node.
    #[must_use]
    pub fn is_own(&self, session: SessionId) -> bool {
        self.is_standalone || session.node == self.own
    }

    /// Which other node leads a shard, as far as is known.
    #[must_use]
    pub fn leader_elsewhere(&self, shard: ShardId) -> Option<NodeId> {
        if self.is_standalone {
            return None;
        }
        let leader = self.leader(shard);
        leader.filter(|node| *node != self.own)
    }

    fn leader(&self, shard: ShardId) -> Option<NodeId> {
        let leaders = lock(&self.leaders);
        leaders.all.get(usize::from(shard.0))?.node
    }

    /// The number of shards whose leader is this node or a connected peer.
    #[must_use]
    pub fn reachable_leaders(&self) -> usize {
        let linked = self.linked();
        let leaders = lock(&self.leaders);
        let nodes = leaders.all.iter().filter_map(|leader| leader.node);
        nodes.filter(|node| linked.contains(node)).count()
    }

    /// A shard is led here from now on, or no more.
    pub fn led_here(&self, shard: ShardId, term: Option<u64>) {
        if self.is_standalone {
            return;
        }
        if let Some(term) = term {
            self.led(shard, term, self.own);
            // A peer that is not connected is told when its link comes up.
            self.broadcast(&ToNode::Leads(shard, term));
            return;
        }
        let leader = &mut lock(&self.leaders).all[usize::from(shard.0)];
        leader.node = leader.node.filter(|node| *node != self.own);
    }

    /// A node leads a shard.
    fn led(&self, shard: ShardId, term: u64, node: NodeId) {
        let mut leaders = lock(&self.leaders);
        if let Some(leader) = leaders.all.get_mut(usize::from(shard.0))
            && term >= leader.term
        {
            let node = Some(node);
            *leader = Leader { term, node };
            leaders.moved.insert(shard);
            let waker = leaders.waker.take();
            drop(leaders);
            wake(waker);
        }
    }

    /// Yields the shards that have a new leader. Every session must then check whether it [has requests
    /// elsewhere](InFlightRequests::moved).
    pub fn poll_moved(&self, context: &Context<'_>) -> Poll<BTreeSet<ShardId>> {
        let mut leaders = lock(&self.leaders);
        if leaders.moved.is_empty() {
            leaders.waker = Some(context.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(std::mem::take(&mut leaders.moved))
    }

    /// What another node has to know when a link to it begins.
    fn led_by_this(&self) -> Vec<ToNode> {
        let leaders = lock(&self.leaders);
        let own = leaders.all.iter().enumerate();
        let own = own.filter(|(_, leader)| leader.node == Some(self.own));
        let leads = |(shard, leader): (usize, &Leader)| {
            let shard = u16::try_from(shard).expect("one of MAX_SHARD");
            ToNode::Leads(ShardId(shard), leader.term)
        };
        own.map(leads).collect()
    }

    /// Queues a message for another node without blocking. Returns false if the node is not connected, its
    /// queue is full, or its protocol lacks the message.
    pub fn send_to_node(&self, node: NodeId, message: &ToNode) -> bool {
        let links = self.links.load();
        let Some(link) = links.get(&node) else {
            return false;
        };
        let scale = budget::find_scale(self.memory_bytes, links.len());
        let mut link = lock(link);
        // The peer may see the link as complete first and send requests. Their answers wait for the
        // outbound connection.
        let is_open = link.is_whole() || (link.hears && matches!(message, ToNode::Session(..)));
        if !is_open
            || message.protocol() > link.protocol
            || !budget::has_room(&link.waiting, scale, message)
        {
            return false;
        }
        let protocol = link.protocol;
        let instead = budget::instead_of_page(&link.waiting, scale, message)
            .or_else(|| link.waiting.last_head.shorten(message, protocol));
        link.waiting.push(instead.as_ref().unwrap_or(message));
        let waker = link.waker.take();
        drop(link);
        wake(waker);
        true
    }

    /// Runs `speak` without waking any link's writer until it ends, so that a pass over all shards leaves
    /// as one frame.
    pub fn at_once(&self, speak: impl FnOnce()) {
        let links = self.links.load();
        let idle = links.values().filter_map(|link| {
            let mut locked = lock(link);
            Some((link, locked.generation, locked.waker.take()?))
        });
        let idle: Vec<_> = idle.collect();
        speak();
        for (link, generation, waker) in idle {
            let mut link = lock(link);
            if link.generation == generation && link.waiting.bytes() == 0 {
                link.waker.get_or_insert(waker);
            } else {
                drop(link);
                waker.wake();
            }
        }
    }

    /// Hands a session's request to where its shard is led. Never waits.
    #[must_use]
    pub fn forward(&self, asked: &InFlightRequests, mut to: ToShard) -> Forwarded {
        if self.is_standalone {
            return Forwarded::Local(to);
        }
        let shard = to.shard;
        if let Request::Detach { .. } = to.request {
            // The node that was last asked may have lost the leadership without knowing it, possibly to
            // this node.
            if let Some(node) = asked.forget(shard) {
                self.send_to_node(node, &ToNode::Request(to.clone()));
            }
            return Forwarded::Local(to);
        }
        let leader = self.leader_elsewhere(shard);
        // Otherwise the session's requests at the old leader would be forgotten before it learns of the
        // change.
        if let Some(before) = asked.at(shard).filter(|node| Some(*node) != leader) {
            return Forwarded::NoLeader(before, shard);
        }
        let Some(node) = leader else {
            asked.here(shard);
            return Forwarded::Local(to);
        };
        // Record this before sending, because the link may break right afterwards.
        asked.note(shard, node);
        if matches!(to.request, Request::Attach(_)) && self.speaks_oldest(node) {
            to.request.strip_for_protocol_6();
        }
        if let Request::Attach(attach) = &mut to.request
            && !self.level().has(Feature::DeviceTokens)
        {
            (attach.identity.token_digest, attach.highest_id.0) = (0, 0);
        }
        match ToNode::Request(to) {
            message if self.send_to_node(node, &message) => Forwarded::Sent,
            ToNode::Request(to) if self.is_there(node) => Forwarded::Full(to),
            _ => Forwarded::NoLeader(node, shard),
        }
    }

    /// Translates a message from node `from` for a local session. If the shard has lost its leader there,
    /// the session learns the new one at once if it is known, and otherwise [when it is](Self::poll_moved).
    #[must_use]
    pub fn told(&self, asked: &InFlightRequests, from: NodeId, message: ToSession) -> ToSession {
        let ToSession::NotLed(shard) = message else {
            return message;
        };
        if self.is_standalone {
            return message;
        }
        asked.wait(shard);
        // Look only after registering the wait, so that any later leader finds it.
        match self.leader(shard) {
            Some(leader) if leader != from && self.is_there(leader) => ToSession::Led(shard),
            _ => message,
        }
    }

    /// All nodes but this one.
    pub fn others(&self) -> impl Iterator<Item = NodeId> {
        let others: Vec<_> = self.links.load().keys().copied().collect();
        others.into_iter()
    }

    /// This node and the peers with both connections up.
    #[must_use]
    pub fn linked(&self) -> Vec<NodeId> {
        let others = self.others().filter(|node| self.is_there(*node));
        others.chain([self.own]).collect()
    }

    fn speaks_oldest(&self, node: NodeId) -> bool {
        let link = self.link(node);
        link.is_some_and(|link| lock(&link).protocol <= peer::OLDEST_VERSION)
    }

    fn is_there(&self, node: NodeId) -> bool {
        node == self.own || self.link(node).is_some_and(|link| lock(&link).is_whole())
    }

    /// A connection begins with a node of this release and feature level.
    #[must_use]
    pub fn begins(&self, node: NodeId, way: Way) -> Connection {
        let (protocol, level) = (peer::VERSION, self.level());
        self.begins_with(node, way, Negotiated { protocol, level })
    }

    /// A connection begins. Those of one way follow each other: the one before has ended. If the node
    /// is not a peer, the connection [is over](Self::is_over) at once.
    #[must_use]
    pub fn begins_with(&self, node: NodeId, way: Way, negotiated: Negotiated) -> Connection {
        let Negotiated { protocol, level } = negotiated;
        let Some(link) = self.link(node) else {
            return Connection {
                node,
                way,
                generation: u64::MAX,
                level,
            };
        };
        let mut link = lock(&link);
        // The two connections differ only while the peer restarts with another version.
        link.protocol = if link.writes || link.hears {
            link.protocol.min(protocol)
        } else {
            protocol
        };
        *link.way(way) = true;
        let generation = link.generation;
        let is_whole = link.is_whole();
        drop(link);
        if is_whole {
            if !self.clients.is_empty() {
                self.send_to_node(node, &ToNode::ClientsAt(self.clients.clone()));
            }
            for leads in self.led_by_this() {
                self.send_to_node(node, &leads);
            }
        }
        Connection {
            node,
            way,
            generation,
            level,
        }
    }

    /// Records the end of a connection. Returns true if that broke the link, so that requests forwarded
    /// there are lost.
    #[must_use]
    pub fn ended(&self, connection: Connection) -> bool {
        let Some(link) = self.link(connection.node) else {
            return true;
        };
        let mut link = lock(&link);
        if link.generation != connection.generation {
            return false;
        }
        if link.is_whole() {
            let waker = link.reset();
            drop(link);
            wake(waker);
            return true;
        }
        *link.way(connection.way) = false;
        link.waiting = Outgoing::default();
        false
    }

    /// Whether a connection has to end, since its link has broken.
    #[must_use]
    pub fn is_over(&self, connection: Connection) -> bool {
        let link = self.link(connection.node);
        link.is_none_or(|link| lock(&link).generation != connection.generation)
    }

    /// The next frame for a connection, which [`Incoming`] reads. `None` if it has to end: its link has
    /// broken, the other node takes too little, or this node's feature level has risen since the handshake.
    pub fn poll_write(&self, connection: Connection, context: &Context<'_>) -> Poll<Option<Frame>> {
        let links = self.links.load();
        let Some(link) = links.get(&connection.node) else {
            return Poll::Ready(None);
        };
        let mut link = lock(link);
        // The level rises before anything in a new format is queued, and the lock orders the two.
        let is_outdated = connection.level < self.level();
        if link.generation != connection.generation
            || is_outdated
            || budget::is_exceeded(&link.waiting)
        {
            return Poll::Ready(None);
        }
        let Some(frame) = link.waiting.frame() else {
            link.waker = Some(context.waker().clone());
            return Poll::Pending;
        };
        Poll::Ready(Some(frame))
    }
}

impl Link {
    /// Breaks the link, and returns the waker of its writer.
    fn reset(&mut self) -> Option<Waker> {
        let waker = self.waker.take();
        *self = Self {
            generation: self.generation + 1,
            clients: std::mem::take(&mut self.clients),
            ..Self::default()
        };
        waker
    }

    const fn is_whole(&self) -> bool {
        self.writes && self.hears
    }

    const fn way(&mut self, way: Way) -> &mut bool {
        match way {
            Way::Out => &mut self.writes,
            Way::In => &mut self.hears,
        }
    }
}

#[cfg(test)]
pub(crate) mod tests;
