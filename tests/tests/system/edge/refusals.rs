//! Refused clients appear in the log and at `/v1/refusals`, under the address that a proxy forwards.

use std::io::{Read as _, Write as _};

use chat_admin::{CertificateState, RefusalReport, Refusals};
use chat_tests::{
    frames::hello,
    node::Node,
    scratch,
    websocket::{Client, tls_config},
};
use chat_wire::codec::Encoding;

use crate::edge::{dev, get, unauthenticated::from};

const PROXY: [u8; 4] = [127, 0, 0, 1];
const UNTRUSTED: [u8; 4] = [127, 0, 0, 2];
/// Each address gets one connection at a time, and only [`PROXY`] is trusted.
const ONE_EACH: [&str; 3] = [
    "edge.trusted_proxies=127.0.0.1",
    "edge.handshakes_per_address=1",
    "edge.handshake_timeout_ms=60000",
];

fn request(headers: &str) -> String {
    chat_tests::socket::upgrade_request("/v1/ws", headers)
}

/// Sends bytes, and returns the HTTP status (0 for none) and the open connection.
fn send(node: &Node, source: [u8; 4], bytes: impl AsRef<[u8]>) -> (u16, std::net::TcpStream) {
    let mut stream = from(source, node.address());
    drop(stream.write_all(bytes.as_ref()));
    let mut line = [0; "HTTP/1.1 101".len()];
    drop(stream.read_exact(&mut line));
    let status = String::from_utf8_lossy(&line[9..]).parse().unwrap_or(0);
    (status, stream)
}

fn reported(node: &Node) -> Refusals {
    let (_, response) = node.get("/v1/refusals").unwrap();
    serde_json::from_str(&response).unwrap()
}

/// Waits until the admin API and the log both have the cause, with its setting.
fn refusal(node: &Node, cause: &str, setting: &str) -> RefusalReport {
    let find = || {
        reported(node)
            .refusals
            .into_iter()
            .find(|it| it.cause == cause)
    };
    let is_line = |line: &str| line.contains(&format!("\"{cause}\"")) && line.contains(setting);
    node.until(|| find().is_some() && node.log().lines().any(is_line));
    let report = find().unwrap();
    assert_eq!(report.setting, setting);
    report
}

#[test]
fn a_repeated_refusal_is_counted_and_logged_once() {
    let node = dev(&[]);
    for _ in 0..20 {
        let foreign = request("Origin: https://other.example\r\n");
        assert_eq!(send(&node, UNTRUSTED, foreign).0, 403);
    }
    let report = refusal(&node, "origin", "dev");
    assert_eq!(
        (report.count, report.client),
        (20, Some("127.0.0.2".into()))
    );
    assert_eq!(node.log().matches("clients are refused").count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_stage_of_a_connection_reports_its_refusals() {
    let node = dev(&["edge.handshake_timeout_ms=1000", "edge.max_connections=8"]);
    let _silent = from(UNTRUSTED, node.address());
    // A TLS record with the fatal alert unknown_ca, after the start of a handshake.
    let mut alerted = from(PROXY, node.address());
    let record = b"\x16\x03\x01\x00\x01\x01\x15\x03\x01\x00\x02\x02\x30";
    alerted.write_all(record).unwrap();
    drop(alerted.read_to_end(&mut Vec::new()));
    refusal(&node, "tls_handshake", "tls.certificate");
    let mut client = Client::connect(&node, Encoding::Proto, false).await;
    client.send(&hello("")).await;
    assert_eq!(client.error().await, 200);
    assert!(refusal(&node, "hello_refused", "").detail.contains("token"));
    refusal(&node, "handshake_timeout", "edge.handshake_timeout_ms");
    node.until(|| node.metric("chatd_newcomers").unwrap() == 0.0);
    let mut sessions = Vec::new();
    for number in 0..8 {
        sessions.push(Client::hello(&node, &format!("user{number}")).await);
    }
    assert_eq!(send(&node, UNTRUSTED, request("")).0, 503);
    refusal(&node, "max_connections", "edge.max_connections");
}

#[test]
fn large_cookies_pass_up_to_the_setting_on_both_ports() {
    let cookie = format!("Cookie: a={}\r\n", "c".repeat(60_000));
    let node = dev(&[]);
    assert_eq!(send(&node, PROXY, request(&cookie)).0, 101);
    assert_eq!(get(node.admin(), "/healthz", &cookie).0, 200);

    let cookie = format!("Cookie: a={}\r\n", "c".repeat(20_000));
    let node = dev(&[
        "edge.http_header_bytes=8192",
        "admin.http_header_bytes=8192",
    ]);
    assert_eq!(send(&node, PROXY, request(&cookie)).0, 431);
    refusal(&node, "http_header_size", "edge.http_header_bytes");
    assert_ne!(get(node.admin(), "/healthz", &cookie).0, 200);
    refusal(&node, "admin_header_size", "admin.http_header_bytes");
}

#[test]
fn limits_apply_to_the_address_that_a_trusted_proxy_forwards() {
    let node = dev(&ONE_EACH);
    let forwarded = |source, client: &str| {
        send(
            &node,
            source,
            request(&format!("X-Forwarded-For: {client}\r\n")),
        )
    };
    let first = forwarded(PROXY, "192.0.2.1");
    assert_eq!(first.0, 101);
    assert_eq!(forwarded(PROXY, "192.0.2.7, 192.0.2.1").0, 429);
    let report = refusal(&node, "address_handshakes", "edge.handshakes_per_address");
    assert_eq!(report.client.as_deref(), Some("192.0.2.1"));
    assert_eq!(forwarded(PROXY, "192.0.2.2").0, 101);
    assert_eq!(
        forwarded(UNTRUSTED, "192.0.2.1").0,
        101,
        "its header is ignored"
    );
    drop(first);
    node.until(|| node.metric("chatd_newcomers").unwrap() == 0.0);
    assert_eq!(forwarded(PROXY, "192.0.2.1").0, 101);
}

#[test]
fn x_forwarded_for_counts_under_tls_only_if_the_setting_says_so() {
    let forged = request("Origin: https://other.example\r\nX-Forwarded-For: 192.0.2.1\r\n");
    for (setting, uses_tls, client) in [
        (None, true, "127.0.0.1"),
        (Some("edge.forwarded_for=true"), true, "192.0.2.1"),
        (Some("edge.forwarded_for=false"), false, "127.0.0.1"),
    ] {
        let node = dev(&[&ONE_EACH[..], setting.as_slice()].concat());
        if uses_tls {
            let (config, name) = (tls_config(node.data(), &[]), "localhost".try_into());
            let tls = rustls::ClientConnection::new(config.into(), name.unwrap()).unwrap();
            let mut stream = rustls::StreamOwned::new(tls, from(PROXY, node.address()));
            stream.write_all(forged.as_bytes()).unwrap();
            stream.read_exact(&mut [0]).unwrap();
        } else {
            assert_eq!(send(&node, PROXY, &forged).0, 403);
        }
        let report = refusal(&node, "origin", "dev");
        assert_eq!(report.client.as_deref(), Some(client), "{setting:?}");
    }
}

#[test]
fn the_proxy_protocol_is_accepted_from_trusted_proxies_only() {
    let v1 = b"PROXY TCP4 192.0.2.1 192.0.2.9 4711 443\r\n".as_slice();
    let v2 = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\xc0\0\x02\x01\xc0\0\x02\x09\x12\x67\x01\xbb";
    let health_check = b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0";
    let with = |header: &[u8]| [header, request("").as_bytes()].concat();
    let node = dev(&[&ONE_EACH[..], &["edge.proxy_protocol=true"]].concat());
    let first = send(&node, PROXY, with(v1));
    assert_eq!(first.0, 101);
    assert_eq!(send(&node, PROXY, with(v2)).0, 0, "it is the same client");
    let report = refusal(&node, "address_handshakes", "edge.handshakes_per_address");
    assert_eq!(report.client.as_deref(), Some("192.0.2.1"));
    for header in [&b""[..], b"PROXY UNKNOWN\r\n", health_check] {
        assert_eq!(send(&node, PROXY, with(header)).0, 101);
    }
    let refused = |node: &Node, source, header: &[u8], cause: &str| {
        assert_eq!(send(node, source, with(header)).0, 0);
        let detail = refusal(node, "proxy_protocol", "edge.proxy_protocol").detail;
        assert_contains!(detail, cause);
    };
    refused(&node, UNTRUSTED, v1, "outside edge.trusted_proxies");
    refused(&node, PROXY, b"PROXY TCP4 nonsense\r\n", "malformed");
    refused(&node, PROXY, &b"PROXY ".repeat(50), "malformed");
    refused(&dev(&[]), PROXY, v2, "edge.proxy_protocol is false");
}

#[test]
fn an_expired_certificate_is_reported_until_it_is_renewed() {
    let folder = scratch::folder().unwrap();
    let [certificate, key] = ["cert.pem", "key.pem"].map(|name| folder.path().join(name));
    let pair = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    std::fs::write(&key, pair.serialize_pem()).unwrap();
    let issue = |year| {
        let mut parameters = rcgen::CertificateParams::default();
        parameters.not_after = rcgen::date_time_ymd(year, 1, 1);
        std::fs::write(&certificate, parameters.self_signed(&pair).unwrap().pem()).unwrap();
    };
    issue(2001);
    let node = dev(&[
        &format!("tls.certificate={}", certificate.display()),
        &format!("tls.key={}", key.display()),
    ]);
    let state = || reported(&node).certificates[0].state;
    assert_eq!(state(), CertificateState::Expired);
    node.until(|| node.log().contains("a certificate has expired"));
    issue(3001);
    node.until(|| state() == CertificateState::Valid);
}

#[tokio::test]
async fn by_default_an_idle_websocket_is_pinged_before_a_proxy_closes_it() {
    let node = dev(&[]);
    let mut client = Client::connect(&node, Encoding::Proto, false).await;
    client.send(&hello("dev:alice")).await;
    assert!(client.welcome().await.heartbeat_ms * 3 / 2 < 40_000);
}
