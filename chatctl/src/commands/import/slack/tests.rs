//! Tests which records a Slack export gives.

use std::fs;

use indicatif::ProgressBar;
use serde_json::{Value, json};

use crate::commands::import::{
    export::Export,
    plan::{GROUPS, MESSAGES, Plan, USERS},
    record::Place,
    spool::{self, Cursor},
};

/// Reads an export, given as an object of files. It returns the users, the groups and the messages.
fn read(files: &Value) -> [Vec<Value>; 3] {
    let folder = tempfile::tempdir().unwrap();
    for (name, content) in files.as_object().unwrap() {
        let path = folder.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content.to_string()).unwrap();
    }
    let terms = json!({
        "retention_age_seconds": 0, "retention_bytes": 0, "content_bytes": 101,
        "mentions": 10, "group_members": 10, "channel_members": 10, "revision": 1,
    });
    let (file, terms) = (
        spool::File::create().unwrap(),
        serde_json::from_value(terms).unwrap(),
    );
    let mut plan = Plan::new(file.spool().unwrap(), terms, String::new());
    let export = Export::open(folder.path()).unwrap().unwrap();
    super::read(
        export,
        super::Accounts::default(),
        &mut plan,
        &ProgressBar::hidden(),
    )
    .unwrap();
    let (spool, _) = plan.finish().unwrap();
    [USERS, GROUPS, MESSAGES].map(|prefix| {
        let mut cursor = Cursor::<(Place, Value)>::new(prefix);
        std::iter::from_fn(|| Some(cursor.next(&spool).unwrap()?.1)).collect()
    })
}

/// A file of a day. Its messages have one time, and so keep their order.
fn day(mut messages: Value) -> Value {
    for message in messages.as_array_mut().unwrap() {
        message["ts"] = "1560000000.000100".into();
    }
    messages
}

/// Each message as its conversation, its sender and its text.
fn lines(messages: &[Value]) -> Vec<String> {
    let line = |it| {
        let parts = [&["/group", "/to"][..], &["/from"], &["/content/text"]];
        parts.map(|at| super::text(it, at).unwrap()).join(" ")
    };
    messages.iter().map(line).collect()
}

/// The lines of an export that has these messages in the folder `general` or `D1`.
fn in_folder(folder: &str, messages: Value) -> Vec<String> {
    let [_, _, messages] = read(&json!({
        "users.json": [{"id": "U1", "name": "ann"}, {"id": "U2", "name": "bob"}],
        "channels.json": [{"id": "C1", "name": "general"}, {"id": "C2", "name": "random"}],
        "groups.json": [{"id": "G1", "name": "secret"}],
        "dms.json": [{"id": "D1", "members": ["U1", "U2"]}],
        format!("{folder}/2019-06-08.json"): day(messages),
    }));
    lines(&messages)
}

#[test]
fn an_enterprise_grid_export_gives_every_workspace_and_a_shared_channel_once() {
    let shared = json!({"id": "C3", "name": "shared", "members": ["W1", "W2"]});
    let said = |user: &str, text: &str| day(json!([{"user": user, "text": text}]));
    let [users, groups, messages] = read(&json!({
        "org_users.json": [{"id": "W1", "name": "ann"}, {"id": "W2", "name": "bob"}],
        "dms.json": [{"id": "D1", "members": ["W1", "W2"]}],
        "D1/2019-06-08.json": said("W1", "direct"),
        "teams/east/users.json": [{"id": "W1", "name": "ann"}],
        "teams/east/channels.json": [{"id": "C1", "name": "general"}, shared],
        "teams/east/general/2019-06-08.json": said("W1", "east"),
        "teams/west/channels.json": [{"id": "C2", "name": "general"}, shared],
        "teams/west/general/2019-06-08.json": said("W2", "west"),
        "teams/west/shared/2019-06-08.json": said("W9", "of another organization"),
    }));
    assert_eq!(
        Vec::from_iter(users.iter().map(|it| &it["name"])),
        ["ann", "bob"]
    );
    assert_eq!(
        Vec::from_iter(groups.iter().map(|it| &it["id"])),
        ["C1", "C2", "C3"]
    );
    assert_eq!(
        lines(&messages),
        [
            "C1 ann east",
            "C2 bob west",
            "C3 W9 of another organization",
            "bob ann direct"
        ]
    );
}

#[test]
fn the_second_user_with_a_name_is_named_by_the_id() {
    let [users, groups, messages] = read(&json!({
        "users.json": [{"id": "U1", "name": "ann"}, {"id": "U2", "name": "ann"}],
        "channels.json": [{"id": "C1", "name": "general", "members": ["U1", "U2"]}],
        "general/2019-06-08.json": day(json!([{"user": "U2", "text": "hi <@U1>"}])),
    }));
    assert_eq!(
        Vec::from_iter(users.iter().map(|it| &it["name"])),
        ["U2", "ann"]
    );
    assert_eq!(groups[0]["members"], json!(["U2", "ann"]));
    assert_eq!(lines(&messages), ["C1 U2 hi @ann"]);
}

#[test]
fn a_bot_never_gets_the_name_of_a_user_and_is_quoted_in_a_direct_conversation() {
    let messages = json!([
        {"subtype": "bot_message", "bot_id": "B1", "username": "bob", "text": "one"},
        {"bot_id": "B1", "bot_profile": {"name": "ci"}, "text": "two"},
        {"subtype": "bot_message", "bot_id": "B1", "text": "three"},
        {"bot_id": "B1", "user": "U2", "text": "four"},
    ]);
    assert_eq!(
        in_folder("general", messages.clone()),
        [
            "C1 bot:bob one",
            "C1 bot:ci two",
            "C1 bot:B1 three",
            "C1 bob four"
        ]
    );
    assert_eq!(in_folder("D1", messages)[0], "bob ann [bot:bob] one");
}

#[test]
fn a_long_text_is_cut_between_characters_and_one_that_fits_is_whole() {
    let messages = json!([48, 50].map(|it| json!({"user": "U1", "text": "é".repeat(it)})));
    let texts = ["é".repeat(48), "é".repeat(42) + " [shortened]"];
    assert_eq!(
        in_folder("general", messages),
        texts.map(|it| format!("C1 ann {it}"))
    );
}

#[test]
fn attachments_and_files_become_lines_and_the_preview_of_a_link_does_not() {
    let messages = json!([
        {"user": "U1", "text": "see <https://a.example>", "attachments": [
            {"from_url": "https://a.example", "text": "preview"},
            {"from_url": "https://b.example", "is_share": true, "text": "shared"},
            {"fallback": "build &lt;7&gt;"},
        ]},
        {"user": "U1", "text": "", "blocks": [{"text": {"text": "block"}}]},
        {"user": "U1", "files": [{"name": "a.pdf"}, {"mode": "hidden_by_limit"}]},
        {"user": "U1", "subtype": "file_share", "text": "old", "file": {"name": "b.pdf"}},
        {"user": "U1", "subtype": "file_share", "file": {"name": "c.pdf"}, "files": [{"name": "c.pdf"}]},
    ]);
    assert_eq!(
        in_folder("general", messages),
        [
            "C1 ann see https://a.example\nshared\nhttps://b.example\nbuild <7>",
            "C1 ann block",
            "C1 ann [file: a.pdf]\n[file: not exported]",
            "C1 ann old\n[file: b.pdf]",
            "C1 ann [file: c.pdf]",
        ]
    );
}

#[test]
fn a_link_without_a_label_names_a_public_channel_but_not_a_private_one() {
    let messages = json!([{"user": "U1", "text": "<#C2> <#G1|>"}]);
    assert_eq!(in_folder("general", messages), ["C1 ann #random #G1"]);
}

#[test]
fn blocks_and_attachments_give_what_a_reader_saw_once() {
    let rich = json!([{"type": "rich_text", "elements": [{"type": "rich_text_section", "elements": [
        {"type": "text", "text": "a < b "}, {"type": "user", "user_id": "U2"},
    ]}]}]);
    let button = json!({"type": "button", "text": {"type": "plain_text", "text": "Open"}, "url": "https://a.example", "value": "hidden"});
    let messages = json!([
        {"user": "U1", "text": "a &lt; b <@U2>", "blocks": rich},
        {"user": "U1", "text": "Alert", "blocks": [{"type": "actions", "elements": [button]}]},
        {"user": "U1", "attachments": [{"title": "Disk", "fallback": "hidden", "fields": [{"title": "Free", "value": 3}]}]},
        {"user": "U1", "attachments": [{"blocks": rich}]},
    ]);
    assert_eq!(
        in_folder("general", messages),
        [
            "C1 ann a < b @bob",
            "C1 ann Alert\nOpen (https://a.example)",
            "C1 ann Disk\nFree: 3",
            "C1 ann a < b @bob"
        ]
    );
}

#[test]
fn nobody_gets_a_channel_that_slack_kept_from_them() {
    let [_, groups, messages] = read(&json!({
        "users.json": [{"id": "U1", "name": "ann"}, {"id": "U2", "name": "guest", "is_restricted": true}],
        "channels.json": [
            {"id": "C1", "name": "twice", "members": ["U2", "U1"]},
            {"id": "C2", "members": ["U1"]},
            {"id": "C3", "name": "twice", "members": ["U1", "U2"], "is_private": true},
        ],
        "groups.json": [{"id": "G1", "creator": "U1", "members": []}],
        "twice/2019-06-08.json": day(json!([{"user": "U1", "text": "secret"}])),
    }));
    let access = Vec::from_iter(
        groups
            .iter()
            .map(|it| json!([it["permissions"]["open"], it["owner"]])),
    );
    assert_eq!(
        json!(access),
        json!([
            [true, "ann"],
            [false, "ann"],
            [false, "ann"],
            [false, "slackbot"]
        ])
    );
    assert!(messages.is_empty());
}

#[test]
fn a_guest_or_an_external_user_never_owns_a_channel() {
    let [_, groups, _] = read(&json!({
        "users.json": [
            {"id": "U1", "name": "ann"},
            {"id": "U2", "name": "guest", "is_restricted": true},
            {"id": "U3", "name": "external", "is_stranger": true},
            {"id": "U4", "name": "gone", "is_restricted": true, "deleted": true},
        ],
        "groups.json": [
            {"id": "G1", "creator": "U2", "members": ["U2", "U1"]},
            {"id": "G2", "creator": "U3", "members": ["U3", "U1"]},
            {"id": "G3", "creator": "U9", "members": ["U9", "U2"]},
            {"id": "G4", "creator": "U4", "members": ["U4", "U1"]},
        ],
    }));
    assert_eq!(
        Vec::from_iter(groups.iter().map(|it| &it["owner"])),
        ["ann", "ann", "slackbot", "ann"]
    );
}

#[test]
fn an_external_user_whom_no_list_of_users_has_closes_public_channels_and_keeps_the_name() {
    let profile = json!({"name": "ext", "real_name": "Ext Person"});
    for (member, is_open) in [("U9", false), ("USLACKBOT", true)] {
        let [users, groups, _] = read(&json!({
            "users.json": [{"id": "U1", "name": "ann"}],
            "channels.json": [{"id": "C1", "members": ["U1"]}],
            "dms.json": [{"id": "D1", "members": ["U1", member]}],
            "D1/2019-06-08.json": day(json!([{"user": member, "text": "hi", "user_profile": profile}])),
        }));
        assert_eq!(groups[0]["permissions"]["open"], is_open);
        assert_eq!(users[0]["display_name"] == "Ext Person", !is_open);
    }
}

#[test]
fn a_third_person_in_a_direct_conversation_is_left_out() {
    let messages = json!([{"user": "U9", "text": "one"}, {"user": "USLACKBOT", "text": "two"}]);
    assert_eq!(in_folder("D1", messages), ["bob ann [USLACKBOT] two"]);
}

#[test]
fn an_active_user_gets_a_name_before_a_deactivated_one() {
    let [_, groups, _] = read(&json!({
        "users.json": [{"id": "U1", "name": "ann", "deleted": true}, {"id": "U2", "name": "ann"}],
        "groups.json": [{"id": "G1", "members": ["U1"]}],
    }));
    assert_eq!(groups[0]["members"], json!(["U1"]));
}

#[test]
fn only_the_backend_manages_a_group_direct_message() {
    let [_, groups, _] = read(&json!({
        "users.json": [{"id": "U1", "name": "ann"}],
        "mpims.json": [{"id": "G1", "creator": "U1", "members": ["U1"]}],
    }));
    for permission in ["add", "remove", "rename", "manage"] {
        assert_eq!(groups[0]["permissions"][permission], "backend");
    }
}

#[test]
fn a_folder_whose_name_was_read_as_code_page_437_is_found() {
    let [_, _, messages] = read(&json!({
        "users.json": [{"id": "U1", "name": "ann"}],
        "channels.json": [{"id": "C1", "name": "größe-がぎ"}],
        "gr├╢├ƒe-πüîπüÄ/2019-06-08.json": day(json!([{"user": "U1", "text": "hi"}])),
    }));
    assert_eq!(lines(&messages), ["C1 ann hi"]);
}

#[test]
fn forwarded_files_calls_dates_and_tables_keep_what_they_showed() {
    let cell = |text: &str| json!({"type": "raw_text", "text": text});
    let section = |text: &str| json!({"type": "section", "text": {"type": "mrkdwn", "text": text}});
    let messages = json!([
        {"user": "U1", "attachments": [{"is_share": true, "text": "fwd", "files": [{"name": "a.pdf"}]}]},
        {"user": "U1", "text": "call", "blocks": [{"type": "call", "call": {"v1": {"name": "Zoom", "join_url": "https://z.example"}}}]},
        {"user": "U1", "text": "<!date^1^{date}^https://d.example|Feb 18>"},
        {"user": "U1", "attachments": [{"title": "T", "title_link": "https://t.example/?a&amp;b"}]},
        {"user": "U1", "text": "Builder is down", "blocks": [section("is down"), section("Build")]},
        {"user": "U1", "text": "table", "blocks": [{"type": "table", "rows": [[cell("a"), cell("b")], [cell(""), cell("2")]]}]},
        {"user": "U1", "text": ":skin-tone-2: :own::skin-tone-2:"},
    ]);
    let texts = [
        "fwd\n[file: a.pdf]",
        "call\nZoom (https://z.example)",
        "Feb 18 (https://d.example)",
        "T (https://t.example/?a&b)",
        "Builder is down\nBuild",
        "table\na | b\n | 2",
        "\u{1f3fb} :own:",
    ];
    assert_eq!(
        in_folder("general", messages),
        texts.map(|it| format!("C1 ann {it}"))
    );
}
