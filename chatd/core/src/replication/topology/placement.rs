//! The replicas of a shard, as its own log records them.

use chat_proto::ids::{NodeId, ReplicaId};

/// The voters and learners of a shard. The command applies only on top of the previous revision, so only one of two
/// concurrent changes succeeds.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Placement {
    /// Counts the changes, from 1.
    #[prost(uint64, tag = "1")]
    pub revision: u64,
    /// The voting replicas.
    #[prost(message, repeated, tag = "2")]
    pub voters: Vec<PlacedReplica>,
    /// The replicas that are catching up and do not vote yet.
    #[prost(message, repeated, tag = "3")]
    pub learners: Vec<PlacedReplica>,
    /// The `placement_revision` of the topology that the change followed.
    #[prost(uint64, tag = "4")]
    pub topology_revision: u64,
}

/// A replica of a shard and the node that holds it.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct PlacedReplica {
    /// The replica's id in Raft.
    #[prost(fixed64, tag = "1")]
    pub replica: u64,
    /// The node that holds it.
    #[prost(fixed64, tag = "2")]
    pub node: u64,
}

impl Placement {
    /// The voters, then the learners.
    pub fn members(&self) -> impl Iterator<Item = &PlacedReplica> {
        self.voters.iter().chain(&self.learners)
    }

    /// The shard's only replica, if this node holds it.
    #[must_use]
    pub fn sole_member_on(&self, node: NodeId) -> Option<ReplicaId> {
        match (&self.voters[..], &self.learners[..]) {
            ([sole], []) if sole.node == node.0 => Some(ReplicaId(sole.replica)),
            _ => None,
        }
    }
}
