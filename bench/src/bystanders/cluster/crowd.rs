//! The users of the busy app. All are online, acknowledge their events, and check that each group's are complete and in order.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, SystemTime},
};

use anyhow::{Result, bail, ensure};
use chat_proto::ids::MsgId;
use chat_wire::frame::{Ack, Body, Event, Frame, event::What, target::To};
use prost::Message as _;
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, sleep, sleep_until},
};

use crate::{
    link::{Link, Seen, Target, Transport},
    message,
    report::{at_most, print_median},
};

pub(super) const MEMBERS: usize = 1_000;
/// A client acknowledges its events this often.
const ACK_INTERVAL: Duration = Duration::from_secs(1);

pub(super) fn member(number: usize) -> String {
    format!("member-{number}")
}

/// What the crowd has done since it began.
#[derive(Default)]
pub(super) struct Counts {
    offered: AtomicU64,
    /// The acknowledged messages to the crowd's groups.
    pub(super) accepted: AtomicU64,
    /// The events of those messages.
    received: AtomicU64,
    /// All events, which includes imported ones.
    delivered: AtomicU64,
    /// By message id, the ms from its commit to its last event so far.
    lags_ms: Mutex<BTreeMap<i64, u64>>,
}

/// The rates of a period, per second.
pub(super) struct Measured {
    offered: f64,
    pub(super) accepted: f64,
    pub(super) delivered: f64,
    /// In the order of the messages.
    lags_ms: Vec<u64>,
}

impl Measured {
    pub(super) fn print(&self, name: &str) {
        for (what, rate) in [
            ("offered", self.offered),
            ("accepted", self.accepted),
            ("delivered", self.delivered),
        ] {
            print_median(&format!("{name}: {what}"), "/s", &[rate]);
        }
        let (first, second) = self.lags_ms.split_at(self.lags_ms.len() / 2);
        for (half, lags_ms) in [("first", first), ("second", second)]
            .into_iter()
            .filter(|it| !it.1.is_empty())
        {
            let p99_ms = *lags_ms
                .to_vec()
                .select_nth_unstable(lags_ms.len() * 99 / 100)
                .1;
            at_most(
                &format!("{name}: commit to the last EVENT p99, {half} half"),
                "ms",
                2_000.0,
                p99_ms as f64,
            );
        }
    }
}

/// The connected members.
pub(super) struct Crowd {
    pub(super) counts: Arc<Counts>,
    /// The messages a second of all members together.
    rate: watch::Sender<f64>,
    members: JoinSet<Result<()>>,
}

impl Crowd {
    /// Each member sends to one of the groups.
    pub(super) async fn join(targets: &[Target], groups: &[u64]) -> Result<Self> {
        let (counts, rate, mut members) = (
            Arc::<Counts>::default(),
            watch::Sender::new(0.0),
            JoinSet::new(),
        );
        for number in 0..MEMBERS {
            let (name, target) = (
                format!("{}@busy", member(number)),
                &targets[number % targets.len()],
            );
            let member = Member {
                link: Link::open(target, Transport::WebSocket, &name, 1, None)
                    .await?
                    .0,
                number,
                group: groups[number % groups.len()],
                counts: Arc::clone(&counts),
                group_seqs: HashMap::new(),
            };
            members.spawn(member.run(rate.subscribe()));
        }
        Ok(Self {
            counts,
            rate,
            members,
        })
    }

    pub(super) fn set_rate(&self, per_second: f64) {
        self.rate.send_replace(per_second);
    }

    pub(super) async fn measure(&self, period: Duration) -> Measured {
        let Counts {
            offered,
            accepted,
            delivered,
            lags_ms,
            ..
        } = &*self.counts;
        let counts = || {
            [offered, accepted, delivered].map(|it| it.load(Relaxed) as f64 / period.as_secs_f64())
        };
        let take_lags =
            || std::mem::take(&mut *lags_ms.lock().unwrap_or_else(PoisonError::into_inner));
        let (before, _) = (counts(), take_lags());
        sleep(period).await;
        let after = counts();
        Measured {
            offered: after[0] - before[0],
            accepted: after[1] - before[1],
            delivered: after[2] - before[2],
            lags_ms: take_lags().into_values().collect(),
        }
    }

    /// Fails if a member has met an error, or lacks an acknowledged message that has events.
    pub(super) async fn finish(mut self, has_events: bool) -> Result<()> {
        self.set_rate(0.0);
        for _ in 0..120 {
            sleep(Duration::from_secs(1)).await;
            if let Some(ended) = self.members.try_join_next() {
                ended??;
            }
            let due = self.counts.accepted.load(Relaxed) * MEMBERS as u64;
            if !has_events || self.counts.received.load(Relaxed) >= due {
                return Ok(());
            }
        }
        bail!("acknowledged messages were not delivered within two minutes")
    }
}

struct Member {
    link: Link,
    number: usize,
    group: u64,
    counts: Arc<Counts>,
    group_seqs: HashMap<u64, u64>,
}

impl Member {
    /// Has one message in flight, and repeats a refused one at its next turn without heeding the retry time.
    async fn run(mut self, mut rate: watch::Receiver<f64>) -> Result<()> {
        let (mut unsent, mut is_waiting, mut acked) = (None::<Frame>, false, Instant::now());
        let (mut due, mut interval) = (Instant::now(), None);
        loop {
            tokio::select! {
                changed = rate.changed() => {
                    changed?;
                    interval = Duration::try_from_secs_f64(MEMBERS as f64 / *rate.borrow()).ok();
                    due = Instant::now() + interval.unwrap_or_default().mul_f64(self.number as f64 / MEMBERS as f64);
                }
                () = sleep_until(due), if interval.is_some() => {
                    due += interval.unwrap_or_default();
                    self.counts.offered.fetch_add(1, Relaxed);
                    if !std::mem::replace(&mut is_waiting, true) {
                        let new = || message::send(1, &To::Group(self.group), 100, self.number as u64);
                        self.link.queue(unsent.get_or_insert_with(new));
                    }
                }
                seen = self.link.seen() => match seen? {
                    Seen::Answer(frame) => {
                        is_waiting = false;
                        match Frame::decode(frame)?.body {
                            Some(Body::Error(error)) => ensure!(error.retryable, "{error:?}"),
                            _ => {
                                self.counts.accepted.fetch_add(1, Relaxed);
                                unsent = None;
                            }
                        }
                    }
                    Seen::Events(_, inbox_seq, frame) => {
                        if let Some(Body::Event(batch)) = Frame::decode(frame)?.body {
                            batch.events.iter().try_for_each(|it| self.take(it))?;
                        }
                        if acked.elapsed() >= ACK_INTERVAL {
                            self.link.queue(&Body::Ack(Ack { inbox_seq }).into());
                            acked = Instant::now();
                        }
                    }
                    Seen::Other => {}
                },
            }
            self.link.flush().await?;
        }
    }

    fn take(&mut self, event: &Event) -> Result<()> {
        if event.group_seq == 0 {
            return Ok(());
        }
        let before = self.group_seqs.insert(event.conversation, event.group_seq);
        ensure!(
            before.is_none_or(|it| it + 1 == event.group_seq),
            "event {} follows {before:?}",
            event.group_seq
        );
        self.counts.delivered.fetch_add(1, Relaxed);
        let id = MsgId(event.msg_id);
        if matches!(event.what, Some(What::Message(_))) && !id.is_imported() {
            self.counts.received.fetch_add(1, Relaxed);
            let now_ms = u64::try_from(SystemTime::UNIX_EPOCH.elapsed()?.as_millis())?;
            let mut lags_ms = self
                .counts
                .lags_ms
                .lock()
                .unwrap_or_else(PoisonError::into_inner);
            lags_ms.insert(id.0, now_ms.saturating_sub(id.unix_ms()));
        }
        Ok(())
    }
}
