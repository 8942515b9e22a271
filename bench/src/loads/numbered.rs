//! A paced load of real clients, which reconnect and retry. Its messages are numbered, so that it counts
//! those that are lost or duplicated.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicU32, Ordering::Relaxed},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use chat_client::{
    Client, Config, Content, Endpoint, Events, Incoming, Start, Target, Token,
    frame::{content::Kind, event::What},
};
use chat_wire::ids::mix64;
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use tokio::{
    sync::watch,
    task::JoinHandle,
    time::{interval, timeout},
};

use super::{pairs::WITHIN, text::Text};
use crate::service::TEXT_BYTES;

const PAIRS: u32 = 64;

/// The number of the next pair. Each load has users of its own, whose inboxes are empty.
static NEXT_PAIR: AtomicU32 = AtomicU32::new(0);

/// When a message was sent, and how long something took from then on.
pub(crate) type Timing = (Instant, Duration);

/// What happened to the messages of a load.
#[derive(Default)]
pub(crate) struct Outcome {
    /// The wait for SENT of each message.
    pub(crate) waits: Vec<Timing>,
    /// The delivery latency of each message.
    pub(crate) deliveries: Vec<Timing>,
    /// Acknowledged messages that never arrived.
    pub(crate) lost: usize,
    pub(crate) duplicated: usize,
}

/// Writers that each send to a reader on another node.
pub(crate) struct Load {
    pairs: Vec<Pair>,
    stop: watch::Sender<bool>,
}

struct Pair {
    writer: JoinHandle<Result<Vec<Timing>>>,
    reader: JoinHandle<Result<Outcome>>,
    /// The number of messages, once the writer has ended.
    total: watch::Sender<Option<usize>>,
}

impl Load {
    /// Starts `rate` sends a second.
    ///
    /// # Errors
    /// If a client cannot connect.
    pub(crate) async fn begin(endpoints: &[Endpoint], rate: u32) -> Result<Self> {
        let (stop, origin) = (watch::Sender::new(false), Instant::now());
        let period = Duration::from_secs(1) * PAIRS / rate;
        let mut pairs = Vec::new();
        let first = NEXT_PAIR.fetch_add(PAIRS, Relaxed);
        for pair in first..first + PAIRS {
            let connect = async |name: &str, first: u32| {
                let mut all = endpoints.to_vec();
                all.rotate_left(first as usize % endpoints.len());
                let own = all.remove(0);
                let config = Config {
                    others: all,
                    start: Start::From(0),
                    ..Config::new(own, Token::dev(&format!("numbered-{name}-{pair}")), 1)
                };
                Client::connect(config).await
            };
            let reader = connect("reader", pair + 1).await?;
            let writer = connect("writer", pair).await?;
            let total = watch::Sender::new(None);
            pairs.push(Pair {
                writer: tokio::spawn(write(writer, pair, (origin, period), stop.subscribe())),
                reader: tokio::spawn(read(reader, origin, total.subscribe())),
                total,
            });
        }
        Ok(Self { pairs, stop })
    }

    /// Stops sending, and waits for the remaining answers and deliveries.
    ///
    /// # Errors
    /// If a send is refused for good or never answered.
    pub(crate) async fn finish(self) -> Result<Outcome> {
        self.stop.send_replace(true);
        let (mut all, mut readers) = (Outcome::default(), Vec::new());
        for pair in self.pairs {
            let waits = pair.writer.await??;
            pair.total.send_replace(Some(waits.len()));
            all.waits.extend(waits);
            readers.push((pair.reader, pair.total));
        }
        for (reader, _total) in readers {
            let read = reader.await??;
            all.deliveries.extend(read.deliveries);
            all.lost += read.lost;
            all.duplicated += read.duplicated;
        }
        Ok(all)
    }
}

/// A quantile of the timings in ms. It is not a number if there are none.
pub(crate) fn quantile_ms<'a>(
    timings: impl IntoIterator<Item = &'a Timing>,
    percent: usize,
) -> f64 {
    let mut sorted: Vec<_> = timings.into_iter().map(|(_, took)| *took).collect();
    sorted.sort_unstable();
    let at = (sorted.len() * percent / 100).min(sorted.len().saturating_sub(1));
    sorted.get(at).map_or(f64::NAN, |it| it.as_secs_f64() * 1e3)
}

async fn write(
    (client, mut own): (Client, Events),
    pair: u32,
    (origin, period): (Instant, Duration),
    stop: watch::Receiver<bool>,
) -> Result<Vec<Timing>> {
    // Late ticks are made up for, so the rate holds on a busy machine.
    let mut pace = interval(period);
    let (mut sends, mut waits) = (0_u64, Vec::new());
    let mut unanswered = FuturesUnordered::new();
    while !*stop.borrow() || !unanswered.is_empty() {
        tokio::select! {
            _ = pace.tick(), if !*stop.borrow() => {
                let begun = Instant::now();
                let words = Text::Words.sample(mix64(sends * u64::from(PAIRS) + u64::from(pair)));
                let mut text = format!("{sends} {} {words}", (begun - origin).as_micros());
                text.truncate(TEXT_BYTES);
                let to = Target::name(format!("numbered-reader-{pair}"));
                let pending = client.send(to, Content::text(text)).await?;
                sends += 1;
                unanswered.push(async move {
                    timeout(WITHIN, pending).await.context("no answer")??;
                    anyhow::Ok((begun, begun.elapsed()))
                });
            }
            Some(waited) = unanswered.next() => waits.push(waited?),
            incoming = own.recv() => drop(incoming.context("the writer has ended")?),
        }
    }
    client.close().await;
    Ok(waits)
}

/// Takes what comes until all messages are here, or none has come for a minute.
async fn read(
    (client, mut events): (Client, Events),
    origin: Instant,
    mut total: watch::Receiver<Option<usize>>,
) -> Result<Outcome> {
    let (mut outcome, mut missing) = (Outcome::default(), BTreeSet::new());
    let (mut next, mut all) = (0, None);
    while all.is_none_or(|all| next < all || !missing.is_empty()) {
        let incoming = tokio::select! {
            incoming = events.recv() => incoming.context("the reader has ended")?,
            () = tokio::time::sleep(WITHIN), if all.is_some() => break,
            changed = total.changed(), if all.is_none() => {
                changed?;
                all = *total.borrow();
                continue;
            }
        };
        let Some(text) = text_of(incoming) else {
            continue;
        };
        let mut words = text.split(' ');
        let number: usize = words.next().context("a number")?.parse()?;
        let sent = origin + Duration::from_micros(words.next().context("a time")?.parse()?);
        if number < next && !missing.remove(&number) {
            outcome.duplicated += 1;
            continue;
        }
        missing.extend(next..number);
        next = next.max(number + 1);
        outcome.deliveries.push((sent, sent.elapsed()));
    }
    client.close().await;
    outcome.lost = missing.len() + all.unwrap_or(0).saturating_sub(next);
    Ok(outcome)
}

fn text_of(incoming: Incoming) -> Option<String> {
    if let Incoming::Event(event) = incoming
        && let What::Message(message) = event.what?
        && let Kind::Text(text) = message.content?.kind?
    {
        return Some(text);
    }
    None
}
