//! Describes a topology in the types of the admin API.

use chat_admin::{Move, MoveStep, Placement, PlacementNode, ShardPlacement};
use chatd_core::replication::topology::placement::PlacedReplica;
use chatd_core::replication::topology::{self, Member, Topology};

/// A node ID as the admin API writes it.
pub(super) fn id(node: u64) -> String {
    format!("{node:016x}")
}

pub(super) fn view(topology: &Topology) -> Placement {
    let ids = |replicas: &[PlacedReplica]| replicas.iter().map(|it| id(it.node)).collect();
    let shard = |(shard, placement): (u16, &topology::ShardPlacement)| ShardPlacement {
        shard,
        desired: placement.desired.iter().copied().map(id).collect(),
        voters: ids(&placement.reported.voters),
        learners: ids(&placement.reported.learners),
    };
    let node = |member: &Member| {
        let replicas = topology.shards.iter().flat_map(|it| it.replicas());
        let desired = topology.shards.iter().flat_map(|it| &it.desired);
        PlacementNode {
            node: id(member.id()),
            name: member.name().to_owned(),
            address: member.node.peer_address.clone(),
            zone: member.zone().to_owned(),
            leaving: member.leaving,
            replicas: replicas.filter(|it| it.node == member.id()).count(),
            desired_replicas: desired.filter(|node| **node == member.id()).count(),
        }
    };
    Placement {
        revision: topology.placement_revision,
        topology_revision: topology.revision,
        replication: topology.replication,
        nodes: topology.members.iter().map(node).collect(),
        removed: topology.removed.iter().copied().map(id).collect(),
        shards: topology.numbered_shards().map(shard).collect(),
        moves: topology.moves().into_iter().map(move_view).collect(),
    }
}

/// A move without its sizes.
pub(super) fn move_view(planned: topology::Move) -> Move {
    Move {
        shard: planned.shard,
        from: planned.from.map(id),
        to: planned.to.map(id),
        step: match planned.step {
            topology::MoveStep::Waiting => MoveStep::Waiting,
            topology::MoveStep::Copying => MoveStep::Copying,
            topology::MoveStep::Removing => MoveStep::Removing,
        },
        ..Move::default()
    }
}
