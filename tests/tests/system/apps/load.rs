//! Tests what a backend's load and a busy conversation cost, and whom they hold up.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    thread,
    time::{Duration, Instant},
};

use chat_tests::{scratch, wait::until};
use serde_json::{Value, json};

use crate::apps::backend::{Api, Endpoint, Received, admin, message, one_node, text};

fn group_of(api: &Api, members: usize) -> Value {
    let members = Vec::from_iter((1..members).map(|it| format!("member-{it}")));
    api.post(
        "/groups",
        json!({"name": "all", "owner": "boss", "members": members}),
    )["id"]
        .take()
}

fn to_group(group: &Value) -> Value {
    json!({"from": "boss", "to": {"group": group}, "content": {"text": "news"}})
}

#[test]
fn a_backend_pays_its_apps_limit_for_each_item_and_member_and_can_still_moderate() {
    let folder = scratch::folder().unwrap();
    let (node, api) = one_node(folder.path(), &["limits.app_sends_per_second=1"]);
    let messages =
        Vec::from_iter((0..50).map(|it| message("shop", &format!("buyer-{it}"), "sale")));
    let answer = api.post("/messages/batch", json!({"messages": messages}));
    let results = answer["results"].as_array().unwrap();
    let (sent, refused): (Vec<_>, Vec<_>) = results.iter().partition(|it| it["result"].is_object());
    assert!((1..25).contains(&sent.len()), "{answer}");
    assert!(
        refused.iter().all(|it| it["error"]["retryable"] == true),
        "{answer}"
    );
    until("the metric names the backend", || {
        let labels = r#"chatd_throttled{app="default",kind="backend",id=""} 1"#;
        node.get("/metrics").unwrap().1.contains(labels)
    });

    let api = Api {
        app: "other".into(),
        ..api
    };
    // The limit interrupts no group's import, which takes several steps.
    let members = Vec::from_iter((1..200).map(|it| format!("member-{it}")));
    let group = json!({"external_id": "all", "name": "all", "owner": "boss", "members": members,
        "admins": ["member-2"], "created_ms": 1_600_000_000_000_u64});
    let group = api.post("/import/groups", group)["id"].take();
    assert_eq!(
        api.error("POST", "/messages", &to_group(&group)),
        (429, "RATE_LIMITED".into())
    );
    api.ok(
        "DELETE",
        &format!("/groups/{}/members/member-1", text(&group)),
        Value::Null,
    );
}

#[test]
fn an_import_slows_down_to_its_apps_limit_and_leaves_room_for_other_writes() {
    let folder = scratch::folder().unwrap();
    let (_node, api) = one_node(folder.path(), &["limits.app_sends_per_second=20"]);
    let imported = |at: u64| json!({"from": "ann", "to": {"user": "bob"}, "ts_ms": 1_600_000_000_000 + at, "content": {"text": "old"}});
    let (began, mut stored) = (Instant::now(), 0);
    while stored < 60 {
        let answer = api.post(
            "/import/messages",
            json!({"messages": Vec::from_iter((stored..60).map(imported))}),
        );
        let results = answer["results"].as_array().unwrap();
        assert!(
            results.iter().all(|it| it["error"]["retryable"] != false),
            "{answer}"
        );
        stored += results
            .iter()
            .take_while(|it| it["result"].is_object())
            .count() as u64;
    }
    // Half of the burst covers 20 messages, and the whole would cover 40.
    assert!(began.elapsed() >= Duration::from_millis(1_500));
}

#[test]
fn the_log_the_metrics_and_the_diagnosis_name_a_throttled_group() {
    let folder = scratch::folder().unwrap();
    let (node, api) = one_node(folder.path(), &[]);
    let (group, is_named) = (group_of(&api, 1_000), AtomicBool::new(false));
    let labels = format!(r#"chatd_throttled{{app="default",kind="group",id={group}}} 1"#);
    thread::scope(|scope| {
        let batch = json!({"messages": [to_group(&group)]});
        for _ in 0..160 {
            let (api, batch, is_named) = (&api, batch.clone(), &is_named);
            scope.spawn(move || {
                for _ in (0..100).take_while(|_| !is_named.load(Relaxed)) {
                    api.call("POST", "/messages/batch", &batch);
                }
            });
        }
        until("the metric names the group", || {
            node.get("/metrics").unwrap().1.contains(&labels)
        });
        is_named.store(true, Relaxed);
        let names_it = |line: &str| {
            line.contains("is throttled") && line.contains(text(&group)) && line.contains("default")
        };
        until("the log names the group", || {
            node.log().lines().any(names_it)
        });
        let (_, diagnosis) = admin(&node, "GET", "/v1/diagnosis", &Value::Null);
        let mut findings = diagnosis["findings"].as_array().unwrap().iter();
        assert!(
            findings.any(|it| it["cause"] == "throttled" && names_it(text(&it["found"]))),
            "{diagnosis}"
        );
    });
    assert!(node.metric("chatd_writes_delayed_total").unwrap() > 0.0);
}

#[test]
fn requests_with_many_small_values_take_little_memory() {
    let folder = scratch::folder().unwrap();
    let (node, api) = one_node(folder.path(), &["api.requests_per_second=0"]);
    let peak_kib = || {
        let status =
            std::fs::read_to_string(format!("/proc/{}/status", node.process().unwrap())).unwrap();
        let line = status
            .lines()
            .find_map(|it| it.strip_prefix("VmHWM:"))
            .unwrap();
        line.trim_end_matches("kB").trim().parse::<u64>().unwrap()
    };
    let with = |content| json!({"from": "shop", "to": {"user": "ann"}, "content": content});
    let objects =
        |count| with(json!({"text": "x", "fields": {"all": vec![json!({"a": 0}); count]}}));
    api.post("/messages", objects(2_000));
    let before = peak_kib();
    let files =
        with(json!({"media": {"url": "a"}, "more_files": vec![json!({"url": ""}); 180_000]}));
    for long in [objects(250_000), files] {
        assert_eq!(
            api.error("POST", "/messages", &long),
            (400, "LIMIT_EXCEEDED".into())
        );
    }
    let answer = api.post(
        "/messages/batch",
        json!({"messages": vec![objects(5_000); 50]}),
    );
    assert_eq!(answer["results"][49]["error"]["code"], "LIMIT_EXCEEDED");
    assert!(
        peak_kib() - before < 30 << 10,
        "{} KiB",
        peak_kib() - before
    );
}

/// Its events are rejected with the status in their text, or never answered.
#[test]
fn a_conversation_whose_webhooks_fail_or_hang_holds_up_no_other() {
    let folder = scratch::folder().unwrap();
    let (_node, api) = one_node(folder.path(), &["cluster.shards=1"]);
    let content = |it: &Received| text(&it.json()["data"]["content"]["text"]).to_owned();
    let endpoint = Endpoint::deciding(|_, it| {
        let status = text(&it.json()["data"]["content"]["text"]).parse();
        (status.unwrap_or(200), String::new())
    });
    api.put(
        "/webhooks/all",
        json!({"url": endpoint.url, "events": ["message.created"]}),
    );
    let attempted = |wanted: &str| {
        let received = endpoint
            .received()
            .into_iter()
            .filter(|it| content(it) == wanted);
        BTreeSet::from_iter(received.map(|it| it.headers["webhook-id"].clone())).len()
    };
    // With a pause after each failure, the twenty would take minutes.
    for (status, to) in
        (0..20)
            .map(|it| ("400", format!("user-{it}")))
            .chain(vec![("500", "bob".into()); 20])
    {
        let before = attempted(status);
        api.post("/messages", message("alice", &to, status));
        until("the event is attempted", || attempted(status) > before);
    }
    api.post(
        "/messages/batch",
        json!({"messages": vec![message("alice", "bot", "hanging"); 100]}),
    );
    api.post("/messages", message("carol", "dave", "quick"));
    until("the other conversation's event arrives", || {
        attempted("quick") == 1
    });
    assert!(attempted("hanging") <= 32, "{}", attempted("hanging"));
}
