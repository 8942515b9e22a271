//! Measures what automatic backups cost. Two nodes with a bucket each run side by side, and only one has the schedule.
//!
//! The figures for a day assume the default interval. They leave out the daily verification, which downloads one backup.

use std::{
    fs, slice,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use chat_tests::{bucket::Bucket, members::admin};
use tokio::time::sleep;

use super::backup::back_up;
use crate::{
    loads::paced,
    node::{self, Node},
    report::{at_most, print_median},
    service::Chat,
    stored,
    usage::Usage,
};

const DAY_S: f64 = 86_400.0;
const DEFAULT_INTERVAL_S: u32 = 300;
/// The backups that the default policy keeps after a month. As many minutes pass between two full checks.
const KEPT: u32 = 64;

/// The flags of `bench backup-schedule`.
#[derive(clap::Args)]
pub(crate) struct Plan {
    /// Messages that are stored before the measurement.
    #[arg(long, value_name = "SIZE", value_parser = stored::parse_size, default_value = "1M")]
    stored: u64,
    /// Sends per second.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..))]
    rate: u32,
    /// Seconds between two backups. A shorter interval overstates the CPU and the bytes under load.
    #[arg(long, default_value_t = DEFAULT_INTERVAL_S, value_parser = clap::value_parser!(u32).range(3..))]
    interval: u32,
    /// The intervals that are measured, when idle and again under load.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u32).range(1..))]
    intervals: u32,
}

/// What a bucket has served.
#[derive(Clone, Copy)]
struct Traffic {
    backups: f64,
    /// The requests for the lease, which do not depend on the backups.
    lease_requests: f64,
    requests: f64,
    uploaded_bytes: f64,
    downloaded_bytes: f64,
    seconds: f64,
}

impl Traffic {
    /// Counts the traffic while `work` runs.
    async fn during<T>(
        bucket: &Bucket,
        work: impl Future<Output = Result<T>>,
    ) -> Result<(Self, T)> {
        let bytes = || {
            let state = bucket.state();
            [state.uploaded_bytes, state.downloaded_bytes]
        };
        bucket.state().requests.clear();
        let (began, before) = (Instant::now(), bytes());
        let result = work.await?;
        let all = std::mem::take(&mut bucket.state().requests);
        let after = bytes();
        let count = |holds: fn(&str) -> bool| all.iter().filter(|it| holds(it)).count() as f64;
        let lease_requests = count(|it| it.contains(" owners/") || it.contains(" renewals/"));
        let traffic = Self {
            backups: count(|it| it.starts_with("PUT") && it.contains("/backups/")),
            lease_requests,
            requests: all.len() as f64 - lease_requests,
            uploaded_bytes: (after[0] - before[0]) as f64,
            downloaded_bytes: (after[1] - before[1]) as f64,
            seconds: began.elapsed().as_secs_f64(),
        };
        ensure!(traffic.backups > 0.0, "no backup was taken");
        Ok((traffic, result))
    }

    fn print(self, name: &str, backups_a_day: f64) {
        let times = backups_a_day / self.backups;
        let print = |what, unit, value| print_median(&format!("{name}: {what}"), unit, &[value]);
        print("measured backups", "", self.backups);
        print("requests a day", "", self.requests * times);
        print(
            "downloaded a day",
            "MB",
            self.downloaded_bytes * times / 1e6,
        );
    }
}

async fn start(
    plan: &Plan,
    bucket: &Bucket,
    key_file: &std::path::Path,
    interval: u32,
) -> Result<Node> {
    let of_bucket = bucket.serve(key_file)?;
    let interval = format!("backup.interval_s={interval}");
    // Twelve backups are those of the last hour, so that each further one expires another, as it does by default.
    let own = [
        &*interval,
        "backup.keep_last=12",
        "backup.verify_interval_s=0",
    ];
    let settings = [&of_bucket.each_ref().map(String::as_str)[..], &own].concat();
    let options = node::options(None, &[node::RAISED_LIMITS, &settings].concat())?;
    let mut node = Node::spawn(options.with_admin_token())?;
    node::wait_ready(&mut node).await?;
    sleep(node::FIRST_SCAN).await;
    stored::fill(slice::from_ref(&node), plan.stored).await?;
    stored::wait_for_compaction(&node).await?;
    Ok(node)
}

/// Prints each figure.
///
/// # Errors
/// If a backup or a send fails.
pub(crate) async fn run(plan: &Plan) -> Result<()> {
    let folder = tempfile::tempdir().context("a folder for the key")?;
    let key_file = folder.path().join("key");
    fs::write(&key_file, "any key")?;
    let bucket = Bucket::default();
    let without = start(plan, &Bucket::default(), &key_file, 0).await?;
    let with = start(plan, &bucket, &key_file, plan.interval).await?;
    let first = back_up(&with).await?;
    print_median("size of a backup", "MB", &[first.total_bytes as f64 / 1e6]);

    // The last backup needs a moment after its interval.
    let seconds = u64::from(plan.interval * plan.intervals + plan.interval.min(20) / 2);
    let backups_a_day = DAY_S / f64::from(DEFAULT_INTERVAL_S);
    let idle_cpu_us = async |node: &Node| {
        let process = [node::process(node)?];
        let before = Usage::of(&process)?;
        sleep(Duration::from_secs(seconds)).await;
        anyhow::Ok(Usage::of(&process)?.each_since(&before, seconds).cpu_us)
    };
    let ((idle, with_us), without_us) = tokio::try_join!(
        Traffic::during(&bucket, idle_cpu_us(&with)),
        idle_cpu_us(&without)
    )?;
    print_median(
        "idle: CPU in a second without the schedule",
        "µs",
        &[without_us],
    );
    at_most(
        "idle: more CPU with the schedule",
        "%",
        5.0,
        100.0 * (with_us / without_us - 1.0),
    );
    print_median(
        "lease: requests a day",
        "",
        &[idle.lease_requests * DAY_S / idle.seconds],
    );
    idle.print("idle", backups_a_day);
    let uploaded = idle.uploaded_bytes * backups_a_day / idle.backups;
    print_median("idle: uploaded a day", "MB", &[uploaded / 1e6]);

    let load = async |node| {
        paced::round(&Chat::at(slice::from_ref(node))?, plan.rate.into(), seconds).await
    };
    let ((loaded, round), control) =
        tokio::try_join!(Traffic::during(&bucket, load(&with)), load(&without))?;
    print_median("under load: delivered a second", "", &[round.delivered]);
    loaded.print("under load", backups_a_day);
    print_median(
        "under load: uploaded a day",
        "MB",
        &[loaded.uploaded_bytes * DAY_S / loaded.seconds / 1e6],
    );
    print_median(
        "CPU of a message without the schedule",
        "µs",
        &[control.cost.cpu_us],
    );
    let more = 100.0 * (round.cost.cpu_us / control.cost.cpu_us - 1.0);
    at_most("more CPU with the schedule", "%", 5.0, more);
    full_check(with, &bucket).await
}

/// A full check among as many backups as the default policy keeps.
async fn full_check(mut node: Node, bucket: &Bucket) -> Result<()> {
    let settings = ["backup.interval_s=0", &format!("backup.keep_last={KEPT}")];
    node::restart_all_with(slice::from_mut(&mut node), &settings).await?;
    let mut last = back_up(&node).await?.backup;
    while admin(&node).backups().await?.backups.len() < KEPT as usize {
        last = back_up(&node).await?.backup;
    }
    for manifest in bucket.keys(&last) {
        let marker = manifest.replace(".json", ".recheck");
        bucket.state().objects.insert(marker, Vec::new());
    }
    let (check, _) = Traffic::during(bucket, back_up(&node)).await?;
    check.print("full checks", DAY_S / f64::from(KEPT * 60));
    Ok(())
}
