//! Tests of how the WAL thread manages its space, and of what it does on a full disk.

use chat_node::{
    message::{Commit, ToLog},
    preparer::{Prepare, Prepared},
    worker::COMMITS_IN_FLIGHT,
};
use chatd_core::rpc::request::Read;
use crossbeam_channel::bounded;

use super::*;
use crate::shards::start::Parts;

/// Entries that were held because the log was full were told as durable.
#[test]
fn what_the_full_disk_does_not_take_is_told_to_nobody() {
    let mut node = Stepped::new(6);
    node.run(2_000);
    node.prepares = false;
    node.flushes = false;
    node.disk.set_capacity(Some(node.disk.used()));
    let key = node.parts.threads[0]
        .worker
        .host()
        .store(ShardId(0))
        .unwrap()
        .shard()
        .key();
    fill_log(&mut node, key);
    assert!(node.disk_is_full());
    let log = node.parts.log_thread.writer.stats();
    let state = logstore::log_index::HardState {
        term: 1,
        vote: 0,
        commit: 1,
    };
    let appends = vec![engine::Append::HardState { key, state }];
    for ready in 1..=3 {
        let commit = Commit {
            appends: appends.clone(),
            readies: vec![(ShardId(0), ready)],
        };
        node.parts.log.send(ToLog::Commit(commit)).unwrap();
        node.parts.log_thread.step(0, None).unwrap();
    }
    let told = |node: &Stepped| {
        let told = node.parts.threads[0].queue.try_iter();
        let readies = told.filter_map(|event| match event {
            ToThread::Work(ToWorker::Persisted(readies)) => Some(readies),
            _ => None,
        });
        readies
            .flatten()
            .map(|(_, ready)| ready)
            .collect::<Vec<_>>()
    };
    assert_eq!(told(&node), [0; 0]);
    assert_eq!(node.parts.log_thread.writer.stats().last_lsn, log.last_lsn);
    // With room, each of them once and in order.
    node.disk.set_capacity(None);
    node.parts.log_thread.step(0, None).unwrap();
    assert_eq!(told(&node), [1, 2, 3]);
}

const BALLAST: &str = "ballast/0000";

fn has_ballast(node: &Stepped) -> bool {
    node.disk.files().iter().any(|file| file == BALLAST)
}

/// A node with something to flush in bob's shard, and its ballast.
fn with_unflushed() -> (Stepped, ShardId) {
    let mut node = Stepped::new(8);
    let (ann, _) = node.attach("ann");
    for number in 0..20 {
        node.send(&ann, "bob", number, 30_000);
        node.pass();
    }
    node.until("ballast is made", has_ballast);
    let bobs = router::of_user(&node.parts.shards.map(), UserId::of("default", "bob"));
    (node, bobs)
}

/// Whose flush found the disk full was never told to try again.
#[test]
fn a_flush_on_a_full_disk_completes_when_space_is_free() {
    let (mut node, bobs) = with_unflushed();
    let before = flushed(&node, bobs);
    node.disk.remove(BALLAST).unwrap();
    node.disk.set_capacity(Some(node.disk.used()));
    node.want_flush(bobs);
    node.run(3_500);
    assert_eq!(flushed(&node, bobs), before);
    node.disk.set_capacity(None);
    node.until("the flush is tried again", |node| {
        flushed(node, bobs) > before
    });
}

/// There never was any ballast: on a disk that others had filled nothing could be flushed.
#[test]
fn a_flush_on_a_full_disk_uses_the_ballast() {
    let (mut node, bobs) = with_unflushed();
    // The log may ask for ann's shard at the same time: there is room for one of them.
    let flushed = |node: &Stepped| node.status().iter().map(|shard| shard.flushed).sum::<u64>();
    let before = flushed(&node);
    node.disk.set_capacity(Some(node.disk.used()));
    node.want_flush(bobs);
    node.until("the flush", |node| {
        !has_ballast(node) && flushed(node) > before
    });
    node.run(3_500);
    assert!(!has_ballast(&node), "it takes no room that there is not");
    node.disk.set_capacity(None);
    node.until("ballast is made again", has_ballast);
}

/// Without a threshold to resume at, ballast was made again before the flush that it had been given
/// up for tried again: it never found room.
#[test]
fn ballast_that_was_given_up_is_not_made_again_before_the_flush_that_it_was_for() {
    let disk = SimulatedDisk::new();
    let engine = engine::Options {
        stop_free_bytes: 0,
        resume_free_bytes: 0,
        ..options(8)
    };
    let (parts, sessions) = parts_with(&disk, engine, 16 << 20, SHARDS);
    let mut node = Stepped {
        disk,
        budget_files: 8,
        parts,
        sessions,
        now: clock::now(),
        flushes: true,
        prepares: true,
        writes: true,
    };
    node.run(50);
    let (ann, _) = node.attach("ann");
    node.until("ballast is made", has_ballast);
    for number in 0..12 {
        node.send(&ann, "bob", number, 30_000);
        node.pass();
    }
    node.run(300);
    let bobs = router::of_user(&node.parts.shards.map(), UserId::of("default", "bob"));
    let before = flushed(&node, bobs);
    node.disk.set_capacity(Some(node.disk.used() + 100_000));
    node.want_flush(bobs);
    node.until("the flush", |node| flushed(node, bobs) > before);
}

/// A file of ballast that found the disk full was taken for one that is being made, for ever.
#[test]
fn ballast_is_created_once_a_full_disk_has_space() {
    let mut node = Stepped::new(8);
    node.until("ballast is made", has_ballast);
    node.prepares = false;
    node.parts.log.send(ToLog::ReleaseBallast).unwrap();
    node.run(4_000);
    assert!(!has_ballast(&node));
    // It was begun while there was room.
    node.disk.set_capacity(Some(node.disk.used()));
    node.prepares = true;
    node.run(100);
    node.disk.set_capacity(None);
    node.run(1_000);
    assert!(!has_ballast(&node), "not at once");
    node.now.mono_ms += 60_000;
    node.until("ballast is made again", has_ballast);
}

/// Writers are told at once, and again only when a flush has had time to try again.
#[test]
fn who_is_refused_for_a_flush_that_waits_is_served_again_after_it() {
    let mut node = Stepped::new(8);
    let (ann, _) = node.attach("ann");
    let from = node.now.mono_ms;
    node.parts.log.send(ToLog::ReleaseBallast).unwrap();
    node.pass();
    node.send(&ann, "bob", 1, 100);
    node.run(20);
    assert_eq!(answers(&ann), (0, vec![Code::DiskFull]));
    node.until("room", |node| !node.disk_is_full());
    let waited = node.now.mono_ms - from;
    assert!((3_000..3_500).contains(&waited), "{waited} ms");
    node.accepted(&ann, "bob", 2, 100);
}

/// Writers were told DISK_FULL for seconds after the flush had found its room.
#[test]
fn who_is_refused_for_a_flush_is_served_again_as_soon_as_it_is_done() {
    let (mut node, bobs) = with_unflushed();
    let before = flushed(&node, bobs);
    node.disk.remove(BALLAST).unwrap();
    node.disk.set_capacity(Some(node.disk.used()));
    node.want_flush(bobs);
    node.run(100);
    assert!(node.disk_is_full());
    node.disk.set_capacity(None);
    node.until("the flush", |node| flushed(node, bobs) > before);
    node.run(300);
    assert!(!node.disk_is_full());
}

/// The disk was full when the node started, and had room when it looked for the first time.
#[test]
fn a_disk_that_is_full_only_while_a_node_starts_is_not_full_for_ever() {
    let Stepped {
        disk, parts, now, ..
    } = Stepped::new(8);
    drop(parts);
    disk.kill();
    disk.set_capacity(Some(disk.used()));
    let parts = super::parts(&disk, 8, 16 << 20);
    disk.set_capacity(None);
    let mut node = Stepped::of(parts, disk, 8, now);
    node.run(1_000);
    assert!(!node.disk_is_full());
}

/// Sends until a log file is wanted, and takes the job.
fn wanted_file(node: &mut Stepped, ann: &Registration) {
    node.prepares = false;
    for number in 0..100 {
        node.send(ann, "bob", number, 30_000);
        node.pass();
        let jobs = node.parts.pool_queue.try_iter();
        if jobs.filter(|job| matches!(job, Prepare::File(_))).count() > 0 {
            return;
        }
    }
    panic!("no log file is wanted");
}

/// The log wants a file, and the disk has no room for it.
fn fail_a_file(node: &mut Stepped, ann: &Registration) {
    wanted_file(node, ann);
    let failed = Err(std::io::ErrorKind::StorageFull.into());
    let prepared = ToLog::Prepared(Prepared::File(failed));
    node.parts.log.send(prepared).unwrap();
}

#[test]
fn a_log_file_that_could_not_be_prepared_is_tried_again_after_a_while() {
    let mut node = Stepped::new(8);
    let (ann, _) = node.attach("ann");
    fail_a_file(&mut node, &ann);
    let from = node.now.mono_ms;
    node.until("it is tried again", |node| {
        !node.parts.pool_queue.is_empty()
    });
    let waited = node.now.mono_ms - from;
    assert!((250..260).contains(&waited), "{waited} ms");
}

/// After one log file that could not be prepared, a log without room was called a full disk.
#[test]
fn a_full_log_is_no_full_disk_although_a_file_could_not_be_prepared_once() {
    let mut node = Stepped::new(6);
    let (ann, _) = node.attach("ann");
    fail_a_file(&mut node, &ann);
    node.prepares = true;
    node.run(1_000);
    node.flushes = false;
    for number in 200..400 {
        node.send(&ann, &format!("user{}", number % 20), number, 30_000);
        node.pass();
    }
    node.run(3_000);
    assert!(!node.disk_is_full());
}

/// A burst fills the log faster than anybody looks after it.
#[test]
fn a_new_log_file_is_reason_enough_to_look_whom_to_flush() {
    let mut node = Stepped::new(8);
    node.run(300);
    let now_ms = node.now.mono_ms;
    node.parts.log_thread.step(now_ms, None).unwrap();
    let wanted = |node: &Stepped| {
        let told = node.parts.threads[0].queue.try_iter();
        told.filter(|to| {
            matches!(
                to,
                ToThread::Work(ToWorker::Host(ToHost::FlushWanted { .. }))
            )
        })
        .count()
    };
    assert_eq!(wanted(&node), 0);
    let key = node.parts.threads[0]
        .worker
        .host()
        .store(ShardId(0))
        .unwrap()
        .shard()
        .key();
    for position in 1_001..1_081 {
        let entry = logstore::log_index::LogEntry {
            position,
            term: 1,
            kind: 0,
            payload: vec![7; 30_000].into(),
        };
        let entries = vec![entry];
        let commit = Commit {
            appends: vec![engine::Append::Entries { key, entries }],
            readies: Vec::new(),
        };
        node.parts.log.send(ToLog::Commit(commit)).unwrap();
        // Time stands still: nobody looks after the log.
        node.parts.log_thread.step(now_ms, None).unwrap();
        for job in node.parts.pool_queue.try_iter() {
            node.parts.log.send(ToLog::Prepared(job.run())).unwrap();
        }
    }
    assert!(wanted(&node) > 0);
}

/// With so many commits at a disk that took nothing no shard of the thread was stepped: nobody
/// could even read, and a leader would have told its followers nothing.
#[test]
fn a_disk_that_took_nothing_held_up_who_only_read() {
    let disk = SimulatedDisk::new();
    let engine = engine::Options {
        file_bytes: 4 << 20,
        budget_bytes: 16 * (4 << 20),
        ..options(16)
    };
    let parts = parts_with(&disk, engine, 16 << 20, 64);
    let mut node = Stepped::of(parts, disk, 16, clock::now());
    let (ann, _) = node.attach("ann");
    node.writes = false;
    for number in 1..=2_000 {
        node.send(&ann, &format!("friend {number}"), number, 10);
        node.pass();
    }
    let open = |node: &Stepped| {
        let threads = node.parts.threads.iter();
        threads
            .map(|thread| thread.worker.commits_in_flight())
            .collect::<Vec<_>>()
    };
    assert_eq!(open(&node), [COMMITS_IN_FLIGHT; 2]);
    let user = UserId::of("default", "ann");
    let origin = Origin {
        session: ann.mailbox().session(),
        req: 9_999,
    };
    let read = Read::Conversations {
        cursor: Bytes::new(),
        limit: 9,
    };
    node.submit(user.0, Request::Read { origin, user, read });
    node.run(2);
    let answered = |req| {
        std::iter::from_fn(|| ann.mailbox().take())
            .filter(|told| matches!(told, ToSession::Answer { req: of, .. } if *of == req))
            .count()
    };
    assert_eq!(answered(9_999), 1);
    // What waited goes to the disk as one commit a thread, and all of it is told.
    node.writes = true;
    node.run(50);
    assert_eq!(open(&node), [0; 2]);
}

/// What sessions ask fills a part of a thread's queue: behind it is room for shards, and for what
/// the thread is owed, which nobody may have to wait for.
#[test]
fn what_sessions_ask_leaves_room_in_a_full_queue() {
    let node = Stepped::new(6);
    let Parts {
        shards, threads, ..
    } = &node.parts;
    let (session, user) = (node.sessions.open(), UserId(1));
    let session = session.mailbox().session();
    let shard = ShardId(1);
    let ask = || {
        let request = Request::Detach { session, user };
        shards
            .submit_here(ToShard {
                shard,
                epoch: 1,
                request,
            })
            .is_ok()
    };
    let taken = (0..100_000).take_while(|_| ask()).count();
    let bounds = shards.shared.bounds;
    assert_eq!(taken, bounds.sessions);
    for _ in 0..bounds.worker {
        node.want_flush(shard);
    }
    assert_eq!(threads[1].queue.len(), bounds.shards);
}

/// They were left without an answer when the thread had no commit under way.
#[test]
fn a_thread_that_ends_answers_those_who_wait_for_their_turn() {
    const COUNT: usize = 300;
    let mut node = Stepped::new(6);
    let (ann, _) = node.attach("ann");
    let user = UserId::of("default", "ann");
    for req in 1..=COUNT {
        let origin = Origin {
            session: ann.mailbox().session(),
            req: u32::try_from(req).unwrap(),
        };
        let read = Read::Conversations {
            cursor: Bytes::new(),
            limit: 200,
        };
        node.submit(user.0, Request::Read { origin, user, read });
    }
    let at = usize::from(router::of_user(&node.parts.shards.map(), user).0) % 2;
    let thread = &mut node.parts.threads[at];
    while let Ok(event) = thread.queue.try_recv() {
        thread.take(node.now, event);
    }
    thread.take(node.now, ToThread::Stop);
    for _ in 0..COUNT {
        thread.step(node.now);
        if thread.worker.is_done() {
            break;
        }
    }
    let answers = std::iter::from_fn(|| ann.mailbox().take());
    let answers = answers.filter(|to| matches!(to, ToSession::Answer { .. }));
    assert_eq!(answers.count(), COUNT);
}

/// Nothing had changed since the log had looked, so nobody told the shards: they took what there was
/// no room for.
#[test]
fn a_node_that_starts_on_a_full_disk_says_so_at_once() {
    let node = Stepped::new(8);
    let mut node = node.restart_after(|disk| disk.set_capacity(Some(disk.used())));
    node.run(1_000);
    let ann = node.sessions.open();
    node.send(&ann, "bob", 1, 100);
    node.run(10);
    assert_eq!(answers(&ann), (0, vec![Code::DiskFull]));
}

/// The reader threads had ended, and who asked for something cold waited for ever.
#[test]
fn without_readers_a_shard_thread_reads_by_itself() {
    let mut node = Stepped::new(8);
    let (ann, _) = node.attach("ann");
    let anns = router::of_user(&node.parts.shards.map(), UserId::of("default", "ann"));
    for number in 0..20 {
        node.accepted(&ann, "bob", 1_000 * (number + 1), 1_000);
    }
    node.run(1_000);
    node.want_flush(anns);
    node.until("the flush", |node| flushed(node, anns) > 0);
    let mut node = node.restart();
    let (ann, _) = node.attach("ann");
    node.parts.readers_queue = bounded(0).1;
    node.disk.evict();
    let user = UserId::of("default", "ann");
    let origin = Origin {
        session: ann.mailbox().session(),
        req: 1,
    };
    let read = Read::History {
        conversation: UserId::of("default", "bob").into(),
        from: HistoryFrom::Before(MsgId(0)),
        limit: 50,
    };
    node.submit(user.0, Request::Read { origin, user, read });
    node.run(100);
    let answered = std::iter::from_fn(|| ann.mailbox().take());
    // What was sent here is no message, and said to be damaged.
    let answered = answered.filter(|to| matches!(to, ToSession::Refused { req: 1, .. }));
    assert_eq!(answered.count(), 1);
    assert!(node.parts.shards.shared.metrics.cold_reads.get() > 0);
}

/// Its thresholds had room, and writers were told that the disk was not full while a round waited
/// for a file.
#[test]
fn while_a_round_waits_for_a_file_the_disk_is_full_whatever_its_thresholds_say() {
    let disk = SimulatedDisk::new();
    let engine = engine::Options {
        stop_free_bytes: 0,
        resume_free_bytes: 0,
        ..options(6)
    };
    let parts = parts_with(&disk, engine, 16 << 20, SHARDS);
    let mut node = Stepped::of(parts, disk, 6, clock::now());
    node.run(2_000);
    (node.prepares, node.flushes) = (false, false);
    node.disk.set_capacity(Some(node.disk.used()));
    let host = node.parts.threads[0].worker.host();
    let key = host.store(ShardId(0)).unwrap().shard().key();
    fill_log(&mut node, key);
    for _ in 0..1_000 {
        assert!(node.disk_is_full());
        node.pass();
    }
}

/// Records until not even the reserve has a file, nor the one that is written any room.
fn fill_log(node: &mut Stepped, key: logstore::replicas::ReplicaKey) {
    for _ in 0..4 * 128 {
        let compacted = ToLog::Compacted {
            key,
            position: 0,
            term: 0,
        };
        node.parts.log.send(compacted).unwrap();
        node.pass();
    }
}

/// A flush may wait for room on a disk that is not below its threshold. After three seconds writers
/// were let in again, and filled the log that could not be freed.
#[test]
fn writers_are_refused_while_a_flush_lacks_space() {
    let disk = SimulatedDisk::new();
    let engine = engine::Options {
        stop_free_bytes: 0,
        resume_free_bytes: 0,
        ballast_files: 0,
        ..options(8)
    };
    let parts = parts_with(&disk, engine, 16 << 20, SHARDS);
    let mut node = Stepped::of(parts, disk, 8, clock::now());
    let (ann, _) = node.attach("ann");
    for number in 0..12 {
        node.send(&ann, "bob", number, 30_000);
        node.pass();
    }
    node.run(300);
    let bobs = router::of_user(&node.parts.shards.map(), UserId::of("default", "bob"));
    node.disk.set_capacity(Some(node.disk.used()));
    node.want_flush(bobs);
    node.until("the flush finds no room", Stepped::disk_is_full);
    for _ in 0..100 {
        node.run(100);
        assert!(node.disk_is_full());
    }
}

/// Whoever asked while a flush was under way got another one behind it, with a row or two.
#[test]
fn a_flush_that_is_asked_for_twice_is_done_once() {
    let mut node = Stepped::new(8);
    let (ann, _) = node.attach("ann");
    let bobs = router::of_user(&node.parts.shards.map(), UserId::of("default", "bob"));
    node.accepted(&ann, "bob", 1, 100);
    node.run(1_000);
    node.flushes = false;
    for number in [1_000, 2_000] {
        node.want_flush(bobs);
        node.run(100);
        node.accepted(&ann, "bob", number, 100);
    }
    node.flushes = true;
    node.run(1_000);
    let prefix = format!("segments/{:04}-", bobs.0);
    let files = node.disk.files().into_iter();
    assert_eq!(files.filter(|file| file.starts_with(&prefix)).count(), 1);
}

/// Wishes for flushes had piled up. It answered each in a shard thread's place, until its queue was full.
#[test]
fn the_wal_thread_never_waits_for_its_own_queue() {
    let mut node = Stepped::new(6);
    let thread = &mut node.parts.threads[0];
    let store = thread.worker.host().store(ShardId(0)).unwrap();
    let (key, places) = (store.shard().key(), thread.log.capacity().unwrap());
    for _ in 0..places {
        let outputs = chat_node::worker::FromWorker::Log(ToLog::NoLeader(key));
        thread.outputs.push(outputs);
        thread.step(node.now);
        assert!(!thread.log.is_full());
    }
}

/// Each holds less than the budget.
#[test]
fn shard_threads_flush_when_they_hold_too_much_together() {
    let disk = SimulatedDisk::new();
    let mut config = config_of(&disk, options(32), 16 << 20);
    config.host.memory_bytes = 3 << 19;
    let mut node = Stepped::of(parts_of(config), disk, 32, clock::now());
    let (ann, _) = node.attach("ann");
    let thread_of = |name: &str| {
        let shards = &node.parts.shards;
        shards
            .shared
            .thread_of(router::of_user(&shards.map(), UserId::of("default", name)))
    };
    let mut names = (0..).map(|number| format!("person {number}"));
    let to = names
        .find(|name| thread_of(name) != thread_of("ann"))
        .unwrap();
    for number in 1..=16 {
        node.accepted(&ann, &to, 1_000 * number, 60_000);
    }
    node.until("a flush", |node| {
        node.status().iter().any(|it| it.flushed > 0)
    });
}

#[test]
fn silent_threads_do_not_clear_the_gauge_of_paused_retention() {
    let node = Stepped::new(6);
    let shards = &node.parts.shards;
    let gauge = &shards.shared.metrics.storage.retention_paused;
    gauge.set(1);
    // The threads answer only during a pass.
    assert!(shards.status().silent_threads > 0);
    assert_eq!(gauge.get(), 1);
}
