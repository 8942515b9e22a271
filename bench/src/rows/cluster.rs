//! Benchmarks of three node processes, each of which has a replica of every shard.

use std::time::Duration;

use anyhow::Result;

use super::{Plan, pages, restart, sends, target};
use crate::{
    link::{Link, Transport},
    loads::{group, paced},
    meter::{self, ENTRIES, Metered, SENDS, SYNCS, print_elections},
    node::{self, Node},
    report::{Threshold, print_median},
    service::Chat,
};

/// Fixed reference values for runs without `--compare`, which measures NATS JetStream beside chatd.
const NATS_CPU_US: f64 = 42.0;
const NATS_ONE_RATE: f64 = 9_200.0;
const NATS_ONE_CPU_US: f64 = 149.0;

const SLOW_SYNC: Duration = Duration::from_millis(200);

/// Sends that a majority has on its disk, and what all three servers take for one.
///
/// # Errors
/// If the load fails.
pub(crate) async fn sends(plan: Plan, nodes: &[Node], in_flight: u64) -> Result<()> {
    let (mut rates, mut costs, mut metered) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..plan.rounds {
        let load = sends::round(nodes, Transport::WebSocket, in_flight, plan.seconds);
        let (round, counted) = meter::during(nodes, load).await?;
        metered.push(counted);
        rates.push(round.rate);
        costs.push(round.cost.cpu_us);
    }
    let row = format!("three nodes, sends 64 × {in_flight}");
    let name = |what| format!("{row}: {what}");
    let cpu = if in_flight > 1 {
        (NATS_CPU_US, 29.0)
    } else {
        let targets = (1.3 * NATS_ONE_RATE, 2.0 * NATS_ONE_RATE);
        Threshold::at_least(name("rate"), "1/s", targets).print(&rates);
        (NATS_ONE_CPU_US, NATS_ONE_CPU_US / 2.0)
    };
    if in_flight > 1 {
        print_median(&name("rate"), "1/s", &rates);
    }
    Threshold::at_most(name("CPU of all servers a send"), "µs", cpu).print(&costs);
    print_log_work(&row, &metered);
    Ok(())
}

/// From SEND to EVENT.
///
/// # Errors
/// If the load fails.
pub(crate) async fn delivery(plan: Plan) -> Result<()> {
    for rate in delivery_rates(plan) {
        let mut rounds = Deliveries::default();
        for _ in 0..plan.rounds {
            rounds.measure(rate, plan.seconds).await?;
        }
        rounds.print(rate);
    }
    Ok(())
}

/// Sends a second at which delivery is measured.
pub(crate) fn delivery_rates(plan: Plan) -> Vec<u32> {
    plan.rate
        .map_or(vec![3_000, 17_000], |rate| vec![rate.max(1)])
}

/// Rounds of [`delivery()`].
#[derive(Default)]
pub(crate) struct Deliveries {
    p50: Vec<f64>,
    p99: Vec<f64>,
    /// A second. Below the rate, the times are of those only that came.
    delivered: Vec<f64>,
    metered: Vec<Metered>,
}

impl Deliveries {
    /// One more, on fresh nodes.
    ///
    /// # Errors
    /// If the load fails.
    pub(crate) async fn measure(&mut self, rate: u32, seconds: u64) -> Result<()> {
        let nodes = node::start_three(None, &[]).await?;
        let chat = Chat::at(&nodes)?;
        let load = paced::round(&chat, f64::from(rate), seconds);
        let (found, counted) = meter::during(&nodes, load).await?;
        self.p50.push(found.p50_ms);
        self.p99.push(found.p99_ms);
        self.delivered.push(found.delivered);
        self.metered.push(counted);
        Ok(())
    }

    pub(crate) fn print(&self, rate: u32) {
        let row = format!("three nodes, delivery at {rate}/s");
        let (bar, goal) = if rate <= 3_000 {
            (20.0, 5.0)
        } else {
            (100.0, 30.0)
        };
        print_median(&format!("{row}: delivered"), "1/s", &self.delivered);
        print_median(&format!("{row}: p50"), "ms", &self.p50);
        Threshold::at_most(format!("{row}: p99"), "ms", (bar, goal)).print(&self.p99);
        print_log_work(&row, &self.metered);
    }
}

/// What a send is to the log of one node, as leader or follower; and that nobody was elected.
pub(crate) fn print_log_work(row: &str, rounds: &[Metered]) {
    for (what, metric) in [("entries", ENTRIES), ("syncs", SYNCS)] {
        let each = rounds.iter().map(|it| it.all(metric) / 3.0 / it.all(SENDS));
        print_median(
            &format!("{row}: {what} of a node a send"),
            "",
            &each.collect::<Vec<_>>(),
        );
    }
    print_elections(row, rounds);
}

/// A group of a thousand, whose members are at all nodes.
///
/// # Errors
/// If a member does not get a message.
pub(crate) async fn groups(plan: Plan) -> Result<()> {
    let (mut times, mut costs, mut metered) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..plan.rounds {
        let nodes = node::start_three(None, &[]).await?;
        let chat = Chat::at(&nodes)?;
        let load = group::round(&chat, 1_000, plan.seconds);
        let (found, counted) = meter::during(&nodes, load).await?;
        metered.push(counted);
        times.push(found.last_ms);
        costs.push(found.cost.cpu_us);
    }
    print_median(
        "three nodes, group of 1000: CPU of all servers a delivery",
        "µs",
        &costs,
    );
    let name = "three nodes, group of 1000 online: last one has it, p50";
    Threshold::at_most(name, "ms", (60.0, 20.0)).print(&times);
    print_elections("three nodes, group of 1000", &metered);
    Ok(())
}

/// A page of the 50 newest messages, asked for at a node that may not lead the reader's shard.
///
/// # Errors
/// If a page is short.
pub(crate) async fn pages(plan: Plan, nodes: &[Node]) -> Result<()> {
    const PAGES: u32 = 1_000;
    restart::load(&target(&nodes[0])?, "sender", "reader", 10_000, 100).await?;
    let (mut costs, mut asked, mut metered) = (Vec::new(), Vec::new(), Vec::new());
    for round in 0..plan.rounds {
        let target = target(&nodes[round % nodes.len()])?;
        let (mut link, _) = Link::open(&target, Transport::WebSocket, "reader", 1, None).await?;
        let read = async {
            let cpu = sends::cpu_of(nodes)?;
            for req in 2..PAGES + 2 {
                pages::page(&mut link, req).await?;
            }
            Ok(sends::cpu_of(nodes)? - cpu)
        };
        let (cpu, counted) = meter::during(nodes, read).await?;
        costs.push(cpu * 1e6 / f64::from(PAGES));
        asked.push(counted.all("chatd_read_index_rounds_total") / f64::from(PAGES));
        metered.push(counted);
    }
    let row = "three nodes, page of 50, one at a time";
    print_median(&format!("{row}: CPU of all servers"), "µs", &costs);
    print_median(&format!("{row}: ReadIndex rounds a read"), "", &asked);
    print_elections(row, &metered);
    Ok(())
}

/// What a send costs a node that only follows: one node leads all shards and has all clients.
///
/// # Errors
/// If the load fails.
pub(crate) async fn followers(plan: Plan) -> Result<()> {
    let nodes = node::settled(node::prepare_three(None, &[], node::shards(), 1)?).await?;
    let (leader, followers) = nodes.split_at(1);
    for (name, rate) in [("64 × 1", None), ("3000/s", Some(3_000.0))] {
        let (mut costs, mut metered) = (Vec::new(), Vec::new());
        for _ in 0..plan.rounds {
            let load = async {
                let cpu = sends::cpu_of(followers)?;
                if let Some(rate) = rate {
                    paced::round(&Chat::at(leader)?, rate, plan.seconds).await?;
                } else {
                    sends::round(leader, Transport::WebSocket, 1, plan.seconds).await?;
                }
                Ok(sends::cpu_of(followers)? - cpu)
            };
            let (cpu, counted) = meter::during(&nodes, load).await?;
            costs.push(cpu * 1e6 / 2.0 / counted.all(SENDS));
            metered.push(counted);
        }
        let row = format!("a node that only follows, sends {name}");
        print_median(&format!("{row}: CPU a send"), "µs", &costs);
        for (what, metric) in [("entries", ENTRIES), ("syncs", SYNCS)] {
            let of_one = |it: &Metered| it.each(metric).skip(1).sum::<f64>() / 2.0 / it.all(SENDS);
            let rounds: Vec<_> = metered.iter().map(of_one).collect();
            print_median(&format!("{row}: {what} a send"), "", &rounds);
        }
        print_elections(&row, &metered);
    }
    Ok(())
}

/// Full load on slow disks, for which the answers of followers wait: no leader may fall.
///
/// # Errors
/// If strace is missing, or the load fails.
pub(crate) async fn slow_syncs(plan: Plan) -> Result<()> {
    let mut nodes = node::start_three(None, &[]).await?;
    node::slow_down_syncs(&mut nodes, SLOW_SYNC).await?;
    // One long round: nothing here is a median.
    let seconds = plan.seconds * plan.rounds as u64;
    let load = sends::round(&nodes, Transport::WebSocket, 16, seconds);
    let (round, counted) = meter::during(&nodes, load).await?;
    let row = format!("three nodes, sends 64 × 16, syncs of {SLOW_SYNC:?}");
    let mean_ms = 1e3 * counted.all("chatd_log_sync_seconds_sum") / counted.all(SYNCS);
    print_median(&format!("{row}: rate"), "1/s", &[round.rate]);
    print_median(
        &format!("{row}: a sync, as the nodes saw it"),
        "ms",
        &[mean_ms],
    );
    print_elections(&row, &[counted]);
    Ok(())
}

/// What nodes take that have nothing to do.
///
/// # Errors
/// If they do not get ready.
pub(crate) async fn idle(plan: Plan) -> Result<()> {
    let (mut shares, mut metered) = (Vec::new(), Vec::new());
    let nodes = node::settled(node::prepare_three(None, &[], 256, 3)?).await?;
    for _ in 0..plan.rounds {
        tokio::time::sleep(Duration::from_secs(2)).await;
        let rest = async {
            let before = sends::cpu_of(&nodes)?;
            tokio::time::sleep(Duration::from_secs(plan.seconds)).await;
            Ok(sends::cpu_of(&nodes)? - before)
        };
        let (cpu, counted) = meter::during(&nodes, rest).await?;
        metered.push(counted);
        #[expect(clippy::cast_precision_loss, reason = "seconds")]
        let seconds = (nodes.len() as u64 * plan.seconds) as f64;
        shares.push(100.0 * cpu / seconds);
    }
    let name = "three nodes, 256 shards, idle: a node's share of a core";
    Threshold::at_most(name, "%", (2.0, 0.5)).print(&shares);
    print_elections("three nodes, 256 shards, idle", &metered);
    Ok(())
}
