//! Tests the replacement of a member that has lost its disk.

use anyhow::{Result, ensure};
use chat_admin::{AddNodeRequest, Phase};
use chat_tests::{
    chatter::Chatter,
    members::{Members, admin, advises, eventually, settled},
    node::{Node, Options},
    wait::TIMEOUT,
};

use super::{is_refused, refuses_clients};

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_lost_its_disk_is_replaced_under_sends_and_cannot_return() -> Result<()> {
    let mut members = Members::new(2, 4)?;
    members.options.arguments = vec!["--set".into(), "shards.flush_bytes=65536".into()];
    let mut nodes = members.bootstrap(3).await?;
    let mut chatter = Chatter::begin(&nodes).await?;
    eventually(
        &nodes[0],
        "a flush, after which a new replica needs a snapshot",
        async |admin| {
            let shards = admin.overview().await?.local.shards;
            Ok(shards
                .into_iter()
                .find(|shard| shard.shard > 0 && shard.flushed > 0))
        },
    )
    .await?;
    let mut lost = nodes.remove(2);
    let old = lost.number()?;
    lost.kill();

    // The new node has the old one's name and address, and still does not join by itself.
    let mut new = members.waiting(2).await?;
    nodes[0].wait_until(TIMEOUT, |it| Ok(it.log().contains("waits to join as")))?;
    ensure!(admin(&new).status().await?.phase == Phase::AwaitingBootstrap);
    let added = members.admit(&nodes[0], 2, None).await;
    is_refused(added, 409, "chatctl cluster replace")?;
    let dry_run = AddNodeRequest {
        address: members.address(2),
        replaces: Some(old.clone()),
        dry_run: true,
        zone: None,
    };
    let planned = admin(&nodes[0]).add_node(&dry_run).await?;
    ensure!(!planned.applied && planned.placement.moves.len() == 3);
    ensure!(admin(&nodes[0]).placement().await?.removed.is_empty());

    let replaced = members.admit(&nodes[0], 2, Some(&old)).await?;
    ensure!(replaced.node == Some(new.number()?));
    let repeated = members.admit(&nodes[1], 2, Some(&old)).await?;
    ensure!(repeated.placement.revision == replaced.placement.revision);
    let placement = settled(&nodes[0]).await?;
    ensure!(placement.removed == [old.as_str()]);
    ensure!(placement.nodes.iter().all(|node| node.replicas == 3));
    new.wait_ready(TIMEOUT)?;
    ensure!(
        admin(&new)
            .overview()
            .await?
            .local
            .shards
            .iter()
            .any(|it| it.flushed > 0)
    );

    // The old disk turns up again. The second start needs no peer to know that it was replaced.
    *lost.options_mut() = members.member(3);
    for _ in 0..2 {
        lost.launch()?;
        refuses_clients(&lost).await?;
        advises(&lost, &["was removed", "chatctl cluster add"])?;
        ensure!(lost.terminate()?.success(), "{}", lost.log());
    }

    // The new node's replicas vote, so the cluster survives the loss of another node.
    nodes[0].kill();
    chatter.await_progress().await?;
    chatter.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replacement_is_refused_unless_the_member_is_down_and_the_rest_has_a_quorum() -> Result<()>
{
    let members = Members::new(1, 5)?;
    let mut nodes = members.bootstrap(3).await?;
    let _waiting = members.waiting(3).await?;
    let old = nodes[2].number()?;
    let alive = members.admit(&nodes[0], 3, Some(&old)).await;
    is_refused(alive, 409, "still answers")?;
    let unknown = members.admit(&nodes[0], 3, Some("abc")).await;
    is_refused(unknown, 404, "no member is called abc")?;
    let silent = members.admit(&nodes[0], 4, None).await;
    is_refused(silent, 502, "no node answers")?;
    let misnamed = Node::spawn(Options {
        arguments: vec!["--set".into(), "cluster.name=other".into()],
        ..members.member(4)
    })?;
    chat_tests::members::reaches(&misnamed, Phase::AwaitingBootstrap).await?;
    is_refused(members.admit(&nodes[0], 4, None).await, 409, "cluster.name")?;

    nodes[1].kill();
    nodes[2].kill();
    eventually(&nodes[0], "the refusal without a quorum", async |_| {
        let refused = members.admit(&nodes[0], 3, Some(&old)).await;
        is_refused(refused, 409, "not a quorum").map(Some)
    })
    .await?;
    let placement = admin(&nodes[0]).placement().await?;
    ensure!(placement.nodes.len() == 3 && placement.removed.is_empty());
    Ok(())
}
