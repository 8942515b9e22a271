//! `bench bystanders --cluster`: three nodes in memory cgroups serve a quiet app beside each heavy load of another app.

mod backend;
mod crowd;
mod quiet;

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use chat_tests::cgroup::Cgroup;
use crowd::Crowd;
use quiet::Quiet;
use serde_json::Value;
use tokio::{task::JoinSet, time::sleep};

use super::Plan;
use crate::{
    node::{self, Node},
    report::{Threshold, at_most, print_median},
    rows::target,
};

/// The loads, in the order in which they run.
const LOADS: [&str; 6] = ["group", "groups", "channel", "batches", "import", "return"];
/// The groups of a load that has many.
const GROUPS: usize = 32;
/// A device may send about two messages a second to a group of 1,000.
const LEGAL_RATE: f64 = 1.9 * crowd::MEMBERS as f64;
const WARM_UP: Duration = Duration::from_secs(2);
/// A new cluster is slow while it prepares its WAL files, which would flatter the ratios.
const SETTLING: Duration = Duration::from_secs(20);
/// The benchmarks raise these limits otherwise.
const DEFAULT_LIMITS: [&str; 3] = [
    "limits.sends_per_second=100",
    "limits.sends_burst=200",
    "limits.new_inboxes_per_hour=5000",
];

/// Runs each load on a new cluster.
pub(super) async fn run(plan: &Plan) -> Result<()> {
    let is_known = |name: &String| LOADS.contains(&name.as_str());
    ensure!(
        plan.only.iter().all(is_known),
        "unknown load: choose from {}",
        LOADS.join(", ")
    );
    for threads in &plan.threads {
        for load in LOADS
            .into_iter()
            .filter(|it| plan.only.is_empty() || plan.only.iter().any(|name| name == it))
        {
            let cgroups: Result<Vec<_>> = (0..3)
                .map(|_| Cgroup::create(plan.memory_mib.unwrap_or(512)))
                .collect();
            let cgroups = cgroups.context("cannot create a memory cgroup: run this as root")?;
            let (name, threads) = (
                format!("{load}, {threads} threads"),
                format!("shards.threads={threads}"),
            );
            let settings = DEFAULT_LIMITS.into_iter().chain([threads.as_str()]);
            let settings = Vec::from_iter(settings.chain(plan.set.iter().map(String::as_str)));
            let mut nodes = node::prepare_three(plan.chatd.as_deref(), &settings, node::shards())?;
            for (node, cgroup) in nodes.iter_mut().zip(&cgroups) {
                node.options_mut().wrapper = cgroup.wrapper();
            }
            let mut nodes = node::settled(nodes).await?;
            let period = Duration::from_secs(plan.seconds.unwrap_or(60));
            let outcome = measure(&name, load, period, &mut nodes).await;
            let kills = cgroups.iter().map(Cgroup::oom_kills).sum::<Result<u64>>()?;
            at_most(&format!("{name}: OOM kills"), "", 0.0, kills as f64);
            outcome.with_context(|| name)?;
        }
    }
    Ok(())
}

async fn measure(name: &str, load: &str, period: Duration, nodes: &mut [Node]) -> Result<()> {
    // The sessions do not reconnect, so they avoid the node that is killed.
    let targets = [target(&nodes[0])?, target(&nodes[1])?];
    let apis = [node::api_of(&nodes[0])?, node::api_of(&nodes[1])?];
    let count = if matches!(load, "group" | "channel") {
        1
    } else {
        GROUPS
    };
    let groups = backend::create_groups(&apis[0], count, load == "channel").await?;
    let (crowd, quiet) = (
        Crowd::join(&targets, &groups).await?,
        Quiet::start(&targets, &apis[0]).await?,
    );
    sleep(SETTLING).await;
    let calm = quiet.measure(period / 3).await?;

    let mut backends = JoinSet::new();
    if load == "return" {
        nodes[2].kill();
    }
    if matches!(load, "batches" | "return") {
        backend::post_batches(&mut backends, &apis, &groups, &crowd.counts);
    }
    if matches!(load, "import" | "return") {
        backend::import(&mut backends, &apis);
    }
    crowd.set_rate(if matches!(load, "batches" | "import") {
        0.0
    } else {
        LEGAL_RATE
    });
    if load == "return" {
        sleep(period).await;
        nodes[2].launch()?;
    }
    let terms = sum_of_terms(&nodes[0]).await?;
    sleep(WARM_UP).await;
    let (loaded, heavy, memory) = tokio::join!(
        quiet.measure(period),
        crowd.measure(period),
        peak_memory(nodes, period)
    );
    let loaded = loaded?;

    let figure = |what: &str| format!("{name}: {what}");
    loaded.print(name, &calm);
    print_median(
        &figure("highest memory"),
        "MiB",
        &[memory? / f64::from(1 << 20)],
    );
    heavy.print(name);
    if load == "return" {
        node::wait_ready(&mut nodes[2]).await?;
    } else {
        at_most(
            &figure("lost leaders"),
            "",
            0.0,
            (sum_of_terms(&nodes[0]).await? - terms) as f64,
        );
    }
    if load == "group" {
        let mut peak = heavy.delivered;
        for factor in [1.0, 1.25, 2.0] {
            crowd.set_rate(factor * heavy.accepted);
            sleep(2 * WARM_UP).await;
            peak = peak.max(crowd.measure(period / 6).await.delivered);
        }
        Threshold::at_least(figure("deliveries against the peak"), "×", (0.8, 0.8))
            .print(&[heavy.delivered / peak]);
    }
    if let Some(ended) = backends.try_join_next() {
        ended??;
    }
    backends.shutdown().await;
    crowd.finish(load != "channel").await
}

async fn sum_of_terms(node: &Node) -> Result<u64> {
    let report: Value = serde_json::from_str(&node::get(node, "/v1/node").await?)?;
    let shards = report["shards"]
        .as_array()
        .context("the node reports no shards")?;
    Ok(shards.iter().filter_map(|it| it["term"].as_u64()).sum())
}

/// The most anonymous memory that a node has during a period.
async fn peak_memory(nodes: &[Node], period: Duration) -> Result<f64> {
    let mut peak = 0.0;
    for _ in 0..period.as_millis() / 200 {
        sleep(Duration::from_millis(200)).await;
        for node in nodes {
            peak = node::anonymous_bytes(node)?.max(peak);
        }
    }
    Ok(peak)
}
