//! `bench capacity`: measures the unit costs, sizes a large cluster from them, runs the planner for that
//! size, and prints the tables of docs/operations/capacity.md.

mod costs;
mod features;
mod idle;
mod model;
mod planner;
mod tables;

use std::{fs, path::PathBuf};

use anyhow::{Context as _, Result};

/// The shards of the nodes on which the unit costs are measured.
pub(crate) const MEASURED_SHARDS: u16 = 64;

const BEGIN: &str = "<!-- measured: capacity -->\n";
const END: &str = "<!-- end: capacity -->";

/// The flags of `bench capacity`.
#[derive(clap::Args)]
pub(crate) struct Plan {
    /// Also writes the tables into this page, between its markers.
    #[arg(long, value_name = "PATH")]
    write: Option<PathBuf>,
    #[command(flatten, next_help_heading = "Size of the measurements")]
    sizes: costs::Sizes,
    #[command(flatten, next_help_heading = "Assumptions")]
    assumptions: model::Assumptions,
}

/// Runs the command.
///
/// # Errors
/// If a load fails, or the page cannot be written.
pub(crate) async fn run(plan: &Plan) -> Result<()> {
    if let Some(page) = &plan.write {
        let text = fs::read_to_string(page).with_context(|| page.display().to_string())?;
        with_tables(&text, "")?;
    }
    let costs = costs::measure(&plan.sizes, plan.assumptions.cores).await?;
    let sizing = model::size(&plan.assumptions, &costs);
    let (nodes, shards) = (sizing.nodes, plan.assumptions.shards.into());
    let mut plans = Vec::new();
    for (from, to) in [(nodes, nodes + 3), (nodes + 3, nodes), (nodes, 2 * nodes)] {
        plans.push((from, to, planner::resize(from, to, shards)?));
    }
    let tables = tables::render(&plan.assumptions, &costs, &sizing, &plans);
    print!("{tables}");
    if let Some(page) = &plan.write {
        fs::write(page, with_tables(&fs::read_to_string(page)?, &tables)?)?;
    }
    Ok(())
}

/// The page with `tables` between its markers.
fn with_tables(page: &str, tables: &str) -> Result<String> {
    let parts = page.split_once(BEGIN);
    let parts = parts.and_then(|(before, rest)| Some((before, rest.split_once(END)?.1)));
    let (before, after) =
        parts.context("the page lacks the markers of docs/operations/capacity.md")?;
    Ok([before, BEGIN, tables, END, after].concat())
}
