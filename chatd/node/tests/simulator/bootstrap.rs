//! Concurrent bootstraps of overlapping sets of nodes, while messages are lost, repeated and reordered and
//! nodes crash. No node may be a member of two clusters, and no failed attempt may block a node for good.

use chat_node::bootstrap::reservation::{Progress, Report, Step, may_replace};

use crate::chance::Chance;

const NODES: usize = 7;
const SEEDS: u64 = 2_000;

/// The index of an attempt, which is also the ID of its cluster.
type Cluster = usize;

#[derive(Clone, Copy, PartialEq)]
enum Bug {
    HidesRunningAttempt,
    HidesCommittedCluster,
    ForgetsReservation,
}

#[derive(Clone, Copy)]
enum Message {
    /// For the member with this index.
    Reserve(Cluster, usize),
    Granted(Cluster, usize),
    Refused(Cluster),
    /// For the coordinator of a cluster, from a node. The number names the request.
    Query(Cluster, usize, u64),
    Report(usize, u64, Report<Cluster>),
    /// The committed configuration, for a node.
    Offer(Cluster, usize),
}

#[derive(Default)]
struct Node {
    /// Durable.
    cluster: Option<Cluster>,
    /// Durable.
    reserved: Option<Cluster>,
    attempt: Option<(Cluster, Progress)>,
    /// The number of its open query, and the request that waits for the answer.
    waiting: Option<(u64, Cluster, usize)>,
}

struct Network {
    chance: Chance,
    bug: Option<Bug>,
    nodes: [Node; NODES],
    /// The members of each attempt, in the order of their IDs. The first one coordinates.
    attempts: Vec<Vec<usize>>,
    committed: Vec<Cluster>,
    in_flight: Vec<Message>,
}

impl Network {
    fn begin(&mut self, members: Vec<usize>) {
        let coordinator = &mut self.nodes[members[0]];
        if coordinator.cluster.is_none() && coordinator.attempt.is_none() {
            let cluster = self.attempts.len();
            coordinator.attempt = Some((cluster, Progress::new(members.len())));
            self.in_flight.push(Message::Reserve(cluster, 0));
            self.attempts.push(members);
        }
    }

    fn coordinator(&mut self, cluster: Cluster) -> &mut Node {
        &mut self.nodes[self.attempts[cluster][0]]
    }

    fn deliver(&mut self, message: Message) {
        match message {
            Message::Reserve(cluster, member) => self.asked_to_reserve(cluster, member),
            Message::Granted(cluster, member) => self.granted(cluster, member),
            Message::Refused(cluster) => {
                let attempt = &mut self.coordinator(cluster).attempt;
                attempt.take_if(|(running, _)| *running == cluster);
            }
            Message::Query(cluster, from, number) => {
                let bug = self.bug;
                let node = self.coordinator(cluster);
                let running = node.attempt.map(|(cluster, _)| cluster);
                let report = Report {
                    cluster: node
                        .cluster
                        .filter(|_| bug != Some(Bug::HidesCommittedCluster)),
                    coordinates: running.filter(|_| bug != Some(Bug::HidesRunningAttempt)),
                };
                self.in_flight.push(Message::Report(from, number, report));
            }
            Message::Report(at, number, report) => {
                if self.nodes[at].waiting.is_some_and(|it| it.0 == number) {
                    self.reported(at, Some(report));
                }
            }
            Message::Offer(cluster, at) => drop(self.nodes[at].cluster.get_or_insert(cluster)),
        }
    }

    fn asked_to_reserve(&mut self, cluster: Cluster, member: usize) {
        let at = self.attempts[cluster][member];
        let node = &mut self.nodes[at];
        let next = match (node.cluster, node.waiting, node.reserved) {
            (Some(_), _, _) | (_, Some(_), _) => Message::Refused(cluster),
            (None, None, Some(held)) => {
                let number = self.chance.next();
                node.waiting = Some((number, cluster, member));
                Message::Query(held, at, number)
            }
            (None, None, None) => {
                node.reserved = Some(cluster);
                Message::Granted(cluster, member)
            }
        };
        self.in_flight.push(next);
    }

    /// A node's query is answered, or has timed out.
    fn reported(&mut self, at: usize, report: Option<Report<Cluster>>) {
        let node = &mut self.nodes[at];
        let Some((_, wanted, member)) = node.waiting.take() else {
            return;
        };
        if may_replace(node.reserved.unwrap(), wanted, report).is_ok() {
            node.reserved = Some(wanted);
            self.in_flight.push(Message::Granted(wanted, member));
        } else {
            self.in_flight.push(Message::Refused(wanted));
        }
    }

    fn granted(&mut self, cluster: Cluster, member: usize) {
        let node = self.coordinator(cluster);
        let Some((_, progress)) = node.attempt.as_mut().filter(|it| it.0 == cluster) else {
            return;
        };
        progress.granted(member);
        if let Step::Reserve(next) = progress.step() {
            return self.in_flight.push(Message::Reserve(cluster, next));
        }
        node.attempt = None;
        if *node.cluster.get_or_insert(cluster) == cluster {
            self.committed.push(cluster);
        }
    }

    /// A member offers the configuration to the others.
    fn offer(&mut self, cluster: Cluster) {
        let members = self.attempts[cluster].iter();
        (self.in_flight).extend(members.map(|at| Message::Offer(cluster, *at)));
    }

    fn crash(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        (node.attempt, node.waiting) = (None, None);
        if self.bug == Some(Bug::ForgetsReservation) {
            node.reserved = None;
        }
    }

    fn turn_with_faults(&mut self) {
        let at = self.chance.index(NODES);
        match self.chance.below(100) {
            0..12 => {
                let mut members = vec![at, self.chance.index(NODES), self.chance.index(NODES)];
                members.sort_unstable();
                members.dedup();
                if members.len() == 3 {
                    self.begin(members);
                }
            }
            12..17 => self.crash(at),
            17..20 => self.reported(at, None),
            20 => {
                if let Some(cluster) = self.nodes[at].cluster {
                    self.offer(cluster);
                }
            }
            fate if !self.in_flight.is_empty() => {
                let index = self.chance.index(self.in_flight.len());
                let message = self.in_flight.swap_remove(index);
                match fate {
                    21..25 => return,
                    25..30 => self.in_flight.push(message),
                    _ => {}
                }
                self.deliver(message);
            }
            _ => {}
        }
    }

    fn deliver_all(&mut self) {
        while let Some(message) = self.in_flight.pop() {
            self.deliver(message);
        }
    }

    fn free_nodes(&self) -> Vec<usize> {
        let is_free = |at: &usize| self.nodes[*at].cluster.is_none();
        (0..NODES).filter(is_free).collect()
    }
}

/// Runs one seed. Returns the number of clusters that were bootstrapped among the faults.
fn run(seed: u64, bug: Option<Bug>) -> Result<usize, &'static str> {
    let mut network = Network {
        chance: Chance::new(seed),
        bug,
        nodes: Default::default(),
        attempts: Vec::new(),
        committed: Vec::new(),
        in_flight: Vec::new(),
    };
    (0..300).for_each(|_| network.turn_with_faults());
    (0..NODES).for_each(|at| network.crash(at));
    network.deliver_all();
    let committed = network.committed.clone();
    committed.iter().for_each(|it| network.offer(*it));
    network.deliver_all();
    for cluster in &committed {
        let has_joined = |at: &usize| network.nodes[*at].cluster == Some(*cluster);
        if !network.attempts[*cluster].iter().all(has_joined) {
            return Err("two clusters share a node");
        }
    }
    let free = network.free_nodes();
    if !free.is_empty() {
        network.begin(free);
        network.deliver_all();
        if network.committed.len() == committed.len() {
            return Err("a failed attempt blocks a node");
        }
    }
    Ok(committed.len())
}

#[test]
fn competing_bootstraps_never_share_a_node_and_leave_none_blocked() {
    let run = |seed| run(seed, None).unwrap_or_else(|rule| panic!("seed {seed}: {rule}"));
    let clusters: Vec<_> = (0..SEEDS).map(run).collect();
    assert!(clusters.contains(&2), "no seed bootstrapped two clusters");
}

#[test]
fn a_reservation_that_is_released_too_early_is_found() {
    for bug in [
        Bug::HidesRunningAttempt,
        Bug::HidesCommittedCluster,
        Bug::ForgetsReservation,
    ] {
        let found = (0..SEEDS).find_map(|seed| run(seed, Some(bug)).err());
        assert_eq!(found, Some("two clusters share a node"));
    }
}
