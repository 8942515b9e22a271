//! The quiet app, which sends direct messages and messages to small groups at a steady rate. Its latency is from the
//! scheduled time of a SEND to the EVENT. It has a thread of its own, so that the crowd's tasks do not delay it.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use chat_wire::frame::{Body, Frame, content::Kind, event::What, target::To};
use futures_util::future::try_join_all;
use prost::Message as _;
use serde_json::json;
use tokio::{runtime::Runtime, task::JoinHandle, time::sleep};

use super::backend::id_of;
use crate::{
    backend::call,
    link::{Link, Seen, Target, Transport},
    message,
    report::{at_most, print_median},
};

const KINDS: [&str; 2] = ["direct", "group"];
/// The conversations of each kind. So many reach nearly all shards.
const CONVERSATIONS: usize = 8;
/// The time between two messages of a conversation.
const PACE: Duration = Duration::from_millis(200);

#[derive(Default)]
struct Record {
    latencies: [Vec<Duration>; KINDS.len()],
    refusals: u64,
}

/// The results of a period.
pub(super) struct Measured {
    p99_ms: [f64; KINDS.len()],
    refusals: u64,
}

impl Measured {
    pub(super) fn print(&self, name: &str, calm: &Self) {
        for (at, kind) in KINDS.iter().enumerate() {
            let (figure, calm_ms, ms) = (
                format!("{name}: quiet {kind} p99"),
                calm.p99_ms[at],
                self.p99_ms[at],
            );
            print_median(&format!("{figure} without the load"), "ms", &[calm_ms]);
            at_most(&figure, "ms", 100.0, ms);
            at_most(&format!("{figure} against no load"), "×", 5.0, ms / calm_ms);
        }
        at_most(
            &format!("{name}: refusals of the quiet app"),
            "",
            0.0,
            self.refusals as f64,
        );
    }
}

/// The running app.
pub(super) struct Quiet {
    runtime: Option<Runtime>,
    conversations: Vec<JoinHandle<Result<()>>>,
    record: Arc<Mutex<Record>>,
}

impl Quiet {
    pub(super) async fn start(targets: &[Target; 2], api: &str) -> Result<Self> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()?;
        let (record, mut conversations) = (Arc::default(), Vec::new());
        for number in 0..KINDS.len() * CONVERSATIONS {
            let (kind, names) = (
                number % KINDS.len(),
                Vec::from_iter((0..5).map(|it| format!("quiet-{number}-{it}"))),
            );
            let to = if KINDS[kind] == "group" {
                let group = json!({"name": "few", "owner": names[0], "members": names[1..]});
                To::Group(id_of(&call(api, "POST", "quiet/groups", &group).await?)?)
            } else {
                To::Name(names[1].clone())
            };
            let (targets, record) = (targets.clone(), Arc::clone(&record));
            conversations.push(runtime.spawn(async move {
                let names = [0, 1].map(|it| format!("{}@quiet", names[it]));
                let links = targets
                    .iter()
                    .zip(&names)
                    .map(|(it, name)| Link::open(it, Transport::WebSocket, name, 1, None));
                let mut links = try_join_all(links).await?.into_iter().map(|it| it.0);
                let (sender, receiver) = links.next().zip(links.next()).context("two sessions")?;
                let first = Instant::now()
                    + PACE.mul_f64(number as f64 / (KINDS.len() * CONVERSATIONS) as f64);
                tokio::try_join!(
                    send(sender, &to, first, &record),
                    receive(receiver, kind, first, &record)
                )
                .map(drop)
            }));
        }
        let runtime = Some(runtime);
        Ok(Self {
            runtime,
            conversations,
            record,
        })
    }

    pub(super) async fn measure(&self, period: Duration) -> Result<Measured> {
        *lock(&self.record) = Record::default();
        sleep(period).await;
        let Record {
            latencies,
            refusals,
        } = std::mem::take(&mut *lock(&self.record));
        ensure!(
            !self.conversations.iter().any(JoinHandle::is_finished),
            "a session of the quiet app has ended"
        );
        let p99_ms = latencies.map(|mut all| {
            all.sort_unstable();
            all.get(all.len() * 99 / 100)
                .map_or(f64::INFINITY, |it| it.as_secs_f64() * 1e3)
        });
        Ok(Measured { p99_ms, refusals })
    }
}

impl Drop for Quiet {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

fn lock(record: &Mutex<Record>) -> MutexGuard<'_, Record> {
    record.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The text of each message is its number, which tells its scheduled time. A refused one is repeated.
async fn send(mut link: Link, to: &To, first: Instant, record: &Mutex<Record>) -> Result<()> {
    for number in 0.. {
        tokio::time::sleep_until((first + PACE * number).into()).await;
        let frame = message::send_text(1, to.clone(), number.to_string(), number.into());
        loop {
            link.queue(&frame);
            link.flush().await?;
            let answer = loop {
                if let Seen::Answer(answer) = link.seen().await? {
                    break Frame::decode(answer)?;
                }
            };
            let Some(Body::Error(error)) = answer.body else {
                break;
            };
            lock(record).refusals += 1;
            sleep(Duration::from_millis(error.retry_after_ms.max(50).into())).await;
        }
    }
    Ok(())
}

async fn receive(
    mut link: Link,
    kind: usize,
    first: Instant,
    record: &Mutex<Record>,
) -> Result<()> {
    loop {
        if let Seen::Events(.., frame) = link.seen().await?
            && let Some(Body::Event(batch)) = Frame::decode(frame)?.body
        {
            for event in batch.events {
                if let Some(What::Message(message)) = event.what
                    && let Some(Kind::Text(text)) = message.content.and_then(|it| it.kind)
                {
                    let scheduled = first + PACE * text.parse::<u32>()?;
                    lock(record).latencies[kind].push(scheduled.elapsed());
                }
            }
        }
        link.flush().await?;
    }
}
