//! `cargo xtask replay`: builds the node and the replay for release, and runs them.

use std::process::{Command, ExitCode};

use anyhow::Context as _;

use crate::{
    native, root,
    steps::{built, cargo, exit_code, step},
};

/// The arguments that are passed to the program `replay` of crate chat-tests.
#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// The number of conversations, which the seed selects. The default is all 7,168.
    #[arg(long)]
    conversations: Option<usize>,
    /// The seed that selects groups, listeners and faults.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Follows the recorded timing, sped up by this factor. By default the replay does not wait.
    #[arg(long)]
    speed: Option<f64>,
    /// The number of nodes. In a cluster, the node that leads the most shards is killed.
    #[arg(long, default_value_t = 1)]
    nodes: u32,
    /// Kills a node at this interval, once all nodes are ready again, instead of a fixed number of times.
    #[arg(long, value_name = "SECONDS")]
    kill_leader_every: Option<u64>,
    /// Doubles the 8 shards three times, and kills the leader of shard 0 in each doubling. Use it with `--nodes 3`.
    #[arg(long)]
    split: bool,
    /// The number of times that the server is killed.
    #[arg(long, default_value_t = 3)]
    kills: u32,
    /// Keeps the node's data and the journals, and prints their location.
    #[arg(long)]
    keep: bool,
    /// With `off`, no process is killed and no member leaves a group.
    #[arg(long, default_value = "on", value_parser = ["on", "off"])]
    faults: String,
}

pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<ExitCode> {
    native::ensure();
    let mut build = cargo(&[
        "build",
        "--release",
        "--locked",
        "--package",
        "chatd",
        "--package",
        "chat-tests",
        "--bins",
    ]);
    if !step("build", &mut build)? {
        return Ok(ExitCode::FAILURE);
    }
    let mut replay = Command::new(built("replay"));
    replay.args(["--seed", &arguments.seed.to_string()]);
    replay.args([
        "--nodes",
        &arguments.nodes.to_string(),
        "--kills",
        &arguments.kills.to_string(),
        "--faults",
        &arguments.faults,
    ]);
    if let Some(count) = arguments.conversations {
        replay.args(["--conversations", &count.to_string()]);
    }
    if let Some(seconds) = arguments.kill_leader_every {
        replay.args(["--kill-leader-every", &seconds.to_string()]);
    }
    if let Some(speed) = arguments.speed {
        replay.args(["--speed", &speed.to_string()]);
    }
    replay.args(arguments.split.then_some("--split"));
    if arguments.keep {
        replay.arg("--keep");
    }
    let status = replay
        .current_dir(root())
        .status()
        .context("the replay does not start")?;
    Ok(exit_code(status.success()))
}
