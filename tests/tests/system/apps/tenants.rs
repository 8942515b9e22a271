//! Tests what an operator does with one app of many: listing, limits, suspension, usage, deletion and webhooks.

use chat_tests::{scratch, wait::until};
use serde_json::{Value, json};

use super::{
    backend::{Api, Endpoint, admin, message, one_node, text},
    json_client::User,
};

fn of(api: &Api, app: &str) -> Api {
    Api {
        app: app.into(),
        ..api.clone()
    }
}

#[test]
fn a_limit_and_a_suspension_hold_for_one_app_and_outlast_a_restart() {
    let folder = scratch::folder().unwrap();
    let (mut node, api) = one_node(folder.path(), &[]);
    let shop = of(&api, "shop");
    let [mut ann, mut other] = ["ann@shop", "ann"].map(|it| User::connect(&node, it, 1));
    let send = |api: &Api| {
        api.call("POST", "/messages", &message("bot", "ann", "hello"))
            .0
    };
    assert_eq!(send(&shop), 200);
    until("the usage is published", || {
        let metrics = admin(&node, "GET", "/metrics", &Value::Null).1;
        [
            "messages_total{app=\"shop\"} 1",
            "connections{app=\"shop\"} 1",
            "messages_total{app=\"default\"} 0",
        ]
        .iter()
        .all(|it| text(&metrics).contains(&format!("chatd_app_{it}\n")))
    });

    api.chatctl(&node, &["app", "limit", "shop", "--sends-per-second", "1"]);
    let read = |user: &mut User| user.ask("conversations", json!({}))["error"].take();
    until("the app is limited", || {
        read(&mut ann).to_string().contains("the app's rate limit")
    });
    assert!((0..10).all(|_| read(&mut other).is_null()));

    api.chatctl(&node, &["app", "suspend", "shop"]);
    ann.wait_for_text("has suspended this app");
    assert!(read(&mut other).is_null());
    let key = |it: Value| {
        json!([
            it["name"],
            it["suspended"],
            it["sends_per_second"],
            it["has_data"]
        ])
    };
    node.kill();
    node.restart().unwrap();
    assert_eq!([send(&shop), send(&api)], [403, 200]);
    assert_eq!(shop.all("/users/ann/conversations").len(), 1);
    shop.post("/users/ann/search", json!({"query": "hello"}));
    api.chatctl(&node, &["app", "resume", "shop"]);
    until("the app is resumed", || {
        shop.call("PUT", "/users/ann", &json!({})).0 == 200
    });
    let list = api.chatctl(&node, &["-o", "json", "app", "list"]);
    let list = Vec::from_iter(
        list.lines()
            .map(|it| key(serde_json::from_str(it).unwrap())),
    );
    assert_eq!(
        list,
        [
            json!(["default", false, 0, true]),
            json!(["shop", false, 1, true])
        ]
    );
}

#[test]
fn a_deletion_has_a_dry_run_and_touches_no_other_app() {
    let folder = scratch::folder().unwrap();
    let ((node, api), endpoint) = (one_node(folder.path(), &[]), Endpoint::start(200));
    let shop = of(&api, "shop");
    for (api, ann) in [(&api, "ann"), (&shop, "ann@shop")] {
        api.post(
            "/groups",
            json!({"name": "g", "owner": "ann", "members": ["bob"]}),
        );
        let sent = api.post("/messages", message("bob", "ann", "spam"));
        let report = json!({"conversation": api.get("/users/bob")["id"], "msgId": sent["id"]});
        User::connect(&node, ann, 1).must("report", report);
        api.put(
            "/webhooks/all",
            json!({"url": endpoint.url, "events": ["message.created"]}),
        );
        api.chatctl(
            &node,
            &[
                "api-key", "create", "--app", &api.app, "--name", "k", "--scope", "all",
            ],
        );
    }
    let contents =
        |api: &Api| ["/users", "/groups", "/reports", "/webhooks"].map(|it| api.all(it).len());
    until("all is listed", || {
        [&api, &shop].map(contents) == [[2, 1, 1, 1]; 2]
    });
    let apps = || admin(&node, "GET", "/v1/apps", &Value::Null).1["apps"].take();
    let before = apps();
    let delete = |flag| {
        serde_json::from_str::<Value>(
            &api.chatctl(&node, &["-o", "json", "app", "delete", "shop", flag]),
        )
        .unwrap()
    };
    let counts = json!({"users": 2, "groups": 1, "reports": 1, "webhooks": 1, "api_keys": 1, "ranking_models": 0});
    assert_eq!(
        (delete("--dry-run"), apps(), contents(&shop)),
        (counts, before.clone(), [2, 1, 1, 1])
    );
    shop.ok("PATCH", "/permissions", json!({"upload": false}));
    api.chatctl(
        &node,
        &["app", "limit", "shop", "--sends-per-second", "900"],
    );
    assert_eq!(delete("--yes")["users"], 2);
    assert_eq!(shop.get("/permissions")["upload"], true);
    assert_eq!([&api, &shop].map(contents), [[2, 1, 1, 1], [0; 4]]);
    let deleted = json!({"name": "shop", "suspended": true, "sends_per_second": 0, "has_data": false, "api_keys": 0, "webhooks": 0});
    until("only the suspension is left", || {
        apps() == json!([before[0], deleted])
    });
    assert_eq!(
        api.get("/users/ann/conversations/user:bob/messages")["items"][0]["content"]["text"],
        "spam"
    );
    assert_eq!(delete("--yes")["users"], 0);

    api.post("/messages", message("@server", "ann", "notice"));
    let sent = || {
        api.call("GET", "/users/@server/conversations", &Value::Null)
            .1
            .to_string()
    };
    until("the sent copy is stored", || sent().contains("notice"));
    api.chatctl(&node, &["app", "delete", "default", "--yes"]);
    until("it is deleted", || !sent().contains("notice"));
}

#[test]
fn a_webhook_beyond_those_in_the_settings_is_delivered_retried_asked_and_purged() {
    let folder = scratch::folder().unwrap();
    let ((mut node, api), other) = (
        one_node(folder.path(), &["cluster.shards=2"]),
        Endpoint::start(200),
    );
    // They also fill more than one page.
    for at in 0..300 {
        of(&api, &format!("app{}", at / 10)).put(
            &format!("/webhooks/w{at}"),
            json!({"url": other.url, "events": ["message.created"]}),
        );
    }
    let [good, bad] = [204, 500].map(Endpoint::start);
    let put = |name: &str, to: &Endpoint, event| {
        api.put(
            &format!("/webhooks/{name}"),
            json!({"url": to.url, "events": [event]}),
        )
    };
    let wait_for =
        |at: &Endpoint, part: &str| at.wait_for(part, |it| it.json().to_string().contains(part));
    put("all", &good, "message.created");
    for text in ["first", "second"] {
        api.post("/messages", message("ann", "bob", text));
        wait_for(&good, text);
    }
    put("all", &bad, "message.created");
    until("the URL has changed", || {
        api.post("/messages", message("ann", "bob", "probe"));
        !bad.received().is_empty()
    });
    api.post("/messages", message("ann", "bob", "retried"));
    node.kill();
    node.restart().unwrap();
    put("all", &good, "message.created");
    wait_for(&good, "retried");

    put("hook", &good, "message.before_send");
    let send = json!({"clientMsgId": "", "to": {"name": "bob"}, "content": {"text": "checked"}});
    until("the hook is asked", || {
        User::connect(&node, "ann", 1).ask("send", send.clone())["error"].is_null()
    });
    wait_for(&good, "message.before_send");

    put("stuck", &bad, "message.created");
    api.post("/messages", message("ann", "bob", "dropped"));
    assert_eq!(api.get("/webhooks/stuck")["queue"]["pending"], 1);
    let pending = |count| {
        text(&admin(&node, "GET", "/metrics", &Value::Null).1)
            .contains(&format!("chatd_webhook_pending_events {count}\n"))
    };
    until("the event is counted", || pending(1));
    api.ok("DELETE", "/webhooks/stuck", Value::Null);
    api.post("/messages", message("ann", "bob", "later"));
    until("the queue is orphaned", || pending(0));
    assert!(other.received().is_empty());
}

#[test]
fn the_requests_to_many_hanging_webhooks_are_bounded() {
    let folder = scratch::folder().unwrap();
    let (node, api) = one_node(folder.path(), &["edge.memory_bytes=256Mi"]);
    let hanging = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/", hanging.local_addr().unwrap());
    let apps = Vec::from_iter((0..45).map(|at| of(&api, &format!("app{at}"))));
    for (api, at) in apps.iter().flat_map(|it| (0..10).map(move |at| (it, at))) {
        api.put(
            &format!("/webhooks/w{at}"),
            json!({"url": url, "events": ["message.created"]}),
        );
    }
    let process = format!("/proc/{}/fd", node.process().unwrap());
    let open = || std::fs::read_dir(&process).unwrap().count();
    let before = open();
    for api in &apps[15..] {
        let messages = Vec::from_iter((0..8).map(|at| message("ann", &format!("u{at}"), "hello")));
        api.post("/messages/batch", json!({"messages": messages}));
    }
    until("the requests are in flight", || open() > before + 200);
    let end = std::time::Instant::now() + std::time::Duration::from_secs(2);
    until("all queues have had their turn", || {
        assert!(open() < before + 256 + 32, "{} files are open", open());
        std::time::Instant::now() > end
    });
}
