//! Tests which records an export of Stream Chat gives.

use super::{Value, fs, json, plan, plan_files, plan_json, sample, sample_json};

#[test]
fn a_channel_export_gives_its_messages_and_counts_what_is_left_out() {
    let it = plan(&sample("stream.json"), None).unwrap();
    assert_eq!(
        it.lines(),
        [
            "messaging:crew ann Café at ten, @bob?",
            "messaging:crew bob Yes",
            "messaging:crew ann The route",
            "ann bob Lunch?"
        ]
    );
    let (first, files) = (&it.messages[0], &it.messages[2]["content"]);
    assert_eq!(
        first["reactions"],
        json!([{"emoji": "👍", "users": ["bob"]}])
    );
    assert_eq!(
        json!([
            first["mentions"],
            first["pinned_by"],
            it.messages[1]["thread"]
        ]),
        json!([["bob"], "bob", "m1"])
    );
    assert_eq!(
        files["media"],
        json!({"url": "https://files.example.com/route.pdf", "name": "route.pdf", "mime_type": "application/pdf", "size_bytes": 2048, "caption": "The route"})
    );
    assert_eq!(files["more_files"][0]["name"], "wall.jpg");
    let group = &it.groups[0];
    assert_eq!(
        json!([
            group["owner"],
            group["members"],
            group["permissions"]["open"]
        ]),
        json!(["ann", ["ann", "bob", "cid"], false])
    );
    assert_eq!(
        json!([
            it.users[0]["display_name"],
            it.bans[0]["user"],
            it.reads[0]["user"]
        ]),
        json!(["Ann Lee", "cid", "bob"])
    );
    assert_eq!(it.counts["remote_files"], 2);
    assert_eq!(
        it.counts["left_out"],
        json!({
            "banned, removed or only invited members": 1, "deleted messages": 1, "links of replies to missing messages": 1,
            "messages that not every member could read": 2, "previews of links": 1, "reactions": 1,
        })
    );
}

#[test]
fn records_on_lines_can_come_in_any_order() {
    let it = plan(&sample("stream.jsonl"), None).unwrap();
    assert_eq!(it.lines(), ["team:ops ann Welcome", "ann bob Hello"]);
    assert_eq!(
        it.messages[0]["reactions"],
        json!([{"emoji": "❤️", "users": ["bob"]}])
    );
    assert_eq!(
        it.counts["left_out"],
        json!({"truncated or hidden messages": 1})
    );
    assert_eq!(it.groups[0]["permissions"]["post"], "backend");
    let text = fs::read_to_string(sample("stream.jsonl")).unwrap();
    let reversed: Vec<_> = text.lines().rev().collect();
    assert_eq!(
        plan_files(&[("a.jsonl", reversed.join("\n").into())], None).unwrap(),
        it
    );
}

#[test]
fn the_way_in_which_a_file_was_saved_does_not_matter() {
    let (export, expected) = (
        sample_json("stream.json"),
        plan(&sample("stream.json"), None).unwrap(),
    );
    let windows = format!("\u{feff}{export:#}").replace('\n', "\r\n");
    for bytes in [
        windows.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        windows.into(),
        format!("{}\n{}", export[0], export[1]).into(),
        format!("{export}{export}").into(),
    ] {
        // Slack has a file of this name too.
        assert_eq!(
            plan_files(&[("channels.json", bytes)], None).unwrap(),
            expected
        );
    }
}

#[test]
fn a_member_who_joined_later_needs_a_decision_about_the_earlier_messages() {
    let mut crew = sample_json("stream.json")[0].take();
    crew["members"][1]["created_at"] = "2024-03-01T09:00:30Z".into();
    let failure = plan_json(&[&crew], None).unwrap_err();
    assert!(
        failure.message().contains("1.json:1: in 1 channels"),
        "{failure}"
    );
    for (shared, count) in [(true, 3), (false, 2)] {
        let it = plan_json(&[&crew], Some(shared)).unwrap();
        assert_eq!(it.messages.len(), count);
        assert_eq!(it.groups[0]["permissions"]["earlier_history"], shared);
    }
}

#[test]
fn what_was_truncated_hidden_or_deleted_stays_unread_even_with_earlier_history() {
    for (record, field, value, count) in [
        ("/channel", "truncated_at", json!("2024-03-01T09:01:00Z"), 1),
        // The second message is a reply in the thread of the hidden first one.
        (
            "/members/1",
            "hide_messages_before",
            json!("2024-03-01T09:00:30Z"),
            1,
        ),
        ("/members/1", "deleted_messages", json!(["m6"]), 2),
        ("/channel", "deleted_at", json!("2024-04-01T00:00:00Z"), 0),
        ("/channel", "disabled", json!(true), 0),
    ] {
        let mut crew = sample_json("stream.json")[0].take();
        crew.pointer_mut(record).unwrap()[field] = value;
        let it = plan_json(&[&crew], Some(true)).unwrap();
        assert_eq!(it.messages.len(), count, "{field}");
        assert!(
            it.groups
                .iter()
                .all(|it| it["permissions"]["earlier_history"] == false),
            "{field}"
        );
    }
}

#[test]
fn of_two_exports_the_newer_gives_the_members_and_a_deletion_holds() {
    let older = sample_json("stream.json")[0].take();
    let mut newer = older.clone();
    newer["channel"]["last_message_at"] = "2024-05-01T00:00:00Z".into();
    newer["members"].as_array_mut().unwrap().remove(1);
    newer["messages"][1]["type"] = "deleted".into();
    for files in [[&older, &newer], [&newer, &older]] {
        let it = plan_json(&files, None).unwrap();
        assert_eq!(it.groups[0]["members"], json!(["ann", "cid"]));
        assert_eq!(it.messages.len(), 2);
    }
}

#[test]
fn a_creator_who_has_left_does_not_return_and_the_heir_gets_no_rights() {
    let mut crew = sample_json("stream.json")[0].take();
    crew["members"].as_array_mut().unwrap().remove(0);
    let group = plan_json(&[&crew], None).unwrap().groups.remove(0);
    assert_eq!(
        json!([group["owner"], group["members"]]),
        json!(["bob", ["bob", "cid"]])
    );
    for right in ["add", "remove", "rename", "manage"] {
        assert_eq!(group["permissions"][right], "backend");
    }
}

#[test]
fn a_user_export_adds_reactions_but_no_message_of_an_unknown_channel() {
    let user = json!({
        "user": {"id": "cid", "online": false},
        "messages": [{"id": "x", "cid": "team:other", "user": {"id": "cid"}, "created_at": "2024-03-01T09:00:00Z", "text": "secret"}],
        "reactions": [{"message_id": "m1", "type": "like", "user_id": "cid"}],
    });
    let it = plan_json(&[&user, &sample_json("stream.json")], None).unwrap();
    assert_eq!(
        it.messages[0]["reactions"][0]["users"],
        json!(["bob", "cid"])
    );
    assert_eq!(
        it.counts["left_out"]["messages of channels that the export lacks"],
        1
    );
    let alone = plan_json(&[&user], None).unwrap_err();
    assert!(alone.message().contains("no channel"), "{alone}");
}

#[test]
fn files_and_texts_beyond_the_limits_are_cut_and_counted() {
    let mut crew = sample_json("stream.json")[0].take();
    let file = json!({"asset_url": "https://files.example.com/a"});
    crew["messages"][0]["attachments"] = vec![file; 12].into();
    crew["messages"][0]["text"] = "é".repeat(600).into();
    crew["messages"][1]["attachments"] = json!([{"asset_url": "javascript:alert(1)"}]);
    let it = plan_json(&[&crew], None).unwrap();
    assert!(it.lines()[0].ends_with("é [shortened]"));
    assert_eq!(it.messages[1]["content"], json!({"text": "Yes"}));
    let files = [&it.counts["remote_files"], &it.counts["left_out"]["files"]];
    assert_eq!(files.map(|it| it.as_u64().unwrap()).iter().sum::<u64>(), 15);
}

fn member(name: &str, day: u8) -> Value {
    json!({"user_id": name, "created_at": format!("2024-03-0{day}T00:00:00Z")})
}

fn post(id: &str, day: u8) -> Value {
    json!({"id": id, "cid": "messaging:c", "text": id, "user": {"id": "ann"}, "created_at": format!("2024-03-0{day}T12:00:00Z")})
}

#[test]
fn the_export_with_the_later_message_decides_who_is_a_member() {
    let channel = json!({"cid": "messaging:c"});
    let old = json!([{"channel": channel, "members": [member("ann", 1), member("eve", 2)]}]);
    let new =
        json!([{"channel": channel, "members": [member("ann", 1)], "messages": [post("late", 9)]}]);
    for files in [[&old, &new], [&new, &old]] {
        assert_eq!(
            plan_json(&files, Some(true)).unwrap().groups[0]["members"],
            json!(["ann"])
        );
    }
}

#[test]
fn a_message_from_after_the_export_of_its_channel_is_left_out() {
    let channel = json!({"cid": "messaging:c", "last_message_at": "2024-03-03T12:00:00Z"});
    let old = json!([{"channel": channel, "members": [member("ann", 1), member("eve", 2)]}]);
    let user = json!({"messages": [post("known", 3), post("late", 9)]});
    let it = plan_json(&[&old, &user], Some(true)).unwrap();
    assert_eq!(it.lines(), ["messaging:c ann known"]);
    let joined = format!("{}\n{user}", old[0]).into();
    assert_eq!(
        plan_files(&[("a.json", joined)], Some(true))
            .unwrap()
            .lines(),
        it.lines()
    );
}

#[test]
fn the_replies_to_a_restricted_message_are_left_out() {
    let (mut root, mut reply) = (post("root", 3), post("reply", 4));
    (root["restricted_visibility"], reply["parent_id"]) = (json!(["ann"]), json!("root"));
    let members = [member("ann", 1), member("eve", 2)];
    let export =
        json!([{"channel": {"cid": "messaging:c"}, "members": members, "messages": [root, reply]}]);
    let it = plan_json(&[&export], None).unwrap();
    assert_eq!(
        it.counts["left_out"],
        json!({"messages that not every member could read": 2})
    );
}

#[test]
fn a_freeze_leaves_direct_messages_where_an_earlier_import_has_stored_them() {
    let mut export = json!([{
        "channel": {"cid": "messaging:!members-x", "frozen": true},
        "members": [member("ann", 1), member("bob", 1)], "messages": [post("hello", 3)],
    }]);
    export[0]["messages"][0]["cid"] = json!("messaging:!members-x");
    assert_eq!(
        plan_json(&[&export], None).unwrap().lines(),
        ["bob ann hello"]
    );
}
