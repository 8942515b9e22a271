//! The program behind `cargo xtask replay`.

use std::{path::PathBuf, process::ExitCode, time::Duration};

use anyhow::Context as _;
use chat_tests::{
    node,
    replay::{child, plan, run},
};
use clap::Parser;

#[derive(Parser)]
#[command(about = "Replays real conversations through a real node and verifies every device")]
struct Arguments {
    /// The number of conversations, which the seed selects. The default is all.
    #[arg(long)]
    conversations: Option<usize>,
    /// The seed that selects groups, listeners and faults.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Follows the recorded timing, sped up by this factor.
    #[arg(long)]
    speed: Option<f64>,
    /// The number of nodes. In a cluster, the node that leads the most shards is killed.
    #[arg(long, default_value_t = 1)]
    nodes: usize,
    /// Kills a node at this interval, once all nodes are ready again, instead of a fixed number of times.
    #[arg(long, value_name = "SECONDS")]
    kill_leader_every: Option<u64>,
    /// Doubles the 8 shards three times, and kills the leader of shard 0 in each doubling. Use it with `--nodes 3`.
    #[arg(long)]
    split: bool,
    /// The number of times that the server is killed.
    #[arg(long, default_value_t = 3)]
    kills: u32,
    /// The seconds for which the server stays down after one of the kills.
    #[arg(long, default_value_t = 60)]
    away: u64,
    /// With `off`, no process is killed and no member leaves a group.
    #[arg(long, default_value = "on", value_parser = ["on", "off"])]
    faults: String,
    /// Keeps the node's data and the journals.
    #[arg(long)]
    keep: bool,
    /// Plays only two-person conversations.
    #[arg(long)]
    pairs_only: bool,
    /// Connects all devices over plain WebSocket with JSON.
    #[arg(long)]
    simple: bool,
    /// Plays one device as this file specifies. The program uses this to start its child processes.
    #[arg(long, hide = true)]
    child: Option<PathBuf>,
}

#[tokio::main]
async fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let result = match &arguments.child {
        Some(path) => child::play(path).await.map(|()| true),
        None => replay(&arguments).await,
    };
    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("replay: {error:#}");
            ExitCode::FAILURE
        }
    }
}

async fn replay(arguments: &Arguments) -> anyhow::Result<bool> {
    let cache = node::workspace().join(".cache");
    let faults = arguments.faults == "on";
    let keep = arguments
        .keep
        .then(|| cache.join(format!("replay-{}", std::process::id())));
    let plot = cache.join("replay.svg");
    std::fs::create_dir_all(&cache).context("the cache folder")?;
    let settings = run::Settings {
        options: plan::Options {
            conversations: arguments.conversations,
            seed: arguments.seed,
            pairs_only: arguments.pairs_only,
            ..plan::Options::default()
        },
        cache,
        speed: arguments.speed,
        nodes: arguments.nodes,
        split: arguments.split,
        kills: if faults { arguments.kills } else { 0 },
        kill_every: arguments.kill_leader_every.map(Duration::from_secs),
        away: Duration::from_secs(arguments.away),
        processes: if faults { 3 } else { 0 },
        simple: arguments.simple,
        program: std::env::current_exe().context("the path of this program")?,
        keep: keep.clone(),
        plot: Some(plot.clone()),
        node: run::node_options(),
        talk: true,
    };
    let outcome = run::run(&settings).await?;
    println!("\n{}", outcome.table);
    println!("delivery times: {}", plot.display());
    if let Some(folder) = keep {
        println!("kept: {}", folder.display());
    }
    let failed_checks = outcome.failed_checks(&settings);
    for objection in &failed_checks {
        println!("WRONG: {objection}");
    }
    println!(
        "{}",
        if failed_checks.is_empty() {
            "PASS"
        } else {
            "FAIL"
        }
    );
    Ok(failed_checks.is_empty())
}
