//! Tests single nodes that restart with the wrong data directory.

use chat_tests::{chatter::Chatter, members::advises, programs::copy_directory};

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_comes_back_with_an_empty_disk_waits_under_a_new_number() -> anyhow::Result<()>
{
    let names = ["a", "b", "c"];
    let all = Members::named(&names)?;
    let mut nodes = all.bootstrap(3).await?;
    let mut chatter = Chatter::begin(&nodes[..2]).await?;
    chatter.await_progress().await?;
    let number = nodes[2].number()?;
    nodes[2].kill();
    fs::remove_dir_all(nodes[2].data())?;
    nodes[2].launch()?;
    nodes[0].wait_for_log("c waits to join as node")?;
    ensure!(nodes[2].number()? != number);
    exits(
        bootstrap(&all, &nodes[2], &names)?,
        1,
        &["belongs to cluster"],
    )?;
    ensure!(get(&nodes[2], "/v1/cluster")?["joining"] == true);
    // It took connections and said nothing, and clients lost ten seconds there.
    ensure!(std::net::TcpStream::connect(nodes[2].address()).is_err());
    // The tools must neither advise a bootstrap nor report one as done.
    let (status, output) = bootstrap(&all, &nodes[0], &names)?;
    ensure!(status == 1 && output.contains("cannot join"), "{output}");
    let member = format!("--admin {} cluster status", nodes[0].admin());
    for (words, expected) in [
        ("cluster status", "a cluster without this node"),
        ("cluster nodes", "a cluster without this node"),
        ("audit --replicas", "waits to be named"),
        (&member, "of 3 answer"),
    ] {
        let words: Vec<_> = words.split(' ').collect();
        let (_, output) = all.chatctl(Some(&nodes[2]), &words)?;
        ensure!(
            output.contains(expected) && !output.contains('⏎'),
            "{output}"
        );
    }
    chatter.await_progress().await?;
    chatter.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn of_two_nodes_with_the_same_data_the_second_is_refused() -> anyhow::Result<()> {
    let names = ["a", "b", "c", "c"];
    let all = Members::named(&names)?;
    let mut nodes = all.bootstrap(3).await?;
    let mut copy = Node::prepare(all.member(3))?;
    nodes[2].kill();
    copy_directory(nodes[2].data(), copy.data())?;
    nodes[2].restart()?;
    nodes[2].wait_until(TIMEOUT, |node| {
        Ok(!get(node, "/v1/cluster")?
            .to_string()
            .contains("\"linked\":false"))
    })?;
    copy.launch()?;
    for node in [&copy, &nodes[0], &nodes[1]] {
        node.wait_for_log("another process with its node ID is connected")?;
    }
    // The first one still votes.
    nodes[0].kill();
    let mut chatter = Chatter::begin(&nodes[1..]).await?;
    chatter.await_progress().await?;
    ensure!(copy.get("/readyz")?.0 == 503);
    chatter.finish().await
}

/// The two would form a quorum, and overwrite what the first node has acknowledged.
#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_stale_node_cannot_vote_with_a_node_that_was_down() -> anyhow::Result<()> {
    const KNOWS: usize = 0;
    const AWAY: usize = 1;
    const OLD: usize = 2;
    let names = ["a", "b", "c"];
    let all = Members::named(&names)?;
    let mut nodes = all.bootstrap(3).await?;
    let prints = |node: &Node, words: &[&str], expected: &str| {
        node.wait_until(TIMEOUT, |node| {
            let (_, output) = all.chatctl(Some(node), words)?;
            Ok(output.contains(expected))
        })
    };
    nodes[AWAY].kill();
    nodes[OLD].kill();
    copy_directory(nodes[OLD].data(), &all.folder().join("older"))?;
    // The copy is behind by its starts too, whatever was heard of its log.
    nodes[OLD].restart()?;
    nodes[OLD].kill();
    nodes[OLD].restart()?;
    let mut chatter = Chatter::begin(&nodes[..=KNOWS]).await?;
    chatter.await_progress().await?;
    let (ends, number) = (nodes[KNOWS].data().join("ENDS"), nodes[OLD].number()?);
    nodes[KNOWS].wait_until(TIMEOUT, |_| {
        let ends: Value =
            serde_json::from_slice(&fs::read(&ends).unwrap_or_default()).unwrap_or_default();
        Ok(ends[&number][2] == 3)
    })?;
    nodes[OLD].kill();
    fs::remove_dir_all(nodes[OLD].data())?;
    copy_directory(&all.folder().join("older"), nodes[OLD].data())?;
    nodes[OLD].launch()?;
    prints(&nodes[KNOWS], &["cluster", "nodes"], "directory is stale")?;
    let replace = format!("chatctl cluster replace {number}");
    for node in [KNOWS, OLD] {
        advises(&nodes[node], &["is fenced, because", &replace])?;
    }

    // Nobody who knows of the loss runs any more.
    nodes[KNOWS].kill();
    nodes[OLD].kill();
    nodes[OLD].launch()?;
    nodes[AWAY].launch()?;
    prints(&nodes[AWAY], &["cluster", "nodes"], "is fenced")?;
    nodes[KNOWS].restart()?;
    chatter.await_progress().await?;
    ensure!(nodes[OLD].get("/readyz")?.0 == 503);

    nodes[OLD].kill();
    fs::remove_dir_all(nodes[OLD].data())?;
    nodes[OLD].launch()?;
    // The command is refused until the empty node answers, and says this once it has taken effect.
    prints(
        &nodes[KNOWS],
        &["cluster", "replace", &number],
        "is already removed",
    )?;
    prints(&nodes[KNOWS], &["cluster", "moves"], "no replica is moving")?;
    nodes[OLD].wait_ready(TIMEOUT)?;
    chatter.finish().await
}
