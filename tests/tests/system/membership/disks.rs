//! Tests members whose data directory is damaged or restored from a backup.

use std::fs;

use anyhow::{Context as _, Result, ensure};
use chat_admin::RebalanceRequest;
use chat_tests::{
    chatter::Chatter,
    members::{Members, admin, eventually, settled},
    node::{Node, all_ready},
    wait::TIMEOUT,
};

/// Flips a bit in the first entry of the WAL that has these bytes.
fn corrupt_wal(node: &Node, marker: &[u8]) -> Result<()> {
    for file in fs::read_dir(node.data().join("wal"))? {
        let path = file?.path();
        let mut bytes = fs::read(&path)?;
        if let Some(at) = bytes.windows(marker.len()).position(|it| it == marker) {
            bytes[at] ^= 1;
            return Ok(fs::write(path, bytes)?);
        }
    }
    None.context("the WAL does not have the marker")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_with_a_corrupt_wal_is_rebuilt_from_the_others() -> Result<()> {
    let members = Members::new(2, 3)?;
    let mut nodes = members.bootstrap(3).await?;
    let mut chatter = Chatter::begin(&nodes).await?;
    for _ in 0..3 {
        chatter.await_progress().await?;
    }
    let before = admin(&nodes[0]).placement().await?;
    ensure!(nodes[2].terminate()?.success());
    corrupt_wal(&nodes[2], b"person ")?;
    nodes[2].launch()?;
    eventually(&nodes[2], "the rebuild", async |admin| {
        let now = admin.placement().await?;
        Ok((now.topology_revision > before.topology_revision).then_some(()))
    })
    .await?;
    ensure_contains!(nodes[2].log(), "WAL is corrupt");
    settled(&nodes[2]).await?;
    nodes[2].wait_ready(TIMEOUT)?;
    nodes[0].kill();
    chatter.await_progress().await?;
    chatter.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_has_grown_is_restored_and_can_change_again() -> Result<()> {
    let members = Members::new(1, 4)?;
    let mut nodes = members.bootstrap(3).await?;
    nodes.push(members.add(&nodes[0], 3).await?);
    let generation = admin(&nodes[0]).overview().await?.local.generation;
    nodes.iter_mut().for_each(Node::kill);
    for node in &mut nodes {
        node.mark_restored()?;
        node.launch()?;
    }
    all_ready(&mut nodes)?;
    let asked = admin(&nodes[3]);
    asked.rebalance(&RebalanceRequest::default()).await?;
    let placement = settled(&nodes[3]).await?;
    ensure!(placement.nodes.iter().all(|node| node.replicas > 0));
    ensure!(asked.overview().await?.local.generation != generation);
    Ok(())
}
