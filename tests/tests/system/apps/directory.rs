//! Tests the lists of users and groups, unread counts, and groups with an id of the app.

use std::{collections::BTreeSet, path::Path, process::Command, sync::Barrier, thread};

use anyhow::{Result, ensure};
use chat_tests::{
    cluster::quiesce,
    node::Node,
    programs::stdout,
    scratch,
    wait::{TIMEOUT, until},
};
use serde_json::{Value, json};

use super::{
    backend::{Api, admin, message, one_node, options, text, three_nodes},
    manual::run_page,
};

fn names(items: &[Value]) -> Vec<&str> {
    items.iter().map(|it| text(&it["name"])).collect()
}

fn sorted_names(api: &Api, path: &str) -> String {
    let items = api.all(path);
    let mut names = names(&items);
    names.sort_unstable();
    names.join(" ")
}

#[test]
fn the_page_runs_as_written() -> Result<()> {
    let afterwards = "chatctl --as bob group show external:order-1042 -o json
        chatctl user mute carol --reason shouting
        chatctl user bans -o json
        chatctl group ensure order-1042 'In the shop' ann --app shop --slow-mode 5 --post admins
        chatctl --as ann@shop group show external:order-1042 -o json
        chatctl --as ann@shop group join external:order-7  # fails with NOT_FOUND
        chatctl group ensure big big ann --custom $(printf %03073d 0)  # fails with the limit is 3072
        chatctl group delete external:order-1042 --yes
        chatctl --as dave group join external:order-1042  # fails with NOT_FOUND
        chatctl group ensure order-1042 Again alice erin
        chatctl --as alice send group:external:order-1042 again
        chatctl --as alice audit
        chatctl --as erin group show external:order-1042 -o json";
    let output = run_page("apps/directory.md", afterwards)?;
    for part in [
        r#"{"total": 59}"#,
        r#""unread":1,"mentions":0,"last_event""#,
        r#"{"messages":1,"conversations":1,"complete":true,"mentions":0}"#,
        r#""text":"thank you""#,
        r#""externalId":"order-1042""#,
        r#""custom":"delivered""#,
        r#""reason":"shouting""#,
        r#""name":"In the shop""#,
        r#""name":"Again""#,
    ] {
        ensure_contains!(output, part);
    }
    Ok(())
}

#[test]
fn pages_list_what_the_app_has_newest_first_without_the_erased_and_the_deleted() -> Result<()> {
    let folder = scratch::folder()?;
    let (node, api) = one_node(folder.path(), &[]);
    for name in ["a", "b", "c", "d", "e", "f", "g"] {
        api.put(&format!("/users/{name}"), json!({}));
        api.put(&format!("/users/{name}/sanctions/mute"), json!({}));
        api.post(
            "/groups",
            json!({"name": name, "owner": "a", "external_id": name, "channel": name == "e"}),
        );
    }
    quiesce([&node])?;
    for path in ["/users", "/groups"] {
        let times: Vec<_> = api
            .all(path)
            .iter()
            .map(|it| it["created_ms"].as_u64().unwrap())
            .collect();
        assert!(
            times.is_sorted_by(|newer, older| newer >= older),
            "{times:?}"
        );
        assert_eq!(sorted_names(&api, path), "a b c d e f g");
    }

    let erased = format!("/user-ids/{}", text(&api.get("/users/c")["id"]));
    assert_eq!(api.get(&erased)["name"], "c");
    api.post("/users/c/erasures", json!({}));
    api.ok("DELETE", "/groups/external:d", Value::Null);
    api.ok("DELETE", "/users/b/sanctions/mute", Value::Null);
    until("the erased user is gone", || {
        sorted_names(&api, "/users") == "a b d e f g"
    });
    assert_eq!(api.error("GET", &erased, &Value::Null).0, 404);
    assert_eq!(sorted_names(&api, "/groups"), "a b c e f g");
    let muted: Vec<_> = api
        .all("/sanctions")
        .iter()
        .map(|it| it["user"].clone())
        .collect();
    assert_eq!(
        BTreeSet::from_iter(names(&muted)),
        ["a", "d", "e", "f", "g"].into()
    );

    let other = Api {
        app: "other".into(),
        ..api
    };
    for path in ["/users", "/groups", "/sanctions", "/users/a/conversations"] {
        assert_eq!(
            other.get(path),
            json!({"items": [], "next_cursor": null}),
            "{path}"
        );
        assert_eq!(
            other
                .error("GET", &format!("{path}?cursor=!"), &Value::Null)
                .0,
            400
        );
    }
    assert_eq!(
        other.error("GET", "/groups/external:a", &Value::Null).0,
        404
    );
    Ok(())
}

#[test]
fn concurrent_creations_with_one_external_id_give_one_group() -> Result<()> {
    let folder = scratch::folder()?;
    let (_nodes, apis) = three_nodes(folder.path(), &["cluster.shards=4"]);
    let order = |member| json!({"name": "order", "owner": "ann", "members": [member], "external_id": "order-1"});
    let start = Barrier::new(16);
    let ids: BTreeSet<_> = thread::scope(|scope| {
        let create = |api: &Api| {
            start.wait();
            text(&api.post("/groups", order("bob"))["id"]).to_owned()
        };
        let racers: Vec<_> = apis
            .iter()
            .cycle()
            .take(16)
            .map(|api| scope.spawn(move || create(api)))
            .collect();
        racers.into_iter().map(|it| it.join().unwrap()).collect()
    });
    until("the list is complete", || {
        apis[1].call("GET", "/groups", &Value::Null).0 == 200
    });
    let listed = apis[1].all("/groups");
    assert_eq!(
        Vec::from_iter(&ids),
        listed.iter().map(|it| text(&it["id"])).collect::<Vec<_>>()
    );
    assert_eq!(listed.len(), 1);
    assert_eq!(
        apis[2].error("POST", "/groups", &order("eve")),
        (409, "CONFLICT".into())
    );

    // Events arrive in order, so a second creation would precede this message.
    apis[0].post(
        "/messages",
        json!({"from": "ann", "to": {"external_id": "order-1"}, "content": {"text": "hello"}}),
    );
    let history = || apis[2].all("/users/bob/conversations/external:order-1/messages");
    until("bob has the message", || {
        history().iter().any(|it| it["content"]["text"] == "hello")
    });
    assert_eq!(history().len(), 2);
    Ok(())
}

#[test]
fn conversations_and_unread_counts_include_channels_and_follow_the_read_marks() -> Result<()> {
    let folder = scratch::folder()?;
    let (node, api) = one_node(folder.path(), &[]);
    api.post("/messages", message("ann", "bob", "hello"));
    for (name, channel, count) in [("team", false, 2), ("news", true, 3)] {
        api.post("/groups", json!({"name": name, "owner": "ann", "members": ["bob"], "channel": channel, "external_id": name}));
        for _ in 0..count {
            api.post(
                "/messages",
                json!({"from": "ann", "to": {"external_id": name}, "content": {"text": name}}),
            );
        }
    }
    let unread = |messages: u64, conversations: u64| {
        let expected = json!({"messages": messages, "conversations": conversations, "complete": true, "mentions": 0});
        until(&format!("bob has {expected}"), || {
            api.get("/users/bob/unread") == expected
        });
    };
    unread(6, 3);
    let all = api.all("/users/bob/conversations");
    let brief = |it: &Value| {
        json!([
            it["name"],
            it["kind"],
            it["unread"],
            it["last_event"]["content"]["text"]
        ])
    };
    assert_eq!(
        all.iter().map(brief).collect::<Value>(),
        json!([
            ["news", "channel", 3, "news"],
            ["team", "group", 2, "team"],
            ["ann", "direct", 1, "hello"]
        ])
    );
    assert_eq!(api.get("/users/ann/unread")["messages"], 0);

    api.chatctl(
        &node,
        &[
            "--as",
            "bob",
            "listen",
            "--all",
            "--until-now",
            "--mark-seen",
        ],
    );
    // That replays the inbox, which does not have the messages of a channel.
    unread(3, 1);
    Ok(())
}

#[test]
fn the_users_and_groups_of_a_release_are_listed_after_finalization() -> Result<()> {
    let folder = scratch::folder()?;
    // The port of the stored webhooks may belong to another program, so the node must not connect to it.
    let (options, api) = options(
        folder.path(),
        &["cluster.shards=2", "webhooks.allow_private=false"],
    );
    let mut node = Node::prepare(options)?;
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/9f094fe6/standalone.tar.gz");
    std::fs::create_dir_all(node.data())?;
    stdout(
        Command::new("tar")
            .args(["--no-same-owner", "-xzf"])
            .arg(archive)
            .arg("-C")
            .arg(node.data()),
    )?;
    node.launch()?;
    node.wait_ready(TIMEOUT)?;
    assert_eq!(
        api.error("GET", "/users", &Value::Null),
        (409, "UNSUPPORTED".into())
    );

    ensure!(admin(&node, "POST", "/v1/finalize", &json!({})).0 == 200);
    for app in ["flushed", "logged"] {
        let api = Api {
            app: app.into(),
            ..api.clone()
        };
        until("the scan is over", || {
            api.call("GET", "/users", &Value::Null).0 == 200
        });
        let users = api.all("/users");
        let users = names(&users);
        ensure!(
            ["alice", "bob", "carol", "dave"]
                .iter()
                .all(|it| users.contains(it))
                && !users.contains(&"erin"),
            "{app}: {users:?}"
        );
        let groups = api.all("/groups");
        let groups = names(&groups);
        ensure!(
            ["hikers", "news"].iter().all(|it| groups.contains(it)),
            "{app}: {groups:?}"
        );
    }
    Ok(())
}
