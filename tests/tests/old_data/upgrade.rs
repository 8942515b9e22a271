//! Every fixture that includes a cluster is read whole, finalized, extended and read whole again.

use std::{
    fs,
    sync::{Mutex, PoisonError},
};

use anyhow::{Result, ensure};
use chat_tests::{cluster, http, node::binary};

use super::*;

const TOKEN: &str = "the token of an administrator";
/// The last release without feature levels.
const UNFINALIZED: &str = "156a033";
const LEVEL: u64 = chatd_core::base::level::Level::SUPPORTED.0 as u64;
/// A fixture with a topology keeps its peer ports, so only one test at a time can run it.
static PEER_PORTS: Mutex<()> = Mutex::new(());

fn builds() -> Result<Vec<String>> {
    let mut builds = Vec::new();
    for entry in fs::read_dir(fixtures(""))? {
        let entry = entry?;
        if entry.path().join("cluster.json.gz").exists() {
            builds.push(entry.file_name().to_string_lossy().into_owned());
        }
    }
    ensure!(builds.iter().any(|build| build == UNFINALIZED));
    Ok(builds)
}

fn with_token(mut node: Node) -> Result<Node> {
    let path = node.folder().join("token");
    fs::write(&path, TOKEN)?;
    node.options_mut().settings = Some(format!("admin: {{token_file: {}}}", path.display()));
    Ok(node)
}

/// Three stopped nodes on copies of a fixture. They get ports and peer keys of their own.
fn unpacked_cluster(build: &str, folder: &Path) -> Result<Vec<Node>> {
    let mut nodes = Vec::new();
    for (at, options) in cluster::configure(folder, 3, &options(&LEAN))?
        .into_iter()
        .enumerate()
    {
        let node = with_token(Node::prepare(options)?)?;
        let members = record(node.data())?["nodes"].take();
        unpack(build, &format!("cluster-{at}"), node.data());
        let mut record = record(node.data())?;
        record["nodes"] = members;
        fs::write(node.data().join("CLUSTER"), record.to_string())?;
        nodes.push(node);
    }
    Ok(nodes)
}

fn level(node: &Node) -> Result<u64> {
    let token = format!("Authorization: Bearer {TOKEN}\r\n");
    let (_, status) = http::get(node.admin(), "/v1/status", &token)?;
    serde_json::from_str::<Value>(&status)?["level"]
        .as_u64()
        .context(status)
}

fn finalize(node: &Node, dead: &[&str]) -> Result<()> {
    let flags: Vec<_> = dead.iter().flat_map(|node| ["--dead", node]).collect();
    run_cluster(node, "finalize", &flags)
}

/// Runs a command of `chatctl cluster`, and returns its error output if it fails.
fn run_cluster(node: &Node, command: &str, flags: &[&str]) -> Result<()> {
    let mut chatctl = Command::new(binary("chatctl")?);
    chatctl.args(["--timeout", "60", "--admin", &node.admin().to_string()]);
    chatctl
        .arg("--admin-token-file")
        .arg(node.folder().join("token"));
    let output = chatctl.args(["cluster", command]).args(flags).output()?;
    ensure!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(())
}

#[track_caller]
fn assert_refused(result: Result<()>, words: &str) {
    let error = result.expect_err(words).to_string();
    assert!(error.contains(words), "{error}");
}

fn assert_reads_as_written(build: &str, node: &Node, answers: &Answers) {
    let names: Vec<&str> = answers.everything.iter().map(|one| &*one.name).collect();
    assert_same(build, &answers.everything, &read::everything(node, &names));
    assert_kept(node, &answers.acknowledged);
}

/// Writes enough for flushes, between users whom the fixture does not know.
fn write_more(node: &Node) -> Vec<Acknowledged> {
    let (mut ivan, text) = (write::writer(node, "ivan"), "m".repeat(10_000));
    let send_text = |number| write::send_text(&mut ivan, "ivan", "judy", number, &text);
    (0..30).map(send_text).collect()
}

#[test]
fn a_standalone_node_reads_as_it_did_before_and_after_finalization() -> Result<()> {
    for build in builds()? {
        let answers = answers(&build, "node");
        let mut node = with_token(unpacked(&build, "node", &LEAN))?;
        node.restart()?;
        let mut added = write_more(&node);
        assert_reads_as_written(&build, &node, &answers);
        if build == UNFINALIZED {
            assert_eq!(level(&node)?, 0);
            assert!(!node.data().join("CLUSTER").exists());
        }
        assert_refused(finalize(&node, &["other"]), "no other members");
        finalize(&node, &[])?;
        added.extend(write_more(&node));
        node.kill();
        node.restart()?;
        assert_eq!(level(&node)?, LEVEL);
        finalize(&node, &[])?;
        assert_reads_as_written(&build, &node, &answers);
        assert_kept(&node, &added);
    }
    Ok(())
}

#[test]
fn a_cluster_reads_as_it_did_before_and_after_finalization_without_a_dead_node() -> Result<()> {
    let _ports = PEER_PORTS.lock().unwrap_or_else(PoisonError::into_inner);
    for build in builds()? {
        let (answers, folder) = (answers(&build, "cluster"), tempfile::tempdir()?);
        let mut nodes = unpacked_cluster(&build, folder.path())?;
        start_all(&mut nodes)?;
        assert_reads_as_written(&build, &nodes[0], &answers);
        let (second, third) = (nodes[1].number()?, nodes[2].number()?);
        nodes[2].terminate()?;
        if build == UNFINALIZED {
            assert_refused(
                finalize(&nodes[0], &[]),
                &format!("reported by node {third}"),
            );
            assert_refused(
                finalize(&nodes[0], &["nobody"]),
                "no member is called nobody",
            );
            nodes[1].terminate()?;
            assert_refused(finalize(&nodes[0], &[&second, &third]), "no quorum");
            assert_eq!(level(&nodes[0])?, 0);
            nodes[1].restart()?;
        }
        finalize(&nodes[0], &[&third])?;
        let added = write_more(&nodes[1]);

        // The dead node learns the level from its peers, and is then needed for every quorum.
        nodes[2].restart()?;
        nodes[0].terminate()?;
        assert_eq!([level(&nodes[1])?, level(&nodes[2])?], [LEVEL; 2]);
        assert_reads_as_written(&build, &nodes[2], &answers);
        assert_kept(&nodes[2], &added);
    }
    Ok(())
}

#[test]
fn a_cluster_from_before_splits_reads_as_it_did_after_a_doubling() -> Result<()> {
    let _ports = PEER_PORTS.lock().unwrap_or_else(PoisonError::into_inner);
    let (build, folder) = ("89dee699", tempfile::tempdir()?);
    let mut nodes = unpacked_cluster(build, folder.path())?;
    start_all(&mut nodes)?;
    let split = |node: &Node| run_cluster(node, "split", &["--shards=16", "--yes"]);
    assert_refused(split(&nodes[0]), "chatctl cluster finalize");
    finalize(&nodes[0], &[])?;
    // The links are opened again at the new level, and the cluster is not healthy meanwhile.
    nodes[0].wait_until(TIMEOUT, |node| {
        Ok(run_cluster(node, "split", &["--shards=16", "--yes", "--no-wait"]).is_ok())
    })?;
    split(&nodes[0])?;
    let added = write_more(&nodes[0]);
    nodes.iter_mut().for_each(Node::kill);
    start_all(&mut nodes)?;
    assert_reads_as_written(build, &nodes[1], &answers(build, "cluster"));
    assert_kept(&nodes[1], &added);
    Ok(())
}

/// The first durable step of a finalization is the version of one node's `CLUSTER`.
#[test]
fn a_finalization_that_crashed_after_its_first_write_completes_by_itself() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut nodes = unpacked_cluster(UNFINALIZED, folder.path())?;
    let mut first = record(nodes[1].data())?;
    first["version"] = LEVEL.into();
    fs::write(nodes[1].data().join("CLUSTER"), first.to_string())?;
    start_all(&mut nodes)?;
    let token = format!("Authorization: Bearer {TOKEN}\r\n");
    for node in &nodes {
        node.wait_until(TIMEOUT, |node| {
            let details: Value =
                serde_json::from_str(&http::get(node.admin(), "/v1/node", &token)?.1)?;
            let mut shards = details["shards"].as_array().into_iter().flatten();
            Ok(shards.all(|shard| shard["level"] == LEVEL))
        })?;
        assert_eq!(record(node.data())?["version"], LEVEL);
    }
    Ok(())
}
