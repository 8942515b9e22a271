//! `bench growth`: how the costs of one node change while it grows, beside another build of chatd
//! and beside PostgreSQL. docs/internals/benchmarks.md describes the method.

mod figures;
#[cfg(feature = "compare")]
mod postgres;
pub(crate) mod reads;
mod writes;

use std::{
    path::{Path, PathBuf},
    time::Instant,
};

use anyhow::{Result, ensure};

use crate::{
    loads::{
        fill::{Fill, INBOXES},
        text::Text,
    },
    node,
    report::median,
    service::Chat,
    stored::parse_size,
};
use figures::{Figure, Figures, Side};
use writes::Writes;

const RESTARTS: usize = 3;

/// The command line of `bench growth`.
#[derive(clap::Args)]
pub(crate) struct Plan {
    /// Stored messages at which the node is measured, such as 500k or 10M. Each size is at least
    /// twice the previous one.
    #[arg(long, value_name = "SIZE,...", value_delimiter = ',', value_parser = parse_size)]
    #[arg(default_values_t = [1_000_000, 10_000_000])]
    sizes: Vec<u64>,
    /// The inboxes that the messages go to. Fewer than 256 count as 256, which the reads sample.
    #[arg(long, value_name = "SIZE", value_parser = parse_size, default_value_t = INBOXES as u64)]
    inboxes: u64,
    /// The binary to measure, instead of the `chatd` beside this one.
    #[arg(long, value_name = "PATH")]
    chatd: Option<PathBuf>,
    /// A setting of that binary, `name=value`; may be repeated.
    #[arg(long, value_name = "SETTING")]
    set: Vec<String>,
    /// Another chatd to compare with. It runs first.
    #[arg(long, value_name = "PATH")]
    before: Option<PathBuf>,
    /// A setting of that other chatd; may be repeated.
    #[arg(long, value_name = "SETTING", requires = "before")]
    before_set: Vec<String>,
    /// The largest size that `--before` grows to. The default is the first size.
    #[arg(long, value_name = "SIZE", value_parser = parse_size, requires = "before")]
    before_up_to: Option<u64>,
    /// The content of the messages.
    #[arg(long, value_enum, default_value_t)]
    text: Text,
    #[cfg(feature = "compare")]
    #[command(flatten)]
    postgres: postgres::Plan,
}

impl Plan {
    fn inboxes(&self) -> usize {
        usize::try_from(self.inboxes).map_or(usize::MAX, |count| count.max(reads::SAMPLED_INBOXES))
    }
}

/// Prints each figure and ratio as soon as it is known, and a table at the end.
///
/// # Errors
/// If a size is invalid, or a side has failed. The other sides are still measured and printed.
pub(crate) async fn run(plan: &Plan) -> Result<()> {
    Fill::new(plan.text, plan.inboxes(), &plan.sizes)?;
    #[cfg(feature = "compare")]
    let programs = plan.postgres.programs(&plan.sizes)?;
    let mut figures = Figures::new(plan.sizes[0]);
    let mut failed = 0;
    let mut report = |side: Side, result: Result<()>| {
        if let Err(error) = result {
            eprintln!("{side} failed: {error:#}");
            failed += 1;
        }
    };
    if let Some(before) = &plan.before {
        let grown = grow(plan, Side::Before, Some(before), &mut figures).await;
        report(Side::Before, grown);
    }
    let measured = grow(plan, Side::Chatd, plan.chatd.as_deref(), &mut figures);
    report(Side::Chatd, measured.await);
    #[cfg(feature = "compare")]
    if let Some((programs, size)) = programs {
        for side in [Side::Postgres, Side::PostgresInboxes] {
            let measured = postgres::measure(
                &programs,
                side,
                size,
                plan.text,
                plan.inboxes(),
                &mut figures,
            );
            report(side, measured.await);
        }
    }
    print!("\n{}", figures.table());
    ensure!(
        failed == 0,
        "{failed} of the sides failed, and figures are missing: see above"
    );
    Ok(())
}

/// Grows one node through the sizes of its side, and measures it at each.
async fn grow(plan: &Plan, side: Side, binary: Option<&Path>, figures: &mut Figures) -> Result<()> {
    let (settings, largest) = match side {
        Side::Before => (&plan.before_set, plan.before_up_to.unwrap_or(plan.sizes[0])),
        _ => (&plan.set, u64::MAX),
    };
    let settings = Vec::from_iter(settings.iter().map(String::as_str));
    let mut node = node::start(binary, &settings).await?;
    let mut writes = Writes::new(Fill::new(plan.text, plan.inboxes(), &plan.sizes)?);
    for &size in plan.sizes.iter().filter(|size| **size <= largest) {
        let started = Instant::now();
        figures.add(side, size, writes.grow_to(&node, size).await?);
        let chat = Chat::at(std::slice::from_ref(&node))?;
        figures.add(side, size, reads::first_screens(&chat).await?);
        figures.add(side, size, reads::full_pages(&chat, size).await?);
        let mut restarts = Vec::new();
        for _ in 0..RESTARTS {
            writes.before_kill(&node)?;
            node.kill();
            let killed = Instant::now();
            node.launch()?;
            node::wait_ready(&mut node).await?;
            restarts.push(killed.elapsed().as_secs_f64());
        }
        figures.add(side, size, vec![(Figure::Restart, median(&restarts))]);
        eprintln!("{side} at {size} took {:.0?}", started.elapsed());
    }
    Ok(())
}
