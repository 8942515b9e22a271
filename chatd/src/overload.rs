//! What a node does when it has too much to do: named pressures in, actions out. No clock and
//! no system here; `overload/watch.rs` measures and acts.
//!
//! | pressure | measured as | raised | shed | full |
//! | --- | --- | --- | --- | --- |
//! | memory | RssAnon of `edge.memory_bytes` | 75 %: memtables are flushed early | 90 %: also the heaviest are told to wait, and half-sent frames may hold an eighth | 100 %: also nobody new comes in, and sessions of the heaviest user are closed |
//! | log | its files, of those of `log.budget_bytes` that entries may take | | 90 %: the heaviest are told to wait | |
//! | queue | the age of what a shard thread takes | | 250 ms: the heaviest are told to wait | 2,000 ms: also nobody new comes in |
//!
//! The heaviest are found by what their sessions spend, in the units of `chat_core::cost`, and by
//! what waits for them to be read, 256 bytes a unit; with
//! what they spent before counting less with each look: who is shed spends nothing, and is the
//! heaviest all the same. Heavy is who weighs twice as much as the others do on average, and so
//! is an app among apps, with all its users: where all do the same nobody is shed, and newcomers
//! wait. What is spent at other nodes counts among the others: their entries are in this node's memory,
//! too, and nobody here is closed for them. First come users of heavy apps, then users by their weight, until half of all weight is
//! shed. One user is closed at a time, and the next one only when that can have helped.

use std::collections::BTreeMap;

use chat_wire::ids::{NodeId, SessionId, UserId};

use crate::mailboxes::{Spending, Spent};

mod memory_limit;
pub(crate) mod watch;

/// How long the heaviest wait, in ms: until after the next look.
pub(crate) const SHED_MS: u32 = 500;
/// How often pressures are looked at, in ms.
pub(crate) const LOOK_MS: u64 = 250;
/// Of a weight so much is left at the next look, in eighths: a half is gone within a
/// second and a half. While memory presses it is longer: what was written stays there until it is flushed.
const KEPT: (u64, u64) = (7, 8);
const KEPT_IN_MEMORY: (u64, u64) = (63, 64);
/// An app that has less than this part of all weight has no share that others could take: it is
/// served among them.
const LEAST_SHARE: u64 = 16;
/// Looks after the last pressure for which weights are remembered: five seconds.
const REMEMBERED: u32 = 20;
/// Looks between two at what was spent while nothing presses, so that who spends all at once weighs
/// something when it begins to press: they look at every session.
const CALM_LOOKS: u32 = 8;
/// Looks at full memory before somebody is closed, if there are other nodes: by then they have said what was
/// spent there.
const HEARD_AFTER: u32 = 4;
/// Looks between two users who are closed: their memory is free by then.
const CLOSE_EVERY: u32 = 20;

/// A pressure, by name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Pressure {
    /// Memory of the process.
    Memory,
    /// Files of the log.
    Log,
    /// What waits for a shard thread.
    Queue,
}

impl Pressure {
    /// All of them.
    pub(crate) const ALL: [Self; 3] = [Self::Memory, Self::Log, Self::Queue];

    /// Its name in logs and metrics.
    #[must_use]
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Log => "log",
            Self::Queue => "queue",
        }
    }

    /// Where its levels begin: raised, shed, full. In percent, or in ms of age. One that is
    /// never reached is a level that this pressure does not have.
    const fn bounds(self) -> [u64; 3] {
        match self {
            Self::Memory => [75, 90, 100],
            Self::Log => [u64::MAX, 90, u64::MAX],
            Self::Queue => [u64::MAX, 250, 2_000],
        }
    }
}

/// How far a pressure has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Level {
    /// Nothing is done.
    #[default]
    Calm,
    /// What costs nobody anything is done.
    Raised,
    /// The heaviest wait.
    Shed,
    /// Nobody new comes in.
    Full,
}

/// What was measured: of memory and log the percent that is used, of the queue its age in ms.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Measured {
    /// RssAnon of the cap.
    pub memory_percent: u64,
    /// Bytes of log files of the budget.
    pub log_percent: u64,
    /// How long the last event that a shard thread took had waited, the longest of them.
    pub queue_ms: u64,
}

impl Measured {
    /// The level of a pressure. One that falls keeps its level until it is a twentieth below
    /// where that begins, so that it does not flap.
    fn level(&self, of: Pressure, before: Level) -> Level {
        let value = match of {
            Pressure::Memory => self.memory_percent,
            Pressure::Log => self.log_percent,
            Pressure::Queue => self.queue_ms,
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

/// What is to be done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Action {
    /// Shards with large memtables are flushed now.
    Flush,
    /// New connections are refused, or no longer.
    RefuseNewcomers(bool),
    /// The session's requests are OVERLOADED for [`SHED_MS`].
    Shed(SessionId),
    /// The session is closed as OVERLOADED.
    Close(SessionId),
}

/// Users without a session who are remembered, the heaviest.
const LEFT: usize = 1_024;

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Overload {
    levels: [Level; 3],
    /// What users spend, the latest most, with the app of each. Who has left weighs on: else whoever asks for much and
    /// leaves at once would have others closed for it.
    weights: BTreeMap<UserId, (u64, u64)>,
    /// The same of other nodes, with how many users they have.
    elsewhere: BTreeMap<NodeId, Elsewhere>,
    /// All that sessions here have spent, and how many users they are of.
    spent: (u64, u64),
    /// Looks since something pressed.
    calm: u32,
    /// Looks until somebody may be closed.
    close_in: u32,
    refusing: bool,
}

impl Overload {
    /// The level of a pressure.
    #[must_use]
    pub(crate) fn level(&self, of: Pressure) -> Level {
        self.levels[of as usize]
    }

    /// What all sessions here have spent since the start, and how many users they are of: for other nodes.
    #[must_use]
    pub(crate) const fn spent(&self) -> (u64, u64) {
        self.spent
    }

    /// Whether a user has spent something lately.
    pub(crate) fn weighs(&self, user: UserId) -> bool {
        self.weights.contains_key(&user)
    }

    /// What other nodes say of themselves: units since their start, and users.
    pub(crate) fn heard(&mut self, others: &[(NodeId, u64, u64)]) {
        let kept = self.kept();
        // Also of those that are silent now.
        for node in self.elsewhere.values_mut() {
            node.weight = node.weight * kept.0 / kept.1;
        }
        for (node, units, users) in others {
            // What it spent before it was known here is no reason.
            let known = self.elsewhere.entry(*node).or_insert(Elsewhere {
                units: *units,
                ..Elsewhere::default()
            });
            // Less than before: it has started again.
            let more = units.checked_sub(known.units).unwrap_or(*units);
            known.weight = known.weight.saturating_add(more);
            (known.units, known.users) = (*units, *users);
        }
    }

    /// What is left of a weight at the next look.
    fn kept(&self) -> (u64, u64) {
        if self.level(Pressure::Memory) > Level::Calm {
            KEPT_IN_MEMORY
        } else {
            KEPT
        }
    }

    /// Takes what was measured. Whether [`Overload::act`] needs to know what was spent.
    pub(crate) fn measured(&mut self, measured: &Measured) -> bool {
        for of in Pressure::ALL {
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

    /// What is to be done now. `spent` is `None` if nobody asked for it.
    pub(crate) fn act(&mut self, spent: Option<&Spending>) -> Vec<Action> {
        let mut actions = Vec::new();
        if self.level(Pressure::Memory) >= Level::Raised {
            actions.push(Action::Flush);
        }
        let refuse = self.levels.contains(&Level::Full);
        if refuse != self.refusing {
            self.refusing = refuse;
            actions.push(Action::RefuseNewcomers(refuse));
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
        if self.level(Pressure::Memory) < Level::Full && !self.elsewhere.is_empty() {
            self.close_in = self.close_in.max(HEARD_AFTER);
        }
        if self.level(Pressure::Memory) == Level::Full
            && self.close_in == 0
            && let Some((_, sessions)) = heaviest.first()
        {
            self.close_in = CLOSE_EVERY;
            actions.extend(sessions.iter().map(|session| Action::Close(*session)));
        }
        actions
    }

    /// Who is heavy, and their sessions; the heaviest first.
    fn heaviest(&mut self, spent: &Spending) -> Vec<(UserId, Vec<SessionId>)> {
        let users = self.weigh(&spent.sessions);
        // Each idle session is taken for a user.
        let here = users.len() + spent.idle;
        self.spent.1 = here as u64;
        let mut apps: BTreeMap<u64, u64> = BTreeMap::new();
        for user in &users {
            *apps.entry(user.app).or_default() += user.weight;
        }
        let (mut total, mut others) = (apps.values().sum::<u64>(), here.saturating_sub(1));
        for node in self.elsewhere.values() {
            total = total.saturating_add(node.weight);
            others += usize::try_from(node.users).unwrap_or(usize::MAX / 1024);
        }
        apps.retain(|_, weight| *weight > 0 && weight.saturating_mul(LEAST_SHARE) >= total);
        let in_apps: u64 = apps.values().sum();
        // The others' average, twice.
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
        let mut shed = 0;
        heavy
            .into_iter()
            .take_while(|user| {
                let more = shed * 2 < total;
                shed += user.weight;
                more
            })
            .map(|user| (user.user, user.sessions))
            .collect()
    }

    /// Adds what was spent since the last look to what users weigh.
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
        left.truncate(LEFT);
        users.extend(left.into_iter().map(|left| (left.user, left)));
        self.weights = users
            .values()
            .filter(|user| user.weight > 0)
            .map(|user| (user.user, (user.app, user.weight)))
            .collect();
        // Who does not read spends nothing, and holds memory all the same.
        for session in spent {
            if let Some(user) = users.get_mut(&session.user) {
                user.weight = user.weight.saturating_add(session.held_bytes / 256);
            }
        }
        users.into_values().collect()
    }
}

/// Another node.
#[derive(Clone, Copy, Debug, Default)]
struct Elsewhere {
    units: u64,
    users: u64,
    weight: u64,
}

/// What a user weighs.
struct Weighed {
    user: UserId,
    app: u64,
    weight: u64,
    sessions: Vec<SessionId>,
}

#[cfg(test)]
mod tests;
