//! Rolling upgrades from an older release, with real processes of both versions.
//!
//! These tests need the old binary, so only `cargo xtask upgrade` runs them. It names the binary in
//! `CHAT_TESTS_OLD_CHATD`. If that binary supports a lower feature level than this build, finalization
//! must shut it out. Otherwise finalization must change nothing, and a rollback stays possible.

use Version::{New, Old};
use anyhow::Result;
use chat_tests::{chatter::Chatter, disk::contents, node::all_ready, scratch};
use tokio::task::block_in_place;

use super::*;

const NAMES: [&str; 3] = ["a", "b", "c"];
/// Small flushes make both versions write segments, and read each other's.
const SMALL_FLUSHES: [&str; 2] = ["--set", "shards.flush_bytes=65536"];

#[derive(Clone, Copy, Debug)]
enum Version {
    Old,
    New,
}

impl Version {
    fn chatd(self) -> Result<PathBuf> {
        let old = std::env::var("CHAT_TESTS_OLD_CHATD").context("run `cargo xtask upgrade`");
        match self {
            Old => Ok(old?.into()),
            New => binary("chatd"),
        }
    }

    /// The highest feature level that the binary supports. It is 0 for a binary without levels.
    fn level(self) -> Result<u64> {
        let folder = scratch::folder()?;
        for level in 1..100 {
            let mut check = Command::new(self.chatd()?);
            check.args([
                "--dev",
                "--check-config",
                &format!("--require-level={level}"),
            ]);
            if !check.current_dir(&folder).output()?.status.success() {
                return Ok(level - 1);
            }
        }
        anyhow::bail!("the {self:?} version accepts every level")
    }
}

fn select(node: &mut Node, version: Version) -> Result<()> {
    node.options_mut().binary = Some(version.chatd()?);
    Ok(())
}

/// A bootstrapped cluster with these versions.
fn cluster(all: &Members, versions: [Version; 3]) -> Result<Vec<Node>> {
    let mut nodes = Vec::new();
    for (at, version) in versions.into_iter().enumerate() {
        let mut node = Node::prepare(all.member(at))?;
        node.options_mut()
            .arguments
            .extend(SMALL_FLUSHES.map(Into::into));
        // The node with the lowest ID coordinates the bootstrap.
        fs::create_dir_all(node.data())?;
        fs::write(node.data().join("NODE"), format!("{:016x}\n", at + 1))?;
        select(&mut node, version)?;
        node.launch()?;
        nodes.push(node);
    }
    for node in &nodes {
        discovers(node, NAMES.len())?;
    }
    exits(bootstrap(all, &nodes[0], &NAMES)?, 0, &[])?;
    all_ready(&mut nodes)?;
    Ok(nodes)
}

/// Restarts a node gracefully with a version, and waits until messages flow again.
async fn restart(node: &mut Node, version: Version, load: &mut Chatter) -> Result<()> {
    block_in_place(|| {
        ensure!(
            !node.runs() || node.terminate()?.success(),
            "{}",
            node.log()
        );
        select(node, version)?;
        node.restart()
    })?;
    let step = format!("node {} runs the {version:?} version", node.number()?);
    flows(load, &step).await
}

async fn flows(load: &mut Chatter, step: &str) -> Result<()> {
    for _ in 0..20 {
        load.await_progress()
            .await
            .with_context(|| step.to_owned())?;
    }
    let waits = load
        .take_disruptions()
        .into_iter()
        .map(|it| it.longest_wait);
    println!(
        "{step}; the longest wait for SENT was {:?}",
        waits.max().unwrap_or_default()
    );
    Ok(())
}

/// Runs `chatctl cluster finalize`, checks whether it succeeds, and returns its output.
fn finalize(all: &Members, at: &Node, dead: &[&str], succeeds: bool) -> Result<String> {
    let arguments = [&["--timeout", "60", "cluster", "finalize"], dead].concat();
    let (status, printed) = block_in_place(|| all.chatctl(Some(at), &arguments))?;
    ensure!((status == 0) == succeeds, "exit code {status}: {printed}");
    Ok(printed)
}

/// Waits until the node has flushed more, and compares the segments of all replicas. Two versions
/// that apply one log must write the same bytes.
async fn replicas_agree(all: &Members, node: &Node, load: &mut Chatter) -> Result<()> {
    let flushed = || -> Result<u64> {
        let details = get(node, "/v1/node")?;
        let shards = details["shards"].as_array().context("no shards")?;
        Ok(shards.iter().filter_map(|it| it["flushed"].as_u64()).sum())
    };
    let (before, began) = (flushed()?, std::time::Instant::now());
    while flushed()? == before {
        ensure!(began.elapsed() < TIMEOUT, "the load causes no flush");
        load.await_progress().await?;
    }
    flows(load, "a segment was flushed").await?;
    let audit = ["audit", "--replicas"];
    let (status, printed) = block_in_place(|| all.chatctl(Some(node), &audit))?;
    ensure!(status == 0, "{printed}");
    println!("{printed}");
    Ok(())
}

fn level(node: &Node) -> Result<u64> {
    Ok(get(node, "/v1/cluster")?["level"].as_u64().unwrap_or(0))
}

/// Kills a finalized node, and starts it with the old binary and then with the new one.
async fn try_rollback(node: &mut Node, load: &mut Chatter) -> Result<()> {
    node.kill();
    if Old.level()? < New.level()? {
        block_in_place(|| old_binary_refuses(node))?;
    } else {
        restart(node, Old, load).await?;
    }
    restart(node, New, load).await
}

/// The old binary exits with a reason, and changes no byte except in the lock file and in the crash note, which
/// each version resets for itself.
fn old_binary_refuses(node: &mut Node) -> Result<()> {
    let mut before = contents(node.data())?;
    select(node, Old)?;
    node.launch()?;
    ensure!(node.wait_exit(TIMEOUT)?.code() == Some(1), "{}", node.log());
    // Release 156a033 words the reason differently.
    let (log, reasons) = (node.log(), ["it has version", "it is of version"]);
    ensure!(reasons.iter().any(|it| log.contains(it)), "{log}");
    let mut after = contents(node.data())?;
    for files in [&mut before, &mut after] {
        files.retain(|(path, _)| !path.ends_with("PANIC"));
    }
    ensure!(before == after, "the old binary changed the data directory");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "it needs the previous release: cargo xtask upgrade"]
async fn three_nodes_roll_forward_back_and_forward_and_finalize_under_load() -> Result<()> {
    let all = Members::named(&NAMES)?;
    let (old, new) = (Old.level()?, New.level()?);
    let mut nodes = cluster(&all, [Old; 3])?;
    let mut load = Chatter::begin(&nodes).await?;
    flows(&mut load, "all nodes run the old version").await?;
    for node in &mut nodes {
        restart(node, New, &mut load).await?;
    }
    let doctor = ["--server", &nodes[0].websocket(), "doctor"];
    let (_, printed) = block_in_place(|| all.chatctl(Some(&nodes[0]), &doctor))?;
    ensure!(
        printed.contains("finalizing is due") == (old < new),
        "{printed}"
    );

    // After SIGKILL the old binary also has to recover a log that the new one wrote.
    nodes[1].kill();
    restart(&mut nodes[1], Old, &mut load).await?;
    replicas_agree(&all, &nodes[0], &mut load).await?;
    for dead in [&[][..], &["--dead", "b"]] {
        let printed = finalize(&all, &nodes[0], dead, old == new)?;
        let refusal = format!("still runs on node {} at", nodes[1].number()?);
        ensure!(printed.contains(&refusal) == (old < new), "{printed}");
    }
    ensure!(level(&nodes[0])? == old);
    restart(&mut nodes[1], New, &mut load).await?;

    for node in &nodes {
        finalize(&all, node, &[], true)?;
        ensure!(level(node)? == new);
    }
    flows(&mut load, "the cluster is finalized").await?;
    for node in &mut nodes {
        try_rollback(node, &mut load).await?;
    }
    replicas_agree(&all, &nodes[0], &mut load).await?;
    load.finish().await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "it needs the previous release: cargo xtask upgrade"]
async fn an_old_node_that_was_declared_dead_rejoins_only_at_the_level_of_the_cluster() -> Result<()>
{
    let all = Members::named(&NAMES)?;
    let (old, new) = (Old.level()?, New.level()?);
    // A bootstrap that includes an old node leaves the cluster at that node's level.
    let mut nodes = cluster(&all, [New, New, Old])?;
    let mut load = Chatter::begin(&nodes).await?;
    flows(&mut load, "old and new nodes are bootstrapped together").await?;
    ensure!(level(&nodes[0])? == old);
    nodes[2].kill();
    finalize(&all, &nodes[0], &["--dead", "c"], true)?;
    flows(&mut load, "the cluster is finalized without the old node").await?;

    nodes[2].launch()?;
    block_in_place(|| {
        if old == new {
            return nodes[2].wait_ready(TIMEOUT);
        }
        nodes[2].wait_for_log("another version of the peer protocol")?;
        nodes[0].wait_for_log("it runs an older version of chatd")
    })?;
    nodes[2].kill();
    restart(&mut nodes[2], New, &mut load).await?;
    ensure!(level(&nodes[2])? == new);
    nodes[0].kill();
    flows(&mut load, "the rejoined node is part of the quorum").await?;
    load.finish().await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "it needs the previous release: cargo xtask upgrade"]
async fn a_standalone_node_rolls_back_until_its_level_is_raised() -> Result<()> {
    let all = Members::named(&NAMES)?;
    let mut node = Node::prepare(Options {
        settings: Some(format!(
            "admin: {{token_file: {}}}\n\
             cluster: {{shards: 8}}\n",
            all.folder().join("token").display()
        )),
        arguments: SMALL_FLUSHES.map(Into::into).into(),
        ..Options::default()
    })?;
    select(&mut node, Old)?;
    node.restart()?;
    let mut load = Chatter::begin(std::slice::from_ref(&node)).await?;
    for version in [New, Old, New] {
        restart(&mut node, version, &mut load).await?;
    }
    finalize(&all, &node, &[], true)?;
    flows(&mut load, "the node is finalized").await?;
    ensure!(level(&node)? == New.level()?);
    try_rollback(&mut node, &mut load).await?;
    load.finish().await
}
