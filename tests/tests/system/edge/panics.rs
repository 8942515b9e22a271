//! Tests how a node handles panics, which are injected into each thread of the real binary, into a log
//! entry and into a connection's task.

use std::{fs, path::Path};

use chat_tests::{
    frames::{is_sent, text},
    members::advises,
    node::{DRAINED_WITHIN, Node, Options},
    scratch,
    websocket::Client,
};

use crate::edge::{options, stderr_of, stopped::shard_of};

const PLANTED: &str = "CHATD_PLANTED_PANIC";
/// `EX_SOFTWARE`.
const PANICKED: i32 = 70;

/// The options of a node with an injected panic.
fn panicking(planted: &str) -> Options {
    Options {
        environment: vec![(PLANTED.into(), planted.into())],
        ..options(&["dev=true"])
    }
}

fn note(data: &Path) -> String {
    fs::read_to_string(data.join("PANIC")).unwrap()
}

/// Two names whose inboxes are in other shards.
fn names() -> (String, String) {
    let user = |number: u32| format!("user-{number}");
    let first = user(0);
    let other = (1..)
        .map(user)
        .find(|name| shard_of(name) != shard_of(&first))
        .unwrap();
    (first, other)
}

#[test]
fn a_panic_in_any_thread_exits_the_node_with_a_reason() {
    for thread in ["shards-0", "log", "flush", "pool", "reader-2"] {
        let folder = scratch::folder().unwrap();
        let (code, output) =
            stderr_of(panicking(&format!("thread:{thread}")).with_data(folder.path()));
        assert_eq!(code, PANICKED, "{thread}: {output}");
        // Others go on until the process has ended, and may say something in between.
        let mut lines = output.lines();
        let last = lines.rfind(|line| line.contains("the node exits at once"));
        let last = last.unwrap_or_default();
        assert!(
            last.contains("noted=true")
                && last.contains(thread)
                && last.contains("planted in a thread"),
            "{thread}: {output}"
        );
        assert_contains!(note(folder.path()), thread);
    }
}

#[tokio::test]
async fn a_shard_that_panics_twice_at_a_position_stays_down_there_and_the_others_serve() {
    let (bob, carol) = names();
    let planted = format!("apply:{}:12", shard_of(&bob));
    let mut node = Node::start_with(panicking(&planted)).unwrap();
    let mut alice = Client::hello(&node, &carol).await;
    let mut acknowledged = 0;
    for req in 2.. {
        alice.send(&text(req, &bob, &format!("{req}"))).await;
        if !sent(&mut alice).await {
            break;
        }
        acknowledged += 1;
    }
    assert!(acknowledged > 0);
    assert_eq!(
        node.wait_exit(DRAINED_WITHIN).unwrap().code(),
        Some(PANICKED),
        "{}",
        node.log()
    );

    // The entry is in the log: the next start comes to it again.
    let (code, output) = stderr_of(panicking(&planted).with_data(node.data()));
    assert_eq!(code, PANICKED, "{output}");
    // The replay's batch can end at a later entry.
    let (_, place) = output.rsplit_once(", position ").unwrap();
    let (position, _) = place.split_once(')').unwrap();
    assert!(position.parse::<u64>().unwrap() >= 12, "{output}");

    node.launch().unwrap();
    node.wait_listening();
    let down = format!("panicked twice at position {position},");
    node.until(|| {
        let (status, text) = node.get("/readyz").unwrap();
        status == 503 && text.contains(&down) && !text.contains("do not serve yet")
    });
    assert_eq!(
        node.get("/healthz").unwrap().0,
        200,
        "a restart repairs nothing"
    );
    let cluster = node.get("/v1/cluster").unwrap().1;
    assert!(cluster.contains(&down) && cluster.contains("planted in an entry"));
    advises(&node, &[&down, "delete the file PANIC"]).unwrap();
    let mut alice = Client::hello(&node, &carol).await;
    alice.send_text(2, &carol, "to another shard").await;
    drop(alice);
    assert!(node.terminate().unwrap().success());

    // Nothing is lost: without the defect, and when it is told to try again, all is there.
    fs::remove_file(node.data().join("PANIC")).unwrap();
    node.options_mut().environment.clear();
    node.restart().unwrap();
    let mut bob = Client::resume(&node, &bob).await;
    let texts = bob.texts(acknowledged).await;
    assert!(texts.len() >= acknowledged);
    assert!(
        texts
            .iter()
            .zip(2..)
            .all(|(text, req)| *text == format!("{req}"))
    );
}

/// Whether the next answer is SENT; false if the node is gone.
async fn sent(client: &mut Client) -> bool {
    while let Ok(frame) = client.next().await {
        if frame.body.and_then(is_sent).is_some() {
            return true;
        }
    }
    false
}

#[tokio::test]
async fn a_panic_in_a_connections_task_ends_that_connection_and_its_session_alone() {
    let node = Node::start_with(panicking("user:mallory")).unwrap();
    let mut alice = Client::hello(&node, "alice").await;
    let mut mallory = Client::hello(&node, "mallory").await;
    let sessions = || {
        let cluster = node.get("/v1/cluster").unwrap().1;
        let status: serde_json::Value = serde_json::from_str(&cluster).unwrap();
        let shards = status["shards"].as_array().unwrap();
        shards
            .iter()
            .map(|shard| shard["sessions"].as_u64().unwrap())
            .sum::<u64>()
    };
    node.until(|| sessions() == 2);
    mallory.send(&text(2, "alice", "what has the defect")).await;
    while mallory.next().await.is_ok() {}
    node.until(|| node.metric("chatd_task_panics_total").unwrap() == 1.0);
    node.until(|| sessions() == 1);
    let closed = "chatd_connections_closed_total{transport=\"websocket\",reason=\"panic\"}";
    assert_eq!(node.metric(closed).unwrap(), 1.0);
    assert_contains!(node.log(), "planted in a connection");
    alice.send_text(2, "bob", "others go on").await;
    let health = node.get("/healthz").unwrap();
    assert_eq!(health.0, 200, "{}", health.1);
    assert!(!note(node.data()).contains("planted"));
}

#[test]
fn the_liveness_probe_passes_during_recovery() {
    let folder = scratch::folder().unwrap();
    // A start opens this file once the log is read, and waits for somebody to read it.
    let pipe = folder.path().join("pipe");
    let mode = rustix::fs::Mode::RUSR | rustix::fs::Mode::WUSR;
    rustix::fs::mknodat(rustix::fs::CWD, &pipe, rustix::fs::FileType::Fifo, mode, 0).unwrap();
    let trace = format!("log.trace_writes={}", pipe.display());
    let options = options(&["dev=true", &trace]);
    let mut starting = Node::spawn(options).unwrap();
    starting.until(|| starting.log().contains("the admin port answers"));
    assert_eq!(starting.get("/healthz").unwrap().0, 200);
    let (status, output) = starting.get("/readyz").unwrap();
    assert_eq!(status, 503);
    assert_contains!(output, "data directory is being opened");
    assert_eq!(starting.get("/v1/cluster").unwrap().0, 503);
    assert_eq!(starting.get("/metrics").unwrap().0, 200);
    let reader = fs::File::open(pipe).unwrap();
    starting.until(|| starting.get("/readyz").unwrap().0 == 200);
    drop(reader);
    starting.terminate().unwrap();
}
