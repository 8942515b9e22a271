//! Measures how long real clients wait for SENT while three filled nodes double their shards.

use std::{
    fs,
    ops::Range,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use chat_admin::{SplitRequest, SplitStage, SplitStatus};
use chat_client::{Config, admin::Admin};
use chat_tests::{
    chatter::{Chatter, Participants, Timing},
    members::admin,
};
use chat_wire::frame::target::To;
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{sleep, timeout},
};

use crate::{
    link::{Link, Target, Transport},
    loads::{checked, text::Text},
    node::{self, Node},
    report::{at_most, print_median},
    service::{Device, Received, Session as _, names},
    stored,
};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The load runs this long before anything is measured.
const WARM_UP: Duration = Duration::from_secs(3);
/// A large replica reports only the end of its trimming.
const STALLED_AFTER: Duration = Duration::from_mins(60);
const MAX_DOUBLINGS: u8 = 10;
/// Raw sessions, which see the ERROR frames that a real client answers with a silent retry.
const PROBES: usize = 12;
const PROBE_INTERVAL: Duration = Duration::from_millis(200);
const PROBE_TIMEOUT: Duration = Duration::from_secs(120);

/// The name and the period of a stage that has ended.
type Stage = (String, Range<Instant>);

/// The flags of `bench split`.
#[derive(clap::Args)]
pub(crate) struct Plan {
    /// Messages that are stored before the split.
    #[arg(long, value_name = "SIZE", value_parser = stored::parse_size, default_value = "1M")]
    stored: u64,
    /// The content of the stored messages.
    #[arg(long, value_enum, default_value_t)]
    text: Text,
    /// How often the shards double.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=i64::from(MAX_DOUBLINGS)))]
    doublings: u8,
    /// How often the split is measured. With several rounds, each restarts the nodes from a copy of the filled data.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
    /// Sends per second during the split.
    #[arg(long, default_value_t = 300, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    rate: u32,
    /// Seconds of load before the split.
    #[arg(long, default_value_t = 10)]
    idle_seconds: u64,
    /// A setting of the nodes; may be repeated.
    #[arg(long, value_name = "NAME=VALUE")]
    set: Vec<String>,
}

/// Fills the nodes, splits under load, and prints the figures of each stage.
///
/// # Errors
/// If the split is refused, gives up or stalls, or a send is refused.
pub(crate) async fn run(plan: &Plan) -> Result<()> {
    let settings: Vec<_> = plan.set.iter().map(String::as_str).collect();
    let members = node::members(&settings)?;
    let mut nodes = members.bootstrap(3).await?;
    node::settle(&mut nodes).await?;
    let (admin, target) = (
        admin(&nodes[0]),
        u32::from(node::shards()) << plan.doublings,
    );
    // A refusal should not have to wait for the fill.
    request(&admin, target, true).await?;
    stored::fill_with(&nodes, plan.stored, plan.text).await?;
    stored::wait_for_all(&nodes).await?;
    node::settle(&mut nodes).await?;
    print_median("messages stored", "", &[plan.stored as f64]);
    let bytes = stored::segment_files(&nodes[0])?.1;
    print_median("segments of a node", "MB", &[bytes / 1e6]);

    if plan.rounds == 1 {
        return measure(plan, &nodes, &admin, target).await;
    }
    let filled = |node: &Node| node.folder().join("filled");
    nodes.iter_mut().for_each(Node::kill);
    for node in &nodes {
        fs::rename(node.data(), filled(node))?;
    }
    for _ in 0..plan.rounds {
        for node in &nodes {
            stored::copy_data(&filled(node), node.data())?;
        }
        node::restart_all_with(&mut nodes, &[]).await?;
        node::settle(&mut nodes).await?;
        stored::wait_for_all(&nodes).await?;
        measure(plan, &nodes, &admin, target).await?;
        for node in &mut nodes {
            node.kill();
            fs::remove_dir_all(node.data())?;
        }
    }
    Ok(())
}

async fn measure(plan: &Plan, nodes: &[Node], admin: &Admin, target: u32) -> Result<()> {
    let spread = checked::participants(nodes, plan.rate)?;
    let participants = Participants {
        has_groups: true,
        // Each client stays with its node.
        config: Box::new(move |person, name, device| Config {
            others: Vec::new(),
            ..(spread.config)(person, name, device)
        }),
        ..spread
    };
    let load = Chatter::begin_with(participants).await?;
    let stop = watch::Sender::new(false);
    let mut probes = JoinSet::new();
    for (name, node) in names("probe", PROBES).iter().zip(nodes.iter().cycle()) {
        let server = Target::trusting(node.address(), None)?;
        let (link, _) = Link::open(&server, Transport::WebSocket, name, 1, None).await?;
        let to = To::Name(format!("{name}-partner"));
        probes.spawn(count_errors(Device::new(link), to, stop.subscribe()));
    }
    let mut stages = Vec::new();
    // The figures of the finished stages are printed even if a later one stalls.
    let followed = follow(plan, admin, target, &mut stages).await;
    // An error below would otherwise hide this cause.
    if let Err(error) = &followed {
        eprintln!("{error:#}");
    }
    stop.send_replace(true);
    let errors = probes.join_all().await.into_iter().sum::<Result<u32>>();
    let disconnects: u32 = load
        .take_disruptions()
        .iter()
        .map(|it| it.disconnects)
        .sum();
    let (report, timings) = load.check().await?;
    eprintln!("{report}");
    for stage in &stages {
        print(stage, &timings.waits_from_due);
    }
    for (name, count) in [
        ("messages lost", report.lost),
        ("other violations", report.total() - report.lost),
        ("sends without an answer", report.unknown as u64),
        ("connections lost", disconnects.into()),
    ] {
        at_most(name, "", 0.0, count as f64);
    }
    at_most("ERROR frames of raw sessions", "", 0.0, errors?.into());
    followed
}

/// Sends one message at a time until it is stopped, and returns how many were refused.
async fn count_errors(mut probe: Device, to: To, stop: watch::Receiver<bool>) -> Result<u32> {
    let mut errors = 0;
    for stamp in (1..).take_while(|_| !*stop.borrow()) {
        probe.send(&to, stamp);
        probe.flush().await?;
        loop {
            let received = timeout(PROBE_TIMEOUT, probe.next()).await;
            match received.context("a probe gets no answer")?? {
                Received::Sent => break,
                Received::Refused(why) => {
                    eprintln!("a probe was refused: {why}");
                    errors += 1;
                    break;
                }
                Received::Messages(..) | Received::Other => {}
            }
        }
        sleep(PROBE_INTERVAL).await;
    }
    Ok(errors)
}

/// A replica that lags for a moment makes the cluster refuse, so the request is repeated for 5 s.
async fn request(admin: &Admin, target: u32, dry_run: bool) -> Result<SplitStatus> {
    let deadline = Instant::now() + Duration::from_secs(5);
    loop {
        let answer = admin.split(&SplitRequest::new(target, dry_run)).await;
        if answer.is_ok() || Instant::now() > deadline {
            return Ok(answer.context("the split was refused")?.status);
        }
        sleep(10 * POLL_INTERVAL).await;
    }
}

/// `None` once the split has ended.
fn stage_name(status: &SplitStatus) -> Option<String> {
    let (shards, stage) = match status.stage {
        SplitStage::Preparing => (2 * status.shards, "preparing and splitting"),
        SplitStage::Splitting => (status.shards, "preparing and splitting"),
        SplitStage::Trimming => (status.shards, "trimming"),
        _ => return None,
    };
    Some(format!("{} to {shards} shards, {stage}", shards / 2))
}

async fn follow(plan: &Plan, admin: &Admin, target: u32, stages: &mut Vec<Stage>) -> Result<()> {
    let idle = Instant::now() + WARM_UP;
    sleep(WARM_UP + Duration::from_secs(plan.idle_seconds)).await;
    let requested = Instant::now();
    stages.push(("before the split".to_owned(), idle..requested));
    let mut status = request(admin, target, false).await?;
    let (mut began, mut changed) = (requested, requested);
    while let Some(name) = stage_name(&status) {
        ensure!(changed.elapsed() < STALLED_AFTER, "no progress: {status}");
        sleep(POLL_INTERVAL).await;
        let newer = admin.split_status().await?;
        if newer.topology_revision > status.topology_revision {
            (status, changed) = (newer, Instant::now());
            eprintln!("{:.1} s: {status}", requested.elapsed().as_secs_f64());
        }
        if stage_name(&status).as_ref() != Some(&name) {
            stages.push((name, began..changed));
            began = changed;
        }
    }
    ensure!(status.shards == target, "{status}");
    Ok(())
}

fn print(stage: &Stage, waits: &[Timing]) {
    let (stage, period) = stage;
    let name = |what: &str| format!("{stage}: {what}");
    let seconds = |until: Instant| [(until - period.start).as_secs_f64()];
    let waits = Vec::from_iter(waits.iter().filter(|(due, _)| period.contains(due)));
    print_median(&name("time"), "s", &seconds(period.end));
    print_median(&name("sends"), "", &[waits.len() as f64]);
    if let Some(&(due, wait)) = waits.into_iter().max_by_key(|(_, wait)| *wait) {
        at_most(
            &name("longest wait for SENT"),
            "ms",
            2_000.0,
            wait.as_secs_f64() * 1e3,
        );
        print_median(&name("that wait began after"), "s", &seconds(due));
    }
}
