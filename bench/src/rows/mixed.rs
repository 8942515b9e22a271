//! `bench mixed`: the realistic workload on one node and on three, also after a restart with cold files.

use std::{path::PathBuf, sync::Arc};

use anyhow::Result;

use crate::{
    loads::mixed::{Pace, Population, Round, Size},
    node,
    report::{print_latency, print_median},
    service::Chat,
    stored,
};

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
    /// Seconds of that load, before the restart and again after it.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// The binary to measure, instead of the `chatd` beside this one.
    #[arg(long, value_name = "PATH")]
    chatd: Option<PathBuf>,
    /// The number of shards.
    #[arg(long, default_value_t = node::SHARDS)]
    shards: usize,
    /// A setting of the nodes, `name=value`; may be repeated.
    #[arg(long, value_name = "SETTING")]
    set: Vec<String>,
}

/// Runs the command.
///
/// # Errors
/// If the load fails.
pub(crate) async fn run(plan: &Plan) -> Result<()> {
    let shards = format!("cluster.shards={}", plan.shards);
    let settings: Vec<_> = plan
        .set
        .iter()
        .chain([&shards])
        .map(String::as_str)
        .collect();
    for count in &plan.nodes {
        let (label, mut nodes) = match (count.as_str(), plan.chatd.as_deref()) {
            ("1", chatd) => ("one node", vec![node::start(chatd, &settings).await?]),
            (_, chatd) => {
                let nodes = node::prepare_three(chatd, &settings, plan.shards, 3)?;
                ("three nodes", node::settled(nodes).await?)
            }
        };
        let chat = Arc::new(Chat::at(&nodes)?);
        let users = Population::create(&chat, plan.size).await?;
        users.run(&chat, Pace::UntilStored(plan.stored / 2)).await?;
        let full = users.run(&chat, Pace::UntilStored(plan.stored)).await?;
        print_cost(&format!("{label}, full speed"), &full);
        let memory = node::anonymous_bytes(&nodes[0])? / f64::from(1 << 20);
        print_median(&format!("{label}: memory of a node"), "MiB", &[memory]);
        for node in &nodes {
            stored::wait_for_compaction(node).await?;
        }
        let (rate, seconds) = (plan.rate, plan.seconds);
        let paced = |warms_up| Pace::Fixed {
            rate,
            seconds,
            warms_up,
        };
        print(
            &format!("{label}, warm"),
            &users.run(&chat, paced(true)).await?,
        );

        nodes.iter_mut().for_each(node::Node::kill);
        nodes.iter().try_for_each(|it| stored::evict(it.data()))?;
        let nodes = node::settled(nodes).await?;
        let chat = Arc::new(Chat::at(&nodes)?);
        print(
            &format!("{label}, cold"),
            &users.run(&chat, paced(false)).await?,
        );
    }
    Ok(())
}

fn print_cost(row: &str, round: &Round) {
    let rate = round.messages as f64 / round.seconds;
    print_median(&format!("{row}: messages"), "1/s", &[rate]);
    print_median(&format!("{row}: CPU a message"), "µs", &[round.cost.cpu_us]);
}

fn print(row: &str, round: &Round) {
    print_cost(row, round);
    let latencies = &round.latencies;
    print_latency(&format!("{row}: delivery"), &latencies.delivery);
    print_latency(&format!("{row}: first screen"), &latencies.first_screen);
    print_latency(&format!("{row}: history page"), &latencies.history);
}
