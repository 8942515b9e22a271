//! Starts clusters from data directories that already hold the cluster configuration. This is faster than
//! a bootstrap through [`crate::members`], and lets a test choose the placement.

use std::{fs, net::Ipv4Addr, path::Path};

use anyhow::Context as _;
use serde_json::{Value, json};

use crate::{
    http,
    members::{TOKEN, eventually},
    node::{Node, Options, all_ready},
    port::own_port,
};

/// Writes the data directories of equal nodes below a folder, and returns the options that start them.
///
/// # Errors
/// As for [`write_config`].
pub fn configure(folder: &Path, nodes: usize, like: &Options) -> anyhow::Result<Vec<Options>> {
    configure_each(folder, vec![like.clone(); nodes])
}

/// The same for nodes that differ. Each shard is on three of them, and the leaders rotate.
///
/// # Errors
/// As for [`write_config`].
pub fn configure_each(folder: &Path, nodes: Vec<Options>) -> anyhow::Result<Vec<Options>> {
    let count = nodes.len();
    let place = |shard| (0..count).cycle().skip(shard).take(count.min(3)).collect();
    configure_placed(folder, nodes, 8, place)
}

/// The same with a number of shards and their placement.
///
/// # Errors
/// As for [`write_config`].
pub fn configure_placed(
    folder: &Path,
    mut nodes: Vec<Options>,
    shards: usize,
    place: impl Fn(usize) -> Vec<usize>,
) -> anyhow::Result<Vec<Options>> {
    let chatd = nodes.first().and_then(|it| it.binary.clone());
    let chatd = chatd.map_or_else(|| crate::node::binary("chatd"), Ok)?;
    let mut directories = Vec::new();
    for (id, own) in (1_u64..).zip(&mut nodes) {
        let data = own.data.get_or_insert(folder.join(format!("{id:016x}")));
        directories.push((data.as_path(), own.host));
    }

    write_config(&directories, newest_version(&chatd), shards, place)?;
    Ok(nodes)
}

/// Writes what `chatd/src/peer/bootstrap/cluster_config.rs` reads into each node's data directory.
/// `place` returns the nodes of a shard, with the preferred leader first.
///
/// # Errors
/// If the files cannot be written, or no port is left.
pub fn write_config(
    nodes: &[(&Path, Ipv4Addr)],
    version: u32,
    shards: usize,
    place: impl Fn(usize) -> Vec<usize>,
) -> anyhow::Result<()> {
    let mut members = Vec::new();
    for (id, (data, host)) in (1_u64..).zip(nodes) {
        let made = rcgen::generate_simple_self_signed(vec!["chatd-peer".to_owned()])?;
        let (node, address) = (format!("{id:016x}"), format!("{host}:{}", own_port()?));
        fs::create_dir_all(data)?;
        fs::write(data.join("NODE"), format!("{node}\n"))?;
        fs::write(data.join("CLUSTER-KEY"), made.signing_key.serialize_pem())?;
        members.push(json!({"node": node, "address": address, "certificate": made.cert.pem()}));
    }
    let placement: Vec<_> = (0..=shards).map(place).collect();
    let config = json!({
        "version": version, "cluster": 7, "shards": shards, "nodes": members, "placement": placement,
    });
    for (data, _) in nodes {
        fs::write(data.join("CLUSTER"), config.to_string())?;
    }
    Ok(())
}

/// The newest version of the file `CLUSTER` that a binary reads, which is its highest feature level. A
/// build without feature levels reads only version 2.
#[must_use]
pub fn newest_version(chatd: &Path) -> u32 {
    let supports = |level: &u32| {
        let mut probe = std::process::Command::new(chatd);
        probe.args([
            "--dev",
            "--check-config",
            &format!("--require-level={level}"),
        ]);
        probe.output().is_ok_and(|it| it.status.success())
    };
    (3..100).take_while(supports).last().unwrap_or(2)
}

/// Starts equal nodes below a folder, and waits until each is ready.
///
/// # Errors
/// If one does not become ready; the error ends with its log.
pub fn start(folder: &Path, nodes: usize, like: &Options) -> anyhow::Result<Vec<Node>> {
    start_each(configure(folder, nodes, like)?)
}

/// The same for nodes whose data directories are written already.
///
/// # Errors
/// As for [`start`].
pub fn start_each(configured: Vec<Options>) -> anyhow::Result<Vec<Node>> {
    let nodes = configured.into_iter().map(Node::spawn);
    let mut nodes = nodes.collect::<Result<Vec<_>, _>>()?;
    all_ready(&mut nodes)?;
    Ok(nodes)
}

/// Waits until each shard has its preferred leader. A new cluster moves the other shards after about 10 s,
/// and each move drops the leader's soft state.
///
/// # Errors
/// As for [`eventually`].
pub async fn await_preferred_leaders(node: &Node) -> anyhow::Result<()> {
    eventually(node, "the preferred leaders", async |_| {
        let status = overview(node)?;
        let groups = status["groups"].as_array().context("there are no groups")?;
        let is_settled =
            |it: &Value| it["health"] == "healthy" && it["leader"] == it["replicas"][0]["node"];
        Ok(groups.iter().all(is_settled).then_some(()))
    })
    .await
}

/// The place of the node that leads a shard, as whoever runs sees it.
///
/// # Errors
/// If nobody runs, or nobody leads it.
pub fn leads(nodes: &[Node], shard: u16) -> anyhow::Result<usize> {
    let asked = nodes.iter().find(|node| node.runs());
    let status = overview(asked.context("no node runs")?)?;
    let mut shards = status["shards"].as_array().into_iter().flatten();
    let found = shards.find(|found| found["shard"] == shard);
    let leader = found.and_then(|found| found["led_by"].as_str());
    let leader = leader.with_context(|| format!("nobody leads shard {shard}"))?;
    for (at, node) in nodes.iter().enumerate() {
        if node.number()? == leader {
            return Ok(at);
        }
    }
    anyhow::bail!("{leader} is none of them")
}

/// How many shards a node leads, as it says itself.
///
/// # Errors
/// If it does not answer.
pub fn led(node: &Node) -> anyhow::Result<usize> {
    let status = overview(node)?;
    let shards = status["shards"].as_array().context("there are no shards")?;
    let number = node.number()?;
    Ok(shards
        .iter()
        .filter(|shard| shard["led_by"] == number)
        .count())
}

/// The place of the node that leads most shards.
///
/// # Errors
/// If one does not answer.
pub fn leads_most(nodes: &[Node]) -> anyhow::Result<usize> {
    let leads = nodes.iter().map(led).collect::<anyhow::Result<Vec<_>>>()?;
    let most = (0..nodes.len()).max_by_key(|at| leads[*at]);
    most.context("there are no nodes")
}

/// A node without an admin token ignores the one that is sent.
fn overview(node: &Node) -> anyhow::Result<Value> {
    let token = format!("Authorization: Bearer {TOKEN}\r\n");
    Ok(serde_json::from_str(
        &http::get(node.admin(), "/v1/cluster", &token)?.1,
    )?)
}
