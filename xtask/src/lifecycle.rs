//! `cargo xtask lifecycle`: runs the test of a cluster's life with further seeds, one at a time.

use std::{process::ExitCode, time::SystemTime};

use crate::steps::{cargo, exit_code, step};

/// The arguments of `cargo xtask lifecycle`.
#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// The number of seeds.
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: u64,
    /// The first seed. Without it, the clock chooses new seeds.
    #[arg(long)]
    from: Option<u64>,
}

pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<ExitCode> {
    let first = arguments
        .from
        .unwrap_or(SystemTime::UNIX_EPOCH.elapsed()?.as_secs());
    let mut failed = Vec::new();
    for seed in (0..arguments.seeds).map(|it| first.wrapping_add(it)) {
        let mut test = cargo(&["test", "--quiet", "--locked", "--workspace"]);
        test.args(["--test", "system", "apps::lifecycle::"]);
        test.env("CHAT_LIFECYCLE_SEED", seed.to_string());
        if !step(&format!("seed {seed}"), &mut test)? {
            failed.push(seed);
        }
    }
    for seed in &failed {
        println!("FAILED: cargo xtask lifecycle --from {seed} --seeds 1");
    }
    Ok(exit_code(failed.is_empty()))
}
