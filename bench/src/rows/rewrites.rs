//! Measures how fast one idle node merges its segments, trims them after a doubling, and purges an erased user from them.

use std::{
    path::PathBuf,
    slice,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use chat_admin::SplitRequest;
use chat_tests::{members::admin, port::own_port};
use serde_json::json;
use tokio::time::sleep;

use crate::{
    backend::call,
    loads::fill::sender_names,
    node::{self, Node},
    report::{Threshold, print_median},
    stored::{self, MERGED},
    usage::ThreadTimes,
};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The work has ended when the compaction threads have been idle for this long.
const QUIET: Duration = Duration::from_secs(4);
const BEGINS_WITHIN: Duration = Duration::from_secs(60);

/// The flags of `bench rewrites`.
#[derive(clap::Args)]
pub(crate) struct Plan {
    /// Messages that are stored while compaction is paused.
    #[arg(long, value_name = "SIZE", value_parser = stored::parse_size, default_value = "1M")]
    stored: u64,
    /// The binary to measure, instead of the `chatd` beside this one.
    #[arg(long, value_name = "PATH")]
    chatd: Option<PathBuf>,
}

/// Prints the bytes that each kind of work writes in a second, and their CPU time.
///
/// # Errors
/// If a request is refused, or its work does not begin.
pub(crate) async fn run(plan: &Plan) -> Result<()> {
    let api = node::at(own_port()?).to_string();
    let mut members = node::members(&[
        "cluster.replicas=1",
        &format!("api.listen={api}"),
        "compaction.bytes_per_second=0",
    ])?;
    members.options.binary = plan
        .chatd
        .as_ref()
        .map(|it| it.canonicalize())
        .transpose()?;
    let mut nodes = members.bootstrap(1).await?;
    sleep(node::FIRST_SCAN).await;
    stored::fill(&nodes, plan.stored).await?;
    let node = &mut nodes[0];
    let unpaused = [
        &format!("compaction.bytes_per_second={}", 64 << 20)[..],
        "erase.deadline_s=40",
    ];
    node::restart_all_with(slice::from_mut(node), &unpaused).await?;
    let merge = measure(node, "merge").await?;

    // A doubling starts an unfinished purge round again, so it comes first.
    let request = SplitRequest::new(2 * u32::from(node::shards()), false);
    admin(node).split(&request).await?;
    let trimming = measure(node, "trimming").await?;

    let path = format!("default/users/{}/erasures", sender_names()[0]);
    call(&api, "POST", &path, &json!({})).await?;
    let purge = measure(node, "purge").await?;
    for (name, rate) in [("purge", purge), ("trimming", trimming)] {
        Threshold::at_least(format!("{name} against a merge"), "×", (0.4, 0.4))
            .print(&[rate / merge]);
    }
    Ok(())
}

/// Follows the compaction threads from their first work to their last, and returns the MB that they write in a second.
async fn measure(node: &Node, work: &str) -> Result<f64> {
    let process = [node::process(node)?];
    let times = || ThreadTimes::named(&process, "compaction");
    let (asked, first_times, first_bytes) =
        (Instant::now(), times(), stored::metric(node, MERGED).await?);
    let (mut busy, mut previous) = (None, times());
    while busy.is_none_or(|(_, last): (_, Instant)| last.elapsed() < QUIET) {
        ensure!(
            busy.is_some() || asked.elapsed() < BEGINS_WITHIN,
            "no {work} begins"
        );
        let began = Instant::now();
        sleep(POLL_INTERVAL).await;
        let now = times();
        if now.most_since(&previous) > POLL_INTERVAL.as_secs_f64() / 10.0 {
            busy = Some((busy.map_or(began, |(first, _)| first), Instant::now()));
        }
        previous = now;
    }
    let megabytes = (stored::metric(node, MERGED).await? - first_bytes) / 1e6;
    let rate = megabytes / busy.map_or(0.0, |(first, last)| (last - first).as_secs_f64());
    let cpu_ms = 1e3 * times().seconds_since(&first_times)? / megabytes;
    print_median(&format!("{work}: written"), "MB", &[megabytes]);
    print_median(&format!("{work}: rate"), "MB/s", &[rate]);
    print_median(&format!("{work}: CPU for each MB"), "ms", &[cpu_ms]);
    Ok(rate)
}
