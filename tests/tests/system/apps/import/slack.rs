//! Tests the import of a Slack export, as a folder and as a zip file.

use std::{fs, path::Path, process::Command};

use anyhow::Result;
use chat_tests::{
    programs::{exits, stdout},
    scratch,
    wait::until,
};
use serde_json::{Value, json};

use super::{assert_empty, history, import, in_app};
use crate::apps::backend::{one_node, text};

/// The files of an export. Each of its four conversations has the same messages.
fn export() -> Vec<(String, Value)> {
    let group = |id: &str, name: &str| json!([{"id": id, "name": name, "created": 1_550_000_000, "creator": "U1", "members": ["U1", "U2", "U3"]}]);
    let users = json!([
        {"id": "U1", "name": "ann", "profile": {"display_name": "", "real_name": "Ann Lee"}},
        {"id": "U2", "name": "bob"},
        {"id": "U3", "name": "cid", "deleted": true},
    ]);
    let mut files = vec![
        ("users.json".into(), users),
        ("channels.json".into(), group("C1", "café")),
        ("groups.json".into(), group("G1", "secret")),
        ("mpims.json".into(), group("G2", "mpdm-ann--bob--cid-1")),
        (
            "dms.json".into(),
            json!([{"id": "D1", "members": ["U1", "U2"]}]),
        ),
    ];
    let first = json!([
        {"type": "message", "subtype": "channel_join", "user": "U2", "ts": "1559999999.000100", "text": "<@U2> has joined"},
        {"type": "message", "user": "U1", "ts": "1560000000.000200", "thread_ts": "1560000000.000200", "text": "hi <@U2> &amp; all",
            "reactions": [{"name": "+1", "users": ["U1", "U2"], "count": 2}]},
    ]);
    let second = json!([
        {"type": "message", "user": "U2", "ts": "1560090000.123456", "thread_ts": "1560000000.000200", "text": "yes :tada:"},
        {"type": "message", "user": "U1", "ts": "1560090001.000000", "text": "", "files": [{"name": "plan.pdf"}]},
    ]);
    for folder in ["cafe\u{301}", "secret", "mpdm-ann--bob--cid-1", "D1"] {
        files.push((format!("{folder}/2019-06-08.json"), first.clone()));
        files.push((format!("{folder}/2019-06-09.json"), second.clone()));
    }
    files
}

#[test]
fn an_export_keeps_senders_times_threads_reactions_and_mentions() -> Result<()> {
    let folder = scratch::folder()?;
    let (node, api) = one_node(folder.path(), &[]);
    let write = |name: &str, bytes: &[u8]| {
        let path = folder.path().join(name);
        fs::create_dir_all(path.parent().unwrap())?;
        fs::write(path, bytes)
    };
    for (name, content) in export() {
        write(
            &format!("My export/{name}"),
            format!("{content:#}").as_bytes(),
        )?;
    }
    for name in ["._channels.json", "secret/._2019-06-08.json"] {
        write(&format!("__MACOSX/My export/{name}"), b"\0\x05\x16\x07\xff")?;
    }
    let pack = ["-m", "zipfile", "-c", "export.zip", "__MACOSX", "My export"];
    stdout(Command::new("python3").args(pack).current_dir(&folder))?;
    let paths = ["My export", "export.zip"].map(|it| folder.path().join(it));
    for (app, path) in ["folder", "zip"].into_iter().zip(&paths) {
        let api = &in_app(&api, app);
        let said = ["stored 12 messages", "4 other entries are left out"];
        exits(import(&node, api, path, &[])?, 0, &said)?;
        let again = import(&node, api, path, &[])?;
        exits(again, 0, &["stored 0 messages, and found 12"])?;
        for conversation in ["external:C1", "external:G1", "external:G2", "user:ann"] {
            assert_eq!(
                history(api, "bob", conversation, 3),
                [
                    "1560000000000 ann: hi @bob & all | for bob | 👍 2",
                    "1560090000123 bob: yes 🎉 | re hi @bob & all",
                    "1560090001000 ann: [file: plan.pdf]",
                ],
                "{conversation} of the {app}"
            );
        }
        let groups = ["C1", "G1", "G2"].map(|id| {
            let group = api.get(&format!("/groups/external:{id}"));
            json!([
                group["name"],
                group["channel"],
                group["permissions"]["open"]
            ])
        });
        assert_eq!(
            json!(groups),
            json!([
                ["café", true, true],
                ["secret", true, false],
                ["Conversation G2", false, false]
            ])
        );
        assert_eq!(api.get("/users/ann")["display_name"], "Ann Lee");
        assert_eq!(api.get("/users/bob/unread")["messages"], 0);
        let bans = ["bob", "cid"].map(|it| api.all(&format!("/users/{it}/sanctions")).len());
        assert_eq!(bans, [0, 1]);
    }
    // A later import also takes the messages of a user whom an earlier one has banned.
    let last = json!([{"type": "message", "user": "U3", "ts": "1560190000.000000", "text": "bye"}]);
    write(
        "My export/secret/2019-06-10.json",
        last.to_string().as_bytes(),
    )?;
    let later = import(&node, &in_app(&api, "folder"), &paths[0], &[])?;
    exits(later, 0, &["stored 1 messages"])?;
    let lifted = &in_app(&api, "zip");
    lifted.ok("DELETE", "/users/cid/sanctions/ban", Value::Null);
    exits(import(&node, lifted, &paths[1], &[])?, 0, &[])?;
    assert!(lifted.all("/users/cid/sanctions").is_empty());
    write("My export/secret/2019-06-10.json", b"[\n{\"text\": ")?;
    let named = ["secret/2019-06-10.json:2: EOF"];
    exits(import(&node, &api, &paths[0], &[])?, 2, &named)?;
    assert_empty(&api);
    Ok(())
}

/// Writes an export with the channel `room`. Bob is an admin of the workspace.
fn write_room(path: &Path, mut room: Value, messages: &Value) -> Result<()> {
    let users = json!([{"id": "U1", "name": "ann"}, {"id": "U2", "name": "bob", "is_admin": true}, {"id": "U3", "name": "cid"}]);
    for (field, value) in [("id", "C1"), ("name", "room"), ("creator", "U1")] {
        room[field] = value.into();
    }
    room["created"] = 1_550_000_000.into();
    fs::create_dir_all(path.join("room"))?;
    fs::write(path.join("users.json"), users.to_string())?;
    fs::write(path.join("channels.json"), json!([room]).to_string())?;
    fs::write(path.join("room/2019-06-08.json"), messages.to_string())?;
    Ok(())
}

#[test]
fn a_later_export_takes_access_away_or_is_refused() -> Result<()> {
    let folder = scratch::folder()?;
    let (node, api) = one_node(folder.path(), &[]);
    let path = &folder.path().join("export");
    let roles = || {
        let mut all = api.all("/groups/external:C1/members");
        all.sort_by_key(|it| it["name"].to_string());
        Value::from_iter(all.iter().map(|it| json!([it["name"], it["role"]])))
    };
    let old = json!({"user": "U1", "ts": "1560000000.000100", "text": "old"});
    write_room(path, json!({"members": ["U1", "U2", "U3"]}), &json!([old]))?;
    exits(import(&node, &api, path, &[])?, 0, &["stored 1 messages"])?;
    assert_eq!(
        roles(),
        json!([["ann", "owner"], ["bob", "admin"], ["cid", "member"]])
    );

    let both = &json!([old, {"user": "U2", "ts": "1560000009.000100", "text": "new"}]);
    write_room(
        path,
        json!({"members": ["U3", "U2"], "is_private": true}),
        both,
    )?;
    exits(import(&node, &api, path, &[])?, 0, &["stored 1 messages"])?;
    assert_eq!(roles(), json!([["bob", "owner"], ["cid", "member"]]));
    assert_eq!(api.get("/groups/external:C1")["permissions"]["open"], false);

    let older = &folder.path().join("older");
    write_room(older, json!({"members": ["U1", "U2", "U3"]}), &json!([old]))?;
    let said = ["later than the whole input", "nothing was imported"];
    exits(import(&node, &api, older, &[])?, 1, &said)?;
    assert_eq!(roles(), json!([["bob", "owner"], ["cid", "member"]]));
    assert_eq!(api.get("/groups/external:C1")["permissions"]["open"], false);

    api.post(
        "/messages",
        json!({"from": "bob", "to": {"external_id": "C1"}, "content": {"text": "live"}}),
    );
    exits(import(&node, &api, path, &[])?, 0, &["stored 0 messages"])?;
    write_room(path, json!({"members": ["U2"], "is_private": true}), both)?;
    exits(import(&node, &api, path, &[])?, 1, &["gives more access"])?;
    Ok(())
}

#[test]
fn pins_and_threads_stay_and_what_is_odd_is_counted() -> Result<()> {
    let folder = scratch::folder()?;
    let (node, api) = one_node(folder.path(), &[]);
    let path = &folder.path().join("export");
    let room = json!({"members": ["U1", "U2"], "pins": [{"id": "1560000001.0", "user": "U2"}, {"id": "F1"}]});
    let messages = json!([
        {"user": "U1", "ts": "1560000000.0", "thread_ts": "1560000000.0", "subtype": "tombstone", "text": "deleted"},
        {"user": "U1", "ts": "1560000001.0", "thread_ts": "1560000000.0", "text": "one"},
        {"user": "U1", "ts": "1560000002.0", "thread_ts": "1550000000.0", "text": "two"},
        {"user": "U1", "ts": "1560000003.0", "thread_ts": "1550000000.0", "text": "three"},
    ]);
    write_room(path, room, &messages)?;
    let odd = r#"[{"user": "U1", "ts": "1560000004.0", "text": "\ud83c\udf89\ud83c \\ud83c"}]"#;
    fs::write(path.join("room/2019-06-09.json"), odd)?;
    fs::write(path.join("room/canvas.json"), "")?;
    let counted = ["1 pins are left out", "1 JSON files", "1 broken characters"];
    exits(import(&node, &api, path, &[])?, 0, &counted)?;
    assert_eq!(
        history(&api, "bob", "external:C1", 5),
        [
            "1560000000000 ann: deleted",
            "1560000001000 ann: one | re deleted",
            "1560000002000 ann: two",
            "1560000003000 ann: three | re two",
            "1560000004000 ann: 🎉\u{fffd} \\ud83c",
        ]
    );
    let pins = api.get("/users/ann/conversations/external:C1/pins");
    assert_eq!(pins["items"][0]["pinned_by"], api.get("/users/bob")["id"]);
    Ok(())
}

#[test]
fn an_import_that_kept_less_is_repeated_without_a_conflict_or_a_double() -> Result<()> {
    let folder = scratch::folder()?;
    let (node, api) = one_node(folder.path(), &[]);
    let (file, path) = (&folder.path().join("in"), &folder.path().join("export"));
    let earlier = r#"{"type": "group", "id": "C1", "name": "room", "owner": "ann", "channel": true}
{"type": "message", "id": "1560000001000000", "from": "ann", "group": "C1", "time": 1560000001, "text": "one", "reactions": [{"emoji": ":star-struck:", "users": ["ann"]}]}"#;
    fs::write(file, earlier)?;
    exits(import(&node, &api, file, &[])?, 0, &["stored 1 messages"])?;
    let messages = json!([
        {"user": "U1", "ts": "1560000000.0", "reply_count": 1, "subtype": "huddle_thread"},
        {"user": "U1", "ts": "1560000001.0", "thread_ts": "1560000000.0", "text": "one", "reactions": [{"name": "star-struck", "users": ["U1"]}]},
    ]);
    write_room(path, json!({"members": ["U1"]}), &messages)?;
    let said = ["stored 0 messages, and found 1", "passed over"];
    exits(import(&node, &api, path, &[])?, 0, &said)?;
    assert_eq!(
        history(&api, "ann", "external:C1", 1),
        ["1560000001000 ann: one | 🤩 1"]
    );
    Ok(())
}

/// A message in the given second of the day.
fn said(second: u64, user: &str, text: &str) -> Value {
    json!({"user": user, "ts": format!("{}.0", 1_560_000_000 + second), "text": text})
}

#[test]
fn a_later_export_finds_a_channel_whose_first_owner_was_not_its_creator() -> Result<()> {
    let folder = scratch::folder()?;
    let (node, api) = one_node(folder.path(), &[]);
    let path = &folder.path().join("export");
    for members in [&["U3", "U9"][..], &["U9", "U2"], &["U1", "U2"]] {
        write_room(
            path,
            json!({"members": members}),
            &json!([said(0, "U1", "x")]),
        )?;
        exits(import(&node, &api, path, &[])?, 0, &[])?;
        assert_eq!(api.get("/groups/external:C1")["members"], 2);
    }
    let other = json!([{"id": "C1", "name": "room", "created": 1_550_000_001, "members": ["U2"]}]);
    fs::write(path.join("channels.json"), other.to_string())?;
    exits(import(&node, &api, path, &[])?, 1, &["at another time"])?;
    Ok(())
}

#[test]
fn an_erased_user_is_not_named_again_and_is_counted() -> Result<()> {
    let folder = scratch::folder()?;
    let (node, api) = one_node(folder.path(), &[]);
    let receipt = api.post("/users/ann/erasures", json!({"messages": true}));
    until("the user is removed", || {
        api.get(&format!("/erasures/{}", text(&receipt["id"])))["removed_ms"].is_u64()
    });
    let path = &folder.path().join("export");
    let room = json!({"members": ["U1", "U3"], "pins": [{"id": "1560000001.0", "user": "U1"}]});
    let mut mention = said(1, "U3", "hi <@U1>");
    mention["attachments"] = json!([{"author_id": "U1", "author_name": "ann", "text": "mine"}]);
    write_room(path, room, &json!([said(0, "U1", "mine"), mention]))?;
    let counted = [
        "found 0 stored",
        "1 messages of erased users",
        "1 pins are left out",
    ];
    exits(import(&node, &api, path, &[])?, 0, &counted)?;
    assert_eq!(
        history(&api, "cid", "external:C1", 1),
        ["1560000001000 cid: hi @[erased]"]
    );
    Ok(())
}

#[test]
fn a_renamed_user_keeps_the_account_and_a_name_that_another_has_taken_is_refused() -> Result<()> {
    let folder = scratch::folder()?;
    let (node, api) = one_node(folder.path(), &[]);
    let path = &folder.path().join("export");
    write_room(
        path,
        json!({"members": ["U1"]}),
        &json!([said(0, "U1", "x")]),
    )?;
    exits(import(&node, &api, path, &[])?, 0, &[])?;
    let renamed = json!({"id": "U1", "name": "anna"});
    fs::write(path.join("users.json"), json!([renamed]).to_string())?;
    exits(
        import(&node, &api, path, &[])?,
        0,
        &["keeps the name \"ann\""],
    )?;
    let users = json!([renamed, {"id": "U4", "name": "ann"}]);
    fs::write(path.join("users.json"), users.to_string())?;
    for flags in [&["--dry-run"][..], &[]] {
        let said = ["belongs to the Slack user U1", "nothing was imported"];
        exits(import(&node, &api, path, flags)?, 2, &said)?;
    }
    assert_eq!(api.all("/users").len(), 3);
    Ok(())
}

#[test]
fn an_odd_day_does_not_stop_the_import_but_a_broken_list_of_users_does() -> Result<()> {
    let folder = scratch::folder()?;
    let (node, api) = one_node(folder.path(), &[]);
    let path = &folder.path().join("export");
    let timeless = json!([{"user": "U1", "text": "x"}, {"user": "U1", "text": "x", "ts": "0.0"}]);
    write_room(path, json!({"members": ["U1"]}), &timeless)?;
    let escape = "[{\"user\": \"U1\",\n\"ts\": \"1560000000.0\", \"text\": \"\\\"\x1b\"}]";
    for (day, text) in [(10, ""), (11, "null\n"), (12, escape)] {
        fs::write(path.join(format!("room/2019-06-{day}.json")), text)?;
    }
    fs::write(path.join("integration_logs.json"), "[]")?;
    let done = import(&node, &api, path, &[])?;
    assert!(!done.1.contains("integration_logs"), "{}", done.1);
    exits(
        done,
        0,
        &["2 messages without a valid time", "3 JSON files"],
    )?;
    let stored = history(&api, "ann", "external:C1", 1);
    assert_eq!(stored, ["1560000000000 ann: \"\x1b"]);
    fs::write(path.join("users.json"), "[{},]")?;
    exits(
        import(&node, &api, path, &[])?,
        2,
        &["the input has an error"],
    )?;
    Ok(())
}

#[test]
fn a_later_range_continues_a_thread_and_a_dry_run_refuses_an_earlier_one() -> Result<()> {
    let folder = scratch::folder()?;
    let (node, api) = one_node(folder.path(), &[]);
    let (path, room) = (&folder.path().join("export"), json!({"members": ["U1"]}));
    for second in [5, 6] {
        let mut message = said(second, "U1", &second.to_string());
        message["thread_ts"] = "1560000005.0".into();
        write_room(path, room.clone(), &json!([message]))?;
        exits(import(&node, &api, path, &["--dry-run"])?, 0, &[])?;
        exits(import(&node, &api, path, &[])?, 0, &["stored 1 messages"])?;
    }
    exits(import(&node, &api, path, &["--dry-run"])?, 0, &[])?;
    let stored = history(&api, "ann", "external:C1", 2);
    assert_eq!(stored[1], "1560000006000 ann: 6 | re 5");
    write_room(path, room, &json!([said(0, "U1", "0"), said(7, "U1", "7")]))?;
    exits(
        import(&node, &api, path, &["--dry-run"])?,
        1,
        &["newer events"],
    )?;
    assert_eq!(history(&api, "ann", "external:C1", 2), stored);
    Ok(())
}
