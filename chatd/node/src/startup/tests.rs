use chatd_core::rpc::request::ToShard;
use chatd_core::rpc::session::ToSession;
use chatd_core::runtime::ShardStatus;
use logstore::{
    log_index::{HardState, LogEntry},
    storage::simulated::{Fault, SimulatedDisk},
};

use super::*;

const NODE: NodeId = NodeId(7);
const SHARDS: u16 = 3;

fn config(disk: &SimulatedDisk) -> Config {
    Config {
        storage: Arc::new(disk.clone()),
        engine: engine::Options {
            file_bytes: 512 << 10,
            budget_bytes: 6 * (512 << 10),
            stop_free_bytes: 256 << 10,
            resume_free_bytes: 512 << 10,
            scan_threads: 1,
            log_id: 9,
            ..engine::Options::default()
        },
        segments: SegmentOptions::default(),
        cache_bytes: 1 << 20,
        row_cache_bytes: 0,
        maps: MapLimits::default(),
        workers: 1,
        shards: SHARDS,
        doublings: 0,
        host: HostSettings {
            limits: chat_proto::limits::Limits {
                frame_bytes: 66_000,
                group_members: 2,
                ..Default::default()
            },
            ..HostSettings::new(NODE, 5, Arc::new(ShardMap::even(SHARDS)))
        },
        panicked: Vec::new(),
        initial_voters: None,
        has_voted: false,
    }
}

/// One of three nodes with a copy of each shard: the replicas of the first are 107, 108 and 109.
pub(crate) fn cluster_config(disk: &SimulatedDisk) -> Config {
    let voters = |shard: u64| {
        let voter = |node| PlacedReplica {
            replica: 100 * (shard + 1) + node,
            node,
        };
        (NODE.0..NODE.0 + 3).map(voter).collect()
    };
    Config {
        initial_voters: Some((0..=u64::from(SHARDS)).map(voters).collect()),
        ..config(disk)
    }
}

/// The shards of a node that starts, by their numbers. `None` if the power was cut meanwhile.
fn started(disk: &SimulatedDisk) -> Option<Vec<ShardStatus>> {
    let opened = open(&config(disk), Now::default(), Hooks::NONE);
    if disk.is_off() {
        return None;
    }
    let node = opened.unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(node.down, []);
    Some(node.workers[0].host().status())
}

fn ids(shards: &[ShardStatus]) -> Vec<ReplicaId> {
    shards.iter().map(|shard| shard.replica).collect()
}

/// As builds before names left it: each replica has voted, for the id that was derived for it.
fn nameless() -> (SimulatedDisk, Vec<ReplicaId>) {
    let disk = SimulatedDisk::new();
    let mut log = engine::open(Arc::new(disk.clone()), config(&disk).engine)
        .unwrap()
        .log;
    let mut votes = Vec::new();
    for shard in 0..=SHARDS {
        let replica = log.next_replica();
        let key = ReplicaKey { shard, replica };
        let vote = Identity::of_nameless(NODE, key).id;
        let state = HardState {
            term: 3,
            vote: vote.0,
            commit: 0,
        };
        log.commit(&[
            Append::CreateReplica { key },
            Append::HardState { key, state },
        ])
        .unwrap();
        votes.push(vote);
    }
    drop(log);
    disk.kill();
    (disk, votes)
}

/// The id was derived anew at each start, from the number of the node: another number would have
/// made a stranger of the replica in its own shard.
#[test]
fn replicas_without_a_name_are_named_once_by_the_id_that_they_voted_for() {
    let (disk, votes) = nameless();
    assert_eq!(ids(&started(&disk).unwrap()), votes);
    disk.kill();
    let log = engine::open(Arc::new(disk.clone()), config(&disk).engine).unwrap();
    let node = config(&disk).host.node;
    let named = log.replicas.values();
    let named = named.map(|of| Identity::decode(&of.name, node));
    let named: Vec<_> = named.map(|name| name.unwrap().id).collect();
    assert_eq!(named, votes);
}

#[test]
fn a_power_cut_while_replicas_are_named_loses_no_name() {
    let (disk, votes) = nameless();
    let effects = {
        let whole = disk.duplicate();
        started(&whole).unwrap();
        whole.effects()
    };
    for effect in 1..=effects {
        for seed in 0..3 {
            let disk = disk.duplicate();
            disk.plan(disk.effects() + effect, Fault::PowerOff);
            if started(&disk).is_none() {
                disk.crash(seed);
                assert_eq!(ids(&started(&disk).unwrap()), votes, "effect {effect}");
            }
        }
    }
}

/// Its log has no room for a name, and nothing frees any before it serves.
#[test]
fn a_full_node_without_names_starts_to_be_read() {
    let (disk, votes) = nameless();
    disk.set_capacity(Some(disk.used()));
    assert_eq!(ids(&started(&disk).unwrap()), votes);
}

#[test]
fn new_replicas_keep_the_id_that_was_drawn_for_them() {
    let disk = SimulatedDisk::new();
    let first = ids(&started(&disk).unwrap());
    disk.kill();
    assert_eq!(ids(&started(&disk).unwrap()), first);
    let different: std::collections::BTreeSet<_> = first.iter().collect();
    assert_eq!(different.len(), usize::from(SHARDS) + 1);
}

/// An entry of the last shard has rotten.
fn rots(disk: &SimulatedDisk) {
    let mut opened = engine::open(Arc::new(disk.clone()), config(disk).engine).unwrap();
    let key = opened.replicas[&SHARDS].key;
    for position in 1..=3 {
        let entry = LogEntry {
            position,
            term: 3,
            kind: 0,
            payload: bytes::Bytes::from_static(b"it rots"),
        };
        let entries = vec![entry];
        opened
            .log
            .commit(&[Append::Entries { key, entries }])
            .unwrap();
    }
    disk.kill();
    let rots = disk.files().iter().any(|path| {
        let bytes = disk.bytes(path).unwrap();
        let at = bytes.windows(7).position(|part| part == b"it rots");
        at.is_some_and(|at| disk.flip(path, at, 1).is_ok())
    });
    assert!(rots);
}

/// The map had one shard less, and users were looked for where they are not.
#[test]
fn the_map_stays_as_it_is_when_the_last_shard_is_damaged() {
    let (disk, _) = nameless();
    rots(&disk);
    let node = open(&config(&disk), Now::default(), Hooks::NONE).unwrap();
    assert_eq!((node.down.len(), node.map.len()), (1, usize::from(SHARDS)));
}

/// They were told that it is damaged, and their clients gave up, while two others served it.
#[test]
fn who_asks_for_a_shard_that_is_damaged_here_alone_is_sent_to_the_others() {
    let disk = SimulatedDisk::new();
    drop(open(&cluster_config(&disk), Now::default(), Hooks::NONE).unwrap());
    disk.kill();
    rots(&disk);
    let mut node = open(&cluster_config(&disk), Now::default(), Hooks::NONE).unwrap();
    assert_eq!(node.down.len(), 1);
    let shard = ShardId(SHARDS);
    let asks = ToShard {
        shard,
        epoch: 1,
        ..crate::peers::tests::read(NODE, 1)
    };
    let (worker, mut out) = (&mut node.workers[0], Vec::new());
    let asks = crate::message::ToWorker::Host(ToHost::Session(asks));
    worker.take(Now::default(), asks, &mut out);
    worker.step(Now::default(), &mut out);
    let is_sent = |output: &crate::worker::FromWorker| matches!(output, crate::worker::FromWorker::Session(_, ToSession::NotLed(of)) if *of == shard);
    assert!(out.iter().any(is_sent));
}

/// What its segments hold says that it votes alone; the log behind them says that others do.
#[test]
fn a_shard_whose_log_adds_voters_behind_its_segments_stays_down() {
    let (disk, _) = nameless();
    let mut opened = engine::open(Arc::new(disk.clone()), config(&disk).engine).unwrap();
    let key = opened.replicas[&2].key;
    let entry = |position, kind| LogEntry {
        position,
        term: 3,
        kind,
        payload: bytes::Bytes::new(),
    };
    let entries = vec![entry(1, 0), entry(2, 1)];
    opened
        .log
        .commit(&[Append::Entries { key, entries }])
        .unwrap();
    disk.kill();
    let node = open(&config(&disk), Now::default(), Hooks::NONE).unwrap();
    let down: Vec<_> = node.down.iter().map(|down| down.shard).collect();
    assert_eq!(down, [2]);
}

/// The replicas of a founded node were made again when its log was gone, and voted against what they
/// had acknowledged.
#[test]
fn a_node_that_has_voted_and_lost_its_log_began_anew() {
    let disk = SimulatedDisk::new();
    let opened = |has_voted| {
        let config = Config {
            has_voted,
            ..config(&disk)
        };
        open(&config, Now::default(), Hooks::NONE).map(drop)
    };
    assert!(matches!(opened(true), Err(OpenError::Forgotten)));
    opened(false).unwrap();
    opened(true).unwrap();
}

/// The cluster would retire a replica that came back with another id.
#[test]
fn a_replica_that_has_voted_in_a_cluster_gets_no_new_identity() {
    let (disk, _) = nameless();
    let config = Config {
        has_voted: true,
        ..config(&disk)
    };
    let node = open(&config, Now::default(), Hooks::NONE).unwrap();
    assert_eq!(node.down.len(), usize::from(SHARDS) + 1);
}

/// The first entry of a shard is flushed, and stands in the log still.
fn flushes_one(disk: &SimulatedDisk) -> ReplicaKey {
    let mut opened = engine::open(Arc::new(disk.clone()), config(disk).engine).unwrap();
    let key = opened.replicas[&2].key;
    let entries = vec![LogEntry {
        position: 1,
        term: 3,
        kind: 0,
        payload: bytes::Bytes::new(),
    }];
    let flushed = Append::Segments {
        key,
        position: 1,
        term: 3,
        added: Vec::new(),
        removed: Vec::new(),
    };
    let written = opened
        .log
        .commit(&[Append::Entries { key, entries }, flushed]);
    written.unwrap();
    drop(opened);
    disk.kill();
    key
}

/// Whether the log hears that it need not keep the first entry of a replica.
fn gives_free(node: &mut Node, key: ReplicaKey) -> bool {
    use crate::{message::ToLog, worker::FromWorker};
    let mut out = Vec::new();
    node.workers[0].step(Now::default(), &mut out);
    let given_free = |output: &FromWorker| matches!(output, FromWorker::Log(ToLog::Compacted { key: of, position: 1, .. }) if *of == key);
    out.iter().any(given_free)
}

/// A crash came between the two records. A quiet shard is not flushed again, and would keep its log
/// file for ever.
#[test]
fn what_a_start_finds_flushed_and_not_given_free_is_given_free() {
    let (disk, _) = nameless();
    let key = flushes_one(&disk);
    let mut node = open(&config(&disk), Now::default(), Hooks::NONE).unwrap();
    assert!(gives_free(&mut node, key));
}

/// Two nodes were away, and the log was kept for them until it had no room for anybody.
#[test]
fn the_log_waits_for_who_is_away_until_its_oldest_files_are_needed() {
    let disk = SimulatedDisk::new();
    drop(open(&cluster_config(&disk), Now::default(), Hooks::NONE).unwrap());
    disk.kill();
    let key = flushes_one(&disk);
    let mut node = open(&cluster_config(&disk), Now::default(), Hooks::NONE).unwrap();
    assert!(!gives_free(&mut node, key));
    let wanted = ToHost::FlushWanted { shard: ShardId(2) };
    let wanted = crate::message::ToWorker::Host(wanted);
    node.workers[0].take(Now::default(), wanted, &mut Vec::new());
    assert!(gives_free(&mut node, key));
}

/// After `inspect --accept-loss --begin-empty` on one node of three: its copy had no name, voted alone,
/// and led an empty shard beside the real one.
#[test]
fn an_empty_replica_in_a_cluster_does_not_lead_a_shard_of_its_own() {
    let disk = SimulatedDisk::new();
    drop(open(&cluster_config(&disk), Now::default(), Hooks::NONE).unwrap());
    disk.kill();
    let mut opened = engine::open(Arc::new(disk.clone()), config(&disk).engine).unwrap();
    // As `loss::begin_empty` does.
    let key = opened.replicas[&2].key;
    let new = ReplicaKey {
        shard: 2,
        replica: opened.log.next_replica(),
    };
    opened
        .log
        .commit(&[
            Append::RetireReplica { key },
            Append::CreateReplica { key: new },
        ])
        .unwrap();
    drop(opened);
    disk.kill();
    let mut node = open(&cluster_config(&disk), Now::default(), Hooks::NONE).unwrap();
    let down: Vec<_> = node.down.iter().map(|down| down.shard).collect();
    let mut now = Now::default();
    let mut out = Vec::new();
    for _ in 0..100 {
        now.mono_ms += 10;
        node.workers[0].step(now, &mut out);
        for output in std::mem::take(&mut out) {
            if let crate::worker::FromWorker::Log(to) = output {
                node.log.take(now.mono_ms, to, &mut Vec::new());
            }
        }
        let mut output = Vec::new();
        node.log.commit(&mut output).unwrap();
        for output in output {
            if let crate::log_writer::FromLog::Worker(_, to) = output {
                node.workers[0].take(now, to, &mut out);
            }
        }
    }
    let alone = node.workers[0].host().leads(ShardId(2));
    assert!(!alone, "it leads alone; down: {down:?}");
}

/// A read behind SENT did not wait for it.
#[test]
fn a_sent_copy_leaves_before_sent() {
    use crate::{log_writer::FromLog, message::ToWorker, worker::FromWorker};
    use chat_proto::{
        body,
        ids::{SessionId, UserId},
    };
    use chatd_core::replication::router;
    use chatd_core::rpc::between_shards::ShardPayload;
    use chatd_core::rpc::request::Request;
    use chatd_core::rpc::session::Origin;

    let mut now = Now::default();
    // Shards of one worker speak to each other without it.
    let config = Config {
        workers: 4,
        ..config(&SimulatedDisk::new())
    };
    let mut node = open(&config, now, Hooks::NONE).unwrap();
    let at = |shard| worker_of(shard, config.workers);
    let [ann, bob] = ["ann", "bob"].map(|name| UserId::of("default", name));
    let shard = router::of_user(&node.map, bob);
    assert_ne!(shard, router::of_user(&node.map, ann));
    let session = SessionId {
        node: NODE,
        start: 1,
        number: 1,
    };
    let asks = |req: u8| {
        let send = Box::new(chatd_core::schema::command::messages::Send {
            app: "default".into(),
            sender: ann.0,
            sender_name: "ann".into(),
            client_id: vec![0, 0, 0, 0, 0, 1, 0x70, 0, 0x80, 0, 0, 0, 0, 0, 0, req].into(),
            to: bob.0,
            to_name: Some("bob".into()),
            ..Default::default()
        });
        let request = Request::Send {
            origin: Origin {
                session,
                req: req.into(),
            },
            send,
            body: body::seal(body::SCHEME_MESSAGE, [1; 16], b"hello"),
        };
        ToWorker::Host(ToHost::Session(ToShard {
            shard,
            epoch: 1,
            request,
        }))
    };
    let (workers, mut out, mut copies) = (&mut node.workers, Vec::new(), 0);
    while now.mono_ms < 900 {
        now.mono_ms += 1;
        // With the first the two shards get to know each other.
        match now.mono_ms {
            400 => workers[at(shard)].take(now, asks(1), &mut out),
            800 => workers[at(shard)].take(now, asks(2), &mut out),
            _ => {}
        }
        for worker in workers.iter_mut() {
            worker.step(now, &mut out);
        }
        let mut written = Vec::new();
        for output in std::mem::take(&mut out) {
            match output {
                FromWorker::Log(to) => drop(node.log.take(now.mono_ms, to, &mut written)),
                FromWorker::Shard(message) => {
                    let is_copy =
                        message.from == shard && matches!(message.payload, ShardPayload::Outbox(_));
                    copies += u32::from(is_copy && now.mono_ms >= 800);
                    workers[at(message.to)].take(
                        now,
                        ToWorker::Host(ToHost::Shard(message)),
                        &mut out,
                    );
                }
                FromWorker::Session(_, ToSession::Sent { req: 2, .. }) => {
                    return assert_eq!(copies, 1);
                }
                _ => {}
            }
        }
        node.log.commit(&mut written).unwrap();
        node.log
            .run_housekeeping(now.mono_ms, &mut written)
            .unwrap();
        for output in written {
            match output {
                FromLog::Worker(shard, to) => workers[at(shard)].take(now, to, &mut out),
                FromLog::Prepare(job) => {
                    out.push(FromWorker::Log(crate::message::ToLog::Prepared(job.run())))
                }
                _ => {}
            }
        }
    }
    panic!("no SENT");
}

#[test]
fn a_member_without_replicas_starts_again_unless_its_manifest_is_gone() {
    let opened = |disk: &SimulatedDisk, has_voted| {
        let config = Config {
            has_voted,
            initial_voters: Some(Vec::new()),
            ..config(disk)
        };
        open(&config, Now::default(), Hooks::NONE).map(drop)
    };
    let (disk, emptied) = (SimulatedDisk::new(), SimulatedDisk::new());
    opened(&disk, false).unwrap();
    for _ in 0..2 {
        disk.kill();
        opened(&disk, true).unwrap();
        assert!(matches!(opened(&emptied, true), Err(OpenError::Forgotten)));
    }
}
