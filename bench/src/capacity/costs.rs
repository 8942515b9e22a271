//! Measures the unit costs of a three-node cluster: per message, per connection and per history page.

use std::{fs, sync::Arc, time::Duration};

use anyhow::{Context as _, Result, ensure};
use chat_wire::frame::{Body, Frame, Ping};
use futures_util::future::try_join_all;

use super::{
    features::{self, Features},
    idle,
};
use crate::{
    link::{Link, Transport},
    loads::{
        mixed::{self, GROUP_MEMBERS, Pace, Population},
        pages,
    },
    node::{self, Node},
    rows::target,
    service::{Chat, PAGE, TEXT_BYTES, names, open_all},
    stored,
    usage::{self, ThreadTimes},
};

const PAGES: u32 = 500;
const PINGS_PER_SESSION: u32 = 3;
/// The threads that have fixed work. Socket threads share theirs, so only the cores limit them.
const SERIAL_THREADS: [&str; 4] = ["shards", "log", "flush", "compaction"];

/// How much is measured.
#[derive(clap::Args)]
pub(super) struct Sizes {
    #[command(flatten)]
    workload: mixed::Size,
    /// Messages that are written to measure the disk space.
    #[arg(long, value_name = "SIZE", value_parser = stored::parse_size, default_value = "600k")]
    stored: u64,
    /// Sessions that are opened to measure their memory and CPU.
    #[arg(long, default_value_t = 3_000, value_parser = clap::value_parser!(u16).range(1..20_000))]
    sessions: u16,
    /// Requests per second at which CPU, network and disk writes are measured.
    #[arg(long, default_value_t = 2_000, value_parser = clap::value_parser!(u32).range(1..))]
    rate: u32,
    /// Seconds of that load.
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
}

/// The unit costs. CPU, network and written bytes are those of all three replicas together. The costs of a
/// message are those of two inbox events in the realistic workload.
#[derive(Clone, Copy, Debug)]
pub(super) struct Costs {
    /// The messages per second that the load reached.
    pub(super) rate: f64,
    pub(super) message_cpu_us: f64,
    /// Of one node's busiest thread, at full speed.
    pub(super) message_thread_us: f64,
    pub(super) message_network_bytes: f64,
    pub(super) message_written_bytes: f64,
    /// On one replica.
    pub(super) message_stored_bytes: f64,
    pub(super) connect_cpu_us: f64,
    pub(super) connect_network_bytes: f64,
    pub(super) ping_cpu_us: f64,
    pub(super) ping_network_bytes: f64,
    pub(super) page_cpu_us: f64,
    pub(super) page_network_bytes: f64,
    pub(super) websocket_session_bytes: f64,
    pub(super) quic_session_bytes: f64,
    /// The anonymous memory of a node after the writes.
    pub(super) node_memory_bytes: f64,
    pub(super) features: Features,
}

/// Runs all measurements. `cores` are those of a modelled node.
///
/// # Errors
/// If a load fails.
pub(super) async fn measure(sizes: &Sizes, cores: u32) -> Result<Costs> {
    ensure!(sizes.stored > 0, "--stored must be at least 1");
    let sessions = usize::from(sizes.sessions);
    eprintln!("memory of sessions");
    let websocket_session_bytes = 1024.0 * idle::round(Transport::Tls, sessions).await?;
    let quic_session_bytes = 1024.0 * idle::round(Transport::Quic, sessions).await?;

    eprintln!("disk space of messages");
    // A node of the modelled cluster holds about this many replicas.
    let mut nodes = node::settled(node::prepare_three(None, &[], 64)?).await?;
    let chat = Arc::new(Chat::at(&nodes)?);
    let users = Population::create(&chat, sizes.workload).await?;
    // The model has a term of its own for the rows of users.
    let without_messages = stored::flushed_bytes(&mut nodes).await?;
    let threads = format!("shards.threads={}", (cores / 2).clamp(1, 256));
    let chat = restart(&mut nodes, &[&threads]).await?;
    let process = [node::process(&nodes[0])?];
    let times = || SERIAL_THREADS.map(|it| ThreadTimes::named(&process, it));
    let before = times();
    users.run(&chat, Pace::UntilStored(sizes.stored)).await?;
    let busiest = times().into_iter().zip(&before);
    let busiest = busiest.fold(0.0, |most, (now, before)| now.most_since(before).max(most));
    let node_memory_bytes = node::anonymous_bytes(&nodes[0])?;
    let sent = direct_messages(users.counts());
    let message_stored_bytes = (stored::flushed_bytes(&mut nodes).await? - without_messages) / sent;

    eprintln!("cost of cold reads");
    let [cold_cpu_us, cold_disk_reads] =
        features::cold_send(&mut nodes, sizes.workload.population).await?;
    let chat = restart(&mut nodes, &[]).await?;

    eprintln!("cost of messages");
    let (written, network) = (written_bytes(&nodes)?, loopback_bytes()?);
    let (rate, seconds) = (sizes.rate, sizes.seconds);
    let round = users
        .run(
            &chat,
            Pace::Fixed {
                rate,
                seconds,
                warms_up: true,
            },
        )
        .await?;
    // The bytes include those of the warm-up, and the round's CPU does not.
    let sends = direct_messages(users.counts()) - sent;
    let measured = direct_messages([round.messages, round.to_groups]);
    let message_network_bytes = (loopback_bytes()? - network) / sends;
    let message_written_bytes = (written_bytes(&nodes)? - written) / sends;

    eprintln!("cost of pages and connections");
    let [page_cpu_us, page_network_bytes] = page(&nodes, &chat).await?;
    let tls = Chat {
        transport: Transport::Tls,
        ..Chat::at(&nodes)?
    };
    let users = names("visitor", sessions);
    let connects = each(&tls, sessions as f64, open_all(&tls, &users, 0));
    let (mut devices, [connect_cpu_us, connect_network_bytes]) = connects.await?;
    tokio::time::sleep(Duration::from_secs(1)).await;
    let pings = try_join_all(devices.iter_mut().map(|device| ping(&mut device.link)));
    let pings = each(&tls, sessions as f64 * f64::from(PINGS_PER_SESSION), pings);
    let (_, [ping_cpu_us, ping_network_bytes]) = pings.await?;
    drop(devices);

    eprintln!("cost of presence, channels, pushes and purges");
    let features = Features {
        presence_cpu_us: features::presence(&chat).await?,
        channel_cpu_us: features::channel(&nodes).await?,
        push_cpu_us: features::push(&nodes).await?,
        // A purge deletes the spare WAL files, whose replacement would add to later costs.
        purge_cpu_us: features::purge(&mut nodes).await?,
        cold_cpu_us,
        cold_disk_reads,
    };
    Ok(Costs {
        features,
        rate: round.messages as f64 / round.seconds,
        message_cpu_us: round.cost.cpu_us * round.messages as f64 / measured,
        message_thread_us: 1e6 * busiest / sent,
        message_network_bytes,
        message_written_bytes,
        message_stored_bytes,
        connect_cpu_us,
        connect_network_bytes,
        ping_cpu_us,
        ping_network_bytes,
        page_cpu_us,
        page_network_bytes,
        websocket_session_bytes,
        quic_session_bytes,
        node_memory_bytes,
    })
}

/// The number of direct messages that make as many inbox events as these messages.
fn direct_messages([messages, to_groups]: [u64; 2]) -> f64 {
    (messages - to_groups) as f64 + to_groups as f64 * (GROUP_MEMBERS + 1) as f64 / 2.0
}

async fn restart(nodes: &mut [Node], settings: &[&str]) -> Result<Arc<Chat>> {
    node::restart_all_with(nodes, settings).await?;
    node::settle(nodes).await?;
    Ok(Arc::new(Chat::at(nodes)?))
}

/// Runs `count` operations, and returns the µs of server CPU and the network bytes of each.
async fn each<T>(
    chat: &Chat,
    count: f64,
    work: impl Future<Output = Result<T>>,
) -> Result<(T, [f64; 2])> {
    let (cpu, network) = (ThreadTimes::of(&chat.processes), loopback_bytes()?);
    let result = work.await?;
    let cpu_us = 1e6 * ThreadTimes::of(&chat.processes).seconds_since(&cpu)?;
    let costs = [cpu_us, loopback_bytes()? - network];
    Ok((result, costs.map(|total| total / count)))
}

async fn page(nodes: &[Node], chat: &Chat) -> Result<[f64; 2]> {
    let first = target(&nodes[0])?;
    pages::send_texts(&first, "sender", "reader", PAGE.into(), TEXT_BYTES).await?;
    let mut links = Vec::new();
    for (device, node) in (1..).zip(nodes) {
        let (link, _) = Link::open(&target(node)?, Transport::Tls, "reader", device, None).await?;
        links.push(link);
    }
    // One of the three nodes leads the reader's shard.
    let read = async {
        for (req, at) in (2..PAGES + 2).zip((0..links.len()).cycle()) {
            pages::page(&mut links[at], req).await?;
        }
        Ok(())
    };
    Ok(each(chat, PAGES.into(), read).await?.1)
}

async fn ping(link: &mut Link) -> Result<()> {
    for req in 2..PINGS_PER_SESSION + 2 {
        link.queue(&Frame::new(req, Body::Ping(Ping {})));
        link.flush().await?;
        link.answer(req).await?;
    }
    Ok(())
}

fn written_bytes(nodes: &[Node]) -> Result<f64> {
    let of = |node: &Node| Ok(usage::written_bytes(node::process(node)?)?[0]);
    nodes.iter().map(of).sum()
}

/// The bytes that all processes have sent over loopback, with their TCP and IP headers.
fn loopback_bytes() -> Result<f64> {
    let devices = fs::read_to_string("/proc/net/dev")?;
    let mut lines = devices.lines().map(str::trim_start);
    let counters = lines.find_map(|line| line.strip_prefix("lo:"));
    let bytes = counters.and_then(|counters| counters.split_whitespace().next());
    Ok(bytes.context("/proc/net/dev lacks loopback")?.parse()?)
}
