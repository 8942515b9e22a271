//! The planner, a pure function from a topology to a balanced desired placement.
//!
//! Its goals, in order: the replicas of a shard are in distinct zones, where a node without one counts its host; nodes hold equal numbers of
//! replicas; few replicas move; nodes hold similar numbers of bytes; nodes lead equal numbers of
//! shards.

mod leaders;
mod replicas;

use super::change::{Desired, TopologyChange};
use super::{ShardPlacement, Topology};

/// What the desired placement should achieve besides balance.
#[derive(Clone, Copy, Debug, Default)]
pub struct Goal<'a> {
    /// The members to empty, besides those that are already leaving.
    pub leave: &'a [u64],
    /// A new replication factor.
    pub replication: Option<u32>,
    /// The size of one replica of each shard. A missing size counts as 0.
    pub bytes: &'a [u64],
    /// The id and the host of each member that has reported one.
    pub hosts: &'a [(u64, &'a str)],
}

/// What a node fails together with.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Domain<'a> {
    Zone(&'a str),
    Host(&'a str),
}

/// The change that balances the cluster. It names only the shards whose desired placement changes.
/// [`Topology::apply`] refuses it if too few nodes remain.
#[must_use]
pub fn plan(topology: &Topology, goal: Goal<'_>) -> TopologyChange {
    let stays = |member: &&super::Member| !member.leaving && !goal.leave.contains(&member.id());
    let members: Vec<_> = topology.members.iter().filter(stays).collect();
    let host_of = |node| goal.hosts.iter().find(|it| it.0 == node).map(|it| it.1);
    let zones = members.iter().map(|member| match member.zone() {
        "" => host_of(member.id()).map(Domain::Host),
        zone => Some(Domain::Zone(zone)),
    });
    let zones: Vec<_> = zones.collect();
    let replication = goal.replication.unwrap_or(topology.replication) as usize;
    let balanced = |start: fn(&ShardPlacement) -> Vec<u64>| {
        let index = |node: &u64| members.binary_search_by_key(node, |it| it.id()).ok();
        let indexes = |shard| start(shard).iter().filter_map(index).collect();
        let start = topology.shards.iter().map(indexes).collect();
        let mut shards = replicas::balance(&zones, start, goal.bytes, replication);
        leaders::balance(&mut shards, members.len());
        let changed = |((shard, old), new): ((u16, &ShardPlacement), Vec<usize>)| {
            let nodes: Vec<_> = new.iter().map(|at| members[*at].id()).collect();
            let shard = shard.into();
            (nodes != old.desired).then_some(Desired { shard, nodes })
        };
        let shards = topology.numbered_shards().zip(shards);
        shards.filter_map(changed).collect::<Vec<_>>()
    };
    // A balanced desired placement stands, so that repeating a request does not disturb its moves.
    let mut desired = balanced(|shard| shard.desired.clone());
    if !desired.is_empty() && !topology.moves().is_empty() {
        desired = balanced(holders);
    }
    TopologyChange {
        expected_revision: Some(topology.placement_revision),
        leave: goal.leave.to_vec(),
        replication: goal.replication,
        desired,
        ..TopologyChange::default()
    }
}

/// The nodes on which a shard can stay without a further move, with the preferred leader first.
fn holders(shard: &ShardPlacement) -> Vec<u64> {
    if shard.is_moving() {
        return shard.desired.clone();
    }
    let mut nodes: Vec<_> = shard.replicas().map(|replica| replica.node).collect();
    nodes.sort_by_key(|node| shard.desired.first() != Some(node));
    nodes
}

#[cfg(test)]
mod tests;
