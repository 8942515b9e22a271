//! Tests adding and removing members.

use anyhow::{Result, ensure};
use chat_admin::{DecommissionRequest, RebalanceRequest};
use chat_tests::{
    chatter::Chatter,
    members::{Members, admin, eventually, settled},
    wait::TIMEOUT,
};

use super::{is_refused, refuses_clients};

#[tokio::test(flavor = "multi_thread")]
async fn three_nodes_become_five_and_three_others_under_sends() -> Result<()> {
    let members = Members::new(4, 5)?;
    let mut nodes = members.bootstrap(3).await?;
    for index in 3..5 {
        nodes.push(members.add(&nodes[index - 3], index).await?);
    }
    // The new nodes serve clients before they have replicas.
    let mut chatter = Chatter::begin(&nodes).await?;
    chatter.await_progress().await?;
    let asked = admin(&nodes[4]);
    asked.rebalance(&RebalanceRequest::default()).await?;
    let placement = settled(&nodes[4]).await?;
    ensure!(
        placement.nodes.iter().all(|node| node.replicas == 3),
        "{placement:?}"
    );
    chatter.await_progress().await?;

    let leaving = [nodes[0].number()?, nodes[1].number()?];
    is_refused(asked.remove_node(&leaving[0]).await, 409, "still holds")?;
    let both = DecommissionRequest {
        with: vec![leaving[1].clone()],
        min_free_percent: Some(0),
        dry_run: false,
    };
    asked.decommission(&leaving[0], &both).await?;
    settled(&nodes[4]).await?;
    for (node, id) in nodes.iter().zip(&leaving) {
        asked.remove_node(id).await?;
        refuses_clients(node).await?;
    }
    let placement = settled(&nodes[4]).await?;
    ensure!(placement.nodes.len() == 3 && placement.nodes.iter().all(|it| it.replicas == 5));
    ensure!(asked.overview().await?.nodes.len() == 3);
    chatter.await_progress().await?;

    // The remaining nodes start from their own topology, without the nodes of the bootstrap.
    nodes.iter_mut().for_each(|node| node.kill());
    for node in &mut nodes[2..] {
        node.launch()?;
    }
    chatter.await_progress().await?;
    chatter.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_was_down_links_with_a_member_that_it_has_never_heard_of() -> Result<()> {
    let members = Members::new(1, 4)?;
    let mut nodes = members.bootstrap(3).await?;
    nodes[2].kill();
    let new = members.add(&nodes[0], 3).await?;
    let id = new.number()?;
    nodes[0].kill();
    nodes[1].kill();
    nodes[2].launch()?;
    eventually(&nodes[2], "a link to the new member", async |admin| {
        let known = admin.overview().await?.nodes;
        Ok(known.into_iter().find(|it| it.node == id && it.linked))
    })
    .await?;
    let log = nodes[2].log();
    ensure!(!log.contains("rejected a peer's handshake"), "{log}");
    nodes[0].launch()?;
    nodes[2].wait_ready(TIMEOUT)
}
