//! Measures loads and faults on one node and on three, and compares two chatd builds. Their runs are
//! interleaved, use fresh nodes and never overlap.

mod clients;
mod failover;

use std::{
    num::NonZeroUsize,
    path::{Path, PathBuf},
    time::Instant,
};

use anyhow::{Result, ensure};
use clap::ValueEnum;
use serde_json::json;

use self::failover::Fault;
use crate::{
    link::Transport,
    loads::{full, group, paced, pairs},
    meter::{self, ENTRIES, Metered, SENDS, SYNCS},
    node::{self, Node},
    report::{Better, at_most, round},
    service::Chat,
    stored,
    turns::{self, Figure, Series, Spread},
    usage::{self, Cost},
};

/// The options of `bench cost`.
#[derive(clap::Args)]
pub(crate) struct Plan {
    /// The chatd to compare with.
    #[arg(long, value_name = "PATH")]
    before: Option<PathBuf>,
    /// Another program than the `chatd` beside this one.
    #[arg(long, value_name = "PATH")]
    after: Option<PathBuf>,
    /// A setting of that program only, `name=value`; may be repeated.
    #[arg(long, value_name = "SETTING")]
    set: Vec<String>,
    /// Only these rows. The faults on three nodes, from `failover` on, run only if they are named.
    #[arg(long, value_name = "ROW,...", value_delimiter = ',')]
    only: Vec<Row>,
    /// Rounds of each program; the median counts.
    #[arg(long, default_value = "7")]
    rounds: NonZeroUsize,
    /// Seconds that are measured in a round, after one of warm-up.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// Messages of the row `kill`. Memory is read after a tenth of them, and after all.
    #[arg(long, default_value_t = 1_000_000)]
    messages: u64,
    /// Messages that the nodes store before each round, such as 500k or 10M.
    #[arg(long, value_name = "SIZE", value_parser = stored::parse_size)]
    stored: Option<u64>,
    /// How often a round of `failover` kills a node, and a round of `pause` stops one.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..))]
    faults: u16,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Row {
    #[value(name = "paced-2000")]
    Paced2000,
    #[value(name = "paced-5000")]
    Paced5000,
    #[value(name = "paced-10000")]
    Paced10000,
    #[value(name = "sends-1")]
    Sends1,
    #[value(name = "sends-16")]
    Sends16,
    #[value(name = "group-100")]
    Group100,
    #[value(name = "group-1000")]
    Group1000,
    /// A burst to a group of 1,000, of whom 32 are online.
    Burst,
    /// The same with all online.
    BurstOnline,
    #[value(name = "three-group-100")]
    ThreeGroup100,
    #[value(name = "three-2000")]
    Three2000,
    #[value(name = "three-1")]
    Three1,
    #[value(name = "three-16")]
    Three16,
    #[value(alias = "memory")]
    Kill,
    Failover,
    Pause,
    Rolling,
    Back,
    BackQuic,
}

impl Row {
    /// Whether the row disrupts three nodes, which it therefore shares with no other row.
    const fn is_cluster_fault(self) -> bool {
        matches!(
            self,
            Self::Failover | Self::Pause | Self::Rolling | Self::Back | Self::BackQuic
        )
    }

    const fn is_of_three(self) -> bool {
        matches!(
            self,
            Self::ThreeGroup100 | Self::Three2000 | Self::Three1 | Self::Three16
        )
    }
}

const AFTER: usize = 0;
const BEFORE: usize = 1;

/// Prints JSON lines after each row, and a table at the end.
///
/// # Errors
/// If a turn has failed; the others are taken and printed all the same.
pub(crate) async fn run(plan: &Plan) -> Result<()> {
    let settings = plan.set.iter().map(String::as_str).collect();
    let mut sides = vec![(plan.after.as_deref(), settings)];
    sides.extend(plan.before.as_deref().map(|it| (Some(it), Vec::new())));
    let mut rows = Row::value_variants().to_vec();
    rows.retain(|row| (plan.only.is_empty() && !row.is_cluster_fault()) || plan.only.contains(row));
    let (mut table, mut failed) = (Vec::new(), 0);
    // A cluster takes longer to settle than a row to run: its rows share one, the lightest first.
    for rows in rows.chunk_by(|a, b| a.is_of_three() && b.is_of_three()) {
        let (mut all, started) = (Vec::new(), Instant::now());
        for side in turns::order(sides.len(), plan.rounds.get()) {
            let (program, settings) = &sides[side];
            let name = ["after", "before"][side];
            // The bounds that a turn prints do not name their program.
            eprintln!("{rows:?}, {name}");
            match turn(plan, rows, *program, settings).await {
                Ok(figures) => Series::add(&mut all, side, figures),
                Err(error) => {
                    eprintln!("{rows:?}, {name}: {error:#}");
                    failed += 1;
                }
            }
        }
        eprintln!("{rows:?} took {:.0?}", started.elapsed());
        table.extend(all.iter().map(print));
    }
    println!("\n| figure | unit | before | after | ratio | ranges | bar; goal | |");
    println!("{}|\n{}", "| --- ".repeat(8), table.join("\n"));
    ensure!(
        failed == 0,
        "{failed} runs failed and are missing from the figures: see above"
    );
    Ok(())
}

async fn turn(
    plan: &Plan,
    rows: &[Row],
    program: Option<&Path>,
    settings: &[&str],
) -> Result<Vec<Figure>> {
    let mut nodes = if rows[0].is_of_three() || rows[0].is_cluster_fault() {
        node::start_three(program, settings).await?
    } else {
        vec![node::start(program, settings).await?]
    };
    if let Some(messages) = plan.stored {
        stored::fill(&nodes, messages).await?;
        stored::wait_for_all(&nodes).await?;
    }
    let mut figures = Vec::new();
    for &row in rows {
        figures.extend(measure(plan, row, &mut nodes).await?);
    }
    Ok(figures)
}

async fn measure(plan: &Plan, row: Row, nodes: &mut [Node]) -> Result<Vec<Figure>> {
    let (cpu, times, seconds) = (Some((0.5, 0.3)), Some((0.8, 0.5)), plan.seconds);
    match row {
        Row::Paced2000 => at_pace(nodes, 2_000, seconds, cpu, times).await,
        Row::Paced5000 => at_pace(nodes, 5_000, seconds, cpu, None).await,
        Row::Paced10000 => at_pace(nodes, 10_000, seconds, None, times).await,
        Row::Sends1 => sends(nodes, 1, seconds, Some((0.7, 0.5)), Some((1.3, 1.8))).await,
        Row::Sends16 | Row::Three16 => sends(nodes, 16, seconds, Some((1.0, 0.7)), None).await,
        Row::Group100 => fan_out(nodes, 100, seconds, Some((0.8, 0.6))).await,
        Row::Group1000 => fan_out(nodes, 1_000, seconds, Some((0.8, 0.6))).await,
        Row::Burst => burst(nodes, 32).await,
        Row::BurstOnline => burst(nodes, 1_000).await,
        Row::ThreeGroup100 => fan_out(nodes, 100, seconds, Some((0.6, 0.4))).await,
        Row::Three2000 => at_pace(nodes, 2_000, seconds, Some((0.6, 0.4)), None).await,
        Row::Three1 => sends(nodes, 1, seconds, Some((0.6, 0.4)), None).await,
        Row::Kill => fill_and_kill(&mut nodes[0], plan.messages).await,
        Row::Failover => failover::run(nodes, Fault::Kill, plan.faults).await,
        Row::Pause => failover::run(nodes, Fault::Stop, plan.faults).await,
        Row::Rolling => clients::rolling(nodes).await,
        Row::Back => clients::back(nodes, Transport::WebSocket).await,
        Row::BackQuic => clients::back(nodes, Transport::Quic).await,
    }
}

type Threshold = Option<(f64, f64)>;

async fn at_pace(
    nodes: &[Node],
    rate: u32,
    seconds: u64,
    cpu: Threshold,
    times: Threshold,
) -> Result<Vec<Figure>> {
    let chat = Chat::at(nodes)?;
    let (found, counted) = meter::during(nodes, paced::round(&chat, rate.into(), seconds)).await?;
    let work = format!("{}{rate}/s", place(nodes));
    let mut figures = per_send_figures(&work, found.cost, &counted, cpu);
    figures.extend([
        Figure::new(&work, "delivery p50", "ms", found.p50_ms).with_threshold(times),
        Figure::new(&work, "delivery p99", "ms", found.p99_ms).with_threshold(times),
        Figure::rate(&work, "delivered", found.delivered),
    ]);
    Ok(figures)
}

async fn sends(
    nodes: &[Node],
    in_flight: u64,
    seconds: u64,
    cpu: Threshold,
    rate: Threshold,
) -> Result<Vec<Figure>> {
    let chat = Chat::at(nodes)?;
    let (found, counted) = meter::during(nodes, full::round(&chat, in_flight, seconds)).await?;
    let work = format!("{}64 × {in_flight}", place(nodes));
    let mut figures = per_send_figures(&work, found.cost, &counted, cpu);
    figures.push(Figure::rate(&work, "rate", found.rate).with_threshold(rate));
    Ok(figures)
}

fn place(nodes: &[Node]) -> &'static str {
    if nodes.len() > 1 { "three nodes, " } else { "" }
}

/// All are of all nodes together.
fn per_send_figures(work: &str, cost: Cost, counted: &Metered, cpu: Threshold) -> Vec<Figure> {
    let each = |metric| counted.all(metric) / counted.all(SENDS);
    // The median of the rounds would hide an election in a few of them.
    at_most(&format!("{work}: elections"), "", 0.0, counted.elections());
    vec![
        Figure::new(work, "CPU a send", "µs", cost.cpu_us).with_threshold(cpu),
        Figure::new(work, "entries a send", "", each(ENTRIES)),
        Figure::new(work, "syncs a send", "", each(SYNCS)),
        Figure::new(work, "wake-ups a send", "", cost.wake_ups),
    ]
}

async fn fan_out(
    nodes: &[Node],
    members: usize,
    seconds: u64,
    cpu: Threshold,
) -> Result<Vec<Figure>> {
    let chat = Chat::at(nodes)?;
    let (found, counted) = meter::during(nodes, group::round(&chat, members, seconds)).await?;
    let work = format!("{}group of {members}", place(nodes));
    let each = |metric| counted.all(metric) / counted.all(SENDS);
    let wake_ups = found.cost.wake_ups * members as f64;
    Ok(vec![
        Figure::new(&work, "CPU a delivery", "µs", found.cost.cpu_us).with_threshold(cpu),
        Figure::new(&work, "the kernel's share", "%", found.cost.kernel_percent),
        Figure::new(&work, "last member has it", "ms", found.last_ms)
            .with_threshold(Some((0.8, 0.6))),
        Figure::new(&work, "entries a send", "", each(ENTRIES)),
        Figure::new(&work, "syncs a send", "", each(SYNCS)),
        Figure::new(&work, "wake-ups a send", "", wake_ups),
    ])
}

async fn burst(nodes: &[Node], online: usize) -> Result<Vec<Figure>> {
    let (rate, cost) = group::burst(&Chat::at(nodes)?, 1_000, online).await?;
    let work = format!("burst to 1,000 with {online} online");
    Ok(vec![
        Figure::rate(&work, "deliveries", rate).with_threshold(Some((2.0, 2.0))),
        Figure::new(&work, "CPU a delivery", "µs", cost.cpu_us),
    ])
}

/// One load of 64 × 16, which runs on while memory is read and when the node is killed. The node then replays
/// its log, and is stopped gracefully with those memtables.
async fn fill_and_kill(node: &mut Node, messages: u64) -> Result<Vec<Figure>> {
    let chat = Chat::at(std::slice::from_ref(node))?;
    let mut load = full::Load::begin(&chat, 16).await?;
    let mut figures = Vec::new();
    for count in [messages / 10, messages] {
        load.until_delivered(count).await?;
        let work = format!("after {count} messages");
        for (line, bar) in [("RssAnon:", Some((0.5, 0.25))), ("RssFile:", None)] {
            let mib = usage::bytes(node::process(node)?, "status", line)? / f64::from(1 << 20);
            figures.push(
                Figure::new(&work, line.trim_end_matches(':'), "MiB", mib).with_threshold(bar),
            );
        }
    }
    node.kill();
    drop(load);
    node.launch()?;
    let (ready, acknowledged) = pairs::await_recovery(&chat, node::wait_ready(node)).await?;
    for (what, seconds) in [("ready", ready), ("all senders acknowledged", acknowledged)] {
        figures.push(
            Figure::new("kill -9 in 64 × 16", what, "s", seconds).with_threshold(Some((0.4, 0.15))),
        );
    }
    let stopping = Instant::now();
    node::stop(node)?;
    let (stopped, starting) = (stopping.elapsed(), Instant::now());
    node.launch()?;
    node::wait_ready(node).await?;
    for (what, time) in [("exited", stopped), ("ready", starting.elapsed())] {
        figures.push(Figure::new("clean stop", what, "s", time.as_secs_f64()));
    }
    Ok(figures)
}

/// Prints the JSON line, and returns the line of the table.
fn print(series: &Series) -> String {
    let Figure {
        name,
        unit,
        better,
        bar,
        ..
    } = &series.figure;
    let (before, after) = (series.of(BEFORE), series.of(AFTER));
    let both = before.as_ref().zip(after.as_ref());
    let ratio = both
        .filter(|(before, _)| before.median > 0.0)
        .map(|(before, after)| round(after.median / before.median));
    let overlap = both.map(|(before, after)| before.overlaps(after));
    let met = ratio
        .zip(*bar)
        .map(|(ratio, (bar, _))| is_met(*better, ratio, bar, overlap == Some(true)));
    let line = json!({
        "figure": name, "unit": unit, "before": before, "after": after, "ratio": ratio,
        "overlap": overlap, "bar": bar.map(|it| it.0), "goal": bar.map(|it| it.1), "met": met,
    });
    println!("{line}");
    let sign = if *better == Better::Lower {
        '≤'
    } else {
        '≥'
    };
    let cells = [
        before.as_ref().map(Spread::to_string),
        after.as_ref().map(Spread::to_string),
        ratio.map(|ratio| format!("{ratio:.2} ×")),
        overlap.map(|it| if it { "overlap" } else { "apart" }.to_owned()),
        bar.map(|(bar, goal)| format!("{sign} {bar:.1}; {goal}")),
        met.map(|it| if it { "**met**" } else { "**missed**" }.to_owned()),
    ];
    format!(
        "| {name} | {unit} | {} |",
        cells.map(Option::unwrap_or_default).join(" | ")
    )
}

/// A change counts only if the ranges are apart. A bar of 1 asks for none.
fn is_met(better: Better, ratio: f64, bar: f64, overlap: bool) -> bool {
    let is_reached = match better {
        Better::Lower => ratio <= bar,
        Better::Higher => ratio >= bar,
    };
    is_reached && (!overlap || bar == 1.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(figure: fn(f64) -> Figure, bar: f64, before: [f64; 3], after: [f64; 3]) -> String {
        let mut all = Vec::new();
        for (turn, side) in turns::order(2, 3).enumerate() {
            let value = if side == BEFORE { before } else { after }[turn / 2];
            Series::add(
                &mut all,
                side,
                vec![figure(value).with_threshold(Some((bar, bar)))],
            );
        }
        print(&all[0])
    }

    #[test]
    fn a_gain_counts_only_if_the_ranges_are_apart() {
        let cost = |value| Figure::new("", "", "", value);
        let before = [9.0, 10.0, 11.0];
        assert!(line(cost, 0.5, before, [4.0, 4.0, 8.0]).contains("**met"));
        assert!(line(cost, 0.5, before, [4.0, 4.0, 9.0]).contains("**missed"));
        assert!(line(cost, 0.5, before, [6.0; 3]).contains("**missed"));
        assert!(line(cost, 1.0, before, before).contains("**met"));
        let rate = |value| Figure::rate("", "", value);
        assert!(line(rate, 1.3, before, [14.0; 3]).contains("**met"));
        assert!(line(rate, 1.3, before, [4.0; 3]).contains("**missed"));
    }
}
