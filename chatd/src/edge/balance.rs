//! The policy that spreads clients over a node which has returned or joined. It has no clock and no I/O.
//!
//! Every node decides for itself, from the session counts that the nodes report each second. It redirects
//! its sessions above the average, and only after another node has begun to accept clients. It stops when
//! the nodes are balanced, when redirecting has no effect, or when it has asked as many clients as it had.
//! Clients that are pinned to one address, or that a load balancer sends back, therefore cause no churn.

use std::collections::BTreeMap;

use chat_proto::ids::{NodeId, mix64};
use chatd_core::rpc::peer::SessionCount;

/// The interval of the reports, and of the calls of [`Balancer::step`].
pub(crate) const INTERVAL_MS: u64 = 1_000;
/// The window in which a redirected client reconnects.
pub(crate) const RECONNECT_WITHIN_MS: u32 = 1_000;
/// After this time a redirected client has reconnected, and its new node has reported it.
const SETTLE_MS: u64 = 4_000;
/// A node that has not reported for this long does not accept clients.
const REPORT_TIMEOUT_MS: u64 = 3_500;
/// The nodes that first report within this time started together with this one, or before it.
const START_MS: u64 = 5_000;
/// The nodes are balanced when none is below this percentage of the average.
const BALANCED_PERCENT: u64 = 90;
/// Redirecting is abandoned if fewer than one in this many clients arrive where they are needed.
const MAX_REDIRECTS_PER_MOVE: u64 = 8;

/// The redirects since a node has returned or joined.
struct Round {
    /// This node's sessions at the start, which bounds the redirects.
    sessions: u64,
    /// The sessions above the average at the start.
    surplus: u64,
    /// The redirects that have had time to take effect.
    settled: u64,
    /// The later ones, each with its time.
    recent: Vec<(u64, u64)>,
}

/// One node's state for balancing clients.
pub(crate) struct Balancer {
    per_second: u64,
    /// Since when this node accepts clients.
    accepting_since_ms: Option<u64>,
    /// The last report of each peer, and its time.
    peers: BTreeMap<NodeId, (SessionCount, u64)>,
    round: Option<Round>,
}

impl Balancer {
    /// A balancer that redirects at most `per_second` clients a second.
    pub(crate) fn new(per_second: u32) -> Self {
        Self {
            per_second: per_second.into(),
            accepting_since_ms: None,
            peers: BTreeMap::new(),
            round: None,
        }
    }

    /// Takes the reports since the last step, and returns a destination for each client to redirect now.
    /// `sessions` is `None` while this node does not accept clients.
    pub(crate) fn step(
        &mut self,
        now_ms: u64,
        sessions: Option<u64>,
        reports: &[(NodeId, SessionCount)],
    ) -> Vec<NodeId> {
        let has_new_peer = self.hear(now_ms, reports);
        let Some(sessions) = sessions else {
            (self.accepting_since_ms, self.round) = (None, None);
            return Vec::new();
        };
        let counts = self.peers.values().map(|(report, _)| report.sessions);
        let total = counts.fold(sessions, u64::saturating_add);
        let average = total.div_ceil(self.peers.len() as u64 + 1);
        let surplus = sessions.saturating_sub(average);
        let since_ms = *self.accepting_since_ms.get_or_insert(now_ms);
        if has_new_peer && now_ms >= since_ms + START_MS {
            self.round = Some(Round {
                sessions,
                surplus,
                settled: 0,
                recent: Vec::new(),
            });
        }
        let count = self.allowance(now_ms, average, surplus);
        let destination = |nth| self.destination(average, mix64(now_ms) ^ mix64(nth));
        (0..count).filter_map(destination).collect()
    }

    /// Returns whether a peer has begun to accept clients.
    fn hear(&mut self, now_ms: u64, reports: &[(NodeId, SessionCount)]) -> bool {
        let mut has_new_peer = false;
        for (node, report) in reports {
            let before = self.peers.insert(*node, (*report, now_ms));
            has_new_peer |= before.is_none_or(|(it, _)| it.since_unix_ms != report.since_unix_ms);
        }
        let is_fresh = |last_received_ms: u64| now_ms < last_received_ms + REPORT_TIMEOUT_MS;
        self.peers
            .retain(|_, (_, last_received_ms)| is_fresh(*last_received_ms));
        has_new_peer
    }

    /// The number of clients to redirect now. It ends the round if no more are to follow.
    fn allowance(&mut self, now_ms: u64, average: u64, surplus: u64) -> u64 {
        let Some(round) = &mut self.round else {
            return 0;
        };
        let is_settled = |(at_ms, _): &mut (u64, u64)| now_ms >= *at_ms + SETTLE_MS;
        let settled = round.recent.extract_if(.., is_settled);
        round.settled += settled.map(|(_, count)| count).sum::<u64>();
        let recent: u64 = round.recent.iter().map(|(_, count)| count).sum();
        let moved = round.surplus.saturating_sub(surplus);
        let is_futile = round.settled >= MAX_REDIRECTS_PER_MOVE * (moved + 1);
        let enough = average * BALANCED_PERCENT / 100;
        let is_balanced = self.peers.values().all(|(it, _)| it.sessions >= enough);
        let left = round.sessions.saturating_sub(round.settled + recent);
        if is_futile || is_balanced || left == 0 || surplus == 0 {
            self.round = None;
            return 0;
        }
        // Recent redirects count as successful, so that the node does not fall below the average.
        let count = surplus
            .saturating_sub(recent)
            .min(left)
            .min(self.per_second);
        round.recent.push((now_ms, count));
        count
    }

    /// Draws a peer in proportion to the sessions that it lacks, so that nodes need not coordinate.
    fn destination(&self, average: u64, random: u64) -> Option<NodeId> {
        let lack = |(report, _): &(SessionCount, u64)| average.saturating_sub(report.sessions);
        let mut point = random.checked_rem(self.peers.values().map(lack).sum())?;
        let drawn = self.peers.iter().find(|(_, peer)| {
            let rest = point.checked_sub(lack(peer));
            point = rest.unwrap_or(0);
            rest.is_none()
        });
        drawn.map(|(node, _)| *node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RATE: u32 = 50;
    /// Where a client goes, from its node, the destination, the number of nodes and a random number.
    type Route = fn(usize, usize, usize, u64) -> usize;
    const DIRECT: Route = |_, to, _, _| to;
    const PINNED: Route = |from, _, _, _| from;
    const RANDOM: Route = |_, _, nodes, random| usize::try_from(random % nodes as u64).unwrap();

    /// Nodes that exchange their counts once a second.
    struct Cluster {
        balancers: Vec<Balancer>,
        counts: Vec<SessionCount>,
        now_ms: u64,
    }

    impl Cluster {
        /// Nodes with these sessions that have run together for a while.
        fn of(sessions: &[u64]) -> Self {
            let mut cluster = Self {
                balancers: Vec::new(),
                counts: Vec::new(),
                now_ms: 0,
            };
            sessions.iter().for_each(|count| cluster.add(*count));
            assert_eq!(cluster.run(10, DIRECT), 0, "nobody has returned");
            cluster
        }

        fn add(&mut self, sessions: u64) {
            self.balancers.push(Balancer::new(RATE));
            self.counts.push(SessionCount {
                sessions,
                since_unix_ms: self.now_ms,
            });
        }

        /// Returns the number of redirects.
        fn run(&mut self, seconds: u64, route: Route) -> u64 {
            let mut redirects = 0;
            for _ in 0..seconds {
                self.now_ms += INTERVAL_MS;
                let reported: Vec<_> = (0..).map(NodeId).zip(self.counts.clone()).collect();
                for (from, balancer) in self.balancers.iter_mut().enumerate() {
                    let mut others = reported.clone();
                    let (_, own) = others.remove(from);
                    let destinations = balancer.step(self.now_ms, Some(own.sessions), &others);
                    assert!(destinations.len() <= RATE as usize);
                    for to in destinations {
                        redirects += 1;
                        let to = usize::try_from(to.0).unwrap();
                        let to = route(from, to, reported.len(), mix64(redirects));
                        self.counts[from].sessions -= 1;
                        self.counts[to].sessions += 1;
                    }
                }
            }
            redirects
        }

        fn fewest(&self) -> u64 {
            self.counts.iter().map(|it| it.sessions).min().unwrap()
        }
    }

    #[test]
    fn two_new_nodes_get_their_share_and_no_client_moves_twice() {
        let mut cluster = Cluster::of(&[1_000; 3]);
        cluster.add(0);
        cluster.add(0);
        assert!(cluster.run(60, DIRECT) <= 1_200);
        assert!(cluster.fewest() >= 540, "{:?}", cluster.counts);
        assert_eq!(cluster.run(600, DIRECT), 0);
    }

    #[test]
    fn a_node_that_restarts_between_two_reports_gets_clients_again() {
        let mut cluster = Cluster::of(&[30, 30, 0]);
        cluster.counts[2].since_unix_ms = cluster.now_ms;
        assert_eq!(cluster.run(60, DIRECT), 20);
    }

    #[test]
    fn a_load_balancer_that_picks_any_node_gets_there_with_more_redirects() {
        let mut cluster = Cluster::of(&[1_500; 2]);
        cluster.add(0);
        assert!(cluster.run(120, RANDOM) <= 3_000);
        assert!(cluster.fewest() >= 800, "{:?}", cluster.counts);
        assert_eq!(cluster.run(600, RANDOM), 0);
    }

    #[test]
    fn clients_that_come_back_are_left_alone_after_a_few_seconds() {
        for (sessions, most) in [(100_000, 4 * u64::from(RATE)), (6, 6)] {
            let mut cluster = Cluster::of(&[sessions, 0]);
            cluster.add(0);
            assert!((1..=most).contains(&cluster.run(10, PINNED)));
            assert_eq!(cluster.run(600, PINNED), 0);
        }
    }

    #[test]
    fn nothing_moves_with_a_rate_of_zero_from_a_draining_node_or_to_a_silent_one() {
        let empty = SessionCount {
            sessions: 0,
            since_unix_ms: 1,
        };
        let report = [(NodeId(1), empty)];
        let redirects = |rate, sessions| {
            let mut balancer = Balancer::new(rate);
            balancer.step(0, Some(1_000), &[]);
            let first = balancer.step(START_MS, sessions, &report).len();
            let later = balancer.step(START_MS + REPORT_TIMEOUT_MS, Some(1_000), &[]);
            [first, later.len()]
        };
        assert_eq!(redirects(RATE, Some(1_000)), [RATE as usize, 0]);
        assert_eq!(redirects(0, Some(1_000)), [0, 0]);
        assert_eq!(redirects(RATE, None), [0, 0]);
    }
}
