//! Runs the same workloads on one chatd node, on NATS JetStream, and on PostgreSQL behind a gateway, in
//! interleaved runs. It needs the feature `compare`. docs/internals/benchmarks.md states each system's guarantees.

pub(crate) mod cluster;
mod nats;
pub(crate) mod postgres;
mod standing;
pub(crate) mod system;
mod work;

use std::{
    fs,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use clap::ValueEnum as _;
use rustix::{
    process::{Resource, getrlimit, setrlimit},
    thread::disable_transparent_huge_pages,
};

use crate::{
    node,
    turns::{self, Series},
};
use nats::Nats;
use postgres::{Layout, Postgres};
use standing::{Comparison, SIDES};
use work::{Row, Sizes, measure};

/// After a turn of ours. It frees the most files and memory, which stalls the syncs of whoever comes next.
const REST: Duration = Duration::from_secs(2);

/// The options of `bench compare`.
#[derive(clap::Args)]
pub(crate) struct Plan {
    /// Only these rows.
    #[arg(long, value_name = "ROW,...", value_delimiter = ',')]
    only: Vec<Row>,
    /// Rounds of each system; the median counts.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    #[command(flatten)]
    sizes: Sizes,
    /// Another program than the `chatd` beside this one.
    #[arg(long, value_name = "PATH")]
    chatd: Option<PathBuf>,
    /// Connections of the gateway to PostgreSQL.
    #[arg(long, default_value_t = 16)]
    pool: usize,
    /// Puts the table into benchmarks.md of this folder, and compare.jsonl beside it.
    #[arg(long, value_name = "DOCS")]
    write: Option<PathBuf>,
}

/// Prints JSON lines after each row, and a table at the end.
///
/// # Errors
/// If a system cannot be built, or a turn has failed: then the rest is printed, and nothing written.
pub(crate) async fn run(plan: &Plan) -> Result<()> {
    // For the idle sessions; servers inherit it.
    let mut files = getrlimit(Resource::Nofile);
    files.current = files.maximum;
    setrlimit(Resource::Nofile, files)?;
    let postgres = postgres::Programs::find(None)?;
    let nats = cluster::build()?.join("nats-server");
    // What the builds have written is not for a turn to sync.
    rustix::fs::sync();
    let turn = async |row, side| match side {
        0 => {
            measure(
                node::start(plan.chatd.as_deref(), &[]).await?,
                row,
                plan.sizes,
            )
            .await
        }
        1 => measure(Nats::start(&nats, 1).await?, row, plan.sizes).await,
        2 if row.has_many_inboxes() => {
            measure(Nats::start(&nats, 64).await?, row, plan.sizes).await
        }
        2 => Ok(Vec::new()),
        _ => {
            measure(
                Postgres::start(&postgres, Layout::OneRow, plan.pool, None).await?,
                row,
                plan.sizes,
            )
            .await
        }
    };
    let rows = if plan.only.is_empty() {
        Row::value_variants()
    } else {
        &plan.only
    };
    let (mut standings, mut failed) = (Vec::new(), 0);
    for &row in rows {
        // Servers inherit this. Half-used huge pages would hold the first sessions for nothing.
        disable_transparent_huge_pages(row == Row::Idle)?;
        let (mut all, started) = (Vec::new(), Instant::now());
        for side in turns::order(SIDES.len(), plan.rounds) {
            match turn(row, side).await {
                Ok(figures) => Series::add(&mut all, side, figures),
                Err(error) => {
                    eprintln!("{row:?}, {}: {error:#}", SIDES[side]);
                    failed += 1;
                }
            }
            if side == 0 {
                tokio::time::sleep(REST).await;
            }
        }
        eprintln!("{row:?} took {:.0?}", started.elapsed());
        for standing in all.into_iter().map(Comparison::of) {
            print!("{}", standing.json_line());
            standings.push(standing);
        }
    }
    print!("\n{}", standing::table(&standings));
    ensure!(
        failed == 0,
        "{failed} runs failed and are missing from the figures: see above"
    );
    plan.write
        .as_ref()
        .map_or(Ok(()), |docs| write(docs, plan, &standings))
}

fn write(docs: &Path, plan: &Plan, standings: &[Comparison]) -> Result<()> {
    const BEGIN: &str = "<!-- measured: compare -->\n";
    const END: &str = "<!-- end: compare -->";
    let path = docs.join("benchmarks.md");
    let mut page = fs::read_to_string(&path).with_context(|| path.display().to_string())?;
    let marks = page.find(BEGIN).zip(page.find(END));
    let (from, to) =
        marks.with_context(|| format!("{} needs the lines\n{BEGIN}{END}", path.display()))?;
    let part = format!(
        "{BEGIN}Medians and ranges of {} rounds of {} s on {} cores; every round is in \
         [compare.jsonl](compare.jsonl).\n\n{}",
        plan.rounds,
        plan.sizes.seconds,
        std::thread::available_parallelism()?,
        standing::table(standings),
    );
    page.replace_range(from..to, &part);
    let lines: String = standings.iter().map(Comparison::json_line).collect();
    fs::write(docs.join("compare.jsonl"), lines)?;
    Ok(fs::write(path, page)?)
}
