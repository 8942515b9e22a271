//! The cluster's topology: its members, and where each shard's replicas should be and are.
//!
//! Shard 0 owns the topology, and every node caches it. An administrator changes the members and
//! the desired placement with a `TopologyChange`. Each shard's leader then moves its replicas
//! towards the desired placement, and reports every step with a `Report`.

pub mod change;
mod moves;
pub mod placement;
pub mod planner;
pub mod registry;
pub mod split;

use self::placement::{PlacedReplica, Placement};
use self::registry::RegisteredNode;
use super::placement::map::ShardMap;

pub use moves::{Move, MoveStep};

/// The members of a cluster and the placement of its shards.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Topology {
    /// Rises with every change and report. Revision 0 is derived from the bootstrap configuration,
    /// and is not stored in shard 0.
    #[prost(uint64, tag = "1")]
    pub revision: u64,
    /// Rises with every change, but not with reports, so that a compare-and-set succeeds while
    /// replicas move.
    #[prost(uint64, tag = "2")]
    pub placement_revision: u64,
    /// The number of replicas that each shard should have.
    #[prost(uint32, tag = "3")]
    pub replication: u32,
    /// The members, ordered by node id.
    #[prost(message, repeated, tag = "4")]
    pub members: Vec<Member>,
    /// The ids of removed and replaced nodes, in order. They can never join again.
    #[prost(fixed64, repeated, tag = "5")]
    pub removed: Vec<u64>,
    /// The placement of each shard, with shard 0 first.
    #[prost(message, repeated, tag = "6")]
    pub shards: Vec<ShardPlacement>,
    /// The limits on moves. Without them the defaults apply.
    #[prost(message, optional, tag = "7")]
    pub limits: Option<MoveLimits>,
    /// How often the shards have doubled since their count was first chosen.
    #[prost(uint32, tag = "8")]
    pub doublings: u32,
    /// The running or the last split.
    #[prost(message, optional, boxed, tag = "9")]
    pub split: Option<Box<split::SplitProgress>>,
}

/// A member of the cluster.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Member {
    /// The node's id, name, zone and addresses.
    #[prost(message, required, tag = "1")]
    pub node: RegisteredNode,
    /// Whether the node is being decommissioned. No shard's desired placement names it then.
    #[prost(bool, tag = "2")]
    pub leaving: bool,
}

/// The desired and the reported placement of a shard.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ShardPlacement {
    /// The nodes that should hold a replica, with the preferred leader first.
    #[prost(fixed64, repeated, tag = "1")]
    pub desired: Vec<u64>,
    /// The newest placement that the shard has committed and reported.
    #[prost(message, required, tag = "2")]
    pub reported: Placement,
}

/// The limits on the number and the bandwidth of moves.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct MoveLimits {
    /// The number of replicas that one node receives at once.
    #[prost(uint32, tag = "1")]
    pub moves_per_node: u32,
    /// The bytes that one node receives each second, over all its moves.
    #[prost(uint64, tag = "2")]
    pub bytes_per_second: u64,
}

impl MoveLimits {
    /// The limits of a cluster in which nobody has set any.
    pub const DEFAULT: Self = Self {
        moves_per_node: 4,
        bytes_per_second: 64 << 20,
    };
}

impl Member {
    /// The node id.
    #[must_use]
    pub const fn id(&self) -> u64 {
        self.node.node
    }

    /// The first name in the node's certificate.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.node.name
    }

    /// The node's failure domain, which may be empty.
    #[must_use]
    pub fn zone(&self) -> &str {
        &self.node.zone
    }
}

impl ShardPlacement {
    /// The reported placement.
    #[must_use]
    pub const fn placement(&self) -> &Placement {
        &self.reported
    }

    /// The voters and then the learners.
    pub fn replicas(&self) -> impl Iterator<Item = &PlacedReplica> {
        self.reported.voters.iter().chain(&self.reported.learners)
    }

    /// Whether the node has a voting replica.
    #[must_use]
    pub fn votes_on(&self, node: u64) -> bool {
        self.reported.voters.iter().any(|voter| voter.node == node)
    }

    /// Whether the desired or the reported placement names the node.
    #[must_use]
    pub fn names(&self, node: u64) -> bool {
        self.desired.contains(&node) || self.replicas().any(|replica| replica.node == node)
    }
}

impl Topology {
    /// The topology of revision 0. `placements` has each shard's voters, preferred leader first.
    #[must_use]
    pub fn initial(mut nodes: Vec<RegisteredNode>, placements: Vec<Placement>) -> Self {
        nodes.sort_by_key(|node| node.node);
        let member = |node| Member {
            node,
            leaving: false,
        };
        let shard = |reported: Placement| ShardPlacement {
            desired: reported.voters.iter().map(|voter| voter.node).collect(),
            reported,
        };
        let most = placements.iter().map(|it| it.voters.len()).max();
        Self {
            replication: u32::try_from(most.unwrap_or(1)).expect("a shard has few voters"),
            members: nodes.into_iter().map(member).collect(),
            shards: placements.into_iter().map(shard).collect(),
            ..Self::default()
        }
    }

    /// The shard map.
    #[must_use]
    pub fn map(&self) -> ShardMap {
        let count = u16::try_from(self.shards.len().saturating_sub(1))
            .expect("a map has at most 4,095 shards");
        ShardMap::new(count.max(1), self.doublings)
    }

    /// The running or the last split. It has ended if there has been none.
    #[must_use]
    pub fn split_progress(&self) -> split::SplitProgress {
        self.split.as_deref().cloned().unwrap_or_default()
    }

    /// The stage of the split.
    #[must_use]
    pub fn split_stage(&self) -> split::Stage {
        self.split
            .as_ref()
            .map_or(split::Stage::Ended, |it| it.stage())
    }

    /// Whether a shard's child may still lack a quorum. The shard's replicas must then apply their Split themselves,
    /// so they neither move nor skip it through a snapshot.
    #[must_use]
    pub fn awaits_child_of(&self, shard: u16) -> bool {
        self.split_stage() == split::Stage::Splitting
            && (1..=self.map().count() / 2).contains(&shard)
    }

    /// The member that has this node id.
    #[must_use]
    pub fn member(&self, node: u64) -> Option<&Member> {
        let at = self.members.binary_search_by_key(&node, Member::id);
        self.members.get(at.ok()?)
    }

    /// Whether the node was removed or replaced.
    #[must_use]
    pub fn is_removed(&self, node: u64) -> bool {
        self.removed.binary_search(&node).is_ok()
    }

    /// The placement of a shard.
    #[must_use]
    pub fn shard(&self, shard: u16) -> Option<&ShardPlacement> {
        self.shards.get(usize::from(shard))
    }

    /// Every shard's number and placement.
    pub fn numbered_shards(&self) -> impl Iterator<Item = (u16, &ShardPlacement)> {
        (0..=u16::MAX).zip(&self.shards)
    }

    /// The node's voter or learner of a shard, by the reported placement.
    #[must_use]
    pub fn replica_on(&self, shard: u16, node: u64) -> Option<PlacedReplica> {
        let mut replicas = self.shard(shard)?.replicas();
        replicas.find(|replica| replica.node == node).copied()
    }

    /// The limits on moves.
    #[must_use]
    pub fn move_limits(&self) -> MoveLimits {
        self.limits.unwrap_or(MoveLimits::DEFAULT)
    }
}

#[cfg(test)]
pub(crate) mod tests;
