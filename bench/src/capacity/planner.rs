//! Times the placement planner on large clusters, without starting a node.

use std::time::Instant;

use anyhow::Result;
use chat_wire::ids::mix64;
use chatd_core::replication::placement::desired;
use chatd_core::replication::topology::placement::{PlacedReplica, Placement};
use chatd_core::replication::topology::planner::{self, Goal};
use chatd_core::replication::topology::registry::RegisteredNode;
use chatd_core::replication::topology::{Member, Topology};

use crate::report::median;

const ZONES: [&str; 3] = ["a", "b", "c"];
const REPLICATION: usize = 3;
const ROUNDS: usize = 5;

/// The plan for one change of the number of nodes.
pub(crate) struct Planned {
    /// The time of each round, in ms.
    rounds_ms: Vec<f64>,
    pub(crate) moved: usize,
    /// The fewest moves that leave no node with less than its share, or empty the leaving nodes.
    pub(crate) minimum: usize,
    /// The lowest and the highest number of replicas on a node afterwards.
    pub(crate) replicas: [usize; 2],
}

impl Planned {
    pub(crate) fn ms(&self) -> f64 {
        median(&self.rounds_ms)
    }
}

fn node(index: usize) -> RegisteredNode {
    RegisteredNode {
        node: index as u64 + 1,
        zone: ZONES[index % ZONES.len()].to_owned(),
        ..RegisteredNode::default()
    }
}

/// A cluster in three zones as its bootstrap places it.
fn bootstrapped(nodes: usize, shards: usize) -> Topology {
    let zones: Vec<_> = ZONES.into_iter().cycle().take(nodes).collect();
    let placement = |holders: Vec<u16>| {
        let voter = |index: u16| PlacedReplica {
            replica: u64::from(index) + 1,
            node: node(index.into()).node,
        };
        Placement {
            revision: 1,
            voters: holders.into_iter().map(voter).collect(),
            ..Placement::default()
        }
    };
    let placed = desired::plan(&zones, shards + 1, REPLICATION).into_iter();
    let members = (0..nodes).map(node).collect();
    Topology {
        revision: 1,
        placement_revision: 1,
        ..Topology::initial(members, placed.map(placement).collect())
    }
}

/// Plans the change from one number of nodes to another. The shards differ in size by up to a half.
///
/// # Errors
/// If the topology refuses the plan.
pub(crate) fn resize(from: usize, to: usize, shards: usize) -> Result<Planned> {
    let mut topology = bootstrapped(from, shards);
    topology.members.extend((from..to).map(|index| Member {
        node: node(index),
        leaving: false,
    }));
    let leave: Vec<_> = (to..from).map(|index| node(index).node).collect();
    let size = |shard: usize| (1 << 30) + mix64(shard as u64) % (1 << 29);
    let bytes: Vec<_> = (0..=shards).map(size).collect();
    let goal = Goal {
        leave: &leave,
        bytes: &bytes,
        ..Goal::default()
    };
    let time = |_| {
        let started = Instant::now();
        std::hint::black_box(planner::plan(&topology, goal));
        started.elapsed().as_secs_f64() * 1e3
    };
    let rounds_ms = (0..ROUNDS).map(time).collect();
    let after = topology.apply(&planner::plan(&topology, goal))?;
    let held = |topology: &Topology, index| {
        let (id, shards) = (node(index).node, topology.shards.iter());
        shards.filter(|shard| shard.desired.contains(&id)).count()
    };
    // Each zone holds one replica of every shard.
    let share = |index: usize| (shards + 1) / (index % 3..to).step_by(3).count();
    let gained = (from..to).map(share).sum::<usize>();
    let lost = (to..from)
        .map(|index| held(&topology, index))
        .sum::<usize>();
    let counts = || (0..to).map(|index| held(&after, index));
    Ok(Planned {
        rounds_ms,
        moved: after.moves().iter().filter(|it| it.to.is_some()).count(),
        minimum: gained + lost,
        replicas: [counts().min().unwrap_or(0), counts().max().unwrap_or(0)],
    })
}
