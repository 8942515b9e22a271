//! Starts and measures the server under test, which is the `chatd` next to this executable.
//!
//! The nodes are those of the tests. The waits here do not block, because loads run beside them.

use std::{
    net::{Ipv4Addr, SocketAddr},
    path::Path,
    sync::OnceLock,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
pub(crate) use chat_tests::node::Node;
use chat_tests::{
    cluster, http,
    members::{Members, TOKEN},
    node::{Options, binary},
    port::own_port,
};
use serde_json::Value;
use tokio::task::block_in_place;

use crate::usage;

/// As many as a new cluster has by default.
const DEFAULT_SHARDS: u16 = 4;
/// The value of `--shards`.
pub(crate) static CHOSEN_SHARDS: OnceLock<u16> = OnceLock::new();
const TIMEOUT: Duration = Duration::from_secs(120);
/// A new node looks for push tokens in all its inboxes once, within this time. A load that created inboxes before
/// that would keep the scan running for minutes.
pub(crate) const FIRST_SCAN: Duration = Duration::from_secs(2);
/// Older binaries ignore an unknown variable, but not an unknown flag.
const API_VARIABLE: &str = "CHATD_API_LISTEN";

/// Limits that stand in the way of no load.
pub(crate) const RAISED_LIMITS: &[&str] = &[
    "limits.sends_per_second=1000000",
    "limits.sends_burst=1000000",
    "limits.new_inboxes_per_hour=1000000000",
    "limits.event_credits=4096",
    "edge.max_connections=1000000",
    // The load generator sends no heartbeats.
    "edge.websocket_heartbeat_ms=270000",
];

/// The shards of every node that this run starts, even if it is of a build with another default.
pub(crate) fn shards() -> u16 {
    CHOSEN_SHARDS.get().copied().unwrap_or(DEFAULT_SHARDS)
}

/// The options of a node with default limits. `chatd` replaces the binary next to this one.
pub(crate) fn options(chatd: Option<&Path>, settings: &[&str]) -> Result<Options> {
    // A node runs in its own folder, where a relative path would not be found.
    let chatd = chatd.map(|it| it.canonicalize().with_context(|| it.display().to_string()));
    let options = Options {
        binary: chatd.transpose()?,
        ..Options::production()
    };
    let shards = format!("cluster.shards={}", shards());
    Ok(options.set(&["logging.filter=warn", &shards]).set(settings))
}

/// Starts a standalone node whose limits do not stand in the way of a load.
pub(crate) async fn start(chatd: Option<&Path>, settings: &[&str]) -> Result<Node> {
    let mut node = Node::spawn(options(chatd, &[RAISED_LIMITS, settings].concat())?)?;
    wait_ready(&mut node).await?;
    tokio::time::sleep(FIRST_SCAN).await;
    Ok(node)
}

/// Starts a cluster of three with the limits of [`start`].
pub(crate) async fn start_three(chatd: Option<&Path>, settings: &[&str]) -> Result<Vec<Node>> {
    settled(prepare_three(chatd, settings, shards())?).await
}

/// Starts prepared nodes, and waits until their leaders have settled.
pub(crate) async fn settled(mut nodes: Vec<Node>) -> Result<Vec<Node>> {
    nodes.iter_mut().try_for_each(Node::launch)?;
    settle(&mut nodes).await?;
    tokio::time::sleep(FIRST_SCAN).await;
    Ok(nodes)
}

/// Three nodes that do not run yet.
pub(crate) fn prepare_three(
    chatd: Option<&Path>,
    settings: &[&str],
    shards: u16,
) -> Result<Vec<Node>> {
    let options = options(chatd, &[RAISED_LIMITS, settings].concat())?;
    let options = options.set(&[&format!("cluster.shards={shards}")]);
    let mut nodes = Vec::new();
    for mut own in vec![options; 3] {
        own.environment = vec![(API_VARIABLE.into(), at(own_port()?).to_string().into())];
        nodes.push(Node::prepare(own)?);
    }
    let program = chatd.map_or_else(|| binary("chatd"), |it| Ok(it.into()))?;
    let version = cluster::newest_version(&program);
    let place = |shard| (0..3).map(|next| (shard + next) % 3).collect();
    let directories: Vec<_> = (nodes.iter().map(|it| (it.data(), Ipv4Addr::LOCALHOST))).collect();
    cluster::write_config(&directories, version, shards.into(), place)?;
    Ok(nodes)
}

/// Prepares up to five nodes that join as on a real cluster, with the limits of [`start`].
pub(crate) fn members(settings: &[&str]) -> Result<Members> {
    let mut members = Members::new(shards(), 5)?;
    members.options = options(None, &[RAISED_LIMITS, settings].concat())?;
    Ok(members)
}

/// Kills the nodes and starts them with `settings` on top of those of their first start.
pub(crate) async fn restart_all_with(nodes: &mut [Node], settings: &[&str]) -> Result<()> {
    nodes.iter_mut().for_each(Node::kill);
    for node in &mut *nodes {
        node.launch_with(settings)?;
    }
    for node in nodes {
        wait_ready(node).await?;
    }
    Ok(())
}

/// Shuts a node down gracefully.
pub(crate) fn stop(node: &mut Node) -> Result<()> {
    let status = block_in_place(|| node.terminate())?;
    ensure!(status.success(), "{status}:\n{}", node.log());
    Ok(())
}

/// Waits until a node serves all its shards.
pub(crate) async fn wait_ready(node: &mut Node) -> Result<()> {
    poll(node, "/readyz", 10, |text| text == "ready\n").await
}

/// Waits until all are ready and each shard has its preferred leader, so none moves during a measurement.
pub(crate) async fn settle(nodes: &mut [Node]) -> Result<()> {
    for node in &mut *nodes {
        wait_ready(node).await?;
    }
    let is_preferred = |group: &Value| group["leader"] == group["replicas"][0]["node"];
    wait_for_groups(&mut nodes[0], is_preferred).await
}

/// Waits until a node sees every replica of the cluster follow its leader.
pub(crate) async fn wait_healthy(node: &mut Node) -> Result<()> {
    wait_for_groups(node, |_| true).await
}

async fn wait_for_groups(node: &mut Node, is_so: impl Fn(&Value) -> bool) -> Result<()> {
    let are_settled = |text: &str| {
        serde_json::from_str::<Value>(text).is_ok_and(|cluster| {
            let mut groups = cluster["groups"].as_array().into_iter().flatten();
            groups.all(|it| it["health"] == "healthy" && is_so(it))
        })
    };
    poll(node, "/v1/cluster", 100, are_settled).await
}

/// Repeats a GET until its body is accepted, the node exits, or [`TIMEOUT`] has passed.
async fn poll(
    node: &mut Node,
    path: &str,
    interval_ms: u64,
    mut accepts: impl FnMut(&str) -> bool,
) -> Result<()> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let text = get(node, path).await.unwrap_or_default();
        if accepts(&text) {
            return Ok(());
        }
        node.check()?;
        ensure!(Instant::now() < deadline, "{path}: {text}\n{}", node.log());
        tokio::time::sleep(Duration::from_millis(interval_ms)).await;
    }
}

/// The body of a GET on the admin port.
pub(crate) async fn get(node: &Node, path: &str) -> Result<String> {
    let (address, path) = (node.admin(), path.to_owned());
    let token = format!("Authorization: Bearer {TOKEN}\r\n");
    let request = move || http::request(address, "GET", &path, &token, b"");
    Ok(tokio::task::spawn_blocking(request).await??.text())
}

/// The process ID of a running node.
pub(crate) fn process(node: &Node) -> Result<u32> {
    node.process().context("the node does not run")
}

/// Seconds of CPU, user and system, since the process began.
pub(crate) fn cpu_seconds(node: &Node) -> Result<f64> {
    usage::seconds(process(node)?).map(|(user, kernel)| user + kernel)
}

/// The node's own memory. Mapped segments do not count, because the system can reclaim them.
pub(crate) fn anonymous_bytes(node: &Node) -> Result<f64> {
    usage::bytes(process(node)?, "status", "RssAnon:")
}

/// The address of the server API of a node from [`prepare_three`].
pub(crate) fn api_of(node: &Node) -> Result<String> {
    let mut variables = node.options().environment.iter();
    let found = variables.find(|(name, _)| name == API_VARIABLE);
    Ok(found.context("no server API")?.1.display().to_string())
}

/// A port on loopback.
pub(crate) fn at(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}
