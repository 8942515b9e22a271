//! Exports and erases users on real nodes, and searches the nodes' files for what was erased.

mod names;

use std::process::Command;

use chat_client::{Client, Config, Incoming, Token};
use chat_tests::{
    node::{Node, binary, workspace},
    scratch,
    wait::{TIMEOUT, until},
};
use serde_json::{Value, json};

use crate::apps::{
    backend::{Api, Endpoint, message, one_node, text, three_nodes},
    disk_search::search,
};

/// The erased user's name is a marker too.
const NAME: &str = "marker-name";
const ERASED: &str = "marker-erased";
const DELETED: &str = "marker-deleted";
const KEPT: &str = "marker-kept";

/// Small files, so that the traffic of a test fills segments and recycles WAL files.
const SMALL: [&str; 4] = [
    "log.file_bytes=4194304",
    "log.budget_bytes=25165824",
    "shards.flush_bytes=65536",
    "erase.deadline_s=12",
];

fn history(api: &Api, user: &str, conversation: &Value) -> Vec<Value> {
    let path = format!(
        "/users/{user}/conversations/{}/messages",
        text(conversation)
    );
    let page = api.get(&format!("{path}?limit=200"));
    page["items"].as_array().unwrap().clone()
}

/// Several megabytes of other users' messages, spread over all shards.
fn fill(api: &Api) {
    for batch in 0..4 {
        let to = |at: usize| format!("filler-{}", batch * 40 + at);
        let messages = (0..40).map(|at| message("filler", &to(at), &"filler ".repeat(3_000)));
        let messages: Vec<_> = messages.collect();
        api.post("/messages/batch", json!({"messages": messages}));
    }
}

#[test]
fn an_erased_user_and_a_deleted_message_leave_every_file_of_three_nodes() {
    let folder = scratch::folder().unwrap();
    let (mut nodes, apis) = three_nodes(folder.path(), &SMALL);
    let api = &apis[0];
    let ctl = |node: &Node, arguments: &[&str]| api.chatctl(node, arguments);
    let endpoint = Endpoint::start(500);
    let events = ["message.created", "message.edited", "group.changed"];
    let hook = json!({"url": endpoint.url, "events": events, "retry_seconds": 0});

    // The shared bodies of a group need a long text and several members in one shard.
    let members: Vec<_> = (0..20).map(|at| format!("member-{at}")).collect();
    let members = [&members[..], &["bob".to_owned()]].concat();
    let create = |channel: bool| {
        let new = json!({"name": "team", "owner": NAME, "members": members, "channel": channel});
        api.post("/groups", new)["id"].clone()
    };
    let (group, channel) = (create(false), create(true));
    let user = api.put(&format!("/users/{NAME}"), json!({"custom": ERASED}))["id"].clone();
    let bob = api.put("/users/bob", json!({}))["id"].clone();
    let write = || {
        let long = format!("{ERASED} ").repeat(100);
        api.post("/messages", message(NAME, "bob", &long));
        api.post("/messages", message("bob", NAME, KEPT));
        for to in [&group, &channel] {
            for (from, text) in [(NAME, &long[..]), ("bob", KEPT)] {
                let new = json!({"from": from, "to": {"group": to}, "content": {"text": text}});
                api.post("/messages", new);
            }
        }
        let sent = api.post("/messages", message("carol", "bob", DELETED));
        text(&sent["id"]).to_owned()
    };
    let first = write();
    fill(api);
    api.put("/webhooks/hook", hook);
    let second = write();
    ctl(&nodes[0], &["--as", "bob", "block", NAME]);
    let dead_letters = || Value::from(api.all("/webhooks/hook/dead-letters")).to_string();
    until("the texts are in dead letters", || {
        let letters = dead_letters();
        letters.contains(ERASED) && letters.contains(DELETED)
    });

    let export = ctl(&nodes[0], &["user", "export", NAME]);
    let lines = export.lines().map(|it| serde_json::from_str(it).unwrap());
    let lines: Vec<Value> = lines.collect();
    let count = |kind: &str, marker: &str| {
        let of_kind = lines.iter().filter(|line| line["type"] == kind);
        of_kind.filter(|it| it.to_string().contains(marker)).count()
    };
    // The export has the user's own messages in the channel, but not those of others.
    assert_eq!((count("event", ERASED), count("event", KEPT)), (6, 4));
    assert_eq!((count("profile", ERASED), count("group", "team")), (1, 2));
    assert_eq!(lines.last().unwrap()["type"], "end");

    for node in &nodes {
        until("the node has the markers in both forms", || {
            let places = search(node.data(), [NAME, ERASED, DELETED]);
            let has_both = |it: &crate::apps::disk_search::Places| {
                it.contains("wal") && it.contains("compressed")
            };
            places.iter().all(has_both)
        });
    }
    // An edit makes a purge round due, which would have removed the markers from the WAL.
    for id in [&first, &second] {
        ctl(
            &nodes[0],
            &["--as", "carol", "edit", "bob", id, DELETED, "again"],
        );
    }
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let token = api.post(&format!("/users/{NAME}/tokens"), json!({}));
    let token = Token::Fixed(text(&token["token"]).into());
    let config = Config::new(nodes[1].websocket().parse().unwrap(), token, 1);
    let (_client, mut incoming) = runtime.block_on(Client::connect(config)).unwrap();

    // One node misses everything that follows, and learns it from its peers.
    let absent = nodes[2].number().unwrap();
    nodes[2].kill();
    for id in [first, second] {
        ctl(
            &nodes[0],
            &["--as", "carol", "delete", "bob", &id, "--everyone"],
        );
    }
    let path = format!("/users/{NAME}/erasures");
    let mut receipt = Value::Null;
    until("the shards have leaders again", || {
        let status;
        (status, receipt) = api.call("POST", &path, &json!({"messages": true}));
        status == 200
    });
    assert!(receipt["hidden_ms"].is_u64() && receipt["purged_ms"].is_null());
    let views = || {
        [&user, &group, &channel].map(|conversation| {
            let mut events = history(&apis[1], "bob", conversation);
            events.retain(|event| event["sender"]["name"] != "@server");
            events
        })
    };
    let hidden = views();
    for events in &hidden {
        let all = Value::from(events.clone()).to_string();
        assert!(!all.contains(ERASED) && !all.contains(NAME), "{all}");
        assert_eq!(all.matches(KEPT).count(), 2, "{all}");
    }
    assert!(!dead_letters().contains(ERASED));
    for path in ["", "/export", "/devices"] {
        let error = api.error("GET", &format!("/users/{NAME}{path}"), &Value::Null);
        assert_eq!(error, (404, "NOT_FOUND".into()), "{path}");
    }
    // The client goes on retrying its token during the purge, which must not log its name again.
    let closed = async {
        loop {
            if let Incoming::Disconnected { reason, .. } = incoming.recv().await.unwrap()
                && reason.contains("BAD_TOKEN")
            {
                return;
            }
        }
    };
    let closed = runtime.block_on(async { tokio::time::timeout(TIMEOUT, closed).await });
    closed.expect("the erased user's connection ends");

    let path = format!("/erasures/{}", text(&receipt["id"]));
    until("only the absent node is missing", || {
        receipt = api.get(&path);
        let waiting = receipt["waiting_for"].as_array().unwrap();
        matches!(&waiting[..], [only] if text(only).contains(&absent))
    });
    assert_eq!(receipt["stage"], "removed");
    assert!(!search(nodes[2].data(), [ERASED])[0].is_empty());
    nodes[2].restart().unwrap();
    until("the receipt is complete", || {
        receipt = api.get(&path);
        receipt["stage"] == "complete"
    });
    println!("{receipt}");
    let (status, _) = api.call("DELETE", &format!("/users/{NAME}/tokens"), &Value::Null);
    assert!(status < 300, "{status}");

    for node in &nodes {
        let [name, erased, deleted, kept] = search(node.data(), [NAME, ERASED, DELETED, KEPT]);
        let left = [name, erased, deleted];
        assert!(left.iter().all(|it| it.is_empty()), "{left:?}");
        assert!(kept.contains("compressed"));
    }
    assert_eq!(views(), hidden, "a read has observed the rewrite");
    assert!(dead_letters().contains(KEPT));
    let roles = api.all(&format!("/groups/{}/members", text(&group)));
    let owners = roles.iter().filter(|member| member["role"] == "owner");
    assert_eq!((roles.len(), owners.count()), (members.len(), 1));
    ctl(&nodes[0], &["audit", "--replicas"]);
    ctl(&nodes[2], &["--as", "bob", "audit"]);

    // The name starts again as an empty account, also after a restart.
    ctl(&nodes[0], &["--as", "bob", "unblock", NAME]);
    api.post("/messages", message(NAME, "bob", "I am new"));
    assert_eq!(history(api, "bob", &user)[0]["content"]["text"], "I am new");
    until("the sent copy is all that the inbox has", || {
        history(api, NAME, &bob).len() == 1
    });
    assert_eq!(api.get(&format!("/users/{NAME}"))["custom"], "");
}

#[test]
fn the_page_on_data_deletion_runs_as_written() {
    let folder = scratch::folder().unwrap();
    let (mut node, api) = one_node(
        folder.path(),
        &[&SMALL[..2], &["erase.deadline_s=4"]].concat(),
    );
    let page =
        std::fs::read_to_string(workspace().join("docs/operations/data-deletion.md")).unwrap();
    let blocks = page.split("```sh\n").skip(1);
    let script: String = blocks.map(|it| it.split("```").next().unwrap()).collect();
    let program = binary("chatctl").unwrap();
    let programs = program.parent().unwrap().display();
    let path = format!("{programs}:{}", std::env::var("PATH").unwrap());
    let run = |script: &str| {
        let mut shell = Command::new("timeout");
        shell
            .args(["60", "sh", "-ec", script])
            .current_dir(folder.path());
        shell
            .env("PATH", &path)
            .env("CHATCTL_SERVER", node.websocket());
        shell.env("CHATCTL_STATE", folder.path().join("chatctl"));
        shell.env("CHATCTL_API", api.address.to_string());
        shell.output().unwrap()
    };
    std::fs::write(folder.path().join("note.txt"), ERASED).unwrap();
    let uploaded = run("chatctl --as alice media upload note.txt");
    assert!(uploaded.status.success(), "{uploaded:?}");
    assert!(search(node.data(), [ERASED])[0].contains("media"));
    let output = run(&script);
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{output:?}");
    assert!(printed.contains(r#"{"type":"end"}"#) && printed.contains("complete"));
    let export = std::fs::read_to_string(folder.path().join("alice.jsonl")).unwrap();
    assert!(export.contains("See you at noon") && export.contains("note.txt"));
    let left = search(node.data(), ["See you at noon", "note.txt", ERASED]);
    assert!(left.iter().all(|it| it.is_empty()), "{left:?}");

    for (command, cause) in [
        ("erase bob", "--yes"),
        ("erase nobody --yes", "no such user"),
        ("erase @server --messages --yes", "cannot be erased"),
        ("export nobody", "no such user"),
        ("receipt 7", "no such erasure"),
    ] {
        let output = run(&format!("chatctl user {command}"));
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.contains(cause), "{error}");
    }
    for (method, path, body) in [
        ("POST", "/users/bob/erasures", json!({"message": true})),
        ("POST", "/users/bob/erasures", json!({"messages": "yes"})),
        ("GET", "/users/bob/export?cursor=nonsense", Value::Null),
        ("GET", "/erasures/first", Value::Null),
    ] {
        let error = api.error(method, path, &body);
        assert_eq!(error, (400, "INVALID_ARGUMENT".into()), "{path}");
    }

    // A deletion starts a round by itself.
    let sent = api.post("/messages", message("carol", "bob", DELETED));
    assert!(!search(node.data(), [DELETED])[0].is_empty());
    let id = text(&sent["id"]);
    assert!(
        run(&format!("chatctl --as carol delete bob {id} --everyone"))
            .status
            .success()
    );
    until("the deleted text has left the disk", || {
        search(node.data(), [DELETED])[0].is_empty()
    });

    // An export of several pages has every message once, and a restart brings no erased row back.
    let long = |at| message("carol", "dave", &format!("{at} {}", "long ".repeat(4_000)));
    let messages: Vec<_> = (0..40).map(long).collect();
    api.post("/messages/batch", json!({"messages": messages}));
    let export = String::from_utf8(run("chatctl user export dave").stdout).unwrap();
    assert_eq!(export.matches(r#""type":"event""#).count(), 40);
    node.kill();
    node.options_mut().arguments.pop();
    node.restart().unwrap();
    let path = "/users/dave/conversations";
    let carol = api.get("/users/carol")["id"].clone();
    let receipt = api.post("/users/dave/erasures", json!({}));
    until("the inbox is deleted", || {
        api.get(&format!("/erasures/{}", text(&receipt["id"])))["stage"] == "removed"
    });
    node.kill();
    node.restart().unwrap();
    assert!(!search(node.data(), ["long long"])[0].is_empty());
    assert_eq!(
        api.get(&format!("{path}/{}/messages", text(&carol)))["items"],
        json!([])
    );
    assert!(!history(&api, "carol", &receipt["user"]).is_empty());
}

#[test]
fn more_than_a_page_of_files_is_exported_and_erased() {
    let folder = scratch::folder().unwrap();
    let (node, api) = one_node(folder.path(), &[]);
    for number in 0..33 {
        let path = folder.path().join(format!("{number}.txt"));
        std::fs::write(&path, "note").unwrap();
        api.chatctl(
            &node,
            &["--as", "ann", "media", "upload", &path.to_string_lossy()],
        );
    }
    let export = api.chatctl(&node, &["user", "export", "ann"]);
    assert_eq!(export.matches(r#""type":"file""#).count(), 33);
    api.chatctl(&node, &["user", "erase", "ann", "--yes"]);
    until("the user is removed", || {
        api.all("/erasures")[0]["stage"] == "removed"
    });
    let stored = chat_tests::disk::files_below(&node.data().join("media/files"));
    assert_eq!(stored.unwrap().len(), 0);
}
