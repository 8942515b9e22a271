//! The links between nodes. A link is two TCP connections with TLS 1.3, one for each direction. The
//! dialling node only writes and the accepting node only reads, so no task waits for both.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    future::poll_fn,
    io,
    net::SocketAddr,
    panic::AssertUnwindSafe,
    sync::{Arc, PoisonError},
    time::{Duration, Instant},
};

use anyhow::{Result, anyhow, bail};
use bytes::{Buf as _, BytesMut};
use chat_node::{
    fencing::{ConnectionToken, Process},
    message::ToWorker,
    peers::{Connection, InboundStream, Incoming, LocalDispatcher, Negotiated, Peers, Way},
};
use chat_proto::ids::{NodeId, SessionId, ShardId};
use chatd_core::base::level::Feature;
use chatd_core::rpc::request::ToShard;
use chatd_core::rpc::session::ToSession;
use chatd_core::runtime::ToHost;
use futures_util::FutureExt as _;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    sync::{Mutex, watch},
    time::timeout,
};
use tokio_rustls::{client, server};

use super::fencing::rollback_detector::{self, RollbackDetector};
use super::fencing::startup_fence::StartupFence;
use super::membership::Membership;
use super::membership::cluster_config::Member;
use super::status::failure_detector::{FailureDetector, HEARTBEAT_INTERVAL};
use super::status::heartbeat::Heartbeats;
use super::topology::sync::TopologySync;
use super::transport::certificate::Shown;
use super::transport::handshake::{Answer, Handshake};
use super::transport::http_client::{dial, explain_tls_error};
use super::transport::protocol;
use crate::base::private_dir::PrivateDir;
use crate::base::watchdog::Watchdog;
use crate::shards::Shards;
use crate::shards::mailboxes::Sessions;
use crate::telemetry::metrics::{Metrics, Peer};

/// The interval between connection attempts.
const RECONNECT_INTERVAL: Duration = Duration::from_millis(100);
/// The interval after any failure other than a refused connection or a peer that is starting.
const SLOW_RECONNECT_INTERVAL: Duration = Duration::from_secs(1);
/// The timeout for connecting, including the handshakes.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// A link is closed if the peer accepts no frame for this long.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval at which a message is offered again to a full queue.
const OFFER_RETRY_INTERVAL: Duration = Duration::from_millis(10);
/// The minimum interval between notifications of leader changes, each of which scans all sessions.
const LEADER_CHANGE_INTERVAL: Duration = Duration::from_millis(10);
const READ_BYTES: usize = 256 * 1024;
/// The limit on unsent bytes in the kernel. They can no longer be prioritised, so they delay every
/// class.
#[cfg(target_os = "linux")]
const UNSENT_BYTES: u32 = 128 * 1024;

/// An accepted outbound connection, the peer's boot nonce, and the negotiated protocol.
type Established = (client::TlsStream<TcpStream>, u64, Negotiated);

/// The parts of the node that the shards and the links need.
#[derive(Clone, Copy)]
pub struct NodeParts<'a> {
    pub sessions: &'a Arc<Sessions>,
    pub metrics: &'a Arc<Metrics>,
    pub watchdog: &'a Arc<Watchdog>,
}

/// The links to all other members.
pub struct Links {
    peers: Arc<Peers>,
    shards: Shards,
    sessions: Arc<Sessions>,
    membership: Arc<Membership>,
    /// The ID of the cluster.
    cluster: u64,
    topology: Arc<TopologySync>,
    inbound_slots: std::sync::Mutex<BTreeMap<NodeId, Arc<InboundSlot>>>,
    heartbeats: Arc<Heartbeats>,
    rollback_detector: Arc<RollbackDetector>,
    metrics: Arc<Metrics>,
    startup_fence: StartupFence,
}

/// Allows one inbound connection from a peer at a time.
#[derive(Default)]
struct InboundSlot {
    one: Mutex<()>,
    /// Counts the connections. A newer connection closes all earlier ones.
    newest: watch::Sender<u64>,
    /// Signals that the link has broken. The inbound connection must close at once: if it lingered
    /// past the next dial, the two nodes would break each other's new links forever.
    broken: watch::Sender<()>,
}

impl LocalDispatcher for &Links {
    fn submit(&mut self, to: ToShard) -> Result<(), ToShard> {
        self.shards.submit_here(to)
    }

    fn tell(&mut self, shard: ShardId, to: ToWorker) {
        self.shards.tell(shard, to);
    }

    fn tell_worker(&mut self, worker: usize, event: ToHost) -> bool {
        self.shards.tell_thread(worker, event)
    }

    fn tell_session(&mut self, from: NodeId, session: SessionId, message: ToSession) {
        self.shards.tell_own(from, session, message);
    }
}

impl Links {
    /// Spawns the tasks that keep dialling the other nodes. Inbound connections come from the peer
    /// listener. If all nodes were `restored` together, their WALs may be shorter than recorded.
    pub fn open(
        membership: &Arc<Membership>,
        cluster: u64,
        topology: &Arc<TopologySync>,
        peers: &Arc<Peers>,
        shards: &Shards,
        parts: NodeParts<'_>,
        restored: bool,
    ) -> Result<Arc<Self>> {
        let NodeParts {
            sessions,
            metrics,
            watchdog,
        } = parts;
        let folder = PrivateDir::open(membership.folder())?;
        let process = Process {
            nonce: rand::random(),
            start: rollback_detector::count_start(&folder, restored)?,
            log_end: shards.began_at(),
        };
        let rollback_detector = Arc::new(RollbackDetector::open(folder, restored)?);
        let folder = PrivateDir::open(membership.folder())?;
        let startup_fence =
            StartupFence::open(folder, process, peers.others().collect(), restored)?;
        membership.set_fenced(startup_fence.is_fenced());
        let links = Arc::new(Self {
            peers: Arc::clone(peers),
            shards: shards.clone(),
            sessions: Arc::clone(sessions),
            membership: Arc::clone(membership),
            cluster,
            topology: Arc::clone(topology),
            inbound_slots: std::sync::Mutex::default(),
            heartbeats: Arc::new(Heartbeats::new(Arc::clone(&rollback_detector))),
            rollback_detector,
            metrics: Arc::clone(metrics),
            startup_fence,
        });
        tokio::spawn(watchdog.task("leaders", Arc::clone(&links).tell_moved()));
        let heartbeats = Arc::clone(&links.heartbeats);
        let tells = heartbeats.tell(Arc::clone(peers), shards.clone());
        tokio::spawn(watchdog.task("lives", tells));
        tokio::spawn(watchdog.task("ends", Arc::clone(&links.heartbeats).write_peer_lsns()));
        let dials = Arc::clone(&links).dial_members(Arc::clone(watchdog));
        tokio::spawn(watchdog.task("members", dials));
        Ok(links)
    }

    /// Spawns a dialling task for each member, now and whenever one joins.
    async fn dial_members(self: Arc<Self>, watchdog: Arc<Watchdog>) {
        let mut topology = self.membership.watch_topology();
        let mut dialled = BTreeSet::new();
        loop {
            // The peers follow a topology before it is published, so the configuration may still lack a member.
            let others = self.peers.others();
            let members = others.filter_map(|node| Some((node, self.membership.member(node)?)));
            for (node, member) in members.filter(|(node, _)| dialled.insert(*node)) {
                tokio::spawn(watchdog.task("peer", Arc::clone(&self).connect(node, member)));
            }
            if topology.changed().await.is_err() {
                return;
            }
        }
    }

    fn inbound_slot(&self, node: NodeId) -> Arc<InboundSlot> {
        let slots = self.inbound_slots.lock();
        let mut slots = slots.unwrap_or_else(PoisonError::into_inner);
        Arc::clone(slots.entry(node).or_default())
    }

    /// The exchange of the topology with other nodes.
    pub(super) const fn topology(&self) -> &Arc<TopologySync> {
        &self.topology
    }

    /// Checks that the process in a handshake is neither rolled back nor a duplicate.
    pub(super) fn admit(&self, handshake: Handshake) -> Result<ConnectionToken, Answer> {
        self.rollback_detector
            .admit(handshake.from, handshake.process)
    }

    /// The boot nonce of this process.
    pub(super) const fn nonce(&self) -> u64 {
        self.startup_fence.process().nonce
    }

    /// The membership of this node.
    pub(super) fn membership(&self) -> &Membership {
        &self.membership
    }

    /// The shards of this node.
    pub(super) const fn shards(&self) -> &Shards {
        &self.shards
    }

    /// Notifies sessions and shard threads of leader changes.
    async fn tell_moved(self: Arc<Self>) {
        loop {
            let moved = poll_fn(|context| self.peers.poll_moved(context)).await;
            self.sessions.moved(&self.peers, &moved);
            for thread in 0..self.shards.threads() {
                // If the queue is full, timers take over: outboxes are resent, and presence
                // subscriptions are repeated within a minute.
                let shards = moved.clone();
                self.shards.tell_thread(thread, ToHost::Moved { shards });
            }
            tokio::time::sleep(LEADER_CHANGE_INTERVAL).await;
        }
    }

    /// Reads from a peer whose handshake was accepted, until the connection closes.
    pub(super) async fn hear(
        &self,
        node: NodeId,
        heard: ConnectionToken,
        negotiated: Negotiated,
        mut stream: server::TlsStream<TcpStream>,
    ) {
        let ended = self.hear_one(node, negotiated, &mut stream).await;
        // Released before the connection closes, because the peer may then reconnect as a new
        // process.
        drop(heard);
        let error = ended.err().map(|error| format!("{error:#}"));
        let node = format!("{:016x}", node.0);
        tracing::info!(node, error, "a peer disconnected");
    }

    async fn hear_one(
        &self,
        node: NodeId,
        negotiated: Negotiated,
        stream: &mut server::TlsStream<TcpStream>,
    ) -> Result<()> {
        let inbound_slot = self.inbound_slot(node);
        // The previous connection must be cleaned up first. Otherwise detaching its sessions would
        // also detach those that continue on this connection.
        let mut newest = inbound_slot.newest.subscribe();
        let mut this = 0;
        inbound_slot.newest.send_modify(|newest| {
            *newest += 1;
            this = *newest;
        });
        let _one = inbound_slot.one.lock().await;
        tracing::info!(node = format!("{:016x}", node.0), "a peer connected");
        let mut broken = inbound_slot.broken.subscribe();
        let connection = self.peers.begins_with(node, Way::In, negotiated);
        let mut inbound = InboundStream::new(node);
        // The clean-up below must run even after a panic, or the peer's sessions would stay attached.
        let heard = self.hear_all(node, connection, stream, &mut inbound);
        let heard = AssertUnwindSafe(heard).catch_unwind();
        let ended = tokio::select! {
            ended = heard => ended.unwrap_or_else(|_| Err(anyhow!("a message from the peer caused a panic"))),
            _ = newest.wait_for(|newest| *newest > this) => Ok(()),
            _ = broken.wait_for(|()| self.peers.is_over(connection)) => Err(anyhow!("the outbound connection was closed")),
        };
        self.ended(node, connection);
        let mut left = inbound.end(self.shards.threads());
        while !left.tell(&mut &*self) {
            tokio::time::sleep(OFFER_RETRY_INTERVAL).await;
        }
        ended
    }

    async fn hear_all(
        &self,
        node: NodeId,
        connection: Connection,
        stream: &mut server::TlsStream<TcpStream>,
        inbound: &mut InboundStream,
    ) -> Result<()> {
        let mut incoming = Incoming::default();
        let mut arrived = BytesMut::new();
        let mut failure_detector = FailureDetector::new();
        loop {
            while let Some(message) = incoming.decode(&mut arrived)? {
                let message = self.heartbeats.hear(node, message);
                if let Some(message) = message.and_then(|message| self.topology.hear(node, message))
                {
                    inbound.take(&self.peers, &mut &*self, message);
                }
            }
            let waits = inbound.offer(&mut &*self);
            if inbound.is_full() {
                bail!("the peer sends requests faster than this node can queue them");
            }
            if self.peers.is_over(connection) {
                bail!("the link to the peer is broken");
            }
            // Earlier messages usually still reference the buffer, so reserving allocates a new one.
            if arrived.capacity() - arrived.len() < READ_BYTES / 8 {
                arrived.reserve(READ_BYTES);
            }
            let within = if waits {
                OFFER_RETRY_INTERVAL
            } else {
                HEARTBEAT_INTERVAL
            };
            let read = failure_detector.read(stream, &mut arrived, within).await;
            if failure_detector.is_too_long() {
                // Otherwise a leader that has lost its quorum, and its clients, would notice a second
                // later.
                self.shards.node_is_gone(node);
            }
            if !read? {
                return Ok(());
            }
        }
    }

    fn ended(&self, node: NodeId, connection: Connection) {
        if self.peers.ended(connection) {
            self.inbound_slot(node).broken.send_replace(());
            self.sessions.lost(&self.peers, node);
        }
    }

    /// Keeps an outbound connection to a member until it, or this node, is removed.
    async fn connect(self: Arc<Self>, node: NodeId, mut member: Member) {
        self.redial(node, &mut member).await;
        tracing::info!(node = member.node, "closed the link to a former peer");
        self.shards.node_is_gone(node);
        self.sessions.lost(&self.peers, node);
        self.startup_fence.tried(node, None);
        self.heartbeats.forget(node);
        self.membership.discovery().tried(&member.address, None);
        let peer = Peer { node: member.node };
        self.metrics.peer_frames_sent.remove(&peer);
        self.metrics.peer_bytes_sent.remove(&peer);
    }

    async fn redial(&self, node: NodeId, member: &mut Member) {
        let mut was_there = false;
        while self.peers.others().any(|other| other == node) {
            let current = self.membership.member(node);
            if let Some(moved) = current.filter(|it| it.address != member.address) {
                self.membership.discovery().tried(&member.address, None);
                *member = moved;
            }
            let established = match self.admitted(node, member).await {
                Ok(established) => established,
                Err(error) => {
                    // The peer was connected and now cannot be dialled, so its process has probably
                    // exited.
                    if std::mem::take(&mut was_there) {
                        self.shards.node_is_gone(node);
                    }
                    let discovery = self.membership.discovery();
                    discovery.tried(&member.address, Some(error.to_string()));
                    // A restarting peer is back in a moment. Other failures usually need an operator.
                    let starts = error.kind() == io::ErrorKind::ConnectionRefused;
                    self.heartbeats.tried(node, starts);
                    tokio::time::sleep(if starts {
                        RECONNECT_INTERVAL
                    } else {
                        SLOW_RECONNECT_INTERVAL
                    })
                    .await;
                    continue;
                }
            };
            self.membership.discovery().tried(&member.address, None);
            self.heartbeats.tried(node, false);
            if self.peers.level().has(Feature::Membership) {
                self.membership.save_addresses();
            }
            was_there = true;
            let connection = self.peers.begins_with(node, Way::Out, established.2);
            let began = Instant::now();
            let Err(error) = self.write(node, connection, established).await;
            tracing::debug!(node = member.node, %error, "an outbound peer connection was closed");
            self.ended(node, connection);
            // A link that breaks immediately must not cause a busy loop.
            tokio::time::sleep(RECONNECT_INTERVAL.saturating_sub(began.elapsed())).await;
        }
    }

    /// Dials a peer, and returns the connection once the start-up fence allows this process to use
    /// it.
    async fn admitted(&self, node: NodeId, member: &Member) -> io::Result<Established> {
        let mut has_answered = false;
        let dialled = self.dial(node, member, &mut has_answered).await;
        if !has_answered {
            self.startup_fence.tried(node, None);
        }
        let established = dialled?;
        self.startup_fence.judged().await;
        self.has_lost_nothing(node)?;
        Ok(established)
    }

    /// Tries every address of the peer's name, because the peer may have moved.
    async fn dial(
        &self,
        node: NodeId,
        member: &Member,
        has_answered: &mut bool,
    ) -> io::Result<Established> {
        let mut last = io::Error::from(io::ErrorKind::NotFound);
        for address in self.membership.discovery().locate(member).await? {
            let tls = self.membership.certificates().current();
            let connected = async {
                let stream = dial(address, Arc::clone(&tls.link)).await?;
                self.exchange_handshake(node, member, address, stream, has_answered)
                    .await
            };
            match timeout(crate::base::grace::extend(CONNECT_TIMEOUT), connected).await {
                Ok(Ok(established)) => return Ok(established),
                Ok(Err(error)) => last = explain_tls_error(error),
                Err(_) => {
                    last = io::Error::other(
                        "nothing answers there: check that machine and the network",
                    )
                }
            }
        }
        Err(last)
    }

    async fn exchange_handshake(
        &self,
        node: NodeId,
        member: &Member,
        place: SocketAddr,
        mut stream: client::TlsStream<TcpStream>,
        has_answered: &mut bool,
    ) -> io::Result<Established> {
        let shown = Shown::by(stream.get_ref().1);
        if !shown.is_some_and(|shown| member.has_shown(&shown)) {
            return Err(io::Error::other("another node answers there"));
        }
        self.has_lost_nothing(node)?;
        let handshake = Handshake {
            cluster: self.cluster,
            from: self.membership.node(),
            to: node,
            process: self.startup_fence.process(),
        };
        let negotiated = self.negotiate(&stream)?;
        let mut encoded = handshake.encode().to_vec();
        if negotiated.protocol >= protocol::WITH_LEVEL {
            encoded.extend(negotiated.level.0.to_le_bytes());
        }
        stream.write_all(&encoded).await?;
        stream.flush().await?;
        let answer = Answer::decode(stream.read_u8().await?);
        *has_answered = true;
        self.startup_fence.tried(node, answer);
        self.membership.set_fenced(self.startup_fence.is_fenced());
        if answer == Some(Answer::Removed) {
            // Only a topology that shard 0 has committed takes this node out of service.
            self.topology.fetch_soon();
        }
        if answer == Some(Answer::Joining) {
            let record = self.membership.joined().await;
            let offered = self.membership.offer(place, &record).await;
            offered.map_err(|refused| io::Error::other(refused.text))?;
        }
        match answer {
            Some(Answer::Welcome) => {
                let nonce = stream.read_u64_le().await?;
                self.check_same_process(node, nonce)?;
                Ok((stream, nonce, negotiated))
            }
            Some(Answer::Joining | Answer::Starting) => {
                let starts = "it has joined the cluster and is still starting";
                Err(io::Error::new(io::ErrorKind::ConnectionRefused, starts))
            }
            refused => {
                let why = refused
                    .and_then(Answer::refusal)
                    .unwrap_or("the reason is unknown to this version");
                Err(io::Error::other(format!(
                    "the peer rejects this node: {why}"
                )))
            }
        }
    }

    /// Returns the negotiated protocol. A finalized node must not send to a peer that cannot learn its feature level.
    fn negotiate(&self, stream: &client::TlsStream<TcpStream>) -> io::Result<Negotiated> {
        let level = self.peers.level();
        match protocol::negotiated(stream.get_ref().1) {
            Some(protocol) if protocol >= level.peer_protocol() => {
                Ok(Negotiated { protocol, level })
            }
            _ => Err(io::Error::other(
                "it runs an older version of chatd, and the cluster is finalized: upgrade it",
            )),
        }
    }

    /// Fails while this node is fenced. It must not vote together with a peer that is unaware of its
    /// data loss.
    fn has_lost_nothing(&self, node: NodeId) -> io::Result<()> {
        if self.startup_fence.stays_away_from(node) {
            let why = Answer::Lost.refusal().unwrap_or_default();
            return Err(io::Error::other(format!(
                "this node is fenced because a peer rejected it: {why}"
            )));
        }
        Ok(())
    }

    /// Fails unless both connections of the link lead to the same process.
    fn check_same_process(&self, node: NodeId, nonce: u64) -> io::Result<()> {
        if self.rollback_detector.hears_another(node, nonce) {
            return Err(io::Error::other(
                "another process with that node's ID is already connected: if two processes run on \
                 copies of one data directory, stop the copy",
            ));
        }
        Ok(())
    }

    async fn write(
        &self,
        node: NodeId,
        connection: Connection,
        (stream, nonce, _): Established,
    ) -> io::Result<Infallible> {
        // Some sandboxes lack the option; the link works without it.
        #[cfg(target_os = "linux")]
        drop(socket2::SockRef::from(stream.get_ref().0).set_tcp_notsent_lowat(UNSENT_BYTES));
        let to = Peer {
            node: format!("{:016x}", node.0),
        };
        let frames = self.metrics.peer_frames_sent.get_or_create(&to).clone();
        let bytes = self.metrics.peer_bytes_sent.get_or_create(&to).clone();
        let (mut reader, mut writer) = tokio::io::split(stream);
        // The peer never writes on this connection, so the read completes only when it closes.
        let gone = reader.read_u8();
        tokio::pin!(gone);
        loop {
            let next = poll_fn(|context| self.peers.poll_write(connection, context));
            let frame = tokio::select! {
                frame = next => frame,
                gone = &mut gone => {
                    gone?;
                    return Err(io::Error::other("the peer sent data on a one-way connection"));
                }
            };
            let Some(mut frame) = frame else {
                return Err(io::Error::other(
                    "the link is broken, or the peer reads too slowly",
                ));
            };
            self.check_same_process(node, nonce)?;
            self.has_lost_nothing(node)?;
            frames.inc();
            bytes.inc_by(frame.remaining() as u64);
            let written = async {
                writer.write_all_buf(&mut frame).await?;
                writer.flush().await
            };
            timeout(WRITE_TIMEOUT, written).await??;
        }
    }
}
