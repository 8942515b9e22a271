//! Tests a node with a low file descriptor limit while unauthenticated clients hold connections open.

use std::{io::Read as _, net::TcpStream};

use chat_tests::{
    node::{Node, Options},
    wait::SHORT_TIMEOUT,
    websocket::Client,
};
use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit};

use crate::edge::{assert_exit, dev, options, stderr_of};

/// What the node may open.
const FILES: usize = 1_000;

/// The options of a node that a shell starts with a lower hard limit.
fn limited(files: usize, settings: &[&str]) -> Options {
    let script = format!("ulimit -n {files} && exec \"$0\" \"$@\"");
    Options {
        wrapper: vec!["/bin/sh".into(), "-c".into(), script.into()],
        ..options(settings)
    }
}

#[tokio::test]
async fn unauthenticated_connections_cannot_exhaust_file_descriptors() {
    let options = limited(
        FILES,
        &[
            "dev=true",
            "edge.handshake_timeout_ms=60000",
            "shards.flush_bytes=65536",
            "limits.sends_per_second=1000000",
            "limits.sends_burst=1000000",
        ],
    );
    let node = Node::start_with(options).unwrap();
    let mut alice = Client::hello(&node, "alice").await;
    // Idle ones: they say nothing, and would take more than the node may open.
    let idle: Vec<_> = (0..FILES + 300)
        .filter_map(|_| TcpStream::connect(node.address()).ok())
        .collect();
    assert!(idle.len() > FILES);
    let open = || {
        std::fs::read_dir(format!("/proc/{}/fd", node.process().unwrap()))
            .unwrap()
            .count()
    };
    // A tenth of the places waits for valid tokens: unauthenticated connections meet their own bound first.
    node.until(|| {
        node.metric("chatd_connections_refused_total{reason=\"handshakes\"}")
            .unwrap()
            > 0.0
    });
    assert!(open() < FILES, "{}", open());
    // It commits, flushes, and answers who looks after it.
    let long = "x".repeat(8_000);
    let mut req = 1;
    let flushed = || {
        let cluster = node.get("/v1/cluster").unwrap().1;
        cluster.contains("\"flushed\":") && {
            let mut positions = cluster.split("\"flushed\":").skip(1);
            positions.any(|rest| !rest.starts_with("0,"))
        }
    };
    while !flushed() {
        req += 1;
        alice.send_text(req, "bob", &long).await;
    }
    assert_eq!(node.get("/readyz").unwrap().0, 200);
    assert_eq!(node.get("/healthz").unwrap().0, 200);
    assert_contains!(node.log(), "the file descriptor limit allows only");
    drop(idle);
}

#[test]
fn a_limit_that_leaves_nothing_for_clients_is_refused_with_what_would_do() {
    assert_exit(
        stderr_of(limited(256, &["dev=true"])),
        1,
        &["may open 256 files", "ulimit -n"],
    );
}

#[test]
fn idle_admin_connections_are_evicted_for_probes() {
    let node = dev(&[]);
    let mut idle: Vec<_> = (0..200)
        .map(|_| TcpStream::connect(node.admin()).unwrap())
        .collect();
    for _ in 0..10 {
        assert_eq!(node.get("/healthz").unwrap().0, 200);
    }
    let sockets = node.get("/metrics").unwrap().1;
    assert_contains!(sockets, "chatd_connections_refused_total{reason=\"admin\"}");
    // The oldest was closed for those who came, not by a timeout.
    idle[0].set_read_timeout(Some(SHORT_TIMEOUT)).unwrap();
    assert_eq!(idle[0].read(&mut [0]).unwrap_or(0), 0);
}

#[test]
fn a_head_that_never_ends_is_not_waited_for_at_the_admin_port() {
    use std::io::Write as _;
    let node = dev(&[]);
    let mut slow = TcpStream::connect(node.admin()).unwrap();
    slow.write_all(b"GET /healthz HTTP/1.1\r\nHost: loc")
        .unwrap();
    slow.set_read_timeout(Some(SHORT_TIMEOUT)).unwrap();
    let mut rest = Vec::new();
    slow.read_to_end(&mut rest).unwrap();
    // One that is kept after an answer is not kept for ever.
    let mut kept = TcpStream::connect(node.admin()).unwrap();
    kept.write_all(b"GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n")
        .unwrap();
    kept.set_read_timeout(Some(SHORT_TIMEOUT)).unwrap();
    rest.clear();
    kept.read_to_end(&mut rest).unwrap();
    assert!(String::from_utf8(rest).unwrap().contains("200 OK"));
}

#[tokio::test]
async fn a_flush_without_a_free_file_descriptor_is_reported() {
    let node = dev(&["shards.flush_bytes=65536"]);
    let mut alice = Client::hello(&node, "alice").await;
    // The certificate is read again and again, which would say the same.
    std::fs::remove_dir_all(node.data().join("tls")).unwrap();
    let is_free = |number: &u64| {
        std::fs::read_link(format!("/proc/{}/fd/{number}", node.process().unwrap())).is_err()
    };
    // What it has open now, and no more.
    let limit = Rlimit {
        current: (0..1 << 20).find(is_free),
        ..getrlimit(Resource::Nofile)
    };
    let process = Pid::from_raw(node.process().unwrap().cast_signed());
    let before = prlimit(process, Resource::Nofile, limit).unwrap();
    for req in 2..5 {
        alice.send_text(req, "bob", &"x".repeat(30_000)).await;
    }
    node.until(|| node.log().contains("reserve of file descriptors"));
    prlimit(process, Resource::Nofile, before).unwrap();
    assert!(node.metric("chatd_descriptors_exhausted").unwrap() > 0.0);
}

/// A request that waits for its body can be evicted like an idle connection.
#[test]
fn stalled_request_bodies_do_not_block_probes() {
    use std::io::Write as _;
    let node = dev(&[]);
    let begin = |_| {
        let mut slow = TcpStream::connect(node.admin()).unwrap();
        slow.set_read_timeout(Some(SHORT_TIMEOUT)).unwrap();
        let head = "POST /v1/cluster HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n\
                    Content-Length: 9\r\nExpect: 100-continue\r\n\r\n";
        slow.write_all(head.as_bytes()).unwrap();
        slow.read_exact(&mut [0; "HTTP/1.1 100 Continue".len()])
            .unwrap();
        slow
    };
    let slow: Vec<_> = (0..32).map(begin).collect();
    assert_eq!(node.get("/healthz").unwrap().0, 200);
    let was_late = |mut slow: &TcpStream| {
        let mut rest = String::new();
        slow.read_to_string(&mut rest).unwrap();
        rest.contains("408")
    };
    assert!(!was_late(&slow[0]), "the oldest is evicted");
    assert!(was_late(&slow[31]));
}
