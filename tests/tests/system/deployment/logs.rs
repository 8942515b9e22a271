//! The audit log, and logs whose reader has stalled.

use std::{
    fs,
    net::{SocketAddr, TcpListener},
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::Result;
use chat_tests::{
    http,
    node::{Node, Options, signal},
    port::own_port,
    scratch,
    wait::TIMEOUT,
};
use chat_wire::ids::UserId;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::deployment::with_settings;

/// The lines of an audit log, once it has so many.
fn read(node: &Node, path: &Path, count: usize) -> Result<Vec<Value>> {
    let text = || fs::read_to_string(path).unwrap_or_default();
    node.wait_until(TIMEOUT, |_| Ok(text().matches('\n').count() >= count))?;
    assert!(
        !text().contains("zoe") && !text().contains("secret"),
        "{}",
        text()
    );
    text()
        .lines()
        .map(|it| Ok(serde_json::from_str(it)?))
        .collect()
}

const TOKEN: &str = "a-secret-admin-token";

/// A node, the address of its server API, and the path of its audit log.
fn start_audited(folder: &Path) -> Result<(Node, SocketAddr, PathBuf)> {
    let api = SocketAddr::from(([127, 0, 0, 1], own_port()?));
    let (path, token) = (folder.join("audit"), folder.join("token"));
    fs::write(&token, TOKEN)?;
    let node = Node::start_with(with_settings(&[
        "cluster.shards=2",
        &format!("api.listen={api}"),
        &format!("logging.audit={}", path.display()),
        &format!("admin.token_file={}", token.display()),
    ]))?;
    Ok((node, api, path))
}

fn call(address: SocketAddr, key: &str, request: &str, body: &str) -> u16 {
    let (method, path) = request.split_once(' ').expect("a method and a path");
    let (path, key) = (
        path.replace('~', "/server/v1/apps/default"),
        format!("Authorization: Bearer {key}\r\n"),
    );
    http::request(address, method, &path, &key, body.as_bytes())
        .expect("the node answers")
        .status
}

#[test]
fn the_audit_log_says_who_did_what_without_names_texts_or_keys() -> Result<()> {
    let folder = scratch::folder()?;
    let (node, api, path) = start_audited(folder.path())?;
    let message = r#"{"from": "ann", "to": {"user": "zoe"}, "content": {"text": "secret"}}"#;
    assert_eq!(call(api, "chatd_dev", "POST ~/messages", message), 200);
    call(
        api,
        "chatd_00000000000000ab_secret",
        "POST ~/messages",
        message,
    );
    call(
        api,
        "chatd_dev",
        "GET ~/users/ann/conversations/user:zoe/messages?cursor=secret",
        "",
    );
    call(
        api,
        "chatd_dev",
        "PUT ~/users/zoe/sanctions/ban",
        r#"{"reason": "secret"}"#,
    );
    call(api, "chatd_dev", "GET ~/users/zoe/misspelt", "");
    let [ann, zoe] = ["ann", "zoe"].map(|it| UserId::of("default", it).0.to_string());
    let brief = |lines: Vec<Value>| {
        Value::from_iter(
            lines
                .iter()
                .map(|it| json!([it["credential"], it["status"], it["params"]])),
        )
    };
    let lines = read(&node, &path, 4)?;
    assert_eq!(
        lines[2]["route"],
        "/server/v1/apps/{app}/users/{user}/sanctions/{kind}"
    );
    let expected = json!([
        ["00000000000000ab", 401, {}],
        ["dev", 400, {"user": ann, "conversation": zoe}],
        ["dev", 204, {"app": "default", "user": zoe, "kind": "ban"}],
        ["dev", 404, {}],
    ]);
    assert_eq!(brief(lines), expected);

    let rotate = |count| {
        fs::rename(&path, folder.path().join("rotated"))?;
        signal(node.process().unwrap(), Signal::HUP);
        node.wait_until(
            TIMEOUT,
            |it| Ok(it.log().matches("SIGHUP").count() == count),
        )
    };
    rotate(1)?;
    for token in ["a-wrong-secret", TOKEN] {
        call(
            node.admin(),
            token,
            "PATCH /v1/settings",
            r#"{"devices": 9}"#,
        );
    }
    let expected = json!([[null, 401, {}], ["admin.token_file", 200, {"devices": 9}]]);
    assert_eq!(brief(read(&node, &path, 2)?), expected);

    rotate(2)?;
    let key = r#"{"app": "default", "name": "secret", "scopes": ["users:erase"]}"#;
    call(node.admin(), TOKEN, "POST /v1/api-keys", key);
    call(
        api,
        "chatd_dev",
        "POST ~/users/ann/erasures",
        r#"{"messages": true}"#,
    );
    let lines = read(&node, &path, 2)?;
    assert_eq!(lines[0]["params"]["id"].as_str().map(str::len), Some(16));
    assert_eq!(lines[1]["params"]["messages"], true);
    Ok(())
}

#[test]
fn the_audit_log_returns_to_its_path_and_has_the_changed_values() -> Result<()> {
    let folder = scratch::folder()?;
    let (node, api, path) = start_audited(folder.path())?;
    fs::remove_file(&path)?;
    fs::create_dir(&path)?;
    signal(node.process().unwrap(), Signal::HUP);
    node.wait_until(TIMEOUT, |it| {
        call(api, "chatd_dev", "GET ~/users/zoe", "");
        Ok(it.log().contains("stays in its previous file"))
    })?;
    fs::remove_dir(&path)?;
    call(
        node.admin(),
        TOKEN,
        "PUT /v1/retention",
        r#"{"age": "30d", "confirm": true}"#,
    );
    call(
        api,
        "chatd_dev",
        "PATCH ~/permissions",
        r#"{"upload": false}"#,
    );
    call(
        api,
        "chatd_dev",
        "POST ~/users/zoe/tokens",
        r#"{"ttl_seconds": 60}"#,
    );
    let recorded = [
        r#""age":"30d""#,
        r#""permissions":{"upload":false}"#,
        r#""ttl_seconds":60"#,
    ];
    node.wait_until(TIMEOUT, |_| {
        let lines = fs::read_to_string(&path).unwrap_or_default();
        Ok(recorded.iter().all(|it| lines.contains(it)))
    })?;
    Ok(())
}

#[test]
fn no_log_takes_text_that_the_server_does_not_validate() -> Result<()> {
    let folder = scratch::folder()?;
    let (node, api, path) = start_audited(folder.path())?;
    let address = "ab".repeat(32);
    call(
        api,
        "chatd_dev",
        &format!("DELETE ~/files/{address}%2Fzoe.txt"),
        "",
    );
    for request in ["GET /v1/status", "DELETE /v1/api-keys/chatd_a_secret"] {
        call(node.admin(), TOKEN, request, r#"{"zoe": 1}"#);
    }
    let lines = read(&node, &path, 3)?;
    assert_eq!(lines[0]["params"], json!({"file": address[..32]}));
    assert_eq!(lines[1]["params"], json!({}));
    node.wait_until(TIMEOUT, |it| Ok(it.log().contains("/v1/api-keys/{id}")))?;
    Ok(())
}

#[test]
fn changes_are_audited_by_default_and_nothing_is_with_off() -> Result<()> {
    for (file, expected) in [("{}", vec!["PUT"]), ("logging: {audit: off}", vec![])] {
        let api = SocketAddr::from(([127, 0, 0, 1], own_port()?));
        let mut node =
            Node::start_with(Options::with_file(file).set(&[&format!("api.listen={api}")]))?;
        assert_eq!(call(api, "chatd_dev", "PUT ~/users/zoe", "{}"), 200);
        assert_eq!(call(api, "chatd_dev", "GET ~/users/zoe", ""), 200);
        node.terminate()?;
        let log = node.log();
        let lines = log
            .lines()
            .filter_map(|it| serde_json::from_str::<Value>(it).ok());
        let audited = lines.filter(|it| it["audit"].is_string());
        assert_eq!(
            Vec::from_iter(audited.map(|it| it["method"].clone())),
            expected
        );
    }
    Ok(())
}

#[test]
fn a_request_whose_caller_disconnects_is_audited() -> Result<()> {
    let (folder, bucket) = (scratch::folder()?, TcpListener::bind("127.0.0.1:0")?);
    let (path, key) = (folder.path().join("audit"), folder.path().join("key"));
    fs::write(&key, TOKEN)?;
    let node = Node::start_with(with_settings(&[
        "cluster.shards=2",
        &format!("logging.audit={}", path.display()),
        "backup.url=s3://bucket",
        &format!("backup.s3_endpoint=http://{}", bucket.local_addr()?),
        &format!("backup.s3_access_key_file={}", key.display()),
        &format!("backup.s3_secret_key_file={}", key.display()),
    ]))?;
    // The bucket never answers.
    let patience = Duration::from_secs(2);
    assert!(http::request_within(patience, node.admin(), "GET", "/v1/backups", "", b"").is_err());
    let line = read(&node, &path, 1)?.remove(0);
    assert_eq!(
        json!([line["route"], line["status"]]),
        json!(["/v1/backups", null])
    );
    Ok(())
}

#[test]
fn a_node_whose_log_is_never_read_serves_counts_the_dropped_lines_and_exits() -> Result<()> {
    let stalled = r#"mkfifo stalled && exec "$@" 2<>stalled"#;
    let mut node = Node::start_with(Options {
        wrapper: ["sh", "-c", stalled, "sh"].map(Into::into).into(),
        ..with_settings(&["cluster.shards=2", "logging.audit=stderr"])
    })?;
    for _ in 0..9_000 {
        assert_eq!(node.get("/none")?.0, 404);
    }
    assert!(node.metric("chatd_dropped_audit_lines_total")? > 0.0);
    // A shutdown writes log lines.
    assert!(node.terminate()?.success());
    Ok(())
}
