//! Tests of a node with a corrupt disk: accepted data losses, shards that are down, and idle state
//! machines.

use std::collections::{BTreeSet, VecDeque};

use chat_node::startup::Panicked;
use chatd_core::shard::settings::{incarnation, placed};
use logstore::{engine::Damaged, loss, storage::simulated::Fault};

use super::*;

impl World {
    fn incarnation(&self, shard: u16) -> u64 {
        let (shard, running) = (ShardId(shard), self.nodes[0].running.as_ref().unwrap());
        let host = running.node.workers[worker_of(shard, WORKERS)].host();
        incarnation(host.store(shard).unwrap()).unwrap()
    }

    /// Flips a bit of a message in the log, so that a start finds just this damage.
    fn damage(&self, wanted: impl Fn(&Damaged) -> bool) -> Option<u16> {
        let files = self.nodes[0].disk.files();
        for path in files.iter().filter(|path| path.starts_with("wal/")) {
            let bytes = self.nodes[0].disk.bytes(path).unwrap();
            let mut at = 0;
            while let Some(found) = bytes[at..].windows(64).position(|part| part == [b'x'; 64]) {
                at += found;
                let copy = self.nodes[0].disk.duplicate();
                copy.flip(path, at, 1).unwrap();
                let opened =
                    engine::open(Arc::new(copy), self.nodes[0].config.engine.clone()).unwrap();
                if let [damaged] = &opened.damaged[..]
                    && wanted(damaged)
                {
                    self.nodes[0].disk.flip(path, at, 1).unwrap();
                    return Some(damaged.key.shard);
                }
                at += bytes[at..].iter().position(|byte| *byte != b'x').unwrap();
            }
        }
        None
    }

    fn accept_loss(&self, shard: u16) -> loss::Accepted {
        let storage = Arc::clone(&self.nodes[0].config.storage);
        let accepted =
            loss::accept_loss(storage, self.nodes[0].config.engine.clone(), shard).unwrap();
        self.nodes[0].disk.kill();
        accepted
    }

    /// A segment of a shard.
    fn segment(&self, shard: u16) -> Option<String> {
        let prefix = format!("segments/{shard:04}-");
        let mut files = self.nodes[0].disk.files().into_iter();
        files.find(|path| path.starts_with(&prefix))
    }

    /// Every worker has nothing to do at last, if nothing happens.
    fn rests(&mut self) {
        for at in 0..WORKERS {
            for steps in 0.. {
                let Some(running) = &self.nodes[0].running else {
                    return;
                };
                let worker = &running.node.workers[at];
                let due_ms = worker.deadline_ms();
                if due_ms.is_none_or(|due_ms| due_ms > self.now.mono_ms) {
                    break;
                }
                assert!(
                    steps < 1_000,
                    "worker {at} is awake for nothing, {} commits under way: {:#?}",
                    worker.commits_in_flight(),
                    worker.host().status()
                );
                self.step_worker(0, at, 0, false);
                if self.nodes[0].disk.is_off() {
                    return;
                }
            }
        }
    }

    /// The node ends as it is asked to.
    fn finish(&mut self) {
        self.nodes[0].finish();
        for _ in 0..5_000 {
            self.quiet(1);
            let Some(running) = &self.nodes[0].running else {
                return;
            };
            let done = |worker: &chat_node::worker::Worker| worker.is_done();
            if running.to_workers.iter().all(VecDeque::is_empty)
                && running.node.workers.iter().all(done)
            {
                break;
            }
        }
        self.stop(0, SimulatedDisk::kill);
    }
}

/// The log of a shard was cut, and at the next start it was down for something else. The
/// system shard renewed its part, and the notes of all losses went: when the shard came back its
/// outboxes gave old numbers to new entries, which their destinations took for repetitions.
#[test]
fn a_shard_that_was_cut_begins_a_new_incarnation_although_it_was_down_at_the_next_start() {
    let mut world = World::plain(1);
    world.chat(8_000);
    world.stop(0, SimulatedDisk::kill);
    let wanted =
        |damaged: &Damaged| damaged.key.shard > 0 && world.segment(damaged.key.shard).is_some();
    let shard = world.damage(wanted).unwrap();
    world.open();
    world.stop(0, SimulatedDisk::kill);
    assert!(matches!(world.accept_loss(shard), loss::Accepted::Cut(_)));
    // The same bad disk.
    let segment = world.segment(shard).unwrap();
    let len = world.nodes[0].disk.bytes(&segment).unwrap().len();
    world.nodes[0].disk.flip(&segment, len - 50, 1).unwrap();
    assert_eq!(world.open(), [shard]);
    world.quiet(3_000);
    let pending = loss::pending(&world.nodes[0].disk).unwrap();
    world.stop(0, SimulatedDisk::kill);
    assert!(matches!(
        world.accept_loss(shard),
        loss::Accepted::Rebuilt(_)
    ));
    world.nodes[0].config.host.seed += 1;
    assert_eq!(world.open(), [0; 0]);
    let before = world.incarnation(shard);
    world.quiet(3_000);
    assert_ne!(world.incarnation(shard), before, "notes: {pending:?}");
}

/// The same for a shard that had panicked: a version that mends it began where it was cut.
#[test]
fn the_note_of_a_loss_stays_until_its_own_shard_has_told_it() {
    let mut world = World::plain(2);
    world.chat(3_000);
    world.stop(0, SimulatedDisk::kill);
    let shard = world.damage(|damaged| damaged.key.shard > 0).unwrap();
    world.accept_loss(shard);
    world.nodes[0].config.panicked = vec![Panicked { shard, position: 1 }];
    world.open();
    world.quiet(3_000);
    assert_eq!(loss::pending(&world.nodes[0].disk).unwrap(), [shard]);
}

/// Segments were entered, and the process ended before their entries were given free. One of
/// those entries rotted, its loss was accepted, and every start ended in a panic of Raft.
#[test]
fn a_log_that_is_cut_before_what_segments_hold_can_be_opened() {
    let mut world = World::plain(3);
    let entered = loop {
        world.turn(false, true);
        let queues = world.nodes[0]
            .running
            .iter()
            .flat_map(|running| &running.to_workers);
        let entered = queues.flatten().find_map(|to| match to {
            ToWorker::Flushed(flushed) => Some((flushed.key.shard, flushed.position)),
            _ => None,
        });
        if let Some(entered) = entered.filter(|entered| entered.0 > 0) {
            break entered;
        }
    };
    world.stop(0, SimulatedDisk::kill);
    let (shard, flushed) = entered;
    let wanted = |damaged: &Damaged| damaged.key.shard == shard && damaged.damage.kept_to < flushed;
    let Some(shard) = world.damage(wanted) else {
        return; // A flushed entry may rot.
    };
    world.accept_loss(shard);
    assert_eq!(world.open(), [0; 0]);
    world.quiet(1_000);
}

/// The shard's row then names another voter, in the log or in a segment.
#[test]
fn a_shard_whose_identity_was_lost_with_its_log_serves_again() {
    for (chat_ms, has_segment) in [(0, false), (8_000, true)] {
        let mut world = World::plain(1);
        world.open();
        world.quiet(1_000);
        world.chat(chat_ms);
        world.stop(0, SimulatedDisk::kill);
        assert_eq!(world.segment(2).is_some(), has_segment);
        let config = &world.nodes[0].config;
        let mut opened = engine::open(Arc::clone(&config.storage), config.engine.clone()).unwrap();
        let (key, name) = (opened.replicas[&2].key, bytes::Bytes::new());
        opened
            .log
            .commit(&[engine::Append::NameReplica { key, name }])
            .unwrap();
        drop(opened);
        for _ in 0..2 {
            world.nodes[0].disk.kill();
            assert_eq!(world.open(), [0; 0]);
            world.quiet(1_000);
            let host = world.nodes[0].worker(ShardId(2)).unwrap().host();
            let status = host
                .status()
                .into_iter()
                .find(|it| it.shard == ShardId(2))
                .unwrap();
            let row = placed(host.store(ShardId(2)).unwrap()).unwrap().unwrap();
            assert!(status.serves && row.voters[0].replica == status.replica.0);
            world.stop(0, SimulatedDisk::kill);
        }
    }
}

/// A file whose name could not be made durable stayed, and nobody counted it: one more with each
/// try, four a second.
#[test]
fn a_log_file_that_could_not_be_prepared_leaves_nothing_behind() {
    let world = World::plain(4);
    let storage = Arc::clone(&world.nodes[0].config.storage);
    let mut log = engine::open(storage, world.nodes[0].config.engine.clone())
        .unwrap()
        .log;
    let before: BTreeSet<_> = world.nodes[0].disk.files().into_iter().collect();
    for _ in 0..3 {
        let job = log.prepare_pool_file().unwrap();
        // Made, filled, synced, renamed: the sync of the directory.
        world.nodes[0]
            .disk
            .plan(world.nodes[0].disk.effects() + 5, Fault::NoSpace);
        let result = job.run();
        assert!(result.is_err());
        log.prepared(result);
    }
    let after: BTreeSet<_> = world.nodes[0].disk.files().into_iter().collect();
    assert_eq!(after.difference(&before).count(), 0, "{after:?}");
}

#[test]
fn a_worker_that_has_nothing_to_do_rests() {
    for seed in 0..10 {
        let _named = crate::Seed(seed);
        let mut world = World::plain(seed);
        for turn in 0..12_000 {
            world.turn(true, true);
            if turn % 20 == 0 {
                world.rests();
            }
        }
    }
}

#[test]
fn a_node_that_ends_in_order_or_is_short_of_memory_loses_nothing_and_no_room() {
    for seed in 100..106 {
        let _named = crate::Seed(seed);
        let mut world = World::plain(seed);
        for turn in 1..=20_000_u64 {
            world.turn(turn < 10_000, true);
            if turn % 97 == 0 {
                let worker = world.chance.below(WORKERS as u64) as usize;
                world.nodes[0].with(|running| {
                    running.to_workers[worker].push_back(ToWorker::Host(ToHost::MemoryShort))
                });
            }
            if turn % 53 == 0 {
                world.nodes[0].disk.evict();
            }
            if turn > 10_000 && turn % 1_501 == 0 {
                world.nodes[0].disk.set_capacity(None);
                world.finish();
            }
        }
        world.come_to_rest();
        world.quiet(5_000);
        let node = &world.nodes[0].running.as_ref().unwrap().node;
        let cold = |worker: &chat_node::worker::Worker| worker.host().counters().cold_reads;
        eprintln!(
            "{seed}: cold reads {:?}",
            node.workers.iter().map(cold).collect::<Vec<_>>()
        );
        let log = &node.log;
        assert_eq!(log.lendable(), log.wal_space().ready_bytes, "room is lost");
    }
}

/// Requests of one session, a message of so many bytes each.
fn sends(shard: ShardId, map: &ShardMap, count: u32, bytes: usize) -> Vec<ToShard> {
    use chat_proto::{body, ids::UserId};
    use chatd_core::replication::router;
    use chatd_core::rpc::session::Origin;
    let name = (0..)
        .map(|number| format!("u{number}"))
        .find(|name| router::of_user(map, UserId::of("default", name)) == shard)
        .unwrap();
    let ann = UserId::of("default", "ann");
    let send = |req: u32| {
        let mut id = [0; 16];
        id[..6].copy_from_slice(&1_790_000_000_000_u64.to_be_bytes()[2..]);
        (id[6], id[8], id[15]) = (0x70, 0x80, u8::try_from(req).unwrap());
        let send = chatd_core::schema::command::messages::Send {
            app: "default".into(),
            sender: ann.0,
            sender_name: "ann".into(),
            client_id: bytes::Bytes::copy_from_slice(&id),
            to: UserId::of("default", &name).0,
            to_name: Some(name.clone()),
            ..Default::default()
        };
        let session = SessionId {
            number: 1_000,
            ..SessionId::default()
        };
        ToShard {
            shard,
            epoch: map.epoch,
            request: Request::Send {
                origin: Origin { session, req },
                send: Box::new(send),
                body: body::seal(body::SCHEME_MESSAGE, [1; 16], &vec![7; bytes]),
            },
        }
    };
    (1..=count).map(send).collect()
}

/// The log is slow and nearly full: seven entries are under way, the next finds no room, and a
/// flush takes the eighth place.
#[test]
fn a_shard_whose_entries_are_all_under_way_lets_its_thread_rest() {
    let mut world = World::plain(5);
    world.open();
    world.quiet(3_000);
    let (shard, heavy) = (ShardId(2), ShardId(4));
    let at = worker_of(shard, WORKERS);
    assert_eq!(worker_of(heavy, WORKERS), at);
    let map = Arc::clone(&world.nodes[0].running.as_ref().unwrap().node.map);
    let (few, many) = (sends(shard, &map, 7, 100), sends(heavy, &map, 8, 200_000));
    let last = sends(shard, &map, 1, 200_000);
    for to in few.into_iter().chain(many).chain(last) {
        world.nodes[0].tell_worker(to.shard, ToWorker::Host(ToHost::Session(to)));
        world.step_worker(0, at, 100, false);
        world.now.mono_ms += 1;
    }
    world.nodes[0].tell_worker(shard, ToWorker::Host(ToHost::FlushWanted { shard }));
    world.step_worker(0, at, 100, false);
    // What waits for room looks again after 10 ms.
    world.now.mono_ms += 20;
    world.rests();
}

/// A bad disk, and an operator who does what the node says: it serves again.
#[test]
fn whatever_rots_the_node_serves_again_when_all_losses_are_accepted() {
    let (mut cut, mut rebuilt, mut begun) = (0, 0, 0);
    for seed in 0..20 {
        let _named = crate::Seed(seed);
        let mut world = World::plain(seed);
        let turns = 1_000 + world.chance.below(9_000);
        for _ in 0..turns {
            world.turn(true, true);
        }
        world.nodes[0].rots = true;
        world.nodes[0].disk.set_capacity(None);
        if world.chance.permille(500) {
            let seed = world.chance.next();
            world.stop(0, |disk| disk.crash(seed));
        } else {
            world.stop(0, SimulatedDisk::kill);
        }
        for round in 0.. {
            // Again and again, on one and the same directory.
            for _ in 0..if round < 3 {
                1 + world.chance.below(3)
            } else {
                0
            } {
                let files = world.nodes[0].disk.files();
                let rots = |path: &&String| {
                    path.starts_with("wal/") || (seed % 3 == 0 && path.starts_with("segments/"))
                };
                let files: Vec<_> = files.iter().filter(rots).collect();
                let path = files[world.chance.below(files.len() as u64) as usize];
                let bytes = world.nodes[0].disk.bytes(path).unwrap();
                let used: Vec<_> = (0..bytes.len())
                    .step_by(512)
                    .filter(|at| bytes[*at..].iter().take(512).any(|byte| *byte != 0))
                    .collect();
                if !used.is_empty() {
                    let at = used[world.chance.below(used.len() as u64) as usize];
                    let within = (world.chance.below(512) as usize).min(bytes.len() - at - 1);
                    world.nodes[0]
                        .disk
                        .flip(path, at + within, 1 << world.chance.below(8))
                        .unwrap();
                }
            }
            let down = world.open();
            // Some damage is found only when it is read.
            world.quiet(if round > 3 { 3_000 } else { 300 });
            let stopped: Vec<_> = world.nodes[0]
                .running
                .iter()
                .flat_map(|running| &running.node.workers)
                .flat_map(|worker| worker.host().status())
                .filter(|status| status.stopped.is_some())
                .collect();
            if down.is_empty() && round > 3 && stopped.is_empty() {
                break;
            }
            assert!(round < 12, "{down:?} {stopped:?}");
            world.stop(0, SimulatedDisk::kill);
            for shard in down
                .into_iter()
                .chain(stopped.into_iter().map(|status| status.shard.0))
            {
                let storage = || Arc::clone(&world.nodes[0].config.storage);
                let options = || world.nodes[0].config.engine.clone();
                match loss::accept_loss(storage(), options(), shard) {
                    Ok(loss::Accepted::Cut(_)) => cut += 1,
                    Ok(loss::Accepted::Rebuilt(_)) => rebuilt += 1,
                    Err(loss::LossError::Whole(lost)) => {
                        begun += 1;
                        loss::begin_empty(storage(), options(), &lost).unwrap();
                    }
                    Err(loss::LossError::NotDamaged(_)) => {}
                    Err(error) => panic!("{error}"),
                }
                world.nodes[0].disk.kill();
            }
        }
        let workers = &world.nodes[0].running.as_ref().unwrap().node.workers;
        for status in workers.iter().flat_map(|worker| worker.host().status()) {
            assert!(status.serves, "{status:?}");
        }
        assert_eq!(loss::pending(&world.nodes[0].disk).unwrap(), [0; 0]);
    }
    assert!(
        cut > 0 && rebuilt + begun > 0,
        "cut {cut}, rebuilt {rebuilt}, begun {begun}"
    );
}
