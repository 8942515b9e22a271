//! Tests the growth of a standalone node into a cluster.

use std::{fs, net::TcpListener, path::PathBuf};

use anyhow::{Result, ensure};
use chat_admin::RebalanceRequest;
use chat_client::media::Upload;
use chat_tests::{
    chatter::Chatter,
    disk::files_below,
    members::{Members, admin, eventually, settled},
    node::Node,
    wait::TIMEOUT,
};

use super::is_refused;

#[tokio::test(flavor = "multi_thread")]
async fn a_standalone_node_grows_into_three_with_its_messages() -> Result<()> {
    let members = Members::new(3, 3)?;
    let mut nodes = vec![Node::start_with(members.standalone())?];
    let mut chatter = Chatter::begin(&nodes).await?;
    chatter.await_progress().await?;
    let first = admin(&nodes[0]);
    let generation = first.overview().await?.local.generation;
    is_refused(members.admit(&nodes[0], 1, None).await, 409, "standalone")?;

    nodes[0].kill();
    *nodes[0].options_mut() = members.member(0);
    nodes[0].restart()?;
    chatter.await_progress().await?;
    for index in 1..3 {
        nodes.push(members.add(&nodes[0], index).await?);
    }
    let three = RebalanceRequest {
        replication: Some(3),
        dry_run: false,
    };
    first.rebalance(&three).await?;
    let placement = settled(&nodes[0]).await?;
    ensure!(placement.shards.iter().all(|shard| shard.voters.len() == 3));
    chatter.await_progress().await?;

    // The first node loses its disk, and the others have every message.
    let mut new = nodes.remove(0);
    let old = new.number()?;
    new.kill();
    fs::remove_dir_all(new.data())?;
    new.launch()?;
    eventually(&nodes[0], "the replacement", async |_| {
        Ok(Some(members.admit(&nodes[0], 0, Some(&old)).await?))
    })
    .await?;
    settled(&nodes[0]).await?;
    new.wait_ready(TIMEOUT)?;
    ensure!(admin(&new).overview().await?.local.generation == generation);
    chatter.await_progress().await?;
    chatter.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standalone_node_refuses_to_start_beside_another_cluster_and_keeps_its_data() -> Result<()>
{
    let members = Members::new(1, 4)?;
    let _cluster = members.bootstrap(3).await?;
    let mut node = Node::start_with(members.standalone())?;
    node.kill();
    *node.options_mut() = members.member(3);
    node.launch()?;
    let (status, log) = (node.wait_exit(TIMEOUT)?, node.log());
    ensure!(
        !status.success() && log.contains("data cannot be merged"),
        "{log}"
    );
    *node.options_mut() = members.standalone();
    node.restart()?;
    ensure!(admin(&node).status().await?.cluster.is_none());
    Ok(())
}

fn refuses_to_start(node: &mut Node, settings: &[&str], cause: &str) -> Result<()> {
    node.launch_with(settings)?;
    ensure!(!node.wait_exit(TIMEOUT)?.success());
    ensure_contains!(node.log(), cause);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standalone_node_forms_no_cluster_while_a_peer_fails_its_handshake() -> Result<()> {
    let members = Members::new(1, 2)?;
    let peer = TcpListener::bind(members.address(1))?;
    std::thread::spawn(move || peer.incoming().for_each(drop));
    let mut node = Node::start_with(members.standalone())?;
    node.kill();
    *node.options_mut() = members.member(0);
    refuses_to_start(&mut node, &[], "may belong to another cluster")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standalone_node_becomes_a_cluster_only_with_its_files() -> Result<()> {
    let members = Members::new(1, 1)?;
    let mut node = Node::start_with(members.standalone())?;
    let (ann, _events) = node.connect("ann").await?;
    let file = ann.upload(Upload::bytes("kept", "text/plain")).await?;
    node.kill();
    *node.options_mut() = members.member(0);
    refuses_to_start(&mut node, &[], "set `media.url`")?;
    refuses_to_start(&mut node, &["media.enabled=false"], "set `media.url`")?;
    let (url, original, copy) = shared_folder(&members, &node)?;
    refuses_to_start(&mut node, &[&url], "lacks the uploaded file")?;
    for damaged in ["kep", "kelp", "kept!"] {
        fs::write(&copy, damaged)?;
        refuses_to_start(&mut node, &[&url], "lacks the uploaded file")?;
    }
    fs::copy(&original, copy)?;
    node.launch_with(&[&url])?;
    node.wait_ready(TIMEOUT)?;
    ensure!(admin(&node).status().await?.cluster.is_some());
    ensure!(ann.download(&file).await? == "kept" && !original.exists());
    Ok(())
}

/// Creates an empty store. Returns its setting, the node's only file, and the place for its copy.
fn shared_folder(members: &Members, node: &Node) -> Result<(String, PathBuf, PathBuf)> {
    let shared = members.folder().join("media");
    fs::create_dir_all(shared.join("files"))?;
    let original = files_below(&node.data().join("media/files"))?.remove(0);
    let copy = shared
        .join("files")
        .join(original.file_name().unwrap_or_default());
    Ok((format!("media.url={}", shared.display()), original, copy))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_admits_no_node_while_only_its_own_volume_has_the_files() -> Result<()> {
    let members = Members::new(1, 2)?;
    let mut node = Node::start_with(members.standalone())?;
    let (ann, _events) = node.connect("ann").await?;
    ann.upload(Upload::bytes("kept", "text/plain")).await?;
    let (shared, original, copy) = shared_folder(&members, &node)?;
    let own = format!("media.url={}", node.data().join("media").display());
    let _new = members.waiting(1).await?;
    let mut admit_with = async |url: &str| {
        node.kill();
        *node.options_mut() = members.member(0).set(&[url]);
        node.restart()?;
        anyhow::Ok(members.admit(&node, 1, None).await?)
    };
    for (url, cause) in [
        (&own, "inside the data directory"),
        (&shared, "lacks the uploaded file"),
    ] {
        ensure_contains!(format!("{:?}", admit_with(url).await), cause);
    }
    fs::copy(&original, &copy)?;
    admit_with(&shared).await?;
    ensure!(copy.exists() && !original.exists());

    // An earlier version has admitted the second member without a handover.
    node.wait_ready(TIMEOUT)?;
    settled(&node).await?;
    for (content, logged) in [("other", "neither serve nor erase"), ("kept", "")] {
        node.kill();
        fs::write(&original, content)?;
        node.restart()?;
        node.until(|| node.log().contains(logged) && original.exists() == (content == "other"));
    }
    Ok(())
}

#[test]
fn an_empty_media_folder_does_not_keep_a_node_from_becoming_a_cluster() -> Result<()> {
    let members = Members::new(1, 1)?;
    let mut node = Node::start_with(members.standalone())?;
    node.kill();
    fs::create_dir_all(node.data().join("media/files"))?;
    *node.options_mut() = members.member(0);
    node.restart()
}

#[test]
fn an_unused_number_of_shards_does_not_stop_a_node_without_a_checkpoint() -> Result<()> {
    let members = Members::new(4, 1)?;
    let mut node = Node::start_with(members.standalone())?;
    node.kill();
    // After an upgrade, nothing shows that the setting has changed.
    fs::remove_file(node.data().join("SETTINGS"))?;
    // The WAL of this node is too small for so many shards.
    node.launch_with(&["cluster.shards=1024"])?;
    node.wait_ready(TIMEOUT)
}
