//! Tests cluster bootstrap as an operator performs it, with certificates, settings and one call, and tests
//! which nodes are rejected afterwards.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, ensure};
use chat_tests::{
    members::{Members, discovers},
    node::{Node, Options, all_ready, binary},
    programs::exits,
    wait::TIMEOUT,
};
use serde_json::Value;

use crate::messages::{receive_text, send_text};

mod disks;
mod dns;
mod maintenance;
mod peers;
mod races;
mod upgrade;

/// Runs `chatctl cluster bootstrap` at a node.
fn bootstrap(all: &Members, asked: &Node, named: &[&str]) -> anyhow::Result<(i32, String)> {
    all.chatctl(Some(asked), &[&["cluster", "bootstrap"], named].concat())
}

/// JSON from the admin port; null if it answers in words.
fn get(node: &Node, path: &str) -> anyhow::Result<Value> {
    let (_, printed) = node.get(path)?;
    Ok(serde_json::from_str(&printed).unwrap_or_default())
}

#[tokio::test(flavor = "multi_thread")]
async fn bootstrap_forms_one_cluster_of_four_waiting_nodes() -> anyhow::Result<()> {
    let names = ["a", "b", "c", "d"];
    let all = Members::named(&names)?;
    let mut nodes = all.all_waiting()?;
    let (status, seen) = all.chatctl(Some(&nodes[0]), &["-o", "json", "cluster", "nodes"])?;
    ensure!(
        status == 0 && serde_json::from_str::<Vec<Value>>(&seen)?.len() == 4,
        "{seen}"
    );
    let (status, why) = nodes[0].get("/readyz")?;
    ensure!(
        status == 503 && why.contains("chatctl cluster bootstrap"),
        "{status} {why}"
    );

    let bootstrap = |node: &Node, named: &[&str]| bootstrap(&all, node, named);
    exits(
        bootstrap(&nodes[0], &["a", "b"])?,
        1,
        &["each shard needs 3 replicas"],
    )?;
    exits(
        bootstrap(&nodes[0], &["a", "b", "x"])?,
        1,
        &["no node is called x: there are"],
    )?;
    let (status, printed) = all.chatctl(
        None,
        &[
            "--admin",
            &nodes[0].admin().to_string(),
            "cluster",
            "bootstrap",
            "a",
            "b",
            "c",
        ],
    )?;
    ensure!(status == 4, "without a token: {printed}");

    // Two calls at once are one.
    let both = std::thread::scope(|scope| {
        let calls = [&nodes[1], &nodes[3]].map(|node| scope.spawn(|| bootstrap(node, &names)));
        calls.map(|call| call.join().expect("it does not panic"))
    });
    for call in both {
        exits(call?, 0, &[])?;
    }
    all_ready(&mut nodes)?;
    let record = |node: &Node| {
        let mut record: Value = serde_json::from_slice(&fs::read(node.data().join("CLUSTER"))?)?;
        // Each node stores the topology at its own time.
        record["topology"] = Value::Null;
        anyhow::Ok(record)
    };
    for node in &nodes {
        ensure!(record(node)? == record(&nodes[0])?, "two clusters");
    }
    exits(
        bootstrap(&nodes[2], &["a", "b", "c"])?,
        1,
        &["belongs to cluster"],
    )?;

    // Each shard is on three of them, and whoever asks a fourth one is served all the same.
    chat(&nodes, "first").await?;
    nodes[0].kill();
    chat(&nodes[1..], "second").await?;
    nodes[0].restart()?;
    chat(&nodes, "third").await
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_lists_the_members_and_the_placement() -> anyhow::Result<()> {
    let names = ["a", "b", "c"];
    let all = Members::named(&names)?;
    let nodes = all.bootstrap(3).await?;
    for (at, node) in nodes.iter().enumerate() {
        node.wait_until(TIMEOUT, |node| Ok(get(node, "/v1/registry")?.is_object()))?;
        let rows = get(node, "/v1/registry")?;
        ensure!(rows == get(&nodes[0], "/v1/registry")?);
        let own = serde_json::json!({
            "node": node.number()?, "name": names[at], "zone": format!("zone-{}", names[at]), "version": env!("CARGO_PKG_VERSION"),
            "peer_address": format!("127.0.0.1:{}", all.ports[at]),
            "client_address": node.address(), "admin_address": node.admin(),
        });
        ensure!(
            rows["nodes"]
                .as_array()
                .is_some_and(|all| all.contains(&own)),
            "{rows}"
        );
        let plan = rows["plan"].as_array().context("a plan")?;
        let leads = plan
            .iter()
            .filter(|voters| voters[0]["node"] == own["node"]);
        ensure!((plan.len(), leads.count()) == (9, 3), "{rows}");
    }
    Ok(())
}

/// Each writes to somebody at the next node, who hears it.
async fn chat(nodes: &[Node], text: &str) -> anyhow::Result<()> {
    for (at, node) in nodes.iter().enumerate() {
        let next = &nodes[(at + 1) % nodes.len()];
        for person in 0..6 {
            let (from, to) = (
                format!("{text} {at} {person}"),
                format!("to {text} {at} {person}"),
            );
            let (sender, _events) = node.connect(&from).await?;
            let (_receiver, mut events) = next.connect(&to).await?;
            send_text(&sender, &to, text).await.context(from)?;
            receive_text(&mut events, text).await.context(to)?;
        }
    }
    Ok(())
}

#[test]
fn bootstrap_refuses_nodes_with_different_cluster_settings() -> anyhow::Result<()> {
    let names = ["a", "b", "c"];
    let mut all = Members::named(&names)?;
    let mut nodes = Vec::new();
    for (at, name) in names.into_iter().enumerate() {
        all.shards = if name == "b" { 9 } else { 8 };
        nodes.push(Node::spawn(all.member(at))?);
    }
    discovers(&nodes[0], 3)?;
    for node in &nodes {
        let (status, printed) = bootstrap(&all, node, &names)?;
        ensure!(
            status != 0 && printed.contains("cluster.shards"),
            "{printed}"
        );
    }
    Ok(())
}

#[test]
fn a_node_with_a_certificate_from_another_ca_is_not_discovered() -> anyhow::Result<()> {
    let all = Members::named(&["a", "b"])?;
    exits(
        all.chatctl(None, &["certs", "--out", "others", "b"])?,
        0,
        &[],
    )?;
    let stranger = Node::spawn(all.member_with(1, "others/b", ""))?;
    let node = Node::spawn(all.member(0))?;
    discovers(&stranger, 1)?;
    discovers(&node, 1)
}

/// The peer links carry the first node's cluster configuration to the others.
#[test]
fn a_bootstrap_interrupted_after_the_first_node_completes() -> anyhow::Result<()> {
    let names = ["a", "b", "c"];
    let all = Members::named(&names)?;
    let mut nodes = all.all_waiting()?;
    let members = nodes
        .iter()
        .zip(names)
        .zip(&all.ports)
        .map(|((node, name), port)| {
            let number = fs::read_to_string(node.data().join("NODE"))?;
            let address = format!("127.0.0.1:{port}");
            Ok(serde_json::json!({"node": number.trim(), "address": address, "name": name}))
        });
    let members = members.collect::<anyhow::Result<Vec<_>>>()?;
    let record = serde_json::json!({
        "version": 2, "cluster": 5, "name": "cut off", "shards": 8, "nodes": members,
    });
    nodes[0].kill();
    fs::write(nodes[0].data().join("CLUSTER"), record.to_string())?;
    nodes[0].launch()?;
    all_ready(&mut nodes)?;
    Ok(())
}

/// In Kubernetes all pods of a set often have the same one.
#[test]
fn one_certificate_may_be_on_all_nodes_and_be_renewed_but_not_renamed() -> anyhow::Result<()> {
    let all = Members::named(&["same"; 4])?;
    let mut nodes = all.all_waiting()?;
    let addresses: Vec<_> = all
        .ports
        .iter()
        .map(|port| format!("127.0.0.1:{port}"))
        .collect();
    let named: Vec<_> = addresses[..3].iter().map(String::as_str).collect();
    // The one that is asked need not be among them.
    exits(bootstrap(&all, &nodes[3], &named)?, 0, &[])?;
    all_ready(&mut nodes[..3])?;
    exits(all.chatctl(None, &["certs", "same", "x"])?, 0, &[])?;
    let renewed = "new peer certificates are in use";
    nodes[0].wait_for_log(renewed)?;
    nodes[1].kill();
    nodes[1].restart()?;
    nodes[1].kill();
    for end in [".pem", "-key.pem"] {
        let certificates = all.folder().join("peer-certs");
        fs::copy(
            certificates.join(format!("x{end}")),
            certificates.join(format!("same{end}")),
        )?;
    }
    nodes[1].launch()?;
    let status = nodes[1].wait_exit(TIMEOUT)?;
    let log = nodes[1].log();
    ensure!(
        !status.success() && log.contains("registered as same"),
        "{log}"
    );
    Ok(())
}

#[test]
fn bootstrap_refuses_a_node_that_advertises_an_unreachable_address() -> anyhow::Result<()> {
    let names = ["a", "b", "c"];
    let all = Members::named(&names)?;
    let nodes = [
        Node::spawn(all.member(0))?,
        Node::spawn(all.member(1))?,
        Node::spawn(all.member(2).set(&["peer.advertise=127.0.0.1:1"]))?,
    ];
    discovers(&nodes[0], 3)?;
    let (status, printed) = bootstrap(&all, &nodes[0], &names)?;
    let wrong = "c advertises the address 127.0.0.1:1, but does not answer there";
    ensure!(status == 1 && printed.contains(wrong), "{printed}");
    Ok(())
}

#[test]
fn a_node_awaiting_bootstrap_shuts_down_and_can_become_standalone() -> anyhow::Result<()> {
    let all = Members::named(&["a"])?;
    let mut node = Node::spawn(all.member(0))?;
    discovers(&node, 1)?;
    ensure!(node.terminate()?.success(), "{}", node.log());
    node.options_mut().settings = None;
    node.restart()?;
    ensure!(node.terminate()?.success(), "{}", node.log());
    Ok(())
}
