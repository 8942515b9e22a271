//! Tests `chatctl import` with JSON Lines, and its page of the manual.

mod later;
mod services;
mod slack;

use std::{fs, path::Path};

use anyhow::Result;
use chat_tests::{
    node::Node,
    programs::{exits, output},
    scratch,
    wait::until,
};
use serde_json::{Value, json};

use super::{
    backend::{Api, Endpoint, message, one_node, text},
    manual::run_page,
};

const CLEAN: &str = r#"{"type": "user", "name": "7", "display_name": "Zoë"}
{"type": "group", "id": "42", "name": "Team", "owner": "7", "members": ["8"]}
{"type": "message", "id": "1", "from": "7", "group": "42", "time": "2019-06-08T13:20:00Z", "text": "één"}
{"type": "message", "id": "2", "from": "8", "group": "42", "time": "2019-06-08T13:20:01.250Z", "text": "two", "reply_to": "1", "mentions": ["7"]}
{"type": "message", "id": "3", "from": "8", "to": "7", "time": "2019-06-08T13:20:02Z", "text": "three", "reactions": [{"emoji": "👍", "users": ["7"]}]}
{"type": "message", "id": "4", "from": "7", "to": "8", "time": "2025-06-15T15:06:40Z", "text": "four", "reply_to": "3"}
{"type": "read", "user": "7", "group": "42", "time": "2019-06-08T13:20:00Z"}
"#;

const UNTIDY: &str = r#"{"type": "read", "user": 7, "group": 42, "with": null, "time": 1560000000}
{"type": "message", "id": 4, "from": 7, "to": 8, "time": 1750000000000, "text": "four", "reply_to": 3}
{"type": "message", "id": 2, "from": 8, "group": 42, "time": "2019-06-08 15:20:01.25+02", "text": "two", "reply_to": 1, "mentions": [7]}

  {"type": "message", "id": 3, "from": 8, "to": 7, "time": "Sat, 08 Jun 2019 13:20:02 GMT", "text": "three", "reactions": [{"emoji": "👍", "users": [7]}]}
{"type": "message", "id": 1, "from": 7, "to": null, "group": 42, "time": "2019/06/08 13:20:00", "text": "één", "mentions": null}
{"type": "group", "id": 42, "name": "Team", "owner": 7, "members": [8, 7]}
{"type": "user", "name": 7, "display_name": "Zoë"}"#;

/// A client of another app of the same node.
fn in_app(api: &Api, app: &str) -> Api {
    Api {
        app: app.into(),
        ..api.clone()
    }
}

/// Imports into the client's app, and returns the exit code and the output.
fn import(node: &Node, api: &Api, path: &Path, flags: &[&str]) -> Result<(i32, String)> {
    let mut chatctl = node.chatctl()?;
    chatctl.env("CHATCTL_API", api.address.to_string());
    output(
        chatctl
            .args(["import", "--app", &api.app])
            .args(flags)
            .arg(path),
    )
}

/// The messages that a user sees, oldest first, each as a line. It waits for `count` of them, because a copy
/// reaches another shard after the answer.
fn history(api: &Api, user: &str, conversation: &str, count: usize) -> Vec<String> {
    let path = format!("/users/{user}/conversations/{conversation}/messages?limit=200");
    let mut all = Vec::new();
    until("the history is complete", || {
        all.clear();
        let mut cursor = Some(String::new());
        while let Some(after) = cursor {
            let page = api.get(&format!("{path}&cursor={after}"));
            let messages = each(&page["items"]).filter(|it| it["content"].is_object());
            all.extend(messages.cloned());
            cursor = page["next_cursor"].as_str().map(String::from);
        }
        all.len() >= count
    });
    let line = |it: &Value| {
        let (sender, content) = (text(&it["sender"]["name"]), &it["content"]);
        let said = text(content.get("text").unwrap_or(&content["media"]["name"]));
        let mut parts = vec![format!("{} {sender}: {said}", it["ts_ms"])];
        let parent = all.iter().find(|parent| parent["id"] == it["reply_to"]);
        parts.extend(parent.map(|it| format!("re {}", text(&it["content"]["text"]))));
        for id in each(&it["mentions"]) {
            let user = api.get(&format!("/user-ids/{}", text(id)));
            parts.push(format!("for {}", text(&user["name"])));
        }
        let reactions = each(&it["reactions"]);
        parts.extend(reactions.map(|it| format!("{} {}", text(&it["emoji"]), it["count"])));
        parts.join(" | ")
    };
    all.iter().rev().map(line).collect()
}

fn each(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn assert_empty(api: &Api) {
    for list in ["/users", "/groups"] {
        assert_eq!(api.get(list)["items"], json!([]), "{list}");
    }
}

#[test]
fn the_page_runs_as_written_and_an_audit_is_clean_after_live_messages() -> Result<()> {
    let afterwards = r#"chatctl --as alice send bob live
        chatctl --as bob send group:external:team live
        chatctl --as alice audit
        chatctl --as bob audit
        chatctl import history.jsonl
        sed 's/09:05:00/09:06:00/' history.jsonl | fails 'the group has newer events' chatctl import -"#;
    let output = run_page("apps/import.md", afterwards)?;
    for part in [
        "would import 2 users, 1 groups, 3 messages, 1 reactions and 1 read marks",
        "stored 3 messages, and found 0 stored already",
        "stored 0 messages, and found 3 stored already",
        "Welcome to the team",
        r#""ts_ms":1560000000000,"duplicate":false"#,
    ] {
        ensure_contains!(output, part);
    }
    Ok(())
}

#[test]
fn an_untidy_file_gives_the_history_of_a_clean_one_and_a_second_run_stores_nothing() -> Result<()> {
    let folder = scratch::folder()?;
    let (node, api) = one_node(folder.path(), &[]);
    let untidy = format!("\u{feff}{}", UNTIDY.replace('\n', "\r\n"));
    let utf16 = untidy.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let files: [(_, Vec<u8>); 3] = [
        ("clean", CLEAN.into()),
        ("untidy", untidy.into()),
        ("utf16", utf16),
    ];
    for (app, bytes) in files {
        let (api, file) = (&in_app(&api, app), &folder.path().join(app));
        fs::write(file, bytes)?;
        exits(import(&node, api, file, &[])?, 0, &["stored 4 messages"])?;
        let again = import(&node, api, file, &[])?;
        exits(again, 0, &["stored 0 messages, and found 4"])?;
        for (user, other) in [("7", "user:8"), ("8", "user:7")] {
            assert_eq!(
                history(api, user, "external:42", 2),
                [
                    "1560000000000 7: één",
                    "1560000001250 8: two | re één | for 7"
                ]
            );
            assert_eq!(
                history(api, user, other, 2),
                [
                    "1560000002000 8: three | 👍 1",
                    "1750000000000 7: four | re three"
                ]
            );
        }
        assert_eq!(api.get("/users/7")["display_name"], "Zoë");
        let unread =
            ["7", "8"].map(|it| api.get(&format!("/users/{it}/unread"))["messages"].take());
        assert_eq!(unread, [1, 0], "{app}");
    }
    Ok(())
}

#[test]
fn a_second_run_brings_back_neither_an_erased_user_nor_a_deleted_group() -> Result<()> {
    let folder = scratch::folder()?;
    let (node, api) = one_node(folder.path(), &[]);
    let file = &folder.path().join("history");
    fs::write(file, CLEAN)?;
    exits(import(&node, &api, file, &[])?, 0, &["stored 4 messages"])?;
    let other = &folder.path().join("other");
    fs::write(
        other,
        r#"{"type": "group", "id": "42", "name": "Other", "owner": "9"}"#,
    )?;
    exits(import(&node, &api, other, &[])?, 1, &["with other members"])?;
    api.ok("DELETE", "/groups/external:42", Value::Null);
    let said = ["history:2: ", "use another id", "\nstored 0 messages"];
    exits(import(&node, &api, file, &[])?, 1, &said)?;
    let receipt = api.post("/users/7/erasures", json!({"messages": true}));
    until("the user is removed", || {
        api.get(&format!("/erasures/{}", text(&receipt["id"])))["removed_ms"].is_u64()
    });
    let said = ["was erased", "\nstored 0 messages"];
    exits(import(&node, &api, file, &[])?, 1, &said)?;
    assert_eq!((api.all("/users").len(), api.all("/groups").len()), (1, 0));
    api.put("/users/7", json!({"display_name": "Somebody else"}));
    let again = import(&node, &api, file, &["--id-prefix", "new-"])?;
    exits(again, 1, &["the group's owner was erased"])?;
    Ok(())
}

#[test]
fn malformed_lines_and_a_dry_run_change_nothing_and_an_import_notifies_nobody() -> Result<()> {
    let folder = scratch::folder()?;
    let (node, api) = one_node(folder.path(), &[]);
    let file = &folder.path().join("in.jsonl");
    let wrong = r#"{"type": "message", "from": "7"
{"type": "message", "from": "7", "to": "8", "time": "06/08/2019", "text": "x"}
{"type": "message", "from": "7", "to": "8", "time": "2999-01-01", "text": "x"}
{"type": "message", "from": "7", "time": 1560000000, "text": "x"}
{"type": "user", "name": "9", "nick": "x"}
{"type": "user", "name": "9", "custom": {"a": 1}}
{"type": "group", "id": "43", "name": "x", "owner": "7", "custom": 1}
{"type": "message", "id": "3", "from": "7", "to": "8", "time": 1560000000, "text": "x"}"#;
    let causes = [
        "in.jsonl:8: EOF",
        "in.jsonl:9: 06/08/2019 is not a time",
        "in.jsonl:10: `time` is before 1980 or in the future",
        "in.jsonl:11: set either `to` or `group`",
        "in.jsonl:12: unknown field `nick`",
        "in.jsonl:13: `custom` must be a string",
        "in.jsonl:14: `custom` must be a string",
        "in.jsonl:15: line 5 has the same `id` with another `time`",
        "8 errors, and nothing was imported",
    ];
    let stray =
        r#"{"type": "message", "from": "7", "group": "43", "time": 1560000000, "text": "x"}"#;
    let no_group = ["in.jsonl:8: the input has no record of the type `group`"];
    for (lines, causes) in [(wrong, &causes[..]), (stray, &no_group)] {
        fs::write(file, [CLEAN, lines].concat())?;
        exits(import(&node, &api, file, &[])?, 2, causes)?;
    }
    // An id can repeat with its time, or in another conversation. The read mark leaves the direct messages unread.
    let more = r#"{"type": "message", "id": "4", "from": "7", "to": "8", "time": 1750000000, "text": "four"}
{"type": "message", "id": "1", "from": "8", "to": "7", "time": 1750000001, "text": "five"}
{"type": "read", "user": "7", "with": "8", "time": 1560000000}"#;
    fs::write(file, [CLEAN, more].concat())?;
    let counts = ["would import 1 users, 1 groups, 6 messages", "\nretention"];
    exits(import(&node, &api, file, &["--dry-run"])?, 0, &counts)?;
    assert_empty(&api);

    let endpoint = Endpoint::start(200);
    let events = [
        "message.created",
        "message.reacted",
        "group.changed",
        "push.needed",
    ];
    api.put(
        "/webhooks/all",
        json!({"url": endpoint.url, "events": events}),
    );
    api.chatctl(&node, &["--as", "7", "push", "subscribe", "fcm", "a1b2"]);
    exits(
        import(&node, &api, file, &[])?,
        0,
        &["stored 5 messages, and found 1"],
    )?;
    // Any event of the import would be due before the notification of this message.
    let live = api.post("/messages", message("9", "7", "live"));
    endpoint.wait_for("the push", |it| it.json()["data"]["msg_id"] == live["id"]);
    until("the queue is empty", || {
        api.get("/webhooks/all")["queue"]["pending"] == 0
    });
    for event in endpoint.received().iter().map(|it| it.json()) {
        assert_eq!(event["data"]["sender"]["name"], "9", "{event}");
    }
    Ok(())
}

#[test]
fn messages_with_one_time_keep_the_order_of_the_file() -> Result<()> {
    let folder = scratch::folder()?;
    let (node, api) = one_node(folder.path(), &[]);
    let file = &folder.path().join("in.jsonl");
    let mut records =
        vec![json!({"type": "group", "id": "g", "name": "g", "owner": "a", "members": ["b"]})];
    let mut expected = Vec::new();
    for at in 0..600 {
        let (from, to) = if at % 3 == 0 { ("a", "b") } else { ("b", "a") };
        for (field, target) in [("to", to), ("group", "g")] {
            records.push(json!({"type": "message", "from": from, field: target, "time": 1_560_000_000, "text": at.to_string()}));
        }
        // A millisecond holds 512 messages.
        expected.push(format!("{} {from}: {at}", 1_560_000_000_000_u64 + at / 512));
    }
    let lines: Vec<_> = records.iter().map(Value::to_string).collect();
    fs::write(file, lines.join("\n"))?;
    exits(
        import(&node, &api, file, &[])?,
        0,
        &["stored 1200 messages"],
    )?;
    for conversation in ["user:b", "external:g"] {
        assert_eq!(history(&api, "a", conversation, 600), expected);
    }
    Ok(())
}

#[test]
fn members_add_up_across_imports_and_pages_until_a_record_replaces_them() -> Result<()> {
    let folder = scratch::folder()?;
    let (node, api) = one_node(folder.path(), &[]);
    let file = &folder.path().join("in.jsonl");
    let first = r#"{"type": "group", "id": "g", "name": "g", "owner": "a", "channel": true}
{"type": "message", "from": "a", "group": "g", "time": 1560000000, "text": "x"}"#;
    fs::write(file, first)?;
    exits(import(&node, &api, file, &[])?, 0, &["1 groups"])?;
    for (members, replace, count, said) in [
        (0..600, false, 601, "1 groups"),
        (600..1200, false, 1201, "1 groups keep more access"),
        (100..1150, true, 1051, "1 groups"),
    ] {
        let members: Vec<u32> = members.collect();
        let group = json!({"type": "group", "id": "g", "name": "g", "owner": "a", "channel": true, "members": members, "replace": replace});
        fs::write(file, group.to_string())?;
        exits(import(&node, &api, file, &[])?, 0, &[said])?;
        assert_eq!(api.get("/groups/external:g")["members"], count);
    }
    Ok(())
}

#[test]
fn a_dry_run_and_an_import_refuse_the_same_records_before_any_change() -> Result<()> {
    let folder = scratch::folder()?;
    let (node, api) = one_node(folder.path(), &[]);
    let file = &folder.path().join("in.jsonl");
    let wrong = r#"{"type": "user", "name": "9", "avatar_url": "/9.png"}
{"type": "group", "id": "43", "name": "x", "owner": "7", "permissions": {"manage": "members"}}
{"type": "group", "id": "44", "name": "x", "owner": "7", "permissions": {"posts": "admins"}}
{"type": "message", "from": "7", "to": "8", "time": 1560000000, "content": {"media": {"url": ""}}}
{"type": "message", "from": "7", "to": "8", "time": 1560000000, "text": "x", "reactions": [{"emoji": "\n", "users": ["7"]}]}"#;
    fs::write(file, [CLEAN, wrong].concat())?;
    for flags in [&["--dry-run"][..], &[]] {
        let said = ["in.jsonl:9: `manage`", "5 errors, and nothing was imported"];
        exits(import(&node, &api, file, flags)?, 2, &said)?;
    }
    assert_empty(&api);
    Ok(())
}
