//! Tests that `chatctl audit --replicas` accepts three identical replicas and finds one that diverges.

use std::{collections::BTreeMap, path::Path, sync::Arc};

use anyhow::{Context as _, ensure};
use chat_client::{Client, Content, Target};
use chat_tests::{
    cluster,
    node::{Node, Options},
    wait::TIMEOUT,
};
use logstore::{
    engine::{self, Append},
    storage::{Storage, disk::Disk},
};
use serde_json::Value;

use crate::cluster::SMALL_WAL;

mod repair;

/// Messages of 60 kB, to each of them as many.
async fn load(client: &Client, people: &[&str], each: usize) -> anyhow::Result<()> {
    let text = "x".repeat(60_000);
    for _ in 0..each {
        let mut sent = Vec::new();
        for name in people {
            let to = Target::name(*name);
            sent.push(client.send(to, Content::text(text.clone())).await?);
        }
        for sent in sent {
            tokio::time::timeout(TIMEOUT, sent).await??;
        }
    }
    Ok(())
}

/// Of each shard's copy at a node, a position that it tells.
fn positions(node: &Node, which: &str) -> anyhow::Result<BTreeMap<u64, u64>> {
    let status = node.json("/v1/cluster")?;
    let shards = status["shards"].as_array().context("shards")?.iter();
    let of = |shard: &Value| Some((shard["shard"].as_u64()?, shard[which].as_u64()?));
    shards
        .map(|shard| of(shard).context("a position"))
        .collect()
}

/// Waits until the copies at all nodes are as far as the farthest of each shard is now.
fn wait_for_all(nodes: &[Node], which: &str) -> anyhow::Result<BTreeMap<u64, u64>> {
    let mut farthest = BTreeMap::new();
    for node in nodes {
        for (shard, position) in positions(node, which)? {
            let most: &mut u64 = farthest.entry(shard).or_default();
            *most = position.max(*most);
        }
    }
    for node in nodes {
        node.wait_until(TIMEOUT, |node| {
            let mut there = positions(node, which)?.into_iter();
            Ok(there.all(|(shard, position)| position >= farthest[&shard]))
        })?;
    }
    Ok(farthest)
}

/// The exit code, what was said of each shard, and the error.
fn audit(node: &Node) -> anyhow::Result<(Option<i32>, Vec<Value>, String)> {
    let output = node
        .chatctl()?
        .args(["-o", "json", "audit", "--replicas"])
        .output()?;
    let printed = String::from_utf8(output.stdout)?;
    let shards = printed.lines().map(serde_json::from_str::<Value>);
    let error = String::from_utf8(output.stderr)?;
    Ok((
        output.status.code(),
        shards.collect::<Result<_, _>>()?,
        error,
    ))
}

/// Changes a message in the log of a stopped node, with checksums that are right, as if the node had got another
/// one than the others. The shard that it is in.
fn change(data: &Path, from: &[u8], to: &[u8]) -> anyhow::Result<u64> {
    let storage: Arc<dyn Storage> = Arc::new(Disk::new(data)?);
    let options = engine::Options::of_directory(&*storage)?;
    let mut opened = engine::open(storage, options)?;
    for replica in opened.replicas.values() {
        let (log, key) = (&replica.log, replica.key);
        let place = |position| {
            let payload = log.payload(position)?;
            let at = payload.windows(from.len()).position(|some| some == from)?;
            Some((position, at))
        };
        let first = log.first_position().max(replica.flushed.0 + 1);
        let Some((position, at)) = (first..=log.last_position()).find_map(place) else {
            continue;
        };
        // An entry that is written again cuts all behind it.
        let mut entries = log.entries(position, u64::MAX, u64::MAX);
        let mut payload = entries[0].payload.to_vec();
        payload[at..at + to.len()].copy_from_slice(to);
        entries[0].payload = payload.into();
        opened.log.commit(&[Append::Entries { key, entries }])?;
        return Ok(key.shard.into());
    }
    anyhow::bail!("no log has the message")
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_are_equal_after_a_kill_and_a_diverged_one_is_found() -> anyhow::Result<()> {
    let options = Options::with_file(SMALL_WAL);
    let mut nodes = cluster::three(&options)?;
    let (alice, _own) = nodes[0].connect("alice").await?;
    let people = ["bob", "carol", "dave", "erin", "frank", "grace"];
    load(&alice, &people, 8).await?;
    nodes[2].kill();
    load(&alice, &people, 8).await?;
    let (code, shards, error) = audit(&nodes[0])?;
    ensure!(code == Some(3), "{code:?}: {error}");
    ensure!(
        shards.len() == 9 && shards.iter().all(|shard| shard["verdict"] == "missing"),
        "{shards:?}"
    );
    // With several flush and compaction threads it must write the same segments.
    nodes[2].launch_with(&["shards.threads=8"])?;
    nodes[2].wait_ready(TIMEOUT)?;
    load(&alice, &people, 8).await?;
    wait_for_all(&nodes, "flushed")?;
    let (code, shards, error) = audit(&nodes[1])?;
    ensure!(code == Some(0), "{error}: {shards:?}");
    // The number of segments depends on how far compaction has come, so the test counts shards.
    let compared = shards
        .iter()
        .filter(|shard| shard["verdict"] == "equal" && shard["segments"].as_u64() > Some(0));
    ensure!(compared.count() >= 5, "{shards:?}");

    let pending = alice.send(Target::name("bob"), Content::text("a red fox"));
    tokio::time::timeout(TIMEOUT, pending.await?).await??;
    cluster::quiesce(&nodes)?;
    let before = positions(&nodes[2], "applied")?;
    nodes[2].kill();
    let changed = change(nodes[2].data(), b"a red fox", b"a bad fox")?;
    nodes[2].restart()?;
    load(&alice, &people, 8).await?;
    for node in &nodes {
        node.wait_until(TIMEOUT, |node| {
            Ok(positions(node, "flushed")?[&changed] > before[&changed])
        })?;
    }
    let (code, shards, error) = audit(&nodes[0])?;
    ensure!(code == Some(1), "{code:?} {error}: {shards:?}");
    let differing: Vec<_> = shards
        .iter()
        .filter(|shard| shard["verdict"] == "DIFFER")
        .collect();
    let [found] = differing[..] else {
        anyhow::bail!("{shards:?}");
    };
    ensure!(found["shard"] == changed, "{found}");
    let position = found["differs"]["position"].as_u64().context("position")?;
    let number = std::fs::read_to_string(nodes[2].data().join("NODE"))?;
    let copies = found["copies"].as_array().context("copies")?.iter();
    let mut copies = copies.filter(|copy| copy["node"] == number.trim());
    let address = copies.next().context("its copy")?["address"].as_str();
    let reported = format!(
        "shard {changed} from position {position} on at {}",
        address.context("its address")?
    );
    ensure!(error.contains(&reported), "not {reported}: {error}");
    Ok(())
}
