//! Tests clusters of three and five nodes under faults: killed or paused processes, one-way partitions,
//! full disks, clock jumps and power loss. Users chat meanwhile, and must end up with every acknowledged
//! message, once and in order. Each node has a network namespace, or uses loopback without root.

use std::{
    fs,
    io::Write as _,
    path::Path,
    process::Stdio,
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use chat_client::{Content, Target};
use chat_tests::{
    chatter::Chatter,
    cluster,
    disk::Disk,
    frames,
    members::advises,
    network::Network,
    node::{Node, Options, all_ready, signal},
    programs::clock_from,
    scratch, size,
    skip::or_skip,
    socket::Socket,
    wait::TIMEOUT,
};
use chat_wire::frame::{Body, ConversationsGet};
use rustix::process::Signal;
use tokio::time::timeout;

use crate::messages::{receive_text, send_text};

/// So long a node may lead what another one is to lead, and more.
const LEADERSHIP_RETURN_DELAY: Duration = Duration::from_secs(14);
/// So small that much is flushed, and that nodes are ready soon.
const SMALL: &str = "shards: {flush_bytes: 65536}\n\
                     limits: {sends_per_second: 10000, sends_burst: 10000}\n\
                     log: {file_bytes: 4194304, budget_bytes: 50331648, ballast_bytes: 0, \
                     stop_free_bytes: 8388608, resume_free_bytes: 16777216}\n";

/// Makes two tests of each scenario.
macro_rules! with_three_and_five_nodes {
    ($($scenario:ident,)*) => {
        $(mod $scenario {
            #[tokio::test(flavor = "multi_thread")]
            async fn of_three() -> anyhow::Result<()> {
                super::$scenario(3).await
            }

            #[tokio::test(flavor = "multi_thread")]
            async fn of_five() -> anyhow::Result<()> {
                if !super::size::is_long() {
                    let test = concat!(stringify!($scenario), "::of_five");
                    chat_tests::skip::skipped(test, "cargo xtask test-heavy --long");
                    return Ok(());
                }
                super::$scenario(5).await
            }
        })*
    };
}

with_three_and_five_nodes! {
    leaders_that_are_killed_stop_nobody,
    a_leader_that_is_stopped_and_wakes_up_stops_nobody,
    a_leader_that_is_cut_off_one_way_stops_nobody,
    a_leader_whose_disk_is_full_stops_nobody,
    a_clock_that_is_set_to_another_hour_and_back_stops_nobody,
    a_power_cut_of_all_nodes_takes_nothing_that_was_acknowledged,
}

/// Nodes that differ by something, each on a machine of its own if there is a network.
fn start(
    folder: &Path,
    network: Option<&Network>,
    count: usize,
    own: impl Fn(usize) -> Options,
) -> anyhow::Result<Vec<Node>> {
    let options = (0..count).map(|node| {
        let mut options = own(node);
        if let Some(network) = network {
            options.wrapper.splice(..0, network.wrapper(node));
            options.host = network.address(node);
        }
        options
    });
    start_configured(cluster::configure_each(folder, options.collect())?)
}

/// Three nodes, of which the first leads nothing.
fn start_with_follower(folder: &Path, follower: Options) -> anyhow::Result<Vec<Node>> {
    let options = vec![follower, Options::default(), Options::default()];
    let place = |shard| vec![1 + shard % 2, 2 - shard % 2, 0];
    start_configured(cluster::configure_placed(folder, options, 8, place)?)
}

fn start_configured(options: Vec<Options>) -> anyhow::Result<Vec<Node>> {
    let small = options.into_iter().map(|own| Options {
        settings: Some(SMALL.into()),
        ..own.with_production_thresholds().with_fixed_leaders()
    });
    cluster::start_each(small.collect())
}

fn run(nodes: &mut [Node]) -> anyhow::Result<()> {
    nodes.iter_mut().try_for_each(Node::launch)?;
    all_ready(nodes)
}

async fn leaders_that_are_killed_stop_nobody(count: usize) -> anyhow::Result<()> {
    let (folder, network) = (scratch::folder()?, Network::new(count).ok());
    let mut nodes = start(folder.path(), network.as_ref(), count, |_| {
        Options::default()
    })?;
    let mut chatter = Chatter::begin(&nodes).await?;
    for _ in 0..3 {
        chatter.await_progress().await?;
        let leader = cluster::leads_most(&nodes)?;
        nodes[leader].kill();
        chatter.await_progress().await?;
        nodes[leader].restart()?;
    }
    // Two at once are the majority of some shards: those wait for them.
    nodes[..2].iter_mut().for_each(Node::kill);
    run(&mut nodes[..2])?;
    chatter.await_progress().await?;
    chatter.finish().await
}

/// It wakes up in the belief that it leads, with requests in its sockets that others have carried out since.
async fn a_leader_that_is_stopped_and_wakes_up_stops_nobody(count: usize) -> anyhow::Result<()> {
    let (folder, network) = (scratch::folder()?, Network::new(count).ok());
    let mut nodes = start(folder.path(), network.as_ref(), count, |_| {
        Options::default()
    })?;
    let mut chatter = Chatter::begin(&nodes[1..]).await?;
    chatter.await_progress().await?;
    for sent_signal in [Signal::STOP, Signal::CONT] {
        signal(nodes[0].process().context("it runs")?, sent_signal);
        chatter.await_progress().await?;
    }
    rejoins_quorum(&mut nodes, chatter).await
}

/// The first node is needed for a majority from now on.
async fn rejoins_quorum(nodes: &mut [Node], mut chatter: Chatter) -> anyhow::Result<()> {
    nodes[1].kill();
    chatter.await_progress().await?;
    nodes[1].restart()?;
    chatter.finish().await
}

/// 160 messages of 60 kB, to all shards, until each is acknowledged.
async fn send_megabytes(node: &Node) -> anyhow::Result<()> {
    let (alice, _events) = node.connect("alice").await?;
    for _ in 0..10 {
        let mut pending = Vec::new();
        for person in 0..16 {
            let to = Target::name(format!("friend {person}"));
            pending.push(alice.send(to, Content::text("x".repeat(60_000))).await?);
        }
        timeout(TIMEOUT, futures_util::future::try_join_all(pending)).await??;
    }
    Ok(())
}

/// Its connections stay open, and more is for it than they hold.
#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_stops_reading_stops_nobody_and_catches_up() -> anyhow::Result<()> {
    let folder = scratch::folder()?;
    let mut nodes = start_with_follower(folder.path(), Options::default())?;
    let mut chatter = Chatter::begin(&nodes[1..]).await?;
    let follower = nodes[0].process().context("it runs")?;
    signal(follower, Signal::STOP);
    send_megabytes(&nodes[1]).await?;
    nodes[1].wait_for_log("a peer disconnected")?;
    let frames = nodes[1].metric("chatd_peer_frames_sent_total")?;
    let bytes = nodes[1].metric("chatd_peer_bytes_sent_total")?;
    ensure!(frames > 0.0 && bytes > 160.0 * 60_000.0, "{frames} {bytes}");
    chatter.await_progress().await?;
    signal(follower, Signal::CONT);
    rejoins_quorum(&mut nodes, chatter).await
}

#[test]
fn without_a_quorum_requests_are_refused_as_retryable_and_the_session_stays() -> anyhow::Result<()>
{
    let folder = scratch::folder()?;
    let mut nodes = start(folder.path(), None, 3, |_| Options::default())?;
    let (mut alice, _) = Socket::device(&nodes[0], "alice", 1);
    let send = frames::text(1, "bob", "hello").body.context("a SEND")?;
    let requests = [send, Body::Conversations(ConversationsGet::default())];
    nodes[1..].iter_mut().for_each(Node::kill);
    for request in &requests {
        let answer = alice.ask(2, request.clone());
        ensure!(
            matches!(&answer, Body::Error(error) if error.retryable),
            "{answer:?}"
        );
    }
    nodes[0].wait_until(TIMEOUT, |node| Ok(node.get("/readyz?clients")?.0 == 503))?;
    run(&mut nodes[1..])?;
    let began = Instant::now();
    for request in &requests {
        while let Body::Error(error) = alice.ask(2, request.clone()) {
            ensure!(error.retryable && began.elapsed() < TIMEOUT, "{error:?}");
            std::thread::sleep(Duration::from_millis(error.retry_after_ms.into()));
        }
    }
    Ok(())
}

/// First it hears nobody and all hear it, then it hears all and nobody hears it.
async fn a_leader_that_is_cut_off_one_way_stops_nobody(count: usize) -> anyhow::Result<()> {
    let name = "a_leader_that_is_cut_off_one_way_stops_nobody";
    let Some(network) = or_skip(name, Network::new(count)) else {
        return Ok(());
    };
    let folder = scratch::folder()?;
    let nodes = start(folder.path(), Some(&network), count, |_| Options::default())?;
    let mut chatter = Chatter::begin(&nodes).await?;
    chatter.await_progress().await?;
    for is_heard in [true, false] {
        let leader = cluster::leads_most(&nodes)?;
        for other in (0..count).filter(|other| *other != leader) {
            if is_heard {
                network.cut(other, leader)?;
            } else {
                network.cut(leader, other)?;
            }
        }
        chatter.await_progress().await?;
        network.heal()?;
        chatter.await_progress().await?;
    }
    chatter.finish().await
}

/// Both led on, and whoever was connected to one of them could not write to those whom the other one led.
#[tokio::test(flavor = "multi_thread")]
async fn two_nodes_that_do_not_reach_each_other_let_the_third_one_lead() -> anyhow::Result<()> {
    let name = "two_nodes_that_do_not_reach_each_other_let_the_third_one_lead";
    let Some(network) = or_skip(name, Network::new(3)) else {
        return Ok(());
    };
    let folder = scratch::folder()?;
    let nodes = start(folder.path(), Some(&network), 3, |_| Options::default())?;
    let mut chatter = Chatter::begin(&nodes).await?;
    // Their sessions were ended before the leaders moved.
    let attach = |person: usize| {
        let name = format!("guest {person}");
        Socket::device(&nodes[1 + person % 2], &name, 1).0
    };
    let mut guests: Vec<_> = (0..16).map(attach).collect();
    network.cut(1, 2)?;
    network.cut(2, 1)?;
    nodes[0].wait_until(TIMEOUT, |node| {
        let (_, status) = node.get("/v1/cluster")?;
        let own = fs::read_to_string(node.data().join("NODE"))?;
        let own = format!("\"led_by\":\"{}\"", own.trim());
        let led = status.matches(&own).count();
        Ok(led > 0 && led == status.matches("\"led_by\":").count())
    })?;
    chatter.await_progress().await?;
    for guest in &mut guests {
        guest.ask(2, Body::Conversations(ConversationsGet::default()));
    }
    // The third one called the cluster healthy.
    nodes[0].wait_until(TIMEOUT, |node| {
        let (_, printed) = node.get("/v1/cluster")?;
        let cluster: serde_json::Value = serde_json::from_str(&printed)?;
        Ok(cluster["health"] == "degraded" && printed.matches("it has no link to").count() == 2)
    })?;
    for node in &nodes[..2] {
        advises(node, &["repair the network"])?;
    }
    network.heal()?;
    nodes[1].wait_for_log("partial partition healed")?;
    chatter.await_progress().await?;
    chatter.finish().await
}

async fn a_power_cut_of_all_nodes_takes_nothing_that_was_acknowledged(
    count: usize,
) -> anyhow::Result<()> {
    let name = "a_power_cut_of_all_nodes_takes_nothing_that_was_acknowledged";
    let Some(disk) = or_skip(name, Disk::mount(1 << 30)) else {
        return Ok(());
    };
    let network = Network::new(count).ok();
    let mut nodes = start(&disk.at(), network.as_ref(), count, |_| Options::default())?;
    disk.sync()?;
    let mut chatter = Chatter::begin(&nodes).await?;
    for _ in 0..3 {
        chatter.await_progress().await?;
        disk.cut_power()?;
        nodes.iter_mut().for_each(Node::kill);
        disk.restore_power()?;
        run(&mut nodes)?;
    }
    chatter.await_progress().await?;
    chatter.finish().await
}

/// What it led is led by others until there is room. They gave it back after ten seconds, and it refused everything.
async fn a_leader_whose_disk_is_full_stops_nobody(count: usize) -> anyhow::Result<()> {
    let name = "a_leader_whose_disk_is_full_stops_nobody";
    let Some(disk) = or_skip(name, Disk::mount(256 << 20)) else {
        return Ok(());
    };
    let folder = scratch::folder()?;
    let network = Network::new(count).ok();
    let nodes = start(folder.path(), network.as_ref(), count, |node| Options {
        data: (node == 0).then(|| disk.at().join("data")),
        ..Options::default()
    })?;
    let mut chatter = Chatter::begin(&nodes).await?;
    chatter.await_progress().await?;
    disk.fill()?;
    wait_disk_full(&nodes[0], true)?;
    let began = Instant::now();
    while began.elapsed() < LEADERSHIP_RETURN_DELAY {
        chatter.await_progress().await?;
    }
    disk.free_space()?;
    wait_disk_full(&nodes[0], false)?;
    chatter.await_progress().await?;
    chatter.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_whose_disk_is_full_stops_nobody_and_catches_up() -> anyhow::Result<()> {
    let name = "a_follower_whose_disk_is_full_stops_nobody_and_catches_up";
    let Some(disk) = or_skip(name, Disk::mount(256 << 20)) else {
        return Ok(());
    };
    let folder = scratch::folder()?;
    let follower = Options {
        data: Some(disk.at().join("data")),
        ..Options::default()
    };
    let mut nodes = start_with_follower(folder.path(), follower)?;
    let mut chatter = Chatter::begin(&nodes).await?;
    disk.fill()?;
    wait_disk_full(&nodes[0], true)?;
    advises(&nodes[1], &["its disk is full", "grow the volume"])?;
    // More than the log files take that it had made before.
    send_megabytes(&nodes[1]).await?;
    nodes[1].wait_until(TIMEOUT, |node| {
        Ok(node.metric("chatd_follower_lag_entries")? > 200.0)
    })?;
    chatter.await_progress().await?;
    disk.free_space()?;
    wait_disk_full(&nodes[0], false)?;
    rejoins_quorum(&mut nodes, chatter).await
}

/// Waits until a node says that its disk is full, or that it is not.
fn wait_disk_full(node: &Node, full: bool) -> anyhow::Result<()> {
    node.wait_until(TIMEOUT, |node| {
        let status = node.json("/v1/cluster")?;
        Ok(status["disk_full"] == full)
    })
}

/// A program that asks for the time often must not read the file each time.
const EACH_SECOND: (&str, &str) = ("FAKETIME_CACHE_DURATION", "1");
const EACH_TIME: (&str, &str) = ("FAKETIME_NO_CACHE", "1");

/// Who came while it was wrong had all messages refused, for as long as the connection lasted: they were dated by it.
async fn a_clock_that_is_set_to_another_hour_and_back_stops_nobody(
    count: usize,
) -> anyhow::Result<()> {
    let name = "a_clock_that_is_set_to_another_hour_and_back_stops_nobody";
    let folder = scratch::folder()?;
    let clock = folder.path().join("clock");
    fs::write(&clock, "+0")?;
    let Some(wrong) = or_skip(name, clock_from(&clock, EACH_SECOND)) else {
        return Ok(());
    };
    // For the node alone, and not for what enters its namespace.
    let set = wrong
        .with_production_thresholds()
        .variables()
        .into_iter()
        .map(|(name, value)| [name, value].join("=".as_ref()));
    let wrong = Options {
        wrapper: std::iter::once("env".into()).chain(set).collect(),
        ..Options::default()
    };
    let network = Network::new(count).ok();
    let mut nodes = start(folder.path(), network.as_ref(), count, |node| match node {
        0 => wrong.clone(),
        _ => Options::default(),
    })?;
    let mut chatter = Chatter::begin(&nodes).await?;
    chatter.clocks_differ();
    chatter.await_progress().await?;
    fs::write(&clock, "+1h")?;
    nodes[0].wait_until(TIMEOUT, |node| Ok(clock_ahead_ms(node)? > HALF_HOUR_MS))?;
    ensure!(nodes[0].log().contains("check NTP"));
    advises(&nodes[1], &["skew from the other nodes", "with NTP"])?;
    nodes[0].wait_until(TIMEOUT, |node| Ok(cluster::led(node)? == 0))?;
    // From now on the time there is that of the others, whatever the clock is set to.
    for hour in ["+1h", "-1h", "+0"] {
        fs::write(&clock, hour)?;
        let (visitor, _events) = nodes[0].connect("visitor").await?;
        let ahead_ms = visitor.clock_ahead_ms();
        ensure!(ahead_ms.abs() < HALF_HOUR_MS, "{hour}: {ahead_ms} ms");
        for person in 0..8 {
            send_text(&visitor, &format!("friend {person}"), "hello").await?;
        }
        visitor.close().await;
        chatter.await_progress().await?;
    }
    chatter.finish().await?;
    // The library removes what it has in shared memory only at an orderly end.
    ensure!(nodes[0].terminate()?.success(), "{}", nodes[0].log());
    Ok(())
}

const HALF_HOUR_MS: i64 = 1_800_000;

/// How far a node's clock is ahead of the others', as it says itself.
fn clock_ahead_ms(node: &Node) -> anyhow::Result<i64> {
    let (_, metrics) = node.get("/metrics")?;
    let mut lines = metrics.lines();
    let ahead = lines.find_map(|line| line.strip_prefix("chatd_clock_ahead_ms "));
    Ok(ahead.context("it does not say so")?.parse()?)
}

/// Its messages were dated by that clock, and refused.
#[tokio::test(flavor = "multi_thread")]
async fn a_device_whose_clock_is_set_while_it_is_connected_goes_on() -> anyhow::Result<()> {
    let name = "a_device_whose_clock_is_set_while_it_is_connected_goes_on";
    let node = Node::start()?;
    let clock = node.folder().join("clock");
    fs::write(&clock, "+0")?;
    let Some(own) = or_skip(name, clock_from(&clock, EACH_TIME)) else {
        return Ok(());
    };
    let (_bob, mut events) = node.connect("bob").await?;
    let mut alice = node
        .chatctl()?
        .args(["--as", "alice", "chat", "bob"])
        .envs(own.environment)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()?;
    let mut keyboard = alice.stdin.take().context("her keyboard")?;
    for (hour, text) in [("+0", "<before>"), ("+1h", "<after>")] {
        fs::write(&clock, hour)?;
        writeln!(keyboard, "{text}")?;
        receive_text(&mut events, text).await.context(text)?;
    }
    drop(keyboard);
    alice.wait()?;
    Ok(())
}
