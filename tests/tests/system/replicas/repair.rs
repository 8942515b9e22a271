//! Corrupt segments on real nodes: a cluster repairs them, and a standalone node reports them.

use std::{fs, os::unix::fs::FileExt as _, path::PathBuf};

use chat_tests::programs::stdout;

use super::*;

const PEOPLE: [&str; 6] = ["bob", "carol", "dave", "erin", "frank", "grace"];
const REPAIRS: &str = "chatd_segment_repairs_total";

/// The newest segment of each data shard of a node. No merge has a reason to remove it.
fn newest_segments(node: &Node) -> anyhow::Result<BTreeMap<u64, PathBuf>> {
    let files = fs::read_dir(node.data().join("segments"))?;
    let mut paths: Vec<_> = files
        .map(|it| Ok(it?.path()))
        .collect::<anyhow::Result<_>>()?;
    paths.sort();
    let with_shard = |path: PathBuf| {
        let name = path.file_name()?.to_str()?.strip_suffix(".seg")?;
        let shard = name[..4].parse().ok().filter(|shard| *shard > 0)?;
        Some((shard, path))
    };
    Ok(paths.into_iter().filter_map(with_shard).collect())
}

/// Flips the byte in the middle of a file, in place.
fn flip(path: &Path) -> anyhow::Result<()> {
    let file = fs::File::options().read(true).write(true).open(path)?;
    let (mut byte, at) = ([0], file.metadata()?.len() / 2);
    file.read_exact_at(&mut byte, at)?;
    Ok(file.write_all_at(&[!byte[0]], at)?)
}

fn leads(node: &Node, shard: u64) -> anyhow::Result<bool> {
    Ok(node.metric(&format!("chatd_shard_leader{{shard=\"{shard}\"}}"))? > 0.0)
}

/// The exit code and the output of `chatctl doctor`.
fn doctor(node: &Node) -> anyhow::Result<(Option<i32>, String)> {
    let output = node.chatctl()?.args(["-o", "json", "doctor"]).output()?;
    Ok((output.status.code(), String::from_utf8(output.stdout)?))
}

#[tokio::test(flavor = "multi_thread")]
async fn flipped_bytes_on_a_follower_and_a_leader_and_missing_or_fenced_files_are_repaired()
-> anyhow::Result<()> {
    let mut nodes = cluster::three(&Options::with_file(SMALL_WAL).with_fixed_leaders())?;
    let (alice, _events) = nodes[0].connect("alice").await?;
    load(&alice, &PEOPLE, 8).await?;
    let flushed_shard = |(shard, at): (u64, u64)| (shard > 0 && at > 0).then_some(shard);
    nodes[0].wait_until(TIMEOUT, |node| {
        let flushed = positions(node, "flushed")?.into_iter();
        Ok(flushed.filter_map(flushed_shard).count() >= 2)
    })?;
    let flushed = wait_for_all(&nodes, "flushed")?;

    // Two shards, so that the two repairs do not depend on each other.
    let mut shards = flushed.into_iter().filter_map(flushed_shard);
    let mut victims = Vec::new();
    for is_leader in [false, true] {
        let shard = shards.next().context("too few shards have flushed")?;
        let has_role = |node: &&Node| leads(node, shard).is_ok_and(|it| it == is_leader);
        let node = nodes.iter().find(has_role).context("no such replica")?;
        let path = newest_segments(node)?.remove(&shard).context("a segment")?;
        flip(&path)?;
        victims.push((node, path));
    }
    for (node, path) in victims {
        node.wait_until(TIMEOUT, |node| {
            Ok(!path.exists() && node.metric(REPAIRS)? > 0.0 && node.get("/readyz")?.0 == 200)
        })?;
        ensure!(node.log().contains("has a corrupt segment"));
        ensure!(node.metric("chatd_scrub_bytes_total")? > 0.0);
        ensure!(node.metric("chatd_messages_lost_total")? == 0.0);
        let (_, report) = doctor(node)?;
        ensure_contains!(report, "all repaired");
    }

    nodes[2].kill();
    let mut removed = newest_segments(&nodes[2])?;
    let (_, fenced) = removed.pop_first().context("a segment")?;
    removed.values().try_for_each(fs::remove_file)?;
    let line = format!("{}\n", fenced.strip_prefix(nodes[2].data())?.display());
    fs::write(nodes[2].data().join("faults"), line)?;
    nodes[2].restart()?;
    nodes[2].wait_ready(TIMEOUT)?;
    ensure!(nodes[2].metric(REPAIRS)? == (removed.len() + 1) as f64);

    load(&alice, &PEOPLE, 5).await?;
    wait_for_all(&nodes, "flushed")?;
    let (code, shards, error) = audit(&nodes[0])?;
    ensure!(code == Some(0), "{error}: {shards:?}");
    for node in &mut nodes {
        node.terminate()?;
        stdout(
            node.chatctl()?
                .args(["inspect", "--verify"])
                .arg(node.data()),
        )?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standalone_node_reports_a_corrupt_segment_in_log_readiness_and_doctor()
-> anyhow::Result<()> {
    let mut node = Node::start_with(Options::with_file(SMALL_WAL))?;
    let (alice, _events) = node.connect("alice").await?;
    load(&alice, &PEOPLE[..1], 6).await?;
    node.wait_until(TIMEOUT, |node| Ok(!newest_segments(node)?.is_empty()))?;
    let (_, path) = newest_segments(&node)?.pop_first().context("a segment")?;
    let intact = fs::read(&path)?;
    flip(&path)?;
    let name = path.file_name().context("a name")?.to_string_lossy();
    let is_reported = |text: &str| text.contains(&*name) && text.contains("No other replica");
    node.wait_until(TIMEOUT, |node| {
        let (status, body) = node.get("/readyz")?;
        Ok(status == 503 && is_reported(&body) && is_reported(&node.log()))
    })?;
    ensure!(node.get("/readyz?clients")?.0 == 200);
    ensure!(node.metric("chatd_segments_unrepairable")? == 1.0);
    let (code, report) = doctor(&node)?;
    ensure!(
        code == Some(5) && is_reported(&report),
        "{code:?}: {report}"
    );
    ensure_contains!(report, "without an intact copy");
    chat_tests::members::advises(&node, &[&name, "restore the file from a disk snapshot"])?;

    // A start notices a missing file, and keeps that shard down.
    node.kill();
    fs::remove_file(&path)?;
    node.launch()?;
    let is_down = |line: &str| line.contains("is down") && is_reported(line);
    node.wait_until(TIMEOUT, |node| {
        let is_unready = node.get("/readyz").is_ok_and(|(_, body)| is_down(&body));
        Ok(is_unready && node.log().lines().any(is_down))
    })?;
    node.kill();
    fs::write(&path, intact)?;
    node.restart()
}
