//! The web chat on the client port. The tests in `web/tests` drive it with a browser.

use std::io::Read as _;

use chat_tests::{http::request, node::workspace};

use crate::edge::{dev, get};

#[test]
fn a_development_node_serves_every_file_of_the_page_with_a_strict_policy() {
    let node = dev(&[]);
    let folder = workspace().join("chatd/page");
    let fetch = |method, path: &str, headers: &str| {
        request(node.address(), method, path, headers, b"").unwrap()
    };
    for entry in std::fs::read_dir(&folder).unwrap().map(Result::unwrap) {
        let name = entry.file_name().into_string().unwrap();
        let path = format!("/{}?as=alice", name.trim_end_matches("index.html"));
        let response = fetch("GET", &path, "Accept-Encoding: gzip;q=0\r\n");
        assert_eq!(response.status, 200, "{path}");
        assert!(response.body == std::fs::read(entry.path()).unwrap());
        let policy = response.header("Content-Security-Policy");
        assert!(policy.starts_with("default-src 'none'; script-src 'self';"));

        let cached = format!("If-None-Match: \"x\", {}\r\n", response.header("ETag"));
        let cached = fetch("GET", &path, &cached);
        assert!(cached.status == 304 && cached.body.is_empty(), "{cached:?}");
    }
    let config = get(node.address(), "/config.json", "").1;
    assert!(config.ends_with(r#"{"dev":true}"#), "{config}");
    let head = fetch("HEAD", "/", "");
    assert!(head.status == 200 && head.body.is_empty());
    assert_eq!(fetch("POST", "/", "").status, 405);
    assert_eq!(get(node.address(), "/page/app.js", "").0, 404);
    let (status, response) = get(node.address(), "/", "Upgrade: websocket\r\n");
    assert!(status == 404 && response.contains("/v1/ws"), "{response}");

    let compressed = fetch("GET", "/app.js", "Accept-Encoding: br, gzip\r\n").body;
    let mut script = Vec::new();
    let mut body = flate2::read::GzDecoder::new(&compressed[..]);
    body.read_to_end(&mut script).unwrap();
    assert!(script == std::fs::read(folder.join("app.js")).unwrap());
}

#[test]
fn the_setting_turns_the_page_off() {
    let node = dev(&["edge.web=false"]);
    assert_eq!(get(node.address(), "/", "").0, 404);
    assert_eq!(get(node.address(), "/app.js", "").0, 404);
}
