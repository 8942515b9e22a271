//! `chatctl` as a person uses it, against a real node.

use anyhow::{Context as _, ensure};
use chat_tests::{
    cluster::quiesce,
    node::Node,
    programs::{copy_directory, stdout},
};
use serde_json::Value;

/// What `chatctl --as person …` prints; it must end well.
fn chatctl(node: &Node, person: &str, arguments: &[&str]) -> anyhow::Result<String> {
    stdout(node.chatctl()?.args(["--as", person]).args(arguments))
}

fn audit(node: &Node, person: &str) -> anyhow::Result<Value> {
    let printed = chatctl(node, person, &["-o", "json", "audit"])?;
    serde_json::from_str(&printed).with_context(|| printed.clone())
}

#[test]
fn an_audit_finds_the_members_of_groups_as_their_events_say() -> anyhow::Result<()> {
    let node = Node::start()?;
    for arguments in [
        "group create hikers bob carol dave",
        "group role hikers bob admin",
        "group remove hikers carol",
        "group add hikers erin bob",
        "send group:hikers hello",
    ] {
        chatctl(&node, "alice", &arguments.split(' ').collect::<Vec<_>>())?;
    }
    quiesce([&node])?;
    chatctl(&node, "dave", &["group", "leave", "hikers"])?;
    chatctl(&node, "bob", &["group", "add", "hikers", "dave"])?;
    quiesce([&node])?;
    // Who saw all, who is an admin, who was removed, who was away, who came later.
    for person in ["alice", "bob", "carol", "dave", "erin"] {
        let report = audit(&node, person)?;
        assert_eq!(report["groupsCompared"], 1, "{person}: {report}");
        for kind in ["lost", "doubled", "reordered", "roster"] {
            assert_eq!(report[kind], Value::Array(Vec::new()), "{person}: {report}");
        }
    }
    Ok(())
}

#[test]
fn listen_within_fails_unless_a_new_message_arrives() -> anyhow::Result<()> {
    let node = Node::start()?;
    chatctl(&node, "alice", &["send", "bob", "earlier"])?;
    chatctl(&node, "bob", &["listen", "--until-now"])?;
    let missed = chatctl(&node, "bob", &["listen", "--count=1", "--within=1"]);
    let error = missed.err().context("nothing was sent")?.to_string();
    ensure_contains!(error, "did not arrive within 1 s");
    chatctl(&node, "alice", &["send", "bob", "later"])?;
    let received = chatctl(&node, "bob", &["listen", "--count=1", "--within=60"])?;
    ensure_contains!(received, "alice: later");
    let both = chatctl(
        &node,
        "bob",
        &[
            "listen",
            "--all",
            "--count=1",
            "--text=later",
            "--within=60",
        ],
    )?;
    ensure_contains!(both, "alice: earlier", "alice: later");
    Ok(())
}

#[test]
fn changes_of_a_group_are_read_by_names() -> anyhow::Result<()> {
    let node = Node::start()?;
    for arguments in [
        "group create hikers bob carol",
        "group role hikers bob admin",
        "group remove hikers carol",
    ] {
        chatctl(&node, "alice", &arguments.split(' ').collect::<Vec<_>>())?;
    }
    quiesce([&node])?;
    chatctl(&node, "bob", &["group", "leave", "hikers"])?;
    quiesce([&node])?;
    let reported = [
        "alice: * created the group hikers",
        "alice: * made bob admin",
        "alice: * removed carol",
        "bob: * left",
    ];
    // Carol has no list of members to look anybody up in.
    for (person, count) in [("alice", 4), ("bob", 4), ("carol", 3)] {
        let listened = chatctl(&node, person, &["listen", "--all", "--until-now"])?;
        let history = chatctl(&node, person, &["history", "group:hikers"])?;
        for printed in [listened, history] {
            // Behind the time, and without the name of the group.
            let lines: Vec<_> = printed
                .lines()
                .map(|line| {
                    let line = line.split_once(' ').map_or(line, |(_, rest)| rest);
                    line.replace(" [group hikers]", "")
                })
                .collect();
            ensure!(lines == reported[..count], "{person}: {printed}");
        }
    }
    Ok(())
}

/// Without a new generation, a device that is ahead of the backup would skip new events as known.
#[test]
fn devices_are_told_of_a_gap_after_a_restore() -> anyhow::Result<()> {
    let mut node = Node::start()?;
    let backup = node.folder().join("backup");
    let listen = ["listen", "--until-now"];
    chatctl(&node, "alice", &["send", "bob", "one"])?;
    chatctl(&node, "bob", &["listen", "--all", "--until-now"])?;
    node.terminate()?;
    copy_directory(node.data(), &backup)?;
    node.restart()?;
    chatctl(&node, "alice", &["send", "bob", "two"])?;
    ensure!(chatctl(&node, "bob", &listen)?.contains("two"));
    node.terminate()?;
    std::fs::remove_dir_all(node.data())?;
    copy_directory(&backup, node.data())?;
    node.mark_restored()?;
    node.restart()?;
    chatctl(&node, "alice", &["send", "bob", "three"])?;
    let reported = chatctl(&node, "bob", &listen)?;
    ensure_contains!(reported, "no longer in the inbox");
    chatctl(&node, "alice", &["send", "bob", "four"])?;
    let reported = chatctl(&node, "bob", &listen)?;
    ensure!(
        reported.contains("four") && !reported.contains("no longer"),
        "{reported}"
    );
    let history = chatctl(&node, "bob", &["history", "alice"])?;
    ensure!(
        history.contains("three") && !history.contains("two"),
        "{history}"
    );
    Ok(())
}
