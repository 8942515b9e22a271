//! Nodes that come back with another data directory than their own, alone.

use chat_tests::chatter::Chatter;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_comes_back_with_an_empty_disk_waits_under_a_new_number() -> anyhow::Result<()>
{
    let names = ["a", "b", "c"];
    let all = Nodes::new(&names)?;
    let mut nodes = all.founded(&names, 3)?;
    let mut chatter = Chatter::begin(&nodes[..2]).await?;
    chatter.goes_on().await?;
    let number = nodes[2].number()?;
    nodes[2].kill();
    fs::remove_dir_all(nodes[2].data())?;
    nodes[2].launch()?;
    logs(&nodes[0], "c waits to join as node")?;
    ensure!(nodes[2].number()? != number);
    let (status, said) = all.bootstrap(&nodes[2], &names)?;
    ensure!(status == 1 && said.contains("is one of cluster"), "{said}");
    ensure!(get(&nodes[2], "/v1/cluster")?["joining"] == true);
    chatter.goes_on().await?;
    chatter.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn of_two_nodes_with_the_same_data_the_second_is_refused() -> anyhow::Result<()> {
    let names = ["a", "b", "c", "copy"];
    let all = Nodes::new(&names)?;
    let mut nodes = all.founded(&names[..3], 3)?;
    let mut copy = all.prepare(3, "c", "peer-certs")?;
    nodes[2].kill();
    let copied = Command::new("cp")
        .arg("-rT")
        .args([nodes[2].data(), copy.data()])
        .status()?;
    ensure!(copied.success(), "{copied}");
    nodes[2].restart()?;
    nodes[2].wait_until(WITHIN, |node| {
        Ok(!get(node, "/v1/cluster")?
            .to_string()
            .contains("\"linked\":false"))
    })?;
    copy.launch()?;
    for node in [&copy, &nodes[0], &nodes[1]] {
        logs(node, "another process with its node number is connected")?;
    }
    // The first one still votes.
    nodes[0].kill();
    let mut chatter = Chatter::begin(&nodes[1..]).await?;
    chatter.goes_on().await?;
    ensure!(copy.get("/readyz")?.0 == 503);
    chatter.finish().await
}
