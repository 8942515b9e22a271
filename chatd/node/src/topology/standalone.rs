//! Derives the first topology of a standalone node that becomes a cluster of one member. The replicas
//! keep their IDs and the cluster keeps its generation, so clients notice nothing.

use chatd_core::replication::topology::Topology;
use chatd_core::replication::topology::placement::{PlacedReplica, Placement};
use chatd_core::replication::topology::registry::RegisteredNode;
use chatd_core::shard::settings;

use crate::startup::Node;

/// The topology in which `own` holds every replica of an opened standalone node.
pub fn topology(node: &Node, own: RegisteredNode) -> Result<Topology, String> {
    if let Some(down) = node.down.first() {
        return Err(format!("shard {} is down: {}", down.shard, down.reason));
    }
    let mut placements = Vec::new();
    for host in node.workers.iter().map(|worker| worker.host()) {
        for status in host.status() {
            let store = host.store(status.shard).expect("it has a status");
            let row = settings::placed(store).map_err(|error| error.to_string())?;
            let placement = Placement {
                // A row that is still only in the log has revision 1, or the leader reports its own.
                revision: row.map_or(1, |row| row.revision),
                voters: vec![PlacedReplica {
                    replica: status.replica.0,
                    node: own.node,
                }],
                ..Placement::default()
            };
            placements.push((status.shard, placement));
        }
    }
    let expected = node.map.len_with_system();
    if placements.len() != expected {
        return Err(format!("it has {} of {expected} shards", placements.len()));
    }
    placements.sort_by_key(|(shard, _)| *shard);
    let placements = placements.into_iter().map(|(_, placement)| placement);
    Ok(Topology {
        doublings: node.map.doublings(),
        ..Topology::initial(vec![own], placements.collect())
    })
}
