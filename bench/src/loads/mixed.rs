//! The realistic workload: many users with skewed activity, who connect, catch up, send, read and leave.
//! docs/internals/benchmarks.md describes it.

mod visit;

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use anyhow::{Result, bail, ensure};
use chat_wire::{
    frame::{Body, GroupCreate},
    ids::mix64,
};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use hdrhistogram::Histogram;
use tokio::{task::JoinSet, time::sleep};

use super::text::{pick, replay_corpus};
use crate::{
    service::Chat,
    stored::parse_size,
    usage::{Cost, Usage},
};
use visit::{Visit, unique_id};

/// Every user is in one group of this size.
pub(crate) const GROUP_MEMBERS: usize = 8;
const GROUPS_AT_ONCE: usize = 128;

/// The size of the workload.
#[derive(Clone, Copy, clap::Args)]
#[group(id = "workload")]
pub(crate) struct Size {
    /// Users, who all have an inbox and a group.
    #[arg(long, value_name = "SIZE", value_parser = parse_size, default_value = "300k")]
    pub(crate) population: u64,
    /// Users who are connected at any time.
    #[arg(long, default_value_t = 2_000, value_parser = clap::value_parser!(u16).range(1..15_000))]
    online: u16,
}

/// How fast the users act, and for how long.
#[derive(Clone, Copy)]
pub(crate) enum Pace {
    /// Each acts again as soon as it has an answer, until so many messages are stored.
    UntilStored(u64),
    /// All together make so many requests a second. With `warms_up`, the seconds begin once all have
    /// connected and made a request.
    Fixed {
        rate: u32,
        seconds: u64,
        warms_up: bool,
    },
}

/// The measurements of one run.
pub(crate) struct Round {
    pub(crate) messages: u64,
    /// Of those messages.
    pub(crate) to_groups: u64,
    pub(crate) seconds: f64,
    /// Of a message, with its share of all other requests.
    pub(crate) cost: Cost,
    pub(crate) latencies: Latencies,
}

/// Latencies in µs.
pub(crate) struct Latencies {
    /// From the send until another user has the message, if that user was online.
    pub(crate) delivery: Histogram<u64>,
    /// From the TCP connect until the conversation list has arrived.
    pub(crate) first_screen: Histogram<u64>,
    pub(crate) history: Histogram<u64>,
}

impl Latencies {
    fn new() -> Self {
        let empty = || Histogram::new(3).expect("three digits are supported");
        Self {
            delivery: empty(),
            first_screen: empty(),
            history: empty(),
        }
    }
}

/// The users, and what their devices remember between visits.
pub(crate) struct Population {
    online: usize,
    texts: Vec<String>,
    groups: Vec<u64>,
    cursors: Vec<AtomicU64>,
    draws: AtomicU64,
    origin: Instant,
    messages: AtomicU64,
    to_groups: AtomicU64,
    latencies: Mutex<Latencies>,
}

impl Population {
    /// Creates all groups, and so all inboxes.
    ///
    /// # Errors
    /// If the corpus is unavailable, or a group is refused.
    pub(crate) async fn create(chat: &Chat, size: Size) -> Result<Arc<Self>> {
        let users = usize::try_from(size.population)?.next_multiple_of(GROUP_MEMBERS);
        let online = usize::from(size.online);
        ensure!(users >= online, "--population is less than --online");
        let conversations = replay_corpus()?.conversations.into_iter();
        let texts = conversations.flat_map(|it| it.messages).map(|it| it.text);
        let mut population = Self {
            online,
            texts: texts.filter(|text| !text.is_empty()).collect(),
            groups: Vec::new(),
            cursors: (0..users).map(|_| AtomicU64::new(0)).collect(),
            draws: AtomicU64::new(0),
            origin: Instant::now(),
            messages: AtomicU64::new(0),
            to_groups: AtomicU64::new(0),
            latencies: Mutex::new(Latencies::new()),
        };
        let creators = stream::iter((0..users).step_by(GROUP_MEMBERS));
        let groups = creators.map(|creator| population.create_group(chat, creator));
        population.groups = groups.buffered(GROUPS_AT_ONCE).try_collect().await?;
        Ok(Arc::new(population))
    }

    async fn create_group(&self, chat: &Chat, creator: usize) -> Result<u64> {
        let create = GroupCreate {
            op_id: unique_id(),
            name: format!("group of {}", name(creator)),
            members: (creator + 1..creator + GROUP_MEMBERS).map(name).collect(),
            channel: false,
        };
        let mut visit = Visit::connect(self, chat, creator).await?;
        match visit.ask(Body::GroupCreate(create)).await? {
            Body::GroupState(state) => Ok(state.group),
            other => bail!("expected a group, got {other:?}"),
        }
    }

    /// Runs the workload. The users connect within its first seconds, and all leave at its end.
    ///
    /// # Errors
    /// If a session fails, or a request is refused for good.
    pub(crate) async fn run(self: &Arc<Self>, chat: &Arc<Chat>, pace: Pace) -> Result<Round> {
        let mut slots = JoinSet::new();
        for slot in 0..self.online {
            let (population, chat) = (Arc::clone(self), Arc::clone(chat));
            slots.spawn(async move { visit::repeat(&population, &chat, slot, pace).await });
        }
        if let Pace::Fixed { warms_up: true, .. } = pace {
            sleep(4 * self.mean_pause(pace)).await;
        }
        *self.latencies() = Latencies::new();
        let (before, started) = (Usage::of(&chat.processes)?, Instant::now());
        let [messages, to_groups] = self.counts();
        let is_over = || match pace {
            Pace::UntilStored(stored) => self.counts()[0] >= stored,
            Pace::Fixed { seconds, .. } => started.elapsed().as_secs() >= seconds,
        };
        while !is_over() {
            sleep(Duration::from_millis(20)).await;
            if let Some(failed) = slots.try_join_next() {
                failed??;
            }
        }
        let (messages, to_groups) = (self.counts()[0] - messages, self.counts()[1] - to_groups);
        let round = Round {
            messages,
            to_groups,
            seconds: started.elapsed().as_secs_f64(),
            cost: Usage::of(&chat.processes)?.each_since(&before, messages),
            latencies: std::mem::replace(&mut self.latencies(), Latencies::new()),
        };
        slots.shutdown().await;
        Ok(round)
    }

    /// The messages that were acknowledged so far, and those of them that went to groups.
    pub(crate) fn counts(&self) -> [u64; 2] {
        [&self.messages, &self.to_groups].map(|it| it.load(Relaxed))
    }

    /// The mean time between two requests of a user.
    fn mean_pause(&self, pace: Pace) -> Duration {
        match pace {
            Pace::UntilStored(_) => Duration::ZERO,
            Pace::Fixed { rate, .. } => Duration::from_secs(self.online as u64) / rate,
        }
    }

    fn latencies(&self) -> std::sync::MutexGuard<'_, Latencies> {
        let locked = self.latencies.lock();
        locked.expect("nothing panics under the lock")
    }

    fn random(&self) -> u64 {
        mix64(self.draws.fetch_add(1, Relaxed) + 1)
    }

    fn text(&self) -> String {
        self.texts[pick(self.random(), self.texts.len())].clone()
    }
}

/// The name of a user of the population.
pub(crate) fn name(user: usize) -> String {
    format!("user-{user}")
}

/// An index below `count`. The first tenth of the indexes is chosen in 46 % of the draws.
fn skewed(random: u64, count: usize) -> usize {
    let fraction = u128::from(random >> 40);
    usize::try_from((fraction.pow(3) * count as u128) >> 72).expect("it is below a usize")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tenth_of_the_users_has_almost_half_of_the_activity() {
        let draws = (1..=100_000).map(|draw| skewed(mix64(draw), 1_000));
        let active = draws.filter(|user| *user < 100).count();
        assert!((45_000..48_000).contains(&active), "{active}");
        assert_eq!(skewed(u64::MAX, 1_000), 999);
    }
}
