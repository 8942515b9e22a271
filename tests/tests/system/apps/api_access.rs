//! Tests every operation of the server API with every scope, in the key's own app and in another one.

use std::collections::BTreeSet;

use chat_admin::API_SCOPES;
use chat_tests::{scratch, wait::until};
use serde_json::{Value, json};

use crate::apps::backend::{Api, Endpoint, admin, message, one_node, request, text, three_nodes};

const IN_2019: u64 = 1_560_000_000_000;

/// The scope, method, path and body of each operation. All succeed if they run in this order.
fn operations(url: &str) -> Vec<(&'static str, &'static str, &'static str, Value)> {
    let none = || Value::Null;
    let hello = message("alice", "bob", "hello");
    vec![
        ("messages:read", "GET", "/groups/{group}/messages", none()),
        (
            "messages:read",
            "GET",
            "/groups/{group}/messages/{message}/reactions",
            none(),
        ),
        ("messages:read", "GET", "/reports/{report}/context", none()),
        (
            "messages:read",
            "GET",
            "/users/{user}/conversations/{conversation}/messages/{message}/delivery",
            none(),
        ),
        (
            "messages:write",
            "POST",
            "/users/{user}/message-deletions",
            json!({"since_ms": 99_000_000_000_000_u64}),
        ),
        (
            "messages:write",
            "POST",
            "/signals",
            json!({"from": "alice", "to": {"user": "bob"}, "type": "ping"}),
        ),
        (
            "messages:read",
            "POST",
            "/users/{user}/search",
            json!({"query": "spam"}),
        ),
        (
            "messages:read",
            "GET",
            "/users/{user}/conversations/{conversation}/threads",
            none(),
        ),
        (
            "messages:read",
            "GET",
            "/users/{user}/conversations/{conversation}/threads/{thread}/messages",
            none(),
        ),
        (
            "messages:write",
            "PUT",
            "/users/{user}/conversations/{conversation}/threads/{thread}/read",
            json!({"seen_up_to": i64::MAX.to_string()}),
        ),
        (
            "messages:write",
            "PUT",
            "/users/{user}/conversations/{conversation}/pins/{message}",
            none(),
        ),
        (
            "messages:read",
            "GET",
            "/users/{user}/conversations/{conversation}/pins",
            none(),
        ),
        (
            "messages:write",
            "DELETE",
            "/users/{user}/conversations/{conversation}/pins/{message}",
            none(),
        ),
        (
            "messages:write",
            "DELETE",
            "/users/{user}/conversations/{conversation}/messages/{message}/reactions/{reaction}",
            none(),
        ),
        (
            "messages:write",
            "PATCH",
            "/users/{user}/conversations/{conversation}/messages/{message}",
            json!({"content": {"text": "edited"}}),
        ),
        (
            "messages:write",
            "DELETE",
            "/users/{user}/conversations/{conversation}/messages/{message}",
            none(),
        ),
        ("users:read", "GET", "/users", none()),
        ("users:read", "GET", "/user-ids/{id}", none()),
        ("users:read", "GET", "/sanctions", none()),
        ("groups:read", "GET", "/groups", none()),
        (
            "messages:read",
            "GET",
            "/users/{user}/conversations",
            none(),
        ),
        ("messages:read", "GET", "/users/{user}/unread", none()),
        ("messages:read", "GET", "/reports", none()),
        ("messages:read", "GET", "/reports/{report}", none()),
        ("messages:write", "DELETE", "/reports/{report}", none()),
        ("messages:write", "DELETE", "/files/{file}", none()),
        ("messages:read", "GET", "/groups/{group}/pins", none()),
        (
            "users:write",
            "PUT",
            "/users/{user}/sanctions/{kind}",
            json!({}),
        ),
        ("users:read", "GET", "/users/{user}/sanctions", none()),
        (
            "users:write",
            "DELETE",
            "/users/{user}/sanctions/{kind}",
            none(),
        ),
        (
            "groups:write",
            "PUT",
            "/groups/{group}/members/{user}/sanctions/{kind}",
            json!({}),
        ),
        ("groups:read", "GET", "/groups/{group}/sanctions", none()),
        (
            "groups:write",
            "DELETE",
            "/groups/{group}/members/{user}/sanctions/{kind}",
            none(),
        ),
        (
            "users:write",
            "PUT",
            "/users/{user}",
            json!({"display_name": "Bob"}),
        ),
        (
            "users:write",
            "POST",
            "/users",
            json!({"users": [{"name": "carol"}]}),
        ),
        ("users:read", "GET", "/users/{user}", none()),
        ("users:read", "GET", "/users/{user}/devices", none()),
        ("tokens:write", "POST", "/users/{user}/tokens", json!({})),
        ("tokens:write", "DELETE", "/users/{user}/tokens", none()),
        (
            "tokens:write",
            "DELETE",
            "/users/{user}/devices/{device}",
            none(),
        ),
        (
            "groups:write",
            "POST",
            "/groups",
            json!({"name": "new", "owner": "alice"}),
        ),
        (
            "groups:write",
            "PATCH",
            "/groups/{group}",
            json!({"name": "renamed"}),
        ),
        (
            "groups:write",
            "POST",
            "/groups/{group}/members",
            json!({"members": ["dave"]}),
        ),
        (
            "groups:write",
            "PUT",
            "/groups/{group}/members/{user}",
            json!({"role": "admin"}),
        ),
        (
            "groups:write",
            "DELETE",
            "/groups/{group}/members/{user}",
            none(),
        ),
        (
            "groups:write",
            "PATCH",
            "/groups/{group}/permissions",
            json!({"open": true}),
        ),
        (
            "users:write",
            "PATCH",
            "/permissions",
            json!({"upload": false}),
        ),
        ("users:read", "GET", "/permissions", none()),
        ("groups:read", "GET", "/groups/{group}", none()),
        ("groups:read", "GET", "/groups/{group}/members", none()),
        ("messages:write", "POST", "/messages", hello.clone()),
        (
            "messages:write",
            "POST",
            "/messages/batch",
            json!({"messages": [hello]}),
        ),
        (
            "messages:read",
            "GET",
            "/users/{user}/conversations/{conversation}/messages",
            none(),
        ),
        ("messages:write", "GET", "/import", none()),
        (
            "messages:write",
            "POST",
            "/import/check",
            json!({"parts": [{"user": {"name": "carol"}}]}),
        ),
        (
            "groups:write",
            "POST",
            "/import/groups",
            json!({"external_id": "old", "name": "old", "owner": "alice", "created_ms": IN_2019}),
        ),
        (
            "messages:write",
            "POST",
            "/import/messages",
            json!({"messages": [{"from": "alice", "to": {"user": "bob"}, "ts_ms": IN_2019, "content": {"text": "old"}}]}),
        ),
        (
            "messages:write",
            "POST",
            "/import/reads",
            json!({"reads": [{"user": "bob", "conversation": {"user": "alice"}, "up_to_ms": IN_2019}]}),
        ),
        ("webhooks:read", "GET", "/webhooks", none()),
        ("webhooks:read", "GET", "/webhooks/{webhook}", none()),
        (
            "webhooks:read",
            "GET",
            "/webhooks/{webhook}/dead-letters",
            none(),
        ),
        (
            "webhooks:write",
            "PUT",
            "/webhooks/{webhook}",
            json!({"url": url, "events": ["group.changed"]}),
        ),
        (
            "webhooks:write",
            "POST",
            "/webhooks/{webhook}/dead-letters/replay",
            json!({}),
        ),
        (
            "webhooks:write",
            "POST",
            "/webhooks/{webhook}/dead-letters/discard",
            json!({}),
        ),
        ("webhooks:write", "DELETE", "/webhooks/{webhook}", none()),
        ("messages:write", "DELETE", "/reports/{report}/all", none()),
        ("users:export", "GET", "/users/{user}/export", none()),
        ("users:erase", "GET", "/erasures", none()),
        ("users:erase", "GET", "/erasures/{erasure}", none()),
        ("users:erase", "POST", "/users/{user}/erasures", json!({})),
        ("groups:write", "DELETE", "/groups/{group}", none()),
    ]
}

/// All that the operations could change.
fn state(api: &Api, group: &str) -> Value {
    let alice = api.get("/users/alice");
    let of_group = ["", "/members", "/sanctions"]
        .map(|it| api.call("GET", &format!("/groups/{group}{it}"), &Value::Null));
    let of_conversation = ["threads", "pins"].map(|it| {
        let path = format!("/users/bob/conversations/{group}/{it}");
        api.call("GET", &path, &Value::Null)
    });
    json!([
        api.get("/users/bob"),
        api.call("GET", "/users/carol", &Value::Null),
        of_group,
        of_conversation,
        api.call("GET", "/groups/external:old", &Value::Null),
        api.get("/users/bob/sanctions"),
        api.get("/reports"),
        api.all(&format!(
            "/users/bob/conversations/{}/messages",
            text(&alice["id"])
        )),
        api.get("/webhooks"),
        api.get("/permissions"),
    ])
}

#[test]
fn an_operation_needs_its_scope_and_its_app_and_otherwise_changes_nothing() {
    let folder = scratch::folder().unwrap();
    let (node, dev) = one_node(folder.path(), &[]);
    let endpoint = Endpoint::start(200);
    let operations = operations(&endpoint.url);
    dev.post(
        "/users",
        json!({"users": [{"name": "alice"}, {"name": "bob"}]}),
    );
    dev.put(
        "/webhooks/hook",
        json!({"url": endpoint.url, "events": ["push.needed"]}),
    );
    let group = dev.post(
        "/groups",
        json!({"name": "team", "owner": "alice", "members": ["bob"]}),
    );
    let group = text(&group["id"]);
    let sent = dev.post(
        "/messages",
        json!({"from": "bob", "to": {"group": group}, "content": {"text": "spam"}}),
    );
    dev.post("/messages", json!({"from": "alice", "to": {"group": group}, "content": {"text": "stop"}, "thread": sent["id"]}));
    dev.chatctl(
        &node,
        &["--as", "alice", "report", group, text(&sent["id"])],
    );
    let report = dev.get("/reports")["items"][0]["id"].take();
    dev.put("/users/erin", json!({}));
    let erasure = dev.post("/users/erin/erasures", json!({}));
    let bob = dev.get("/users/bob");
    let upload = folder.path().join("spam.txt");
    std::fs::write(&upload, "spam").unwrap();
    let uploaded = dev.chatctl(
        &node,
        &["--as", "alice", "media", "upload", upload.to_str().unwrap()],
    );
    let file = &uploaded.split_once("/v1/media/").unwrap().1[..64];
    let fill = |path: &str| {
        let named = path
            .replace("{user}/erasures", "erin/erasures")
            .replace("{user}", "bob")
            .replace("{webhook}", "hook")
            .replace("{device}", "7");
        named
            .replace("{erasure}", text(&erasure["id"]))
            .replace("{id}", text(&bob["id"]))
            .replace("{file}", file)
            .replace("{reaction}", "x")
            .replace("{kind}", "mute")
            .replace("{message}", text(&sent["id"]))
            .replace("{thread}", text(&sent["id"]))
            .replace("{report}", text(&report))
            .replace("{group}", group)
            .replace("{conversation}", group)
    };
    let with_key = |app: &str, scopes: &[&str]| {
        let (_, created) = admin(
            &node,
            "POST",
            "/v1/api-keys",
            &json!({"app": app, "name": "test", "scopes": scopes}),
        );
        Api {
            key: text(&created["key"]).to_owned(),
            ..dev.clone()
        }
    };

    let (_, document) = request(
        dev.address,
        "GET",
        "/server/v1/openapi.json",
        "",
        &Value::Null,
    );
    let mut documented = BTreeSet::new();
    for (path, item) in document["paths"].as_object().unwrap() {
        for (method, operation) in item.as_object().unwrap() {
            let path = path.strip_prefix("/server/v1/apps/{app}").unwrap();
            documented.insert((
                text(&operation["security"][0]["key"][0]),
                method.to_uppercase(),
                path,
            ));
        }
    }
    let listed = operations
        .iter()
        .map(|(scope, method, path, _)| (*scope, (*method).to_owned(), *path));
    assert_eq!(documented, listed.collect::<BTreeSet<_>>());

    let before = state(&dev, group);
    let own = API_SCOPES.map(|scope| (scope, with_key("default", &[scope])));
    let foreign = API_SCOPES.map(|scope| with_key("other", &[scope]));
    let all = with_key("default", &["all"]);
    let moderator = with_key("default", &[chat_admin::MODERATION_SCOPE]);
    for (_, method, path, body) in &operations {
        let operation =
            &document["paths"][format!("/server/v1/apps/{{app}}{path}")][method.to_lowercase()];
        if operation["security"][1].is_null() {
            assert_eq!(
                moderator.error(method, &fill(path), body).1,
                "MISSING_SCOPE",
                "{method} {path}"
            );
        } else {
            assert!(
                ["GET", "DELETE"].contains(method)
                    || path.contains("sanctions")
                    || path.ends_with("deletions")
            );
        }
    }
    let unknown = [
        String::new(),
        format!("{}x", all.key),
        all.key[..23].to_owned(),
    ];
    for (needed, method, path, body) in &operations {
        let refusal = |api: &Api| api.error(method, &fill(path), body);
        for (scope, api) in own.iter().filter(|(scope, _)| scope != needed) {
            assert_eq!(
                refusal(api),
                (403, "MISSING_SCOPE".into()),
                "{method} {path} with {scope}"
            );
        }
        for api in &foreign {
            assert_eq!(refusal(api), (403, "WRONG_APP".into()), "{method} {path}");
        }
        for key in unknown.clone() {
            assert_eq!(
                refusal(&Api { key, ..dev.clone() }),
                (401, "UNAUTHENTICATED".into()),
                "{method} {path}"
            );
        }
    }
    // In its own app, a key does not find the other app's group, users and webhooks.
    let other = Api {
        app: "other".into(),
        ..with_key("other", &["all"])
    };
    for (_, method, path, body) in &operations {
        if path.contains("{group}")
            || *method == "GET"
                && path.contains('{')
                && !["messages", "conversations", "unread"]
                    .iter()
                    .any(|it| path.ends_with(it))
        {
            assert_eq!(
                other.error(method, &fill(path), body),
                (404, "NOT_FOUND".into()),
                "{method} {path}"
            );
        }
        // The answer is the same as for an id that no app has.
        let unused = path
            .replace("{group}", &u64::MAX.to_string())
            .replace("{conversation}", &u64::MAX.to_string())
            .replace("{id}", "1")
            .replace("{file}", &"1".repeat(64))
            .replace("{erasure}", "1");
        if unused != *path {
            let [foreign, unused] = [*path, &unused].map(|it| other.call(method, &fill(it), body));
            assert_eq!(foreign, unused, "{method} {path}");
        }
    }
    assert_eq!(other.get("/webhooks")["items"], json!([]));
    let no_erasures = json!({"items": [], "next_cursor": null});
    assert_eq!(other.get("/erasures?limit=1"), no_erasures);
    assert_eq!(
        other.get(&format!("/users/bob/conversations/{group}/messages"))["items"],
        json!([])
    );
    let search = json!({"query": "spam", "conversation": {"group": group}});
    assert_eq!(other.post("/users/bob/search", search)["items"], json!([]));
    let intrusion = json!({"from": "alice", "to": {"group": group}, "content": {"text": "hi"}});
    assert_eq!(
        other.error("POST", "/messages", &intrusion),
        (404, "NOT_FOUND".into())
    );
    other.ok("DELETE", "/webhooks/hook", Value::Null);
    assert_eq!(state(&dev, group), before);

    for (needed, method, path, body) in operations {
        let (_, api) = own.iter().find(|(scope, _)| *scope == needed).unwrap();
        api.ok(method, &fill(path), body);
    }
    assert_ne!(state(&dev, group), before);
}

#[test]
fn a_key_works_at_every_node_until_it_is_revoked_and_is_not_stored() {
    let folder = scratch::folder().unwrap();
    let (nodes, apis) = three_nodes(folder.path(), &[]);
    let run = |at: usize, arguments: &[&str]| apis[at].chatctl(&nodes[at], arguments);
    let key = run(
        1,
        &[
            "api-key",
            "create",
            "--name",
            "backend",
            "--scope",
            "messages:write",
        ],
    );
    let keyed: Vec<_> = apis
        .iter()
        .map(|api| Api {
            key: key.clone(),
            ..api.clone()
        })
        .collect();
    for api in &keyed {
        api.post("/messages", message("alice", "bob", "hello"));
    }

    let (id, secret) = (&key[6..22], &key[23..]);
    let listed = run(2, &["api-key", "list"]);
    assert!(listed.contains(id) && !listed.contains(secret), "{listed}");
    let found = |text: &str| {
        let mut grep = std::process::Command::new("grep");
        grep.args(["-rqaF", "--", text])
            .arg(nodes[0].data())
            .status()
            .unwrap()
            .success()
    };
    until("the key's row is on this node's disk", || {
        found("messages:write")
    });
    assert!(!found(secret) && !nodes[1].log().contains(secret));

    run(0, &["api-key", "revoke", id]);
    for api in &keyed {
        until("the key is refused", || {
            api.call("GET", "/webhooks", &Value::Null).0 == 401
        });
    }
    assert_eq!(
        admin(
            &nodes[0],
            "DELETE",
            &format!("/v1/api-keys/{id}"),
            &Value::Null
        )
        .0,
        404
    );
    let typo = json!({"app": "shop", "name": "backend", "scopes": ["message:write"]});
    assert_eq!(admin(&nodes[0], "POST", "/v1/api-keys", &typo).0, 400);
}

#[test]
fn a_key_in_use_outlasts_the_quorum_of_shard_0_unless_it_was_revoked_before() {
    let folder = scratch::folder().unwrap();
    let (mut nodes, apis) = three_nodes(folder.path(), &[]);
    let [kept, revoked] = [(); 2].map(|()| {
        let new = json!({"app": "default", "name": "backend", "scopes": ["users:read"]});
        let key = text(&admin(&nodes[0], "POST", "/v1/api-keys", &new).1["key"]).into();
        Api {
            key,
            ..apis[0].clone()
        }
    });
    // Only a known key is refused for its scope, and that needs no other shard.
    let status = |api: &Api| api.call("GET", "/webhooks", &Value::Null).0;
    assert_eq!([status(&kept), status(&revoked)], [403, 403]);
    apis[1].chatctl(&nodes[1], &["api-key", "revoke", &revoked.key[6..22]]);
    until("the node has noticed the revocation by itself", || {
        nodes[0].log().contains("an API key in use was revoked")
    });
    nodes[1..].iter_mut().for_each(chat_tests::node::Node::kill);
    until("the outage is noticed", || {
        nodes[0].log().contains("shard 0 does not answer")
    });
    assert_eq!([status(&revoked), status(&kept)], [503, 403]);
}

/// The pool has room for 64 reads.
#[test]
fn reads_that_wait_for_a_leader_leave_their_memory_to_others() {
    let folder = scratch::folder().unwrap();
    let (mut nodes, apis) = three_nodes(folder.path(), &["edge.memory_bytes=256Mi"]);
    nodes[1..].iter_mut().for_each(chat_tests::node::Node::kill);
    let read = || {
        apis[0]
            .call("GET", "/users/ann/conversations", &Value::Null)
            .0
    };
    let statuses = std::thread::scope(|scope| {
        let reads = [(); 100].map(|()| scope.spawn(read));
        BTreeSet::from(reads.map(|it| it.join().unwrap()))
    });
    assert_eq!(statuses, [503].into());
}

#[test]
fn an_app_over_its_rate_limit_gets_429_and_other_apps_do_not() {
    let folder = scratch::folder().unwrap();
    let (_node, api) = one_node(folder.path(), &["api.requests_per_second=1"]);
    api.post("/messages", message("alice", "bob", &"x".repeat(60_000)));
    let (path, key) = (
        "/server/v1/apps/default/webhooks",
        "Authorization: Bearer chatd_dev\r\n",
    );
    let refused = chat_tests::http::request(api.address, "GET", path, key, &[]).unwrap();
    let error = serde_json::from_slice::<Value>(&refused.body).unwrap()["error"].take();
    assert_eq!(
        (refused.status, text(&error["code"])),
        (429, "RATE_LIMITED")
    );
    assert_eq!(error["retryable"], true);
    assert!((2..=60).contains(&refused.header("retry-after").parse::<u32>().unwrap()));
    let app = "other".into();
    Api { app, ..api }.get("/webhooks");
}

#[test]
fn apps_share_neither_idempotency_keys_nor_pages_of_erasures() {
    let folder = scratch::folder().unwrap();
    let (_node, api) = one_node(folder.path(), &[]);
    let apis = ["one", "two"].map(|app| Api {
        app: app.into(),
        ..api.clone()
    });
    let key = format!("Idempotency-Key: {}\r\n", uuid::Uuid::now_v7());
    for api in &apis {
        let group = json!({"name": api.app, "owner": "alice"});
        for (path, body) in [
            ("/messages", message("alice", "bob", &api.app)),
            ("/groups", group),
        ] {
            let (status, answer) = api.call_with("POST", path, &key, &body);
            assert!(status == 200 && answer["duplicate"] != true, "{answer}");
        }
    }
    let mut ids = Vec::new();
    for name in ["carol", "dave"] {
        for api in &apis {
            api.put(&format!("/users/{name}"), json!({}));
            ids.push(api.post(&format!("/users/{name}/erasures"), json!({}))["id"].take());
        }
    }
    let first = apis[1].get("/erasures?limit=1");
    assert_eq!(
        [&first["items"][0]["id"], &first["next_cursor"]],
        [&ids[1]; 2]
    );
    let last = apis[1].get(&format!("/erasures?limit=1&cursor={}", text(&ids[1])));
    assert_eq!(
        [&last["items"][0]["id"], &last["next_cursor"]],
        [&ids[3], &Value::Null]
    );
}
