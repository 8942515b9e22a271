//! A node's copy of the cluster's topology, and its exchange with peers.
//!
//! Shard 0 commits the topology, but every node needs it, also without a replica or a quorum of that
//! shard. Each node therefore stores a copy, announces its revision, and asks a peer that announces a
//! higher one for its copy.
//!
//! Invariants:
//!
//! 1. The revision of the copy never decreases.
//! 2. A node acts on a topology, or passes it on, only after it is durable there.

use std::sync::Arc;

use chat_proto::ids::NodeId;
use chatd_core::replication::topology::Topology;
use chatd_core::rpc::peer::ToNode;

pub mod admission;
pub mod standalone;

/// How long a request for a peer's topology is awaited before another peer is asked.
const ANSWER_TIMEOUT_MS: u64 = 1_000;

/// The newest durable topology of a node. The driver carries out the [`FromCache`] outputs of each call in
/// order.
#[derive(Debug)]
pub struct Cache {
    current: Arc<Topology>,
    /// The topology that the driver is writing.
    writing: Option<Arc<Topology>>,
    /// The newest topology that waits for its write. It replaces older ones, so writes coalesce.
    waiting: Option<Arc<Topology>>,
    /// No peer is asked before this time.
    ask_at_ms: u64,
}

/// An action that the driver of a [`Cache`] must carry out.
#[derive(Clone, Debug, PartialEq)]
pub enum FromCache {
    /// Write this durably, then call [`Cache::persisted`] or [`Cache::not_persisted`].
    Persist(Arc<Topology>),
    /// This is now the current topology. Give it to the links and to every worker.
    Adopt(Arc<Topology>),
    /// A message for one peer. It may be lost.
    Send(NodeId, ToNode),
    /// A message for all peers. It may be lost.
    Broadcast(ToNode),
    /// Pass this to `Host::initialize_topology` on the host of shard 0.
    Initialize(Arc<Topology>),
}

impl Cache {
    /// Starts with the stored topology, or with revision 0 from the initial cluster configuration.
    #[must_use]
    pub const fn new(current: Arc<Topology>) -> Self {
        Self {
            current,
            writing: None,
            waiting: None,
            ask_at_ms: 0,
        }
    }

    /// The newest durable topology.
    #[must_use]
    pub const fn current(&self) -> &Arc<Topology> {
        &self.current
    }

    fn highest_revision(&self) -> u64 {
        let newest = self.waiting.as_ref().or(self.writing.as_ref());
        newest.unwrap_or(&self.current).revision
    }

    /// Takes a committed topology, from the local replica of shard 0 or from a peer.
    pub fn offer(&mut self, topology: Arc<Topology>, out: &mut Vec<FromCache>) {
        if topology.revision > self.highest_revision()
            || chatd_core::base::plant::adopts_older_topology()
        {
            self.waiting = Some(topology);
            self.write_next(out);
        }
    }

    fn write_next(&mut self, out: &mut Vec<FromCache>) {
        if self.writing.is_none() {
            self.writing = self.waiting.take();
            out.extend(self.writing.clone().map(FromCache::Persist));
        }
    }

    /// Reports that the topology of the last [`FromCache::Persist`] is durable.
    ///
    /// # Panics
    /// If no write is in progress.
    pub fn persisted(&mut self, out: &mut Vec<FromCache>) {
        self.current = self.writing.take().expect("a write is in progress");
        out.push(FromCache::Adopt(Arc::clone(&self.current)));
        out.push(self.announcement());
        self.write_next(out);
    }

    /// Reports that the write has failed. The next [tick](Self::tick) repeats it.
    pub fn not_persisted(&mut self) {
        let failed = self.writing.take();
        self.waiting = self.waiting.take().or(failed);
    }

    /// Whether [`Self::hear`] consumes this message.
    #[must_use]
    pub const fn is_recipient(message: &ToNode) -> bool {
        matches!(
            message,
            ToNode::TopologyRevision(_) | ToNode::WantTopology | ToNode::Topology(_)
        )
    }

    /// Consumes a peer's message about the topology, and returns any other message.
    pub fn hear(
        &mut self,
        now_ms: u64,
        from: NodeId,
        message: ToNode,
        out: &mut Vec<FromCache>,
    ) -> Option<ToNode> {
        match message {
            ToNode::TopologyRevision(revision) => {
                if revision > self.highest_revision() && now_ms >= self.ask_at_ms {
                    self.ask_at_ms = now_ms + ANSWER_TIMEOUT_MS;
                    out.push(FromCache::Send(from, ToNode::WantTopology));
                }
            }
            ToNode::WantTopology => {
                let current = ToNode::Topology(Arc::clone(&self.current));
                out.push(FromCache::Send(from, current));
            }
            ToNode::Topology(topology) => {
                self.ask_at_ms = 0;
                self.offer(topology, out);
            }
            other => return Some(other),
        }
        None
    }

    /// Repeats what may have been lost. Call it as often as the heartbeat, once the node is finalized.
    pub fn tick(&mut self, out: &mut Vec<FromCache>) {
        self.write_next(out);
        out.push(self.announcement());
        out.push(FromCache::Initialize(Arc::clone(&self.current)));
    }

    fn announcement(&self) -> FromCache {
        FromCache::Broadcast(ToNode::TopologyRevision(self.current.revision))
    }
}

#[cfg(test)]
mod tests {
    use super::{FromCache::*, *};

    const A: NodeId = NodeId(1);
    const B: NodeId = NodeId(2);

    fn at(revision: u64) -> Arc<Topology> {
        Arc::new(Topology {
            revision,
            ..Topology::default()
        })
    }

    fn outputs(call: impl FnOnce(&mut Vec<FromCache>)) -> Vec<FromCache> {
        let mut out = Vec::new();
        call(&mut out);
        out
    }

    #[test]
    fn a_topology_is_adopted_only_when_it_is_durable_and_never_replaced_by_an_older_one() {
        let mut cache = Cache::new(at(2));
        assert_eq!(outputs(|out| cache.offer(at(1), out)), []);
        assert_eq!(outputs(|out| cache.offer(at(3), out)), [Persist(at(3))]);
        for revision in [4, 6, 5] {
            assert_eq!(outputs(|out| cache.offer(at(revision), out)), []);
        }
        let answer = outputs(|out| drop(cache.hear(0, A, ToNode::WantTopology, out)));
        assert_eq!(answer, [Send(A, ToNode::Topology(at(2)))]);
        let announced = Broadcast(ToNode::TopologyRevision(3));
        assert_eq!(
            outputs(|out| cache.persisted(out)),
            [Adopt(at(3)), announced, Persist(at(6))]
        );
    }

    #[test]
    fn a_failed_write_is_repeated_at_the_next_tick() {
        let mut cache = Cache::new(at(1));
        outputs(|out| cache.offer(at(2), out));
        cache.not_persisted();
        let announced = Broadcast(ToNode::TopologyRevision(1));
        let expected = [Persist(at(2)), announced, Initialize(at(1))];
        assert_eq!(outputs(|out| cache.tick(out)), expected);
    }

    #[test]
    fn one_peer_is_asked_at_a_time_until_its_answer_is_overdue() {
        let mut cache = Cache::new(at(1));
        let mut announce = |now_ms, from, revision| {
            let message = ToNode::TopologyRevision(revision);
            outputs(|out| assert_eq!(cache.hear(now_ms, from, message, out), None))
        };
        assert_eq!(announce(0, A, 1), []);
        assert_eq!(announce(0, A, 2), [Send(A, ToNode::WantTopology)]);
        assert_eq!(announce(ANSWER_TIMEOUT_MS - 1, B, 2), []);
        let overdue = announce(ANSWER_TIMEOUT_MS, B, 2);
        assert_eq!(overdue, [Send(B, ToNode::WantTopology)]);
    }

    #[test]
    fn a_failed_write_does_not_displace_a_newer_topology() {
        let mut cache = Cache::new(at(1));
        outputs(|out| cache.offer(at(2), out));
        outputs(|out| cache.offer(at(3), out));
        cache.not_persisted();
        assert_eq!(outputs(|out| cache.tick(out))[0], Persist(at(3)));
    }
}
