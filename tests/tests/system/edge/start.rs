//! Tests how a node starts, refuses to start and shuts down.

use std::{fs, net::TcpListener};

use chat_tests::{frames::texts, node::DRAINED_WITHIN, scratch, websocket::Client};
use chat_wire::frame::Body;
use rustix::process::Signal;

use crate::edge::{assert_exit, dev, get, run, run_at};

fn path(folder: &tempfile::TempDir, name: &str) -> String {
    folder.path().join(name).display().to_string()
}

#[test]
fn without_a_way_to_check_tokens_it_refuses_to_start() {
    let folder = scratch::folder().unwrap();
    assert_exit(
        run(&["--data", &path(&folder, "data")]),
        2,
        &["auth.jwks_file", "--dev"],
    );
    assert!(!folder.path().join("data").exists(), "nothing was written");
}

#[test]
fn dev_is_refused_off_loopback() {
    assert_exit(
        run(&["--dev", "--listen", "0.0.0.0:7443"]),
        2,
        &["loopback"],
    );
}

#[test]
fn a_wrong_settings_file_is_refused_with_key_line_and_nearest_name() {
    let folder = scratch::folder().unwrap();
    fs::write(
        folder.path().join("chatd.yaml"),
        "dev: true\nedge:\n  max_conections: 5\n",
    )
    .unwrap();
    assert_exit(
        run(&["--config", &path(&folder, "chatd.yaml")]),
        2,
        &[
            "line 3",
            "`edge.max_conections`",
            "did you mean `edge.max_connections`",
        ],
    );
}

#[test]
fn a_port_in_use_is_named_with_its_setting() {
    let folder = scratch::folder().unwrap();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let port = address.split(':').next_back().unwrap();
    for (flag, setting) in [("--listen", "listen"), ("--admin-listen", "admin.listen")] {
        let data = path(&folder, "data");
        assert_exit(
            run_at(&data, &["--dev", flag, &address]),
            1,
            &[port, "in use by another process", setting],
        );
    }
}

#[test]
fn another_chatd_on_the_same_port_is_noticed() {
    let node = dev(&[]);
    let folder = scratch::folder().unwrap();
    assert_exit(
        run_at(
            path(&folder, "data"),
            &["--dev", "--listen", &node.address().to_string()],
        ),
        1,
        &["in use by another process"],
    );
}

#[test]
fn a_data_directory_in_use_is_refused() {
    let node = dev(&[]);
    let data = node.data().display().to_string();
    assert_exit(
        run_at(&data, &["--dev"]),
        1,
        &["in use by another process", "--data"],
    );
    assert_eq!(node.get("/readyz").unwrap().0, 200, "the first one goes on");
}

#[test]
fn a_data_directory_that_cannot_be_written_is_refused() {
    let folder = scratch::folder().unwrap();
    fs::write(folder.path().join("file"), "").unwrap();
    let data = path(&folder, "file/data");
    assert_exit(run_at(&data, &["--dev"]), 1, &["cannot be written"]);
}

#[tokio::test]
async fn sigterm_tells_clients_takes_nobody_new_and_exits_0() {
    let mut node = dev(&[
        "edge.drain_timeout_ms=20000",
        "edge.reconnect_within_ms=1234",
    ]);
    let mut alice = Client::hello(&node, "alice").await;
    alice.send_text(2, "bob", "before").await;
    node.signal(Signal::TERM);
    let goaway = alice.until(variant!(Body::Goaway)).await;
    assert_eq!(goaway.reconnect_within_ms, 1234);
    node.until(|| node.get("/readyz").unwrap().1.contains("draining"));
    assert!(
        std::net::TcpStream::connect(node.address()).is_err()
            || get(node.address(), "/", "").0 != 101
    );
    // Those who are there can still finish.
    alice.send_text(3, "bob", "while it drains").await;
    alice.close().await;
    assert_eq!(
        node.wait_exit(DRAINED_WITHIN).unwrap().code(),
        Some(0),
        "{}",
        node.log()
    );
}

#[tokio::test]
async fn a_client_that_stays_is_closed_as_going_away_when_the_drain_is_over() {
    let mut node = dev(&["edge.drain_timeout_ms=100"]);
    let mut alice = Client::hello(&node, "alice").await;
    node.signal(Signal::TERM);
    assert_eq!(alice.closed().await.code, 4605);
    assert_eq!(
        node.wait_exit(DRAINED_WITHIN).unwrap().code(),
        Some(0),
        "{}",
        node.log()
    );
}

#[tokio::test]
async fn what_was_acknowledged_is_there_after_a_kill() {
    let mut node = dev(&[]);
    let mut alice = Client::hello(&node, "alice").await;
    alice.send_text(2, "bob", "survives").await;
    node.kill();
    node.restart().unwrap();
    let mut bob = Client::resume(&node, "bob").await;
    assert_eq!(bob.until(texts).await, ["survives"]);
}

#[test]
fn the_documentation_of_settings_can_be_printed() {
    let (code, output) = run(&["--print-configuration"]);
    let page = chat_tests::node::workspace().join("docs/reference/configuration.md");
    assert_eq!((code, output), (0, fs::read_to_string(page).unwrap()));
}

#[tokio::test]
async fn logs_in_json_hold_neither_tokens_nor_texts() {
    let node = dev(&["logging.format=json", "logging.filter=trace"]);
    let mut alice = Client::hello(&node, "alice-secret-token").await;
    alice.send_text(2, "bob", "a-secret-text").await;
    alice.close().await;
    node.until(|| {
        node.metric("chatd_connections{transport=\"websocket\"}")
            .unwrap()
            == 0.0
    });
    let log = node.log();
    assert!(
        log.lines().count() > 0 && log.lines().all(|line| line.starts_with('{')),
        "{log}"
    );
    assert!(
        !log.contains("dev:alice-secret-token") && !log.contains("a-secret-text"),
        "{log}"
    );
    let metrics = node.get("/metrics").unwrap().1;
    assert!(!metrics.contains("alice-secret-token") && !metrics.contains("a-secret-text"));
}
