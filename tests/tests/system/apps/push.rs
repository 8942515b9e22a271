//! Tests Web Push and `push.needed` on real nodes, with a push service on loopback.

use std::collections::BTreeSet;

use aws_lc_rs::{
    aead::{AES_128_GCM, Aad, LessSafeKey, Nonce, UnboundKey},
    agreement::{self, ECDH_P256, PrivateKey, UnparsedPublicKey},
    hmac,
};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use chat_client::{
    Client, Config, Token,
    frame::{WebPush, push_subscribe::To, target},
};
use chat_tests::{node::Node, scratch, socket::Socket, wait::until};
use chat_wire::frame::{self, Body};
use jsonwebtoken::{Algorithm, DecodingKey, Validation};
use serde_json::{Value, json};

use crate::apps::backend::{Api, Endpoint, Received, message, one_node, text, three_nodes};

const AUTH: [u8; 16] = [7; 16];

/// Decrypts as a browser does, with the HMAC steps that RFC 8291 lists in section 3.4.
fn decrypt(browser: &PrivateKey, message: &[u8]) -> Value {
    let mac = |key: &[u8], parts: &[&[u8]]| {
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), &parts.concat())
            .as_ref()
            .to_vec()
    };
    let (salt, server, own) = (
        &message[..16],
        &message[21..86],
        browser.compute_public_key().unwrap(),
    );
    let peer = UnparsedPublicKey::new(&ECDH_P256, server);
    let shared = agreement::agree(browser, peer, (), |it| Ok(it.to_vec())).unwrap();
    let material = mac(
        &mac(&AUTH, &[&shared]),
        &[b"WebPush: info\0", own.as_ref(), server, &[1]],
    );
    let derive = |label: &[u8]| {
        mac(
            &mac(salt, &[&material]),
            &[b"Content-Encoding: ", label, &[0, 1]],
        )
    };
    let key = LessSafeKey::new(UnboundKey::new(&AES_128_GCM, &derive(b"aes128gcm")[..16]).unwrap());
    let nonce = Nonce::try_assume_unique_for_key(&derive(b"nonce")[..12]).unwrap();
    let mut record = message[86..].to_vec();
    let padded = key.open_in_place(nonce, Aad::empty(), &mut record).unwrap();
    serde_json::from_slice(padded.strip_suffix(&[2]).unwrap()).unwrap()
}

fn verify_vapid(received: &Received, public_key: &[u8], origin: &str) {
    let (token, key) = received.headers["authorization"]
        .strip_prefix("vapid t=")
        .unwrap()
        .split_once(", k=")
        .unwrap();
    assert_eq!(URL_SAFE_NO_PAD.decode(key).unwrap(), public_key);
    let mut validation = Validation::new(Algorithm::ES256);
    validation.set_audience(&[origin]);
    let claims =
        jsonwebtoken::decode::<Value>(token, &DecodingKey::from_ec_der(public_key), &validation);
    assert_eq!(claims.unwrap().claims["sub"], "mailto:ops@example.com");
}

#[track_caller]
fn assert_done(answer: &Body) {
    assert!(matches!(answer, Body::Done(_)), "{answer:?}");
}

fn settings(folder: &std::path::Path) -> [String; 3] {
    let vapid = folder.join("vapid.pem");
    std::fs::write(
        &vapid,
        rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
            .unwrap()
            .serialize_pem(),
    )
    .unwrap();
    [
        format!("push.vapid_key_file={}", vapid.display()),
        "push.contact=mailto:ops@example.com".into(),
        "push.allow_private=true".into(),
    ]
}

fn subscribe_browser(node: &Node, user: &str, device: u64, endpoint: String) {
    let key = PrivateKey::generate(&ECDH_P256).unwrap();
    let to = Some(To::Web(WebPush {
        endpoint,
        p256dh: key.compute_public_key().unwrap().as_ref().to_vec().into(),
        auth: AUTH.to_vec().into(),
    }));
    let (mut socket, _) = Socket::device(node, user, device);
    assert_done(&socket.ask(2, Body::PushSubscribe(frame::PushSubscribe { to })));
}

/// Mentions Bob and Carol in groups and channels that both have muted. Carol mutes mentions in her whole account,
/// and Bob blocks Dave. Returns the ids of the messages of which Bob is to be notified (R141).
fn mention_in_muted_groups(api: &Api, bob: &mut Socket, carol: &mut Socket) -> Vec<Value> {
    let set = |socket: &mut Socket, conversation, key: &str| {
        let set = frame::AccountDataSet {
            conversation,
            key: key.into(),
            value: "1".into(),
        };
        assert_done(&socket.ask(4, Body::AccountDataSet(set)));
    };
    set(carol, 0, "mute_mentions");
    let to = Some(target::To::Name("dave".into()));
    let (user, blocked) = (Some(frame::Target { to }), true);
    assert_done(&bob.ask(5, Body::Block(frame::Block { user, blocked })));
    let mut notified = Vec::new();
    for (channel, mutes_mentions) in [(false, false), (false, true), (true, false), (true, true)] {
        let members = ["bob", "carol", "dave"];
        let group =
            json!({"name": "muted", "owner": "alice", "members": members, "channel": channel});
        let group = api.post("/groups", group)["id"].take();
        let id = text(&group).parse().unwrap();
        set(bob, id, "muted");
        set(carol, id, "muted");
        if mutes_mentions {
            set(bob, id, "mute_mentions");
        }
        let post = |from: &str, mentions: &[&str], thread: &Value| {
            let new = json!({"from": from, "to": {"group": group}, "content": {"text": "hi"}, "mentions": mentions, "thread": thread});
            api.post("/messages", new)["id"].take()
        };
        let root = post("alice", &["bob", "carol"], &Value::Null);
        let reply = post("alice", &["bob", "carol"], &root);
        post("alice", &["dave"], &root);
        post("dave", &["bob"], &Value::Null);
        if !mutes_mentions {
            notified.extend([root, reply]);
        }
    }
    notified
}

#[test]
fn push_services_that_hang_throttle_or_refuse_affect_only_their_own_devices() {
    let folder = scratch::folder().unwrap();
    let [key, contact, private] = settings(folder.path());
    let (node, api) = one_node(
        folder.path(),
        &[&key, &contact, &private, "cluster.shards=1"],
    );
    let [service, throttling, failing, refusing] = [201, 429, 503, 403].map(Endpoint::start);
    for device in 1..=10 {
        subscribe_browser(
            &node,
            "slow",
            device,
            format!("{}/hanging/{device}", service.url),
        );
    }
    subscribe_browser(&node, "alice", 1, format!("{}/shared", service.url));
    for (device, endpoint) in (1..).zip([&service, &throttling, &failing, &refusing]) {
        subscribe_browser(&node, "bob", device, format!("{}/shared", endpoint.url));
    }
    let flood = vec![message("carol", "slow", "hello"); 128];
    api.post("/messages/batch", json!({"messages": flood}));
    for to in ["alice", "bob", "bob"] {
        api.post("/messages", message("carol", to, "hello"));
    }

    until("both messages were retried", || {
        failing.received().len() >= 4
    });
    let (shared, hanging): (Vec<_>, Vec<_>) =
        (service.received().into_iter()).partition(|it| it.path == "/shared");
    assert!(hanging.len() < 128 * 10 / 2, "bob has waited for the flood");
    assert_eq!((shared.len(), refusing.received().len()), (2, 2));
    assert!((1..=2).contains(&throttling.received().len()));
    assert_eq!(
        shared[0].headers["authorization"],
        hanging[0].headers["authorization"]
    );
    let found = api.chatctl(&node, &["doctor"]);
    let cause = format!("Web Push ({}) notifications fail: HTTP 403", refusing.url);
    assert!(found.contains(&cause), "{found}");
    let log = node.log();
    assert_eq!(log.matches("Status403").count(), 1, "{log}");
    assert!(
        log.contains(&refusing.url) && !log.contains("/shared"),
        "{log}"
    );
}

#[test]
fn devices_that_do_not_acknowledge_are_notified() {
    let folder = scratch::folder().unwrap();
    let [key, contact, private] = settings(folder.path());
    let (nodes, apis) = three_nodes(folder.path(), &[&key, &contact, &private]);
    let (service, ended, backend) = (
        Endpoint::start(201),
        Endpoint::start(410),
        Endpoint::start(200),
    );
    apis[0].put(
        "/webhooks/push",
        json!({"url": backend.url, "events": ["push.needed"]}),
    );
    let browser = PrivateKey::generate(&ECDH_P256).unwrap();
    let web = |endpoint: String| {
        let p256dh = browser
            .compute_public_key()
            .unwrap()
            .as_ref()
            .to_vec()
            .into();
        To::Web(WebPush {
            endpoint,
            p256dh,
            auth: AUTH.to_vec().into(),
        })
    };
    let subscribe = |socket: &mut Socket, to| {
        socket.ask(
            2,
            Body::PushSubscribe(frame::PushSubscribe { to: Some(to) }),
        )
    };

    // This device stays connected and silent, like a phone that is suspended.
    let (mut silent, welcome) = Socket::device(&nodes[0], "bob", 1);
    assert!(welcome.capabilities.contains(&"push".into()));
    assert!(matches!(
        subscribe(&mut silent, web("no URL".into())),
        Body::Error(_)
    ));
    assert_done(&subscribe(
        &mut silent,
        web(format!("{}/silent", service.url)),
    ));
    assert_done(&subscribe(
        &mut Socket::device(&nodes[1], "bob", 2).0,
        web(ended.url.clone()),
    ));
    assert_done(&subscribe(
        &mut Socket::device(&nodes[1], "bob", 3).0,
        web(format!("{}/revoked", service.url)),
    ));
    apis[1].ok("DELETE", "/users/bob/devices/3", Value::Null);
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let config = Config::new(nodes[2].websocket().parse().unwrap(), Token::dev("bob"), 4);
        let (client, _events) = Client::connect(config).await.unwrap();
        client
            .push_subscribe(web(format!("{}/unsubscribed", service.url)))
            .await
            .unwrap();
        client.push_unsubscribe().await.unwrap();
        client.close().await;
    });
    apis[2].chatctl(
        &nodes[2],
        &["--as", "bob", "push", "subscribe", "apns", "a1b2"],
    );
    let muted = apis[0].put("/users/muted", json!({}));
    let mute = frame::AccountDataSet {
        conversation: text(&muted["id"]).parse().unwrap(),
        key: "muted".into(),
        value: "1".into(),
    };
    assert_done(&silent.ask(3, Body::AccountDataSet(mute)));

    let (mut carol, _) = Socket::device(&nodes[1], "carol", 1);
    assert_done(&subscribe(
        &mut carol,
        web(format!("{}/carol", service.url)),
    ));

    apis[0].put("/users/alice", json!({"display_name": "Alice Adams"}));
    let mut quiet = message("alice", "bob", "quiet");
    quiet["silent"] = true.into();
    apis[0].post("/messages", quiet);
    apis[1].post("/messages", message("muted", "bob", "muted"));
    let sent = apis[2].post("/messages", message("alice", "bob", &"é".repeat(200)));

    let pushed = service.wait_for("the silent device is notified", |_| true);
    verify_vapid(&pushed, &welcome.push_public_key, &service.url);
    assert_eq!(
        (
            &*pushed.headers["content-encoding"],
            &*pushed.headers["ttl"]
        ),
        ("aes128gcm", "86400")
    );
    let notification = decrypt(&browser, &pushed.body);
    assert_eq!(notification["sender"]["display_name"], "Alice Adams");
    assert_eq!(
        (&notification["msg_id"], text(&notification["preview"])),
        (&sent["id"], &*"é".repeat(128))
    );
    let needed = backend.wait_for("push.needed arrives", |_| true).json();
    assert_eq!(
        (text(&needed["type"]), text(&needed["data"]["token"])),
        ("push.needed", "a1b2")
    );
    assert_eq!(
        (
            &needed["data"]["msg_id"],
            text(&needed["data"]["recipient"]["name"])
        ),
        (&sent["id"], "bob")
    );

    // The webhook follows the command that has deleted the subscription which answered 410.
    let attempts = ended.received().len();
    let mentions = mention_in_muted_groups(&apis[0], &mut silent, &mut carol);
    let direct = apis[0].post("/messages", message("alice", "carol", "after the mentions"));
    let channel = json!({"name": "news", "owner": "alice", "members": ["bob"], "channel": true});
    let channel = apis[0].post("/groups", channel);
    let [_, later] = [json!([]), json!(["bob"])].map(|mentions| {
        let new = json!({"from": "alice", "to": {"group": channel["id"]}, "content": {"text": "news"}, "mentions": mentions});
        apis[0].post("/messages", new)
    });
    until("the second round is over", || {
        backend
            .received()
            .iter()
            .map(|it| it.json()["data"].clone())
            .any(|it| it["msg_id"] == later["id"] && it["preview"] == "")
    });
    assert!(attempts > 0 && ended.received().len() == attempts);
    let of_bob = mentions.iter().chain([&sent["id"], &later["id"]]);
    let mut expected: BTreeSet<_> = of_bob.map(|id| format!("/silent {id}")).collect();
    expected.insert(format!("/carol {}", direct["id"]));
    let pushed = || -> BTreeSet<_> {
        let name = |it: &Received| format!("{} {}", it.path, decrypt(&browser, &it.body)["msg_id"]);
        service.received().iter().map(name).collect()
    };
    until("the mentions are notified", || {
        pushed().is_superset(&expected)
    });
    assert_eq!(pushed(), expected);
}

#[test]
fn a_retry_is_dropped_once_the_device_has_a_newer_notification() {
    let folder = scratch::folder().unwrap();
    let [key, contact, private] = settings(folder.path());
    let (node, api) = one_node(folder.path(), &[&key, &contact, &private]);
    // The messages are encrypted, so only its length tells the older one apart.
    fn is_older(push: &Received) -> bool {
        push.body.len() > 400
    }
    let service =
        Endpoint::deciding(|_, push| (if is_older(push) { 503 } else { 201 }, String::new()));
    let witness = Endpoint::start(503);
    subscribe_browser(&node, "bob", 1, service.url.clone());
    subscribe_browser(&node, "bob", 2, witness.url.clone());
    api.post("/messages", message("alice", "bob", &"o".repeat(256)));
    api.post("/messages", message("alice", "bob", "newer"));
    service.wait_for("the newer one is accepted", |it| !is_older(it));
    // A slow attempt may arrive after the newer one, so the order of arrival proves nothing. Every retry reaches the witness.
    let count_older = |of: &Endpoint| of.received().into_iter().filter(is_older).count();
    until("two retries have left out the notified device", || {
        count_older(&witness) >= count_older(&service) + 2
    });
}
