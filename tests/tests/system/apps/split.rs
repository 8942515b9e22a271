//! Tests `chatctl cluster split` on real nodes, and that what clients and backends began before it goes on.

use std::{
    net::Ipv4Addr,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use chat_admin::{RetentionRequest, SplitRequest};
use chat_client::{
    Content, HistoryFrom, Message, Target,
    ids::{ConversationId, GroupId, UserId},
};
use chat_tests::{
    chatter::{Chatter, Participants},
    members::{Members, admin, advises, eventually, settled},
    node::{Node, all_ready},
    port::own_port,
    programs::{exits, output},
    wait::TIMEOUT,
};
use serde_json::json;

use super::backend::{Api, Endpoint, Received, message, text};

/// Runs `chatctl cluster split`, and checks its exit code and a part of its output.
fn chatctl(members: &Members, node: &Node, flags: &str, code: i32, part: &str) -> Result<()> {
    let script = format!("timeout 120 \"$CHATCTL\" cluster split {flags} </dev/null");
    let mut shell = node.shell("", &script)?;
    shell.env("CHATCTL_ADMIN_TOKEN_FILE", members.token_file());
    exits(output(&mut shell)?, code, &[part])
}

async fn may_split(node: &Node, shards: u32) -> Result<()> {
    eventually(node, "a healthy cluster", async |admin| {
        admin.split(&SplitRequest::new(shards, true)).await?;
        Ok(Some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn three_nodes_double_twice_under_load_and_earlier_work_goes_on() -> Result<()> {
    let mut members = Members::new(3, 3)?;
    // The return of a node would make the others redirect clients, which must stay connected here.
    members.options = members.options.set(&["edge.rebalance_per_second=0"]);
    let mut nodes = members.bootstrap(3).await?;
    let backend = Api {
        address: (Ipv4Addr::LOCALHOST, own_port()?).into(),
        key: "chatd_dev".into(),
        app: "backend".into(),
        folder: members.folder().into(),
    };
    nodes[2].terminate()?;
    chatctl(&members, &nodes[0], "--yes", 1, "needs every member")?;
    nodes[2].launch_with(&[&format!("api.listen={}", backend.address)])?;
    all_ready(&mut nodes)?;

    let (endpoint, outage) = (Endpoint::start(0), Instant::now());
    backend.put(
        "/webhooks/hook",
        json!({"url": endpoint.url, "events": ["message.created"]}),
    );
    let (alice, _events) = nodes[1].connect("alice").await?;
    let mut earlier = Vec::new();
    for name in (0..12).map(|it| format!("user-{it}")) {
        let key = format!("Idempotency-Key: {}\r\n", uuid::Uuid::now_v7());
        let (_, sent) =
            backend.call_with("POST", "/messages", &key, &message("ann", &name, "first"));
        backend.post("/messages", message("ann", &name, "second"));
        let root = alice
            .send(Target::name(&name), Content::text("root"))
            .await?
            .await?;
        let path = format!(
            "/users/{name}/conversations/{}/messages?limit=1",
            UserId::of("backend", "ann").0
        );
        let next_page = format!("{path}&cursor={}", text(&backend.get(&path)["next_cursor"]));
        earlier.push((name, key, sent["id"].clone(), next_page, root.msg_id));
    }

    let participants = Participants {
        has_groups: true,
        ..Participants::on(&nodes)?
    };
    let mut chatter = Chatter::begin_with(participants).await?;
    chatter.await_progress().await?;
    may_split(&nodes[0], 12).await?;
    chatctl(&members, &nodes[0], "--shards 12 --yes", 0, "has 12 shards")?;
    endpoint.answer_with(200);
    // The retry intervals double, so the last one can be as long as the outage.
    let retries_due = Instant::now() + outage.elapsed();
    chatter.await_progress().await?;
    let disruptions = chatter.take_disruptions();
    ensure!(
        disruptions.iter().all(|it| it.disconnects == 0),
        "{disruptions:?}"
    );

    for (name, key, id, next_page, root) in earlier {
        let (_, again) =
            backend.call_with("POST", "/messages", &key, &message("ann", &name, "first"));
        assert_eq!(again["id"], id);
        assert_eq!(backend.get(&next_page)["items"][0]["id"], id);
        let is_event = |it: &Received| it.status == 200 && it.json()["data"]["id"] == id;
        while Instant::now() < retries_due && !endpoint.received().iter().any(is_event) {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        endpoint.wait_for("a queued event", is_event);
        let (peer, _peer_events) = nodes[0].connect(&name).await?;
        let edited = Content::text("edited");
        alice
            .edit(ConversationId(peer.user().0), root, edited, &[])
            .await?;
        let reply = Message::new(Target::name(&name), Content::text("reply"));
        alice.send_in_thread(root, reply).await?.await?;
        let conversation = ConversationId(alice.user().0);
        let thread = peer
            .thread(conversation, root, HistoryFrom::After(0), 0)
            .await?;
        assert_eq!(thread.replies.items.len(), 1);
        let history = peer.history(conversation, HistoryFrom::After(0), 0).await?;
        ensure_contains!(format!("{history:?}"), "Text(\"edited\")");
    }
    chatter.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_split_continues_and_survives_a_forced_recovery() -> Result<()> {
    let members = Members::new(1, 3)?;
    let mut nodes = members.bootstrap(3).await?;
    advises(&nodes[0], &["1 shard for 3 nodes", "split --shards 4"])?;
    may_split(&nodes[0], 8).await?;
    chatctl(
        &members,
        &nodes[0],
        "--shards 8 --yes --no-wait",
        0,
        "to 8 shards",
    )?;
    nodes[2].kill();
    advises(&nodes[0], &["the split to 8 shards", "continues by itself"])?;
    ensure_contains!(
        admin(&nodes[0]).metrics().await?.text,
        "chatd_split_target_shards 8"
    );
    chatctl(&members, &nodes[0], "--yes --no-wait", 0, "to 8 shards")?;
    chatctl(&members, &nodes[0], "--shards 4", 1, "is running")?;
    chatctl(&members, &nodes[0], "--cancel", 0, "shards")?;
    eventually(&nodes[0], "the cancellation", async |admin| {
        let status = admin.split_status().await?;
        ensure!(status.target == status.shards, "{status}");
        Ok(Some(()))
    })
    .await?;
    nodes[2].restart()?;

    may_split(&nodes[0], 8).await?;
    chatctl(
        &members,
        &nodes[0],
        "--shards 8 --yes --no-wait",
        0,
        "to 8 shards",
    )?;
    nodes.iter_mut().for_each(Node::kill);
    nodes.iter_mut().try_for_each(Node::launch)?;
    all_ready(&mut nodes)?;
    chatctl(&members, &nodes[0], "--shards 8", 0, "has 8 shards")?;

    let mut survivor = nodes.swap_remove(0);
    drop(nodes);
    survivor.kill();
    survivor.options_mut().arguments = vec!["--force-new-cluster".into(), "--yes".into()];
    survivor.launch()?;
    ensure!(survivor.wait_exit(TIMEOUT)?.success(), "{}", survivor.log());
    survivor.options_mut().arguments.clear();
    survivor.restart()?;
    // The new node has the setting of the bootstrap, which is one shard.
    let new = members.add(&survivor, 1).await?;
    ensure!(settled(&new).await?.shards.len() == 9);
    let mut chatter = Chatter::begin(std::slice::from_ref(&new)).await?;
    chatter.await_progress().await?;
    chatter.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refusal_names_its_cause_and_changes_nothing() -> Result<()> {
    let members = Members::new(2, 1)?;
    let mut node = Node::start_with(members.standalone())?;
    chatctl(&members, &node, "--yes", 1, "a cluster of one member")?;
    node.kill();
    *node.options_mut() = members.member(0);
    node.restart()?;
    may_split(&node, 4).await?;
    let before = admin(&node).placement().await?.revision;
    for (flags, code, part) in [
        ("--yes --shards 1", 2, "cannot be lowered"),
        ("--yes --shards 6", 2, "choose from 4, 8"),
        ("--yes --shards 2048", 2, "at most 1024"),
        ("--yes --shards 128", 1, "set `log.file_bytes`"),
        ("", 2, "needs confirmation"),
        ("--dry-run", 0, "would double once, to 4"),
        ("--dry-run -o json", 0, "needed_bytes"),
    ] {
        chatctl(&members, &node, flags, code, part)?;
    }
    node.terminate()?;
    node.launch_with(&["compaction.bytes_per_second=0"])?;
    all_ready(std::slice::from_mut(&mut node))?;
    chatctl(&members, &node, "--yes", 1, "pauses trimming")?;
    ensure!(admin(&node).placement().await?.revision == before);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_dry_run_counts_the_copies_of_group_messages_for_the_disk_and_for_retention()
-> Result<()> {
    const RESERVE_BYTES: u64 = 1 << 20;
    let mut members = Members::new(1, 3)?;
    let reserve = format!("log.resume_free_bytes={RESERVE_BYTES}");
    members.options = members.options.set(&[
        "shards.flush_bytes=262144",
        "limits.sends_burst=100000",
        &reserve,
    ]);
    let nodes = members.bootstrap(3).await?;
    let (ann, mut events) = nodes[0].connect("ann").await?;
    tokio::spawn(async move { while events.recv().await.is_some() {} });
    let names = Vec::from_iter((0..40).map(|it| format!("user-{it}")));
    let group = ann.group_create("team", names).await?.group;
    let mut noise = vec![0; 24_000];
    for _ in 0..40 {
        rand::fill(&mut noise[..]);
        ann.send(
            Target::Group(GroupId(group)),
            Content::text(STANDARD.encode(&noise)),
        )
        .await?
        .await?;
    }
    let admin = admin(&nodes[0]);
    may_split(&nodes[0], 8).await?;
    let plan = admin.split(&SplitRequest::new(8, true)).await?;
    let before = admin.retention().await?.stored_bytes;
    let set_size = async |bytes: u64| {
        let request = RetentionRequest {
            size: Some(bytes.to_string()),
            confirm: true,
            ..RetentionRequest::default()
        };
        admin.set_retention(&request).await
    };
    set_size(before + (512 << 10)).await?;
    chatctl(&members, &nodes[0], "--yes", 1, "raise the retention size")?;
    // This holds the first doubling, but not the last.
    set_size(6 << 20).await?;
    chatctl(
        &members,
        &nodes[0],
        "--shards 8 --yes --no-wait",
        0,
        "will double 3 times",
    )?;
    advises(&nodes[0], &["raise the retention size"])?;
    set_size(48 << 20).await?;
    chatctl(&members, &nodes[0], "--shards 8 --yes", 0, "has 8 shards")?;
    let after = admin.retention().await?.stored_bytes;
    ensure!(
        after > 6 << 20 && after <= plan.max_stored_bytes,
        "the shards store {after} bytes"
    );
    // The last doubling holds the segments of four shards beside those of eight.
    let peak = after + after / 2 - before;
    for node in plan.nodes {
        ensure!(
            node.needed_bytes >= peak + RESERVE_BYTES && node.needed_memory_bytes > 0,
            "{peak}: {node:?}"
        );
    }
    Ok(())
}
