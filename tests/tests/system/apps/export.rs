//! Tests that `chatctl export` and `chatctl import` carry an app into another cluster.

use std::fs;

use chat_tests::{scratch, wait::until};
use serde_json::{Value, json};

use super::{
    backend::{Api, message, one_node, text},
    json_client::User,
};

/// What a user sees of each conversation, without the ids that an import changes.
fn view(api: &Api, user: &str) -> Vec<Value> {
    let mut all = Vec::new();
    for it in api.all(&format!("/users/{user}/conversations")) {
        let path = format!("/users/{user}/conversations/{}", text(&it["id"]));
        let mut events = api.all(&format!("{path}/messages"));
        if it["name"] == "gone" {
            continue;
        }
        events.retain(|it| it["change"].is_null() && it["deleted"].is_null());
        let at = |id: &Value| events.iter().position(|it| it["id"] == *id);
        let show = |it: &Value| {
            json!([
                it["sender"],
                it["ts_ms"],
                it["content"],
                it["mentions"],
                it["reactions"],
                at(&it["reply_to"]),
                at(&it["thread"])
            ])
        };
        let pins = Vec::from_iter(
            api.all(&format!("{path}/pins"))
                .iter()
                .map(|it| at(&it["id"])),
        );
        all.push(json!([
            it["name"],
            it["kind"],
            it["unread"],
            pins,
            Vec::from_iter(events.iter().map(show))
        ]));
    }
    all.sort_by_key(Value::to_string);
    all
}

#[test]
fn an_export_imports_into_another_cluster_with_equal_histories() {
    let [folder, second] = [(); 2].map(|()| scratch::folder().unwrap());
    let ((node, api), (target, copy)) =
        (one_node(folder.path(), &[]), one_node(second.path(), &[]));
    let mut bob = User::connect(&node, "bob", 1);
    let ann = api.put("/users/ann", json!({"display_name": "Ann \"A\""}))["id"].take();
    let mut places = vec![(json!({"user": "bob"}), ann)];
    for channel in [false, true] {
        let id = api.post(
            "/groups",
            json!({"name": "g", "owner": "ann", "members": ["bob"], "channel": channel}),
        )["id"]
            .take();
        places.push((json!({"group": id}), id));
    }
    for (to, conversation) in &places {
        let new = |text: String| json!({"from": "ann", "to": to, "content": {"text": text, "fields": {"n": 1}}});
        let history = format!("/users/bob/conversations/{}", text(conversation));
        let root = api.post("/messages", new("root".into()))["id"].take();
        // A batch has several messages in one millisecond, and this one fills more than a page.
        api.post(
            "/messages/batch",
            json!({"messages": Vec::from_iter((0..210).map(|at| new(at.to_string())))}),
        );
        let mut last = Value::Null;
        for (field, value) in [
            ("reply_to", &root),
            ("thread", &root),
            ("mentions", &json!(["bob"])),
            ("silent", &json!(true)),
        ] {
            let mut new = new(field.into());
            new[field] = value.clone();
            last = api.post("/messages", new)["id"].take();
        }
        until("the messages arrive", || {
            api.get(&format!("{history}/messages"))["items"][0]["id"] == last
        });
        bob.must(
            "react",
            json!({"opId": "", "conversation": conversation, "msgId": root, "emoji": "👍"}),
        );
        bob.tell(
            "mark",
            &json!({"conversation": conversation, "seenUpTo": root}),
        );
        until("the mark is stored", || {
            let all = api.all("/users/bob/conversations");
            all.iter()
                .any(|it| it["id"] == *conversation && it["unread"] == 214)
        });
        let own = if to["group"].is_null() {
            "user:bob"
        } else {
            text(conversation)
        };
        api.ok(
            "PUT",
            &format!("/users/ann/conversations/{own}/pins/{}", text(&root)),
            Value::Null,
        );
    }
    api.post("/messages", message("bob", "ann", "answer"));
    api.post("/messages", message("bob", "bob", "note"));
    bob.must("block", json!({"user": {"name": "eve"}, "blocked": true}));
    api.post("/messages", message("eve", "bob", "withheld"));
    until("the sent copy is stored", || {
        api.call("GET", "/users/eve/conversations", &Value::Null)
            .1
            .to_string()
            .contains("withheld")
    });
    api.post("/messages", message("ann", "bob", "last"));
    api.post("/messages", message("gone", "ann", "erased"));
    api.post("/users/gone/erasures", json!({"messages": false}));
    until("the user is erased", || {
        api.call("GET", "/users/gone", &Value::Null).0 == 404
    });
    let foreign = Api {
        app: "other".into(),
        ..api.clone()
    };
    foreign.post("/messages", message("ann", "bob", "foreign"));
    let reactions = format!("/groups/{}/messages/1/reactions", text(&places[1].1));
    assert_eq!(foreign.error("GET", &reactions, &Value::Null).0, 404);

    // What an interrupted export has written after its last position is dropped.
    let file = folder.path().join("app.jsonl");
    let path = file.to_str().unwrap();
    let kept = "{\"type\":\"user\",\"name\":\"kept\"}\n";
    fs::write(format!("{path}.partial"), format!("{kept}{{\"type\":")).unwrap();
    let position = json!({"source": format!("default at {}", api.address), "bytes": kept.len(), "list": 0, "cursor": "", "done": [], "counts": {}});
    fs::write(format!("{path}.position"), position.to_string()).unwrap();
    let summary: Value =
        serde_json::from_str(&api.chatctl(&node, &["-o", "json", "export", path])).unwrap();
    let left_out = json!({"direct messages that their recipient does not have": 1, "notices of group changes": 2, "conversations with users without an account": 1});
    assert_eq!(
        summary,
        json!({"users": 3, "groups": 2, "messages": 648, "left_out": left_out})
    );
    let written = fs::read_to_string(&file).unwrap();
    assert!(
        written.starts_with(kept)
            && ["withheld", "foreign", "gone"]
                .iter()
                .all(|it| !written.contains(it))
    );

    copy.chatctl(&target, &["import", path]);
    for user in ["ann", "bob"] {
        assert_eq!(view(&copy, user), view(&api, user), "{user}");
    }
    assert_eq!(copy.get("/users/ann"), api.get("/users/ann"));
}
