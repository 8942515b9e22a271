//! Tests of a node after corruption, after an accepted data loss, and after a panic.

use chat_node::startup::Hooks;
use chat_node::{
    message::ToLog,
    startup::{self, Panicked},
};
use logstore::loss::{LossError, accept_loss as accept, begin_empty, note, pending};

use super::*;
use crate::shards::start::Parts;

/// Flips a byte of the entry with a SEND of this number, wherever the log has it first.
fn rot(disk: &SimulatedDisk, number: u32) {
    let mark = number.to_be_bytes();
    for path in disk.files().iter().filter(|path| path.starts_with("wal/")) {
        let bytes = disk.bytes(path).unwrap();
        if let Some(at) = bytes.windows(4).position(|part| part == mark) {
            return disk.flip(path, at, 1).unwrap();
        }
    }
    panic!("no log file has {number}");
}

/// Flips a byte of the footer of the shard's first segment.
fn rot_segment(disk: &SimulatedDisk, shard: ShardId) {
    let prefix = format!("segments/{:04}-", shard.0);
    let files = disk.files();
    let file = files.iter().find(|file| file.starts_with(&prefix)).unwrap();
    let len = disk.bytes(file).unwrap().len();
    disk.flip(file, len - 50, 1).unwrap();
}

fn accept_loss(disk: &SimulatedDisk, shard: ShardId) {
    disk.kill();
    accept(Arc::new(disk.clone()), options(8), shard.0).unwrap();
    disk.kill();
}

/// The process ended when the log had entered the segments of a flush and nobody had said yet that
/// the entries before them are not needed. One of them rots.
#[test]
fn a_flushed_entry_that_rots_before_it_was_compacted_is_no_loss() {
    let mut node = Stepped::new(8);
    let (ann, _) = node.attach("ann");
    let bobs = router::of_user(&node.parts.shards.map(), UserId::of("default", "bob"));
    for number in 0..5 {
        node.accepted(&ann, "bob", 0xC0FF_EE00 + number, 100);
    }
    node.run(1_000);
    node.want_flush(bobs);
    let prefix = format!("segments/{:04}-", bobs.0);
    let written = |node: &Stepped| {
        node.disk
            .files()
            .iter()
            .any(|file| file.starts_with(&prefix))
    };
    node.until("segments", written);
    let now_ms = node.now.mono_ms;
    node.parts.log_thread.step(now_ms, None).unwrap();
    let node = node.restart_after(|disk| rot(disk, 0xC0FF_EE02));
    let down = node.parts.shards.shared.down();
    eprintln!("{down:?}");
    let mut node = node.restart_after(|disk| {
        if !down.is_empty() {
            accept_loss(disk, bobs);
        }
    });
    let (ann, _) = node.attach("ann");
    node.accepted(&ann, "bob", 0xC0FF_EF00, 100);
    assert_eq!(node.attach("bob").1.inbox_head, 6);
    assert!(down.is_empty(), "{down:?}");
}

/// The shard was cut, and stayed down for a segment: the note of the loss went when the others had
/// done their part. When it served at last its outbox gave old numbers to new entries.
#[test]
fn a_loss_is_owed_until_the_shard_that_was_cut_has_begun_anew() {
    let mut node = Stepped::new(8);
    let (ann, _) = node.attach("ann");
    let map = node.parts.shards.map();
    let [anns, bobs] =
        ["ann", "bob"].map(|name| router::of_user(&map, UserId::of("default", name)));
    assert_ne!(anns, bobs);
    node.accepted(&ann, "bob", 1, 100);
    node.want_flush(bobs);
    node.until("the flush", |node| flushed(node, bobs) > 0);
    for number in 0..5 {
        node.accepted(&ann, "bob", 0xC0FF_EE00 + number, 100);
    }
    node.run(3_000);
    let mut node = node.restart_after(|disk| {
        rot(disk, 0xC0FF_EE01);
        rot_segment(disk, bobs);
    });
    assert_eq!(node.parts.shards.shared.down().len(), 1);
    node.run(1_000);
    let mut node = node.restart_after(|disk| accept_loss(disk, bobs));
    // Its log is whole now, its segment is not.
    assert_eq!(node.parts.shards.shared.down().len(), 1);
    node.run(1_000);
    let owed = pending(&node.disk).unwrap();
    let mut node = node.restart_after(|disk| accept_loss(disk, bobs));
    assert!(node.parts.shards.shared.down().is_empty());
    let (ann, before) = node.attach("ann");
    for number in 0..3 {
        node.accepted(&ann, "bob", 0xC0FF_EF00 + number, 100);
    }
    node.run(5_000);
    let copies = node.attach("ann").1.inbox_head - before.inbox_head;
    assert_eq!(copies, 3, "what ann has sent is in her own history");
    assert_eq!(owed, [bobs.0]);
}

/// A shard stopped while a flush of it was under way. Meanwhile its entries were copied forward, and
/// one of them was found damaged: what the flush had written then ended the node.
#[test]
fn what_is_flushed_of_a_shard_that_is_damaged_meanwhile_does_not_end_the_node() {
    let (mut node, ann, bobs, other) = with_messages_for_bob();
    let shared = Arc::clone(&node.parts.shards.shared);
    node.want_flush(bobs);
    node.flushes = false;
    node.run(10);
    let flush = node.parts.flushers[0].queue.try_recv().unwrap();
    node.flushes = true;
    let reason = "a block of it is damaged".to_owned();
    let to = ToThread::Work(ToWorker::Host(ToHost::CannotFlush {
        shard: bobs,
        reason,
    }));
    shared.send_to_thread(shared.thread_of(bobs), to);
    node.run(10);
    rot(&node.disk, 0xC0FF_EE01);
    for number in 0..200 {
        node.accepted(&ann, &other, 1_000 * (number + 1), 30_000);
    }
    let now_ms = node.now.mono_ms;
    assert!(node.parts.flushers[0].step(now_ms, Some(flush)));
    node.run(100);
    assert_eq!(
        flushed(&node, bobs),
        0,
        "the log does not name its segments"
    );
}

fn shards_of(node: &Stepped, names: [&str; 2]) -> [ShardId; 2] {
    let map = node.parts.shards.map();
    names.map(|name| router::of_user(&map, UserId::of("default", name)))
}

/// It goes when that is in the log, and not when it is proposed; and all shards have it, also if the
/// process ends in that moment.
#[test]
fn the_note_of_a_loss_goes_when_what_it_asks_for_is_durable() {
    let mut node = Stepped::new(8);
    let (ann, attached) = node.attach("ann");
    let [_, bobs] = shards_of(&node, ["ann", "bob"]);
    for number in 0..5 {
        node.accepted(&ann, "bob", 0xC0FF_EE00 + number, 100);
    }
    node.run(1_000);
    let mut node = node.restart_after(|disk| rot(disk, 0xC0FF_EE01));
    assert_eq!(node.parts.shards.shared.down().len(), 1);
    node.run(100);
    let mut node = without(node, bobs);
    let of = [0, usize::from(bobs.0)];
    node.until("both lead", |node| {
        let status = node.status();
        of.iter().all(|shard| status[*shard].serves)
    });
    // The log's disk takes its time.
    for _ in 0..100 {
        let Parts {
            threads, flushers, ..
        } = &mut node.parts;
        threads.iter_mut().for_each(|thread| thread.step(node.now));
        let asked = flushers[0].queue.try_recv().ok();
        assert!(flushers[0].step(node.now.mono_ms, asked));
    }
    assert_eq!(pending(&node.disk).unwrap(), [bobs.0]);
    node.until("the loss is told", |node| {
        pending(&node.disk).unwrap().is_empty()
    });
    let mut node = node.restart();
    node.run(3_000);
    let generations: Vec<_> = node.status().iter().map(|of| of.generation).collect();
    assert_ne!(generations[usize::from(bobs.0)], attached.generation);
    assert!(
        generations.iter().all(|of| *of == generations[0]),
        "{generations:?}"
    );
}

/// Whose own shard, or whose friend's, begins empty goes on, and nothing of what is said then is
/// taken for something old.
#[test]
fn when_a_shard_has_begun_empty_what_is_sent_arrives_with_both() {
    for lost in ["ann", "bob"] {
        let mut node = Stepped::new(8);
        let (ann, _) = node.attach("ann");
        let [shard, _] = shards_of(&node, [lost, "bob"]);
        for number in 0..5 {
            node.accepted(&ann, "bob", 0xC0FF_EE00 + number, 100);
        }
        node.run(2_000);
        node.want_flush(shard);
        node.until("the flush", |node| flushed(node, shard) > 0);
        node.run(100);
        let mut node = node.restart_after(|disk| {
            let prefix = format!("segments/{:04}-", shard.0);
            let files = disk.files();
            let file = files.iter().find(|file| file.starts_with(&prefix)).unwrap();
            disk.flip(file, 60, 1).unwrap();
            let storage = || Arc::new(disk.clone());
            let Err(LossError::Whole(whole)) = accept(storage(), options(8), shard.0) else {
                panic!("it was not refused")
            };
            disk.kill();
            begin_empty(storage(), options(8), &whole).unwrap();
            disk.kill();
        });
        assert!(node.parts.shards.shared.down().is_empty());
        node.run(1_000);
        let (ann, anns) = node.attach("ann");
        let (_, bobs) = node.attach("bob");
        for number in 0..3 {
            node.accepted(&ann, "bob", 0xC0FF_EF00 + 1_000 * number, 100);
        }
        node.run(5_000);
        let heads = [("ann", anns), ("bob", bobs)];
        let new = heads.map(|(name, before)| node.attach(name).1.inbox_head - before.inbox_head);
        assert_eq!(new, [3, 3], "{lost}");
        assert!(pending(&node.disk).unwrap().is_empty());
    }
}

/// It is not stepped, so it is not flushed: its entries are copied forward, or nobody could write.
#[test]
fn a_shard_that_is_down_for_a_panic_does_not_stop_the_writes_of_the_node() {
    let mut node = Stepped::new(6);
    let (ann, _) = node.attach("ann");
    let [anns, bobs] = shards_of(&node, ["ann", "bob"]);
    let map = node.parts.shards.map();
    let mut names = (0..100).map(|number| format!("user{number}"));
    let other = names
        .find(|name| ![anns, bobs].contains(&router::of_user(&map, UserId::of("default", name))));
    node.accepted(&ann, "bob", 1, 1_000);
    node.run(1_000);
    let Stepped {
        disk, parts, now, ..
    } = node;
    drop(parts);
    disk.kill();
    let mut config = config_of(&disk, options(6), 16 << 20);
    config.panicked = vec![Panicked {
        shard: bobs.0,
        position: 1,
    }];
    let mut node = Stepped::of(parts_of(config), disk, 6, now);
    assert_eq!(node.parts.shards.shared.down().len(), 1);
    let (ann, _) = node.attach("ann");
    node.send(&ann, "bob", 2, 100);
    node.run(100);
    assert_eq!(answers(&ann), (0, vec![Code::Damaged]));
    for number in 0..200 {
        node.accepted(&ann, other.as_ref().unwrap(), 1_000 * (number + 1), 30_000);
    }
}

/// The data had more shards than the settings said now.
#[test]
fn a_log_that_is_too_small_for_the_shards_that_are_there_is_refused() {
    let disk = SimulatedDisk::new();
    let large = engine::Options {
        file_bytes: 2 << 20,
        budget_bytes: 16 << 20,
        ..options(6)
    };
    let first = startup::Config {
        shards: 30,
        ..config_of(&disk, large, 16 << 20)
    };
    drop(startup::open(&first, clock::now(), Hooks::NONE).unwrap());
    disk.kill();
    let second = config_of(&disk, options(8), 16 << 20);
    let refused = startup::open(&second, clock::now(), Hooks::NONE).err();
    let refused = refused.expect("it is too small");
    assert!(
        matches!(refused, startup::OpenError::LogTooSmall(_)),
        "{refused}"
    );
}

/// A flush that found another one under way was never done: its shard kept the log, and asked for
/// no flush any more.
#[test]
fn when_a_flush_is_done_the_next_of_its_shard_follows() {
    let disk = SimulatedDisk::new();
    let parts = parts(&disk, 8, 64 << 10);
    let mut node = Stepped::of(parts, disk, 8, clock::now());
    let (ann, _) = node.attach("ann");
    let [_, bobs] = shards_of(&node, ["ann", "bob"]);
    node.flushes = false;
    for number in 0..10 {
        node.accepted(&ann, "bob", 1_000 * (number + 1), 30_000);
    }
    let waits = |node: &Stepped| {
        let hosts = node.parts.threads.iter().map(|thread| thread.worker.host());
        let mut stores = hosts.filter_map(|host| host.store(bobs));
        stores.any(|store| store.shard().flush_job().is_some())
    };
    assert!(waits(&node));
    node.flushes = true;
    node.run(2_000);
    assert!(!waits(&node));
}

/// A node on which ann has written to bob, her session, his shard, and a user of a third shard.
fn with_messages_for_bob() -> (Stepped, Registration, ShardId, String) {
    let mut node = Stepped::new(6);
    let (ann, _) = node.attach("ann");
    let map = node.parts.shards.map();
    let shard = |name: &str| router::of_user(&map, UserId::of("default", name));
    let (anns, bobs) = (shard("ann"), shard("bob"));
    let mut names = (0..100).map(|number| format!("user{number}"));
    let other = names.find(|name| ![anns, bobs].contains(&shard(name)));
    let other = other.unwrap();
    for number in 0..3 {
        node.accepted(&ann, "bob", 0xC0FF_EE00 + number, 1_000);
    }
    node.run(1_000);
    (node, ann, bobs, other)
}

/// A node that goes on while one of its shards, which has stopped, was found damaged in its log.
fn damaged_meanwhile() -> (Stepped, logstore::replicas::ReplicaKey, u64) {
    let (mut node, ann, bobs, other) = with_messages_for_bob();
    let shared = Arc::clone(&node.parts.shards.shared);
    let reason = "a block of it is damaged".to_owned();
    let to = ToThread::Work(ToWorker::Host(ToHost::CannotFlush {
        shard: bobs,
        reason,
    }));
    shared.send_to_thread(shared.thread_of(bobs), to);
    node.run(10);
    rot(&node.disk, 0xC0FF_EE01);
    for number in 0..200 {
        node.accepted(&ann, &other, 1_000 * (number + 1), 30_000);
    }
    let host = node.parts.threads[shared.thread_of(bobs)].worker.host();
    let shard = host.store(bobs).unwrap().shard();
    let (key, position) = (shard.key(), shard.log().last_position());
    (node, key, position)
}

/// The log hears it after it has found the damage.
fn reports_late(node: &mut Stepped, late: ToLog) {
    let (now_ms, mut outputs) = (node.now.mono_ms, Vec::new());
    let writer = &mut node.parts.log_thread.writer;
    writer.take(now_ms, late, &mut outputs);
    writer.commit(&mut outputs).unwrap();
}

/// Its last flush was entered, and its thread says so when the damage is known.
#[test]
fn what_a_damaged_shard_needs_no_more_does_not_end_the_node() {
    let (mut node, key, position) = damaged_meanwhile();
    let late = ToLog::Compacted {
        key,
        position,
        term: 2,
    };
    reports_late(&mut node, late);
}

/// A shard stops in the pass that wants its last entries durable, and the log hears of the stop first.
/// It copied older ones forward at once and found one of them damaged: what came then ended the node.
#[test]
fn what_a_damaged_shard_wanted_durable_does_not_end_the_node() {
    let (mut node, key, position) = damaged_meanwhile();
    let entry = logstore::log_index::LogEntry {
        position: position + 1,
        term: 9,
        kind: 0,
        payload: Bytes::from_static(b"late"),
    };
    let late = chat_node::message::Commit {
        appends: vec![engine::Append::Entries {
            key,
            entries: vec![entry],
        }],
        readies: vec![(ShardId(key.shard), 1 << 40)],
    };
    reports_late(&mut node, ToLog::Commit(late));
}

/// The shard had heard of the new generation from shard 0, and the note went when that was in its
/// log: if the process ended then, its outboxes never began anew.
#[test]
fn the_note_of_a_loss_waits_for_the_new_incarnation() {
    let mut node = Stepped::new(8);
    let (ann, _) = node.attach("ann");
    let [_, bobs] = shards_of(&node, ["ann", "bob"]);
    for number in 0..5 {
        node.accepted(&ann, "bob", 0xC0FF_EE00 + number, 100);
    }
    node.run(1_000);
    let incarnation = |node: &Stepped| {
        let threads = &node.parts.threads;
        let mut stores = threads
            .iter()
            .filter_map(|thread| thread.worker.host().store(bobs));
        chatd_core::shard::settings::incarnation(stores.next().unwrap()).unwrap()
    };
    let before = incarnation(&node);
    let node = node.restart_after(|disk| rot(disk, 0xC0FF_EE01));
    let mut node = without(node, bobs);
    // Shard 0 is on the first thread, and the second is late.
    assert_eq!(usize::from(bobs.0) % 2, 1);
    for turn in 0..5_000 {
        let Parts {
            threads,
            flushers,
            log_thread,
            ..
        } = &mut node.parts;
        let threads = if turn < 1_000 {
            &mut threads[..1]
        } else {
            &mut threads[..]
        };
        for thread in threads {
            while let Ok(event) = thread.queue.try_recv() {
                thread.take(node.now, event);
            }
            thread.step(node.now);
        }
        let asked = flushers[0].queue.try_recv().ok();
        assert!(flushers[0].step(node.now.mono_ms, asked));
        if pending(&node.disk).unwrap().is_empty() {
            break;
        }
        log_thread.step(node.now.mono_ms, None).unwrap();
        node.now.mono_ms += 1;
        node.now.unix_ms += 1;
    }
    assert!(pending(&node.disk).unwrap().is_empty());
    let mut node = node.restart();
    node.run(1_000);
    assert_ne!(incarnation(&node), before);
}

/// The next start after the loss of a shard was accepted, and not a pass more.
fn without(node: Stepped, shard: ShardId) -> Stepped {
    not_run(node, 3, |disk| accept_loss(disk, shard))
}

/// The next start after something was done to the disk, and not a pass more.
fn not_run(node: Stepped, seed: u64, change: impl FnOnce(&SimulatedDisk)) -> Stepped {
    let Stepped {
        disk, parts, now, ..
    } = node;
    drop(parts);
    disk.kill();
    change(&disk);
    let mut config = config_of(&disk, options(8), 16 << 20);
    config.host.seed = seed;
    let (parts, sessions) = parts_of(config);
    Stepped {
        disk,
        budget_files: 8,
        parts,
        sessions,
        now,
        flushes: true,
        prepares: true,
        writes: true,
    }
}

/// In segment format 1, a flush continues the hash chains of older segments. If a flush that cannot read them
/// were retried for ever, its shard would keep its whole log.
#[test]
fn a_shard_whose_flush_cannot_read_older_segments_stops() {
    let disk = SimulatedDisk::new();
    let mut config = config_of(&disk, options(8), 16 << 20);
    config.cache_bytes = 0;
    config.host.level = chatd_core::base::level::NodeLevel::new(chatd_core::base::level::Level(3));
    let mut node = Stepped::of(parts_of(config), disk, 8, clock::now());
    let (ann, _) = node.attach("ann");
    let [_, bobs] = shards_of(&node, ["ann", "bob"]);
    node.accepted(&ann, "bob", 1, 100);
    node.want_flush(bobs);
    node.until("the flush", |node| flushed(node, bobs) > 0);
    node.accepted(&ann, "bob", 1_000, 100);
    node.run(1_000);
    node.flushes = false;
    node.want_flush(bobs);
    node.run(10);
    let prefix = format!("segments/{:04}-", bobs.0);
    let files = node.disk.files();
    let file = files.iter().find(|file| file.starts_with(&prefix)).unwrap();
    for at in (64..node.disk.bytes(file).unwrap().len()).step_by(8) {
        node.disk.flip(file, at, 1).unwrap();
    }
    node.flushes = true;
    node.run(10);
    let down = node.parts.shards.shared.down();
    let why = down.iter().map(|down| (down.shard, &*down.reason)).next();
    let is_told = |(shard, why): (u16, &str)| shard == bobs.0 && why.contains("be added to");
    assert!(why.is_some_and(is_told), "{why:?}");
}

/// The process ended when the shard that was cut had told of its loss and shard 0 had not. From then on
/// it was a version ahead of the cluster's settings, and did not take the next generation: its users'
/// devices did not send again what another loss had taken.
#[test]
fn a_shard_whose_loss_was_told_twice_hears_of_the_next_one() {
    let mut node = Stepped::new(8);
    let [_, bobs] = shards_of(&node, ["ann", "bob"]);
    let generation =
        |node: &Stepped, shard: ShardId| node.status()[usize::from(shard.0)].generation;
    node.until("settings", |node| generation(node, bobs) != 0);
    node.run(100);
    let before = generation(&node, bobs);
    let mut node = not_run(node, 4, |disk| note(disk, bobs.0).unwrap());
    // Shard 0 is on the first thread, which is late.
    assert_eq!(usize::from(bobs.0) % 2, 1);
    for _ in 0..SOON {
        if ![0, before].contains(&generation(&node, bobs)) {
            break;
        }
        let Parts {
            threads,
            log_thread,
            ..
        } = &mut node.parts;
        while let Ok(event) = threads[1].queue.try_recv() {
            threads[1].take(node.now, event);
        }
        threads[1].step(node.now);
        log_thread.step(node.now.mono_ms, None).unwrap();
        node.now.mono_ms += 1;
        node.now.unix_ms += 1;
    }
    assert!(![0, before].contains(&generation(&node, bobs)));
    assert_eq!(pending(&node.disk).unwrap(), [bobs.0]);
    let mut node = not_run(node, 5, |_| {});
    node.run(3_000);
    assert!(pending(&node.disk).unwrap().is_empty());
    // The data is put back from a backup.
    let mut node = not_run(node, 6, |disk| note(disk, 0).unwrap());
    node.run(10_000);
    assert!(pending(&node.disk).unwrap().is_empty());
    let generations: Vec<_> = node.status().iter().map(|of| of.generation).collect();
    assert!(
        generations.iter().all(|of| *of == generations[0]),
        "{generations:?}"
    );
}
