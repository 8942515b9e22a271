//! Dispatches the messages that arrive on one connection from a peer, and cleans up when it ends.

use std::collections::BTreeMap;

use chat_proto::{
    error::{Code, Refusal},
    ids::{DeviceId, NodeId, SessionId, ShardId, UserId},
};
use chatd_core::rpc::peer::ToNode;
use chatd_core::rpc::request::{Request, ToShard};
use chatd_core::rpc::session::ToSession;
use chatd_core::runtime::{ToHost, refused};
use chatd_core::session::resend::Resend;

use super::Peers;
use crate::message::ToWorker;

/// The most sessions that may have messages waiting for a full local queue. Nobody resends those messages,
/// so beyond this bound the connection ends, which tells the peer.
pub(super) const MAX_OFFERED: usize = 16 * 1024;

/// Delivers a peer's messages to the workers and sessions of this node.
pub trait LocalDispatcher {
    /// For a shard of this node.
    ///
    /// # Errors
    /// It comes back if the queue is full.
    #[expect(clippy::result_large_err, reason = "it comes back by value")]
    fn submit(&mut self, to: ToShard) -> Result<(), ToShard>;

    /// For the worker of a shard of this node. It comes again if it is lost.
    fn tell(&mut self, shard: ShardId, to: ToWorker);

    /// For a worker, behind all that it was given before. False if its queue is full.
    fn tell_worker(&mut self, worker: usize, event: ToHost) -> bool;

    /// For a session of this node, by another one. If it is gone, it needs nothing any more.
    fn tell_session(&mut self, from: NodeId, session: SessionId, message: ToSession);
}

/// The receiving state of one connection from a peer.
#[derive(Debug)]
pub struct InboundStream {
    node: NodeId,
    /// Messages that a full queue has refused and that nobody would resend. They are coalesced as a local
    /// session would do it.
    waiting: BTreeMap<(ShardId, SessionId), Waiting>,
}

#[derive(Debug, Default)]
struct Waiting {
    who: (UserId, DeviceId),
    resend: Resend,
}

impl InboundStream {
    /// For a node whose connection begins.
    #[must_use]
    pub const fn new(node: NodeId) -> Self {
        Self {
            node,
            waiting: BTreeMap::new(),
        }
    }

    /// Dispatches one message from the peer.
    pub fn take(&mut self, peers: &Peers, here: &mut impl LocalDispatcher, to_node: ToNode) {
        match to_node {
            ToNode::Replica(shard, mut message) => {
                message.set_via(self.node);
                here.tell(shard, ToWorker::Host(ToHost::Peer { shard, message }));
            }
            ToNode::Shard(message) => {
                here.tell(message.to, ToWorker::Host(ToHost::Shard(message)));
            }
            ToNode::Segments(shard, to_node) => {
                here.tell(shard, ToWorker::Segments(self.node, shard, to_node));
            }
            ToNode::Leads(shard, term) => peers.led(shard, term, self.node),
            ToNode::ClientsAt(clients) => peers.clients_at(self.node, clients),
            ToNode::Sessions(count) => peers.counted(self.node, count),
            ToNode::Spent(units, users) => peers.spent(self.node, units, users),
            ToNode::Session(session, message) => here.tell_session(self.node, session, message),
            ToNode::Request(to) => {
                if let Err(to) = here.submit(to) {
                    self.came_back(peers, to);
                }
            }
            // The decoder has expanded these.
            ToNode::SameHead(..) => {}
            // The daemon handles these, because they need a clock and a disk.
            ToNode::Heartbeat(..) | ToNode::Reaches(_) => {}
            // The topology cache has taken these.
            ToNode::TopologyRevision(_) | ToNode::WantTopology | ToNode::Topology(_) => {}
        }
    }

    fn came_back(&mut self, peers: &Peers, to: ToShard) {
        let many = Refusal::new(
            Code::Overloaded,
            "too many requests wait for this shard: try again",
        );
        let told = match &to.request {
            // The session retries an Attach, so it does not end because of this.
            Request::Attach(attach) => Some((attach.session, ToSession::NotLed(to.shard))),
            request => refused(request, many),
        };
        match told {
            Some((session, message)) => {
                peers.send_to_node(self.node, &ToNode::Session(session, message));
            }
            None => self.keep(peers, to),
        }
    }

    fn keep(&mut self, peers: &Peers, to: ToShard) {
        let (user, device) = match to.request {
            // These are dropped first.
            Request::Typing { .. } | Request::Audio { .. } => return,
            Request::Spent { user, device, .. } => (user, Some(device)),
            Request::Ack { user, .. }
            | Request::Mark { user, .. }
            | Request::Credit { user, .. }
            | Request::Detach { user, .. } => (user, None),
            _ => unreachable!("who waits for an answer has one"),
        };
        let session = to.request.describe().session;
        let waiting = self.waiting.entry((to.shard, session)).or_default();
        waiting.who = (user, device.unwrap_or(waiting.who.1));
        if !waiting.resend.keep(to) {
            let many = "the shard's queue is full and too many marks wait: connect again";
            let close = ToSession::Close(Refusal::new(Code::Overloaded, many));
            peers.send_to_node(self.node, &ToNode::Session(session, close));
        }
    }

    /// Offers again what a full queue has not taken. True if something is left.
    pub fn offer(&mut self, here: &mut impl LocalDispatcher) -> bool {
        while let Some(((shard, session), waiting)) = self.waiting.pop_first() {
            let who @ (user, device) = waiting.who;
            let mut offers = waiting
                .resend
                .offer(session, user, device, shard)
                .into_iter();
            while let Some(to) = offers.next() {
                if let Err(to) = here.submit(to) {
                    let mut resend = Resend::default();
                    for to in [to].into_iter().chain(offers) {
                        // As many as before: they fit.
                        resend.keep(to);
                    }
                    self.waiting
                        .insert((shard, session), Waiting { who, resend });
                    return true;
                }
            }
        }
        false
    }

    /// Whether it asks more than this node takes: then the connection has to end.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.waiting.len() > MAX_OFFERED
    }

    /// Ends the connection. The state of the peer's sessions is dropped after all their earlier messages,
    /// together with any that still wait for a full queue.
    #[must_use]
    pub fn end(self, workers: usize) -> Ended {
        Ended {
            node: self.node,
            workers: (0..workers).collect(),
        }
    }
}

/// The workers that have not yet been told that a connection has ended. The peer's next connection must not
/// begin until all have been told.
#[derive(Debug)]
pub struct Ended {
    node: NodeId,
    workers: Vec<usize>,
}

impl Ended {
    /// Notifies the workers. Returns false while some of their queues are full.
    pub fn tell(&mut self, here: &mut impl LocalDispatcher) -> bool {
        let node = self.node;
        self.workers
            .retain(|worker| !here.tell_worker(*worker, ToHost::Left { node }));
        self.workers.is_empty()
    }
}
