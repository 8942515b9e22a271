//! `bench connections`: one node with many QUIC sessions. It measures their memory and idle CPU, the delivery
//! latency among them, and the time until all are back after a restart.

use std::{
    path::PathBuf,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};
use chat_wire::{
    frame::{Body, Frame, Ping, target::To},
    ids::mix64,
};
use futures_util::{StreamExt as _, stream};
use hdrhistogram::Histogram;
use tokio::{
    sync::Notify,
    task::JoinSet,
    time::{interval, interval_at, sleep, timeout},
};

use super::target;
use crate::{
    link::Transport,
    loads::{pairs::WITHIN, text::pick},
    message,
    node::{self, Node},
    report::{print_latency, print_median},
    service::{Chat, Device, Received, Service as _, Session as _},
    stored::parse_size,
};

const HEARTBEAT: Duration = Duration::from_secs(25);
const HANDSHAKES_AT_ONCE: usize = 64;
/// The sessions share this many UDP sockets.
const SOCKETS: usize = 16;

/// The flags of `bench connections`.
#[derive(clap::Args)]
pub(crate) struct Plan {
    /// Sessions, each of another user.
    #[arg(long, value_name = "SIZE", value_parser = parse_size, default_value = "100k")]
    sessions: u64,
    /// Sends a second, each from a random session to another.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    rate: u32,
    /// Seconds without sends, and then with them.
    #[arg(long, default_value_t = 25, value_parser = clap::value_parser!(u32).range(1..))]
    seconds: u32,
    /// The binary to measure, instead of the `chatd` beside this one.
    #[arg(long, value_name = "PATH")]
    chatd: Option<PathBuf>,
}

/// What the sessions share.
struct Crowd {
    origin: Instant,
    /// Tells a session to send.
    turns: Vec<Notify>,
    /// The latency in µs of each message to its receiver.
    deliveries: Mutex<Histogram<u64>>,
}

/// Runs the command.
///
/// # Errors
/// If a session ends, or a message does not arrive.
pub(crate) async fn run(plan: &Plan) -> Result<()> {
    let count = usize::try_from(plan.sessions)?;
    ensure!(count >= 2, "--sessions must be at least 2");
    let crowd = Arc::new(Crowd {
        origin: Instant::now(),
        turns: (0..count).map(|_| Notify::new()).collect(),
        deliveries: Mutex::new(Histogram::new(3)?),
    });
    let print = |name: &str, unit, value| {
        print_median(&format!("{count} sessions: {name}"), unit, &[value])
    };
    let mut node = node::start(plan.chatd.as_deref(), &[]).await?;
    let (empty, started) = (node::anonymous_bytes(&node)?, Instant::now());
    let mut sessions = connect(&node, &crowd).await?;
    print("all connected", "s", started.elapsed().as_secs_f64());
    crate::stored::wait_for_compaction(&node).await?;

    let (cpu, period) = (
        node::cpu_seconds(&node)?,
        Duration::from_secs(plan.seconds.into()),
    );
    sleep(period).await;
    let idle = node::cpu_seconds(&node)?;
    let percent = |seconds: f64| 100.0 * seconds / period.as_secs_f64();
    print("idle CPU", "% of a core", percent(idle - cpu));
    let memory = (node::anonymous_bytes(&node)? - empty) / count as f64;
    print("memory of each", "KiB", memory / 1024.0);

    let sends = u64::from(plan.rate) * u64::from(plan.seconds);
    let mut ticks = interval(Duration::from_secs(1) / plan.rate);
    for send in 0..sends {
        ticks.tick().await;
        // This stride is a prime, so a session gets its next turn only after all others.
        crowd.turns[pick(send * 1_000_003, count)].notify_one();
    }
    print(
        "CPU with sends",
        "% of a core",
        percent(node::cpu_seconds(&node)? - idle),
    );
    let ended = Instant::now();
    while crowd.deliveries().len() < sends {
        if let Some(failed) = sessions.try_join_next() {
            failed??;
        }
        let delivered = crowd.deliveries().len();
        ensure!(
            ended.elapsed() < WITHIN,
            "{delivered} of {sends} messages arrived"
        );
        sleep(Duration::from_millis(100)).await;
    }
    if let Some(failed) = sessions.try_join_next() {
        failed??;
    }
    print_latency(&format!("{count} sessions: delivery"), &crowd.deliveries());

    node.kill();
    sessions.shutdown().await;
    // Closing the old sessions keeps the load generator busy, which is no cost of the node.
    sleep(Duration::from_secs(10)).await;
    let restarted = Instant::now();
    node.launch()?;
    node::wait_ready(&mut node).await?;
    let _sessions = connect(&node, &crowd).await?;
    print(
        "all back after a restart",
        "s",
        restarted.elapsed().as_secs_f64(),
    );
    Ok(())
}

async fn connect(node: &Node, crowd: &Arc<Crowd>) -> Result<JoinSet<Result<()>>> {
    let chat = Chat {
        targets: (0..SOCKETS).map(|_| target(node)).collect::<Result<_>>()?,
        transport: Transport::Quic,
        processes: Vec::new(),
    };
    let open = async |user| (user, timeout(WITHIN, chat.open(&name(user), user)).await);
    let opened = stream::iter(0..crowd.turns.len()).map(open);
    let (mut opened, mut sessions) = (opened.buffer_unordered(HANDSHAKES_AT_ONCE), JoinSet::new());
    while let Some((user, device)) = opened.next().await {
        let device = device.with_context(|| format!("session {user} did not open"))??;
        sessions.spawn(Arc::clone(crowd).serve(device, user));
        if sessions.len() % 10_000 == 0 {
            eprintln!("{} sessions", sessions.len());
        }
    }
    Ok(sessions)
}

impl Crowd {
    async fn serve(self: Arc<Self>, mut device: Device, user: usize) -> Result<()> {
        let phase = HEARTBEAT.mul_f64(pick(mix64(user as u64), 10_000) as f64 / 1e4);
        let mut heartbeats = interval_at((Instant::now() + phase).into(), HEARTBEAT);
        let mut own = Vec::new();
        loop {
            tokio::select! {
                _ = heartbeats.tick() => device.link.queue(&Frame::new(1, Body::Ping(Ping {}))),
                () = self.turns[user].notified() => {
                    let (stamp, count) = (message::stamp(self.origin), self.turns.len());
                    let to = (user + 1 + pick(mix64(stamp), count - 1)) % count;
                    device.send(&To::Name(name(to)), stamp);
                    own.push(stamp);
                }
                received = device.next() => match received? {
                    Received::Messages(_, messages) => {
                        let (now, stamps) = (message::stamp(self.origin), Device::stamps(messages)?);
                        for sent in stamps.into_iter().filter(|it| !own.contains(it)) {
                            self.deliveries().record((now - sent) / 1_000)?;
                        }
                    }
                    Received::Refused(why) => bail!("a send was refused: {why}"),
                    Received::Sent | Received::Other => {}
                },
            }
            device.flush().await?;
        }
    }

    fn deliveries(&self) -> std::sync::MutexGuard<'_, Histogram<u64>> {
        let locked = self.deliveries.lock();
        locked.expect("nothing panics under the lock")
    }
}

fn name(user: usize) -> String {
    format!("connected-{user}")
}
