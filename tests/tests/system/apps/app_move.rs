//! Tests that `chatctl export` and `chatctl import` move an app between real clusters. The simulator's move test compares
//! all features, so these cover the commands, the file, the contents of files and the keys.

mod files;
mod interrupted;
mod later;

use std::{fs, path::PathBuf, process::Command};

use chat_tests::{node::Node, scratch, wait::until};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{
    backend::{Api, message, one_node, text},
    json_client::User,
};

/// A standalone node with its server API.
struct Side {
    node: Node,
    api: Api,
    folder: TempDir,
}

impl Side {
    fn start(settings: &[&str]) -> Self {
        let folder = scratch::folder().unwrap();
        let (node, api) = one_node(folder.path(), settings);
        Self { node, api, folder }
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut chatctl = self.node.chatctl().unwrap();
        chatctl.env("CHATCTL_STATE", self.folder.path().join("chatctl"));
        chatctl.env("CHATCTL_API", self.api.address.to_string());
        chatctl.args(arguments);
        chatctl
    }

    fn chatctl(&self, arguments: &[&str]) -> String {
        self.api.chatctl(&self.node, arguments)
    }

    fn json(&self, arguments: &[&str]) -> Value {
        serde_json::from_str(&self.chatctl(&[&["-o", "json"], arguments].concat())).unwrap()
    }

    /// Runs a command that must fail with these words.
    #[track_caller]
    fn refuses(&self, arguments: &[&str], words: &str) {
        let output = self.command(arguments).output().unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && said.contains(words), "{said}");
    }

    fn path(&self, name: &str) -> String {
        self.folder.path().join(name).display().to_string()
    }

    fn export(&self, name: &str, more: &[&str]) -> String {
        let path = self.path(name);
        self.chatctl(&[&["export", &path], more].concat());
        path
    }

    /// All items of a list, or the status of its refusal.
    fn list(&self, path: &str) -> Value {
        let (mut items, mut cursor) = (Vec::new(), Some(String::new()));
        while let Some(after) = cursor {
            let (status, page) = self.api.call(
                "GET",
                &format!("{path}?limit=200&cursor={after}"),
                &Value::Null,
            );
            let Some(some) = page["items"].as_array() else {
                return status.into();
            };
            items.extend(some.clone());
            cursor = page["next_cursor"].as_str().map(String::from);
        }
        items.into()
    }

    /// What the server API shows of the app.
    fn view(&self) -> Vec<(String, Value)> {
        let mut paths = ["/users", "/groups", "/sanctions", "/reports"]
            .map(String::from)
            .to_vec();
        for user in self.list("/users").as_array().unwrap() {
            let list = format!("/users/{}/conversations", text(&user["name"]));
            for it in self.list(&list).as_array().into_iter().flatten() {
                paths.extend(
                    ["messages", "pins", "threads"]
                        .map(|what| format!("{list}/{}/{what}", text(&it["id"]))),
                );
            }
            paths.push(list);
        }
        for group in self.list("/groups").as_array().unwrap() {
            paths.extend(
                ["members", "messages", "sanctions"]
                    .map(|it| format!("/groups/{}/{it}", text(&group["id"]))),
            );
        }
        let mut view = Vec::from_iter(paths.into_iter().map(|it| (it.clone(), self.list(&it))));
        view.push(("/permissions".into(), self.api.get("/permissions")));
        view
    }

    #[track_caller]
    fn assert_shows(&self, other: &Self) {
        let (own, other) = (self.view(), other.view());
        own.iter()
            .zip(&other)
            .for_each(|(own, other)| assert_eq!(own, other));
        assert_eq!(own.len(), other.len());
    }

    fn say(&self, from: &str, group: &Value, text: &str) -> Value {
        self.api.post(
            "/messages",
            json!({"from": from, "to": {"group": group}, "content": {"text": text}}),
        )["id"]
            .take()
    }

    fn erase(&self, user: &str, messages: bool) {
        let erasure = self.api.post(
            &format!("/users/{user}/erasures"),
            json!({"messages": messages}),
        );
        until("the user is erased", || {
            !self.api.get(&format!("/erasures/{}", text(&erasure["id"])))["removed_ms"].is_null()
        });
    }
}

/// The first line of this type in an export.
fn line(path: &str, kind: &str) -> Value {
    let file = fs::read_to_string(path).unwrap();
    let mut lines = file.lines().map(|it| it.parse::<Value>().unwrap());
    lines.find(|it| it["type"] == kind).unwrap()
}

/// Gives an app a group and a channel with a late member, and a direct conversation. Returns the group.
fn fill(side: &Side) -> Value {
    let (api, mut bob) = (&side.api, User::connect(&side.node, "bob", 1));
    api.put("/users/ann", json!({"display_name": "Ann \"A\""}));
    let [group, _] = [false, true].map(|channel| {
        let new = json!({"external_id": format!("g-{channel}"), "name": "g", "owner": "ann", "members": ["bob"], "channel": channel});
        let group = api.post("/groups", new)["id"].take();
        let root = side.say("ann", &group, "before Cat");
        api.post(&format!("/groups/{}/members", text(&group)), json!({"members": ["cat"]}));
        // These fill more than one section of each inbox.
        let new = |at: u32| json!({"from": "ann", "to": {"group": group}, "content": {"text": at.to_string()}, "mentions": ["bob"]});
        for _ in 0..2 {
            api.post("/messages/batch", json!({"messages": Vec::from_iter((0..600).map(new))}));
        }
        bob.send(&group, json!({"content": {"text": "in a thread"}, "thread": root}));
        bob.react(&group, &root, "👍");
        api.ok("PUT", &format!("/users/ann/conversations/{}/pins/{}", text(&group), text(&root)), Value::Null);
        group
    });
    api.post("/messages", message("ann", "bob", "direct"));
    group
}

#[test]
fn an_app_moves_to_a_cluster_with_other_shards_and_its_file_has_only_what_reads_show() {
    let (old, new) = (Side::start(&[]), Side::start(&["cluster.shards=3"]));
    let (api, group) = (&old.api, fill(&old));
    let mut bob = User::connect(&old.node, "bob", 1);
    bob.must("block", json!({"user": {"name": "eve"}, "blocked": true}));
    let own = format!("/users/ann/conversations/{}/messages", text(&group));
    api.ok(
        "DELETE",
        &format!("{own}/{}", text(&old.say("ann", &group, "secret: deleted"))),
        Value::Null,
    );
    let edited = old.say("ann", &group, "secret: first text");
    api.ok(
        "PATCH",
        &format!("{own}/{}", text(&edited)),
        json!({"content": {"text": "second text"}}),
    );
    api.post("/messages", message("gone", "ann", "secret: erased"));
    old.erase("gone", true);
    api.put("/users/mal", json!({}));
    api.put("/users/mal/sanctions/ban", json!({}));
    api.ok("PATCH", "/permissions", json!({"upload": false}));
    api.put(
        "/webhooks/crm",
        json!({"url": "https://crm.example/hook", "events": ["message.created"]}),
    );
    let foreign = Api {
        app: "other".into(),
        ..api.clone()
    };
    foreign.post("/messages", message("ann", "bob", "secret: foreign"));

    let path = &old.path("app.jsonl");
    let summary = old.json(&["export", path]);
    let not_moved = json!(["the webhook \"crm\" to https://crm.example/hook"]);
    assert_eq!(
        summary,
        json!({"users": 4, "groups": 2, "messages": 2_406, "files": 0, "left_out": {}, "not_moved": not_moved})
    );
    assert!(!unpack(path).contains("secret") && unpack(path).contains("second text"));

    assert_eq!(new.json(&["import", path, "--dry-run"])["messages"], 2_406);
    assert_eq!(new.list("/users"), json!([]));
    // A file as Windows saves it is the same file, and a repetition changes nothing.
    let resaved = old.path("resaved.jsonl");
    fs::write(
        &resaved,
        format!(
            "\u{feff}{}",
            fs::read_to_string(path).unwrap().replace('\n', "\r\n")
        ),
    )
    .unwrap();
    for path in [path, &resaved] {
        new.chatctl(&["import", path]);
        new.assert_shows(&old);
    }
    assert!(User::connect(&new.node, "mal", 1).id.is_null());
    new.api.post("/messages", message("eve", "bob", "withheld"));
    let last = new.say("bob", &group, "after the move");
    let cats = || {
        new.list(&format!(
            "/users/cat/conversations/{}/messages",
            text(&group)
        ))
    };
    until("the members get a new message", || cats()[0]["id"] == last);
    assert!(!cats().to_string().contains("before Cat"));
    assert!(
        !new.list("/users/bob/conversations")
            .to_string()
            .contains("withheld")
    );
    assert_eq!(
        new.api
            .error("POST", "/messages", &message("ann", "gone", "hello"))
            .0,
        404
    );
}

/// The text of a file, with its rows decompressed.
fn unpack(path: &str) -> String {
    use base64::{Engine as _, prelude::BASE64_STANDARD};
    let mut all = fs::read_to_string(path).unwrap();
    for line in all
        .clone()
        .lines()
        .filter(|it| it.starts_with(r#"{"type":"rows""#))
    {
        let data = BASE64_STANDARD
            .decode(text(&serde_json::from_str::<Value>(line).unwrap()["data"]))
            .unwrap();
        all += &String::from_utf8_lossy(&zstd::decode_all(&data[..]).unwrap());
    }
    all
}

#[test]
fn a_changed_or_cut_file_and_a_key_without_the_scope_import_nothing() {
    let (old, new) = (Side::start(&[]), Side::start(&[]));
    old.api
        .post("/messages", message("ann", "bob", "first text"));
    let whole = fs::read_to_string(old.export("app.jsonl", &[])).unwrap();
    let (path, cut_at) = (
        &old.path("other.jsonl"),
        whole.trim_end().rfind('\n').unwrap(),
    );
    for (content, words) in [
        (&whole.replace("first", "other")[..], "has changed"),
        (&whole[..cut_at], "lacks its end"),
    ] {
        fs::write(path, content).unwrap();
        new.refuses(&["import", path], words);
    }
    let key_with = |side: &Side, scope| {
        side.json(&[
            "api-key", "create", "--app", "default", "--name", "k", "--scope", scope,
        ])["key"]
            .take()
    };
    old.refuses(
        &[
            "export",
            &old.path("no.jsonl"),
            "--api-key",
            text(&key_with(&old, "all,cluster:import")),
        ],
        "app:export",
    );
    assert!(!PathBuf::from(old.path("no.jsonl.partial")).exists());
    let path = &old.path("app.jsonl");
    old.refuses(
        &["import", path, "--replace"],
        "this cluster has written the export",
    );
    new.refuses(
        &[
            "import",
            path,
            "--api-key",
            text(&key_with(&new, "all,app:export")),
        ],
        "cluster:import",
    );
    assert_eq!(new.list("/users"), json!([]));
    new.chatctl(&[
        "import",
        path,
        "--api-key",
        text(&key_with(&new, "cluster:import")),
    ]);
    new.assert_shows(&old);
}

#[test]
fn a_cluster_with_another_app_takes_only_the_records_of_a_file_that_nobody_trusts() {
    let old = Side::start(&[]);
    old.api.post("/messages", message("ann", "bob", "hello"));
    let path = &old.export("app.jsonl", &[]);
    let new = Side::start(&[]);
    let other = Api {
        app: "other".into(),
        ..new.api.clone()
    };
    other.put("/users/eve", json!({}));
    new.refuses(&["import", path], "--trust-file");
    assert_eq!(new.json(&["import", path, "--dry-run"])["messages"], 1);
    assert_eq!(new.list("/users"), json!([]));

    let (whole, records) = (fs::read_to_string(path).unwrap(), new.path("records.jsonl"));
    let is_record = |line: &&str| {
        let line: Value = line.parse().unwrap();
        !["export", "rows", "file", "end"].contains(&text(&line["type"]))
    };
    fs::write(
        &records,
        Vec::from_iter(whole.lines().filter(is_record)).join("\n"),
    )
    .unwrap();
    assert_eq!(new.json(&["import", &records])["messages"], 1);

    new.chatctl(&["import", path, "--replace", "--trust-file"]);
    new.assert_shows(&old);
    other.get("/users/eve");
}

#[test]
fn an_app_of_another_name_takes_the_records_once_their_losses_are_accepted() {
    let side = Side::start(&[]);
    fill(&side);
    let path = &side.export("app.jsonl", &[]);
    let copy = Api {
        app: "copy".into(),
        ..side.api.clone()
    };
    side.refuses(&["import", path, "--app", "copy"], "join times");
    assert_eq!(copy.get("/users")["items"], json!([]));
    side.chatctl(&["import", path, "--app", "copy", "--accept-losses"]);
    for conversation in ["user:ann", "external:g-false", "external:g-true"] {
        let shown = |api: &Api| {
            let page = api.get(&format!(
                "/users/bob/conversations/{conversation}/messages?limit=50"
            ));
            let messages = page["items"]
                .as_array()
                .unwrap()
                .iter()
                .filter(|it| it["content"].is_object());
            let fields = messages.map(|it| {
                json!([
                    it["sender"]["name"],
                    it["ts_ms"],
                    it["content"],
                    it["thread"].is_null()
                ])
            });
            Vec::from_iter(fields.take(40))
        };
        until("the copy has the messages", || {
            shown(&copy) == shown(&side.api)
        });
    }
    let pins = copy.get("/users/bob/conversations/external:g-false/pins");
    assert!(
        pins.to_string().contains("before Cat") && pins.to_string().contains("👍"),
        "{pins}"
    );
}

#[test]
fn the_members_of_an_encrypted_conversation_go_on_with_their_keys() {
    let (old, new) = (Side::start(&[]), Side::start(&["cluster.shards=2"]));
    let state = &old.path("devices");
    let e2ee = |side: &Side, user, arguments: &[&str]| {
        // A device's state is filed under its first server.
        let mut chatctl = side.command(&["--state", state, "--as", user, "e2ee"]);
        chatctl.args(arguments).args([
            "--server",
            &format!("{},{}", side.node.websocket(), new.node.websocket()),
        ]);
        chat_tests::programs::stdout(&mut chatctl).unwrap()
    };
    e2ee(&old, "bob", &["init"]);
    e2ee(&old, "ann", &["send", "bob", "before the move"]);
    new.chatctl(&["import", &old.export("app.jsonl", &[])]);
    assert!(e2ee(&new, "bob", &["history", "ann"]).contains("before the move"));
    e2ee(&new, "bob", &["send", "ann", "after the move"]);
    assert!(e2ee(&new, "ann", &["history", "bob"]).contains("after the move"));
}

#[test]
fn deleting_an_app_removes_the_profile_of_its_backend() {
    let side = Side::start(&[]);
    side.api
        .put("/users/@server", json!({"display_name": "Bakery"}));
    side.api.post(
        "/messages",
        message("@server", "ann", "your bread is ready"),
    );
    side.chatctl(&["app", "delete", "default", "--yes"]);
    until("no user is left", || side.list("/users") == json!([]));
    side.chatctl(&["app", "resume", "default"]);
    until("the name is free", || {
        side.api
            .call("POST", "/messages", &message("@server", "new", "hello"))
            .0
            == 200
    });
    until("the sender has an account again", || {
        side.api.call("GET", "/users/@server", &Value::Null).0 == 200
    });
    assert!(
        !side
            .api
            .get("/users/@server")
            .to_string()
            .contains("Bakery")
    );
}
