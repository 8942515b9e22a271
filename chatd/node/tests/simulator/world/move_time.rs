//! The fixed cost of a move, on virtual time. It decides how long the moves of small shards take.

use chatd_core::replication::topology::MoveStep;

use super::*;
use crate::scenario::Changes;

/// A seed draws the delays of the disks and the network, so one alone says little.
#[test]
fn a_small_replica_is_promoted_sooner_than_the_next_heartbeat() {
    let mut times_ms = Vec::from_iter((0..15).map(mean_copying_ms));
    times_ms.sort_unstable();
    assert!(times_ms[times_ms.len() / 2] < 150, "{times_ms:?}");
}

fn mean_copying_ms(seed: u64) -> usize {
    let mut scenario = Scenario::by_hand(seed, 4, &[]);
    (scenario.shards, scenario.changes) = (16, Some(Changes::Rebuild));
    let mut world = World::new(scenario, None);
    let (mut copying_ms, mut most_moves) = (0, 0);
    for _ in 0..15_000 {
        world.turn(false, true);
        let moves = world.newest_topology().unwrap().moves();
        most_moves = most_moves.max(moves.len());
        copying_ms += moves
            .iter()
            .filter(|it| it.step == MoveStep::Copying)
            .count();
        if most_moves > 0 && moves.is_empty() {
            return copying_ms / most_moves;
        }
    }
    panic!("the moves do not end");
}
