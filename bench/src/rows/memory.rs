//! `bench memory`: three nodes in memory cgroups store several times their limit. Meanwhile they serve the realistic
//! workload and bursts of API batches, and go through a kill, snapshots and a backup.

use std::{
    fmt::Write as _,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use chat_proto::ids::mix64;
use chat_tests::{cgroup::Cgroup, members::TOKEN};
use futures_util::future::join_all;
use serde_json::{Value, json};
use tokio::{task::JoinSet, time::sleep};

use super::backup::back_up;
use crate::{
    backend,
    loads::{
        checked,
        mixed::{Pace, Population, Size},
    },
    node::{self, Node},
    report::print_median,
    service::Chat,
    stored::metric,
};

const MIB: f64 = (1 << 20) as f64;
/// The users to whom the backend writes.
const RECEIVERS: u64 = 4_000;
/// A burst has this many batches of 1,000 short messages.
const BURST_BATCHES: usize = 200;
/// The scenario fails if no data is stored for this long.
const MAX_STALL: Duration = Duration::from_secs(120);

/// The flags of `bench memory`.
#[derive(clap::Args)]
pub(crate) struct Plan {
    /// The memory limit of each node.
    #[arg(long, default_value_t = 256)]
    limit_mib: u64,
    /// The segments of each node grow to this multiple of the limit.
    #[arg(long, default_value_t = 4.0)]
    times: f64,
    #[command(flatten)]
    size: Size,
    /// Requests a second of the realistic workload.
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..))]
    rate: u32,
}

/// An app's backend, which counts the acknowledged messages of each receiver.
struct Backend {
    apis: [String; 2],
    acknowledged: Vec<AtomicU64>,
    refused: AtomicU64,
    draws: AtomicU64,
}

impl Backend {
    fn random(&self) -> u64 {
        mix64(self.draws.fetch_add(1, Relaxed) + 1)
    }

    /// Posts one batch, each of whose messages has so many random words.
    async fn post(&self, api: usize, messages: usize, words: usize) {
        let receivers: Vec<_> = (0..messages).map(|_| self.random() % RECEIVERS).collect();
        let message = |to: &u64| {
            let mut text = String::new();
            (0..words).for_each(|_| write!(text, "{:x}", self.random()).unwrap_or_default());
            json!({"from": format!("shop-{}", to * 4 + self.random() % 4), "to": {"user": format!("buyer-{to}")}, "content": {"text": text}})
        };
        let body = json!({"messages": Vec::from_iter(receivers.iter().map(message))});
        let Ok(answer) =
            backend::call(&self.apis[api % 2], "POST", "default/messages/batch", &body).await
        else {
            self.refused.fetch_add(1, Relaxed);
            return sleep(Duration::from_secs(1)).await;
        };
        for (at, to) in receivers.into_iter().enumerate() {
            let count = &self.acknowledged[usize::try_from(to).expect("it is small")];
            count.fetch_add(answer["results"][at]["result"].is_object().into(), Relaxed);
        }
    }

    /// A message whose answer did not arrive may be stored too.
    async fn check(&self, api: &str) -> Result<()> {
        for (to, count) in self
            .acknowledged
            .iter()
            .map(|it| it.load(Relaxed))
            .enumerate()
            .filter(|it| it.1 > 0)
        {
            let answer = backend::call(
                api,
                "GET",
                &format!("default/users/buyer-{to}/unread"),
                &Value::Null,
            )
            .await?;
            ensure!(
                answer["messages"].as_u64() >= Some(count),
                "buyer-{to} was sent {count} messages, and has {answer}"
            );
        }
        Ok(())
    }
}

/// Runs the command.
///
/// # Errors
/// If a node is killed, a message is lost, or a client is refused after the load.
pub(crate) async fn run(plan: &Plan) -> Result<()> {
    let cgroups: Result<Vec<_>> = (0..3).map(|_| Cgroup::create(plan.limit_mib)).collect();
    let cgroups = cgroups.context("cannot create a memory cgroup: run this as root")?;
    let folder = tempfile::tempdir()?;
    let [backups, token] = ["backups", "token"].map(|it| folder.path().join(it));
    std::fs::write(&token, TOKEN)?;
    let settings = [
        &format!("backup.url={}", backups.display()),
        &format!("admin.token_file={}", token.display()),
        "api.requests_per_second=0",
    ];
    let mut nodes = node::prepare_three(None, &settings, node::shards())?;
    for (node, cgroup) in nodes.iter_mut().zip(&cgroups) {
        node.options_mut().wrapper = cgroup.wrapper();
    }
    let mut nodes = node::settled(nodes).await?;
    let outcome = load(plan, &mut nodes).await;
    let kills = cgroups.iter().map(Cgroup::oom_kills).sum::<Result<u64>>()?;
    print_median("OOM kills", "", &[kills as f64]);
    outcome?;
    ensure!(kills == 0, "the kernel has killed a node");
    Ok(())
}

async fn load(plan: &Plan, nodes: &mut [Node]) -> Result<()> {
    // The workload's sessions do not reconnect, so they avoid the node that is killed.
    let chat = Arc::new(Chat::at(&nodes[..2])?);
    let users = Population::create(&chat, plan.size).await?;
    let backend = Arc::new(Backend {
        apis: [node::api_of(&nodes[0])?, node::api_of(&nodes[1])?],
        acknowledged: (0..RECEIVERS).map(|_| AtomicU64::new(0)).collect(),
        refused: AtomicU64::new(0),
        draws: AtomicU64::new(0),
    });
    let (chatter, mut loads) = (checked::begin(nodes, 20).await?, JoinSet::new());
    let pace = Pace::Fixed {
        rate: plan.rate,
        seconds: u64::MAX,
        warms_up: false,
    };
    let population = Arc::clone(&users);
    loads.spawn(async move {
        while let Err(error) = population.run(&chat, pace).await {
            eprintln!("the workload starts again: {error:#}");
            sleep(Duration::from_secs(1)).await;
        }
    });
    for api in 0..4 {
        let backend = Arc::clone(&backend);
        loads.spawn(async move {
            loop {
                backend.post(api, 30, 4_000).await;
            }
        });
    }
    for quarter in 1..=4 {
        join_all((0..BURST_BATCHES).map(|_| backend.post(quarter, 1_000, 1))).await;
        wait_for_data(
            nodes,
            plan.limit_mib as f64 * plan.times * quarter as f64 / 4.0,
        )
        .await?;
        match quarter {
            1 => nodes[2].kill(),
            2 => nodes[2].launch()?,
            3 => print_median(
                "size of the backup",
                "MiB",
                &[back_up(&nodes[0]).await?.total_bytes as f64 / MIB],
            ),
            _ => loads.shutdown().await,
        }
    }
    node::settle(nodes).await?;
    let snapshots = metric(&nodes[2], "chatd_snapshots_installed_total").await?;
    ensure!(
        snapshots > 0.0,
        "the killed node caught up without a snapshot"
    );
    let (report, _) = chatter.check().await?;
    ensure!(report.total() == 0, "{report}");
    backend.check(&node::api_of(&nodes[2])?).await?;
    for (at, node) in nodes.iter().enumerate() {
        node.connect(&format!("newcomer-{at}")).await?;
    }
    let acknowledged = backend
        .acknowledged
        .iter()
        .map(|it| it.load(Relaxed))
        .sum::<u64>();
    print_median("snapshots", "", &[snapshots]);
    print_median("messages of the workload", "", &[users.counts()[0] as f64]);
    print_median("messages of the backend", "", &[acknowledged as f64]);
    print_median(
        "batches that were refused",
        "",
        &[backend.refused.load(Relaxed) as f64],
    );
    Ok(())
}

/// Waits until the first node has stored so much, and prints the highest memory of a node meanwhile.
async fn wait_for_data(nodes: &mut [Node], wanted_mib: f64) -> Result<()> {
    let (mut peak, mut stored, mut grew) = (0.0, 0.0, Instant::now());
    while stored < wanted_mib {
        sleep(Duration::from_secs(2)).await;
        for node in nodes.iter_mut().filter(|it| it.runs()) {
            node.check()?;
            peak = node::anonymous_bytes(node)?.max(peak);
        }
        let now = metric(&nodes[0], "chatd_segment_bytes")
            .await
            .unwrap_or(0.0)
            / MIB;
        if now > stored {
            (stored, grew) = (now, Instant::now());
        }
        ensure!(
            grew.elapsed() < MAX_STALL,
            "the data has stopped growing:\n{}",
            nodes[0].log()
        );
    }
    print_median(
        &format!("highest memory up to {stored:.0} MiB of data"),
        "MiB",
        &[peak / MIB],
    );
    Ok(())
}
