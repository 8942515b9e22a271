//! Tests the retention size and its dry run in a cluster.

use std::time::Instant;

use anyhow::{Result, ensure};
use chat_admin::RetentionRequest;
use chat_client::{Content, Target};
use chat_tests::{
    cluster,
    members::{Members, admin, advises, eventually},
    node::Node,
    wait::TIMEOUT,
};
use rand::distr::{Alphanumeric, SampleString as _};

fn size(size: &str, dry_run: bool) -> RetentionRequest {
    RetentionRequest {
        age: None,
        size: Some(size.into()),
        dry_run,
        confirm: true,
    }
}

async fn filled(shards: u16, count: usize, replicas: usize) -> Result<(Members, Vec<Node>)> {
    let mut members = Members::new(shards, count)?;
    members.options = members.options.set(&[
        &format!("cluster.replicas={replicas}"),
        "shards.flush_bytes=262144",
        "limits.sends_burst=100000",
    ]);
    let nodes = members.bootstrap(count).await?;
    let (ann, mut events) = nodes[0].connect("ann").await?;
    tokio::spawn(async move { while events.recv().await.is_some() {} });
    for number in 0..40 {
        let text = Alphanumeric.sample_string(&mut rand::rng(), 30_000);
        ann.send(Target::Name(format!("user-{number}")), Content::text(text))
            .await?
            .await?;
    }
    Ok((members, nodes))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_does_not_count_what_has_just_expired() -> Result<()> {
    let (_members, nodes) = filled(1, 3, 3).await?;
    let leader = admin(&nodes[cluster::leads(&nodes, 1)?]);
    cluster::quiesce(&nodes)?;
    leader.set_retention(&size("256Ki", false)).await?;
    // The followers apply an expiry only a moment after their leader, so this loop has no pause.
    let began = Instant::now();
    while leader.retention().await?.stored_bytes > 1_500_000 {
        ensure!(began.elapsed() < TIMEOUT, "nothing expires");
    }
    let plan = leader.set_retention(&size("2M", true)).await?;
    ensure!(plan.deleted_bytes == 0, "{plan:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn all_nodes_give_the_same_estimate_and_warn_of_a_silent_shard() -> Result<()> {
    let (members, mut nodes) = filled(2, 2, 1).await?;
    let request = size("600Ki", true);
    eventually(&nodes[0], "equal estimates", async |first| {
        let own = first.change_retention(&request).await?;
        let other = admin(&nodes[1]).change_retention(&request).await?;
        Ok((own == other && own.change.deleted_bytes > 0 && own.warning.is_none()).then_some(()))
    })
    .await?;
    let replicas = admin(&nodes[0]).overview().await?.local.shards;
    // The node with shard 0 stays.
    drop(nodes.remove(replicas.iter().any(|it| it.shard == 0).into()));
    for flag in ["--dry-run", "--yes"] {
        let (code, text) = members.chatctl(
            Some(&nodes[0]),
            &["cluster", "retention", "--size=600Ki", flag],
        )?;
        ensure!(
            code == 0 && text.contains("no replica answers for 1 of 2 shards"),
            "{text}"
        );
    }
    ensure!(admin(&nodes[0]).retention().await?.retention.size_bytes == 600 << 10);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retention_size_beyond_a_volume_is_reported() -> Result<()> {
    let members = Members::new(1, 1)?;
    let node = Node::start_with(members.standalone())?;
    admin(&node).set_retention(&size("1Mi", false)).await?;
    ensure!(admin(&node).diagnosis().await?.findings.is_empty());
    admin(&node).set_retention(&size("1000Ti", false)).await?;
    advises(&node, &["before retention frees anything"])
}
