//! Carries the messages between the state machines of a node that has one worker.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use chat_node::{
    flusher::{Flusher, FromFlusher},
    log_writer::FromLog,
    message::{ToFlusher, ToLog, ToWorker},
    startup::{self, Config, Hooks},
    store::RaftStore,
    worker::{FromWorker, Worker},
};
use chat_proto::ids::{NodeId, ShardId};
use chatd_core::base::level::{Level, NodeLevel};
use chatd_core::base::time::Now;
use chatd_core::replication::placement::map::ShardMap;
use chatd_core::runtime::{HostSettings, ToHost, compaction};
use logstore::{
    engine,
    segment::{Compression, MapLimits, SegmentOptions},
    storage::simulated::SimulatedDisk,
};

use crate::{ALLOCATOR, clients::Clients};

pub(crate) const SHARDS: u16 = 2;
/// Whatever a test waits for happens within this virtual time.
const WAIT_MS: u64 = 30_000;

/// The allocator counts for the whole process, so only one node exists at a time.
static ONLY_NODE: Mutex<()> = Mutex::new(());

pub(crate) struct Node {
    pub(crate) disk: SimulatedDisk,
    pub(crate) config: Config,
    pub(crate) running: startup::Node,
    pub(crate) now: Now,
    pub(crate) clients: Clients,
    /// The allocations of the worker and the sessions. The disk and the clients are left out.
    pub(crate) allocations: u64,
    pub(crate) to_worker: VecDeque<ToWorker>,
    pub(crate) to_log: VecDeque<ToLog>,
    flusher: Flusher,
    _only_node: MutexGuard<'static, ()>,
}

/// Adds the allocations and reallocations of `work` to `total`.
pub(crate) fn counting(total: &mut u64, work: impl FnOnce()) {
    let before = ALLOCATOR.stats();
    work();
    let change = ALLOCATOR.stats() - before;
    *total += (change.allocations + change.reallocations) as u64;
}

/// A node flushes only on request and merges only for a purge, so a test decides which runs exist.
fn config(disk: &SimulatedDisk, level: Level) -> Config {
    Config {
        storage: Arc::new(disk.clone()),
        engine: engine::Options {
            file_bytes: 4 << 20,
            budget_bytes: 128 << 20,
            ballast_files: 1,
            ballast_bytes: 1 << 20,
            scan_threads: 1,
            log_id: 9,
            ..engine::Options::default()
        },
        segments: SegmentOptions {
            compression: Compression::None,
            ..SegmentOptions::default()
        },
        cache_bytes: 1 << 20,
        row_cache_bytes: 0,
        maps: MapLimits::default(),
        workers: 1,
        shards: SHARDS,
        doublings: 0,
        host: HostSettings {
            flush_bytes: 1 << 30,
            memory_bytes: 1 << 30,
            compaction: compaction::Limits {
                max_run_bytes: 1,
                ..compaction::Limits::default()
            },
            level: NodeLevel::new(level),
            ..HostSettings::new(NodeId(1), 1, Arc::new(ShardMap::even(SHARDS)))
        },
        panicked: Vec::new(),
        initial_voters: None,
        has_voted: false,
    }
}

pub(crate) fn data_shards() -> impl Iterator<Item = ShardId> {
    (1..=SHARDS).map(ShardId)
}

impl Node {
    pub(crate) fn new(level: Level) -> Self {
        let only_node = ONLY_NODE.lock().unwrap_or_else(PoisonError::into_inner);
        let disk = SimulatedDisk::new();
        let config = config(&disk, level);
        let now = Now {
            mono_ms: 1,
            unix_ms: 1_790_000_000_000,
        };
        let mut node = Self {
            running: startup::open(&config, now, Hooks::NONE).unwrap(),
            clients: Clients::new(config.host.limits),
            disk,
            config,
            now,
            allocations: 0,
            to_worker: VecDeque::new(),
            to_log: VecDeque::new(),
            flusher: Flusher::default(),
            _only_node: only_node,
        };
        node.run(500);
        node
    }

    /// Kills the process and starts it again, with empty caches and without sessions.
    pub(crate) fn restart(self) -> Self {
        drop(self.running);
        self.disk.kill();
        let mut node = Self {
            running: startup::open(&self.config, self.now, Hooks::NONE).unwrap(),
            to_worker: VecDeque::new(),
            to_log: VecDeque::new(),
            ..self
        };
        node.clients.forget_sessions();
        node.run(500);
        node
    }

    /// Raises the feature level to the highest one, and waits until the shards have applied it.
    pub(crate) fn finalize(&mut self) {
        self.config.host.level.raise(Level::SUPPORTED);
        self.run(2_000);
    }

    pub(crate) fn worker(&self) -> &Worker {
        &self.running.workers[0]
    }

    pub(crate) fn store(&self, shard: ShardId) -> &RaftStore {
        self.worker().host().store(shard).unwrap()
    }

    /// The paths and the contents of all files.
    pub(crate) fn files(&self) -> BTreeMap<String, Vec<u8>> {
        let read = |path: String| (path.clone(), self.disk.bytes(&path).unwrap());
        self.disk.files().into_iter().map(read).collect()
    }

    /// Adds one run to each data shard that has changed.
    pub(crate) fn flush(&mut self) {
        // Deliveries to other shards are confirmed first, so that no outbox row is flushed.
        self.run(1_000);
        let wanted = data_shards().map(|shard| ToWorker::Host(ToHost::FlushWanted { shard }));
        self.to_worker.extend(wanted);
        self.run(20);
    }

    pub(crate) fn run(&mut self, ms: u64) {
        for _ in 0..ms {
            self.tick_sessions();
            self.step_worker();
            self.step_log();
            let mut out = Vec::new();
            self.running.merger.step(self.now.mono_ms, &mut out);
            self.carry_from_flusher(out);
            self.now.mono_ms += 1;
            self.now.unix_ms += 1;
        }
    }

    pub(crate) fn until<T>(&mut self, mut found: impl FnMut(&mut Self) -> Option<T>) -> T {
        for _ in 0..WAIT_MS {
            if let Some(found) = found(self) {
                return found;
            }
            self.run(1);
        }
        panic!("it did not happen within {WAIT_MS} virtual ms");
    }

    fn step_worker(&mut self) {
        let (worker, now) = (&mut self.running.workers[0], self.now);
        if self.to_worker.is_empty() && worker.deadline_ms().is_none_or(|ms| ms > now.mono_ms) {
            return;
        }
        let mut out = Vec::with_capacity(64);
        counting(&mut self.allocations, || {
            for event in self.to_worker.drain(..) {
                worker.take(now, event, &mut out);
            }
            worker.step(now, &mut out);
        });
        for output in out {
            match output {
                FromWorker::Session(session, message) => self.tell(session, message),
                FromWorker::Shard(message) => {
                    let event = ToWorker::Host(ToHost::Shard(message));
                    self.to_worker.push_back(event);
                }
                FromWorker::Log(to) => self.to_log.push_back(to),
                FromWorker::Flusher(ToFlusher::Flush(job)) => {
                    let mut out = Vec::new();
                    self.flusher.flush(now.mono_ms, *job, &mut out);
                    self.carry_from_flusher(out);
                }
                FromWorker::Merger(merge) => self.running.merger.take(merge),
                FromWorker::Read(read) => self.to_worker.push_back(read.run().1),
                FromWorker::Stopped(shard, reason) => panic!("shard {shard} stopped: {reason}"),
                _ => {}
            }
        }
    }

    fn step_log(&mut self) {
        let (log, now_ms, mut out) = (&mut self.running.log, self.now.mono_ms, Vec::new());
        for to in self.to_log.drain(..) {
            log.take(now_ms, to, &mut out);
        }
        log.commit(&mut out).unwrap();
        log.run_housekeeping(now_ms, &mut out).unwrap();
        for output in out {
            match output {
                FromLog::Worker(_, to) => self.to_worker.push_back(to),
                FromLog::Prepare(job) => self.to_log.push_back(ToLog::Prepared(job.run())),
                FromLog::DiskFull(is_full) => assert!(!is_full),
                FromLog::Remark(_) => {}
            }
        }
    }

    fn carry_from_flusher(&mut self, out: Vec<FromFlusher>) {
        for output in out {
            match output {
                FromFlusher::Worker(_, to) => self.to_worker.push_back(to),
                FromFlusher::Log(to) => self.to_log.push_back(to),
                FromFlusher::Failed(reason) => panic!("{reason}"),
                FromFlusher::Node(..) | FromFlusher::Remark(_) => {}
            }
        }
    }
}
