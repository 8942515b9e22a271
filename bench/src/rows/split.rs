//! Measures how long real clients wait for SENT while three filled nodes double their shards.

use std::{ops::Range, time::Duration};

use anyhow::{Context as _, Result, ensure};
use chat_admin::{SplitRequest, SplitStage, SplitStatus};
use chat_client::admin::Admin;
use chat_tests::members::admin;
use tokio::{
    sync::mpsc,
    time::{Instant, sleep},
};

use crate::{
    loads::{steady::Steady, text::Text},
    node,
    report::{at_most, print_median},
    stored,
};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The load runs this long before anything is measured.
const WARM_UP: Duration = Duration::from_secs(3);
/// A large replica reports only the end of its trimming.
const STALLED_AFTER: Duration = Duration::from_mins(60);
const MAX_DOUBLINGS: u8 = 10;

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

/// Fills the nodes, splits under load, and prints the figures of each stage when it ends.
///
/// # Errors
/// If the split is refused, gives up or stalls, or a send is never answered.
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

    let work = async |load: &Steady| {
        // The last sends of a stage are answered during the next one, which is followed meanwhile.
        let (ended, stages) = mpsc::channel(2 * usize::from(MAX_DOUBLINGS) + 1);
        let (followed, printed) =
            tokio::join!(follow(plan, &admin, target, ended), print(load, stages));
        printed.and(followed)
    };
    let faults = Box::pin(Steady::during(&nodes, plan.rate, work)).await?;
    for (name, count) in [
        ("messages lost", faults.lost),
        ("messages doubled", faults.doubled),
        ("messages reordered", faults.reordered),
        ("messages in a wrong inbox", faults.misdelivered),
        ("messages refused", faults.refused),
        ("ERROR frames of raw sessions", faults.error_frames),
        ("connections lost", faults.disconnects),
    ] {
        at_most(name, "", 0.0, count as f64);
    }
    Ok(())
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

async fn follow(plan: &Plan, admin: &Admin, target: u32, ended: mpsc::Sender<Stage>) -> Result<()> {
    let idle = Instant::now() + WARM_UP;
    sleep(WARM_UP + Duration::from_secs(plan.idle_seconds)).await;
    let requested = Instant::now();
    ended
        .send(("before the split".to_owned(), idle..requested))
        .await?;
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
            ended.send((name, began..changed)).await?;
            began = changed;
        }
    }
    ensure!(status.shards == target, "{status}");
    Ok(())
}

async fn print(load: &Steady, mut stages: mpsc::Receiver<Stage>) -> Result<()> {
    while let Some((stage, period)) = stages.recv().await {
        let name = |what: &str| format!("{stage}: {what}");
        let seconds = |until: Instant| [(until - period.start).as_secs_f64()];
        let waits = load.waits(&period).await?;
        print_median(&name("time"), "s", &seconds(period.end));
        print_median(&name("sends"), "", &[waits.len() as f64]);
        if let Some((due, wait)) = waits.into_iter().max_by_key(|(_, wait)| *wait) {
            at_most(
                &name("longest wait for SENT"),
                "ms",
                2_000.0,
                wait.as_secs_f64() * 1e3,
            );
            print_median(&name("that wait began after"), "s", &seconds(due));
        }
    }
    Ok(())
}
