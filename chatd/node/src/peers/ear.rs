//! What another node says, from the beginning of a connection to its end.

use std::collections::BTreeMap;

use chat_core::{
    host::{ToHost, refused},
    message::{Request, ToSession, ToShard},
    peer::ToNode,
    resend::Resend,
};
use chat_wire::{
    error::{Code, Refusal},
    ids::{DeviceId, NodeId, SessionId, ShardId, UserId},
};

use super::Peers;
use crate::message::ToWorker;

/// Of so many sessions something may wait that this node could not be given, and that nobody would say again:
/// then the other one is told by the end of the connection.
pub(super) const MAX_OFFERED: usize = 16 * 1024;

/// This node, as what is heard needs it.
pub trait Here {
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

/// See the module.
#[derive(Debug)]
pub struct Ear {
    node: NodeId,
    /// What a full queue has not taken, and nobody would say again: merged, as the session does at home.
    waiting: BTreeMap<(ShardId, SessionId), Waiting>,
}

#[derive(Debug, Default)]
struct Waiting {
    who: (UserId, DeviceId),
    resend: Resend,
}

impl Ear {
    /// For a node whose connection begins.
    #[must_use]
    pub const fn new(node: NodeId) -> Self {
        Self {
            node,
            waiting: BTreeMap::new(),
        }
    }

    /// Takes what it says.
    pub fn take(&mut self, peers: &Peers, here: &mut impl Here, said: ToNode) {
        match said {
            ToNode::Replica(shard, message) => {
                here.tell(shard, ToWorker::Host(ToHost::Peer { shard, message }));
            }
            ToNode::Shard(message) => {
                here.tell(message.to, ToWorker::Host(ToHost::Shard(message)));
            }
            ToNode::Segments(shard, said) => {
                here.tell(shard, ToWorker::Segments(self.node, shard, said));
            }
            ToNode::Leads(shard, term) => peers.led(shard, term, self.node),
            ToNode::ClientsAt(clients) => peers.clients_at(self.node, clients),
            ToNode::Spent(units, users) => peers.spent(self.node, units, users),
            ToNode::Session(session, message) => here.tell_session(self.node, session, message),
            ToNode::Request(to) => {
                if let Err(to) = here.submit(to) {
                    self.came_back(peers, to);
                }
            }
            // Whoever has a clock and a disk compares them.
            ToNode::Lives(..) | ToNode::Reaches(_) => {}
        }
    }

    fn came_back(&mut self, peers: &Peers, to: ToShard) {
        let many = Refusal::new(Code::Overloaded, "too many wait for this shard: try again");
        let told = match &to.request {
            // It comes again, and no session ends for this.
            Request::Attach(attach) => Some((attach.session, ToSession::NotLed(to.shard))),
            request => refused(request, many),
        };
        match told {
            Some((session, message)) => {
                peers.say(self.node, &ToNode::Session(session, message));
            }
            None => self.keep(peers, to),
        }
    }

    fn keep(&mut self, peers: &Peers, to: ToShard) {
        let (user, device) = match to.request {
            // It is dropped first.
            Request::Typing { .. } => return,
            Request::Spent { user, device, .. } => (user, Some(device)),
            Request::Ack { user, .. }
            | Request::Mark { user, .. }
            | Request::Credit { user, .. }
            | Request::Detach { user, .. } => (user, None),
            _ => unreachable!("who waits for an answer has one"),
        };
        let session = to.request.session();
        let waiting = self.waiting.entry((to.shard, session)).or_default();
        waiting.who = (user, device.unwrap_or(waiting.who.1));
        if !waiting.resend.keep(to) {
            let many = "the shard's queue is full and too many marks wait: connect again";
            let close = ToSession::Close(Refusal::new(Code::Overloaded, many));
            peers.say(self.node, &ToNode::Session(session, close));
        }
    }

    /// Offers again what a full queue has not taken. True if something is left.
    pub fn offer(&mut self, here: &mut impl Here) -> bool {
        while let Some(((shard, session), waiting)) = self.waiting.pop_first() {
            let who = waiting.who;
            let mut offers = waiting.resend.offer(session, who, shard).into_iter();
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

    /// The connection has ended: what the node's sessions have here is forgotten, behind all that was heard
    /// from them. What is still offered goes with them.
    #[must_use]
    pub fn end(self, workers: usize) -> Ended {
        Ended {
            node: self.node,
            workers: (0..workers).collect(),
        }
    }
}

/// Workers that have not heard of the end of a connection. The next one must not begin before they have.
#[derive(Debug)]
pub struct Ended {
    node: NodeId,
    workers: Vec<usize>,
}

impl Ended {
    /// Tells them. False while some have no place for it.
    pub fn tell(&mut self, here: &mut impl Here) -> bool {
        let node = self.node;
        self.workers
            .retain(|worker| !here.tell_worker(*worker, ToHost::Left { node }));
        self.workers.is_empty()
    }
}
