use chatd_core::base::time::Now;
use logstore::{engine, log_index::LogEntry, storage::simulated::SimulatedDisk};

use super::*;
use crate::{
    message::Commit,
    startup::{Hooks, open, tests::cluster_config},
    wal_space::capacity_bytes,
};

const FILE_BYTES: u64 = 256 << 10;
/// The shard that is never flushed, and one that is as soon as the log asks.
const LEADERLESS: usize = 0;
const LED: usize = 1;

/// Two files were filled for each that might be copied forward.
#[test]
fn durability_frames_leave_space_for_the_wal_rewrite() {
    let config = cluster_config(&SimulatedDisk::new());
    let mut node = open(&config, Now::default(), Hooks::NONE).unwrap();
    let store = node.workers[0].host().store(ShardId(2)).unwrap();
    let something = ToLog::Compacted {
        key: store.shard().key(),
        position: 0,
        term: 0,
    };
    let (writer, mut out) = (&mut node.log, Vec::new());
    let budget_bytes = writer.stats().budget_bytes;
    assert!(writer.copies.take(budget_bytes));
    writer.take(0, something, &mut out);
    let written = writer.commit(&mut out).unwrap().unwrap();
    writer.rest().unwrap();
    assert!(writer.copies.take(written.bytes + ENTRY_COST.block));
}

/// A WAL with the default number of files, and the commits of a worker with two shards.
struct TwoShards {
    writer: LogWriter,
    keys: [ReplicaKey; 2],
    last: [u64; 2],
    now_ms: u64,
}

impl TwoShards {
    fn new(disk: &SimulatedDisk) -> Self {
        let options = engine::Options {
            file_bytes: FILE_BYTES,
            budget_bytes: 16 * FILE_BYTES,
            stop_free_bytes: 0,
            resume_free_bytes: 0,
            scan_threads: 1,
            log_id: 9,
            ..engine::Options::default()
        };
        let entry_bytes = engine::entry_bytes(16 << 10);
        let wal_space = Arc::new(SharedWalSpace::new(capacity_bytes(&options, entry_bytes)));
        let mut log = engine::open(Arc::new(disk.clone()), options).unwrap().log;
        let keys = [1, 2].map(|shard| {
            let replica = log.next_replica();
            let key = ReplicaKey { shard, replica };
            log.commit(&[Append::CreateReplica { key }]).unwrap();
            key
        });
        Self {
            writer: LogWriter::new(log, wal_space, Vec::new(), entry_bytes, false),
            keys,
            last: [0; 2],
            now_ms: 0,
        }
    }

    fn say(&mut self, to: ToLog) {
        self.writer.take(self.now_ms, to, &mut Vec::new());
    }

    fn append(&mut self, append: Append) {
        let (appends, readies) = (vec![append], Vec::new());
        self.say(ToLog::Commit(Commit { appends, readies }));
    }

    fn write(&mut self, shard: usize, payload: &[u8]) {
        self.last[shard] += 1;
        let entry = LogEntry {
            position: self.last[shard],
            term: 1,
            kind: 0,
            payload: payload.to_vec().into(),
        };
        let (key, entries) = (self.keys[shard], vec![entry]);
        self.append(Append::Entries { key, entries });
    }

    fn flush(&mut self, shard: usize) {
        let (key, position, term) = (self.keys[shard], self.last[shard], 1);
        self.append(Append::Segments {
            key,
            position,
            term,
            added: Vec::new(),
            removed: Vec::new(),
        });
        self.say(ToLog::Compacted {
            key,
            position,
            term,
        });
    }

    /// Commits, rests and keeps house. True if a shard is told to stop.
    fn turn(&mut self) -> bool {
        self.now_ms += HOUSEKEEPING_MS;
        let (mut out, mut stops) = (Vec::new(), false);
        self.writer.commit(&mut out).unwrap();
        self.writer.rest().unwrap();
        self.writer.run_housekeeping(self.now_ms, &mut out).unwrap();
        for output in out {
            match output {
                FromLog::Prepare(job) => self.say(ToLog::Prepared(job.run())),
                FromLog::Worker(shard, ToWorker::Host(ToHost::FlushWanted { .. })) => {
                    if shard.0 == self.keys[LED].shard {
                        self.flush(LED);
                    } else {
                        self.say(ToLog::NoLeader(self.keys[LEADERLESS]));
                    }
                }
                FromLog::Worker(_, ToWorker::Host(ToHost::CannotFlush { .. })) => stops = true,
                _ => {}
            }
        }
        stops
    }
}

/// Each copy counted as a whole file, however little it wrote. Others earned less than that with a file of small
/// commits: copying fell behind until the log was full, and then nobody wrote who could have earned the next copy.
#[test]
fn wal_rewrite_keeps_up_under_a_light_load() {
    for (leaderless, led) in [(10_000, 14_000), (16_000, 10)] {
        let mut log = TwoShards::new(&SimulatedDisk::new());
        while log.writer.stats().live_files < 7 {
            log.write(LEADERLESS, &vec![1; leaderless]);
            log.write(LED, &vec![2; led]);
            log.turn();
        }
        for message in 0..4_000 {
            let has_room = (0..1_000).any(|_| {
                log.turn();
                log.writer.wal_space().ready_bytes >= engine::entry_bytes(2).cast_signed()
            });
            assert!(has_room, "message {message}: {:?}", log.writer.stats());
            log.write(LED, b"hi");
        }
    }
}

/// An entry has rotten, or all frames from it to the end of its file are gone. What the shard still sends is not
/// written, and does not end the node.
#[test]
fn a_shard_without_a_leader_is_stopped_when_copying_finds_it_damaged() {
    for to_the_end in [false, true] {
        let disk = SimulatedDisk::new();
        let mut log = TwoShards::new(&disk);
        log.write(LEADERLESS, b"it rots");
        let goes_on = |log: &mut TwoShards| {
            log.write(LED, &[2; 14_000]);
            log.turn()
        };
        while log.writer.stats().live_files < 3 {
            assert!(!goes_on(&mut log));
        }
        let path = "wal/00000000.wal";
        let bytes = disk.bytes(path).unwrap();
        let body = bytes.windows(7).position(|it| it == b"it rots").unwrap();
        disk.flip(path, body, 1).unwrap();
        if to_the_end {
            for header in (body / 4096 * 4096..bytes.len()).step_by(4096) {
                disk.flip(path, header + 9, 1).unwrap();
            }
        }
        assert!((0..200).any(|_| goes_on(&mut log)), "{to_the_end}");
        log.write(LEADERLESS, b"it was on its way");
        assert_eq!(log.writer.commit(&mut Vec::new()).unwrap(), None);
    }
}

/// The whole log waits while a file is read.
#[test]
fn a_shard_that_has_a_leader_again_is_not_copied_forward() {
    let mut log = TwoShards::new(&SimulatedDisk::new());
    log.say(ToLog::NoLeader(log.keys[LED]));
    for _ in 0..200 {
        log.write(LED, &[2; 14_000]);
        log.turn();
        assert!(!log.writer.log.prove().unwrap(), "copies were written");
    }
}

/// Their file is reused: damage to them must not look like a torn write.
#[test]
fn copies_are_proven_although_nobody_writes_behind_them() {
    let mut log = TwoShards::new(&SimulatedDisk::new());
    log.write(LEADERLESS, b"it stays");
    while log.writer.stats().live_files < 7 {
        log.write(LED, &[2; 14_000]);
        log.turn();
    }
    for _ in 0..5 {
        log.turn();
    }
    assert!(log.writer.stats().live_files < 7);
    // They count as the little that they are.
    assert!(log.writer.copies.take(16 * FILE_BYTES - FILE_BYTES / 4));
    assert!(!log.writer.log.prove().unwrap());
}

/// Else a log that is nearly empty would refuse requests for its budget.
#[test]
fn spare_files_take_nothing_of_the_budget() {
    let mut log = TwoShards::new(&SimulatedDisk::new());
    for _ in 0..10 {
        log.turn();
    }
    let empty = log.writer.wal_space().budget_bytes;
    while log.writer.stats().live_files < 7 {
        log.write(LED, &[2; 16_000]);
        log.turn();
    }
    log.flush(LED);
    log.turn();
    assert!(log.writer.log.spare_files() >= 4);
    assert!(log.writer.wal_space().budget_bytes >= empty - FILE_BYTES.cast_signed());
}

#[test]
fn a_long_checkpoint_waits_until_it_frees_many_files_but_not_in_a_purge_or_on_a_full_disk() {
    let checkpoints = [1, MANY_SEGMENTS as u64].map(|segments| {
        let mut log = TwoShards::new(&SimulatedDisk::new());
        log.write(LED, b"first");
        for id in 0..segments {
            let added = vec![logstore::replicas::SegmentRef {
                id,
                meta: bytes::Bytes::new(),
            }];
            log.append(Append::Segments {
                key: log.keys[LED],
                position: 1,
                term: 1,
                added,
                removed: Vec::new(),
            });
            if id % 512 == 0 {
                log.turn();
            }
        }
        for _ in 0..500 {
            log.write(LED, &[2; 14_000]);
            log.flush(LED);
            log.turn();
            assert!(log.writer.stats().percent_used() <= LATE_RECLAIM_PERCENT);
        }
        let checkpoints = log.writer.stats().generation;
        log.say(ToLog::Purge(1));
        assert!((0..100).any(|_| !log.turn() && log.writer.purged_round() == 1));
        for _ in 0..50 {
            log.write(LED, &[2; 14_000]);
            log.flush(LED);
            log.turn();
        }
        log.say(ToLog::ReleaseBallast);
        log.turn();
        assert_eq!(log.writer.stats().live_files, 1);
        checkpoints
    });
    assert!(checkpoints[1] * 4 < checkpoints[0], "{checkpoints:?}");
}
