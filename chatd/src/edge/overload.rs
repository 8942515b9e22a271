//! The load-shedding policy, which turns overload signals into actions. It has no clock and no I/O;
//! `monitor` measures the signals and applies the actions.
//!
//! | Signal | Measured as | Raised | Shed | Full |
//! | --- | --- | --- | --- | --- |
//! | memory | RssAnon as a share of `edge.memory_bytes` | 75 %: memtables are flushed early | 90 %: top consumers are also throttled, and partial frames may hold an eighth of the budget | 100 %: new connections are also refused, and the top consumer's sessions are closed |
//! | log | WAL files as a share of what entries may use of `log.budget_bytes` | | 90 %: top consumers are throttled | |
//! | queue | the queueing delay of the slowest shard thread | | 250 ms: top consumers are throttled | 2,000 ms: new connections are also refused |
//!
//! A user's weight is the cost of its requests in the units of `chatd_core::rpc::cost`, plus one unit for
//! every 256 bytes that its sessions hold. Past cost decays with each check, so a throttled user
//! stays a top consumer although it spends nothing.
//!
//! A top consumer weighs at least twice the average of the other users. The same rule applies among
//! apps, and then covers all users of the app. If all users behave alike, none is throttled and new
//! connections wait. Cost incurred at other nodes counts towards the average, because their entries
//! also use this node's memory and no local user should be closed for them.
//!
//! Users of top apps are shed first, then users by weight, until half of the local weight is shed. Nobody is shed
//! while another node carries several times that weight, because local users have not caused the load. An app's backend
//! counts as one of its users.
//! Only one user is closed at a time, and the next only after that can have freed memory.

use std::collections::BTreeMap;

use chat_proto::ids::{NodeId, SessionId, UserId};

use crate::shards::mailboxes::{Spending, Spent};

pub(crate) mod monitor;
pub(crate) mod sources;

/// The interval between checks of the overload signals, in ms.
pub(crate) const LOOK_MS: u64 = 250;
/// The fraction of a weight that remains at the next check, which halves it within 1.5 s. The decay
/// is slower while memory is low, because written data stays in memory until it is flushed.
const KEPT: (u64, u64) = (7, 8);
const KEPT_IN_MEMORY: (u64, u64) = (63, 64);
/// An app with less than one part in this many of the total weight is left out of the comparison of
/// apps.
const LEAST_SHARE: u64 = 16;
/// A node with more than this multiple of the local weight is the cause of an overload.
const OTHER_NODE_FACTOR: u64 = 4;
/// The number of checks for which weights are kept after an overload ends, which is five seconds.
const REMEMBERED: u32 = 20;
/// Without overload, costs are collected only once in this many checks, because that scans every
/// session. A user who sends one large burst thus has a weight when the overload begins.
const CALM_LOOKS: u32 = 8;
/// In a cluster, the number of checks at full memory before a user is closed. By then the peers have
/// reported their costs.
const PEER_REPORT_CHECKS: u32 = 4;
/// The number of checks between closing two users, by which time the first one's memory is free.
const CLOSE_EVERY: u32 = 20;

/// A resource whose exhaustion signals overload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum OverloadSignal {
    /// The memory of the process.
    Memory,
    /// The space of the WAL.
    Log,
    /// The queueing delay of the shard threads.
    Queue,
}

impl OverloadSignal {
    /// All signals.
    pub(crate) const ALL: [Self; 3] = [Self::Memory, Self::Log, Self::Queue];

    /// The signal's name in logs and metrics.
    #[must_use]
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Log => "log",
            Self::Queue => "queue",
        }
    }

    /// The thresholds of the levels raised, shed and full, in percent or ms. `u64::MAX` marks an
    /// unused level.
    const fn bounds(self) -> [u64; 3] {
        match self {
            Self::Memory => [75, 90, 100],
            Self::Log => [u64::MAX, 90, u64::MAX],
            Self::Queue => [u64::MAX, 250, 2_000],
        }
    }
}

/// The severity of an overload signal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Level {
    /// No action is taken.
    #[default]
    Calm,
    /// Memtables are flushed early, which affects no client.
    Raised,
    /// Top consumers are throttled.
    Shed,
    /// New connections are refused.
    Full,
}

/// One measurement of all overload signals.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Measured {
    /// RssAnon as a percentage of the memory budget.
    pub memory_percent: u64,
    /// The WAL's files as a percentage of its budget.
    pub log_percent: u64,
    /// The longest queueing delay of a shard thread.
    pub queue_ms: u64,
}

impl Measured {
    /// The level of a signal. A falling signal keeps its level until it is 5 % below the threshold,
    /// so that it does not flap.
    fn level(&self, of: OverloadSignal, before: Level) -> Level {
        let value = match of {
            OverloadSignal::Memory => self.memory_percent,
            OverloadSignal::Log => self.log_percent,
            OverloadSignal::Queue => self.queue_ms,
        };
        let [raised, shed, full] = of.bounds();
        let reached = |bound: u64, level: Level| {
            let bound = if before >= level {
                bound - bound / 20
            } else {
                bound
            };
            value >= bound
        };
        if reached(full, Level::Full) {
            Level::Full
        } else if reached(shed, Level::Shed) {
            Level::Shed
        } else if reached(raised, Level::Raised) {
            Level::Raised
        } else {
            Level::Calm
        }
    }
}

/// An action that relieves an overload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Action {
    /// Shards with large memtables are flushed now.
    Flush,
    /// New connections are refused, or no longer.
    RefuseNewConnections(bool),
    /// The session's requests are OVERLOADED for `SHED_MS`.
    Shed(SessionId),
    /// The session is closed as OVERLOADED.
    Close(SessionId),
}

/// The maximum number of disconnected users whose weight is kept. The highest weights are kept.
const MAX_DISCONNECTED_USERS: usize = 1_024;

/// The state of load shedding: the level of each signal, and the weights of users and peers.
#[derive(Debug, Default)]
pub(crate) struct Overload {
    levels: [Level; 3],
    /// Each user's app and decaying weight. A weight outlives the user's sessions, or a user who
    /// sends a burst and disconnects would get others closed.
    weights: BTreeMap<UserId, (u64, u64)>,
    /// The weight and user count of each other node.
    elsewhere: BTreeMap<NodeId, Elsewhere>,
    /// The total cost of local sessions, and the number of their users.
    spent: (u64, u64),
    /// The number of checks since a signal was last above calm.
    calm: u32,
    /// The number of checks until a user may be closed.
    close_in: u32,
    refusing: bool,
}

impl Overload {
    /// The current level of a signal.
    #[must_use]
    pub(crate) fn level(&self, of: OverloadSignal) -> Level {
        self.levels[of as usize]
    }

    /// The total cost of local sessions since start-up and the number of their users, as reported to
    /// peers.
    #[must_use]
    pub(crate) const fn spent(&self) -> (u64, u64) {
        self.spent
    }

    /// Whether a user has a weight from recent requests.
    pub(crate) fn weighs(&self, user: UserId) -> bool {
        self.weights.contains_key(&user)
    }

    /// Records each peer's total cost since its start, and its number of users.
    pub(crate) fn heard(&mut self, others: &[(NodeId, u64, u64)]) {
        let kept = self.kept();
        // The weights of unresponsive peers decay too.
        for node in self.elsewhere.values_mut() {
            node.weight = node.weight * kept.0 / kept.1;
        }
        for (node, units, users) in others {
            // Cost from before a peer's first report is ignored.
            let known = self.elsewhere.entry(*node).or_insert(Elsewhere {
                units: *units,
                ..Elsewhere::default()
            });
            // A lower total means that the peer has restarted.
            let more = units.checked_sub(known.units).unwrap_or(*units);
            known.weight = known.weight.saturating_add(more);
            (known.units, known.users) = (*units, *users);
        }
    }

    /// The fraction of a weight that remains at the next check.
    fn kept(&self) -> (u64, u64) {
        if self.level(OverloadSignal::Memory) > Level::Calm {
            KEPT_IN_MEMORY
        } else {
            KEPT
        }
    }

    /// Updates the levels. Returns whether [`Overload::act`] needs the sessions' costs.
    pub(crate) fn measured(&mut self, measured: &Measured) -> bool {
        for of in OverloadSignal::ALL {
            self.levels[of as usize] = measured.level(of, self.levels[of as usize]);
        }
        let presses = self.levels.iter().any(|level| *level > Level::Calm);
        self.calm = if presses {
            0
        } else {
            self.calm.saturating_add(1)
        };
        if self.calm <= REMEMBERED {
            return true;
        }
        self.weights.clear();
        self.calm.is_multiple_of(CALM_LOOKS)
    }

    /// Returns the actions to take now. `spent` is `None` if the costs were not collected.
    pub(crate) fn act(&mut self, spent: Option<&Spending>) -> Vec<Action> {
        let mut actions = Vec::new();
        if self.level(OverloadSignal::Memory) >= Level::Raised {
            actions.push(Action::Flush);
        }
        let refuse = self.levels.contains(&Level::Full);
        if refuse != self.refusing {
            self.refusing = refuse;
            actions.push(Action::RefuseNewConnections(refuse));
        }
        let heaviest = spent.map_or_else(Vec::new, |spent| self.heaviest(spent));
        if self.levels.iter().any(|level| *level >= Level::Shed) {
            actions.extend(
                heaviest
                    .iter()
                    .flat_map(|(_, sessions)| sessions)
                    .map(|session| Action::Shed(*session)),
            );
        }
        self.close_in = self.close_in.saturating_sub(1);
        if self.level(OverloadSignal::Memory) < Level::Full && !self.elsewhere.is_empty() {
            self.close_in = self.close_in.max(PEER_REPORT_CHECKS);
        }
        if self.level(OverloadSignal::Memory) == Level::Full
            && self.close_in == 0
            && let Some((_, sessions)) = heaviest.first()
        {
            self.close_in = CLOSE_EVERY;
            actions.extend(sessions.iter().map(|session| Action::Close(*session)));
        }
        actions
    }

    /// The top consumers with their sessions, in the order in which they are shed.
    fn heaviest(&mut self, spent: &Spending) -> Vec<(UserId, Vec<SessionId>)> {
        let users = self.weigh(&spent.sessions);
        // Each idle session counts as one user.
        let here = users.len() + spent.idle;
        self.spent.1 = here as u64;
        let mut apps: BTreeMap<u64, u64> = BTreeMap::new();
        for user in &users {
            *apps.entry(user.app).or_default() += user.weight;
        }
        let mut total = apps.values().sum::<u64>();
        let mut others = here.saturating_sub(1);
        let local = total;
        for node in self.elsewhere.values() {
            total = total.saturating_add(node.weight);
            others += usize::try_from(node.users).unwrap_or(usize::MAX / 1024);
        }
        apps.retain(|_, weight| *weight > 0 && weight.saturating_mul(LEAST_SHARE) >= total);
        let in_apps: u64 = apps.values().sum();
        // The threshold is twice the average of the others.
        let stands_out = |weight: u64, others: usize, total: u64| {
            weight.saturating_mul(others as u64) >= 2 * (total - weight)
        };
        let other_apps = apps.len().saturating_sub(1);
        let above = |app: u64| {
            let weight = apps.get(&app).filter(|_| other_apps > 0);
            weight.is_some_and(|weight| stands_out(*weight, other_apps, in_apps))
        };
        let is_heavy = |user: &Weighed| above(user.app) || stands_out(user.weight, others, total);
        let mut heavy: Vec<_> = users
            .into_iter()
            .filter(|user| user.weight > 0 && is_heavy(user))
            .collect();
        heavy.sort_by_key(|user| (!above(user.app), u64::MAX - user.weight, user.user));
        let heaviest_node = self.elsewhere.values().map(|it| it.weight).max();
        let is_elsewhere = heaviest_node.is_some_and(|it| it / OTHER_NODE_FACTOR > local);
        let mut shed = if is_elsewhere { local } else { 0 };
        heavy
            .into_iter()
            .take_while(|user| {
                let more = shed < local.div_ceil(2);
                shed += user.weight;
                more
            })
            .map(|user| (user.user, user.sessions))
            .collect()
    }

    /// Adds the cost since the last check to the users' weights.
    fn weigh(&mut self, spent: &[Spent]) -> Vec<Weighed> {
        let kept = self.kept();
        let mut users: BTreeMap<UserId, Weighed> = BTreeMap::new();
        for session in spent {
            let user = users.entry(session.user).or_insert_with(|| Weighed {
                user: session.user,
                app: session.app,
                weight: self
                    .weights
                    .remove(&session.user)
                    .map_or(0, |(_, weight)| weight)
                    * kept.0
                    / kept.1,
                sessions: Vec::new(),
            });
            self.spent.0 = self.spent.0.saturating_add(session.units);
            user.weight = user.weight.saturating_add(session.units);
            if !session.ended {
                user.sessions.push(session.session);
            }
        }
        let left = std::mem::take(&mut self.weights).into_iter();
        let left = left.map(|(user, (app, weight))| Weighed {
            user,
            app,
            weight: weight * kept.0 / kept.1,
            sessions: Vec::new(),
        });
        let mut left: Vec<_> = left.filter(|left| left.weight > 0).collect();
        left.sort_unstable_by_key(|left| u64::MAX - left.weight);
        left.truncate(MAX_DISCONNECTED_USERS);
        users.extend(left.into_iter().map(|left| (left.user, left)));
        self.weights = users
            .values()
            .filter(|user| user.weight > 0)
            .map(|user| (user.user, (user.app, user.weight)))
            .collect();
        // A client that does not read incurs no cost but still holds memory.
        for session in spent {
            if let Some(user) = users.get_mut(&session.user) {
                user.weight = user.weight.saturating_add(session.held_bytes / 256);
            }
        }
        users.into_values().collect()
    }
}

/// The load that another node has reported.
#[derive(Clone, Copy, Debug, Default)]
struct Elsewhere {
    units: u64,
    users: u64,
    weight: u64,
}

/// A user's weight and open sessions.
struct Weighed {
    user: UserId,
    app: u64,
    weight: u64,
    sessions: Vec<SessionId>,
}

#[cfg(test)]
mod tests;
