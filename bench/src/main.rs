//! The benchmarks, which load a real `chatd` process with real syncs. Run them with
//! `cargo run --release -p bench -- mixed`.
//!
//! Each figure with a target is printed as one JSON line. A missed target does not change the exit code.
//! Known limit: the server and the load share the machine, so ratios and CPU per message carry over to
//! other machines, but throughput does not.

mod backend;
mod bystanders;
mod capacity;
#[cfg(feature = "compare")]
mod compare;
mod cost;
mod engines;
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

use anyhow::Result;
use clap::{Parser, Subcommand};

/// Benchmarks of chatd.
#[derive(Parser)]
struct Flags {
    /// The number of shards. The default is 4, as for a new cluster.
    #[arg(long, global = true, value_parser = clap::value_parser!(u16).range(1..4_096))]
    shards: Option<u16>,
    #[command(subcommand)]
    suite: Suite,
}

#[derive(Subcommand)]
enum Suite {
    /// The realistic workload of 300,000 users, on one node and on three.
    Mixed(rows::mixed::Plan),
    /// One node with 100,000 QUIC sessions.
    Connections(rows::connections::Plan),
    /// The bytes on disk for each message of the replay corpus.
    Corpus(rows::corpus::Plan),
    /// One node while it grows: sends, reads, restarts, memory and disk writes at each size.
    Growth(growth::Plan),
    /// Replays a node's storage operations into logstore and RocksDB. It needs root: see logstore/README.md.
    Engines(engines::Plan),
    /// Three nodes with a memory limit, through bursts, a kill, snapshots and a backup. It needs root.
    Memory(rows::memory::Plan),
    /// Scales a loaded cluster from 3 to 5 to 3 nodes, and replaces a node.
    Membership(rows::membership::Plan),
    /// Doubles the shards of three loaded nodes: the longest wait for SENT in each stage.
    Split(rows::split::Plan),
    /// The rates at which one node merges, purges and trims its segments.
    Rewrites(rows::rewrites::Plan),
    /// Backs up three loaded nodes, backs them up again, and restores them.
    Backup(rows::backup::Plan),
    /// The CPU, requests and bytes of automatic backups, under load and when idle.
    BackupSchedule(rows::backup_schedule::Plan),
    /// Measures unit costs, and computes the cluster for a large workload: see docs/operations/capacity.md.
    Capacity(capacity::Plan),
    /// The waits of the Rust client on a slow network that changes or blocks UDP.
    Networks(rows::networks::Plan),
    /// The first screen of the offline-first client, at two sizes of its database.
    Offline(rows::offline::Plan),
    /// The files of the offline-first client on a slow link, and their memory.
    Phones(rows::phones::Plan),
    /// The memory of a push preview. It needs the example `preview` in the same profile.
    Preview(rows::preview::Plan),
    /// The time until a ban or a mute holds on three nodes, and the latency that a hook before sending adds.
    Moderation(rows::moderation::Plan),
    /// The time of a page of users or groups on three nodes.
    Directory(rows::directory::Plan),
    /// The CPU time of a message beside thousands of apps that each have a webhook.
    Tenants(rows::tenants::Plan),
    /// The rate and the memory of `chatctl import`, and an import that resumes after a kill.
    Import(rows::import::Plan),
    /// The rates, the memory and the bystanders of `chatctl export` and of the import of its file.
    Move(rows::app_move::Plan),
    /// The time of searches in a large inbox, a large channel and the replay corpus, and other users' latency meanwhile.
    Search(rows::search::Plan),
    /// The requests of a search among many groups, and its CPU in one conversation of a growing inbox.
    SearchScale(rows::search::scale::Plan),
    /// Sends, deliveries, restarts and failover on one node and on three, optionally beside another build.
    Cost(cost::Plan),
    /// Compares one node with NATS JetStream and with PostgreSQL behind a gateway. Needs Go and PostgreSQL.
    #[cfg(feature = "compare")]
    Compare(compare::Plan),
    /// Compares three nodes with three NATS JetStream servers. Needs Go.
    #[cfg(feature = "compare")]
    CompareCluster(compare::cluster::Plan),
    /// The latency of ordinary clients while one client overloads the node.
    Bystanders(bystanders::Plan),
}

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
        Suite::Mixed(plan) => runtime.block_on(rows::mixed::run(&plan)),
        Suite::Connections(plan) => runtime.block_on(rows::connections::run(&plan)),
        Suite::Corpus(plan) => runtime.block_on(rows::corpus::run(&plan)),
        Suite::Memory(plan) => runtime.block_on(rows::memory::run(&plan)),
        Suite::Growth(plan) => runtime.block_on(growth::run(&plan)),
        Suite::Engines(plan) => runtime.block_on(engines::run(&plan)),
        Suite::Membership(plan) => runtime.block_on(rows::membership::run(&plan)),
        Suite::Backup(plan) => runtime.block_on(rows::backup::run(&plan)),
        Suite::BackupSchedule(plan) => runtime.block_on(rows::backup_schedule::run(&plan)),
        Suite::Rewrites(plan) => runtime.block_on(rows::rewrites::run(&plan)),
        Suite::Split(plan) => runtime.block_on(rows::split::run(&plan)),
        Suite::Capacity(plan) => runtime.block_on(capacity::run(&plan)),
        Suite::Offline(plan) => runtime.block_on(rows::offline::run(&plan)),
        Suite::Phones(plan) => runtime.block_on(rows::phones::run(&plan)),
        Suite::Preview(plan) => runtime.block_on(rows::preview::run(&plan)),
        Suite::Networks(plan) => runtime.block_on(rows::networks::run(&plan)),
        Suite::Moderation(plan) => runtime.block_on(rows::moderation::run(&plan)),
        Suite::Directory(plan) => runtime.block_on(rows::directory::run(&plan)),
        Suite::Tenants(plan) => runtime.block_on(rows::tenants::run(&plan)),
        Suite::Move(plan) => runtime.block_on(rows::app_move::run(&plan)),
        Suite::Import(plan) => runtime.block_on(rows::import::run(&plan)),
        Suite::Search(plan) => runtime.block_on(rows::search::run(&plan)),
        Suite::SearchScale(plan) => runtime.block_on(rows::search::scale::run(&plan)),
        Suite::Cost(plan) => runtime.block_on(cost::run(&plan)),
        #[cfg(feature = "compare")]
        Suite::Compare(plan) => runtime.block_on(compare::run(&plan)),
        #[cfg(feature = "compare")]
        Suite::CompareCluster(plan) => runtime.block_on(compare::cluster::run(&plan)),
        Suite::Bystanders(plan) => runtime.block_on(bystanders::run(&plan)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_command_takes_a_number_of_shards() {
        for command in ["split", "cost", "capacity"] {
            let flags = Flags::try_parse_from(["bench", command, "--shards", "8"]).unwrap();
            assert_eq!(flags.shards, Some(8), "{command}");
        }
    }
}
