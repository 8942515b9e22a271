//! Tests signed tokens against a real node: keys from a file or a URL, key reloads, and tokens that expire
//! during a session.

use std::{
    fs,
    io::{Read as _, Write as _},
    net::TcpListener,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU32, Ordering},
    },
    time::{SystemTime, UNIX_EPOCH},
};

use chat_tests::{frames::hello, node::Node, scratch, websocket::Client};
use chat_wire::{codec::Encoding, frame::Body};
use jsonwebtoken::{Algorithm, EncodingKey, Header, encode, jwk::Jwk};
use serde_json::json;

use crate::edge::{assert_exit, options, run_at, start};

pub(crate) struct Signer {
    kid: &'static str,
    key: EncodingKey,
    pub(crate) set: String,
}

impl Signer {
    pub(crate) fn new(kid: &'static str) -> Self {
        let pair = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let key = EncodingKey::from_ec_der(&pair.serialize_der());
        let mut jwk = Jwk::from_encoding_key(&key, Algorithm::ES256).unwrap();
        jwk.common.key_id = Some(kid.into());
        Self {
            kid,
            key,
            set: json!({"keys": [jwk]}).to_string(),
        }
    }

    pub(crate) fn token(&self, name: &str, seconds: u64) -> String {
        self.sign(&json!({"sub": name, "iss": "us", "aud": "chat", "exp": now_s() + seconds}))
    }

    fn sign(&self, claims: &serde_json::Value) -> String {
        let mut header = Header::new(Algorithm::ES256);
        header.kid = Some(self.kid.into());
        encode(&header, claims, &self.key).unwrap()
    }
}

fn now_s() -> u64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap()
        .as_secs()
}

/// A node that reads this signer's key from a file, and that file.
fn trusting(signer: &Signer) -> (Node, std::path::PathBuf) {
    let mut node = Node::prepare(options(&["auth.jwks_file=keys.json"])).unwrap();
    let file = node.folder().join("keys.json");
    fs::write(&file, &signer.set).unwrap();
    node.restart().unwrap();
    (node, file)
}

async fn send_hello(node: &Node, token: &str) -> Result<Client, u16> {
    let mut client = Client::connect(node, Encoding::Json, false).await;
    client.send(&hello(token)).await;
    match client.body().await {
        Body::Welcome(_) => Ok(client),
        Body::Error(_) => Err(client.closed().await.code),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn keys_in_a_file_are_read_again_while_the_node_runs() {
    let (old, new) = (Signer::new("old"), Signer::new("new"));
    let (node, file) = trusting(&old);
    let mut alice = send_hello(&node, &old.token("alice", 600)).await.unwrap();
    assert_eq!(
        send_hello(&node, &new.token("alice", 600)).await.err(),
        Some(4200)
    );
    assert_eq!(send_hello(&node, "dev:alice").await.err(), Some(4200));
    assert_eq!(send_hello(&node, "").await.err(), Some(4200));

    fs::write(&file, &new.set).unwrap();
    node.until(|| node.log().contains("read new keys"));
    let mut carol = send_hello(&node, &new.token("carol", 600)).await.unwrap();
    assert_eq!(alice.closed().await.code, 4201);
    assert_eq!(
        send_hello(&node, &old.token("bob", 600)).await.err(),
        Some(4200)
    );
    // Broken keys change nothing, and do not end a session.
    fs::write(&file, "{").unwrap();
    node.until(|| node.log().contains("the old keys stay in use"));
    assert!(send_hello(&node, &new.token("bob", 600)).await.is_ok());
    carol.send_text(2, "carol", "still here").await;
    fs::write(&file, r#"{"keys": []}"#).unwrap();
    assert_eq!(carol.closed().await.code, 4201);
    assert!(
        !node.log().contains(&new.token("bob", 600)[..40]),
        "no token in the log"
    );
}

#[tokio::test]
async fn a_token_that_expires_ends_its_session() {
    let signer = Signer::new("a");
    let (node, _) = trusting(&signer);
    let mut alice = send_hello(&node, &signer.token("alice", 2)).await.unwrap();
    alice
        .until(|body| matches!(body, Body::TokenExpiring(_)).then_some(()))
        .await;
    assert_eq!(alice.error().await, 201);
    assert_eq!(alice.closed().await.code, 4201);
}

#[tokio::test]
async fn a_token_that_is_expired_for_another_audience_unsigned_or_mistyped_is_refused() {
    use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
    let signer = Signer::new("a");
    let (node, _) = trusting(&signer);
    let exp = now_s() + 600;
    let good = json!({"sub": "alice", "aud": "chat", "exp": exp});
    let unsigned = [json!({"alg": "none", "typ": "JWT"}), good.clone()]
        .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
        .join(".")
        + ".";
    let cases = [
        // More than a clock may be wrong.
        (
            json!({"sub": "alice", "aud": "chat", "exp": exp - 4200}),
            4201,
        ),
        (json!({"sub": "alice", "aud": "shop", "exp": exp}), 4202),
        (json!({"sub": true, "aud": "chat", "exp": exp}), 4200),
        (json!({"sub": "alice", "aud": "chat", "exp": "soon"}), 4200),
        (json!({"sub": "alice", "aud": "chat"}), 4200),
    ];
    for (claims, code) in cases {
        let refused = send_hello(&node, &signer.sign(&claims)).await.err();
        assert_eq!(refused, Some(code), "{claims}");
    }
    assert_eq!(send_hello(&node, &unsigned).await.err(), Some(4200));
    assert!(send_hello(&node, &signer.sign(&good)).await.is_ok());
}

/// An address that answers with what it is told to.
fn serve(answer: Arc<Mutex<String>>, asked: Arc<AtomicU32>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/jwks.json", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let Ok(mut stream) = stream else { continue };
            let mut request = [0; 4096];
            drop(stream.read(&mut request));
            // Web application firewalls do the same.
            if !String::from_utf8_lossy(&request).contains("user-agent: chatd/") {
                continue;
            }
            asked.fetch_add(1, Ordering::SeqCst);
            drop(stream.write_all(answer.lock().unwrap().as_bytes()));
        }
    });
    url
}

fn ok(body: &str) -> String {
    format!(
        "HTTP/1.1 200 OK\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}",
        body.len()
    )
}

#[tokio::test]
async fn keys_at_an_address_are_fetched_and_a_redirect_is_not_followed() {
    let signer = Signer::new("a");
    let redirect = "HTTP/1.1 302 Found\r\nLocation: http://127.0.0.1:1/evil\r\nContent-Length: 0\r\nConnection: close\r\n\r\n";
    let (answer, asked) = (
        Arc::new(Mutex::new(redirect.to_owned())),
        Arc::new(AtomicU32::new(0)),
    );
    let url = serve(Arc::clone(&answer), Arc::clone(&asked));
    let url = format!("auth.jwks_url={url}");
    let node = Node::spawn(options(&[&url, "auth.issuer=us"])).unwrap();
    node.wait_listening();
    node.until(|| node.log().contains("redirects are not followed"));
    // It runs, and logins can be tried again later; a node without keys was ready for clients.
    node.until(|| {
        node.get("/readyz")
            .unwrap()
            .1
            .contains("no keys for tokens yet")
    });
    assert_eq!(
        send_hello(&node, &signer.token("alice", 600)).await.err(),
        Some(4603)
    );
    *answer.lock().unwrap() = ok(&signer.set);
    let before = asked.load(Ordering::SeqCst);
    node.until(|| asked.load(Ordering::SeqCst) > before);
    node.until(|| node.get("/readyz").unwrap().0 == 200);
    let mut tries = 0;
    while send_hello(&node, &signer.token("alice", 600))
        .await
        .is_err()
    {
        tries += 1;
        assert!(tries < 10_000, "{}", node.log());
    }
}

#[test]
fn an_address_without_tls_is_refused() {
    let folder = scratch::folder().unwrap();
    let data = folder.path().join("data").display().to_string();
    assert_exit(
        run_at(
            &data,
            &[
                "--set=auth.issuer=us",
                "--set=auth.jwks_url=http://keys.example.com/jwks.json",
            ],
        ),
        1,
        &["only https://"],
    );
}

#[tokio::test]
async fn an_unknown_key_is_final_only_after_a_fresh_fetch() {
    let [old, new, foreign] = ["old", "new", "foreign"].map(Signer::new);
    let answer = Arc::new(Mutex::new(ok(&old.set)));
    let asked = Arc::new(AtomicU32::new(0));
    let url = serve(Arc::clone(&answer), Arc::clone(&asked));
    let node = start(&[&format!("auth.jwks_url={url}"), "auth.issuer=us"]);
    node.until(|| node.get("/readyz").unwrap().0 == 200);
    *answer.lock().unwrap() = ok(&new.set);
    let began = std::time::Instant::now();
    assert!(send_hello(&node, &new.token("alice", 600)).await.is_ok());
    // A foreign key is retryable during the cooldown and final after the next fetch.
    let token = foreign.token("alice", 600);
    while send_hello(&node, &token).await.err() == Some(4603) {
        assert!(began.elapsed().as_secs() < 60, "{}", node.log());
        tokio::time::sleep(std::time::Duration::from_millis(250)).await;
    }
    assert_eq!(asked.load(Ordering::SeqCst), 3);
    assert_eq!(
        node.metric("chatd_logins_total{reason=\"BAD_TOKEN\"}")
            .unwrap(),
        1.0
    );
    assert_eq!(node.log().matches("token_unknown_key").count(), 1);
}

#[tokio::test]
async fn an_empty_key_set_from_a_provider_withdraws_no_key() {
    let signer = Signer::new("a");
    let answer = Arc::new(Mutex::new(ok(&signer.set)));
    let url = serve(Arc::clone(&answer), Arc::default());
    let node = start(&[&format!("auth.jwks_url={url}"), "auth.issuer=us"]);
    node.until(|| node.get("/readyz").unwrap().0 == 200);
    *answer.lock().unwrap() = ok(r#"{"keys": []}"#);
    let foreign = Signer::new("b").token("alice", 600);
    assert_eq!(send_hello(&node, &foreign).await.err(), Some(4603));
    node.until(|| node.log().contains("no usable key"));
    assert!(send_hello(&node, &signer.token("alice", 600)).await.is_ok());
}

#[tokio::test]
async fn an_unknown_key_is_retryable_while_the_key_set_cannot_be_loaded() {
    let (old, new) = (Signer::new("old"), Signer::new("new"));
    let (node, file) = trusting(&old);
    fs::write(&file, "").unwrap();
    let token = new.token("alice", 600);
    assert_eq!(send_hello(&node, &token).await.err(), Some(4603));
    assert!(
        node.get("/v1/refusals")
            .unwrap()
            .1
            .contains("keys.json: it is empty")
    );
    fs::write(&file, &new.set).unwrap();
    assert!(send_hello(&node, &token).await.is_ok());
}

#[tokio::test]
async fn a_refused_token_is_reported_with_the_setting_that_governs_it() {
    let folder = scratch::folder().unwrap();
    let file = folder.path().join("keys.json");
    let signer = Signer::new("a");
    fs::write(&file, &signer.set).unwrap();
    let keys = format!("auth.jwks_file={}", file.display());
    let node = start(&[&keys, "auth.issuer=us", "auth.token_bytes=96Ki"]);
    let token = |issuer: &str, audience: &str, padding: usize| {
        signer.sign(&json!({"sub": "alice", "iss": issuer, "aud": audience,
            "exp": now_s() + 600, "roles": "r".repeat(padding)}))
    };
    assert!(
        send_hello(&node, &token("us", "chat", 70_000))
            .await
            .is_ok()
    );
    for (token, code, expected) in [
        (token("us/", "chat", 0), 4200, ["auth.issuer", "us/"]),
        (token("us", "mail", 0), 4202, ["auth.audience", "mail"]),
        (
            token("us", "chat", 75_000),
            4200,
            ["auth.token_bytes", "98304"],
        ),
        (
            token("us", "chat", 90_000),
            4101,
            ["auth.token_bytes", "106496"],
        ),
    ] {
        assert_eq!(send_hello(&node, &token).await.err(), Some(code));
        for text in [node.log(), node.get("/v1/refusals").unwrap().1] {
            assert!(expected.iter().all(|it| text.contains(it)), "{text}");
            assert!(!text.contains(&token[token.len() - 20..]), "{text}");
        }
    }
}

/// An HTTPS server whose self-signed certificate no node trusts.
fn serve_untrusted_tls() -> String {
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let key = made.signing_key.serialize_der().try_into().unwrap();
    let config = chat_tests::tls::server().with_no_client_auth();
    let config = config.with_single_cert(vec![made.cert.der().clone()], key);
    let config = Arc::new(config.unwrap());
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("https://{}/", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut tls = rustls::ServerConnection::new(Arc::clone(&config)).unwrap();
            drop(tls.complete_io(&mut stream));
        }
    });
    url
}

#[test]
fn each_failure_to_fetch_keys_is_reported_with_its_own_cause() {
    let folder = scratch::folder().unwrap();
    let ca = folder.path().join("ca.pem");
    let other = rcgen::generate_simple_self_signed(["other".to_owned()]).unwrap();
    fs::write(&ca, other.cert.pem()).unwrap();
    let answers = |text: String| serve(Arc::new(Mutex::new(text)), Arc::default());
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    // A socket that is bound but does not listen refuses connections.
    let closed = tokio::net::TcpSocket::new_v4().unwrap();
    closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let at = |address: std::io::Result<_>| -> String {
        let address: std::net::SocketAddr = address.unwrap();
        format!("http://{address}/")
    };
    for (url, expected) in [
        (serve_untrusted_tls(), "certificate is not trusted"),
        (at(closed.local_addr()), "Connection refused"),
        (at(silent.local_addr()), "auth.jwks_timeout_ms"),
        (answers(ok("<html>")), "it is a web page"),
        (answers(ok(&" ".repeat(2_000))), "auth.jwks_bytes"),
    ] {
        let url_setting = format!("auth.jwks_url={url}");
        let ca_setting = format!("auth.jwks_ca_file={}", ca.display());
        let settings = [
            &url_setting,
            &ca_setting,
            "auth.issuer=us",
            "auth.jwks_bytes=1Ki",
            "auth.jwks_timeout_ms=1s",
        ];
        let node = Node::spawn(options(&settings)).unwrap();
        node.wait_listening();
        node.until(|| node.get("/v1/refusals").unwrap().1.contains(expected));
        let log = node.log();
        assert_contains!(log, &url, expected);
    }
}
