//! Runs the commands of `docs/operations/membership.md` as they are written, while clients send messages.

use std::process::Output;

use anyhow::{Result, ensure};
use chat_tests::{
    chatter::Chatter,
    members::{Members, admin, advises, eventually, settled},
    node::Node,
    programs::blocks,
    wait::TIMEOUT,
};

/// The shell blocks below a heading of the page, joined.
pub(super) fn script(heading: &str) -> Result<String> {
    Ok(blocks("operations/membership.md", Some(heading), "sh")?.concat())
}

/// Runs a script in which `chatctl` addresses this node. A busy machine gets a longer timeout.
pub(super) fn shell(
    members: &Members,
    asked: &Node,
    script: &str,
    nodes: &[(&str, usize)],
) -> Result<Output> {
    let mut command = asked.shell("--timeout 120", script)?;
    command
        .env("CHATCTL_ADMIN_TOKEN_FILE", members.token_file())
        .envs(nodes.iter().map(|(name, at)| (name, members.address(*at))));
    Ok(tokio::task::block_in_place(|| command.output())?)
}

/// Runs a script that must succeed, and returns what it printed. A final `chatctl cluster status` is
/// repeated until it succeeds, because a leadership can move at any time after a change.
pub(super) async fn succeeds(
    members: &Members,
    asked: &Node,
    script: &str,
    nodes: &[(&str, usize)],
) -> Result<String> {
    const STATUS: &str = "chatctl cluster status";
    let run = |script| {
        let output = shell(members, asked, script, nodes)?;
        ensure!(output.status.success(), "{script}: {output:?}");
        Ok(String::from_utf8(output.stdout)?)
    };
    let Some(change) = script.trim_end().strip_suffix(STATUS) else {
        return run(script);
    };
    let printed = run(change)?;
    let status = eventually(asked, "a healthy cluster", async |_| run(STATUS).map(Some));
    Ok(printed + &status.await?)
}

/// Runs every block of a runbook, and returns what it printed.
pub(super) async fn follow(
    members: &Members,
    asked: &Node,
    heading: &str,
    nodes: &[(&str, usize)],
) -> Result<String> {
    succeeds(members, asked, &script(heading)?, nodes).await
}

/// Waits until this many nodes answer, and one of them leads each shard.
pub(super) async fn are_led(asked: &Node, answering: usize) -> Result<()> {
    eventually(asked, "leaders", async |admin| {
        let cluster = admin.overview().await?;
        let answers = |node: &String| cluster.member(node).is_some_and(|it| it.answers);
        let is_led = cluster
            .groups
            .iter()
            .all(|it| it.leader.as_ref().is_some_and(answers));
        let count = cluster.nodes.iter().filter(|it| it.answers).count();
        Ok((is_led && count == answering).then_some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_grows_into_five_and_shrinks_to_three() -> Result<()> {
    let members = Members::new(4, 5)?;
    let mut nodes = vec![Node::start_with(members.standalone())?];
    let mut chatter = Chatter::begin(&nodes).await?;
    chatter.await_progress().await?;
    nodes[0].terminate()?;
    *nodes[0].options_mut() = members.member(0);
    nodes[0].restart()?;
    for index in 1..5 {
        nodes.push(members.waiting(index).await?);
    }
    let asked = &nodes[0];
    let new = [("NEW_NODE", 1), ("OTHER_NEW_NODE", 2)];
    follow(&members, asked, "Grow one node into three", &new).await?;
    let new = [("NEW_NODE", 3), ("OTHER_NEW_NODE", 4)];
    let printed = follow(&members, asked, "Add nodes", &new).await?;
    ensure_contains!(printed, "6 replicas would move", "6 moves have ended");
    let placement = admin(asked).placement().await?;
    let replicas: Vec<_> = placement.nodes.iter().map(|it| it.replicas).collect();
    ensure!(replicas == [3; 5], "{placement:?}");

    let printed = follow(&members, asked, "Follow, limit and cancel moves", &[]).await?;
    ensure_contains!(printed, "134217728", "no replica has to move");

    let old = [("OLD_NODE", 1), ("OTHER_OLD_NODE", 3)];
    let printed = follow(&members, asked, "Decommission nodes", &old).await?;
    ensure_contains!(printed, "6 replicas would move");
    let placement = admin(asked).placement().await?;
    ensure!((placement.nodes.len(), placement.removed.len()) == (3, 2));
    let logged = |line: &str| line.contains("/v1/rebalance") && line.contains("caller=127.0.0.1:");
    ensure!(asked.log().lines().any(logged), "{}", asked.log());
    chatter.await_progress().await?;
    chatter.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_quorum_is_recovered_and_the_lost_node_replaced() -> Result<()> {
    let members = Members::new(2, 3)?;
    let mut nodes = members.bootstrap(3).await?;
    let mut chatter = Chatter::begin(&nodes).await?;
    chatter.await_progress().await?;
    nodes[1].kill();
    nodes[2].kill();
    nodes[2] = members.waiting(2).await?;
    follow(
        &members,
        &nodes[0],
        "Recover from the loss of a quorum",
        &[],
    )
    .await?;
    let causes = [
        "3 of 3 shards have no quorum",
        "is down or",
        "has lost its data",
    ];
    advises(&nodes[0], &causes)?;
    // The advice for single nodes does not apply before the quorum is back.
    let findings = admin(&nodes[0]).diagnosis().await?.findings;
    ensure!(findings[0].found.contains(causes[0]), "{findings:?}");
    // Nodes without a zone do not share one.
    ensure!(!findings.iter().any(|it| it.found.contains("zone")));
    advises(&nodes[2], &["mount its original volume"])?;
    let (replace, lost) = (script("Replace a node")?, [("LOST_NODE", 2)]);
    // On a busy machine the waiting node can miss the query's timeout, which is another refusal.
    let refused = eventually(&nodes[0], "an answer of the waiting node", async |_| {
        let ran = shell(&members, &nodes[0], &replace, &lost)?;
        let is_missed = String::from_utf8_lossy(&ran.stderr).contains("no node answers at");
        Ok((!is_missed).then_some(ran))
    })
    .await?;
    let cause = String::from_utf8_lossy(&refused.stderr);
    ensure!(
        refused.status.code() == Some(1) && cause.contains("quorum"),
        "{refused:?}"
    );

    nodes[1].restart()?;
    are_led(&nodes[0], 2).await?;
    follow(&members, &nodes[0], "Replace a node", &lost).await?;
    nodes[2].wait_ready(TIMEOUT)?;
    ensure!(settled(&nodes[0]).await?.removed.len() == 1);
    chatter.await_progress().await?;
    chatter.finish().await
}
