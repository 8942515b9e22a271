//! `chatctl cluster`: bootstraps a cluster, shows and changes its nodes, shards and settings, drains
//! a node, and finalizes an upgrade.

mod finalize;
mod maintenance;
mod members;
mod moves;
mod overview;
mod promote;
mod retention;
mod settings;
mod split;

use chat_admin::BootstrapRequest;
use clap::Subcommand;

use super::status::{admin, cell};
use crate::{
    failure::Failure,
    options::{Format, Global},
    output,
};

#[derive(Debug, Subcommand)]
pub(crate) enum Options {
    /// Bootstrap a cluster from nodes that await it. Run it once, against any of them.
    Bootstrap {
        /// Every member, by the first name in its certificate, its address or its ID. `chatctl
        /// cluster nodes` lists the candidates.
        #[arg(required = true, value_name = "NODE")]
        nodes: Vec<String>,
    },
    /// Show the cluster's health, and the cause and fix of each fault. Exits with 0 if it is
    /// healthy, 5 if it is degraded, and 1 if a shard has no leader.
    Status,
    /// List the nodes, whether they are leaving, and whether the node that is asked reaches them.
    Nodes,
    /// List the shards with their leaders and the lag of their followers.
    Shards,
    /// Admit waiting nodes, and move a fair share of the replicas to them.
    Add(members::AddOptions),
    /// Replace a member that has lost its disk with a waiting node. The old ID can never return.
    Replace(members::ReplaceOptions),
    /// Move all replicas off members, and then remove the members.
    Decommission(members::DecommissionOptions),
    /// Balance replicas, leaders and bytes over the nodes with few moves.
    Rebalance(members::RebalanceOptions),
    /// Double the number of shards, or follow or cancel a running split. Exits with 1 if the split gives
    /// up, and with 6 if it is held up for --timeout.
    Split(split::Options),
    /// List, follow or cancel the moves of replicas.
    Moves(moves::Options),
    /// Show the settings of the whole cluster, or change them.
    Settings {
        /// The settings to change, such as devices=10 or move_bytes_per_second=128Mi.
        #[arg(value_name = "NAME=VALUE")]
        changes: Vec<String>,
    },
    /// Show the retention limits, or change them with --age and --size. Setting or lowering a limit
    /// first says how much it deletes, and asks.
    Retention(retention::RetentionOptions),
    /// Ask whether the node at --admin can stop without costing a shard its quorum. Exits with 0
    /// if it can, and with 5 if not.
    CanStop,
    /// Move leaderships and clients off the node at --admin. Exits with 6 if that takes longer
    /// than --timeout.
    Drain(maintenance::DrainOptions),
    /// Cancel the drain of the node at --admin.
    Undrain,
    /// Enable the new data formats after every node is upgraded. Older versions cannot run
    /// afterwards. Exits with 6 if the shards take longer than --timeout.
    Finalize(finalize::Options),
    /// Let a restored cluster replace its source. It takes over the source's backups, media files and
    /// receivers once the source's lease has expired, and stays a copy if that takes longer than --timeout.
    Promote(promote::Options),
}

pub(crate) async fn run(global: &Global, options: Options) -> Result<(), Failure> {
    match options {
        Options::Bootstrap { nodes } => bootstrap(global, nodes).await,
        Options::Status => overview::status(global, &admin(global).await?).await,
        Options::Nodes => overview::nodes(global, &admin(global).await?).await,
        Options::Shards => overview::shards(global, &admin(global).await?.overview().await?),
        Options::Add(options) => members::add(global, options).await,
        Options::Replace(options) => members::replace(global, options).await,
        Options::Decommission(options) => members::decommission(global, options).await,
        Options::Rebalance(options) => members::rebalance(global, options).await,
        Options::Split(options) => split::run(global, options).await,
        Options::Moves(options) => moves::run(global, options).await,
        Options::Settings { changes } => settings::run(global, &changes).await,
        Options::Retention(options) => retention::run(global, options).await,
        Options::CanStop => maintenance::can_stop(global).await,
        Options::Drain(options) => maintenance::drain(global, &options).await,
        Options::Promote(options) => promote::run(global, options).await,
        Options::Undrain => maintenance::undrain(global).await,
        Options::Finalize(options) => finalize::run(global, options).await,
    }
}

async fn bootstrap(global: &Global, nodes: Vec<String>) -> Result<(), Failure> {
    let request = BootstrapRequest {
        nodes,
        ..BootstrapRequest::default()
    };
    let cluster = admin(global).await?.bootstrap(&request).await?;
    match global.output {
        Format::Json => output::json(&output::value(&cluster)?),
        Format::Table => output::say(&format!(
            "bootstrapped cluster {} with {} nodes; `chatctl cluster nodes` shows them",
            cell(&cluster.name),
            cluster.nodes.len()
        )),
    }
    Ok(())
}
