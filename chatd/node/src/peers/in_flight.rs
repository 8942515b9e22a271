//! Tracks the nodes to which a session has forwarded requests. The session is told when such a node fails
//! or loses the leadership, and the node is told when the session ends.

use std::{collections::BTreeSet, sync::Mutex};

use chat_proto::ids::{NodeId, ShardId};

use super::{Peers, lock};

/// For each shard, the node to which one session last forwarded a request, or `None` while the session
/// waits for a leader.
#[derive(Debug, Default)]
pub struct InFlightRequests(Mutex<Vec<(ShardId, Option<NodeId>)>>);

impl InFlightRequests {
    /// Records that a request for the shard went to this node.
    pub(super) fn note(&self, shard: ShardId, node: NodeId) {
        self.set(shard, Some(node));
    }

    /// Where a shard was asked last, unless the session knows that this is over.
    pub(super) fn at(&self, shard: ShardId) -> Option<NodeId> {
        lock(&self.0).iter().find(|(other, _)| *other == shard)?.1
    }

    /// The session waits until a shard is led.
    pub(super) fn wait(&self, shard: ShardId) {
        self.set(shard, None);
    }

    fn set(&self, shard: ShardId, node: Option<NodeId>) {
        let mut all = lock(&self.0);
        match all.iter_mut().find(|(other, _)| *other == shard) {
            Some((_, at)) => *at = node,
            None => all.push((shard, node)),
        }
    }

    /// Records that the shard is asked on the session's own node, which notifies the session directly.
    pub(super) fn here(&self, shard: ShardId) {
        lock(&self.0).retain(|(other, _)| *other != shard);
    }

    /// Forgets a shard, and returns the node that was last asked.
    pub(super) fn forget(&self, shard: ShardId) -> Option<NodeId> {
        let mut all = lock(&self.0);
        let at = all.iter().position(|(other, _)| *other == shard)?;
        all.swap_remove(at).1
    }

    /// A link has broken: the shards that were asked there. The session is to be told that they are
    /// [not led](chatd_core::rpc::session::ToSession::NotLed).
    #[must_use]
    pub fn lost(&self, node: NodeId) -> Vec<ShardId> {
        let all = lock(&self.0);
        let lost = all.iter().filter(|(_, at)| *at == Some(node));
        lost.map(|(shard, _)| *shard).collect()
    }

    /// Shards have [moved](Peers::poll_moved): those of which this session has something elsewhere, or
    /// waits for them. It is to be told where they are [led](chatd_core::rpc::session::ToSession::Led).
    #[must_use]
    pub fn moved(&self, peers: &Peers, moved: &BTreeSet<ShardId>) -> Vec<ShardId> {
        let mut elsewhere = Vec::new();
        for (shard, at) in lock(&self.0).iter_mut() {
            if moved.contains(shard) && peers.leader(*shard).is_some_and(|node| *at != Some(node)) {
                *at = None;
                elsewhere.push(*shard);
            }
        }
        elsewhere
    }
}
