//! Tests what keeps the coordinator from beginning a pause.

use super::*;
use crate::base::level::Level;
use crate::replication::topology::placement::{PlacedReplica, Placement};
use crate::replication::topology::registry::RegisteredNode;

/// A split of two shards on one node, whose leaders never become ready.
fn preparing() -> (Coordinator, Topology) {
    let placement = Placement {
        voters: vec![PlacedReplica {
            replica: 1,
            node: 1,
        }],
        ..Placement::default()
    };
    let node = RegisteredNode {
        node: 1,
        ..RegisteredNode::default()
    };
    let mut topology = Topology::initial(vec![node], vec![placement; 3]);
    let mut split = SplitProgress {
        target: 4,
        attempt: 1,
        ..SplitProgress::default()
    };
    split.set_stage(Stage::Preparing);
    topology.split = Some(Box::new(split));
    (
        Coordinator {
            inherited: Some(0),
            ..Coordinator::default()
        },
        topology,
    )
}

/// Reports all replicas as ready. Each needs 3 MiB.
fn report(coordinator: &mut Coordinator, now_ms: u64, free_mib: u64) {
    let capacity = Capacity {
        attempt: 1,
        replica: 1,
        needed_bytes: 3 << 20,
        free_bytes: free_mib << 20,
        max_shards: 4,
        doubled_bytes: 3 << 20,
        flushed: 0,
    };
    for shard in 1..=4 {
        coordinator.capacity_reported(now_ms, ShardId(shard), capacity);
    }
}

fn reason(free_mib: u64, level: u32, limit_mib: u64) -> String {
    let (mut coordinator, topology) = preparing();
    coordinator.size_limit = SizeLimit::new(Level(level), limit_mib << 20);
    coordinator.advance(0, &topology, None);
    report(&mut coordinator, PROGRESS_INTERVAL_MS, free_mib);
    coordinator
        .advance(PROGRESS_INTERVAL_MS, &topology, None)
        .unwrap()
        .reason
}

#[test]
fn a_node_needs_the_space_of_all_its_replicas() {
    assert!(reason(5, 6, 0).contains("lacks 1 MiB"));
    assert!(reason(6, 6, 0).contains("no leader"));
}

#[test]
fn a_doubling_needs_a_retention_size_that_holds_all_shards() {
    assert!(reason(6, 6, 5).contains("up to 6 MiB"));
    assert!(reason(6, 6, 6).contains("no leader"));
    assert!(reason(6, 5, 99).contains("finalize"));
    assert!(reason(6, 5, 0).contains("no leader"));
}

#[test]
fn backups_renew_neither_the_throttle_nor_the_deadline() {
    let (mut coordinator, topology) = preparing();
    let mut throttled_s = 0;
    let ended_s = (0..2_000).find(|second| {
        report(&mut coordinator, second * 1_000, 6);
        let backup = (second % 200 >= 100).then_some("a backup");
        let next = coordinator.advance(second * 1_000, &topology, backup);
        throttled_s += u32::from(coordinator.precedence.take_request());
        next.is_some_and(|it| it.stage() == Stage::Ended)
    });
    assert_eq!((ended_s, throttled_s), (Some(1_200), 59));
}

/// Plays leaders that obey at once and followers that never flush. Returns when the pause begins.
fn second_of_the_pause(backup_s: std::ops::Range<u64>) -> Option<u64> {
    let (mut coordinator, topology) = preparing();
    (0..60).find(|second| {
        let now_ms = second * 1_000;
        report(&mut coordinator, now_ms, 6);
        let order = coordinator.order;
        let done = SplitReport {
            order,
            is_done: true,
            flush_index: u64::from(order.phase() == Phase::Flush),
            ..SplitReport::default()
        };
        for shard in topology.map().shards() {
            coordinator.shard_reported(now_ms, shard, done);
        }
        let backup = backup_s.contains(second).then_some("a backup");
        coordinator.advance(now_ms, &topology, backup);
        coordinator.order.phase() == Phase::Pause
    })
}

#[test]
fn followers_get_five_seconds_to_flush_and_five_more_after_a_backup() {
    assert_eq!(second_of_the_pause(0..0), Some(6));
    assert_eq!(second_of_the_pause(3..20), Some(25));
}
