//! Group delivery on new three-node clusters without a fault. No message may wait for the outbox
//! resend timer.

use std::{path::PathBuf, time::Duration};

use anyhow::Result;
use serde_json::json;

use crate::{
    loads::group,
    meter,
    node::{self, Node},
    report::{Threshold, print_highest, round},
    service::Chat,
};

const RESENDS: &str = "chatd_outbox_resends_total";
const TRANSFERS: &str = "chatd_leader_transfers_total";

/// The command line of `bench group-resends`.
#[derive(clap::Args)]
pub(crate) struct Plan {
    /// Clusters to start, one after the other.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..))]
    runs: u32,
    /// Seconds of load on each. A new cluster moves leaders 10 s after its start.
    #[arg(long, default_value_t = 12, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// Members of the group. Their clients are spread over the nodes.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u16).range(2..))]
    members: u16,
    /// Delay of the third node's start. The other two elect leaders meanwhile, as they can after a
    /// bootstrap, and transfer the third node's shards to it under the load.
    #[arg(long, default_value_t = 2_000)]
    late_ms: u64,
    /// The binary to measure, instead of the `chatd` beside this one.
    #[arg(long, value_name = "PATH")]
    chatd: Option<PathBuf>,
    /// A setting of the nodes, `name=value`; may be repeated.
    #[arg(long, value_name = "SETTING")]
    set: Vec<String>,
}

/// Prints one line for each run, and then the worst run.
///
/// # Errors
/// If a cluster does not start, or a member does not receive a message.
pub(crate) async fn run(plan: &Plan) -> Result<()> {
    let settings: Vec<_> = plan.set.iter().map(String::as_str).collect();
    let (mut slowest, mut resends) = (Vec::new(), Vec::new());
    for run in 1..=plan.runs {
        let late = Duration::from_millis(plan.late_ms);
        let mut nodes = node::prepare_three(plan.chatd.as_deref(), &settings, node::shards(), 3)?;
        nodes[..2].iter_mut().try_for_each(Node::launch)?;
        tokio::time::sleep(late).await;
        nodes[2].launch()?;
        for node in &mut nodes {
            node::wait_ready(node).await?;
        }
        let chat = Chat::at(&nodes)?;
        let load = group::round(&chat, plan.members.into(), plan.seconds);
        let (found, counted) = meter::during(&nodes, load).await?;
        // A binary without the metric reports null.
        let line = json!({
            "run": run, "p50_ms": round(found.last_ms), "slowest_ms": round(found.slowest_ms),
            "resends": counted.all(RESENDS), "leader_transfers": counted.all(TRANSFERS),
            "new_terms": counted.elections(),
        });
        println!("{line}");
        slowest.push(found.slowest_ms);
        resends.push(counted.all(RESENDS));
    }
    let row = format!("three nodes, group of {}", plan.members);
    print_highest(&format!("{row}: slowest delivery"), "ms", &slowest);
    Threshold::at_most(format!("{row}: outbox resends, worst run"), "", (0.0, 0.0))
        .print_worst(&resends);
    Ok(())
}
