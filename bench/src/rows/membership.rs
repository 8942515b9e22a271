//! Measures what clients see while a loaded cluster grows from three nodes to five, shrinks again and
//! replaces a node, and how long and how many the moves are. All changes go through the admin API.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use chat_admin::{
    AddNodeRequest, ClusterSettings, DecommissionRequest, Placement, RebalanceRequest,
};
use chat_client::admin::Admin;
use tokio::time::sleep;

use super::{clients::endpoints, planner};
use crate::{
    link::Transport,
    loads::numbered::{Load, Outcome, Timing, quantile_ms},
    node::{Node, members::Members},
    report::{Bar, Better, tell},
    stored,
};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The load runs this long before anything is measured, and after each change.
const SETTLE: Duration = Duration::from_secs(3);
/// A change whose placement does not change for this long has failed.
const STALLED_AFTER: Duration = Duration::from_secs(600);

/// The flags of `bench membership`.
#[derive(clap::Args)]
pub(crate) struct Plan {
    /// Messages that are stored before the changes.
    #[arg(long, value_name = "SIZE", value_parser = stored::parse_size, default_value = "5M")]
    stored: u64,
    /// Sends per second during the changes.
    #[arg(long, default_value_t = 3_000, value_parser = clap::value_parser!(u32).range(2..))]
    rate: u32,
    /// Seconds of load before the first change, with which the latency is compared.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..))]
    idle_seconds: u64,
    /// The bandwidth limit of moves, in MiB per second and receiving node. A list repeats the changes
    /// for each limit, on the same data.
    #[arg(long, default_value = "64", value_delimiter = ',')]
    #[arg(value_parser = clap::value_parser!(u64).range(1..65_536))]
    move_mib: Vec<u64>,
    /// The number of shards.
    #[arg(long, default_value_t = 64)]
    shards: u16,
}

/// The moves of one change.
struct Moved {
    /// From the request until no move is left.
    took: Duration,
    /// The bytes that the busiest target has to receive.
    bytes: u64,
    /// The replicas that were created.
    replicas: usize,
    /// The fewest that would do.
    minimum: usize,
}

/// Runs the changes and the planner, and prints each target.
///
/// # Errors
/// If a change is refused or does not end, or a send is never answered.
pub(crate) async fn run(plan: &Plan) -> Result<()> {
    let mut members = Members::new(plan.shards)?;
    let mut nodes = members.bootstrap().await?;
    stored::fill(&nodes, plan.stored).await?;
    for node in &nodes {
        stored::wait_for_compaction(node).await?;
    }
    tell("messages stored", "", &[plan.stored as f64]);
    for &mib in &plan.move_mib {
        tell("bandwidth limit of moves", "MiB/s", &[mib as f64]);
        measure(plan, &mut members, &mut nodes, mib << 20).await?;
    }
    drop(nodes);
    planner::run()
}

/// Makes the three changes under load with one bandwidth limit, and prints their targets.
async fn measure(
    plan: &Plan,
    members: &mut Members,
    nodes: &mut Vec<Node>,
    bytes_per_second: u64,
) -> Result<()> {
    let limit = ClusterSettings {
        move_bytes_per_second: Some(bytes_per_second),
        ..ClusterSettings::default()
    };
    nodes[0].admin().set_settings(&limit).await?;
    let load = Load::begin(&endpoints(nodes, Transport::WebSocket)?, plan.rate).await?;
    sleep(SETTLE).await;
    let began = Instant::now();
    sleep(Duration::from_secs(plan.idle_seconds)).await;
    let idle = began..Instant::now();
    let mut changes = Vec::new();
    for name in ["scale 3 to 5", "scale 5 to 3", "replace a node"] {
        eprintln!("{name}");
        let began = Instant::now();
        let moved = match changes.len() {
            0 => scale_out(members, nodes).await,
            1 => scale_in(nodes).await,
            _ => replace(members, nodes).await,
        };
        changes.push((name, began..Instant::now(), moved.context(name)?));
        sleep(SETTLE).await;
    }
    let outcome = load.finish().await?;
    let idle_p99 = quantile_ms(within(&outcome.deliveries, &idle), 99);
    tell("idle: delivery p99", "ms", &[idle_p99]);
    for (name, during, moved) in &changes {
        print_clients(name, during, &outcome, idle_p99);
        print_moves(name, moved, bytes_per_second);
    }
    tell("messages sent", "", &[outcome.waits.len() as f64]);
    at_most("messages lost", "", 0.0, outcome.lost as f64);
    at_most("messages duplicated", "", 0.0, outcome.duplicated as f64);
    let longest = quantile_ms(&outcome.waits, 100);
    at_most("longest wait for SENT", "ms", 1_000.0, longest);
    Ok(())
}

async fn admit(admin: &Admin, address: String, replaces: Option<String>) -> Result<()> {
    let request = AddNodeRequest {
        address,
        replaces,
        ..AddNodeRequest::default()
    };
    admin.add_node(&request).await?;
    Ok(())
}

async fn scale_out(members: &mut Members, nodes: &mut Vec<Node>) -> Result<Moved> {
    let admin = nodes[0].admin();
    for index in 3..5 {
        let mut node = members.waiting(index).await?;
        admit(&admin, members.peer_address(index), None).await?;
        node.wait_ready().await?;
        nodes.push(node);
    }
    let before = admin.placement().await?;
    let minimum = 2 * (replicas(&before).len() / 5);
    let rebalance = async {
        admin.rebalance(&RebalanceRequest::default()).await?;
        Ok(())
    };
    follow(&admin, &before, minimum, rebalance).await
}

/// Empties the two newest nodes, stops them and removes them, as the operator does.
async fn scale_in(nodes: &mut Vec<Node>) -> Result<Moved> {
    let (admin, leaving) = (nodes[0].admin(), nodes.split_off(3));
    let ids = [leaving[0].node_id().await?, leaving[1].node_id().await?];
    let before = admin.placement().await?;
    let held = replicas(&before).into_iter();
    let minimum = held.filter(|(_, node)| ids.contains(node)).count();
    let both = DecommissionRequest {
        with: vec![ids[1].clone()],
        min_free_percent: Some(0),
        dry_run: false,
    };
    let decommission = async {
        admin.decommission(&ids[0], &both).await?;
        Ok(())
    };
    let moved = follow(&admin, &before, minimum, decommission).await?;
    for (mut node, id) in leaving.into_iter().zip(&ids) {
        node.end().await?;
        admin.remove_node(id).await?;
        node.destroy()?;
    }
    Ok(moved)
}

/// Kills a node, deletes its data, and replaces it with an empty one at the same address.
async fn replace(members: &mut Members, nodes: &mut Vec<Node>) -> Result<Moved> {
    let (admin, old) = (nodes[0].admin(), nodes.remove(2));
    let id = old.node_id().await?;
    tokio::task::spawn_blocking(|| old.destroy()).await??;
    nodes.push(members.waiting(2).await?);
    // Shard 0 may have been led by the old node.
    let started = Instant::now();
    while !admin
        .overview()
        .await?
        .groups
        .iter()
        .all(|group| group.leader.is_some())
    {
        ensure!(started.elapsed() < STALLED_AFTER, "a shard has no leader");
        sleep(POLL_INTERVAL).await;
    }
    let before = admin.placement().await?;
    let minimum = before.member(&id).context("the old member")?.replicas;
    let replace = admit(&admin, members.peer_address(2), Some(id));
    let moved = follow(&admin, &before, minimum, replace).await?;
    nodes[2].wait_ready().await?;
    nodes[0].wait_healthy().await?;
    Ok(moved)
}

/// Every voter and learner, as its shard and node.
fn replicas(placement: &Placement) -> BTreeSet<(u16, String)> {
    let of_shards = placement.shards.iter().flat_map(|shard| {
        let nodes = shard.voters.iter().chain(&shard.learners);
        nodes.map(|node| (shard.shard, node.clone()))
    });
    of_shards.collect()
}

/// Makes a change, and follows its moves to their end.
async fn follow(
    admin: &Admin,
    before: &Placement,
    minimum: usize,
    change: impl Future<Output = Result<()>>,
) -> Result<Moved> {
    let began = Instant::now();
    change.await?;
    let mut targets: BTreeMap<String, u64> = BTreeMap::new();
    for one in admin.moves().await?.moves {
        if let Some(to) = one.to {
            *targets.entry(to).or_default() += one.bytes_total;
        }
    }
    let (mut held, mut created) = (replicas(before), 0);
    let (mut revision, mut changed) = (before.topology_revision, began);
    loop {
        let placement = admin.placement().await?;
        let now = replicas(&placement);
        created += now.difference(&held).count();
        held = now;
        if placement.moves.is_empty() {
            return Ok(Moved {
                took: began.elapsed(),
                bytes: targets.into_values().max().unwrap_or(0),
                replicas: created,
                minimum,
            });
        }
        if placement.topology_revision != revision {
            (revision, changed) = (placement.topology_revision, Instant::now());
        }
        let stalled = changed.elapsed() >= STALLED_AFTER;
        ensure!(!stalled, "the moves stall: {:?}", admin.moves().await);
        sleep(POLL_INTERVAL).await;
    }
}

fn within<'a>(all: &'a [Timing], during: &Range<Instant>) -> Vec<&'a Timing> {
    let timings = all.iter().filter(|(sent, _)| during.contains(sent));
    timings.collect()
}

fn at_most(name: &str, unit: &'static str, bar: f64, value: f64) {
    let bar = Bar {
        name: name.to_owned(),
        unit,
        better: Better::Lower,
        bar,
        goal: bar,
    };
    bar.print(&[value]);
}

fn print_clients(change: &str, during: &Range<Instant>, outcome: &Outcome, idle_p99: f64) {
    let name = |what| format!("{change}: {what}");
    let waits = within(&outcome.waits, during);
    let rate = waits.len() as f64 / (during.end - during.start).as_secs_f64();
    tell(&name("sends"), "1/s", &[rate]);
    let p99 = quantile_ms(within(&outcome.deliveries, during), 99);
    tell(&name("delivery p99"), "ms", &[p99]);
    at_most(&name("delivery p99 against idle"), "×", 2.0, p99 / idle_p99);
    let longest = quantile_ms(waits, 100);
    at_most(&name("longest wait for SENT"), "ms", 1_000.0, longest);
}

fn print_moves(change: &str, moved: &Moved, bytes_per_second: u64) {
    let name = |what| format!("{change}: {what}");
    let (seconds, bytes) = (moved.took.as_secs_f64(), moved.bytes as f64);
    tell(&name("time of the moves"), "s", &[seconds]);
    tell(&name("bytes of the busiest target"), "MB", &[bytes / 1e6]);
    let slowdown = seconds * bytes_per_second as f64 / bytes;
    at_most(&name("time against bytes at the limit"), "×", 1.3, slowdown);
    tell(&name("replicas moved"), "", &[moved.replicas as f64]);
    let excess = moved.replicas as f64 / moved.minimum as f64;
    at_most(
        &name("replicas moved against the minimum"),
        "×",
        1.1,
        excess,
    );
}
