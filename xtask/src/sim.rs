//! `cargo xtask sim`: runs the simulator, which is a test of `chat-node`, with chosen seeds.

use std::process::ExitCode;

use crate::steps::{campaign, exit_code, step};

/// The arguments of `cargo xtask sim`.
#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// The number of seeds to run and summarize (default 300). The run stops after 30 minutes. After that,
    /// or after Ctrl-C, the same command resumes it.
    #[arg(long)]
    seeds: Option<u64>,
    /// The first seed (default 0). The shards double in the seeds from 1000000 on.
    #[arg(long)]
    from: Option<u64>,
    /// Runs only this seed.
    #[arg(long, conflicts_with_all = ["seeds", "from", "record"])]
    seed: Option<u64>,
    /// Runs the model test, which mixes all features and checks who sees what.
    #[arg(long)]
    model: bool,
    /// Runs the model test with a move of its apps to a second cluster.
    #[arg(long = "move", conflicts_with_all = ["model", "plant"])]
    moves: bool,
    /// Prints the seed's run as a sequence diagram.
    #[arg(long, requires = "seed")]
    trace: bool,
    /// Runs the seed twice and checks that every byte written and sent is the same.
    #[arg(long, requires = "seed")]
    twice: bool,
    /// Injects this bug, or `all`, and reports how many seeds it takes to find it and which rule fires.
    /// Fails if none of 2,000 seeds, or of `--seeds`, finds it.
    #[arg(long, value_name = "BUG")]
    plant: Option<String>,
    /// Records the seeds that find injected bugs, so that the tests try those first.
    #[arg(long, requires = "plant")]
    record: bool,
}

pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<ExitCode> {
    let name = match (arguments.seed, &arguments.plant) {
        (Some(_), _) => "campaign::one",
        (None, Some(_)) => "campaign::plant",
        (None, None) => "campaign::seeds",
    };
    let mut test = campaign("simulator", name);
    let number = |number: Option<u64>| number.map(|number| number.to_string());
    for (name, value) in [
        ("SEEDS", number(arguments.seeds)),
        ("FROM", number(arguments.from)),
        ("SEED", number(arguments.seed)),
        ("PLANT", arguments.plant.clone()),
        ("MODEL", arguments.model.then(String::new)),
        ("MOVE", arguments.moves.then(String::new)),
        ("TRACE", arguments.trace.then(String::new)),
        ("TWICE", arguments.twice.then(String::new)),
        ("RECORD", arguments.record.then(String::new)),
    ] {
        test.envs(value.map(|value| (format!("CHAT_SIM_{name}"), value)));
    }
    let succeeded = step("simulator", &mut test)?;
    Ok(exit_code(succeeded))
}
