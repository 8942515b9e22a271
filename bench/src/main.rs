//! The benchmarks, which load a real `chatd` process with real syncs. Run them with
//! `cargo run --release -p bench -- mixed`.
//!
//! Each figure with a target is printed as one JSON line. A missed target does not change the exit code.
//! Known limit: the server and the load share the machine, so ratios and CPU per message carry over to
//! other machines, but throughput does not.

mod backend;
mod bystanders;
mod capacity;
mod channels;
#[cfg(feature = "compare")]
mod compare;
mod cost;
mod growth;
mod link;
mod loads;
mod message;
mod meter;
mod node;
mod report;
mod rows;
mod service;
mod stored;
mod turns;
mod usage;

use anyhow::{Result, bail};
use clap::{Parser, Subcommand};

use link::Transport;
use rows::{Plan, failover::Fault};
use stored::Filled;

/// Benchmarks of chatd.
#[derive(Parser)]
struct Flags {
    /// The number of shards. The default is 4, as for a new cluster.
    #[arg(long, global = true, value_parser = clap::value_parser!(u16).range(1..4_096))]
    shards: Option<u16>,
    #[command(subcommand)]
    suite: Suite,
}

// The flags that `one-node` and `cluster` share. A doc comment would replace their help texts.
#[derive(clap::Args)]
struct Common {
    /// Only this row; may be repeated.
    #[arg(long, value_name = "ROW")]
    only: Vec<String>,
    /// Rounds of each figure; the median is reported.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Seconds of load in a round.
    #[arg(long, default_value_t = 5)]
    seconds: u64,
}

impl Common {
    fn plan(&self, quick: bool, rate: Option<u32>) -> Plan {
        Plan {
            rounds: self.rounds.max(1),
            seconds: self.seconds.max(1),
            quick,
            rate,
        }
    }
}

#[derive(Subcommand)]
enum Suite {
    /// The realistic workload of 300,000 users, on one node and on three.
    Mixed(rows::mixed::Plan),
    /// One node with 100,000 QUIC sessions.
    Connections(rows::connections::Plan),
    /// The bytes on disk for each message of the replay corpus.
    Corpus(rows::corpus::Plan),
    /// One node, clients on the same machine.
    OneNode {
        #[command(flatten)]
        common: Common,
        /// Uses smaller sizes for the rows that take minutes.
        #[arg(long)]
        quick: bool,
        /// Messages on the node of the rows sends-16, sends-1, pages and start. The default is 10M,
        /// or 100k with `--quick`.
        #[arg(long, value_name = "SIZE", value_parser = stored::parse_size)]
        stored: Option<u64>,
        /// Sends per second in the delivery row, instead of half of the maximum throughput.
        #[arg(long)]
        rate: Option<u32>,
    },
    /// Three nodes on this machine, each in a process of its own.
    Cluster {
        #[command(flatten)]
        common: Common,
        /// How often a node is killed in `failover`, and stopped in `pause`; the worst counts.
        #[arg(long, default_value_t = 50)]
        faults: usize,
        /// Messages on the nodes of the rows sends-16, sends-1 and pages.
        #[arg(long, value_name = "SIZE", value_parser = stored::parse_size)]
        #[arg(default_value_t = stored::PUBLISHED_MESSAGES)]
        stored: u64,
        /// Sends per second in the delivery row, instead of 3,000 and 17,000.
        #[arg(long)]
        rate: Option<u32>,
        /// Interleaves runs of NATS JetStream, for the send, delivery and group rows only. Needs Go.
        #[cfg(feature = "compare")]
        #[arg(long)]
        compare: bool,
    },
    /// One node while it grows: sends, reads, restarts, memory and disk writes at each size.
    Growth(growth::Plan),
    /// Three nodes with a memory limit, through bursts, a kill, snapshots and a backup. It needs root.
    Memory(rows::memory::Plan),
    /// Delivery latency on three nodes while they compact, against the same nodes when idle.
    Compacting(rows::compacting::Plan),
    /// Scales a loaded cluster from 3 to 5 to 3 nodes, replaces a node, and times the planner.
    Membership(rows::membership::Plan),
    /// Doubles the shards of three loaded nodes: the longest wait for SENT in each stage.
    Split(rows::split::Plan),
    /// Backs up three loaded nodes, backs them up again, and restores them.
    Backup(rows::backup::Plan),
    /// Times the placement planner for 100 nodes and 1,024 shards.
    Planner,
    /// Measures unit costs, and computes the cluster for a large workload: see docs/operations/capacity.md.
    Capacity(capacity::Plan),
    /// Group delivery on new, healthy clusters: the slowest message and the outbox resends.
    GroupResends(rows::resends::Plan),
    /// The time until a revoked device is disconnected on another node.
    Revocation(rows::revocation::Plan),
    /// The waits of the Rust client on a slow network that changes or blocks UDP.
    Networks(rows::networks::Plan),
    /// The first screen of the offline-first client, at two sizes of its database.
    Offline(rows::offline::Plan),
    /// The memory of a push preview. It needs the example `preview` in the same profile.
    Preview(rows::preview::Plan),
    /// Push-to-talk on three nodes: grants, forwarding, and text delivery during bursts.
    Voice(rows::voice::Plan),
    /// The latency that ranking adds to the first page of conversations.
    Ranking(rows::ranking::Plan),
    /// The nodes' extra memory during a large upload that resumes after a node is killed.
    Media(rows::media::Plan),
    /// The bytes logged per message in a large channel, against one of 100 members.
    ChannelBytes(channels::BytesPlan),
    /// The CPU of a delivery in a large channel. With the feature `compare` it needs PostgreSQL.
    ChannelDelivery(channels::DeliveryPlan),
    /// Webhooks on three nodes: latency beside a dead endpoint, and losses across leader kills.
    Webhooks(rows::webhooks::Plan),
    /// The time until a ban or a mute holds on three nodes, and the latency that a hook before sending adds.
    Moderation(rows::moderation::Plan),
    /// The time of a page of users or groups on three nodes.
    Directory(rows::directory::Plan),
    /// The rate and the memory of `chatctl import`, and an import that resumes after a kill.
    Import(rows::import::Plan),
    /// The time of searches in a large inbox, a large channel and the replay corpus, and other users' latency meanwhile.
    Search(rows::search::Plan),
    /// The requests of a search among many groups, and its CPU in one conversation of a growing inbox.
    SearchScale(rows::search::scale::Plan),
    /// The cost per message, in runs interleaved with another build of chatd.
    Cost(cost::Plan),
    /// Compares one node with NATS JetStream and with PostgreSQL behind a gateway. Needs Go and PostgreSQL.
    #[cfg(feature = "compare")]
    Compare(compare::Plan),
    /// The latency of ordinary clients while one client overloads the node.
    Bystanders(bystanders::Plan),
}

/// Messages on the filled node with `--quick`.
const QUICK_MESSAGES: u64 = 100_000;

/// The rows that share filled nodes come first, so that those nodes are gone when the others run.
const ROWS: &[&str] = &[
    "sends-16", "sends-1", "pages", "start", "delivery", "groups", "idle", "resume",
];

/// The rows of a cluster, with those that share filled nodes first.
const CLUSTER_ROWS: &[&str] = &[
    "sends-16",
    "sends-1",
    "pages",
    "delivery",
    "groups",
    "followers",
    "slow-syncs",
    "failover",
    "pause",
    "rolling",
    "back",
    "back-quic",
    "idle",
];

fn main() -> Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()?;
    let flags = Flags::parse();
    // For `capacity`, `--shards` describes the modelled cluster.
    if matches!(flags.suite, Suite::Capacity(_)) {
        node::CHOSEN_SHARDS.get_or_init(|| capacity::MEASURED_SHARDS);
    } else if let Some(shards) = flags.shards {
        node::CHOSEN_SHARDS.get_or_init(|| shards);
    }
    match flags.suite {
        Suite::OneNode {
            common,
            quick,
            stored,
            rate,
        } => {
            let plan = common.plan(quick, rate);
            let default = if quick {
                QUICK_MESSAGES
            } else {
                stored::PUBLISHED_MESSAGES
            };
            let mut filled = Filled::new(stored.unwrap_or(default));
            let run = |row| runtime.block_on(one_node(row, plan, &mut filled));
            each(ROWS, &common.only, run)
        }
        Suite::Cluster {
            common,
            faults,
            stored,
            rate,
            #[cfg(feature = "compare")]
            compare,
        } => {
            let plan = common.plan(false, rate);
            #[cfg(feature = "compare")]
            if compare {
                let run = |row| runtime.block_on(beside_nats(row, plan));
                return each(rows::nats::ROWS, &common.only, run);
            }
            let mut filled = Filled::new(stored);
            let run = |row| runtime.block_on(cluster(row, plan, faults.max(1), &mut filled));
            each(CLUSTER_ROWS, &common.only, run)
        }
        Suite::Mixed(plan) => runtime.block_on(rows::mixed::run(&plan)),
        Suite::Connections(plan) => runtime.block_on(rows::connections::run(&plan)),
        Suite::Corpus(plan) => runtime.block_on(rows::corpus::run(&plan)),
        Suite::Memory(plan) => runtime.block_on(rows::memory::run(&plan)),
        Suite::Growth(plan) => runtime.block_on(growth::run(&plan)),
        Suite::Compacting(plan) => runtime.block_on(rows::compacting::run(&plan)),
        Suite::Membership(plan) => runtime.block_on(rows::membership::run(&plan)),
        Suite::Backup(plan) => runtime.block_on(rows::backup::run(&plan)),
        Suite::Split(plan) => runtime.block_on(rows::split::run(&plan)),
        Suite::Planner => rows::planner::run(),
        Suite::Capacity(plan) => runtime.block_on(capacity::run(&plan)),
        Suite::GroupResends(plan) => runtime.block_on(rows::resends::run(&plan)),
        Suite::Media(plan) => runtime.block_on(rows::media::run(&plan)),
        Suite::Revocation(plan) => runtime.block_on(rows::revocation::run(&plan)),
        Suite::Offline(plan) => runtime.block_on(rows::offline::run(&plan)),
        Suite::Preview(plan) => runtime.block_on(rows::preview::run(&plan)),
        Suite::Networks(plan) => runtime.block_on(rows::networks::run(&plan)),
        Suite::Voice(plan) => runtime.block_on(rows::voice::run(&plan)),
        Suite::Ranking(plan) => runtime.block_on(rows::ranking::run(&plan)),
        Suite::ChannelBytes(plan) => runtime.block_on(channels::bytes(&plan)),
        Suite::ChannelDelivery(plan) => runtime.block_on(channels::delivery(&plan)),
        Suite::Webhooks(plan) => runtime.block_on(rows::webhooks::run(&plan)),
        Suite::Moderation(plan) => runtime.block_on(rows::moderation::run(&plan)),
        Suite::Directory(plan) => runtime.block_on(rows::directory::run(&plan)),
        Suite::Import(plan) => runtime.block_on(rows::import::run(&plan)),
        Suite::Search(plan) => runtime.block_on(rows::search::run(&plan)),
        Suite::SearchScale(plan) => runtime.block_on(rows::search::scale::run(&plan)),
        Suite::Cost(plan) => runtime.block_on(cost::run(&plan)),
        #[cfg(feature = "compare")]
        Suite::Compare(plan) => runtime.block_on(compare::run(&plan)),
        Suite::Bystanders(plan) => runtime.block_on(bystanders::run(&plan)),
    }
}

/// Runs the rows that are asked for. One that fails does not end the others.
fn each(
    rows: &'static [&'static str],
    only: &[String],
    mut run: impl FnMut(&'static str) -> Result<()>,
) -> Result<()> {
    for row in only {
        if !rows.contains(&row.as_str()) {
            bail!("unknown row {row}: choose from {}", rows.join(", "));
        }
    }
    for row in rows {
        if only.is_empty() || only.iter().any(|name| name == row) {
            eprintln!("{row}");
            if let Err(error) = run(row) {
                eprintln!("{row} failed: {error:#}");
            }
        }
    }
    Ok(())
}

async fn one_node(row: &str, plan: Plan, filled: &mut Filled) -> Result<()> {
    if rows::ON_STORED_NODE.contains(&row) {
        let start = async { Ok(vec![node::start(None, &[]).await?]) };
        return rows::on_stored_node(row, plan, &mut filled.nodes(start).await?[0]).await;
    }
    filled.stop();
    match row {
        "delivery" => rows::delivery::run(plan).await,
        "groups" => rows::groups::run(plan).await,
        "idle" => rows::idle::run(plan).await,
        "resume" => rows::restart::resume(plan).await,
        _ => bail!("a row without a benchmark"),
    }
}

async fn cluster(row: &str, plan: Plan, faults: usize, filled: &mut Filled) -> Result<()> {
    let start = node::start_three(None, &[]);
    match row {
        "sends-16" => return rows::cluster::sends(plan, filled.nodes(start).await?, 16).await,
        "sends-1" => return rows::cluster::sends(plan, filled.nodes(start).await?, 1).await,
        "pages" => return rows::cluster::pages(plan, filled.nodes(start).await?).await,
        _ => filled.stop(),
    }
    match row {
        "delivery" => rows::cluster::delivery(plan).await,
        "groups" => rows::cluster::groups(plan).await,
        "followers" => rows::cluster::followers(plan).await,
        "slow-syncs" => rows::cluster::slow_syncs(plan).await,
        "failover" => rows::failover::run(Fault::Kill, faults).await,
        "pause" => rows::failover::run(Fault::Stop, faults).await,
        "rolling" => rows::clients::rolling(plan).await,
        "back" => rows::clients::back(plan.rounds, Transport::WebSocket).await,
        // It takes as long as a heartbeat, every time.
        "back-quic" => rows::clients::back(1, Transport::Quic).await,
        "idle" => rows::cluster::idle(plan).await,
        _ => bail!("a row without a benchmark"),
    }
}

#[cfg(feature = "compare")]
async fn beside_nats(row: &str, plan: Plan) -> Result<()> {
    match row {
        "sends-16" => rows::nats::sends(plan, 16).await,
        "sends-1" => rows::nats::sends(plan, 1).await,
        "delivery" => rows::nats::delivery(plan).await,
        "groups" => rows::nats::groups(plan).await,
        _ => bail!("a row without a benchmark"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_command_takes_a_number_of_shards() {
        for command in ["split", "cluster", "capacity"] {
            let flags = Flags::try_parse_from(["bench", command, "--shards", "8"]).unwrap();
            assert_eq!(flags.shards, Some(8), "{command}");
        }
    }
}
