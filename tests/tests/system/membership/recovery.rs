//! Tests the recovery of a cluster from one surviving disk, with the commands of its runbook.

use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use chat_admin::{ClusterRole, Health};
use chat_client::{Client, Config, Start, Token};
use chat_tests::{
    members::{Members, admin, eventually, settled},
    node::{Node, all_ready, binary},
    port::own_port,
    programs::{blocks, copy_directory, exits, output},
};

use super::{
    refuses_clients,
    runbooks::{are_led, shell, succeeds},
};
use crate::messages::{receive_text, send_text};

/// Runs a block of the runbook, in which `chatd` has the settings of this stopped node.
fn offline(node: &Node, block: &str) -> Result<(i32, String)> {
    let chatd = r#"chatd() { "$PROGRAM" --dev --data "$DATA" "$@"; }"#;
    let mut shell = Command::new("sh");
    shell.args(["-ec", &format!("{chatd}\n{block}")]);
    shell
        .env("PROGRAM", binary("chatd")?)
        .env("DATA", node.data());
    output(shell.env("SETTINGS", node.folder().join("chatd.yaml")))
}

#[tokio::test(flavor = "multi_thread")]
async fn one_disk_continues_alone_fences_the_others_and_grows_to_three() -> Result<()> {
    let runbook = blocks(
        "operations/membership.md",
        Some("Recover from one surviving disk"),
        "sh",
    )?;
    let [preview, confirm, grow] = &runbook[..] else {
        anyhow::bail!("{runbook:?}");
    };
    let members = Members::new(2, 6)?;
    let mut old = members.bootstrap(3).await?;
    let (alice, _events) = old[0].connect("alice").await?;
    send_text(&alice, "bob", "kept").await?;
    alice.close().await;
    old[0].kill();
    let api = format!("127.0.0.1:{}", own_port()?);
    let with_api = |index| members.member(index).set(&[&format!("api.listen={api}")]);
    *old[0].options_mut() = with_api(0);
    old[0].restart()?;
    let hidden_ms = |node: &Node, command: &str| {
        let script = format!("chatctl -o json user {command} --api {api}");
        let output = shell(&members, node, &script, &[])?;
        ensure!(output.status.success(), "{output:?}");
        let receipt: serde_json::Value = serde_json::from_slice(&output.stdout)?;
        receipt["hidden_ms"].as_u64().context("it is not hidden")
    };
    let first_hidden_ms = hidden_ms(&old[0], "erase alice --yes")?;
    eventually(&old[0], "a survivor without lag", async |admin| {
        let groups = admin.overview().await?.groups;
        // A shard whose leader does not answer reports no lag.
        ensure!(groups.iter().all(|it| it.health == Health::Healthy));
        let mut replicas = groups.iter().flat_map(|it| &it.replicas);
        Ok(replicas
            .all(|it| it.lag_entries.unwrap_or(0) == 0)
            .then_some(()))
    })
    .await?;
    let generation = admin(&old[0]).overview().await?.local.generation;
    exits(
        offline(&old[0], confirm)?,
        1,
        &["in use by another process"],
    )?;
    let mut survivor = old.remove(0);
    survivor.kill();
    exits(offline(&survivor, confirm)?, 1, &["still runs"])?;

    // The others go on without the survivor, so their logs and their topology are ahead of its own.
    let (carol, _events) = old[0].connect("carol").await?;
    send_text(&carol, "bob", "lost").await?;
    carol.close().await;
    change_the_topology_twice(&members, &old[0]).await?;
    let revision = admin(&old[0]).split_status().await?.topology_revision;
    eventually(&old[1], "the new topology", async |admin| {
        Ok((admin.split_status().await?.topology_revision >= revision).then_some(()))
    })
    .await?;
    old.iter_mut().for_each(Node::kill);

    let mut second = Node::prepare(members.member(5))?;
    copy_directory(old[1].data(), second.data())?;
    std::fs::copy(
        old[1].folder().join("chatd.yaml"),
        second.folder().join("chatd.yaml"),
    )?;

    let stated = ["is lost", &old[0].number()?, "nothing was changed"];
    exits(offline(&survivor, preview)?, 1, &stated)?;
    exits(offline(&survivor, confirm)?, 0, &["Done"])?;
    exits(
        offline(&survivor, confirm)?,
        0,
        &["already the only member"],
    )?;

    // The disk runs at an address that the old members do not know.
    *survivor.options_mut() = with_api(3);
    survivor.restart()?;
    ensure!(admin(&survivor).overview().await?.local.generation != generation);
    // A replica may have missed the erasure, so the survivor applies it again.
    ensure!(hidden_ms(&survivor, "erasures")? > first_hidden_ms);
    for (node, index) in old.iter_mut().zip(1..) {
        let join = format!("cluster.join={}", members.address(0));
        *node.options_mut() = members.member(index).set(&[&join]);
        node.launch()?;
    }
    for node in &mut old {
        refuses_clients(node).await?;
        node.kill();
    }
    exits(offline(&old[0], confirm)?, 1, &["was removed"])?;

    // A copy that does not know of its removal is recovered too, and must not remove the survivor.
    exits(offline(&second, confirm)?, 0, &["Done"])?;
    second.launch()?;
    survivor.wait_for_log("runs as a second cluster")?;
    second.wait_for_log("runs as a second cluster")?;
    second.kill();

    let mut new = [members.waiting(1).await?, members.waiting(4).await?];
    let names = [("NEW_NODE", 1), ("OTHER_NEW_NODE", 4)];
    succeeds(&members, &survivor, grow, &names).await?;
    let placement = settled(&survivor).await?;
    ensure!(placement.shards.iter().all(|it| it.voters.len() == 3));
    ensure!(placement.removed.len() == 2);

    // The new replicas have the data, and outboxes between the shards work.
    all_ready(&mut new)?;
    survivor.kill();
    are_led(&new[0], 2).await?;
    holds_only_what_the_survivor_had(&new).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_snapshot_stays_a_copy_after_a_forced_recovery() -> Result<()> {
    let members = Members::new(1, 3)?;
    let mut nodes = members.bootstrap(3).await?;
    nodes.iter_mut().for_each(Node::kill);
    let node = &mut nodes[0];
    let mut inspect = node.chatctl()?;
    inspect.args(["inspect", "--restored"]).arg(node.data());
    exits(output(&mut inspect)?, 0, &["recorded"])?;
    let recover = r#"chatd --config "$SETTINGS" --force-new-cluster --yes"#;
    exits(offline(node, recover)?, 0, &["Done"])?;
    node.restart()?;
    ensure!(admin(node).backup_report().await?.role == ClusterRole::Copy);
    Ok(())
}

async fn holds_only_what_the_survivor_had(new: &[Node]) -> Result<()> {
    let from_start = async |name, device| {
        let mut config = Config::new(new[0].websocket().parse()?, Token::dev(name), device);
        config.start = Start::From(0);
        anyhow::Ok(Client::connect(config).await?)
    };
    let (_bob, mut events) = from_start("bob", 1).await?;
    let (_other_device, mut copies) = from_start("carol", 2).await?;
    receive_text(&mut events, "kept").await?;
    let (carol, _events) = new[1].connect("carol").await?;
    send_text(&carol, "bob", "afterwards").await?;
    receive_text(&mut events, "afterwards").await?;
    receive_text(&mut copies, "afterwards").await
}

async fn change_the_topology_twice(members: &Members, node: &Node) -> Result<()> {
    for limit in [5, 6] {
        let change = format!("chatctl cluster settings moves_per_node={limit}");
        eventually(node, "a change of the topology", async |_| {
            Ok(shell(members, node, &change, &[])?
                .status
                .success()
                .then_some(()))
        })
        .await?;
    }
    Ok(())
}
