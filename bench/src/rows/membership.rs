//! Measures what clients see while a loaded cluster grows from three nodes to five, shrinks again and
//! replaces a node, and how long and how many the moves are. All changes go through the admin API.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use chat_admin::{ClusterSettings, DecommissionRequest, Placement, RebalanceRequest};
use chat_client::admin::Admin;
use chat_tests::{
    chatter::Timings,
    members::{Members, admin},
};
use tokio::time::sleep;

use crate::{
    loads::checked::{self, percentile_ms},
    node::{self, Node},
    report::{at_most, print_median},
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

/// Runs the changes, and prints each target.
///
/// # Errors
/// If a change is refused or does not end, or a send is never answered.
pub(crate) async fn run(plan: &Plan) -> Result<()> {
    let members = node::members(&[])?;
    let mut nodes = members.bootstrap(3).await?;
    node::settle(&mut nodes).await?;
    stored::fill(&nodes, plan.stored).await?;
    for node in &nodes {
        stored::wait_for_compaction(node).await?;
    }
    print_median("messages stored", "", &[plan.stored as f64]);
    for &mib in &plan.move_mib {
        print_median("bandwidth limit of moves", "MiB/s", &[mib as f64]);
        measure(plan, &members, &mut nodes, mib << 20).await?;
    }
    Ok(())
}

/// Makes the three changes under load with one bandwidth limit, and prints their targets.
async fn measure(
    plan: &Plan,
    members: &Members,
    nodes: &mut Vec<Node>,
    bytes_per_second: u64,
) -> Result<()> {
    let limit = ClusterSettings {
        move_bytes_per_second: Some(bytes_per_second),
        ..ClusterSettings::default()
    };
    admin(&nodes[0]).set_settings(&limit).await?;
    let load = checked::begin(nodes, plan.rate).await?;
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
    let (report, timings) = load.check().await?;
    ensure!(report.unknown == 0, "{report}");
    let idle_p99 = percentile_ms(&timings.deliveries, idle, 99);
    print_median("idle: delivery p99", "ms", &[idle_p99]);
    for (name, during, moved) in &changes {
        print_clients(name, during, &timings, idle_p99);
        print_moves(name, moved, bytes_per_second);
    }
    print_median("messages sent", "", &[report.attempts as f64]);
    at_most("messages lost", "", 0.0, report.lost as f64);
    at_most(
        "violations of the checker's rules",
        "",
        0.0,
        report.total() as f64,
    );
    let longest = percentile_ms(&timings.waits, .., 100);
    at_most("longest wait for SENT", "ms", 1_000.0, longest);
    Ok(())
}

async fn scale_out(members: &Members, nodes: &mut Vec<Node>) -> Result<Moved> {
    let admin = admin(&nodes[0]);
    for index in 3..5 {
        nodes.push(members.add(&nodes[0], index).await?);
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
    let (admin, leaving) = (admin(&nodes[0]), nodes.split_off(3));
    let ids = [leaving[0].number()?, leaving[1].number()?];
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
        node::stop(&mut node)?;
        admin.remove_node(id).await?;
    }
    Ok(moved)
}

/// Kills a node, deletes its data, and replaces it with an empty one at the same address.
async fn replace(members: &Members, nodes: &mut Vec<Node>) -> Result<Moved> {
    let (admin, old) = (admin(&nodes[0]), nodes.remove(2));
    let id = old.number()?;
    tokio::task::spawn_blocking(|| drop(old)).await?;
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
    let replace = async {
        members.admit(&nodes[0], 2, Some(&id)).await?;
        Ok(())
    };
    let moved = follow(&admin, &before, minimum, replace).await?;
    node::wait_ready(&mut nodes[2]).await?;
    node::wait_healthy(&mut nodes[0]).await?;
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

fn print_clients(change: &str, during: &Range<Instant>, timings: &Timings, idle_p99: f64) {
    let name = |what| format!("{change}: {what}");
    let sends = timings.waits.iter().filter(|it| during.contains(&it.0));
    let rate = sends.count() as f64 / (during.end - during.start).as_secs_f64();
    print_median(&name("sends"), "1/s", &[rate]);
    let p99 = percentile_ms(&timings.deliveries, during.clone(), 99);
    print_median(&name("delivery p99"), "ms", &[p99]);
    at_most(&name("delivery p99 against idle"), "×", 2.0, p99 / idle_p99);
    let longest = percentile_ms(&timings.waits, during.clone(), 100);
    at_most(&name("longest wait for SENT"), "ms", 1_000.0, longest);
}

fn print_moves(change: &str, moved: &Moved, bytes_per_second: u64) {
    let name = |what| format!("{change}: {what}");
    let (seconds, bytes) = (moved.took.as_secs_f64(), moved.bytes as f64);
    print_median(&name("time of the moves"), "s", &[seconds]);
    print_median(&name("bytes of the busiest target"), "MB", &[bytes / 1e6]);
    let slowdown = seconds * bytes_per_second as f64 / bytes;
    at_most(&name("time against bytes at the limit"), "×", 1.3, slowdown);
    print_median(&name("replicas moved"), "", &[moved.replicas as f64]);
    let excess = moved.replicas as f64 / moved.minimum as f64;
    at_most(
        &name("replicas moved against the minimum"),
        "×",
        1.1,
        excess,
    );
}
