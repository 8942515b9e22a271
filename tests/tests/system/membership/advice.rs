//! Tests the advice of `chatctl doctor` and `chatctl cluster status` by carrying it out.

use std::fs;

use anyhow::{Result, ensure};
use chat_admin::{Cause, DecommissionRequest};
use chat_tests::{
    members::{Members, admin, advises, eventually, settled},
    node::Node,
    programs::{exits, output, stdout},
    scratch,
};

use super::runbooks::shell;

#[tokio::test(flavor = "multi_thread")]
async fn a_quorum_in_one_zone_or_on_one_host_is_named_and_spread() -> Result<()> {
    let members = Members::new(1, 4)?;
    let places = [("a", "x"), ("a", "x"), ("b", "y"), ("c", "z")];
    let start = |(index, (zone, host))| {
        let place = [format!("peer.zone={zone}"), format!("cluster.host={host}")];
        Node::spawn(members.member(index).set(&[&place[0], &place[1]]))
    };
    let nodes = places.into_iter().enumerate().map(start);
    let nodes = nodes.collect::<Result<Vec<_>>>()?;
    let names = [("A", 0), ("B", 1), ("C", 2), ("D", 3)];
    let run = |script| {
        let ran = shell(&members, &nodes[0], script, &names)?;
        ensure!(ran.status.success(), "{ran:?}");
        Ok(String::from_utf8(ran.stdout)?)
    };
    eventually(&nodes[0], "the bootstrap", async |_| {
        run("chatctl cluster bootstrap $A $B $C").map(Some)
    })
    .await?;
    settled(&nodes[0]).await?;
    let found = [
        "zone a holds a quorum of 2 of 2",
        "host x holds a quorum of 2 of 2",
    ];
    advises(&nodes[2], &[found[0], found[1], "chatctl cluster add"])?;

    eventually(&nodes[0], "the admission", async |_| {
        run("chatctl cluster add --no-rebalance $D").map(Some)
    })
    .await?;
    advises(&nodes[0], &[found[0], "run `chatctl cluster rebalance`"])?;
    eventually(&nodes[0], "the rebalance", async |_| {
        run("chatctl cluster rebalance").map(Some)
    })
    .await?;
    settled(&nodes[0]).await?;
    let findings = admin(&nodes[0]).diagnosis().await?.findings;
    let is_spread = |cause| !matches!(cause, Cause::QuorumInOneZone | Cause::QuorumOnOneHost);
    ensure!(
        findings.iter().all(|it| is_spread(it.cause)),
        "{findings:?}"
    );

    let (leaving, request) = (nodes[1].number()?, DecommissionRequest::default());
    eventually(&nodes[0], "the decommission", async |admin| {
        Ok(Some(admin.decommission(&leaving, &request).await?))
    })
    .await?;
    ensure_contains!(run("chatctl cluster nodes")?, "LEAVING");
    let listed: Vec<serde_json::Value> =
        serde_json::from_str(&run("chatctl -o json cluster nodes")?)?;
    ensure!(listed.len() == 4);
    ensure!(
        listed
            .iter()
            .all(|it| it["leaving"] == (it["node"] == leaving)),
        "{listed:?}"
    );
    Ok(())
}

#[test]
fn a_failed_backup_is_reported_until_the_next_one_succeeds() -> Result<()> {
    let folder = scratch::folder()?;
    let members = Members::new(1, 1)?;
    let destination = folder.path().join("backups");
    fs::create_dir(&destination)?;
    let url = format!("backup.url={}", destination.display());
    let node = Node::start_with(members.standalone().set(&[&url]))?;
    let chatctl = |words: &[&str]| {
        let mut chatctl = node.chatctl()?;
        chatctl.env("CHATCTL_ADMIN_TOKEN_FILE", members.token_file());
        chatctl.args(words);
        anyhow::Ok(chatctl)
    };
    stdout(&mut chatctl(&["backup", "create"])?)?;
    let away = folder.path().join("away");
    fs::rename(&destination, &away)?;
    fs::write(&destination, "")?;
    ensure!(output(&mut chatctl(&["backup", "create"])?)?.0 != 0);
    advises(&node, &["the last backup failed", "chatctl backup create"])?;
    exits(output(&mut chatctl(&["doctor"])?)?, 5, &["BAD     backups"])?;

    fs::remove_file(&destination)?;
    fs::rename(&away, &destination)?;
    stdout(&mut chatctl(&["backup", "create"])?)?;
    exits(output(&mut chatctl(&["doctor"])?)?, 0, &["ok      backups"])
}
