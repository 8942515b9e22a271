//! `cargo xtask sim`: runs of the simulator, which is a test of `chat-node`, by hand.

use std::process::ExitCode;

use crate::steps::{campaign, step};

/// Which runs.
#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// So many seeds, 300 if nothing is said; it says what has happened in them. After 30 minutes it stops: then, and
    /// after Ctrl-C, the same command goes on where it was.
    #[arg(long)]
    seeds: Option<u64>,
    /// From this one on, instead of the first one of the tests.
    #[arg(long)]
    from: Option<u64>,
    /// Only this one.
    #[arg(long, conflicts_with_all = ["seeds", "from", "record"])]
    seed: Option<u64>,
    /// Prints the seed's run as a sequence diagram.
    #[arg(long, requires = "seed")]
    trace: bool,
    /// Runs the seed twice: every byte written and sent must be the same.
    #[arg(long, requires = "seed")]
    twice: bool,
    /// A bug to plant, or `all`: says how many seeds it takes to find it and which rule fires, and fails if none of
    /// 2,000, or of `--seeds`, does.
    #[arg(long, value_name = "BUG")]
    plant: Option<String>,
    /// Writes down the seeds that find planted bugs: the tests begin with those.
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
        ("TRACE", arguments.trace.then(String::new)),
        ("TWICE", arguments.twice.then(String::new)),
        ("RECORD", arguments.record.then(String::new)),
    ] {
        test.envs(value.map(|value| (format!("CHAT_SIM_{name}"), value)));
    }
    let succeeded = step("simulator", &mut test)?;
    Ok(if succeeded {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}
