//! `cargo xtask offline`: the long campaigns of the offline-first client.

use std::process::ExitCode;

use crate::steps::{cargo, exit_code, step};

/// The arguments of `cargo xtask offline`.
#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// How often the client is killed.
    #[arg(long, default_value_t = 1_000)]
    kills: u32,
    /// The runs of random operations, outages and restarts.
    #[arg(long, default_value_t = 20)]
    seeds: u32,
    /// The first of their seeds.
    #[arg(long, default_value_t = 1)]
    seed: u32,
}

pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<ExitCode> {
    let mut test = cargo(&["test", "--locked", "--workspace", "--test=app"]);
    test.args(["--", "kills::", "model::", "--nocapture"])
        .env("CHAT_APP_KILLS", arguments.kills.to_string())
        .env("CHAT_APP_SEEDS", arguments.seeds.to_string())
        .env("CHAT_APP_SEED", arguments.seed.to_string());
    Ok(exit_code(step("kills and random operations", &mut test)?))
}
