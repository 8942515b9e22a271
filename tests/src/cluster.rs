//! Starts clusters from data directories that already hold the cluster configuration. This is faster than
//! a bootstrap through [`crate::members`], and lets a test choose the placement.

use std::{
    collections::BTreeMap,
    fs,
    net::Ipv4Addr,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use anyhow::{Context as _, ensure};
use chat_admin::{NodeDetails, Overview, ReplicaState};
use serde_json::json;

use crate::{
    node::{Node, Options, all_ready},
    port::own_port,
    wait::{TIMEOUT, poll},
};

mod transfers;

/// The admin port reuses a status for 100 ms.
const STATUS_LIFETIME: Duration = Duration::from_millis(110);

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

/// Writes what `chatd/src/peer/membership/cluster_config.rs` reads into each node's data directory.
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
    static KNOWN: Mutex<BTreeMap<PathBuf, u32>> = Mutex::new(BTreeMap::new());
    let supports = |level: &u32| {
        let mut probe = std::process::Command::new(chatd);
        probe.args([
            "--dev",
            "--check-config",
            &format!("--require-level={level}"),
        ]);
        probe.output().is_ok_and(|it| it.status.success())
    };
    let probe = || (3..100).take_while(supports).last().unwrap_or(2);
    let mut known = KNOWN.lock().unwrap_or_else(PoisonError::into_inner);
    *known.entry(chatd.into()).or_insert_with(probe)
}

/// Starts three equal nodes in temporary folders, and waits until they have [settled](settle).
///
/// # Errors
/// As for [`start`].
pub fn three(like: &Options) -> anyhow::Result<Vec<Node>> {
    let folder = Arc::new(like.temporary_folder()?);
    let mut nodes = start(folder.path(), 3, like)?;
    for node in &mut nodes {
        node.temporary.push(folder.clone());
    }
    Ok(nodes)
}

/// Starts equal nodes below a folder, and waits until they have [settled](settle).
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
    let nodes = configured.into_iter().map(|mut options| {
        options.admin_token |= transfers::are_wanted(&options);
        Node::spawn(options)
    });
    let mut nodes = nodes.collect::<Result<Vec<_>, _>>()?;
    settle(&mut nodes)?;
    Ok(nodes)
}

/// Waits until the nodes of a new cluster are ready and each shard has its preferred leader, because a later
/// move would drop the leader's soft state in the middle of a test.
///
/// # Errors
/// If that takes longer than [`TIMEOUT`].
pub fn settle(nodes: &mut [Node]) -> anyhow::Result<()> {
    all_ready(nodes)?;
    // An older release moves its leaders only after 10 s.
    if nodes.iter().any(|it| it.options().binary.is_some()) {
        return Ok(());
    }
    poll(TIMEOUT, || {
        for group in overview(&nodes[0])?.groups {
            let mut states = group.replicas.iter().map(|it| it.state);
            let is_settled = states.next() == Some(ReplicaState::Leader)
                && states.all(|it| it == ReplicaState::Follower);
            ensure!(is_settled, "a shard lacks its preferred leader: {group:?}");
        }
        Ok(())
    })?;
    all_ready(nodes)?;
    if nodes.len() > 1 && nodes.iter().all(|it| transfers::are_wanted(it.options())) {
        transfers::start(nodes);
    }
    Ok(())
}

/// Waits until every running replica has applied its shard's whole log and all outboxes are empty. Each shard
/// then shows the effects of every request that another shard has answered.
///
/// # Errors
/// If that takes longer than [`TIMEOUT`], as it does under load.
pub fn quiesce<'a>(nodes: impl IntoIterator<Item = &'a Node>) -> anyhow::Result<()> {
    let running: Vec<_> = nodes.into_iter().filter(|it| it.runs()).collect();
    let idle_positions = || {
        std::thread::sleep(STATUS_LIFETIME);
        let mut positions = BTreeMap::new();
        for node in &running {
            let details = details(node)?;
            ensure!(details.silent_threads == 0, "a shard thread is busy");
            for it in &details.shards {
                let last = *positions.entry(it.shard).or_insert(it.last);
                let is_applied = it.last == last && it.applied == last;
                let is_idle =
                    it.is_served(&details.node) && it.queued == 0 && it.outbox_entries == 0;
                ensure!(is_applied && is_idle, "a replica is busy: {it:?}");
            }
        }
        Ok(positions)
    };
    // The shards report at different times, so one round could miss an entry on its way between two of them.
    poll(TIMEOUT, || {
        let before = idle_positions()?;
        ensure!(idle_positions()? == before, "a log still grows");
        Ok(())
    })
}

/// The index of the node that leads a shard, as the first running node sees it. It waits until that node names one.
///
/// # Errors
/// If nobody runs, or nobody leads it.
pub fn leads(nodes: &[Node], shard: u16) -> anyhow::Result<usize> {
    let asked = nodes.iter().find(|node| node.runs());
    let asked = asked.context("no node runs")?;
    let leader = poll(TIMEOUT, || {
        let found = details(asked)?
            .shards
            .into_iter()
            .find(|it| it.shard == shard);
        let leader = found.and_then(|it| it.led_by);
        leader.with_context(|| format!("nobody leads shard {shard}"))
    })?;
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
    let NodeDetails { node, shards, .. } = details(node)?;
    let leaders = shards.into_iter().filter_map(|shard| shard.led_by);
    Ok(leaders.filter(|leader| *leader == node).count())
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

fn overview(node: &Node) -> anyhow::Result<Overview> {
    Ok(serde_json::from_str(&node.get("/v1/cluster")?.1)?)
}

fn details(node: &Node) -> anyhow::Result<NodeDetails> {
    Ok(serde_json::from_str(&node.get("/v1/node")?.1)?)
}
