//! The simulated cluster and its users, on virtual time. In each millisecond, the state machines that have
//! work or a deadline run, as the daemon's threads would. The seed decides which of them are late and how
//! much input they find.
//!
//! A run has 20 seconds of [faults] and at most 10 seconds of [liveness] checks. Then everything heals,
//! comes to [rest] and is compared.
//!
//! Known limit: two state machines are not interleaved between individual writes and syncs.

use std::sync::Arc;

use between::Between;
use chat_node::{
    message::ToWorker,
    startup::{Config, worker_of},
};
use chat_proto::{
    ids::{NodeId, SessionId, ShardId},
    limits::Limits,
};
use chatd_core::base::level::NodeLevel;
use chatd_core::base::time::Now;
use chatd_core::replication::placement::desired::plan;
use chatd_core::replication::placement::map::ShardMap;
use chatd_core::replication::topology::placement::PlacedReplica;
use chatd_core::rpc::peer::ToNode;
use chatd_core::rpc::request::{Request, ToShard};
use chatd_core::rpc::session::ToSession;
use chatd_core::runtime::{HostSettings, ToHost, compaction};
use chatd_core::session::SessionSettings;
use faults::Ailments;
use liveness::Probes;
use logstore::{
    engine,
    plant::Planted,
    segment::{Compression, SegmentOptions},
    storage::simulated::SimulatedDisk,
};
use membership::Administrator;
use upgrade::Upgrade;

use crate::{
    carrier::Carrier,
    chance::Chance,
    copies::Copies,
    durable::Durable,
    happened::{Event, Happened},
    ledger::Ledger,
    person::{PEOPLE, Person},
    planted::Bug,
    process::{Outward, Process, WORKERS},
    scenario::{Fault, Scenario},
    trace,
};

mod backups;
mod between;
mod by_hand;
mod catch_up;
mod clients;
mod devices;
mod doubling;
mod driven;
mod erasure;
mod faults;
mod fencing;
mod last_seen;
mod late;
mod liveness;
mod marks;
mod membership;
pub(crate) mod model;
mod move_time;
mod placement;
mod presence;
mod regressions;
mod repair;
mod rest;
mod retention;
mod rot;
mod subscribers;
mod upgrade;
mod webhooks;

/// So long a run has faults.
pub(crate) const FAULTS_MS: u64 = 20_000;
/// The scrub's rate for each worker, in runs that corrupt segments.
const SCRUB_BYTES_PER_SECOND: u64 = 1 << 20;
/// The first node's number.
const FIRST_NODE: u64 = 7;
/// Of a thousand milliseconds in which a worker has something to do, it runs in so many.
const RUNS: u64 = 600;
/// The rows of a full command of marks, which is the largest one that so few people can cause.
const MAX_COMMAND_ROWS: usize = 256 * 5;

pub(crate) const fn index(node: NodeId) -> usize {
    (node.0 - FIRST_NODE) as usize
}

pub(crate) const fn node(at: usize) -> NodeId {
    NodeId(FIRST_NODE + at as u64)
}

/// The whole state of one run: nodes, network, users, faults and checkers.
pub(crate) struct World {
    scenario: Scenario,
    chance: Chance,
    nodes: Vec<Process>,
    /// By node.
    ailments: Vec<Ailments>,
    /// By node.
    fencing: Vec<fencing::Fencing>,
    /// The newest map that shard 0 has committed. A node may still have an older one.
    map: ShardMap,
    /// The nodes of each shard.
    placed: Vec<Vec<usize>>,
    /// The true time: the clock of a node may say another.
    now: Now,
    chatted_ms: u64,
    people: Vec<Person>,
    subscribers: subscribers::Subscribers,
    /// Who does not connect any more.
    away: Option<usize>,
    between: Between,
    probes: Probes,
    upgrade: Option<Upgrade>,
    administrator: Option<Administrator>,
    splitter: doubling::Splitter,
    backups: backups::Backups,
    webhooks: webhooks::Webhooks,
    calls: driven::Calls,
    devices: devices::Devices,
    ledger: Ledger,
    copies: Copies,
    carrier: Carrier,
    happened: Happened,
    sessions: u32,
    /// By node. They share everything but `is_doubling`.
    settings: Vec<Arc<SessionSettings>>,
}

fn limits() -> Limits {
    Limits {
        frame_bytes: 66_000,
        group_members: PEOPLE as u32,
        ..Limits::default()
    }
}

fn config(
    scenario: &Scenario,
    placed: &[Vec<usize>],
    at: usize,
    disk: &Durable,
    plant: Planted,
) -> Config {
    let voters = |(shard, nodes): (u64, &Vec<usize>)| {
        let placed = |at: &usize| PlacedReplica {
            replica: 100 * (shard + 1) + *at as u64,
            node: node(*at).0,
        };
        nodes.iter().map(placed).collect()
    };
    // About the smallest whose reserve is enough for all shards.
    let file_bytes = (u64::from(scenario.shards << scenario.doublings) + 1).max(8) * (64 << 10);
    // A doubling waits for the trimming after the previous one, which at the lowest rate would outlast the faults.
    let merge_speedup = if scenario.doublings > 1 { 16 } else { 1 };
    let map = Arc::new(ShardMap::even(scenario.shards));
    Config {
        storage: Arc::new(disk.clone()),
        engine: engine::Options {
            file_bytes,
            budget_bytes: scenario.log_files * file_bytes,
            stop_free_bytes: 256 << 10,
            resume_free_bytes: 512 << 10,
            ballast_files: 1,
            ballast_bytes: 1 << 20,
            scan_threads: 1,
            log_id: 9,
            plant,
            ..engine::Options::default()
        },
        segments: SegmentOptions {
            compression: Compression::None,
            ..SegmentOptions::default()
        },
        cache_bytes: 1 << 20,
        row_cache_bytes: 0,
        maps: logstore::segment::MapLimits::default(),
        workers: WORKERS,
        shards: scenario.shards,
        doublings: 0,
        host: HostSettings {
            flush_bytes: 64 << 10,
            // In every third run it is tight, and differs from node to node: so followers ask for flushes.
            memory_bytes: if scenario.seed % 3 == 2 {
                (32 << 10) << at
            } else {
                u64::MAX
            },
            // In half of those, writes are refused at times, and shards replay in turns.
            max_memory_bytes: if scenario.seed % 6 == 5 {
                (384 << 10) << at
            } else {
                u64::MAX
            },
            // Replicas finish a merge at very different times.
            compaction: compaction::Limits {
                fan_in: 3,
                bytes_per_second: [64 << 20, 1 << 20, 128 << 10][at % 3] * merge_speedup,
                ..compaction::Limits::default()
            },
            step_rows: scenario.step_rows(),
            outbox_bytes: 128 << 10,
            // To be lost they must leave the host.
            short_cut: !scenario.has(Fault::Loss),
            limits: limits(),
            level: NodeLevel::new(scenario.first_level),
            ..HostSettings::new(node(at), scenario.seed, map)
        },
        panicked: Vec::new(),
        initial_voters: (!scenario.is_standalone())
            .then(|| (0..).zip(placed).map(voters).collect()),
        has_voted: false,
    }
}

impl World {
    pub(crate) fn new(scenario: Scenario, bug: Option<Bug>) -> Self {
        let (mut plant, mut in_core, mut carrier) = (Planted::default(), None, Carrier::Right);
        match bug {
            Some(Bug::Disk(bug)) => plant = Some(bug).into(),
            Some(Bug::Core(bug)) => in_core = Some(bug),
            Some(Bug::Carrier(bug)) => carrier = bug,
            None => {}
        }
        chatd_core::base::plant::plant(in_core);
        trace::begin();
        crate::changes::begin();
        let count = scenario.nodes;
        let placed = plan(
            &vec![""; scenario.initial_nodes()],
            usize::from(scenario.shards) + 1,
            scenario.copies,
        );
        let indices = |nodes: Vec<u16>| nodes.into_iter().map(usize::from).collect();
        let placed: Vec<_> = placed.into_iter().map(indices).collect();
        let process = |at| {
            let disk = SimulatedDisk::new();
            let durable = Durable::new(at, disk.clone());
            let config = config(&scenario, &placed, at, &durable, plant);
            let others = (0..count)
                .filter(|other| *other != at && !scenario.has_topology())
                .map(node);
            Process::new(disk, durable, config, others.collect(), carrier)
        };
        let mut nodes: Vec<_> = (0..count).map(process).collect();
        if scenario.has_topology() {
            membership::bootstrap(&mut nodes, &scenario);
        }
        if scenario.has(Fault::CorruptSegment) {
            (nodes.iter_mut()).for_each(|node| node.set_scrub_rate(SCRUB_BYTES_PER_SECOND));
        }
        let person = |number| Person::new(number, &scenario);
        let settings = SessionSettings::new(limits(), [7; 32]);
        let settings = |node: &Process| {
            Arc::new(SessionSettings {
                is_doubling: Arc::clone(&node.split.is_doubling),
                ..settings.clone()
            })
        };
        Self {
            chance: Chance::new(scenario.seed),
            ailments: vec![Ailments::default(); count],
            fencing: (0..count).map(|_| fencing::Fencing::default()).collect(),
            now: Now {
                mono_ms: 1,
                unix_ms: 1_790_000_000_000,
            },
            people: (0..PEOPLE).map(person).collect(),
            subscribers: subscribers::Subscribers::new(scenario.seed),
            away: None,
            chatted_ms: 0,
            between: Between::new(count),
            probes: Probes::default(),
            upgrade: Upgrade::of(&scenario),
            administrator: Administrator::of(&scenario),
            backups: backups::Backups::of(&scenario),
            webhooks: webhooks::Webhooks::of(&scenario),
            calls: driven::Calls::default(),
            devices: devices::Devices::default(),
            ledger: Ledger::new(&placed, &nodes),
            copies: Copies::default(),
            carrier,
            happened: Happened::default(),
            sessions: 0,
            settings: nodes.iter().map(settings).collect(),
            map: ShardMap::even(scenario.shards),
            splitter: doubling::Splitter::of(&scenario),
            scenario,
            nodes,
            placed,
        }
    }

    /// Panics with the rule that is broken, if one is.
    pub(crate) fn run(&mut self, faults_ms: u64) {
        self.subscribers.start(&self.scenario);
        self.schedule_split();
        for _ in 0..faults_ms {
            self.turn(true, true);
        }
        self.prolong_faults();
        self.finish_moves_and_repairs();
        self.live_with_a_majority();
        self.deliver_all_webhooks();
        self.come_to_rest();
        self.compare_restores();
        self.agree_on_the_level();
        self.agree_on_the_channel();
        self.agree_on_who_is_there();
        self.read_on_new_devices();
        self.agree_on_every_row();
        self.chat_under_retention();
    }

    /// The repairs come last, because a corrupt file may have a second path until a split has ended.
    fn finish_moves_and_repairs(&mut self) {
        self.finish_moves();
        if self.scenario.has(Fault::CorruptSegment) {
            self.await_repairs();
        }
    }

    /// All that nodes and people did.
    pub(crate) fn happened(&self) -> Happened {
        let mut all = self
            .happened
            .clone()
            .and(&self.ledger.happened)
            .and(&self.copies.happened);
        for person in &self.people {
            all.times(Event::Acknowledged, person.acknowledged);
            all.times(Event::Repeated, person.repeated);
            all.times(Event::Operation, person.operating.acknowledged);
            all.times(Event::Gap, person.gaps);
            all.times(Event::Page, person.history.pages);
        }
        self.nodes
            .iter()
            .map(|node| &node.happened)
            .fold(all, Happened::and)
    }

    /// Rule 10: a run says nothing if fewer than half of its messages were acknowledged in time.
    pub(crate) fn is_unknown(&self) -> bool {
        let late: u64 = self.people.iter().map(|person| person.late).sum();
        2 * late > self.people.iter().map(|person| person.acknowledged).sum()
    }

    /// The time in which people have chatted: what passes at rest is cheap, and does not count.
    pub(crate) const fn simulated_ms(&self) -> u64 {
        self.chatted_ms
    }

    /// A millisecond. `faults`: new ones may begin; `chat`: people begin new messages.
    fn turn(&mut self, faults: bool, chat: bool) {
        let disturbs = faults && !self.is_lull();
        if disturbs {
            self.begin_faults();
        }
        self.tend_upgrade(faults);
        self.tend_membership(faults);
        self.tend_split(faults);
        self.tend_backups(disturbs);
        self.tend_links(faults);
        self.tend_fencing();
        for at in 0..self.nodes.len() {
            self.tend_ailments(at);
            self.run_node(at, faults);
        }
        self.tend_people(chat);
        self.tend_subscribers(chat);
        self.tend_devices();
        self.tend_webhooks();
        self.chatted_ms += u64::from(chat);
        self.wait(1);
    }

    fn run_node(&mut self, at: usize, faults: bool) {
        let now = self.now_at(at);
        if self.is_paused(at) || self.is_absent(at) || now.mono_ms < self.ailments[at].down_until_ms
        {
            return;
        }
        if self.nodes[at].running.is_none() {
            self.start(at, faults);
        } else {
            self.nodes[at].has_short_queues = faults && self.scenario.has(Fault::ShortQueues);
            for worker in 0..WORKERS {
                if self.nodes[at].is_due(worker, now) && self.chance.permille(RUNS) {
                    let events = self.chance.pick(&[1, 4, 256, 256]);
                    self.step_worker(at, worker, events, faults);
                }
            }
            self.tell_sessions(at);
            let sync_ms = self.ailments[at].sync_ms(now);
            self.nodes[at].use_disk(now, &mut self.chance, sync_ms);
        }
        if self.nodes[at].disk.is_off() {
            self.nodes[at].lose_power(&mut self.chance);
        }
        if self.nodes[at].running.is_none() {
            self.ended(at);
            self.stays_down(at, faults);
        }
    }

    fn start(&mut self, at: usize, faults: bool) {
        trace::note(at, || "starts".into());
        self.choose_version(at, faults);
        if faults && self.scenario.has(Fault::PowerCut) && self.chance.permille(150) {
            self.nodes[at].plan_power_cut(&mut self.chance);
        }
        let now = self.now_at(at);
        self.nodes[at].start(now, &mut self.chance);
        self.ledger.starts(at, &self.nodes[at]);
        self.copies.starts(at);
        self.start_fence(at);
    }

    fn wait(&mut self, ms: u64) {
        self.now.mono_ms += ms;
        self.now.unix_ms += ms;
        trace::set_time(self.now.mono_ms);
    }

    /// The process of a node ends where it stands.
    fn stop(&mut self, at: usize, disk: impl FnOnce(&SimulatedDisk)) {
        self.nodes[at].stop(disk);
        self.ended(at);
    }

    fn step_worker(&mut self, at: usize, worker: usize, events: u64, faults: bool) {
        let now = self.now_at(at);
        let outward = self.nodes[at].step_worker(now, worker, events);
        self.check(at, worker, &outward);
        self.observe_split(at, &outward, faults);
        for out in outward {
            match out {
                Outward::Session(session, message) => self.send_to_session(at, session, message),
                Outward::Shard(message) => {
                    for message in self.carrier.produce(&mut self.chance, *message) {
                        self.send_to_shard(at, Box::new(message), faults);
                    }
                }
                Outward::Segments(node, shard, to_node) => {
                    self.nodes[at]
                        .peers
                        .send_to_node(node, &ToNode::Segments(shard, to_node));
                }
                Outward::Peer(node, shard, message) => {
                    self.nodes[at]
                        .peers
                        .send_to_node(node, &ToNode::Replica(shard, message));
                }
            }
        }
    }

    /// Before anything leaves that a worker has said in a step.
    fn check(&mut self, at: usize, worker: usize, outward: &[Outward]) {
        if self.ledger.former.contains(&at) {
            return;
        }
        let process = &mut self.nodes[at];
        for shard in std::mem::take(&mut process.retired) {
            self.ledger
                .retires(at, shard, process.split.retired_by.remove(&shard));
            self.copies.retires(at, shard);
        }
        for out in outward {
            if let Outward::Peer(node, shard, message) = out {
                self.copies.produce(at, process, (*node, *shard), message);
                if let Some(promise) = message.promise() {
                    self.ledger.promises(process, *shard, promise);
                }
            }
        }
        let Some(running) = &process.running else {
            return;
        };
        let host = running.node.workers[worker].host();
        let counters = host.counters();
        assert!(
            counters.are_within_bounds(host.settings())
                && counters.largest_command_rows <= MAX_COMMAND_ROWS,
            "bounds: n{at} has applied too many rows at once\n{counters:?}"
        );
        let statuses: Vec<_> = host.brief_status().collect();
        for status in statuses {
            self.ledger.begins(process, &status);
            if !self.copies.knows(at, process, &status) {
                self.ledger.compare(at, process, &status);
                if let Some(upgrade) = &mut self.upgrade {
                    upgrade.check_formats(at, process, &status);
                }
                self.copies.look(at, process, &self.ledger, status);
            }
        }
        for out in outward {
            if let Outward::Session(_, ToSession::Sent { sent, .. }) = out {
                self.ledger.acknowledges(sent);
                self.backups.acknowledges(sent);
                self.webhooks.acknowledges(at, process, sent);
            }
        }
    }

    /// Goes on without new faults until nothing is `wrong`, and panics with what still is after so long.
    fn until(
        &mut self,
        most_ms: u64,
        chat: bool,
        mut wrong: impl FnMut(&mut Self) -> Option<String>,
    ) {
        let until_ms = self.now.mono_ms + most_ms;
        while let Some(wrong) = wrong(self) {
            assert!(self.now.mono_ms < until_ms, "{wrong}\n{}", self.replicas());
            (0..100).for_each(|_| self.turn(false, chat));
        }
    }

    /// How each replica is, for whoever looks into a run that has failed.
    fn replicas(&self) -> String {
        let mut lines = Vec::from_iter(self.unfinished_split());
        for (at, node) in self.nodes.iter().enumerate() {
            lines.extend(node.shards().iter().map(|it| {
                format!(
                    "s{} on n{at}: term {}, led by {:?}, last {}, committed {}, applied {}, flushed {}, queued {}, outbox {}, stopped {:?}",
                    it.shard, it.term, it.led_by.map(index), it.last, it.committed, it.applied, it.flushed, it.queued, it.outbox_entries, it.stopped
                )
            }));
            lines.extend(
                node.running
                    .iter()
                    .map(|it| format!("n{at}: {:?}", it.node.log.wal_space())),
            );
        }
        lines.sort();
        lines.join("\n")
    }
}
