//! Tests a cluster of several node processes.

use std::{
    collections::{BTreeSet, VecDeque},
    time::Duration,
};

use anyhow::{Context as _, bail, ensure};
use chat_client::{Client, Config, Content, Events, Incoming, Start, Target, Token};
use chat_tests::{
    cluster,
    node::{Node, Options},
    programs::copy_directory,
    scratch,
    wait::TIMEOUT,
};
use rustix::process::Signal;

use crate::messages::send_text;

/// A few long messages cause a flush, and a few hundred fill the WAL.
pub(crate) const SMALL_WAL: &str = "limits: {sends_per_second: 10000, sends_burst: 10000}\n\
    shards: {flush_bytes: 262144}\n\
    log: {budget_bytes: 50331648}\n";

/// Waits for the messages of somebody else, which must come in their order, over one connection.
async fn receives(events: &mut Events, expected: &[String]) -> anyhow::Result<()> {
    let mut received = 0;
    while received < expected.len() {
        let incoming = tokio::time::timeout(TIMEOUT, events.recv()).await;
        let incoming =
            incoming.with_context(|| format!("{received} of {} came", expected.len()))?;
        let event = match incoming {
            Some(Incoming::Event(event)) => event,
            Some(Incoming::Disconnected { reason, .. }) => {
                bail!("the connection is lost: {reason}")
            }
            _ => continue,
        };
        let output = format!("{:?}", event.what);
        ensure!(
            output.contains(&expected[received]),
            "not {}: {output}",
            expected[received]
        );
        received += 1;
    }
    Ok(())
}

/// Of so many people's shards the node that ends leads some.
const PEOPLE: usize = 12;
const TEXTS: usize = 20;

/// People chat at two nodes while the third one ends, with much on its way to it.
async fn chat_while(ends: impl FnOnce(&mut Node)) -> anyhow::Result<()> {
    let mut nodes = cluster::three(&Options::default().with_production_thresholds())?;
    let (alice, _own) = nodes[0].connect("alice").await?;
    let mut people = Vec::new();
    for person in 0..PEOPLE {
        let name = format!("person {person}");
        let connected = nodes[1].connect(&name).await?;
        people.push((name, connected));
    }
    let (mut numbers, mut ends) = (BTreeSet::new(), Some(ends));
    for round in 0..3 {
        let texts: Vec<_> = (0..TEXTS).map(|it| format!("<{round} {it}>")).collect();
        let mut pending = Vec::new();
        for text in &texts {
            for (name, _) in &people {
                let to = Target::name(name.clone());
                pending.push(alice.send(to, Content::text(text.clone())).await?);
            }
        }
        if round == 1 {
            ends.take().into_iter().for_each(|ends| ends(&mut nodes[2]));
        }
        for pending in pending {
            let sent = tokio::time::timeout(TIMEOUT, pending).await??;
            numbers.insert(sent.msg_id);
        }
        for (_, (_, events)) in &mut people {
            receives(events, &texts).await?;
        }
    }
    let sent = 3 * TEXTS * PEOPLE;
    ensure!(numbers.len() == sent, "{} numbers", numbers.len());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_see_only_a_pause_when_a_leader_dies() -> anyhow::Result<()> {
    chat_while(Node::kill).await
}

/// A hung node closes no connection, so sessions must learn of the new leaders in another way.
#[tokio::test(flavor = "multi_thread")]
async fn sessions_follow_the_new_leader_when_the_old_one_hangs() -> anyhow::Result<()> {
    chat_while(|node| node.signal(Signal::STOP)).await
}

/// Keeping the log for a node that is down would fill every WAL, so that node needs a snapshot.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_down_blocks_no_writes_and_catches_up_by_snapshot() -> anyhow::Result<()> {
    const LONG: usize = 450;
    let options = Options::with_file(SMALL_WAL);
    let mut nodes = cluster::three(&options)?;
    let (alice, _own) = nodes[0].connect("alice").await?;
    let (_bob, mut events) = nodes[1].connect("bob").await?;
    nodes[2].kill();
    // More than the log holds, in two inboxes.
    let padding = "x".repeat(60_000);
    let texts: Vec<_> = (0..LONG).map(|it| format!("<{it}> {padding}")).collect();
    let mut pending = VecDeque::new();
    for text in &texts {
        let to = Target::name("bob");
        pending.push_back(alice.send(to, Content::text(text.clone())).await?);
        if pending.len() > 16 {
            let first = pending.pop_front().context("there are some")?;
            tokio::time::timeout(TIMEOUT, first).await??;
        }
    }
    for sent in pending {
        tokio::time::timeout(TIMEOUT, sent).await??;
    }
    receives(&mut events, &texts).await?;
    nodes[2].restart()?;
    nodes[2].wait_until(TIMEOUT, |node| {
        Ok(node.metric("chatd_snapshots_installed_total")? > 0.0)
    })?;
    let sent = |at: usize| nodes[at].metric("chatd_snapshot_sent_bytes_total");
    ensure!(sent(0)? + sent(1)? > 0.0, "nobody has counted what it sent");
    // Nothing can be written now before the one that was away has what it missed.
    nodes[0].kill();
    let config = Config {
        start: Start::From(0),
        ..Config::new(nodes[2].websocket().parse()?, Token::dev("bob"), 2)
    };
    let (_bob, mut events) = Client::connect(config).await?;
    // Tries that were in vain are heard first.
    while !matches!(events.recv().await, Some(Incoming::Connected(_)) | None) {}
    receives(&mut events, &texts).await
}

/// Its clients found nobody until it was back.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_stops_sends_its_clients_to_another_one() -> anyhow::Result<()> {
    let mut nodes = cluster::three(&Options::default())?;
    let (alice, mut reported) = nodes[0].connect("alice").await?;
    let (_bob, mut events) = nodes[1].connect("bob").await?;
    send_text(&alice, "bob", "<before>").await?;
    let mut stopped = nodes.remove(0);
    let ended =
        tokio::task::spawn_blocking(move || stopped.terminate().map(|status| (status, stopped)));
    // Nobody says that she has to connect again.
    let gone = async {
        while !matches!(
            reported.recv().await,
            Some(Incoming::Disconnected { .. }) | None
        ) {}
    };
    tokio::time::timeout(TIMEOUT, gone).await?;
    send_text(&alice, "bob", "<after>").await?;
    let (status, stopped) = ended.await??;
    ensure!(status.success(), "{}", stopped.log());
    receives(&mut events, &["<before>".into(), "<after>".into()]).await
}

/// Closing them would only make them reconnect to a node that cannot serve them either.
#[tokio::test(flavor = "multi_thread")]
async fn clients_stay_connected_without_a_quorum() -> anyhow::Result<()> {
    let mut nodes = cluster::three(&Options::default())?;
    let (alice, mut reported) = nodes[0].connect("alice").await?;
    nodes[1..].iter_mut().for_each(Node::kill);
    let pending = alice
        .send(Target::name("bob"), Content::text("<later>"))
        .await?;
    let ended = async {
        while let Some(incoming) = reported.recv().await {
            if let Incoming::Disconnected { .. } = incoming {
                break;
            }
        }
    };
    // Longer than a session without a leader stays where others may have one.
    let ended = tokio::time::timeout(Duration::from_secs(15), ended).await;
    ensure!(ended.is_err(), "{}", nodes[0].log());
    nodes[1..].iter_mut().try_for_each(Node::restart)?;
    tokio::time::timeout(TIMEOUT, pending).await??;
    Ok(())
}

#[test]
fn a_restarted_node_regains_its_preferred_leaderships() -> anyhow::Result<()> {
    let leads = |node: &Node, which: &str| {
        let status = node.json("/v1/cluster")?;
        let shards = status["shards"].as_array().context("shards")?;
        anyhow::Ok(shards.iter().filter(|it| it["led_by"] == which).count())
    };
    let mut nodes = cluster::three(&Options::default().with_fixed_leaders())?;
    let number = std::fs::read_to_string(nodes[0].data().join("NODE"))?;
    nodes[0].kill();
    nodes[0].restart()?;
    // Of nine shards.
    nodes[1].wait_until(TIMEOUT, |node| Ok(leads(node, number.trim())? >= 3))
}

/// The system shard's leader has no mark and draws no generation, so the node must report the mismatch.
#[test]
fn a_node_that_alone_is_marked_as_restored_is_not_ready() -> anyhow::Result<()> {
    let mut nodes = cluster::three(&Options::default())?;
    nodes[2].kill();
    nodes[2].mark_restored()?;
    nodes[2].launch()?;
    let is_all = |why: &str| why.contains("--restored") && why.lines().count() == 1;
    nodes[2].wait_until(TIMEOUT, |node| {
        Ok(node.get("/readyz").is_ok_and(|it| is_all(&it.1)))
    })?;
    ensure!(nodes[2].get("/readyz?clients")?.0 == 503);
    Ok(())
}

/// Each node kept its own mark until it led, so that devices were told GAP again at failovers weeks later.
#[test]
fn nodes_that_were_restored_together_draw_one_new_generation() -> anyhow::Result<()> {
    let folder = scratch::folder()?;
    // The fourth has no copy of the system shard, and kept its mark for ever.
    let mut nodes = cluster::start(folder.path(), 4, &Options::default())?;
    let generation = |node: &Node| {
        let status = node.json("/v1/cluster")?;
        anyhow::Ok(status["generation"].to_string())
    };
    let before = generation(&nodes[0])?;
    nodes.iter_mut().for_each(Node::kill);
    nodes.iter().try_for_each(Node::mark_restored)?;
    nodes.iter_mut().try_for_each(Node::launch)?;
    let mut drawn = BTreeSet::new();
    for node in &mut nodes {
        node.wait_ready(TIMEOUT)?;
        // Where there is no mark, nothing is drawn any more.
        let marks = node.data().join("losses");
        node.wait_until(TIMEOUT, |_| Ok(std::fs::read_dir(&marks)?.next().is_none()))?;
        node.wait_until(TIMEOUT, |node| Ok(generation(node)? != before))?;
        drawn.insert(generation(node)?);
    }
    ensure!(drawn.len() == 1, "{drawn:?}");
    Ok(())
}

/// It voted with what it had, and messages that others had counted on it for were gone without a word.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_a_rolled_back_data_directory_is_rejected() -> anyhow::Result<()> {
    let mut nodes = cluster::three(&Options::default())?;
    let ends = nodes[0].data().join("ENDS");
    let number = std::fs::read_to_string(nodes[2].data().join("NODE"))?;
    let end = |_: &Node| {
        let text = std::fs::read(&ends).unwrap_or_default();
        let ends: serde_json::Value = serde_json::from_slice(&text).unwrap_or_default();
        anyhow::Ok(ends[number.trim()][0].as_u64().unwrap_or_default())
    };

    nodes[2].kill();
    let (data, older) = (nodes[2].data().to_owned(), nodes[2].folder().join("older"));
    copy_directory(&data, &older)?;
    nodes[2].restart()?;
    nodes[0].wait_until(TIMEOUT, |node| Ok(end(node)? > 0))?;
    let before = end(&nodes[0])?;
    let (alice, _own) = nodes[0].connect("alice").await?;
    for text in 0..TEXTS {
        send_text(&alice, &format!("person {text}"), "x").await?;
    }
    nodes[0].wait_until(TIMEOUT, |node| Ok(end(node)? > before))?;
    nodes[2].kill();
    std::fs::remove_dir_all(&data)?;
    copy_directory(&older, &data)?;
    nodes[2].launch()?;
    nodes[2].wait_until(TIMEOUT, |node| {
        let cluster = node.get("/v1/cluster");
        Ok(cluster.is_ok_and(|(_, output)| output.contains("its data directory is stale")))
    })
}

/// Messages of 60 kB, one after the other.
async fn send_long(from: &Client, count: usize) -> anyhow::Result<()> {
    for _ in 0..count {
        send_text(from, "bob", &"x".repeat(60_000)).await?;
    }
    Ok(())
}

/// Their shards are flushed with every few messages, also while their segments are on the way.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_given_segments_catches_up_under_load() -> anyhow::Result<()> {
    let options = Options::with_file(SMALL_WAL);
    let mut nodes = cluster::three(&options)?;
    let (alice, _own) = nodes[0].connect("alice").await?;
    nodes[2].kill();
    send_long(&alice, 100).await?;
    let load = tokio::spawn(async move {
        let mut pace = tokio::time::interval(Duration::from_millis(200));
        while send_long(&alice, 1).await.is_ok() {
            pace.tick().await;
        }
    });
    // A node that lacks entries is not ready.
    nodes[2].restart()?;
    nodes[2].wait_until(TIMEOUT, |node| {
        Ok(node.metric("chatd_snapshots_installed_total")? > 0.0 && node.get("/readyz")?.0 == 200)
    })?;
    ensure!(!load.is_finished(), "the load has ended");
    load.abort();
    Ok(())
}

/// Entries that the node already has must not count against the log that is kept for it.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_slightly_behind_a_flush_catches_up_without_a_snapshot() -> anyhow::Result<()> {
    let options = Options::with_file("limits: {sends_per_second: 10000, sends_burst: 10000}\n");
    let mut nodes = cluster::three(&options)?;
    let (alice, _own) = nodes[0].connect("alice").await?;
    send_long(&alice, 265).await?;
    nodes[2].kill();
    send_long(&alice, 25).await?;
    for node in &nodes[..2] {
        node.wait_until(TIMEOUT, |node| {
            let status = node.json("/v1/node")?;
            let shards = status["shards"].as_array().context("shards")?;
            Ok(shards.iter().any(|it| it["flushed"].as_u64() > Some(0)))
        })?;
    }
    nodes[2].restart()?;
    // Nothing is committed without it now.
    nodes[1].kill();
    send_long(&alice, 1).await?;
    let installed = nodes[2].metric("chatd_snapshots_installed_total")?;
    ensure!(installed < 1.0, "{installed}");
    Ok(())
}
