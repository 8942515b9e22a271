//! Compares quorum-durable sends of chatd and NATS JetStream. The runs are interleaved, so both see the
//! same machine conditions. It needs the feature `compare`.
//!
//! The Go module in `bench/nats` has the NATS servers and their load. docs/internals/benchmarks.md describes the
//! setup.

use std::{
    collections::BTreeMap,
    env, fs,
    io::ErrorKind,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context as _, Result, bail, ensure};
use serde::Deserialize;

use super::{Plan, cluster, sends};
use crate::{
    link::Transport,
    loads::group,
    meter, node,
    report::{Threshold, median, print_median},
    service::Chat,
};

/// Rows of the cluster that are compared.
pub(crate) const ROWS: &[&str] = &["sends-16", "sends-1", "delivery", "groups"];

const MODULE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/nats");
const SERVER: &str = "github.com/nats-io/nats-server/v2";
/// Over how many streams the receivers are spread. What is the better way depends on the load: for
/// each figure the better one counts.
const STREAMS: [u32; 2] = [1, 64];

/// The fields that are parsed from the output line of one NATS round.
#[derive(Deserialize)]
struct Round {
    rate: f64,
    cpu_us: f64,
    delivered: f64,
    /// Of a paced load only.
    p50_ms: f64,
    p99_ms: f64,
}

/// The throughput and the CPU microseconds per send of several rounds.
#[derive(Default)]
struct Rounds {
    rates: Vec<f64>,
    costs: Vec<f64>,
}

impl Rounds {
    fn push(&mut self, rate: f64, cpu_us: f64) {
        self.rates.push(rate);
        self.costs.push(cpu_us);
    }
}

/// Sends of three nodes against the same of three servers of NATS.
///
/// # Errors
/// If Go is missing, or a load fails.
pub(crate) async fn sends(plan: Plan, in_flight: u64) -> Result<()> {
    let programs = build()?;
    let mut ours = Rounds::default();
    let (mut theirs, mut metered) = (Theirs::default(), Vec::new());
    for _ in 0..plan.rounds {
        let nodes = node::start_three(None, &[]).await?;
        let load = sends::round(&nodes, Transport::WebSocket, in_flight, plan.seconds);
        let (round, counted) = meter::during(&nodes, load).await?;
        // Nobody runs beside the others.
        drop(nodes);
        ours.push(round.rate, round.cost.cpu_us);
        metered.push(counted);
        theirs.measure(&programs, &format!("-in-flight={in_flight}"), plan.seconds)?;
    }
    for tls in [false, true] {
        let rates = STREAMS.map(|streams| median(&theirs.of(tls, streams, |it| it.rate)));
        let costs = STREAMS.map(|streams| median(&theirs.of(tls, streams, |it| it.cpu_us)));
        print(
            in_flight,
            tls,
            &ours,
            rates[0].max(rates[1]),
            costs[0].min(costs[1]),
        );
    }
    cluster::print_log_work(&format!("three nodes, sends 64 × {in_flight}"), &metered);
    Ok(())
}

/// From send to delivery at a paced rate, of both.
///
/// # Errors
/// If Go is missing, or a load fails.
pub(crate) async fn delivery(plan: Plan) -> Result<()> {
    let programs = build()?;
    for rate in cluster::delivery_rates(plan) {
        let (mut ours, mut theirs) = (cluster::Deliveries::default(), Theirs::default());
        for _ in 0..plan.rounds {
            ours.measure(rate, plan.seconds).await?;
            theirs.measure(&programs, &format!("-pace={rate}"), plan.seconds)?;
        }
        ours.print(rate);
        for &(tls, streams) in theirs.0.keys() {
            let name = |what| {
                format!(
                    "{}, {streams} streams, delivery at {rate}/s: {what}",
                    called(tls)
                )
            };
            print_median(
                &name("delivered"),
                "1/s",
                &theirs.of(tls, streams, |it| it.delivered),
            );
            print_median(&name("p50"), "ms", &theirs.of(tls, streams, |it| it.p50_ms));
            print_median(&name("p99"), "ms", &theirs.of(tls, streams, |it| it.p99_ms));
        }
    }
    Ok(())
}

/// The CPU of a delivery to a group of 100, of both.
///
/// # Errors
/// If Go is missing, or a load fails.
pub(crate) async fn groups(plan: Plan) -> Result<()> {
    let programs = build()?;
    let (mut ours, mut theirs) = (Vec::new(), [Vec::new(), Vec::new()]);
    for _ in 0..plan.rounds {
        let nodes = node::start_three(None, &[]).await?;
        let round = group::round(&Chat::at(&nodes)?, 100, plan.seconds).await?;
        drop(nodes);
        ours.push(round.cost.cpu_us);
        for (tls, costs) in [false, true].into_iter().zip(&mut theirs) {
            costs.push(round_of_nats(&programs, tls, 1, "-members=100", plan.seconds)?.cpu_us);
        }
    }
    let [plain, secured] = &theirs;
    for (system, costs) in [
        ("chatd", &ours),
        (called(false), plain),
        (called(true), secured),
    ] {
        print_median(
            &format!("{system}, group of 100: CPU a delivery"),
            "µs",
            costs,
        );
    }
    Ok(())
}

/// Rounds of NATS, by whether its servers speak TLS to each other, and by the number of streams.
#[derive(Default)]
struct Theirs(BTreeMap<(bool, u32), Vec<Round>>);

impl Theirs {
    /// One more of each kind.
    fn measure(&mut self, programs: &Path, load: &str, seconds: u64) -> Result<()> {
        for tls in [false, true] {
            for streams in STREAMS {
                let round = round_of_nats(programs, tls, streams, load, seconds)?;
                self.0.entry((tls, streams)).or_default().push(round);
            }
        }
        Ok(())
    }

    fn of(&self, tls: bool, streams: u32, figure: fn(&Round) -> f64) -> Vec<f64> {
        self.0[&(tls, streams)].iter().map(figure).collect()
    }
}

const fn called(tls: bool) -> &'static str {
    if tls {
        "NATS with TLS"
    } else {
        "NATS without TLS"
    }
}

/// The targets are multiples of what NATS takes.
fn print(in_flight: u64, tls: bool, ours: &Rounds, rate: f64, cpu_us: f64) {
    let (rates, costs) = if in_flight > 1 {
        ((1.0, 1.4), (1.0, 0.7))
    } else {
        ((1.3, 2.0), (1.0, 0.5))
    };
    let name = |what| {
        format!(
            "three nodes beside {}, sends 64 × {in_flight}: {what}",
            called(tls)
        )
    };
    Threshold::at_least(name("rate"), "1/s", (rates.0 * rate, rates.1 * rate)).print(&ours.rates);
    Threshold::at_most(
        name("CPU of all servers a send"),
        "µs",
        (costs.0 * cpu_us, costs.1 * cpu_us),
    )
    .print(&ours.costs);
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
