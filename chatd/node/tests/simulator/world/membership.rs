//! An administrator who changes the cluster's members while the other faults strike, and the check that
//! every move ends.

use std::collections::{BTreeSet, VecDeque};

use chat_node::topology::standalone;
use chatd_core::replication::placement::map::SYSTEM;
use chatd_core::replication::topology::Topology;
use chatd_core::replication::topology::change::TopologyChange;
use chatd_core::replication::topology::placement::Placement;
use chatd_core::replication::topology::planner::{self, Goal};
use chatd_core::replication::topology::registry::RegisteredNode;
use chatd_core::runtime::TopologyOutcome;

use super::*;
use crate::{configurations::REPLICATION, scenario::Changes};

mod recovery;

/// How often the administrator repeats a request.
const ATTEMPT_INTERVAL_MS: u64 = 50;
/// Of a thousand membership changes, so many are followed at once by a crash or a partition.
const STRUCK: u64 = 60;
/// Of a thousand milliseconds in which a commit with two changes waits, it is torn in so many.
const TORN: u64 = 100;
/// Without faults, all remaining operations end within this time.
const FINISHED_WITHIN_MS: u64 = 60_000;
/// A node with a corrupt disk that has not started for this long is replaced.
const GIVEN_UP_MS: u64 = 3_000;

/// One operation of the administrator, or an accident. The numbers are nodes.
#[derive(Clone, Debug)]
enum Operation {
    /// The standalone node restarts as a cluster of one member.
    FormCluster,
    Add(usize),
    /// Also raises the replication factor to three.
    Rebalance,
    Decommission(Vec<usize>),
    Remove(usize),
    Cancel,
    /// The node stops, and its disk is out of reach.
    Lose(usize),
    Replace {
        old: usize,
        new: usize,
    },
    /// A removed node starts again on its old disk.
    Return(usize),
    AwaitMoves,
}

/// The state of the membership changes of a run.
pub(super) struct Administrator {
    /// It is separate, so that other runs draw the same numbers as without this file.
    chance: Chance,
    script: VecDeque<Operation>,
    next_attempt_ms: u64,
    /// The nodes that do not run: they wait for admission, or are lost or removed.
    absent: BTreeSet<usize>,
    /// The removed nodes that run although they should not.
    returned: BTreeSet<usize>,
    /// The membership changes that have had their chance of a fault.
    changes_seen: u64,
}

impl Administrator {
    pub(super) fn of(scenario: &Scenario) -> Option<Self> {
        use Operation::{
            Add, AwaitMoves, Cancel, Decommission, FormCluster, Lose, Rebalance, Remove, Replace,
            Return,
        };
        let mut chance = Chance::new(scenario.seed.rotate_left(16));
        let old = chance.index(REPLICATION);
        let other = (old + 1 + chance.index(REPLICATION - 1)) % REPLICATION;
        let script = match scenario.changes {
            None if scenario.has_topology() => Vec::new(),
            None => return None,
            Some(Changes::Scale) => {
                let second = chance.pick(&[other, 3, 4]);
                let out = [Add(3), Add(4), Rebalance, AwaitMoves];
                let back = [Decommission(vec![old, second]), Remove(old), Remove(second)];
                [&out[..], &back].concat()
            }
            Some(Changes::Replace) => {
                let replace = [Lose(old), Replace { old, new: 3 }, Return(old), AwaitMoves];
                let dead = [Lose(other), Add(4), Decommission(vec![other])];
                [&replace[..], &dead, &[Remove(other), Return(other)]].concat()
            }
            Some(Changes::Cancel) => {
                let out = [Add(3), Rebalance, Cancel, Rebalance, AwaitMoves];
                let back = [Decommission(vec![3]), Cancel, Rebalance];
                [&out[..], &back].concat()
            }
            Some(Changes::Rebuild) => vec![Add(3), Rebalance],
            Some(Changes::Grow) => {
                let grow = [FormCluster, Add(1), Add(2), Rebalance, AwaitMoves];
                [&grow[..], &[Add(3), Decommission(vec![0]), Remove(0)]].concat()
            }
        };
        Some(Self {
            next_attempt_ms: 500 + chance.below(4_000),
            chance,
            script: script.into(),
            absent: (scenario.initial_nodes()..scenario.nodes).collect(),
            returned: BTreeSet::new(),
            changes_seen: 0,
        })
    }
}

fn described(at: usize) -> RegisteredNode {
    RegisteredNode {
        node: node(at).0,
        name: format!("n{at}"),
        peer_address: format!("n{at}:7445"),
        ..RegisteredNode::default()
    }
}

/// Gives the nodes of a bootstrapped cluster the topology of revision 0.
pub(super) fn bootstrap(nodes: &mut [Process], scenario: &Scenario) {
    let members = scenario.initial_nodes();
    for process in &mut nodes[members..] {
        process.config.initial_voters = Some(Vec::new());
    }
    for process in &mut nodes[..members] {
        process.topology = process.config.initial_voters.clone().map(|shards| {
            let placement = |voters| Placement {
                revision: 1,
                voters,
                ..Placement::default()
            };
            let placements = shards.into_iter().map(placement).collect();
            let members = (0..members).map(described).collect();
            Arc::new(Topology::initial(members, placements))
        });
    }
}

impl World {
    fn administrator(&mut self) -> &mut Administrator {
        self.administrator.as_mut().unwrap()
    }

    pub(super) fn is_absent(&self, at: usize) -> bool {
        let administrator = self.administrator.as_ref();
        administrator.is_some_and(|it| it.absent.contains(&at))
    }

    fn take_away(&mut self, at: usize) {
        if self.administrator().absent.insert(at) {
            self.stop(at, SimulatedDisk::kill);
        }
    }

    pub(super) fn newest_topology(&self) -> Option<Arc<Topology>> {
        let stored = self.nodes.iter().filter_map(|it| it.topology.as_ref());
        stored.max_by_key(|it| it.revision).cloned()
    }

    /// The handshake's check of the members. A member that is behind fetches the topology instead.
    pub(super) fn know_each_other(&mut self, one: usize, other: usize) -> bool {
        if self.administrator.is_none() {
            return true;
        }
        let mut are_known = true;
        for (at, peer) in [(one, other), (other, one)] {
            let Some(topology) = self.nodes[at].topology.clone() else {
                return false;
            };
            let revision = self.nodes[peer].topology.as_ref().map(|it| it.revision);
            if topology.member(node(peer).0).is_none() {
                let is_removed = topology.is_removed(node(peer).0);
                (self.happened).times(Event::RemovedNodeRefused, is_removed.into());
                are_known = false;
            } else if revision < Some(topology.revision)
                && self.level(peer).get() >= self.level(at).get()
            {
                let now = self.now_at(peer);
                self.nodes[peer].offer_topology(now, topology);
            }
        }
        are_known
    }

    /// One millisecond of the administrator, and of the faults that aim at membership changes.
    pub(super) fn tend_membership(&mut self, faults: bool) {
        if self.administrator.is_none() {
            return;
        }
        for at in 0..self.nodes.len() {
            self.tend_member(at, faults);
        }
        let (changes, now_ms) = (self.ledger.changes, self.now.mono_ms);
        let administrator = self.administrator();
        let is_news = std::mem::replace(&mut administrator.changes_seen, changes) < changes;
        if faults && is_news && administrator.chance.permille(STRUCK) {
            self.strike();
        }
        let administrator = self.administrator();
        let next = administrator.script.front();
        let Some(operation) = next.filter(|_| now_ms >= administrator.next_attempt_ms) else {
            return;
        };
        let operation = operation.clone();
        administrator.next_attempt_ms = now_ms + ATTEMPT_INTERVAL_MS;
        if self.attempt(&operation, faults) {
            trace::heading(&format!("{operation:?}"));
            let administrator = self.administrator();
            administrator.script.pop_front();
            let most_ms = administrator.chance.pick(&[100, 500, 1_500]);
            administrator.next_attempt_ms +=
                u64::from(faults) * administrator.chance.below(most_ms);
        }
    }

    fn tend_member(&mut self, at: usize, faults: bool) {
        if self.nodes[at].rots {
            self.ledger.lost.insert(at);
        }
        if self.is_paused(at) {
            return;
        }
        let (now, administrator) = (self.now_at(at), self.administrator.as_mut().unwrap());
        let process = &mut self.nodes[at];
        process.tend_topology(now, &mut administrator.chance);
        if faults && administrator.chance.permille(TORN) && process.tear_commit(now) {
            trace::note(at, || "FAULT a commit is torn".into());
            self.happened.once(Event::TornCommit);
            // A power cut may have ended the process already.
            if process.running.is_some() && !process.disk.is_off() {
                self.stop(at, SimulatedDisk::kill);
            } else if process.running.is_none() {
                self.ended(at);
            }
        }
        for peer in std::mem::take(&mut self.nodes[at].dropped_peers) {
            self.lost(at, index(peer));
        }
        let topology = self.nodes[at].topology.as_ref();
        if topology.is_some_and(|it| it.is_removed(node(at).0)) {
            self.take_away(at);
        }
    }

    /// A crash or a partition right after a membership change, at its leader or at any node.
    fn strike(&mut self) {
        let (leader, count) = (self.ledger.last_changed_at, self.nodes.len());
        let chance = &mut self.administrator().chance;
        let any = chance.index(count);
        let (at, ms) = (chance.pick(&[leader, any]), chance.below(1_500));
        let fault = chance.pick(&[Fault::Kill, Fault::PowerCut, Fault::Isolation]);
        self.strike_node(fault, at, self.now.mono_ms + ms);
    }

    /// Begins a fault at this very node, also if it is an isolation.
    pub(super) fn strike_node(&mut self, fault: Fault, at: usize, until_ms: u64) {
        if fault == Fault::Isolation {
            trace::note(at, || format!("FAULT Isolation until {until_ms}"));
            for other in 0..self.nodes.len() {
                self.between.cut(at, other, until_ms);
                self.between.cut(other, at, until_ms);
            }
        } else {
            self.begin(fault, at, until_ms);
        }
    }

    /// Returns false if the operation must be repeated.
    fn attempt(&mut self, operation: &Operation, faults: bool) -> bool {
        let id = |at: &usize| node(*at).0;
        let plan = |topology: &Topology, leave: &[u64]| {
            let goal = Goal {
                leave,
                replication: Some(REPLICATION as u32),
                ..Goal::default()
            };
            planner::plan(topology, goal)
        };
        match operation {
            Operation::FormCluster => self.form_cluster(),
            Operation::Add(at) => self.admit(*at, &TopologyChange::add(described(*at))),
            Operation::Replace { old, new } => {
                self.ledger.lost.insert(*old);
                self.admit(*new, &TopologyChange::replace(id(old), described(*new)))
            }
            Operation::Rebalance => self.commit(|it| plan(it, &[])).is_some(),
            Operation::Decommission(nodes) => {
                let leave: Vec<_> = nodes.iter().map(id).collect();
                self.commit(|it| plan(it, &leave)).is_some()
            }
            Operation::Remove(at) => self.commit(|_| TopologyChange::remove(id(at))).is_some(),
            Operation::Cancel => self.commit(Topology::cancellation).is_some(),
            Operation::Lose(at) => {
                self.take_away(*at);
                true
            }
            Operation::Return(at) => {
                if faults {
                    self.ailments[*at].is_avoided = true;
                    self.administrator().absent.remove(at);
                    self.administrator().returned.insert(*at);
                }
                true
            }
            Operation::AwaitMoves => self
                .newest_topology()
                .is_some_and(|it| it.moves().is_empty()),
        }
    }

    fn form_cluster(&mut self) -> bool {
        let process = &mut self.nodes[0];
        let Some(running) = &process.running else {
            return false;
        };
        let topology = standalone::topology(&running.node, described(0)).unwrap();
        let voters = topology.shards.iter().map(|it| it.reported.voters.clone());
        process.config.initial_voters = Some(voters.collect());
        process.topology = Some(Arc::new(topology));
        self.stop(0, SimulatedDisk::kill);
        self.happened.once(Event::StandaloneJoined);
        true
    }

    fn admit(&mut self, at: usize, change: &TopologyChange) -> bool {
        let Some(topology) = self.commit(|_| change.clone()) else {
            return false;
        };
        self.nodes[at].topology = Some(topology);
        self.administrator().absent.remove(&at);
        true
    }

    /// Asks a node that leads shard 0 for a change, which is planned from that node's topology.
    pub(super) fn commit(
        &mut self,
        plan: impl Fn(&Topology) -> TopologyChange,
    ) -> Option<Arc<Topology>> {
        let leads = |at: &usize| self.nodes[*at].leads(SYSTEM) && !self.is_paused(*at);
        let leaders: Vec<_> = (0..self.nodes.len()).filter(leads).collect();
        leaders.into_iter().find_map(|at| {
            let (now, process) = (self.now_at(at), &mut self.nodes[at]);
            let change = plan(process.topology.as_ref().filter(|it| it.revision > 0)?);
            let worker = &mut process.running.as_mut()?.node.workers[worker_of(SYSTEM, WORKERS)];
            let TopologyOutcome::Committed(topology) =
                worker.host_mut().change_topology(now, &change)
            else {
                return None;
            };
            // The daemon answers once its own copy has the change.
            let stored = process.topology.as_ref()?.placement_revision;
            (stored >= topology.placement_revision).then_some(topology)
        })
    }

    /// Heals all faults and completes the script and the split. Every member must then run exactly the desired
    /// replicas, and keep no file of another.
    pub(super) fn finish_moves(&mut self) {
        if self.administrator.is_none() {
            return;
        }
        trace::heading("all members are healthy from here on, and the moves end");
        self.heal();
        for at in std::mem::take(&mut self.administrator().returned) {
            self.take_away(at);
        }
        let mut ran_ms = self.now.mono_ms;
        self.until(
            FINISHED_WITHIN_MS + self.time_for_split_ms(),
            false,
            |world| {
                let is_dead =
                    |at: &usize| world.nodes[*at].rots && world.nodes[*at].running.is_none();
                let dead = (0..world.nodes.len()).find(|at| is_dead(at) && !world.is_absent(*at));
                match dead {
                    None => ran_ms = world.now.mono_ms,
                    Some(old) if world.now.mono_ms >= ran_ms + GIVEN_UP_MS => {
                        let new = world.nodes.len() - 1;
                        world.take_away(old);
                        (world.administrator().script).push_back(Operation::Replace { old, new });
                    }
                    Some(_) => {}
                }
                world.unfinished_split().or_else(|| world.unfinished_move())
            },
        );
        let topology = self.newest_topology().unwrap();
        let nodes = |desired: &[u64]| desired.iter().map(|it| index(NodeId(*it))).collect();
        self.placed = topology
            .shards
            .iter()
            .map(|it| nodes(&it.desired))
            .collect();
        for at in 0..self.nodes.len() {
            if topology.member(node(at).0).is_none() {
                self.take_away(at);
            }
        }
    }

    fn unfinished_move(&self) -> Option<String> {
        if let Some(operation) = self.administrator.as_ref()?.script.front() {
            let moves = self.newest_topology().map(|it| it.moves());
            return Some(format!("moves: {operation:?} never ends\n{moves:?}"));
        }
        let topology = self.newest_topology().unwrap();
        if let Some(first) = topology.moves().first() {
            return Some(format!("moves: a move never ends\n{first:?}"));
        }
        topology.members.iter().find_map(|member| {
            let at = index(NodeId(member.id()));
            let process = &self.nodes[at];
            let runs = process.shards().into_iter();
            let runs = runs.map(|it| {
                (
                    it.shard.0,
                    it.replica.0,
                    it.stopped.is_none() && !it.learner,
                )
            });
            let named = |shard| {
                Some((
                    shard,
                    topology.replica_on(shard, member.id())?.replica,
                    true,
                ))
            };
            let named: BTreeSet<_> = (0..=self.map.count()).filter_map(named).collect();
            if process.running.is_none() || runs.collect::<BTreeSet<_>>() != named {
                return Some(format!(
                    "moves: n{at} does not run the replicas that it should"
                ));
            }
            // A node ignores an I/O error of a removal, and deletes the file at its next start.
            let file = process.stray_file().filter(|_| !process.fails)?;
            Some(format!(
                "moves: n{at} keeps a file of a retired replica\n{file}"
            ))
        })
    }
}

impl Process {
    fn stray_file(&self) -> Option<String> {
        let keys = (0..=self.config.shards).filter_map(|it| Some(self.store(ShardId(it))?.key()));
        let prefixes: Vec<_> = keys
            .map(|key| format!("segments/{:04}-{:08}-", key.shard, key.replica))
            .collect();
        let is_stray = |path: &String| {
            path.starts_with("segments/") && !prefixes.iter().any(|it| path.starts_with(it))
        };
        self.disk.files().into_iter().find(is_stray)
    }
}
