//! Tests clusters with many nodes and few shards.

use anyhow::{Result, ensure};
use chat_tests::{
    chatter::Chatter,
    members::{Members, eventually},
    wait::TIMEOUT,
};

const ZONE: &str = "northamerica-northeast1-a-dedicated-messaging-node-pool";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "thirty processes starve the tests beside them: cargo xtask membership"]
async fn thirty_nodes_with_long_names_bootstrap() -> Result<()> {
    let mut members = Members::new(1, 30)?;
    // One thread each keeps thirty processes small.
    members.options.environment = vec![("TOKIO_WORKER_THREADS".into(), "1".into())];
    members.options.arguments = vec!["--set".into(), format!("peer.zone={ZONE}").into()];
    let mut nodes = members.bootstrap(30).await?;
    let stored = eventually(&nodes[29], "the topology from shard 0", async |admin| {
        Ok(Some(admin.placement().await?).filter(|it| it.revision > 0))
    });
    let members = stored.await?.nodes;
    let bytes: usize = members
        .iter()
        .map(|it| it.name.len() + it.zone.len() + it.address.len())
        .sum();
    ensure!(members.len() == 30 && bytes > 4_096, "{members:?}");
    nodes.iter_mut().try_for_each(|node| node.check())
}

#[tokio::test(flavor = "multi_thread")]
async fn members_without_replicas_start_again_and_serve_clients() -> Result<()> {
    let members = Members::new(1, 7)?;
    let mut nodes = members.bootstrap(7).await?;
    let placement = chat_tests::members::admin(&nodes[0]).placement().await?;
    ensure!(placement.nodes.iter().any(|node| node.replicas == 0));
    for node in &mut nodes {
        node.kill();
        node.launch()?;
    }
    for node in &mut nodes {
        node.wait_ready(TIMEOUT)?;
        node.wait_until(TIMEOUT, |it| Ok(it.get("/readyz?clients")?.0 == 200))?;
    }
    let mut chatter = Chatter::begin(&nodes).await?;
    chatter.await_progress().await?;
    chatter.finish().await
}
