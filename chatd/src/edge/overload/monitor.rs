//! Measures the overload signals of a running node, and applies the actions that the policy chooses.

use std::{fs, io, sync::Arc, time::Duration};

use chat_proto::error::{Code, Refusal};
use chatd_core::rpc::session::{ToSession, Wait};
use chatd_core::session::AppRateLimiter;

use super::{Action, LOOK_MS, Level, Measured, Overload, OverloadSignal};
use crate::base::memory_limit::memory_budget_bytes;
use crate::base::{clock, file_descriptors, memory_limit};
use crate::edge::admission::Admission;
use crate::shards::Shards;
use crate::shards::caller::backends::{Backends, SHED_MS};
use crate::shards::mailboxes::Sessions;
use crate::telemetry::metrics::Metrics;

/// A lower level is logged only after this many checks, because a signal near a threshold crosses it
/// several times a second.
const SETTLED: u32 = 20;
/// While memory is low, partial frames may hold one part in this many of the budget. Many clients
/// with one such frame each weigh the same, and no flush frees that memory.
const ARRIVING_PART: u64 = 8;

/// From this percentage of the limit, a burst can use the rest within [`LOOK_MS`].
const WATCHED_PERCENT: u64 = 50;
/// From `WATCHED_PERCENT` on, the node checks its memory and returns what it has freed at this interval.
const EXHAUSTION_CHECK_MS: u64 = 20;

/// A shard that waits for memory is logged after this time, which a flush may take, and then at the interval below.
const MISSING_LOGGED_MS: u64 = 5_000;
const MISSING_REPEAT_MS: u64 = 60_000;

/// The level of a signal that was last logged.
#[derive(Clone, Copy, Default)]
struct Told {
    level: Level,
    /// The number of consecutive checks with a lower level.
    lower: u32,
}

impl Told {
    /// Whether this level should be logged.
    fn record_level(&mut self, level: Level) -> bool {
        self.lower = if level < self.level {
            self.lower + 1
        } else {
            0
        };
        let news = level > self.level || self.lower >= SETTLED;
        if news {
            *self = Self { level, lower: 0 };
        }
        news
    }
}

/// The parts of a node that the overload monitor measures and controls.
pub(crate) struct Watched {
    admission: Arc<Admission>,
    sessions: Arc<Sessions>,
    apps: Arc<AppRateLimiter>,
    backends: Arc<Backends>,
    shards: Shards,
}

/// The default budget of the smallest memory limit.
const MIN_BUDGET_BYTES: u64 = 72 << 20;

/// Checks the overload signals forever. `cap_bytes` is `edge.memory_bytes`.
pub(crate) async fn watch(watched: Watched, metrics: Arc<Metrics>, cap_bytes: u64) {
    let cap = memory_budget_bytes(cap_bytes);
    tracing::info!(memory_bytes = cap, "the memory budget is set");
    if cap < cap_bytes {
        tracing::warn!(
            cap_bytes,
            "`edge.memory_bytes` is above the memory limit, so it is ignored"
        );
    } else if cap < MIN_BUDGET_BYTES {
        tracing::warn!(
            cap_bytes,
            "`edge.memory_bytes` is below 72 MiB, so the node may refuse all clients: raise it or leave it unset"
        );
    }
    let mut overload = Overload::default();
    let mut told = [Told::default(); OverloadSignal::ALL.len()];
    let mut looks = tokio::time::interval(Duration::from_millis(LOOK_MS));
    looks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut hung = false;
    loop {
        looks.tick().await;
        let hangs = watched.shards.disk_hangs();
        if std::mem::replace(&mut hung, hangs) != hangs {
            tracing::warn!(
                hangs,
                "the disk stall state changed: check the device if hangs is true"
            );
        }
        file_descriptors::refill();
        let nodes = watched.shards.peers().linked().len();
        watched.apps.share_among(nodes);
        let (queue_ms, log_percent) = watched.shards.pressures();
        let is_exhausted = watched.shards.memory.is_exhausted();
        let measured = Measured {
            memory_percent: percent_of(cap).max(if is_exhausted { 100 } else { 0 }),
            log_percent,
            queue_ms: queue_ms.saturating_sub(crate::base::grace::ms()),
        };
        let wants = overload.measured(&measured);
        for (of, told) in OverloadSignal::ALL.into_iter().zip(&mut told) {
            let level = overload.level(of);
            if told.record_level(level) {
                let pressure = of.name();
                let top_app = metrics.app_usage.top_app();
                tracing::warn!(
                    pressure,
                    ?level,
                    ?measured,
                    top_app,
                    "overload level changed"
                );
            }
        }
        let spent = wants.then(|| {
            let mut spent = watched.sessions.take_spending(|user| overload.weighs(user));
            spent
                .sessions
                .extend(watched.backends.take_spending(clock::mono_ms()));
            spent
        });
        overload.heard(&watched.shards.peers().spent_elsewhere());
        let is_short = overload.level(OverloadSignal::Memory) >= Level::Shed;
        let mut actions = overload.act(spent.as_ref());
        if is_short {
            // By itself mimalloc keeps freed pages for a second, in which a burst can free a third of a small
            // pod's limit, and for longer in a node that refuses clients and hardly allocates.
            mimalloc::collect(true);
            let beyond = watched.sessions.arriving_over(cap / ARRIVING_PART);
            // These sessions are closed instead of the top consumer, who may be an ordinary user in
            // this case.
            actions.retain(|action| beyond.is_empty() || !matches!(action, Action::Close(_)));
            actions.extend(beyond.into_iter().map(Action::Close));
        }
        for action in actions {
            watched.act(action);
        }
        if spent.is_some() {
            let (units, users) = overload.spent();
            watched.shards.peers().tell_spent(units, users);
        }
    }
}

/// Refuses all requests while the process is about to be killed for its memory.
pub(crate) async fn watch_exhaustion(shards: Shards) {
    let limit = memory_limit::bytes().unwrap_or(u64::MAX);
    let mut warn_ms = 0;
    loop {
        match memory_limit::describe_missing(&shards.memory) {
            Some(problem) if clock::mono_ms() >= warn_ms => {
                tracing::error!("{problem}");
                warn_ms = clock::mono_ms() + MISSING_REPEAT_MS;
            }
            Some(_) => {}
            None => warn_ms = clock::mono_ms() + MISSING_LOGGED_MS,
        }
        let pause_ms = if percent_of(limit) < WATCHED_PERCENT {
            LOOK_MS
        } else {
            // Freed pages count towards the limit until they are returned.
            mimalloc::collect(true);
            EXHAUSTION_CHECK_MS
        };
        shards
            .memory
            .set_exhausted(percent_of(limit) >= memory_limit::EXHAUSTED_PERCENT);
        tokio::time::sleep(Duration::from_millis(pause_ms)).await;
    }
}

impl Watched {
    /// Collects the handles that the monitor needs.
    #[must_use]
    pub(crate) fn new(
        admission: &Arc<Admission>,
        sessions: &Arc<Sessions>,
        apps: &Arc<AppRateLimiter>,
        backends: &Arc<Backends>,
        shards: &Shards,
    ) -> Self {
        Self {
            admission: Arc::clone(admission),
            sessions: Arc::clone(sessions),
            apps: Arc::clone(apps),
            backends: Arc::clone(backends),
            shards: shards.clone(),
        }
    }

    fn act(&self, action: Action) {
        // A session that has already closed needs no action.
        let _sent: bool = match action {
            Action::Flush => {
                self.shards.memory_short();
                true
            }
            Action::RefuseNewConnections(refuse) => {
                self.admission.set_overloaded(refuse);
                true
            }
            Action::Shed(session) => {
                self.backends.shed(session, clock::mono_ms());
                let what = Wait::Overload;
                self.sessions
                    .send(session, ToSession::Wait { what, ms: SHED_MS })
            }
            Action::Close(session) => {
                let heavy = "the server is low on memory, and this client is among its top \
                    consumers: connect again later";
                let refusal = Refusal::new(Code::Overloaded, heavy);
                self.sessions.send(session, ToSession::Close(refusal))
            }
        };
    }
}

/// The memory of this process as a percentage of `bytes`. Memory that cannot be measured counts as unused.
fn percent_of(bytes: u64) -> u64 {
    anonymous_bytes().unwrap_or(0).saturating_mul(100) / bytes.max(1)
}

/// The resident anonymous memory of this process (RssAnon), in bytes. It excludes mapped segments,
/// whose pages the kernel can reclaim at any time.
pub fn anonymous_bytes() -> io::Result<u64> {
    let text = fs::read_to_string("/proc/self/statm")?;
    let mut pages = text.split_whitespace().skip(1).map(str::parse::<u64>);
    let mut next = || {
        pages
            .next()
            .and_then(Result::ok)
            .ok_or(io::ErrorKind::InvalidData)
    };
    let resident = next()?;
    let of_files = next()?;
    Ok(resident.saturating_sub(of_files) * rustix::param::page_size() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A busy node must not log two lines a second for hours.
    #[test]
    fn a_flapping_overload_signal_is_logged_once() {
        let mut told = Told::default();
        let flaps = [Level::Shed, Level::Calm].into_iter().cycle().take(1_000);
        assert_eq!(flaps.filter(|level| told.record_level(*level)).count(), 1);
        assert!(told.record_level(Level::Full));
        let calm = std::iter::repeat_n(Level::Calm, 1_000);
        assert_eq!(calm.filter(|level| told.record_level(*level)).count(), 1);
    }

    #[test]
    fn memory_is_told_by_the_system() {
        let bytes = anonymous_bytes().unwrap();
        assert!(
            bytes > 100_000 && bytes < memory_limit::bytes().unwrap(),
            "{bytes}"
        );
    }
}
