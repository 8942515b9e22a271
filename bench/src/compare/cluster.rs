//! Compares quorum-durable sends of chatd and NATS JetStream. The runs are interleaved, so both see the
//! same machine conditions. It needs the feature `compare`.
//!
//! The Go module in `bench/nats` has the NATS servers and their load. docs/internals/benchmarks.md describes the
//! setup.

use std::{
    env, fs,
    io::ErrorKind,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context as _, Result, bail, ensure};
use serde::Deserialize;

use crate::{
    loads::{full, group},
    node,
    report::print_median,
    service::Chat,
    turns::{Figure, Series},
};

const MODULE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/nats");
const SERVER: &str = "github.com/nats-io/nats-server/v2";
const MEMBERS: usize = 100;

/// The options of `bench compare-cluster`.
#[derive(clap::Args)]
pub(crate) struct Plan {
    /// Only these rows.
    #[arg(long, value_name = "ROW,...", value_delimiter = ',')]
    #[arg(default_value = "sends-16,sends-1,group-100")]
    only: Vec<Row>,
    /// Rounds of each system; the median counts.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
    /// Seconds that are measured in a round, after one of warm-up.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum Row {
    #[value(name = "sends-16")]
    Sends16,
    #[value(name = "sends-1")]
    Sends1,
    #[value(name = "group-100")]
    Group100,
}

impl Row {
    /// The sends that each sender has in flight, or `None` for the group.
    const fn in_flight(self) -> Option<u64> {
        match self {
            Self::Sends16 => Some(16),
            Self::Sends1 => Some(1),
            Self::Group100 => None,
        }
    }

    fn figures(self, system: &str, round: &Round) -> Vec<Figure> {
        let Some(in_flight) = self.in_flight() else {
            let work = format!("{system}, group of {MEMBERS}");
            return vec![Figure::new(&work, "CPU a delivery", "µs", round.cpu_us)];
        };
        let work = format!("{system}, 64 × {in_flight}");
        vec![
            Figure::rate(&work, "rate", round.rate),
            Figure::new(&work, "CPU a send", "µs", round.cpu_us),
        ]
    }
}

/// The result of one round, as the Go program prints it. A group has no rate.
#[derive(Deserialize)]
struct Round {
    rate: f64,
    cpu_us: f64,
}

/// Prints the rounds of chatd and of each setup of NATS.
///
/// # Errors
/// If Go is missing, or a load fails.
pub(crate) async fn run(plan: &Plan) -> Result<()> {
    let programs = build()?;
    for &row in &plan.only {
        // The load decides whether NATS is faster with one stream, or with one for each receiver.
        let (load, stream_counts) = match row.in_flight() {
            Some(count) => (format!("-in-flight={count}"), &[1, 64][..]),
            None => (format!("-members={MEMBERS}"), &[1][..]),
        };
        let mut all = Vec::new();
        for _ in 0..plan.rounds {
            let round = round_of_chatd(row, plan.seconds).await?;
            Series::add(&mut all, 0, row.figures("chatd", &round));
            for (tls, name) in [(false, "NATS"), (true, "NATS with TLS")] {
                for &streams in stream_counts {
                    let round = round_of_nats(&programs, tls, streams, &load, plan.seconds)?;
                    let system = format!("{name}, streams={streams}");
                    Series::add(&mut all, 0, row.figures(&system, &round));
                }
            }
        }
        for series in all {
            let rounds = series.of(0).context("no round has run")?.rounds;
            print_median(&series.figure.name, series.figure.unit, &rounds);
        }
    }
    Ok(())
}

async fn round_of_chatd(row: Row, seconds: u64) -> Result<Round> {
    let nodes = node::start_three(None, &[]).await?;
    let chat = Chat::at(&nodes)?;
    let Some(in_flight) = row.in_flight() else {
        let cpu_us = group::round(&chat, MEMBERS, seconds).await?.cost.cpu_us;
        return Ok(Round { rate: 0.0, cpu_us });
    };
    let round = full::round(&chat, in_flight, seconds).await?;
    Ok(Round {
        rate: round.rate,
        cpu_us: round.cost.cpu_us,
    })
}

/// Builds the load and the server beside this executable, in the versions of the module.
pub(crate) fn build() -> Result<PathBuf> {
    let folder = env::current_exe()?.with_file_name("nats");
    fs::create_dir_all(&folder)?;
    let built = Command::new("go")
        .args(["build", "-trimpath", "-o"])
        .arg(&folder)
        .args([".", SERVER])
        // As its releases are built.
        .env("CGO_ENABLED", "0")
        .current_dir(MODULE)
        .status();
    match built {
        Ok(status) if status.success() => Ok(folder),
        Ok(_) => bail!(
            "NATS was not built: {MODULE}/go.mod names the version of Go that it needs, and go.dev/dl has it"
        ),
        Err(error) if error.kind() == ErrorKind::NotFound => bail!(
            "NATS is built with Go, which is missing: apt-get install golang-go, or go.dev/dl where that is \
             older than {MODULE}/go.mod says"
        ),
        Err(error) => Err(error).with_context(|| format!("go build in {MODULE}")),
    }
}

fn round_of_nats(
    programs: &Path,
    tls: bool,
    streams: u32,
    load: &str,
    seconds: u64,
) -> Result<Round> {
    let output = Command::new(programs.join("nats-load"))
        .arg("-server")
        .arg(programs.join("nats-server"))
        .arg(format!("-streams={streams}"))
        .arg(format!("-tls={tls}"))
        .arg(load)
        .arg(format!("-seconds={seconds}"))
        .stderr(Stdio::inherit())
        .output()
        .context("the load for NATS cannot be started")?;
    ensure!(output.status.success(), "the load for NATS failed");
    let line = String::from_utf8_lossy(&output.stdout);
    eprint!("NATS: {line}");
    serde_json::from_str(&line).context("the line of a round")
}
