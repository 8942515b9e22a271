//! Tests webhooks on real nodes, against endpoints on loopback.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        OnceLock,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use aws_lc_rs::hmac;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use chat_tests::{scratch, socket::Socket, wait::until};
use chat_wire::frame::{self, Body, content::Kind};
use serde_json::{Value, json};

use crate::apps::backend::{Endpoint, Received, message, one_node, text, three_nodes};

pub(super) fn verify(secret: &Value, received: &Received) {
    let secret = STANDARD
        .decode(text(secret).strip_prefix("whsec_").unwrap())
        .unwrap();
    let [id, timestamp, signature] =
        ["id", "timestamp", "signature"].map(|it| &received.headers[&format!("webhook-{it}")]);
    let signed = [format!("{id}.{timestamp}.").as_bytes(), &received.body].concat();
    let tag = STANDARD
        .decode(signature.strip_prefix("v1,").unwrap())
        .unwrap();
    hmac::verify(&hmac::Key::new(hmac::HMAC_SHA256, &secret), &signed, &tag).unwrap();
}

#[test]
fn each_type_of_event_arrives_signed_and_only_for_its_app() {
    let folder = scratch::folder().unwrap();
    let (node, api) = one_node(folder.path(), &[]);
    let endpoint = Endpoint::start(200);
    let events = [
        "message.created",
        "message.edited",
        "message.deleted",
        "message.reacted",
        "group.changed",
    ];
    let settings = json!({"url": format!("{}/hook?a=b", endpoint.url), "events": events});
    let webhook = api.put("/webhooks/all", settings.clone());
    assert_eq!(api.put("/webhooks/all", settings), webhook);
    let other = crate::apps::backend::Api {
        app: "other".into(),
        ..api.clone()
    };
    other.post("/messages", message("alice", "bob", "of another app"));

    let group = api.post("/groups", json!({"name": "team", "owner": "alice"}));
    let to_group =
        json!({"from": "alice", "to": {"group": group["id"]}, "content": {"text": "hello"}});
    let (mut alice, _) = Socket::device(&node, "alice", 1);
    for new in [message("alice", "bob", "hello"), to_group] {
        let sent = api.post("/messages", new);
        let (conversation, msg_id) = (
            text(&sent["conversation"]).parse().unwrap(),
            text(&sent["id"]).parse().unwrap(),
        );
        let op_id = || uuid::Uuid::now_v7().as_bytes().to_vec().into();
        let content = Some(frame::Content {
            kind: Some(Kind::Text("changed".into())),
        });
        let react = || {
            Body::React(frame::React {
                op_id: op_id(),
                conversation,
                msg_id,
                emoji: "👍".into(),
                remove: false,
            })
        };
        let data = |kind: &str, field: &str| {
            let is_it =
                |it: &Received| it.json()["type"] == kind && it.json()["data"][field] == sent["id"];
            endpoint.wait_for(kind, is_it).json()["data"].clone()
        };
        let created = data("message.created", "id");
        assert_eq!(
            (&created["content"], &created["sender"]["name"]),
            (&json!({"text": "hello"}), &json!("alice"))
        );
        assert!(
            created["recipient"]["name"] == "bob" || created["group"] == group["id"],
            "{created}"
        );
        // An event loses its text to a later edit or deletion, so each must arrive before the next.
        let mut commit = |operation| assert!(matches!(alice.ask(2, operation), Body::Sent(_)));
        commit(Body::Edit(frame::Edit {
            op_id: op_id(),
            conversation,
            msg_id,
            content,
            mentions: Vec::new(),
        }));
        assert_eq!(
            data("message.edited", "target")["content"]["text"],
            "changed"
        );
        commit(react());
        // The same reaction again changes nothing, so it has no event.
        commit(react());
        assert_eq!(data("message.reacted", "target")["emoji"], "👍");
        commit(Body::Delete(frame::Delete {
            op_id: op_id(),
            conversation,
            msg_id,
            for_everyone: true,
        }));
        assert_eq!(data("message.deleted", "target")["sender"]["name"], "alice");
    }
    endpoint.wait_for("the group's creation", |it| {
        it.json()["data"]["change"]["kind"] == "created"
    });
    until("the queue is empty", || {
        api.get("/webhooks/all")["queue"]["pending"] == 0
    });
    let mut ids = BTreeSet::new();
    for received in endpoint.received() {
        verify(&webhook["secret"], &received);
        assert_eq!(received.path, "/hook?a=b");
        ids.insert(received.headers["webhook-id"].clone());
    }
    assert_eq!(ids.len(), 9);
}

#[test]
fn dead_letters_survive_a_restart_and_are_listed_replayed_and_discarded() {
    let folder = scratch::folder().unwrap();
    let (mut node, api) = one_node(folder.path(), &[]);
    let endpoint = Endpoint::start(307);
    api.chatctl(
        &node,
        &["webhook", "set", "my hook", &endpoint.url, "--retry", "0"],
    );
    let (path, names) = (
        "/webhooks/my%20hook",
        ["bob", "carol", "dave", "erin", "frank"],
    );
    api.post(
        "/messages/batch",
        json!({"messages": names.map(|name| message("alice", name, name))}),
    );
    until("all are dead letters", || {
        api.get(path)["queue"]["dead_letters"] == names.len()
    });
    node.kill();
    node.restart().unwrap();

    let letters = api.all(&format!("{path}/dead-letters"));
    let texts: BTreeSet<_> = letters
        .iter()
        .map(|it| text(&it["payload"]["data"]["content"]["text"]))
        .collect();
    assert_eq!((letters.len(), texts), (names.len(), names.into()));
    assert!(text(&letters[0]["error"]).contains("redirects are not followed"));
    assert!(endpoint.received().iter().all(|it| it.path == "/"));
    let listed = api.chatctl(&node, &["webhook", "dead-letters", "my hook"]);
    assert!(
        letters.iter().all(|it| listed.contains(text(&it["id"]))),
        "{listed}"
    );

    endpoint.answer_with(200);
    let first = json!({"ids": [letters[0]["id"]]});
    assert_eq!(
        api.post(&format!("{path}/dead-letters/discard"), first)["count"],
        1
    );
    let replayed = api.chatctl(&node, &["webhook", "replay", "my hook"]);
    assert_eq!(replayed, "dead letters queued again: 4");
    until("the queue is empty", || {
        api.get(path)["queue"] == json!({"pending": 0, "dead_letters": 0, "dropped": 0})
    });
    let delivered = endpoint
        .received()
        .into_iter()
        .filter(|it| it.status == 200);
    let delivered: BTreeSet<_> = delivered
        .map(|it| it.headers["webhook-id"].clone())
        .collect();
    assert_eq!(
        delivered,
        letters[1..]
            .iter()
            .map(|it| text(&it["id"]).to_owned())
            .collect()
    );
    assert!(api.chatctl(&node, &["webhook", "list"]).contains("my hook"));
    api.chatctl(&node, &["webhook", "delete", "my hook"]);
    assert_eq!(api.error("GET", path, &Value::Null).0, 404);
}

#[test]
fn no_event_is_lost_while_each_node_is_killed_and_the_endpoint_is_down() {
    let folder = scratch::folder().unwrap();
    let (mut nodes, apis) = three_nodes(folder.path(), &[]);
    let endpoint = Endpoint::start(0);
    let webhook = apis[0].put(
        "/webhooks/hook",
        json!({"url": endpoint.url, "events": ["message.created"]}),
    );
    let mut sent = BTreeSet::new();
    let mut send_through = |at: usize| {
        let batch = json!({"messages": Vec::from_iter((0..24).map(|to| message("alice", &format!("user-{to}"), "hello")))});
        let key = format!("Idempotency-Key: {}\r\n", uuid::Uuid::now_v7());
        until("a batch is committed", || {
            let (_, answer) = apis[at % 3].call_with("POST", "/messages/batch", &key, &batch);
            let results = answer["results"].as_array().into_iter().flatten();
            let ids: Vec<_> = results
                .filter_map(|it| it["result"]["id"].as_str().map(String::from))
                .collect();
            let is_whole = ids.len() == 24;
            sent.extend(ids);
            is_whole
        });
    };
    send_through(0);
    endpoint.wait_for("an attempt has failed", |_| true);
    // Every node leads some shards. The last one is killed while the endpoint is up again.
    for (at, node) in nodes.iter_mut().enumerate() {
        if at == 2 {
            endpoint.answer_with(204);
        }
        send_through(at);
        node.kill();
        send_through(at + 1);
        node.restart().unwrap();
    }
    assert_eq!(sent.len(), 7 * 24);
    until("the queue is empty", || {
        apis[0].call("GET", "/webhooks/hook", &Value::Null).1["queue"]["pending"] == 0
    });

    let mut events = BTreeMap::new();
    for received in endpoint.received().iter().filter(|it| it.status == 204) {
        verify(&webhook["secret"], received);
        let (message, id) = (
            text(&received.json()["data"]["id"]).to_owned(),
            &received.headers["webhook-id"],
        );
        assert_eq!(events.entry(message).or_insert_with(|| id.clone()), id);
    }
    assert_eq!(events.into_keys().collect::<BTreeSet<_>>(), sent);
}

#[test]
fn the_requests_in_flight_grow_while_events_wait() {
    static IN_FLIGHT: AtomicUsize = AtomicUsize::new(0);
    static MOST: AtomicUsize = AtomicUsize::new(0);
    static ARRIVED: AtomicUsize = AtomicUsize::new(0);
    static QUEUED: OnceLock<()> = OnceLock::new();
    static GROWN: OnceLock<()> = OnceLock::new();
    let folder = scratch::folder().unwrap();
    let (_node, api) = one_node(folder.path(), &["api.requests_per_second=0"]);
    let endpoint = Endpoint::deciding(|_, _| {
        MOST.fetch_max(IN_FLIGHT.fetch_add(1, Relaxed) + 1, Relaxed);
        // A slow disk commits events more slowly than they leave, so none would wait.
        QUEUED.wait();
        // The last requests stay open, so that the limit decides their number, and not the node's speed.
        if ARRIVED.fetch_add(1, Relaxed) >= 700 {
            GROWN.wait();
        }
        std::thread::sleep(Duration::from_millis(500));
        IN_FLIGHT.fetch_sub(1, Relaxed);
        (200, String::new())
    });
    let settings = json!({"url": endpoint.url, "events": ["message.created"], "retry_seconds": 0});
    api.put("/webhooks/backend", settings);
    let messages =
        (0..1_000).map(|at| message(&format!("shop{at}"), &format!("user{at}"), "hello"));
    let (api, messages) = (&api, Vec::from_iter(messages));
    std::thread::scope(|scope| {
        for batch in messages.chunks(250) {
            scope.spawn(move || api.post("/messages/batch", json!({"messages": batch})));
        }
    });
    QUEUED.set(()).unwrap();
    until("190 requests are in flight", || MOST.load(Relaxed) >= 190);
    GROWN.set(()).unwrap();
    // The endpoint would still count a request that has timed out.
    assert_eq!(api.get("/webhooks/backend")["queue"]["dead_letters"], 0);
}

#[test]
fn slow_answers_hold_up_other_events_only_when_they_reach_the_concurrency() {
    let folder = scratch::folder().unwrap();
    let (_node, api) = one_node(folder.path(), &["webhooks.concurrency=2"]);
    let (slow, other) = (Endpoint::start(200), Endpoint::start(200));
    for (name, endpoint, events) in [
        ("slow", &slow, json!(["message.created"])),
        ("other", &other, json!(["group.changed"])),
    ] {
        let settings = json!({"url": endpoint.url, "events": events, "retry_seconds": 0});
        api.put(&format!("/webhooks/{name}"), settings);
    }
    for (count, text) in (1..).zip(["hanging", "quick", "hanging"]) {
        api.post("/messages", message("alice", &format!("bot-{count}"), text));
        until("the event is attempted", || slow.received().len() == count);
    }
    api.post("/messages", message("alice", "bot", "waits"));
    api.post("/groups", json!({"name": "team", "owner": "alice"}));
    other.wait_for("the other endpoint gets its event", |_| true);
    // A timeout would have made a dead letter, so both slow requests are still in flight.
    until("only the quick event has left the queue", || {
        api.get("/webhooks/slow")["queue"] == json!({"pending": 3, "dead_letters": 0, "dropped": 0})
    });
    assert_eq!(slow.received().len(), 3);
}
