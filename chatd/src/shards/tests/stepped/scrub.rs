//! Tests that the scrub continues after a restart. Every segment has a corrupt message body, which
//! only the scrub reads, so the corruption that a node reports shows what its scrub has covered.

use std::collections::BTreeSet;

use super::*;
use crate::base::watchdog::Watchdog;
use crate::shards::mailboxes::Sessions;
use crate::shards::start::{Config, Parts};
use crate::telemetry::metrics::Metrics;

const FILE: &str = "SCRUB";
const BUDGET_FILES: u64 = 16;
/// A body is larger than a block, so the second of three shares its block with no row that a start reads.
const BODY_BYTES: usize = 17_000;
/// Each of the two threads verifies about one segment a second.
const BYTES_PER_SECOND: u64 = 2 * BODY_BYTES as u64;
const RUNS: u32 = 6;

/// A data directory, with the paths of its corrupt segments.
fn corrupt_directory() -> (SimulatedDisk, BTreeSet<String>) {
    let mut node = Stepped::new(BUDGET_FILES);
    let (ann, _) = node.attach("ann");
    let map = node.parts.shards.map();
    for run in 0..RUNS {
        for shard in map.shards() {
            let mut names = (0..).map(|number| format!("user{number}"));
            let name = names.find(|it| router::of_user(&map, UserId::of("default", it)) == shard);
            for message in 0..3 {
                let number = 1_000 * (100 * run + 10 * u32::from(shard.0) + message);
                node.accepted(&ann, name.as_ref().unwrap(), number, BODY_BYTES);
            }
        }
        node.run(1_000);
        for shard in map.shards() {
            let before = flushed(&node, shard);
            node.want_flush(shard);
            node.until("a flush", |node| flushed(node, shard) > before);
        }
    }
    let disk = node.disk.clone();
    drop(node);
    let mut corrupt = BTreeSet::new();
    for path in disk
        .files()
        .into_iter()
        .filter(|it| it.starts_with("segments/"))
    {
        let bytes = disk.bytes(&path).unwrap();
        if let Some(at) = bytes.windows(100).position(|it| it == [7; 100]) {
            disk.flip(&path, at + 3 * BODY_BYTES / 2, 1).unwrap();
            corrupt.insert(path);
        }
    }
    assert_eq!(corrupt.len(), usize::from(SHARDS) * RUNS as usize);
    (disk, corrupt)
}

/// Starts a process that scrubs.
fn start(disk: &SimulatedDisk) -> Stepped {
    disk.kill();
    let config = Config {
        node: config_of(disk, options(BUDGET_FILES), 16 << 20),
        background_threads: 1,
        shares_merge_pace: true,
        scrub_bytes_per_second: BYTES_PER_SECOND,
        trace_log_writes: None,
        max_queued_bytes: usize::MAX,
        watchdog: Watchdog::new(|ended| eprintln!("{ended}")),
        peers: Arc::new(Peers::new(NodeId(7), [])),
    };
    let sessions = Arc::new(Sessions::new(NodeId(7), Bounds::default()));
    let parts = Parts::new(config, Arc::clone(&sessions), Arc::new(Metrics::new())).unwrap();
    let mut node = Stepped::of((parts, sessions), disk.clone(), BUDGET_FILES, clock::now());
    // A worker notices a finding within a tenth of a second.
    node.run(100);
    assert_eq!(node.parts.shards.shared.down(), []);
    node
}

/// The segments that this process has found corrupt.
fn found(node: &Stepped) -> BTreeSet<String> {
    let threads = node.parts.threads.iter();
    let corrupt = threads.flat_map(|thread| thread.worker.corrupt_segments());
    corrupt.map(|it| it.path).collect()
}

/// What a process finds that is killed long before the end of a pass.
fn found_in_a_short_life(disk: &SimulatedDisk) -> BTreeSet<String> {
    let mut node = start(disk);
    node.run(4_000);
    found(&node)
}

#[test]
fn a_node_that_restarts_before_the_end_of_each_pass_scrubs_every_segment() {
    let (disk, corrupt) = corrupt_directory();
    let mut covered = BTreeSet::new();
    for _ in 0..12 {
        let found = found_in_a_short_life(&disk);
        assert!(found.len() <= corrupt.len() / 2, "{found:?}");
        covered.extend(found);
    }
    assert_eq!(covered, corrupt);
}

#[test]
fn a_resumed_pass_begins_at_the_saved_position_and_wraps_around() {
    let (disk, corrupt) = corrupt_directory();
    let first = found(&start(&disk));
    let before = found_in_a_short_life(&disk);
    let mut node = start(&disk);
    let resumed = found(&node);
    assert_eq!(resumed.len(), 2, "each thread has verified one segment");
    assert!(
        resumed.is_subset(&before) && resumed.is_disjoint(&first),
        "{resumed:?}"
    );
    node.until("a whole pass", |node| found(node) == corrupt);
}

#[test]
fn a_garbage_position_file_neither_stops_the_node_nor_hides_a_segment() {
    let (disk, corrupt) = corrupt_directory();
    let record = |shard: u16, id: u64| [&shard.to_le_bytes()[..], &id.to_le_bytes()].concat();
    let contents = [
        Vec::new(),
        vec![1; 7],
        vec![0; 20],
        vec![0xff; 100_000],
        b"This is not a list of positions.".to_vec(),
        [record(1, u64::MAX), record(4, u64::MAX), vec![3]].concat(),
        [record(3, 1), record(3, 1 << 40), record(0, 5)].concat(),
    ];
    for content in contents {
        let disk = disk.duplicate();
        disk.create(FILE).unwrap().write_at(&content, 0).unwrap();
        let mut node = start(&disk);
        node.until("a whole pass", |node| found(node) == corrupt);
        assert!(node.status().iter().all(|it| it.stopped.is_none()));
        assert_ne!(disk.bytes(FILE).unwrap(), content, "no position is saved");
    }
}
