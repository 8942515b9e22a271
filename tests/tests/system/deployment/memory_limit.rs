//! A node in a real cgroup lives within the cgroup's limit.

use std::{
    io::Write as _,
    net::{SocketAddr, TcpStream},
    thread,
};

use anyhow::Result;
use chat_tests::{
    cgroup::Cgroup,
    http,
    node::{Node, Options},
    port::own_port,
    skip::skipped,
    wait::TIMEOUT,
};
use serde_json::{Value, json};

use crate::deployment::with_settings;

fn cgroup(limit_mib: u64) -> Option<Cgroup> {
    let skip = |error: &anyhow::Error| {
        skipped(
            thread::current().name().unwrap_or_default(),
            &format!("cannot create a memory cgroup: {error}"),
        )
    };
    Cgroup::create(limit_mib).inspect_err(skip).ok()
}

fn options(wrapper: Option<&Cgroup>, settings: &[&str]) -> Result<(Options, SocketAddr)> {
    let api = SocketAddr::from(([127, 0, 0, 1], own_port()?));
    let own = [
        "log.volume_bytes=2Gi",
        "cluster.shards=16",
        "api.requests_per_second=0",
        &format!("api.listen={api}"),
    ];
    let wrapper = wrapper.map(Cgroup::wrapper).unwrap_or_default();
    Ok((
        Options {
            wrapper,
            // Files on tmpfs would count against the limit.
            small_storage: false,
            ..with_settings(&own).set(settings)
        },
        api,
    ))
}

fn call(api: SocketAddr, method: &str, path: &str, body: &str) -> Result<(u16, Value)> {
    let (path, key) = (
        format!("/server/v1/apps/default/{path}"),
        "Authorization: Bearer chatd_dev\r\n",
    );
    let answer = http::request_within(TIMEOUT, api, method, &path, key, body.as_bytes())?;
    Ok((answer.status, serde_json::from_str(&answer.text())?))
}

/// Nearly 2 MiB, with one message for each of 32 users.
fn batch() -> String {
    let message = |to| json!({"from": format!("shop{to}"), "to": {"user": format!("user{to}")}, "content": {"text": "x".repeat(60_000)}});
    json!({"messages": Vec::from_iter((0..32).map(message))}).to_string()
}

#[test]
fn the_memory_budget_follows_the_limit_of_a_parent_cgroup() -> Result<()> {
    let Some(cgroup) = cgroup(400) else {
        return Ok(());
    };
    let ignored = ["edge.memory_request_bytes=64Mi", "edge.memory_bytes=2Gi"];
    let node = Node::start_with(options(Some(&cgroup), &ignored)?.0)?;
    assert_eq!(
        node.metric("chatd_memory_limit_bytes")?,
        f64::from(300 << 20)
    );
    assert_contains!(node.log(), &format!(" cache_bytes={}", (300 << 20) / 16));
    Ok(())
}

#[test]
fn a_node_with_too_little_memory_says_how_much_it_needs() -> Result<()> {
    let Some(cgroup) = cgroup(128) else {
        return Ok(());
    };
    let mut node = Node::spawn(options(Some(&cgroup), &["cluster.shards=1024"])?.0)?;
    assert_eq!(node.wait_exit(TIMEOUT)?.code(), Some(1));
    assert_contains!(
        node.log(),
        "is 128 MiB, but with 1024 shards a node needs at least 256 MiB"
    );
    Ok(())
}

#[test]
fn the_stored_shards_decide_how_much_memory_a_node_needs() -> Result<()> {
    let Some(cgroup) = cgroup(128) else {
        return Ok(());
    };
    let mut node = Node::start_with(options(None, &["cluster.shards=256"])?.0)?;
    node.terminate()?;
    *node.options_mut() = options(Some(&cgroup), &[])?.0;
    node.launch()?;
    assert_eq!(node.wait_exit(TIMEOUT)?.code(), Some(1));
    assert_contains!(node.log(), "with 256 shards a node needs at least 136 MiB");
    Ok(())
}

#[test]
fn a_higher_setting_than_the_stored_shards_needs_no_more_memory() -> Result<()> {
    let Some(cgroup) = cgroup(128) else {
        return Ok(());
    };
    let (first, api) = options(None, &["log.file_bytes=4Mi", "log.budget_bytes=32Mi"])?;
    let mut node = Node::start_with(first)?;
    // These are more than the WAL holds, so the manifest gets a checkpoint.
    for _ in 0..24 {
        assert_eq!(call(api, "POST", "messages/batch", &batch())?.0, 200);
    }
    node.terminate()?;
    // After an upgrade, nothing shows that the setting has changed.
    std::fs::remove_file(node.data().join("SETTINGS"))?;
    *node.options_mut() = options(Some(&cgroup), &["cluster.shards=256"])?.0;
    node.restart()
}

#[test]
fn a_burst_of_batches_above_the_limit_is_shed_and_the_node_recovers() -> Result<()> {
    let Some(cgroup) = cgroup(192) else {
        return Ok(());
    };
    let ((options, api), body) = (options(Some(&cgroup), &[])?, batch());
    let node = Node::start_with(options)?;
    let post = || call(api, "POST", "messages/batch", &body);
    let answers = thread::scope(|scope| {
        [(); 150]
            .map(|()| scope.spawn(post))
            .map(|it| it.join().unwrap())
    });
    assert_eq!(cgroup.oom_kills()?, 0);
    let is_shed =
        |(status, body): &(u16, Value)| *status == 429 && body["error"]["code"] == "OVERLOADED";
    assert!(answers.iter().flatten().any(is_shed));
    node.wait_until(TIMEOUT, |_| Ok(post()?.0 == 200))?;
    assert_contains!(
        node.get("/metrics")?.1,
        "chatd_memory_part_bytes{part=\"request_bodies\"} 0\n"
    );
    Ok(())
}

#[test]
fn a_body_of_many_small_objects_takes_little_memory() -> Result<()> {
    let Some(cgroup) = cgroup(128) else {
        return Ok(());
    };
    let (options, api) = options(Some(&cgroup), &[])?;
    let _node = Node::start_with(options)?;
    let body = format!(r#"{{"parts": [[{}0]]}}"#, r#"{"":0},"#.repeat(290_000));
    let (status, answer) = call(api, "POST", "import/check", &body)?;
    assert_eq!((status, &answer["faults"][0]["index"]), (200, &json!(0)));
    Ok(())
}

#[test]
fn pages_that_are_not_read_stay_within_their_share() -> Result<()> {
    let (options, api) = options(None, &["edge.memory_bytes=128Mi"])?;
    let node = Node::start_with(options)?;
    // JSON takes six bytes for each of these characters.
    let message =
        json!({"from": "ann", "to": {"user": "bob"}, "content": {"text": "\u{1}".repeat(60_000)}});
    for _ in 0..4 {
        assert_eq!(call(api, "POST", "messages", &message.to_string())?.0, 200);
    }
    let page = "users/bob/conversations/user:ann/messages";
    let request = format!(
        "GET /server/v1/apps/default/{page} HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer chatd_dev\r\n\r\n"
    );
    let mut unread = Vec::new();
    while call(api, "GET", page, "")?.0 != 429 {
        assert!(unread.len() < 60, "no read is refused");
        let mut connection = TcpStream::connect(api)?;
        // The kernel's buffers take the first few pages.
        connection.write_all(request.repeat(16).as_bytes())?;
        unread.push(connection);
    }
    assert_eq!(call(api, "GET", "users/bob/unread", "")?.0, 200);
    drop(unread);
    node.wait_until(TIMEOUT, |_| Ok(call(api, "GET", page, "")?.0 == 200))
}

#[test]
fn a_wal_from_a_larger_limit_is_refused_with_the_limit_that_replays_it() -> Result<()> {
    let Some(small) = cgroup(112) else {
        return Ok(());
    };
    let ((options, api), body) = (options(None, &[])?, batch());
    let mut node = Node::prepare(options)?;
    node.launch_with(&["shards.memory_bytes=1Gi", "shards.flush_bytes=1Gi"])?;
    node.wait_ready(TIMEOUT)?;
    for _ in 0..24 {
        assert_eq!(call(api, "POST", "messages/batch", &body)?.0, 200);
    }
    node.kill();
    node.options_mut().wrapper = small.wrapper();
    node.launch()?;
    assert_eq!(node.wait_exit(TIMEOUT)?.code(), Some(1));
    let log = node.log();
    let (_, needed) = log
        .split_once("needs a memory limit of at least ")
        .expect(&log);
    let enough = Cgroup::create(needed.split_once(' ').unwrap().0.parse()?)?;
    for cgroup in [&enough, &small] {
        node.options_mut().wrapper = cgroup.wrapper();
        node.restart()?;
        node.wait_until(TIMEOUT, |node| {
            Ok((1.0..3e7).contains(&node.metric("chatd_memory_part_bytes{part=\"logs\"}")?))
        })?;
        for user in 0..32 {
            // The node refuses reads until the overload monitor sees that the replay's memory is free.
            node.wait_until(TIMEOUT, |_| {
                let (status, unread) = call(api, "GET", &format!("users/user{user}/unread"), "")?;
                let is_refused = matches!(status, 429 | 503);
                assert!(is_refused || unread["messages"] == 24, "{unread}");
                Ok(!is_refused)
            })?;
        }
        node.terminate()?;
    }
    Ok(())
}
