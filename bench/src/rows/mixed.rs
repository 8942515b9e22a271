//! `bench mixed`: the realistic workload on one node and on three, also after a restart with cold files.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::{Context as _, Result};
use chat_tests::cgroup::Cgroup;

use crate::{
    loads::mixed::{Pace, Population, Round, Size},
    node::{self, Node},
    report::print_median,
    service::Chat,
    stored,
    turns::{self, Figure, Series},
};

const MIB: f64 = (1 << 20) as f64;

/// The flags of `bench mixed`.
#[derive(clap::Args)]
pub(crate) struct Plan {
    /// The sizes of the clusters.
    #[arg(long, value_delimiter = ',', value_parser = ["1", "3"], default_values = ["1", "3"])]
    nodes: Vec<String>,
    #[command(flatten)]
    size: Size,
    /// Messages that are sent at full speed. The second half is measured.
    #[arg(long, value_name = "SIZE", value_parser = stored::parse_size, default_value = "600k")]
    stored: u64,
    /// Requests a second at which the latencies are measured.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..))]
    rate: u32,
    /// Seconds of that load in a round.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// The binary to measure, instead of the `chatd` beside this one.
    #[arg(long, value_name = "PATH")]
    chatd: Option<PathBuf>,
    /// Another chatd, whose nodes take the load in alternate rounds.
    #[arg(long, value_name = "PATH")]
    before: Option<PathBuf>,
    /// Rounds of each load, except the one after the restart.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
    /// Restarts each node with this memory limit, and then repeats the warm rounds. It needs root.
    #[arg(long, conflicts_with = "before")]
    limit_mib: Option<u64>,
    /// A setting of the nodes, `name=value`; may be repeated.
    #[arg(long, value_name = "SETTING")]
    set: Vec<String>,
}

/// The nodes of one binary, and their users.
struct Side {
    label: String,
    nodes: Vec<Node>,
    users: Arc<Population>,
}

/// Runs the command.
///
/// # Errors
/// If the load fails.
pub(crate) async fn run(plan: &Plan) -> Result<()> {
    let (rate, seconds) = (plan.rate, plan.seconds);
    let paced = |warms_up| {
        move |_: &Side| Pace::Fixed {
            rate,
            seconds,
            warms_up,
        }
    };
    for count in &plan.nodes {
        let count = count.parse()?;
        let cgroups: Result<Vec<_>> = (0..count)
            .filter_map(|_| plan.limit_mib)
            .map(Cgroup::create)
            .collect();
        let cgroups = cgroups.context("cannot create a memory cgroup: run this as root")?;
        let mut sides = vec![start(plan, count, plan.chatd.as_deref(), "").await?];
        if let Some(before) = &plan.before {
            sides.push(start(plan, count, Some(before), " before").await?);
        }
        let step = plan.stored / 2 / u64::from(plan.rounds);
        let full = |side: &Side| Pace::UntilStored(side.users.counts()[0] + step);
        measure(&sides, "full speed", plan.rounds, full).await?;
        measure(&sides, "warm", plan.rounds, paced(true)).await?;

        sides.truncate(1);
        restart_cold(&mut sides[0].nodes, &cgroups).await?;
        measure(&sides, "cold", 1, paced(false)).await?;
        if let Some(mib) = plan.limit_mib {
            measure(&sides, &format!("in {mib} MiB"), plan.rounds, paced(true)).await?;
        }
    }
    Ok(())
}

/// Starts the nodes, and stores the first half of the messages.
async fn start(plan: &Plan, count: usize, chatd: Option<&Path>, suffix: &str) -> Result<Side> {
    let settings: Vec<_> = plan.set.iter().map(String::as_str).collect();
    let (label, nodes) = if count == 1 {
        ("one node", vec![node::start(chatd, &settings).await?])
    } else {
        ("three nodes", node::start_three(chatd, &settings).await?)
    };
    let chat = Arc::new(Chat::at(&nodes)?);
    let users = Population::create(&chat, plan.size).await?;
    users.run(&chat, Pace::UntilStored(plan.stored / 2)).await?;
    stored::wait_for_all(&nodes).await?;
    let label = format!("{label}{suffix}");
    Ok(Side {
        label,
        nodes,
        users,
    })
}

async fn restart_cold(nodes: &mut [Node], cgroups: &[Cgroup]) -> Result<()> {
    if !cgroups.is_empty() {
        // The unflushed entries might not fit into the limit.
        stored::flushed_bytes(nodes).await?;
    }
    nodes.iter_mut().for_each(Node::kill);
    for (node, cgroup) in nodes.iter_mut().zip(cgroups) {
        node.options_mut().wrapper = cgroup.wrapper();
    }
    nodes.iter().try_for_each(|it| stored::evict(it.data()))?;
    node::restart_all_with(nodes, &[]).await?;
    node::settle(nodes).await
}

/// Runs interleaved rounds of a load, and prints their figures.
async fn measure(
    sides: &[Side],
    load: &str,
    rounds: u16,
    pace: impl Fn(&Side) -> Pace,
) -> Result<()> {
    let mut all = Vec::new();
    for at in turns::order(sides.len(), rounds.into()) {
        let side = &sides[at];
        let chat = Arc::new(Chat::at(&side.nodes)?);
        let round = side.users.run(&chat, pace(side)).await?;
        Series::add(&mut all, at, figures(load, &round, &side.nodes[0])?);
        stored::wait_for_all(&side.nodes).await?;
    }
    for series in &all {
        for (at, side) in sides.iter().enumerate() {
            let (Figure { name, unit, .. }, spread) = (
                &series.figure,
                series.of(at).context("a side has no round")?,
            );
            print_median(&format!("{}, {name}", side.label), unit, &spread.rounds);
        }
    }
    Ok(())
}

fn figures(load: &str, round: &Round, node: &Node) -> Result<Vec<Figure>> {
    let mut figures = vec![
        Figure::rate(load, "messages", round.messages as f64 / round.seconds),
        Figure::new(load, "CPU a message", "µs", round.cost.cpu_us),
        Figure::new(
            load,
            "memory of a node",
            "MiB",
            node::anonymous_bytes(node)? / MIB,
        ),
        Figure::new(
            load,
            "segments of a node",
            "MiB",
            stored::segment_files(node)?.1 / MIB,
        ),
    ];
    let latencies = &round.latencies;
    for (what, micros) in [
        ("delivery", &latencies.delivery),
        ("first screen", &latencies.first_screen),
        ("history page", &latencies.history),
    ] {
        for percent in [50, 99] {
            let ms = micros.value_at_percentile(percent.into()) as f64 / 1e3;
            figures.push(Figure::new(load, &format!("{what} p{percent}"), "ms", ms));
        }
    }
    Ok(figures)
}
