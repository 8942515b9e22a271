//! Nodes on simulated disks, and people around them. Chance says which machine goes on next,
//! how much it finds, and when the power is cut: at any effect on the disk, also in the middle
//! of a machine's work.
//!
//! Known limit: two machines are not interleaved between single writes and syncs.

use std::{collections::BTreeMap, sync::Arc};

use chat_core::{
    command::PlacedReplica,
    host::{HostSettings, ToHost},
    message::{Now, Request, ToSession, ToShard},
    peer::ToNode,
    placement::{map::ShardMap, plan::plan},
    session::{Input, Session, SessionSettings},
};
use chat_node::{
    message::ToWorker,
    opening::{Config, worker_of},
    peers::Forwarded,
};
use chat_wire::{
    codec::Encoding,
    ids::{NodeId, SessionId, ShardId, UserId},
    limits::Limits,
};
use logstore::{
    engine,
    plant::Planted,
    segment::{Compression, SegmentOptions},
    storage::simulated::SimulatedDisk,
};

use between::Between;

use crate::{
    carrier::Carrier,
    chance::Chance,
    copies::Copies,
    happened::{Event, Happened},
    ledger::Ledger,
    person::{PEOPLE, Person, name},
    planted::Bug,
    process::{Outward, Process, WORKERS},
};

mod between;
mod by_hand;
mod marks;
mod placement;
mod presence;
mod rest;
mod rot;

/// A majority serves people after so long at most, whatever happened before.
const ALIVE_WITHIN_MS: u64 = 10_000;

/// Of a node that is alone, and of nodes that have not all of them. Three nodes have one: each turn
/// is about it.
const SHARDS: u16 = 4;
/// Of a shard, on so many nodes if there are.
const COPIES: usize = 3;
/// The first node's number.
const FIRST_NODE: u64 = 7;
/// Turns within which everybody has everything when nothing new is said.
const MOST_TO_SETTLE: u64 = 400_000;
/// Of a thousand turns of a person, while there are faults: it does not look at its device for a while.
const LOOKS_AWAY: u64 = 5;
const MOST_AWAY_MS: u64 = 3_000;
/// Of a thousand turns of a person whose node is cut off.
const READS_CUT_OFF: u64 = 300;

const fn index(node: NodeId) -> usize {
    (node.0 - FIRST_NODE) as usize
}

/// See the module.
pub(crate) struct World {
    chance: Chance,
    nodes: Vec<Process>,
    now: Now,
    people: Vec<Person>,
    /// Who does not connect any more.
    away: Option<usize>,
    /// Nodes that do not come back for now.
    stay_away: Vec<usize>,
    between: Between,
    ledger: Ledger,
    copies: Copies,
    carrier: Carrier,
    happened: Happened,
    sessions: u32,
    settings: Arc<SessionSettings>,
    /// Everything that people were told: two runs must be equal.
    pub(crate) digest: blake3::Hasher,
}

impl World {
    pub(crate) fn new(seed: u64, bug: Option<Bug>, nodes: u64) -> Self {
        let (mut plant, mut in_core, mut carrier) = (Planted::default(), None, Carrier::Right);
        match bug {
            Some(Bug::Disk(bug)) => plant = Some(bug).into(),
            Some(Bug::Core(bug)) => in_core = Some(bug),
            Some(Bug::Carrier(bug)) => carrier = bug,
            None => {}
        }
        chat_core::plant::plant(in_core);
        let limits = Limits {
            frame_bytes: 66_000,
            group_members: PEOPLE as u32,
            ..Limits::default()
        };
        let shards = if nodes == COPIES as u64 { 1 } else { SHARDS };
        let map = Arc::new(ShardMap::even(shards));
        let placed = plan(&vec![""; nodes as usize], usize::from(shards) + 1, COPIES);
        let voters = |(shard, nodes): (u64, &Vec<u16>)| {
            let placed = |node: &u16| PlacedReplica {
                replica: 100 * (shard + 1) + u64::from(*node),
                node: FIRST_NODE + u64::from(*node),
            };
            nodes.iter().map(placed).collect()
        };
        let founding = (nodes > 1).then(|| (0..).zip(&placed).map(voters).collect());
        let process = |node| {
            let (disk, node) = (SimulatedDisk::new(), NodeId(FIRST_NODE + node));
            let config = Config {
                storage: Arc::new(disk.clone()),
                engine: engine::Options {
                    file_bytes: 512 << 10,
                    budget_bytes: 6 * (512 << 10),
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
                workers: WORKERS,
                shards,
                host: HostSettings {
                    flush_bytes: 64 << 10,
                    outbox_bytes: 128 << 10,
                    // They may be lost, so they must leave the host.
                    short_cut: false,
                    limits,
                    ..HostSettings::new(node, seed, Arc::clone(&map))
                },
                panicked: Vec::new(),
                founding: founding.clone(),
                has_voted: false,
            };
            let others = (FIRST_NODE..FIRST_NODE + nodes).map(NodeId);
            let others = others.filter(|other| *other != node).collect();
            Process::new(disk, config, others, carrier)
        };
        Self {
            chance: Chance::new(seed),
            nodes: (0..nodes).map(process).collect(),
            now: Now {
                mono_ms: 1,
                unix_ms: 1_790_000_000_000,
            },
            people: (0..PEOPLE).map(Person::new).collect(),
            away: None,
            stay_away: Vec::new(),
            between: Between::default(),
            ledger: Ledger::default(),
            copies: Copies::default(),
            carrier,
            happened: Happened::default(),
            sessions: 0,
            settings: Arc::new(SessionSettings::new(limits, [7; 32])),
            digest: blake3::Hasher::new(),
        }
    }

    /// Lives through so many turns, and half as many without a fault: whatever has happened, the
    /// nodes get out again by themselves. Then it lets everything come to rest, and compares.
    pub(crate) fn run(&mut self, turns: u64) {
        for _ in 0..turns {
            self.turn(true, true);
        }
        self.between.heal();
        (0..self.nodes.len()).for_each(|at| self.better_not_lead(at, false));
        // The disks fill once more, and no restart makes everything anew.
        for node in &self.nodes {
            node.disk.set_capacity(Some(node.disk.used()));
        }
        for _ in 0..turns / 10 {
            self.turn(false, true);
        }
        self.nodes
            .iter()
            .for_each(|node| node.disk.set_capacity(None));
        self.live_without_one(turns / 2);
        for turn in 0..MOST_TO_SETTLE {
            // It looks through all that was said.
            if turn % 100 == 0 && self.is_settled() {
                break;
            }
            self.turn(false, false);
        }
        self.compare();
        self.agree_on_who_is_there();
        self.agree_on_every_row();
    }

    /// A majority is enough, however long the others are away.
    fn live_without_one(&mut self, turns: u64) {
        let acknowledged = |world: &Self| {
            let people = world.people.iter();
            people.map(|person| person.acknowledged).sum::<u64>()
        };
        if self.nodes.len() > 1 && self.chance.permille(500) {
            // Somebody is sent what it does not acknowledge, and then its leader may be the one that goes.
            let who = self.chance.below(PEOPLE) as usize;
            (0..turns / 5).for_each(|_| self.turn(false, true));
            self.people[who].looks_away(self.now, 2 * MOST_AWAY_MS);
            (0..turns / 5).for_each(|_| self.turn(false, true));
            let away = self.chance.below(self.nodes.len() as u64) as usize;
            self.stop(away, SimulatedDisk::kill);
            self.stay_away.push(away);
        }
        let before = acknowledged(self);
        let until_ms = self.now.mono_ms + ALIVE_WITHIN_MS;
        let mut turn = 0;
        while turn < turns || (acknowledged(self) == before && self.now.mono_ms < until_ms) {
            self.turn(false, true);
            turn += 1;
        }
        let away = std::mem::take(&mut self.stay_away);
        let served = acknowledged(self) - before;
        let far: Vec<_> = self.nodes.iter().map(Process::shards).collect();
        assert!(served > 0, "nobody is served, {away:?} is away: {far:#?}");
    }

    /// All that nodes and people did.
    pub(crate) fn happened(&self) -> Happened {
        let mut all = self.happened.clone().and(self.ledger.happened.clone());
        for person in &self.people {
            all.times(Event::Acknowledged, person.acknowledged);
            all.times(Event::Page, person.history.pages);
        }
        all = all.and(self.copies.happened.clone());
        let nodes = self.nodes.iter().map(|node| node.happened.clone());
        nodes.fold(all, Happened::and)
    }

    fn turn(&mut self, faults: bool, chat: bool) {
        let at = self.chance.below(self.nodes.len() as u64) as usize;
        if self.stay_away.contains(&at) {
            return;
        }
        if self.nodes[at].running.is_none() {
            self.ledger.restarts(at);
            self.nodes[at].start(self.now, &mut self.chance, faults);
            return self.copies.begin(at, &self.nodes[at]);
        }
        if faults {
            self.nodes[at].fault(&mut self.chance);
            self.fault_between();
        }
        if self.nodes.len() > 1 {
            self.tend_links(faults);
        }
        match self.chance.below(100) {
            0..35 => {
                let worker = self.chance.below(WORKERS as u64) as usize;
                let events = self.chance.below(20);
                self.step_worker(at, worker, events, faults);
            }
            35..60 => {
                let events = self.chance.below(10);
                self.nodes[at].log(self.now, events);
            }
            60..68 => self.nodes[at].flush(self.now.mono_ms),
            68..72 => self.nodes[at].prepare(),
            72..76 => self.nodes[at].read(),
            76..94 => self.person(faults, chat),
            _ => {
                let ms = 1 + self.chance.below(30);
                self.wait(ms);
            }
        }
        if self.nodes[at].disk.is_off() {
            self.nodes[at].lose_power(&mut self.chance);
        }
        if self.nodes[at].running.is_none() {
            self.ended(at);
        }
    }

    const fn wait(&mut self, ms: u64) {
        self.now.mono_ms += ms;
        self.now.unix_ms += ms;
    }

    /// The process of a node ends where it stands.
    fn stop(&mut self, at: usize, disk: impl FnOnce(&SimulatedDisk)) {
        self.nodes[at].stop(disk);
        self.ended(at);
    }

    fn step_worker(&mut self, at: usize, worker: usize, events: u64, faults: bool) {
        let outward = self.nodes[at].step_worker(self.now, worker, events);
        self.ledger.compare(at, worker, &self.nodes[at]);
        self.copies.look(self.now, at, worker, &mut self.nodes[at]);
        for out in outward {
            match out {
                Outward::Session(session, message) if self.nodes.len() == 1 => {
                    self.tell(at, NodeId(FIRST_NODE), session, message);
                }
                Outward::Session(session, message) => self.say_to_session(at, session, message),
                Outward::Shard(_) if faults && self.chance.permille(20) => {}
                Outward::Shard(message) => {
                    for message in self.carrier.says(&mut self.chance, *message) {
                        self.say_to_shard(at, Box::new(message));
                    }
                }
                Outward::Segments(node, shard, said) => {
                    let said = ToNode::Segments(shard, said);
                    self.nodes[at].peers.say(node, &said);
                }
                Outward::Peer(node, shard, message) => {
                    if message.hands_over() {
                        let status = self.nodes[at].status(shard);
                        let term = status.map_or(0, |status| status.term);
                        self.copies.hands_over(self.now, at, shard, term);
                    }
                    if let Some(promise) = message.promise() {
                        let chance = &mut self.chance;
                        self.ledger.keeps(chance, &self.nodes[at], shard, promise);
                        let copies = &mut self.copies;
                        copies.promises(chance, at, &self.nodes[at], shard, promise);
                    }
                    let said = ToNode::Replica(shard, message);
                    self.nodes[at].peers.say(node, &said);
                }
            }
        }
    }

    /// A session asks something, where it is connected.
    #[expect(clippy::result_large_err, reason = "it comes back by value")]
    fn ask(&mut self, at: usize, to: ToShard) -> Result<(), ToWorker> {
        let Some(to) = self.carrier.asks(to) else {
            return Ok(());
        };
        let session = to.request.session();
        let node = &mut self.nodes[index(session.node)];
        let Some(asked) = self.people[at].asked(session) else {
            return Ok(());
        };
        match node.peers.forward(asked, to) {
            Forwarded::Here(to) => node.give_worker(to.shard, ToWorker::Host(ToHost::Session(to))),
            Forwarded::There => Ok(()),
            Forwarded::Full(to) => Err(ToWorker::Host(ToHost::Session(to))),
            Forwarded::Not(leader, shard) => {
                let not_led = ToSession::NotLed(shard);
                node.to_sessions.push_back((leader, session, not_led));
                Ok(())
            }
        }
    }

    fn person(&mut self, faults: bool, chat: bool) {
        let at = self.chance.below(PEOPLE) as usize;
        let submitted = self.people[at].leaves(self.now);
        self.submit(at, submitted);
        if self.away == Some(at) {
            return;
        }
        if faults && self.chance.permille(LOOKS_AWAY) {
            let ms = self.chance.below(MOST_AWAY_MS);
            self.people[at].looks_away(self.now, ms);
        }
        let is_away = self.people[at].is_away(self.now);
        if self.people[at].connected.is_none() {
            if !is_away {
                self.connect(at);
            }
            return;
        }
        if faults && self.chance.permille(5) {
            return self.disconnect(at);
        }
        let submitted = self.people[at].input(self.now, Input::Tick);
        self.submit(at, submitted);
        if is_away {
            return;
        }
        let submitted = self.people[at].looks(self.now);
        self.submit(at, submitted);
        self.look_at_marks(at);
        self.people[at].history.owed = self.owed_to(at as u64);
        let frame = if self.is_cut_off(at) && self.chance.permille(READS_CUT_OFF) {
            self.people[at].reads(&mut self.chance)
        } else {
            self.people[at].says(self.now, &mut self.chance, chat)
        };
        if let Some(frame) = frame {
            let submitted = self.people[at].input(self.now, Input::Frame(frame));
            self.submit(at, submitted);
        }
    }

    /// What others have been told to be with somebody, by their conversation.
    fn owed_to(&self, to: u64) -> BTreeMap<u64, i64> {
        let people = self.people.iter().zip(0..);
        let said = people.filter_map(|(from, number)| {
            let conversation = UserId::of("default", &name(number)).0;
            Some((conversation, from.said_to(to)?))
        });
        said.collect()
    }

    fn disconnect(&mut self, at: usize) {
        let submitted = self.people[at].input(self.now, Input::Lost);
        self.people[at].disconnected();
        self.submit(at, submitted);
    }

    fn connect(&mut self, at: usize) {
        let node = self.chance.below(self.nodes.len() as u64) as usize;
        let node = &self.nodes[node];
        let Some(running) = &node.running else { return };
        self.sessions += 1;
        let id = SessionId {
            node: node.config.host.node,
            start: node.start,
            number: self.sessions,
        };
        let salt = *blake3::hash(&self.sessions.to_be_bytes()).as_bytes();
        let map = Arc::clone(&running.node.map);
        let settings = Arc::clone(&self.settings);
        let session = Session::new(settings, id, Encoding::Proto, map, salt, self.now);
        let hello = self.people[at].hello(id, session);
        let submitted = self.people[at].input(self.now, Input::Frame(hello.into()));
        self.submit(at, submitted);
    }

    fn submit(&mut self, at: usize, submitted: Vec<ToShard>) {
        for to in submitted {
            let twice = self.carrier == Carrier::AsksTwice;
            if let Request::Send { origin, send, body } = &to.request
                && twice
            {
                let request = Request::Send {
                    origin: *origin,
                    send: send.clone(),
                    body: body.clone(),
                };
                let shard = to.shard;
                drop(self.ask(at, ToShard { shard, request }));
            }
            if let Err(ToWorker::Host(ToHost::Session(to))) = self.ask(at, to) {
                let more = self.people[at].came_back(self.now, to);
                self.submit(at, more);
            }
        }
    }

    /// A session at a node is told something by a node.
    fn tell(&mut self, at: usize, from: NodeId, session: SessionId, message: ToSession) {
        self.digest
            .update(format!("{session:?} {message:?}").as_bytes());
        let connected = |person: &Person| person.connected.as_ref().map(|it| it.id);
        let mut people = self.people.iter();
        // Who is gone needs nothing any more.
        let Some(who) = people.position(|person| connected(person) == Some(session)) else {
            return;
        };
        let asked = self.people[who].asked(session).unwrap();
        let message = self.nodes[at].peers.told(asked, from, message);
        let submitted = self.people[who].told(self.now, message);
        self.submit(who, submitted);
        self.look_at_marks(who);
    }
}
