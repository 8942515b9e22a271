//! The noisy-neighbour benchmark. One abusive client repeats a request as fast as it can, while bystanders
//! send small messages at a steady rate. Their latency is compared with that on an idle node. The node uses
//! its default limits.
//!
//! The load and the server share the machine, so even producing requests takes CPU from everybody. The
//! abusive client therefore waits a millisecond after it is rate-limited. Latency is measured from the
//! scheduled time of a SEND to its SENT, which avoids coordinated omission.

mod attacks;
mod cluster;

use std::{
    path::PathBuf,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail};
use attacks::{ATTACKS, Attack, Attacker, Counters};
use chat_wire::frame::{Body, Credit, Lane, target};
use hdrhistogram::Histogram;

use crate::{
    link::{Link, Transport},
    message,
    node::{self, Node},
    report::{Threshold, median},
    rows::target as target_of,
};

/// Bystanders; each sends to one of its own.
const BYSTANDERS: usize = 4;
/// Time between two messages of one bystander: a fifth of what it may send.
const PACE: Duration = Duration::from_millis(50);
const TEXT_BYTES: usize = 300;
const CREDIT_EVERY: u32 = 32;
/// The attack runs for so long before it is measured.
const WARM_UP: Duration = Duration::from_secs(1);
/// How often the node's memory is looked at.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The options of `bench bystanders`.
#[derive(clap::Args)]
pub(crate) struct Plan {
    /// Runs heavy loads of a whole app on three nodes in memory cgroups, instead of the attacks. It needs root.
    #[arg(long)]
    cluster: bool,
    /// The numbers of shard threads with which the cluster runs.
    #[arg(long, value_delimiter = ',', default_value = "1,4")]
    threads: Vec<usize>,
    /// Only this attack or load; may be repeated.
    #[arg(long, value_name = "ATTACK")]
    only: Vec<String>,
    /// Rounds of each attack; the median is reported.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Seconds of a measurement: 5 by default, and 60 for the cluster.
    #[arg(long)]
    seconds: Option<u64>,
    /// The memory of a node in MiB: 256 by default, and 512 for the cluster.
    #[arg(long)]
    memory_mib: Option<u64>,
    /// The binary to test, instead of the `chatd` next to this program.
    #[arg(long, value_name = "PATH")]
    chatd: Option<PathBuf>,
    /// A setting of the node, `name=value`; may be repeated.
    #[arg(long, value_name = "SETTING")]
    set: Vec<String>,
}

impl Plan {
    fn cap_mib(&self) -> u64 {
        self.memory_mib.unwrap_or(256).max(1)
    }
}

/// The measurements of one round.
struct Round {
    idle: [f64; 2],
    attacked: [f64; 2],
    memory_share: f64,
    accepted: f64,
    refused: f64,
    cpu: f64,
}

/// Runs the attacks one after the other.
///
/// # Errors
/// If an attack has no such name. One that fails is said and passed over.
pub(crate) async fn run(plan: &Plan) -> Result<()> {
    if plan.cluster {
        return cluster::run(plan).await;
    }
    for name in &plan.only {
        if !ATTACKS.iter().any(|attack| attack.name == name) {
            let names: Vec<_> = ATTACKS.iter().map(|attack| attack.name).collect();
            bail!("unknown attack {name}: choose from {}", names.join(", "));
        }
    }
    for attack in ATTACKS {
        if !plan.only.is_empty() && !plan.only.iter().any(|name| name == attack.name) {
            continue;
        }
        eprintln!("{}", attack.name);
        let mut rounds = Vec::new();
        for _ in 0..plan.rounds.max(1) {
            match round(plan, attack).await {
                Ok(round) => rounds.push(round),
                Err(error) => eprintln!("{} failed: {error:#}", attack.name),
            }
        }
        if !rounds.is_empty() {
            print(plan, attack, &rounds);
        }
    }
    Ok(())
}

fn print(plan: &Plan, attack: &Attack, rounds: &[Round]) {
    let of = |figure: fn(&Round) -> f64| rounds.iter().map(figure).collect::<Vec<_>>();
    let limit =
        |what, unit, targets| Threshold::at_most(format!("{}: {what}", attack.what), unit, targets);
    limit("a bystander's p50 against idle", "×", (3.0, 1.5))
        .print(&of(|r| r.attacked[0] / r.idle[0]));
    limit("a bystander's p99 against idle", "×", (3.0, 1.5))
        .print(&of(|r| r.attacked[1] / r.idle[1]));
    limit("memory (RssAnon) against the cap", "%", (110.0, 100.0)).print(&of(|r| r.memory_share));
    eprintln!(
        "  idle p50 {:.2} p99 {:.2} ms; attacked p50 {:.2} p99 {:.2} ms; {:.0} done and {:.0} refused a second; node's CPU {:.0} %; memory {:.0} MiB",
        median(&of(|r| r.idle[0])),
        median(&of(|r| r.idle[1])),
        median(&of(|r| r.attacked[0])),
        median(&of(|r| r.attacked[1])),
        median(&of(|r| r.accepted)),
        median(&of(|r| r.refused)),
        median(&of(|r| r.cpu)),
        median(&of(|r| r.memory_share)) * plan.cap_mib() as f64 / 100.0,
    );
}

async fn round(plan: &Plan, attack: &Attack) -> Result<Round> {
    let memory_bytes = plan.cap_mib() << 20;
    let cap = format!("edge.memory_bytes={memory_bytes}");
    let mut settings = vec![cap.as_str(), "edge.max_connections=10000"];
    settings.extend(plan.set.iter().map(String::as_str));
    let node = Node::start_with(node::options(plan.chatd.as_deref(), &settings)?)?;
    let target = target_of(&node)?;
    let mut bystanders = connect(&node).await?;
    let seconds = Duration::from_secs(plan.seconds.unwrap_or(5).max(1));
    let (idle, _) = measure(&mut bystanders, seconds, &node).await?;
    let (stop, counters) = (
        Arc::new(AtomicBool::new(false)),
        Arc::new(Counters::default()),
    );
    let attackers: Vec<_> = (0..attack.sessions)
        .map(|number| {
            tokio::spawn((attack.run)(Attacker {
                target: target.clone(),
                number,
                stop: Arc::clone(&stop),
                counters: Arc::clone(&counters),
            }))
        })
        .collect();
    counters.ready(attack.sessions).await?;
    measure(&mut bystanders, WARM_UP, &node).await?;
    let (before, cpu) = (counters.counts(), node::cpu_seconds(&node)?);
    let started = Instant::now();
    let (attacked, memory) = measure(&mut bystanders, seconds, &node).await?;
    let elapsed = started.elapsed().as_secs_f64();
    let (after, cpu) = (counters.counts(), node::cpu_seconds(&node)? - cpu);
    stop.store(true, Ordering::Relaxed);
    for attacker in attackers {
        attacker.abort();
    }
    #[expect(clippy::cast_precision_loss, reason = "memory and counts")]
    Ok(Round {
        idle,
        attacked,
        memory_share: memory / memory_bytes as f64 * 100.0,
        accepted: (after.0 - before.0) as f64 / elapsed,
        refused: (after.1 - before.1) as f64 / elapsed,
        cpu: cpu / elapsed * 100.0,
    })
}

/// Connects the bystanders, and sends the first messages, which create inboxes and are not measured.
async fn connect(node: &Node) -> Result<Vec<(Link, target::To)>> {
    let (target, mut bystanders) = (target_of(node)?, Vec::new());
    for pair in 0..BYSTANDERS {
        let (from, to) = (format!("bystander-{pair}"), format!("friend-{pair}"));
        let (mut friend, _) = Link::open(&target, Transport::WebSocket, &to, 1, None).await?;
        tokio::spawn(async move {
            while friend.seen().await.is_ok() && friend.flush().await.is_ok() {}
        });
        let (link, _) = Link::open(&target, Transport::WebSocket, &from, 1, None).await?;
        bystanders.push((link, target::To::Name(to)));
    }
    measure(&mut bystanders, WARM_UP, node).await?;
    Ok(bystanders)
}

/// Runs some work while the bystanders send. Returns its result, and their p99 against that of the idle node.
pub(crate) async fn beside<T>(
    node: &Node,
    work: impl Future<Output = Result<T>>,
) -> Result<(T, f64)> {
    let mut bystanders = connect(node).await?;
    let ([_, idle], _) = measure(&mut bystanders, Duration::from_secs(5), node).await?;
    let (result, [median, busy]) = measure_during(&mut bystanders, work).await?;
    eprintln!("  idle p99 {idle:.2} ms; busy p50 {median:.2} p99 {busy:.2} ms");
    Ok((result, busy / idle))
}

/// Lets the bystanders send for a while: their p50 and p99 in ms, and the most memory that
/// the node held meanwhile, in bytes.
async fn measure(
    bystanders: &mut Vec<(Link, target::To)>,
    seconds: Duration,
    node: &Node,
) -> Result<([f64; 2], f64)> {
    let until = Instant::now() + seconds;
    let watch = async {
        let mut most: f64 = 0.0;
        while Instant::now() < until {
            most = most.max(node::anonymous_bytes(node)?);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(most)
    };
    let (most, latencies) = measure_during(bystanders, watch).await?;
    Ok((latencies, most.max(node::anonymous_bytes(node)?)))
}

/// Lets the bystanders send until some work ends: its result, and their p50 and p99 in ms.
async fn measure_during<T>(
    bystanders: &mut Vec<(Link, target::To)>,
    work: impl Future<Output = Result<T>>,
) -> Result<(T, [f64; 2])> {
    let until = Arc::new(OnceLock::new());
    let tasks: Vec<_> = std::mem::take(bystanders)
        .into_iter()
        .map(|(link, to)| tokio::spawn(bystander(link, to, Arc::clone(&until))))
        .collect();
    let result = work.await;
    until.get_or_init(Instant::now);
    let mut all = Histogram::<u64>::new_with_bounds(1, 120_000_000, 3)?;
    for task in tasks {
        let (link, to, times) = task.await??;
        bystanders.push((link, to));
        all.add(times)?;
    }
    let ms = |share| {
        #[expect(clippy::cast_precision_loss, reason = "microseconds")]
        let us = all.value_at_quantile(share) as f64;
        us / 1e3
    };
    Ok((result?, [ms(0.5), ms(0.99)]))
}

async fn bystander(
    mut link: Link,
    to: target::To,
    until: Arc<OnceLock<Instant>>,
) -> Result<(Link, target::To, Histogram<u64>)> {
    let mut times = Histogram::<u64>::new_with_bounds(1, 120_000_000, 3)?;
    let origin = Instant::now();
    let (mut due, mut req) = (origin, 0);
    while until.get().is_none_or(|it| due < *it) {
        tokio::time::sleep_until(due.into()).await;
        req += 1;
        link.queue(&message::send(req, &to, TEXT_BYTES, message::stamp(origin)));
        link.flush().await?;
        let answer = tokio::time::timeout(Duration::from_secs(60), link.answer(req));
        answer
            .await
            .context("a bystander got no answer within a minute")??;
        // Each send has its own copy, and a session that never grants credit is closed.
        if req % CREDIT_EVERY == 0 {
            let (lane, n) = (Lane::Events.into(), CREDIT_EVERY);
            link.queue(&Body::Credit(Credit { lane, n }).into());
            link.flush().await?;
        }
        times.record(u64::try_from(due.elapsed().as_micros())?.max(1))?;
        due += PACE;
    }
    Ok((link, to, times))
}
