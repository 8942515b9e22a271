//! Tests that a replaced key stops working while the node runs.

use std::fs;

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use chat_tests::{frames::hello, http, node::Node, scratch, wait::until, websocket::Client};
use chat_wire::{codec::Encoding, frame::Body};
use rcgen::{KeyPair, PKCS_ED25519};
use serde_json::json;

use super::backend::{one_node, text};
use super::json_client::User;

/// A key set as the Kubernetes operator writes it, whose key IDs are not those of the server API.
fn key_set(keys: &[&KeyPair]) -> String {
    let keys = keys.iter().map(|key| {
        let x = URL_SAFE_NO_PAD.encode(key.public_key_raw());
        json!({"kty": "OKP", "crv": "Ed25519", "kid": x, "x": x, "chatd_own": true})
    });
    json!({"keys": Vec::from_iter(keys)}).to_string()
}

async fn is_accepted(node: &Node, token: &str) -> bool {
    let mut client = Client::connect(node, Encoding::Json, false).await;
    client.send(&hello(token)).await;
    matches!(client.body().await, Body::Welcome(_))
}

#[tokio::test]
async fn a_replaced_signing_key_verifies_tokens_only_while_the_key_set_lists_it() {
    let folder = scratch::folder().unwrap();
    let [key_file, set_file] = ["signing.pem", "keys.json"].map(|it| folder.path().join(it));
    let [old, unlisted, new] = [(); 3].map(|()| KeyPair::generate_for(&PKCS_ED25519).unwrap());
    fs::write(&key_file, old.serialize_pem()).unwrap();
    fs::write(&set_file, key_set(&[&new, &old])).unwrap();
    let settings = [
        format!("api.signing_key_file={}", key_file.display()),
        format!("auth.jwks_file={}", set_file.display()),
    ];
    let (node, api) = one_node(folder.path(), &settings.each_ref().map(String::as_str));
    let issue = || text(&api.post("/users/ann/tokens", json!({}))["token"]).to_owned();
    let header = |token: &str| token.split('.').next().map(str::to_owned);
    let of_old = issue();
    let mut open = Client::attach(&node, Encoding::Json, &hello(&of_old)).await;

    let sign_with = |key: &KeyPair| {
        let before = issue();
        fs::write(&key_file, key.serialize_pem()).unwrap();
        until("the next key signs", || header(&issue()) != header(&before));
    };
    sign_with(&unlisted);
    let token = api.post("/users/bob/tokens", json!({}));
    let mut other = Client::attach(&node, Encoding::Json, &hello(text(&token["token"]))).await;
    sign_with(&new);
    assert_eq!(other.closed().await.code, 4201);
    open.send_text(2, "ann", "still open").await;
    let mut open = Client::attach(&node, Encoding::Json, &hello(&of_old)).await;

    fs::write(&set_file, key_set(&[&new])).unwrap();
    node.wait_for_log("read new keys").unwrap();
    assert_eq!(open.closed().await.code, 4201);
    assert!(!is_accepted(&node, &of_old).await);

    fs::write(&key_file, "no key").unwrap();
    node.wait_for_log("the old signing key stays in use")
        .unwrap();
    assert!(is_accepted(&node, &issue()).await);
}

#[test]
fn the_signed_urls_of_a_media_folder_end_with_its_key() {
    let folder = scratch::folder().unwrap();
    let (node, _) = one_node(folder.path(), &[]);
    let path = User::connect(&node, "ann", 1).upload(&node, 1, json!({"mimeType": "text/plain"}));
    let get = |path: &str| http::request(node.address(), "GET", path, "", b"").unwrap();
    let sign = || format!("/v1/media/{}", get(&path).header("location"));
    let signed = sign();
    assert_eq!(get(&signed).status, 200);
    fs::remove_file(node.data().join("media/signing.key")).unwrap();
    assert_eq!([get(&signed).status, get(&sign()).status], [403, 200]);
}
