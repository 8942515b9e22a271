//! Writes the fixtures of a build: one node with every kind of data, and one whose WAL is full of unflushed
//! entries.

use std::{
    path::Path,
    process::Command,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use anyhow::{Context as _, ensure};
use chat_tests::{
    cluster,
    node::{Node, Options},
};
use chat_wire::{
    frame::{
        Ack, Body, Frame, GroupAdd, GroupCreate, GroupLeave, GroupRemove, GroupRole, GroupUpdate,
        Mark, MarksGet, Role,
    },
    ids::UserId,
};
use serde_json::{Value, json};

use super::{Acknowledged, Answers, BUDGET, LEAN, SMALL, read, read::Device};

const PEOPLE: [&str; 8] = [
    "alice", "bob", "carol", "dave", "erin", "frank", "grace", "heidi",
];
/// The topology stores these, so they lie below the ports that `own_port` gives to other tests.
const PEER_PORTS: [u16; 3] = [10_090, 10_091, 10_092];
/// Devices that write have this number.
const WRITER: u64 = 1;
const WITHIN: Duration = Duration::from_secs(60);
/// What `after` may move a message's time by in the first release.
const AHEAD_MS: i64 = 10 * 86_400_000;

fn node(binary: &Path, settings: &[&str]) -> anyhow::Result<Node> {
    Node::start_with(Options {
        binary: Some(binary.to_owned()),
        arguments: settings
            .iter()
            .flat_map(|setting| ["--set".into(), setting.into()])
            .collect(),
        ..Options::default()
    })
}

pub(crate) fn id(number: u64) -> String {
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .expect("a clock");
    let ms = u64::try_from(now.as_millis()).expect("a clock");
    let mut id = [0; 16];
    id[..6].copy_from_slice(&ms.to_be_bytes()[2..]);
    id[8..].copy_from_slice(&number.to_be_bytes());
    (id[6], id[8]) = (0x70, 0x80);
    use base64::Engine as _;
    base64::engine::general_purpose::STANDARD.encode(id)
}

fn op(number: u64) -> bytes::Bytes {
    let send = json!({ "clientMsgId": id(number) });
    super::send_of(&send).client_msg_id
}

/// A device that writes.
pub(crate) fn writer(node: &Node, name: &str) -> Device {
    Device::with(node, name, WRITER, 0)
}

/// One text from one person to another, acknowledged.
pub(crate) fn send_text(
    device: &mut Device,
    from: &str,
    to: &str,
    number: u64,
    text: &str,
) -> Acknowledged {
    let send = json!({
        "clientMsgId": id(number),
        "to": { "name": to },
        "content": { "text": text },
    });
    acknowledge_send(device, from, send)
}

fn acknowledge_send(device: &mut Device, name: &str, send: Value) -> Acknowledged {
    let sent = device.send(&send).expect("SENT");
    Acknowledged {
        name: name.into(),
        send,
        sent,
    }
}

/// Words that do not repeat and compress a little.
pub(crate) fn words(seed: u64, count: u64) -> String {
    let word = |n: u64| format!("{:x}", chat_wire::ids::mix64(seed * 1_000 + n) % 1_000_000);
    (0..count).map(word).collect::<Vec<_>>().join(" ")
}

/// Groups, marks, segments, a log with what is not flushed, an `after` a day ahead.
pub(crate) fn whole(folder: &Path, binary: &Path) -> anyhow::Result<()> {
    let node = node(binary, &LEAN)?;
    fill_and_pack(folder, "node", &mut [node])
}

/// The same on three nodes.
pub(crate) fn cluster(folder: &Path, binary: &Path) -> anyhow::Result<()> {
    let data = tempfile::tempdir()?;
    let options = Options {
        binary: Some(binary.to_owned()),
        ..super::options(&LEAN)
    };
    let configured = cluster::configure(data.path(), 3, &options)?;
    for data in configured.iter().filter_map(|it| it.data.as_ref()) {
        let mut record = super::record(data)?;
        for (index, port) in PEER_PORTS.iter().enumerate() {
            record["nodes"][index]["address"] = format!("127.0.0.1:{port}").into();
        }
        std::fs::write(data.join("CLUSTER"), record.to_string())?;
    }
    fill_and_pack(folder, "cluster", &mut cluster::start_each(configured)?)
}

/// Writes through the first node, kills all nodes, and keeps their directories and the answers.
fn fill_and_pack(folder: &Path, name: &str, nodes: &mut [Node]) -> anyhow::Result<()> {
    let acknowledged = fill(&nodes[0])?;
    nodes.iter().try_for_each(settled)?;
    let status = nodes[0].json("/v1/cluster")?;
    let shards = status["shards"].as_array().context("shards")?;
    let number = |shard: &Value, what: &str| shard[what].as_u64().unwrap_or(0);
    ensure!(shards.iter().any(|shard| number(shard, "flushed") > 0));
    ensure!(
        shards
            .iter()
            .any(|shard| number(shard, "applied") > number(shard, "flushed") + 1)
    );
    nodes.iter_mut().for_each(Node::kill);
    for (at, node) in nodes.iter().enumerate() {
        let suffix = if nodes.len() == 1 {
            String::new()
        } else {
            format!("-{at}")
        };
        pack(node.data(), &folder.join(format!("{name}{suffix}.tar.gz")))?;
    }
    super::start_all(nodes)?;
    let answers = Answers {
        acknowledged,
        everything: read::everything(&nodes[0], &PEOPLE),
    };
    keep(folder, name, &answers)
}

fn fill(node: &Node) -> anyhow::Result<Vec<Acknowledged>> {
    let mut acknowledged = Vec::new();
    let [mut alice, mut bob] = ["alice", "bob"].map(|name| writer(node, name));

    for number in 0..100 {
        let text = words(number, 24);
        let send = |to: &str| json!({ "clientMsgId": id(number), "to": { "name": to }, "content": { "text": text } });
        let one = acknowledge_send(&mut alice, "alice", send("bob"));
        let two = acknowledge_send(&mut bob, "bob", send("alice"));
        if number % 20 == 0 {
            acknowledged.extend([one, two]);
        }
    }
    let to_bob = acknowledged[0].sent["msgId"].clone();
    for (number, content) in [
        json!({ "text": "größer 😀 \"quoted\"" }),
        json!({ "media": { "url": "https://chat.example/a.png", "mimeType": "image/png",
                           "sizeBytes": "12345", "caption": "a picture" } }),
        json!({ "custom": { "type": "poll", "data": "AAECAw==" } }),
    ]
    .into_iter()
    .enumerate()
    {
        let send = json!({
            "clientMsgId": id(10_000 + number as u64), "to": { "name": "bob" }, "content": content,
            "replyTo": to_bob, "silent": true,
            "mentions": [UserId::of("default", "bob").0.to_string()],
        });
        acknowledged.push(acknowledge_send(&mut alice, "alice", send));
    }
    let notes = json!({ "clientMsgId": id(10_100), "to": { "name": "alice" },
                        "content": { "text": "a note to myself" } });
    acknowledged.push(acknowledge_send(&mut alice, "alice", notes));

    let group = group(node, &mut acknowledged)?;

    // One `after` ahead of the clock, and what strangers say in the same shard behind it.
    let now = acknowledged[0].sent["msgId"].as_str().context("an id")?;
    let far = now.parse::<i64>()? + (AHEAD_MS << 22);
    let ahead = json!({ "clientMsgId": id(40_000), "to": { "name": "frank" },
                        "after": far.to_string(), "content": { "text": "from tomorrow" } });
    let mut erin = writer(node, "erin");
    acknowledged.push(acknowledge_send(&mut erin, "erin", ahead));
    let mut grace = writer(node, "grace");
    for (number, to) in (41_000..).zip(PEOPLE) {
        let text = "after the one from tomorrow";
        acknowledged.push(send_text(&mut grace, "grace", to, number, text));
    }

    marks(node, group, &to_bob)?;
    Ok(acknowledged)
}

/// A group, and everything that can be done to it.
fn group(node: &Node, acknowledged: &mut Vec<Acknowledged>) -> anyhow::Result<u64> {
    let [mut alice, mut bob, mut carol, mut dave, mut erin] =
        ["alice", "bob", "carol", "dave", "erin"].map(|name| Device::with(node, name, WRITER, 0));
    let create = GroupCreate {
        op_id: op(20_000),
        name: "walkers".into(),
        members: ["bob", "carol", "dave", "frank", "grace"]
            .map(String::from)
            .into(),
        channel: false,
    };
    let Body::GroupState(group) = alice.ask(Body::GroupCreate(create)) else {
        anyhow::bail!("no group");
    };
    let group = group.group;
    let mut number = 30_000;
    let mut talk = |device: &mut Device, name: &str, count: u64, kept: &mut Vec<Acknowledged>| {
        for at in 0..count {
            number += 1;
            let send = json!({ "clientMsgId": id(number), "to": { "group": group.to_string() },
                               "content": { "text": words(number, 20) } });
            let one = acknowledge_send(device, name, send);
            if at == 0 {
                kept.push(one);
            }
        }
    };
    let changed = |body: Body| -> anyhow::Result<()> {
        ensure!(matches!(body, Body::GroupState(_)), "{body:?}");
        Ok(())
    };
    talk(&mut carol, "carol", 40, acknowledged);
    changed(alice.ask(Body::GroupUpdate(GroupUpdate {
        op_id: op(20_001),
        group,
        name: "hikers".into(),
    })))?;
    changed(alice.ask(Body::GroupRole(GroupRole {
        op_id: op(20_002),
        group,
        member: UserId::of("default", "dave").0,
        role: Role::Admin.into(),
    })))?;
    changed(dave.ask(Body::GroupRemove(GroupRemove {
        op_id: op(20_003),
        group,
        members: vec![UserId::of("default", "carol").0],
    })))?;
    changed(dave.ask(Body::GroupAdd(GroupAdd {
        op_id: op(20_004),
        group,
        members: vec!["erin".into(), "heidi".into()],
    })))?;
    talk(&mut erin, "erin", 40, acknowledged);
    changed(dave.ask(Body::GroupLeave(GroupLeave {
        op_id: op(20_005),
        group,
    })))?;
    talk(&mut bob, "bob", 40, acknowledged);
    Ok(group)
}

/// Bob has everything and has seen a part of it.
fn marks(node: &Node, group: u64, seen: &Value) -> anyhow::Result<()> {
    let mut bob = Device::with(node, "bob", WRITER, read::CREDITS);
    let head = bob.inbox().len() as u64;
    let seen_up_to = seen.as_str().context("an id")?.parse()?;
    let newest = match bob.ask(Body::History(chat_wire::frame::HistoryGet {
        conversation: group,
        limit: 1,
        ..Default::default()
    })) {
        Body::HistoryPage(page) => page.events[0].msg_id,
        other => anyhow::bail!("{other:?}"),
    };
    for body in [
        Body::Ack(Ack { inbox_seq: head }),
        Body::Mark(Mark {
            conversation: UserId::of("default", "alice").0,
            seen_up_to,
        }),
        Body::Mark(Mark {
            conversation: group,
            seen_up_to: newest,
        }),
    ] {
        bob.socket.queue(&Frame::new(0, body));
    }
    bob.socket.flush();
    // They are in alice's list when all of it has gone its way.
    let began = Instant::now();
    let mut alice = Device::with(node, "alice", 5, 0);
    loop {
        let Body::ConversationsPage(page) = alice.ask(Body::Conversations(Default::default()))
        else {
            anyhow::bail!("no conversations");
        };
        let of_group = MarksGet {
            group,
            limit: 200,
            ..MarksGet::default()
        };
        let Body::MarksPage(of_group) = alice.ask(Body::Marks(of_group)) else {
            anyhow::bail!("no marks");
        };
        let mut conversations = page.conversations.iter();
        if conversations.any(|one| one.peer_seen_up_to == seen_up_to)
            && of_group.marks.iter().any(|one| one.seen_up_to > 0)
        {
            return Ok(());
        }
        ensure!(began.elapsed() < WITHIN, "marks do not arrive");
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// Nothing is on its way between shards any more.
fn settled(node: &Node) -> anyhow::Result<()> {
    let began = Instant::now();
    loop {
        let status = node.json("/v1/cluster")?;
        let shards = status["shards"].as_array().context("shards")?;
        if shards
            .iter()
            .all(|shard| shard["outbox_entries"].as_u64() == Some(0))
        {
            return Ok(());
        }
        ensure!(
            began.elapsed() < WITHIN,
            "outboxes do not become empty: {status}"
        );
    }
}

/// Plain messages until the log has no room and no flush gets any.
pub(crate) fn stuck(folder: &Path, binary: &Path) -> anyhow::Result<()> {
    let mut node = node(binary, &[&SMALL[2..], &[BUDGET]].concat())?;
    let mut alice = Device::with(&node, "alice", WRITER, 0);
    let mut acknowledged = Vec::new();
    let mut refused = 0;
    while refused < 20 {
        let number = acknowledged.len() as u64;
        ensure!(number < 2_000, "this build does not get stuck");
        let send = json!({ "clientMsgId": id(number), "to": { "name": "bob" } });
        let mut answer = alice.send(&super::with_long_text(send.clone()));
        while let Err(error) = &answer
            && refused < 20
        {
            println!("{error}");
            refused += 1;
            // That build says nothing when it has room again; here it never has.
            std::thread::sleep(Duration::from_millis(100));
            answer = alice.send(&super::with_long_text(send.clone()));
        }
        if let Ok(sent) = answer {
            acknowledged.push(Acknowledged {
                name: "alice".into(),
                send,
                sent,
            });
        }
    }
    node.kill();
    pack(node.data(), &folder.join("stuck.tar.gz"))?;
    let answers = Answers {
        acknowledged,
        everything: Vec::new(),
    };
    keep(folder, "stuck", &answers)
}

pub(crate) fn keep(
    folder: &Path,
    name: &str,
    answers: &impl serde::Serialize,
) -> anyhow::Result<()> {
    let path = folder.join(format!("{name}.json"));
    std::fs::write(&path, serde_json::to_vec_pretty(answers)?)?;
    let packed = Command::new("gzip").arg("-n9").arg(&path).status()?;
    ensure!(packed.success(), "gzip: {packed}");
    Ok(())
}

/// Without the development certificate and the peer key: no key belongs into a repository.
pub(crate) fn pack(folder: &Path, to: &Path) -> anyhow::Result<()> {
    let packed = Command::new("tar")
        .args(["--sparse", "--hole-detection=raw", "--owner=0", "--group=0"])
        .args([
            "--exclude=./tls",
            "--exclude=./CLUSTER-KEY",
            "--exclude=./SECRET",
            "--exclude=./media/signing.key",
            "--sort=name",
            "-C",
        ])
        .arg(folder)
        .arg("-czf")
        .arg(to)
        .arg(".")
        .status()?;
    ensure!(packed.success(), "tar: {packed}");
    Ok(())
}
