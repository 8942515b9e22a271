//! Tests that tokens, message contents and keys never appear in the most verbose log, in metrics or in
//! errors.

use std::fs;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use chat_tests::{
    frames::{hello, text},
    node::Node,
    scratch,
    websocket::{Client, tls_config},
};
use chat_wire::{
    codec::Encoding,
    frame::{Body, Frame},
};

use crate::edge::{dev, get, start, tokens::Signer};

/// Says HELLO and then something wrong; all that the server says back.
async fn refused(node: &Node, token: &str) -> String {
    let mut client = Client::connect(node, Encoding::Json, false).await;
    client.send(&hello(token)).await;
    let mut output = String::new();
    loop {
        match client.next().await {
            Ok(frame) => {
                output.push_str(&format!("{frame:?}\n"));
                if matches!(frame.body, Some(Body::Welcome(_))) {
                    client.send(&hello(token)).await;
                }
            }
            Err(closed) => return output + &closed.reason,
        }
    }
}

#[tokio::test]
async fn tokens_payloads_and_keys_stand_in_no_metric_no_log_at_trace_level_and_no_error() {
    let folder = scratch::folder().unwrap();
    let (keys, admin) = (folder.path().join("keys.json"), folder.path().join("admin"));
    let (signer, stranger) = (Signer::new("ours"), Signer::new("theirs"));
    fs::write(&keys, &signer.set).unwrap();
    let admin_token = "the-token-of-the-admin-port";
    fs::write(&admin, admin_token).unwrap();
    // A certificate of its own, of which the key is a secret.
    let mut made = dev(&[]);
    tls_config(made.data(), &[]);
    assert!(made.terminate().unwrap().success());
    let tls = made.data().join("tls");
    let node = start(&[
        &format!("auth.jwks_file={}", keys.display()),
        &format!("admin.token_file={}", admin.display()),
        &format!("tls.certificate={}", tls.join("cert.pem").display()),
        &format!("tls.key={}", tls.join("key.pem").display()),
        "tls.allow_plain=true",
        "logging.filter=trace",
    ]);
    let good = signer.token("alice", 600);
    let late = signer.token("late", 0);
    let forged = stranger.token("alice", 600);
    let payload = "a payload that only bob may read";

    let mut errors = String::new();
    for token in [&good, &late, &forged, &format!("{good}x")] {
        errors += &refused(&node, token).await;
    }
    let mut alice = Client::attach(&node, Encoding::Json, &hello(&good)).await;
    alice.send_text(2, "bob", payload).await;
    // Refused with the content in hand.
    alice.send(&text(3, "", payload)).await;
    let refused = alice.answer(3).await;
    assert!(matches!(refused, Body::Error(_)), "{refused:?}");
    errors += &format!("{refused:?}");
    alice.send(&Frame::default()).await;
    alice.close().await;

    let mut output = vec![("errors", errors), ("log", String::new())];
    for path in ["/metrics", "/v1/cluster", "/readyz", "/healthz", "/none"] {
        for header in [
            String::new(),
            "Authorization: Bearer wrong\r\n".to_owned(),
            format!("Authorization: Bearer {admin_token}\r\n"),
        ] {
            output.push((path, get(node.admin(), path, &header).1));
        }
    }
    assert!(
        output
            .iter()
            .any(|(_, text)| text.contains("chatd_logins_total"))
    );
    let key = fs::read_to_string(tls.join("key.pem")).unwrap();
    let key = key.lines().nth(1).unwrap().to_owned();
    let own = fs::read(node.data().join("SECRET")).unwrap();
    let hexadecimal: String = own.iter().map(|byte| format!("{byte:02x}")).collect();
    let signature = |token: &str| token.rsplit('.').next().unwrap().to_owned();
    let secrets = [
        signature(&good),
        signature(&late),
        signature(&forged),
        good.split('.').nth(1).unwrap().to_owned(),
        admin_token.to_owned(),
        payload.to_owned(),
        STANDARD.encode(payload),
        key,
        STANDARD.encode(&own),
        hexadecimal,
    ];
    // Once all is over: the log has the most.
    let log = node.log();
    output[1].1 = log;
    for (place, text) in &output {
        assert!(!text.is_empty(), "{place} says nothing");
        for secret in &secrets {
            assert!(
                !text.contains(secret.as_str()),
                "{secret} stands in {place}"
            );
        }
    }
}
