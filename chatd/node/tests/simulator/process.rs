//! One simulated node: its state machines, its disk and the queues between them. The world carries the
//! messages that leave the node.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
};

use chat_node::{
    flusher::{self, Flusher},
    log_writer,
    message::{ToFlusher, ToLog, ToWorker},
    peers::{Forwarded, InFlightRequests, LocalDispatcher, Peers},
    preparer::Prepare,
    reader::Read,
    startup::{self, Config, Hooks, worker_of},
    topology::Cache,
    worker::{FromWorker, ReplicaChange, Worker},
};
use chat_proto::ids::{NodeId, SessionId, ShardId};
use chatd_core::base::time::Now;
use chatd_core::replication::replica::PeerMessage;
use chatd_core::replication::store::{Direction, Key, Range, ReadRows as _, Row};
use chatd_core::replication::topology::Topology;
use chatd_core::rpc::between_shards::{ShardMessage, ShardPayload};
use chatd_core::rpc::peer::Segments;
use chatd_core::rpc::request::ToShard;
use chatd_core::rpc::session::ToSession;
use chatd_core::runtime::{ShardStatus, ToHost};
use logstore::{
    engine::Append,
    shard::Shard,
    storage::simulated::{Fault, SimulatedDisk},
};

use crate::{
    carrier::{Carrier, Ends},
    chance::Chance,
    durable::{Durable, Kept},
    happened::{Event, Happened},
    trace,
    world::index,
};

mod disk;
mod merges;
mod purge;
mod repair;
mod topology;

pub(crate) const WORKERS: usize = 2;

/// The state of a node's process while it runs.
pub(crate) struct Running {
    pub(crate) node: startup::Node,
    flusher: Flusher,
    pub(crate) to_workers: Vec<VecDeque<ToWorker>>,
    to_log: VecDeque<ToLog>,
    to_flusher: VecDeque<ToFlusher>,
    to_transfer: VecDeque<ToFlusher>,
    to_prepare: VecDeque<Prepare>,
    to_read: VecDeque<Read>,
    /// When the log had last finished something.
    logged_ms: u64,
    cache: Option<Cache>,
    /// The topology that is being written.
    to_store: Option<Arc<Topology>>,
}

impl Running {
    fn new(node: startup::Node) -> Self {
        Self {
            node,
            flusher: Flusher::default(),
            to_workers: (0..WORKERS).map(|_| VecDeque::new()).collect(),
            to_log: VecDeque::new(),
            to_flusher: VecDeque::new(),
            to_transfer: VecDeque::new(),
            to_prepare: VecDeque::new(),
            to_read: VecDeque::new(),
            logged_ms: 0,
            cache: None,
            to_store: None,
        }
    }

    /// Whether it leads a shard of which entries wait for the log.
    fn has_proposed(&self) -> bool {
        let leads = |append: &Append| {
            let Append::Entries { key, .. } = append else {
                return false;
            };
            let shard = ShardId(key.shard);
            self.node.workers[worker_of(shard, WORKERS)]
                .host()
                .leads(shard)
        };
        self.to_log
            .iter()
            .any(|to| matches!(to, ToLog::Commit(commit) if commit.appends.iter().any(leads)))
    }
}

pub(crate) fn all_rows() -> Range {
    Range {
        from: Key::new(0, 0, &[]),
        to: Key::new(u64::MAX, u8::MAX, &[u8::MAX; 32]),
        direction: Direction::Rising,
        limit: usize::MAX,
        body_bytes: usize::MAX,
    }
}

/// For [`Carrier::CutsAtFlush`].
fn cut_at_flush(worker: &mut Worker) {
    let host = worker.host_mut();
    for status in host.status() {
        let leads = host.leads(status.shard);
        let store = host.store_mut(status.shard).filter(|_| leads);
        let log = store.map(|store| store.shard_mut().log_mut());
        if let Some((log, term)) = log.and_then(|log| log.term(status.flushed).map(|it| (log, it)))
        {
            log.compact_to(status.flushed, term);
        }
    }
}

/// A worker's output for a recipient other than the node's own state machines.
#[expect(clippy::large_enum_variant, reason = "most outputs are the largest")]
pub(crate) enum Outward {
    Session(SessionId, ToSession),
    Shard(Box<ShardMessage>),
    Peer(NodeId, ShardId, Box<PeerMessage>),
    Segments(NodeId, ShardId, Segments),
}

/// A message to a local session, with the node that sent it.
pub(crate) type ToOwn = (NodeId, SessionId, ToSession);

/// A simulated node. Its disk and configuration survive restarts of its process.
pub(crate) struct Process {
    pub(crate) disk: SimulatedDisk,
    pub(crate) durable: Durable,
    pub(crate) config: Config,
    /// Sessions and shards find them full.
    pub(crate) has_short_queues: bool,
    /// The flusher does nothing before.
    pub(crate) flushes_from_ms: u64,
    pub(crate) running: Option<Running>,
    /// Counts the processes.
    pub(crate) start: u32,
    pub(crate) peers: Arc<Peers>,
    others: Vec<NodeId>,
    /// The stored topology, which survives restarts as its file does.
    pub(crate) topology: Option<Arc<Topology>>,
    /// The former peers and the retired replicas that the world has yet to notice.
    pub(crate) dropped_peers: Vec<NodeId>,
    pub(crate) retired: Vec<ShardId>,
    pub(crate) split: topology::SplitState,
    /// What has not arrived there yet.
    pub(crate) to_sessions: VecDeque<ToOwn>,
    carrier: Carrier,
    ends: Ends,
    /// An effect on the disk fails, or has failed: then the process ends, and says nothing.
    pub(crate) fails: bool,
    /// The disk is bad: shards may stop.
    pub(crate) rots: bool,
    /// Segments were corrupted: shards may stop until they are repaired.
    pub(crate) has_corrupt_segments: bool,
    /// The paths of those segments.
    pub(crate) harmed: BTreeSet<String>,
    scrub_bytes_per_second: u64,
    /// Shards whose part of the log is in the way.
    pub(crate) flush_wanted: BTreeSet<ShardId>,
    pub(crate) happened: Happened,
}

impl Process {
    pub(crate) fn new(
        disk: SimulatedDisk,
        durable: Durable,
        config: Config,
        others: Vec<NodeId>,
        carrier: Carrier,
    ) -> Self {
        Self {
            disk,
            peers: Arc::new(Peers::new(config.host.node, [])),
            config,
            running: None,
            start: 0,
            durable,
            has_short_queues: false,
            flushes_from_ms: 0,
            others,
            topology: None,
            dropped_peers: Vec::new(),
            retired: Vec::new(),
            split: topology::SplitState::default(),
            to_sessions: VecDeque::new(),
            carrier,
            ends: Ends::default(),
            fails: false,
            rots: false,
            has_corrupt_segments: false,
            harmed: BTreeSet::new(),
            scrub_bytes_per_second: 0,
            flush_wanted: BTreeSet::new(),
            happened: Happened::default(),
        }
    }

    fn note(&self, text: impl FnOnce() -> String) {
        trace::note(index(self.config.host.node), text);
    }

    /// It may come to nothing.
    pub(crate) fn start(&mut self, now: Now, chance: &mut Chance) {
        self.config.host.seed = chance.next();
        self.follow_map();
        if self.carrier == Carrier::NewDisk && chance.permille(100) {
            self.disk = SimulatedDisk::new();
            self.config.storage = Arc::new(self.durable.on(self.disk.clone()));
        }
        let opened = startup::open(&self.config, now, Hooks::NONE);
        if self.disk.is_off() {
            return self.lose_power(chance);
        }
        let node = match opened {
            Ok(node) => node,
            Err(error) => {
                self.note(|| format!("cannot start: {error}"));
                // On a full disk a node may have to wait for its files.
                let is_bounded = self.config.storage.free_bytes().unwrap() < u64::MAX;
                assert!(is_bounded || self.fails || self.rots, "recovery: {error}");
                return self.stop(SimulatedDisk::kill);
            }
        };
        for down in &node.down {
            self.damaged(ShardId(down.shard), &down.reason);
        }
        self.run(node);
    }

    fn damaged(&mut self, shard: ShardId, reason: &str) {
        assert!(
            self.rots || (self.has_corrupt_segments && reason.contains("segments/")),
            "recovery: shard {shard} is down on a sound disk\n{reason}"
        );
        self.note(|| format!("s{shard} is down: {reason}"));
        self.happened.once(Event::Damaged);
    }

    /// What a start has found of each shard.
    pub(crate) fn found(&self) -> Vec<(ShardId, Kept)> {
        let found = |shard| {
            let (store, id) = (
                self.store(shard)?,
                self.worker(shard)?.host().replica(shard)?,
            );
            Some((shard, Kept::of(id.0, store.log(), store.flushed())))
        };
        (0..=self.config.shards)
            .map(ShardId)
            .filter_map(found)
            .collect()
    }

    /// The node is asked to end.
    pub(crate) fn finish(&mut self) {
        (0..WORKERS).for_each(|worker| drop(self.give(worker, ToWorker::Finish)));
    }

    /// Whether a worker's thread would be awake.
    pub(crate) fn is_due(&self, worker: usize, now: Now) -> bool {
        self.running.as_ref().is_some_and(|running| {
            let due_ms = running.node.workers[worker].deadline_ms();
            !running.to_workers[worker].is_empty() || due_ms.is_some_and(|ms| ms <= now.mono_ms)
        })
    }

    fn run(&mut self, node: startup::Node) {
        self.start += 1;
        let others = self.others.iter().copied();
        self.peers = Arc::new(
            Peers::new(self.config.host.node, others).with_level(self.config.host.level.clone()),
        );
        self.running = Some(Running::new(node));
        self.set_scrub_rate(self.scrub_bytes_per_second);
        self.load_topology();
    }

    /// As `start`, but shards may be down.
    pub(crate) fn open(&mut self, now: Now) -> Vec<u16> {
        let node = startup::open(&self.config, now, Hooks::NONE).unwrap();
        let down = node.down.iter().map(|down| down.shard).collect();
        self.run(node);
        down
    }

    /// The power was cut at an effect of the disk, and comes back.
    pub(crate) fn lose_power(&mut self, chance: &mut Chance) {
        self.note(|| "FAULT PowerCut".into());
        self.happened.once(Event::PowerCut);
        let seed = chance.next();
        self.stop(|disk| disk.crash(seed));
    }

    /// A machine says that a write or sync has failed: the process ends, and what it wrote
    /// stays in the page cache.
    fn failed(&mut self, reason: &str) {
        assert!(self.fails, "a node ends on a sound disk: {reason}");
        self.note(|| format!("FAULT FailedSync: {reason}"));
        self.happened.once(Event::FailedWrite);
        self.stop(SimulatedDisk::kill);
    }

    /// The process ends where it stands.
    pub(crate) fn stop(&mut self, disk: impl FnOnce(&SimulatedDisk)) {
        if self.running.as_ref().is_some_and(Running::has_proposed) {
            self.happened.once(Event::UnsyncedLeader);
        }
        self.running = None;
        self.to_sessions.clear();
        self.fails = false;
        self.durable.fill_in_next_frame(false);
        disk(&self.disk);
    }

    pub(crate) fn step_worker(&mut self, now: Now, at: usize, events: u64) -> Vec<Outward> {
        let Some(running) = &mut self.running else {
            return Vec::new();
        };
        let (worker, queue) = (&mut running.node.workers[at], &mut running.to_workers[at]);
        let mut out = Vec::new();
        for _ in 0..events {
            let Some(event) = queue.pop_front() else {
                break;
            };
            if let ToWorker::Host(ToHost::FlushWanted { shard }) = event {
                self.flush_wanted.insert(shard);
            }
            let may_install =
                matches!(&event, ToWorker::Persisted(all) if all.iter().any(|it| it.1 == 0));
            let before = merges::Before::of(worker, &self.config.storage, &event);
            worker.take(now, event, &mut out);
            let merges = worker.take_segment_writes().merges;
            assert!(
                merges == 0 || may_install,
                "compaction: a merge is installed before its record is durable"
            );
            self.happened.times(Event::Merge, merges);
            for before in before {
                before.compare(worker, &self.config.storage, &mut self.happened);
            }
        }
        worker.host_mut().set_busy(self.peers.busy());
        if self.carrier == Carrier::CutsAtFlush {
            cut_at_flush(worker);
        }
        let known_shards = worker.host().map().count();
        worker.step(now, &mut out);
        self.happened
            .times(Event::Installed, worker.take_installed());
        if self.disk.is_off() {
            return Vec::new();
        }
        assert_leaders_are_announced_first(&out);
        let mut outward = Vec::new();
        for output in out {
            match output {
                FromWorker::Session(session, message) => {
                    outward.push(Outward::Session(session, message));
                }
                FromWorker::Shard(message) => outward.push(Outward::Shard(message)),
                FromWorker::Peer(node, shard, message) => {
                    outward.push(Outward::Peer(node, shard, message));
                }
                FromWorker::Segments(node, shard, output) => {
                    outward.push(Outward::Segments(node, shard, output));
                }
                FromWorker::Led(shard, term) => self.peers.led_here(shard, term),
                FromWorker::Log(ToLog::Stuck(_) | ToLog::NoLeader(_))
                    if self.carrier == Carrier::NeverCopiesForward => {}
                FromWorker::Log(to) => {
                    if let ToLog::Retire(key) = to {
                        self.split
                            .retired_by
                            .insert(ShardId(key.shard), known_shards);
                    }
                    self.give_log(to);
                }
                FromWorker::Flusher(to) => self.give_flusher(to),
                FromWorker::Merger(merge) => self.with(|running| running.node.merger.take(merge)),
                FromWorker::Read(read) => self.with(|running| running.to_read.push_back(read)),
                FromWorker::Stopped(shard, reason) => self.damaged(shard, &reason),
                FromWorker::Replica(change) => self.replica_changed(change),
                FromWorker::Repair(notice) => self.note_repair(&notice),
                FromWorker::Topology(topology) => {
                    self.split.applied = Some(Arc::clone(&topology));
                    self.offer_topology(now, topology);
                }
            }
        }
        outward
    }

    fn replica_changed(&mut self, change: ReplicaChange) {
        self.note(|| format!("{change:?}"));
        match change {
            ReplicaChange::Created(..) => self.happened.times(Event::Rebuilt, self.rots.into()),
            ReplicaChange::Retired(shard) => self.retired.push(shard),
        }
    }

    pub(crate) fn shards(&self) -> Vec<ShardStatus> {
        let workers = self.running.iter().flat_map(|it| &it.node.workers);
        workers.flat_map(|worker| worker.host().status()).collect()
    }

    pub(crate) fn status(&self, shard: ShardId) -> Option<ShardStatus> {
        let mut shards = self.worker(shard)?.host().status().into_iter();
        shards.find(|status| status.shard == shard)
    }

    pub(crate) fn worker(&self, shard: ShardId) -> Option<&Worker> {
        Some(&self.running.as_ref()?.node.workers[worker_of(shard, WORKERS)])
    }

    pub(crate) fn store(&self, shard: ShardId) -> Option<&Shard> {
        Some(self.worker(shard)?.host().store(shard)?.shard())
    }

    pub(crate) fn leads(&self, shard: ShardId) -> bool {
        self.worker(shard).is_some_and(|it| it.host().leads(shard))
    }

    /// Everything that the log of a shard has written.
    pub(crate) fn rows(&self, shard: ShardId) -> Vec<(Key, Row)> {
        let store = self.worker(shard).unwrap().host().store(shard);
        store.unwrap().range(&all_rows()).unwrap()
    }

    pub(crate) fn with(&mut self, act: impl FnOnce(&mut Running)) {
        if let Some(running) = &mut self.running {
            act(running);
        }
    }

    /// Routes a request of a session of this node. It comes back if a queue is full.
    pub(crate) fn forward(&mut self, asked: &InFlightRequests, to: ToShard) -> Option<ToShard> {
        let session = to.request.describe().session;
        match self.peers.forward(asked, to) {
            Forwarded::Local(to) => self.submit(to).err(),
            Forwarded::Sent => None,
            Forwarded::Full(to) => Some(to),
            Forwarded::NoLeader(leader, shard) => {
                let not_led = ToSession::NotLed(shard);
                self.to_sessions.push_back((leader, session, not_led));
                None
            }
        }
    }

    /// What is owed finds a place, and what comes again may find none.
    pub(crate) fn tell_worker(&mut self, shard: ShardId, to: ToWorker) {
        drop(self.give_worker(shard, to));
    }

    /// What is owed to somebody finds room: the bounds of who owes it are enough.
    fn give_log(&mut self, mut to: ToLog) {
        if let ToLog::Commit(commit) = &mut to {
            match self.carrier {
                Carrier::AcksEarly => {
                    let readies = commit.readies.clone();
                    if let Some((shard, _)) = readies.first().copied() {
                        self.tell_worker(shard, ToWorker::Persisted(readies));
                    }
                }
                Carrier::ForgetsVotes => {
                    let is_vote = |append: &Append| matches!(append, Append::HardState { .. });
                    commit.appends.retain(|append| !is_vote(append));
                }
                Carrier::KeepsCutEnds if !self.others.is_empty() => {
                    let appends = commit.appends.iter_mut();
                    appends.for_each(|append| self.ends.keep(append));
                }
                _ => {}
            }
        }
        self.with(|running| {
            running.to_log.push_back(to);
            let waiting = running.to_log.len();
            assert!(waiting <= running.node.queues.log, "{waiting} wait");
        });
    }

    fn give_flusher(&mut self, to: ToFlusher) {
        self.split.is_forking |= matches!(to, ToFlusher::Link(..));
        self.with(|running| {
            if to.is_transfer() {
                let has_room = running.to_transfer.len() < running.node.queues.flusher;
                if has_room || !matches!(to, ToFlusher::Copy(_)) {
                    running.to_transfer.push_back(to);
                }
                return;
            }
            running.to_flusher.push_back(to);
            let waiting = running.to_flusher.len();
            assert!(waiting <= running.node.queues.flusher, "{waiting} wait");
        });
    }

    /// What a full queue does not take comes back.
    #[expect(clippy::result_large_err, reason = "it comes back by value")]
    pub(crate) fn give_worker(&mut self, shard: ShardId, to: ToWorker) -> Result<(), ToWorker> {
        self.give(worker_of(shard, WORKERS), to)
    }

    #[expect(clippy::result_large_err, reason = "as above")]
    fn give(&mut self, worker: usize, to: ToWorker) -> Result<(), ToWorker> {
        let Some(running) = &mut self.running else {
            return Ok(());
        };
        let queue = &mut running.to_workers[worker];
        let mut queues = running.node.queues;
        if self.has_short_queues {
            (queues.sessions, queues.shards) = (6, 8 + usize::from(self.config.shards));
        }
        if !queues.take(&to, queue.len()) {
            self.happened.once(Event::FullQueue);
            return Err(to);
        }
        queue.push_back(to);
        assert!(
            queue.len() <= running.node.queues.worker,
            "too much is owed"
        );
        Ok(())
    }
}

impl LocalDispatcher for Process {
    fn submit(&mut self, to: ToShard) -> Result<(), ToShard> {
        match self.give_worker(to.shard, ToWorker::Host(ToHost::Session(to))) {
            Err(ToWorker::Host(ToHost::Session(to))) => Err(to),
            _ => Ok(()),
        }
    }

    fn tell(&mut self, shard: ShardId, to: ToWorker) {
        self.tell_worker(shard, to);
    }

    fn tell_worker(&mut self, worker: usize, event: ToHost) -> bool {
        self.give(worker, ToWorker::Host(event)).is_ok()
    }

    fn tell_session(&mut self, from: NodeId, session: SessionId, message: ToSession) {
        self.to_sessions.push_back((from, session, message));
    }
}

/// A destination confirms outbox entries to the leader that its node knows. A new leader must
/// therefore be announced before its first entries leave.
fn assert_leaders_are_announced_first(out: &[FromWorker]) {
    let mut senders = BTreeSet::new();
    for output in out {
        match output {
            FromWorker::Shard(message) if matches!(message.payload, ShardPayload::Outbox(_)) => {
                senders.insert(message.from);
            }
            FromWorker::Led(shard, term) => assert!(
                !senders.remove(shard) || term.is_none(),
                "order: shard {shard} sends its outbox before its leader is announced"
            ),
            _ => {}
        }
    }
}
