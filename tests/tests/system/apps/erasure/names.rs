//! Tests the rights of a name without an account: one that was erased, or that only an import has stored.

use chat_tests::{node::Node, scratch, wait::until};
use serde_json::{Value, json};

use crate::apps::{
    backend::{Api, message, one_node, text},
    disk_search::search,
};

const NAME: &str = "marker-name";
const TEXT: &str = "marker-text";
const SETTINGS: [&str; 3] = [
    "log.file_bytes=4194304",
    "log.budget_bytes=25165824",
    "erase.deadline_s=4",
];

/// Imports a group with one message of its owner, to which [`NAME`] has reacted, and one of [`NAME`].
fn import(node: &Node, api: &Api, id: &str, members: &[&str]) {
    let post = |from: &str, time: u64, text: &str| json!({"type": "message", "from": from, "group": id, "time": time, "text": text});
    let mut first = post("ann", 1_560_000_000, "of the owner");
    first["reactions"] = json!([{"emoji": "marker-reaction", "users": [NAME]}]);
    let records = [
        json!({"type": "group", "id": id, "name": "Team", "owner": "ann", "members": members}),
        first,
        post(NAME, 1_560_000_001, TEXT),
    ];
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, records.map(|it| it.to_string()).join("\n")).unwrap();
    api.chatctl(node, &["import", file.path().to_str().unwrap()]);
}

#[test]
fn no_request_writes_an_erased_name_to_the_disk() {
    let folder = scratch::folder().unwrap();
    let (node, api) = one_node(folder.path(), &SETTINGS);
    let create =
        |owner: &str, member: &str| json!({"name": "team", "owner": owner, "members": [member]});
    let id = api.post("/groups", create("bob", NAME))["id"].clone();
    let (group, user) = (format!("/groups/{}", text(&id)), format!("/users/{NAME}"));
    let receipt = api.post(&format!("{user}/erasures"), json!({"messages": true}));
    until("the erasure is complete", || {
        api.get(&format!("/erasures/{}", text(&receipt["id"])))["stage"] == "complete"
    });
    let other = api.post("/users/other/erasures", json!({"messages": true}));
    until("the other erasure is complete", || {
        api.get(&format!("/erasures/{}", text(&other["id"])))["stage"] == "complete"
    });
    let post = json!({"from": NAME, "to": {"group": id}, "content": {"text": "hello"}});
    for (method, path, body, status) in [
        (
            "POST",
            "/messages".to_owned(),
            message("bob", NAME, "hello"),
            404,
        ),
        (
            "POST",
            "/messages".to_owned(),
            message(NAME, "other", "hello"),
            404,
        ),
        ("POST", "/messages".to_owned(), post, 409),
        ("POST", "/groups".to_owned(), create("bob", NAME), 404),
        ("POST", "/groups".to_owned(), create(NAME, "bob"), 404),
        (
            "POST",
            format!("{group}/members"),
            json!({"members": [NAME]}),
            404,
        ),
        (
            "PUT",
            format!("{group}/members/{NAME}/sanctions/ban"),
            json!({}),
            204,
        ),
        ("PUT", format!("{user}/sanctions/ban"), json!({}), 204),
        ("DELETE", format!("{user}/tokens"), Value::Null, 204),
    ] {
        assert_eq!(api.call(method, &path, &body).0, status, "{path} {body}");
    }
    api.chatctl(&node, &["--as", "bob", "block", NAME]);
    import(&node, &api, "later", &[NAME]);
    let left = search(node.data(), [NAME, TEXT]);
    assert!(left.iter().all(|it| it.is_empty()), "{left:?}");
}

#[test]
fn an_imported_author_is_exported_with_or_without_an_account() {
    let folder = scratch::folder().unwrap();
    let (node, api) = one_node(folder.path(), &SETTINGS);
    let count = || {
        let export = api.chatctl(&node, &["user", "export", NAME]);
        [TEXT, "of the owner", "marker-reaction"].map(|it| export.matches(it).count())
    };
    import(&node, &api, "first", &[]);
    import(&node, &api, "second", &[]);
    assert_eq!(count(), [2, 0, 2]);
    import(&node, &api, "joined", &[NAME]);
    // The inbox has the reaction as an operation, and in the counts of its message.
    until("the export has each message once", || count() == [3, 1, 4]);
    api.post(&format!("/users/{NAME}/erasures"), json!({}));
    let path = format!("/users/{NAME}/export");
    assert_eq!(api.error("GET", &path, &Value::Null).0, 404);
}
