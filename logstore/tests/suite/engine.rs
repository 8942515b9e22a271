//! Tests the engine on real files and on the simulated disk: commits survive a restart, WAL files are
//! reused, and invalid batches are refused.

use std::sync::Arc;

use bytes::Bytes;
use logstore::{
    engine::{Append, Log, LogError, OpenError, Options, open},
    log_index::{AppendError, LogEntry},
    replicas::ReplicaKey,
    storage::{
        Storage,
        disk::Disk,
        simulated::{Fault, SimulatedDisk},
    },
};

use crate::workload::{
    append, contents, create, entries, fill_pool, flushed, fresh, hard_state, key, open_small,
    sized, small,
};

fn with_ballast(ballast_files: u32, ballast_bytes: u64) -> Options {
    Options {
        ballast_files,
        ballast_bytes,
        ..small()
    }
}

/// Commits entries until the log refuses them, and returns the last position and the error.
fn fill(log: &mut Log, key: ReplicaKey) -> (u64, LogError) {
    let mut position = 0;
    loop {
        match log.commit(&[entries(key, position + 1..=position + 20, 1)]) {
            Ok(_) => position += 20,
            Err(error) => return (position, error),
        }
    }
}

#[test]
fn what_was_committed_is_there_after_a_restart_on_a_real_disk() {
    let directory = tempfile::tempdir().unwrap();
    let storage: Arc<dyn Storage> = Arc::new(Disk::new(directory.path().join("data")).unwrap());
    let mut opened = open(Arc::clone(&storage), small()).unwrap();
    assert!(opened.report.created);
    let shard = create(&mut opened.log, 3);
    let state = hard_state(2, 7, 4);
    opened
        .log
        .commit(&[
            entries(shard, 1..=5, 1),
            Append::HardState { key: shard, state },
        ])
        .unwrap();
    append(&mut opened.log, shard, 4..=4, 2);
    drop(opened);

    let opened = open(storage, small()).unwrap();
    let log = &opened.replicas[&3].log;
    assert_eq!(
        log.last_position(),
        4,
        "position 4 of term 2 cut position 5 of term 1"
    );
    assert_eq!(log.term(4), Some(2));
    assert_eq!(log.hard_state(), state);
    assert_eq!(opened.log.next_replica(), shard.replica + 1);
    assert!(opened.damaged.is_empty());
}

#[test]
fn restarts_without_writes_use_up_no_files() {
    let (disk, mut opened) = fresh();
    let shard = create(&mut opened.log, 1);
    append(&mut opened.log, shard, 1..=3, 1);
    opened.log.prove().unwrap();
    let before = disk.files();
    for _ in 0..40 {
        disk.kill();
        let opened = open_small(&disk);
        assert_eq!(opened.log.stats().live_files, 1);
        assert_eq!(opened.replicas[&1].log.last_position(), 3);
    }
    assert_eq!(disk.files(), before);
}

#[test]
fn files_are_reused_once_their_entries_are_compacted_away() {
    let (disk, mut opened) = fresh();
    let shard = create(&mut opened.log, 1);
    let mut position = 0;
    for round in 0..200 {
        let last = position + 10;
        append(&mut opened.log, shard, position + 1..=last, 1);
        position = last;
        if round % 10 == 9 {
            let [flush, _] = flushed(shard, position, 1);
            let [_, compact] = flushed(shard, position - 5, 1);
            opened.log.commit(&[flush, compact]).unwrap();
            opened.log.reclaim().unwrap();
        }
    }
    assert!(opened.log.stats().generation > 10);
    assert!(disk.files().len() <= 8, "{:?}", disk.files());
    disk.kill();
    let opened = open_small(&disk);
    let recovered = &opened.replicas[&1];
    assert_eq!(
        (
            recovered.log.first_position(),
            recovered.log.last_position()
        ),
        (1996, 2000)
    );
    assert_eq!(recovered.flushed, (2000, 1));
    assert_eq!(contents(&recovered.log).len(), 5);
}

#[test]
fn a_batch_of_many_frames_is_cut_and_comes_back_whole() {
    let (disk, mut opened) = fresh();
    let shard = create(&mut opened.log, 1);
    let committed = opened.log.commit(&[entries(shard, 1..=900, 1)]).unwrap();
    assert!(committed.frames > 1);
    disk.crash(5);
    let opened = open_small(&disk);
    assert_eq!(opened.replicas[&1].log.last_position(), 900);
}

#[test]
fn the_budget_is_kept_and_a_stuck_replica_is_copied_forward() {
    let (disk, mut opened) = fresh();
    let stuck = create(&mut opened.log, 1);
    let busy = create(&mut opened.log, 2);
    append(&mut opened.log, stuck, 1..=3, 1);
    append(&mut opened.log, stuck, 3..=4, 2);
    let (position, full) = fill(&mut opened.log, busy);
    assert!(matches!(full, LogError::Full { .. }), "{full}");
    assert!(
        opened
            .log
            .pins(small().budget_bytes / 2)
            .iter()
            .any(|pin| pin.key == stuck)
    );
    // Control records still go: that is how room is made.
    opened.log.commit(&flushed(busy, position, 1)).unwrap();
    assert_eq!(
        opened.log.reclaim().unwrap(),
        0,
        "the stuck replica pins the oldest file"
    );
    assert_eq!(
        opened
            .log
            .pins(0)
            .iter()
            .map(|pin| pin.key)
            .collect::<Vec<_>>(),
        [stuck]
    );
    // 1, 2, 3 and 4 of the second term; the one that was cut is not.
    let copied = opened.log.copy_forward(&[busy, stuck]).unwrap();
    assert_eq!((copied.records, copied.damaged.len()), (4, 0));
    assert!(opened.log.reclaim().unwrap() > 0);
    append(&mut opened.log, busy, position + 1..=position + 20, 1);
    append(&mut opened.log, stuck, 4..=5, 3);
    disk.crash(9);
    let opened = open_small(&disk);
    assert!(opened.damaged.is_empty(), "{:?}", opened.damaged);
    let log = &opened.replicas[&1].log;
    let terms: Vec<_> = (1..=5).map(|position| log.term(position)).collect();
    assert_eq!(terms, [Some(1), Some(1), Some(2), Some(3), Some(3)]);
    assert_eq!(opened.replicas[&2].log.last_position(), position + 20);
}

#[test]
fn a_failed_sync_poisons_the_log_for_ever() {
    let (disk, mut opened) = fresh();
    let shard = create(&mut opened.log, 1);
    disk.plan(disk.effects() + 2, Fault::Io);
    let error = opened.log.commit(&[entries(shard, 1..=1, 1)]).unwrap_err();
    assert!(matches!(error, LogError::Io(_)), "{error}");
    let effects = disk.effects();
    let error = opened.log.commit(&[entries(shard, 1..=1, 1)]).unwrap_err();
    assert!(matches!(error, LogError::Poisoned { .. }), "{error}");
    assert!(opened.log.prove().is_err() && opened.log.reclaim().is_err());
    assert_eq!(disk.effects(), effects, "nothing was tried again");
}

#[test]
fn failed_and_short_writes_poison_the_log_too() {
    for fault in [Fault::Io, Fault::Short, Fault::NoSpace] {
        let (disk, mut opened) = fresh();
        let shard = create(&mut opened.log, 1);
        disk.plan(disk.effects() + 1, fault);
        assert!(matches!(
            opened.log.commit(&[entries(shard, 1..=1, 1)]),
            Err(LogError::Io(_))
        ));
        assert!(opened.log.poisoned().is_some());
        disk.crash(3);
        let opened = open_small(&disk);
        assert!(opened.damaged.is_empty());
        assert_eq!(opened.replicas[&1].log.last_position(), 0);
    }
}

#[test]
fn a_full_disk_refuses_entries_and_takes_control_records_and_opens() {
    let disk = SimulatedDisk::new();
    let options = Options {
        stop_free_bytes: 40 << 10,
        resume_free_bytes: 200 << 10,
        ..small()
    };
    let mut opened = open(Arc::new(disk.clone()), options.clone()).unwrap();
    let shard = create(&mut opened.log, 1);
    disk.set_capacity(Some(disk.used() + (100 << 10)));
    let (mut position, full) = fill(&mut opened.log, shard);
    assert!(matches!(full, LogError::DiskFull { .. }), "{full}");
    assert!(opened.log.poisoned().is_none());
    let state = hard_state(9, 0, position);
    opened
        .log
        .commit(&[Append::HardState { key: shard, state }])
        .unwrap();
    assert!(!opened.log.check_space().unwrap().accepting);
    // What a leader begins with, or nothing could be read.
    let begins = LogEntry {
        position: position + 1,
        term: 9,
        kind: 0,
        payload: Bytes::new(),
    };
    let begins = Append::Entries {
        key: shard,
        entries: vec![begins],
    };
    opened.log.commit(&[begins]).unwrap();
    position += 1;

    disk.kill();
    let mut opened = open(Arc::new(disk.clone()), options).unwrap();
    assert_eq!(opened.replicas[&1].log.last_position(), position);
    assert!(!opened.log.check_space().unwrap().accepting);
    let one_more = [entries(shard, position + 1..=position + 1, 1)];
    assert!(matches!(
        opened.log.commit(&one_more),
        Err(LogError::DiskFull { .. })
    ));
    disk.set_capacity(Some(disk.used() + (100 << 10)));
    assert!(
        !opened.log.check_space().unwrap().accepting,
        "between the thresholds"
    );
    disk.set_capacity(None);
    assert!(opened.log.check_space().unwrap().accepting);
    opened.log.commit(&one_more).unwrap();
}

#[test]
fn ballast_is_allocated_and_given_up_one_by_one() {
    let disk = SimulatedDisk::new();
    let options = with_ballast(2, 64 << 10);
    let mut log = open(Arc::new(disk.clone()), options.clone()).unwrap().log;
    while let Some(job) = log.prepare_pool_file() {
        assert!(log.fill_ballast().unwrap().is_none(), "log files first");
        log.prepared(job.run());
    }
    let before = disk.used();
    for _ in 0..2 {
        let job = log.fill_ballast().unwrap().unwrap();
        assert!(log.fill_ballast().unwrap().is_none(), "one at a time");
        job.run().unwrap();
        log.ballast_filled();
    }
    assert!(log.fill_ballast().unwrap().is_none());
    assert_eq!(disk.used(), before + (128 << 10));
    // With a lower option the rest is given back, and then made again.
    let fewer = Options {
        ballast_files: 1,
        ..options.clone()
    };
    drop(log);
    let mut log = open(Arc::new(disk.clone()), fewer).unwrap().log;
    assert!(log.fill_ballast().unwrap().is_none());
    assert_eq!(disk.used(), before + (64 << 10));
    drop(log);
    let mut log = open(Arc::new(disk.clone()), options).unwrap().log;
    log.fill_ballast().unwrap().unwrap().run().unwrap();
    log.ballast_filled();
    assert!(log.give_up_ballast().unwrap());
    assert!(log.give_up_ballast().unwrap());
    assert!(!log.give_up_ballast().unwrap());
    assert_eq!(disk.used(), before);
    // What it would leave is less than entries need to be taken.
    let needed = small().resume_free_bytes + (64 << 10);
    disk.set_capacity(Some(disk.used() + needed - 1));
    log.check_space().unwrap();
    assert!(log.fill_ballast().unwrap().is_none());
    // A disk that fills meanwhile, or one that a crash left half done, leaves nothing.
    disk.set_capacity(Some(disk.used() + needed));
    log.check_space().unwrap();
    let job = log.fill_ballast().unwrap().unwrap();
    disk.set_capacity(Some(disk.used() + (10 << 10)));
    assert!(job.run().is_err());
    log.ballast_filled();
    assert_eq!(disk.used(), before);
}

/// What a crash had left of a file of ballast was in the way of every later one.
#[test]
fn ballast_that_a_crash_left_half_done_is_made_anew() {
    let disk = SimulatedDisk::new();
    let options = with_ballast(1, 3 << 20);
    let ready = || {
        let mut log = open(Arc::new(disk.clone()), options.clone()).unwrap().log;
        fill_pool(&mut log);
        log
    };
    let job = ready().fill_ballast().unwrap().unwrap();
    // It is written and synced in pieces.
    disk.plan(disk.effects() + 5, Fault::PowerOff);
    assert!(job.run().is_err());
    disk.kill();
    assert!(disk.files().contains(&"ballast/new".to_owned()));
    ready().fill_ballast().unwrap().unwrap().run().unwrap();
    let ballast: Vec<_> = disk
        .files()
        .into_iter()
        .filter(|file| file.starts_with("ballast"))
        .collect();
    assert_eq!(ballast, ["ballast/0000"]);
}

/// A crash while ballast was made, and then a full disk: what was left of the file took its room,
/// and no flush got it.
#[test]
fn ballast_that_a_crash_left_half_done_is_given_up_too() {
    let disk = SimulatedDisk::new();
    let options = with_ballast(1, 3 << 20);
    let mut log = open(Arc::new(disk.clone()), options.clone()).unwrap().log;
    fill_pool(&mut log);
    let before = disk.used();
    let job = log.fill_ballast().unwrap().unwrap();
    disk.plan(disk.effects() + 5, Fault::PowerOff);
    assert!(job.run().is_err());
    disk.kill();
    assert!(disk.used() > before);
    disk.set_capacity(Some(disk.used()));
    let mut log = open(Arc::new(disk.clone()), options).unwrap().log;
    log.fill_ballast().unwrap();
    log.give_up_ballast().unwrap();
    assert!(
        disk.used() <= before,
        "{} bytes are left",
        disk.used() - before
    );
}

#[test]
fn empty_files_are_prepared_up_to_the_bound_and_used() {
    let (_, mut opened) = fresh();
    let shard = create(&mut opened.log, 1);
    while let Some(job) = opened.log.prepare_pool_file() {
        assert!(opened.log.prepare_pool_file().is_none(), "one at a time");
        opened.log.prepared(job.run());
    }
    assert_eq!(opened.log.stats().free_files, small().pool_files + 2);
    append(&mut opened.log, shard, 1..=300, 1);
    assert!(opened.log.stats().live_files > 1);
    assert_eq!(opened.log.stats().stalls, 0);
}

/// Whoever needed many files for a while leaves the disk as it was found.
#[test]
fn files_that_a_burst_left_are_removed_when_nobody_needs_them() {
    let (disk, mut opened) = fresh();
    let shard = create(&mut opened.log, 1);
    let mut last = 0;
    while opened.log.stats().live_files < 7 {
        last += 1;
        append(&mut opened.log, shard, last..=last, 1);
    }
    let stats = opened.log.stats();
    assert_eq!(stats.live_bytes, 7 * small().file_bytes);
    assert!(stats.percent_used() >= 87, "seven files of eight");
    opened.log.commit(&flushed(shard, last, 1)).unwrap();
    // A checkpoint that finds no room is tried again.
    disk.plan(disk.effects() + 1, Fault::NoSpace);
    assert_eq!(opened.log.reclaim().unwrap(), 0);
    assert_eq!(opened.log.reclaim().unwrap(), 6);
    // They stay, so that none is zeroed again, until the disk is short. No room was promised in them.
    let (wanted, promised) = (small().pool_files + 2, opened.log.ready_room());
    assert!(opened.log.spare_files() >= 5 && opened.log.prepare_pool_file().is_none());
    disk.set_capacity(Some(disk.used() + small().budget_bytes - 1));
    opened.log.check_space().unwrap();
    assert_eq!(opened.log.reclaim().unwrap(), 0);
    assert_eq!(opened.log.ready_room(), promised);
    assert_eq!(opened.log.stats().free_files, wanted);
    let files = disk.files();
    let files = files.iter().filter(|path| path.starts_with("wal/"));
    assert_eq!(files.count(), wanted + 1);
    // And the log goes on in them.
    disk.kill();
    let mut opened = open_small(&disk);
    append(&mut opened.log, shard, last + 1..=last + 1, 1);
}

#[test]
fn what_contradicts_the_log_is_refused_and_nothing_is_written() {
    let (disk, mut opened) = fresh();
    let shard = create(&mut opened.log, 1);
    let effects = disk.effects();
    let gone = ReplicaKey {
        shard: 1,
        replica: 99,
    };
    for batch in [
        entries(gone, 1..=1, 1),
        Append::CreateReplica { key: shard },
        Append::CreateReplica {
            key: ReplicaKey {
                replica: shard.replica + 1,
                ..shard
            },
        },
        Append::CompactedTo {
            key: shard,
            position: 1,
            term: 1,
        },
        Append::LossAccepted {
            key: shard,
            position: 0,
            holes: Vec::new(),
        },
    ] {
        let refused = opened.log.commit(std::slice::from_ref(&batch));
        assert!(
            matches!(refused, Err(LogError::Refused { .. })),
            "{batch:?}"
        );
    }
    let payload = vec![0; opened.log.max_entry_bytes() + 1].into();
    let large = LogEntry {
        position: 1,
        term: 1,
        kind: 0,
        payload,
    };
    let large = Append::Entries {
        key: shard,
        entries: vec![large],
    };
    assert!(matches!(
        opened.log.commit(&[large]),
        Err(LogError::TooLarge { .. })
    ));
    assert_eq!(disk.effects(), effects);
}

#[test]
fn a_retired_replica_is_gone_and_its_shard_can_have_a_new_one() {
    let (disk, mut opened) = fresh();
    let old = create(&mut opened.log, 1);
    append(&mut opened.log, old, 1..=3, 1);
    let new = key(1, opened.log.next_replica());
    opened
        .log
        .commit(&[
            Append::RetireReplica { key: old },
            Append::CreateReplica { key: new },
        ])
        .unwrap();
    append(&mut opened.log, new, 1..=1, 5);
    disk.crash(1);
    let opened = open_small(&disk);
    assert_eq!(opened.replicas[&1].key, new);
    assert_eq!(opened.replicas[&1].log.term(1), Some(5));
    assert_eq!(opened.replicas[&1].log.last_position(), 1);
}

#[test]
fn an_entry_before_the_log_begins_is_refused_by_the_index() {
    let (_, mut opened) = fresh();
    let shard = create(&mut opened.log, 1);
    let Append::Entries { entries, .. } = entries(shard, 2..=2, 1) else {
        unreachable!()
    };
    let mut log = logstore::log_index::LogIndex::new();
    assert_eq!(
        log.append(entries),
        Err(AppendError::Gap {
            position: 2,
            last: 0
        })
    );
}

#[test]
fn options_out_of_bounds_are_refused() {
    for options in [
        Options {
            file_bytes: 1000,
            ..small()
        },
        Options {
            file_bytes: 4096,
            ..small()
        },
        Options {
            budget_bytes: small().file_bytes * 5,
            ..small()
        },
        Options {
            stop_free_bytes: 2,
            resume_free_bytes: 1,
            ..small()
        },
    ] {
        let opened = open(Arc::new(SimulatedDisk::new()), options);
        assert!(matches!(opened.err(), Some(OpenError::Options(_))));
    }
}

/// What is behind corruption may say what has happened.
#[test]
fn a_log_file_in_which_a_start_finds_damage_is_written_no_more() {
    let disk = SimulatedDisk::new();
    let mut log = open_small(&disk).log;
    let key = create(&mut log, 1);
    for position in 1..=3 {
        append(&mut log, key, position..=position, 1);
    }
    log.prove().unwrap();
    let path = "wal/00000000.wal";
    let bytes = disk.bytes(path).unwrap();
    let body = bytes.windows(6).position(|part| part == b"1/2@1 ");
    disk.flip(path, body.unwrap(), 1).unwrap();
    let before = disk.bytes(path).unwrap();
    disk.kill();
    let opened = open_small(&disk);
    assert_eq!(opened.damaged.len(), 1);
    assert!(disk.bytes(path).unwrap() == before);
}

/// Ballast that had been whole and was given up was taken for whole: the next full disk found none.
#[test]
fn ballast_that_was_whole_is_made_again_after_it_was_given_up() {
    let disk = SimulatedDisk::new();
    let options = with_ballast(1, 64 << 10);
    let mut log = open(Arc::new(disk.clone()), options).unwrap().log;
    fill_pool(&mut log);
    for _ in 0..2 {
        log.fill_ballast().unwrap().unwrap().run().unwrap();
        log.ballast_filled();
        assert!(log.fill_ballast().unwrap().is_none());
        assert!(log.give_up_ballast().unwrap());
    }
}

/// What a crash had left of a file took its room for ever when there was to be no ballast any more.
#[test]
fn ballast_that_a_crash_left_half_done_goes_when_none_is_wanted() {
    let disk = SimulatedDisk::new();
    let options = |files| with_ballast(files, 3 << 20);
    let mut log = open(Arc::new(disk.clone()), options(1)).unwrap().log;
    fill_pool(&mut log);
    let job = log.fill_ballast().unwrap().unwrap();
    disk.plan(disk.effects() + 5, Fault::PowerOff);
    assert!(job.run().is_err());
    disk.kill();
    let mut log = open(Arc::new(disk.clone()), options(0)).unwrap().log;
    log.fill_ballast().unwrap();
    let files = disk.files();
    assert!(!files.iter().any(|file| file.starts_with("ballast")));
}

#[test]
fn a_file_is_found_although_its_link_and_its_first_frame_failed_to_sync() {
    // In one of these rounds the first failure hits the link to the second file.
    for before in 0..small().file_bytes / 4096 {
        let (disk, mut opened) = fresh();
        let shard = create(&mut opened.log, 1);
        fill_pool(&mut opened.log);
        (1..=before).for_each(|at| append(&mut opened.log, shard, at..=at, 1));
        let next = before + 1..=before + 1;
        for _ in 0..2 {
            disk.plan(disk.effects() + 2, Fault::Io);
            opened
                .log
                .commit(&[entries(shard, next.clone(), 1)])
                .unwrap_err();
            disk.kill();
            opened = open_small(&disk);
            fill_pool(&mut opened.log);
        }
        append(&mut opened.log, shard, next, 2);
        disk.crash(1);
        assert_eq!(
            open_small(&disk).replicas[&1].log.term(before + 1),
            Some(2),
            "after {before} entries"
        );
    }
}

#[test]
fn entries_above_a_memory_limit_are_refused_with_their_size() {
    let (disk, mut opened) = fresh();
    let shard = create(&mut opened.log, 1);
    (0..4).for_each(|at| append(&mut opened.log, shard, at * 20 + 1..=at * 20 + 20, 1));
    opened.log.prove().unwrap();
    let bytes = open_small(&disk).replicas[&1].log.bytes();
    let within = |limit| logstore::engine::open_within(Arc::new(disk.clone()), small(), limit);
    let error = within(bytes - 1).err().unwrap().to_string();
    assert!(error.contains("need 1 MiB of memory"), "{error}");
    assert_eq!(within(bytes).unwrap().replicas[&1].log.last_position(), 80);
}

/// Recovery skips a number, so a file without a frame begins more than one above the last durable frame.
#[test]
fn files_are_reclaimed_right_after_a_power_loss_at_the_start_of_a_file() {
    for (effect, seed) in (1..=4).flat_map(|effect| (0..8).map(move |seed| (effect, seed))) {
        let (disk, mut opened) = fresh();
        let shard = create(&mut opened.log, 1);
        opened.log.commit(&[sized(shard, 1, 30_000)]).unwrap();
        opened.log.commit(&flushed(shard, 1, 1)).unwrap();
        opened.log.prove().unwrap();
        fill_pool(&mut opened.log);
        disk.plan(disk.effects() + effect, Fault::PowerOff);
        drop(opened.log.commit(&[sized(shard, 2, 30_000)]));
        disk.crash(seed);
        open_small(&disk).log.reclaim().unwrap();
        disk.crash(seed);
        assert_eq!(open_small(&disk).replicas[&1].flushed, (1, 1));
    }
}
