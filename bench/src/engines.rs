//! `bench engines`: replays what a node has asked of its storage into logstore and RocksDB, each in a process with
//! a memory limit. logstore/README.md describes the method, and `bench/engines` has the programs.

mod record;

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context as _, Result, ensure};
use chat_tests::{cgroup::Cgroup, node::binary};
use serde::Deserialize;

use crate::{
    loads::mixed,
    report::{at_most, median, print_median},
    stored::parse_size,
    turns,
};
use record::{PAGES, Stretch, WRITES};

/// The command line of `bench engines`.
#[derive(clap::Args)]
pub(crate) struct Plan {
    /// Direct messages. A million take about 550 MiB in either engine, and 3 GB in the trace.
    #[arg(long, value_name = "SIZE", value_parser = parse_size, default_value = "2M")]
    stored: u64,
    /// The inboxes that they go to.
    #[arg(long, value_name = "SIZE", value_parser = parse_size, default_value = "300k")]
    inboxes: u64,
    /// Messages of the realistic workload, which follows them.
    #[arg(long, value_name = "SIZE", value_parser = parse_size, default_value = "50k")]
    mixed: u64,
    #[command(flatten)]
    workload: mixed::Size,
    /// The memory limit of a replay, which includes its page cache.
    #[arg(long, default_value_t = 256)]
    limit_mib: u64,
    /// A folder for the trace. If it holds one for this memory limit, that trace is replayed.
    #[arg(long, value_name = "PATH")]
    keep: Option<PathBuf>,
    /// The options of one RocksDB to compare with; may be repeated.
    #[arg(long, value_name = "OPTIONS", default_values = [UNIVERSAL, LEVELED])]
    rocksdb: Vec<String>,
    /// Both engines also write and sync a WAL.
    #[arg(long)]
    durable: bool,
    /// Interleaved rounds.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..))]
    rounds: u8,
}

const UNIVERSAL: &str = "compaction_style=kCompactionStyleUniversal";
/// The first level is about as large as the flushed files that enter it at once.
const LEVELED: &str =
    "compaction_style=kCompactionStyleLevel;max_bytes_for_level_base=16M;target_file_size_base=8M";

impl Plan {
    /// A node gives its memtables an eighth of its budget, and its two caches another.
    const fn share_bytes(&self) -> u64 {
        (self.limit_mib << 20) * 3 / 4 / 8
    }
}

/// What `replay-trace` prints for a stretch.
#[derive(Deserialize)]
struct Replayed {
    cpu_seconds: f64,
    written_bytes: f64,
    stored_bytes: f64,
    digest: u64,
}

/// Prints the figures of each engine, and logstore's as multiples of the best RocksDB's.
///
/// # Errors
/// If a program fails, or two replays give different answers.
pub(crate) async fn run(plan: &Plan) -> Result<()> {
    let program =
        binary("replay-trace").context("logstore/README.md has the command that builds it")?;
    let cgroup = Cgroup::create(plan.limit_mib)
        .context("cannot create a memory cgroup: run this as root")?;
    let temporary = tempfile::tempdir()?;
    let folder = std::path::absolute(plan.keep.as_deref().unwrap_or(temporary.path()))?;
    // The recorded flushes follow the memory limit.
    let trace = folder.join(format!("trace-{}-mib", plan.limit_mib));
    let index = trace.with_extension("json");
    if !index.exists() {
        fs::create_dir_all(&folder)?;
        fs::write(
            &index,
            serde_json::to_vec(&record::run(plan, &trace).await?)?,
        )?;
    }
    let stretches: Vec<Stretch> = serde_json::from_slice(&fs::read(index)?)?;
    let sides = Vec::from_iter([None].into_iter().chain(plan.rocksdb.iter().map(Some)));
    let mut rounds = Vec::from_iter(sides.iter().map(|_| Vec::new()));
    let mut answers = None;
    for side in turns::order(sides.len(), plan.rounds.into()) {
        let mut command = Command::new(&cgroup.wrapper()[0]);
        command.args(&cgroup.wrapper()[1..]).arg(&program);
        command.args(sides[side].map(|it| format!("--rocksdb={it}")));
        let round = replay(plan, command, &trace, &stretches)?;
        let digests = Vec::from_iter(round.iter().map(|it| it.digest));
        ensure!(
            *answers.get_or_insert_with(|| digests.clone()) == digests,
            "{} gives other answers than the first replay: {digests:?} against {answers:?}",
            label(sides[side]),
        );
        rounds[side].push(round);
    }
    for (at, stretch) in stretches.iter().enumerate().filter(|(_, it)| it.count > 0) {
        let print = |what: &str, unit, bar: Option<f64>, value: fn(&Replayed) -> f64| {
            let name = format!("{}: {what}", stretch.name);
            let mut medians = Vec::new();
            for (side, rounds) in sides.iter().zip(&rounds) {
                let values = Vec::from_iter(
                    rounds
                        .iter()
                        .map(|it| value(&it[at]) / stretch.count as f64),
                );
                print_median(&format!("{name}, {}", label(*side)), unit, &values);
                medians.push(median(&values));
            }
            let ratio = medians[0] / medians[1..].iter().copied().fold(f64::NAN, f64::min);
            let name = format!("{name}, against the best RocksDB");
            match bar {
                Some(bar) => at_most(&name, "×", bar, ratio),
                None => print_median(&name, "×", &[ratio]),
            }
        };
        let bar = [(WRITES, 0.5), (PAGES, 0.7)]
            .into_iter()
            .find(|it| it.0 == stretch.name);
        print("CPU", "µs", bar.map(|it| it.1), |it| it.cpu_seconds * 1e6);
        if stretch.name == WRITES {
            print("written", "B", Some(1.0), |it| it.written_bytes);
            print("stored", "B", None, |it| it.stored_bytes);
        }
    }
    Ok(())
}

fn label(options: Option<&String>) -> String {
    options.map_or_else(|| "logstore".to_owned(), |it| format!("RocksDB with {it}"))
}

fn replay(
    plan: &Plan,
    mut command: Command,
    trace: &Path,
    stretches: &[Stretch],
) -> Result<Vec<Replayed>> {
    let directory = tempfile::tempdir()?;
    let output = command
        .args([trace, directory.path()])
        .args(stretches.iter().map(|it| format!("--ends={}", it.end)))
        .args(["memtable", "cache"].map(|it| format!("--{it}-bytes={}", plan.share_bytes())))
        .args(plan.durable.then_some("--durable"))
        .stderr(Stdio::inherit())
        .output()?;
    ensure!(
        output.status.success(),
        "a replay has failed: {}",
        output.status
    );
    let lines = serde_json::Deserializer::from_slice(&output.stdout).into_iter();
    Ok(lines.collect::<Result<_, _>>()?)
}
