//! Tests a later export after a rehearsal.

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};

use super::*;

#[test]
fn a_later_export_adds_what_is_new_and_applies_removals() {
    let (old, new) = (Side::start(&[]), Side::start(&["cluster.shards=2"]));
    let (api, group) = (&old.api, fill(&old));
    let path = format!("/groups/{}", text(&group));
    let doomed = old.say("ann", &group, "deleted later");
    api.post("/messages", message("dan", "bob", "erased later"));
    api.put(&format!("{path}/members/bob/sanctions/mute"), json!({}));
    let first = &old.export("first.jsonl", &[]);

    api.ok(
        "DELETE",
        &format!(
            "/users/ann/conversations/{}/messages/{}",
            text(&group),
            text(&doomed)
        ),
        Value::Null,
    );
    api.ok("DELETE", &format!("{path}/members/cat"), Value::Null);
    api.ok(
        "DELETE",
        &format!("{path}/members/bob/sanctions/mute"),
        Value::Null,
    );
    api.ok("DELETE", "/groups/external:g-true", Value::Null);
    old.erase("dan", true);
    until("the name is free", || {
        api.call("PUT", "/users/dan", &json!({})).0 == 200
    });
    api.post("/messages", message("dan", "ann", "a new account"));
    old.say("bob", &group, "after Cat");
    old.chatctl(&["app", "suspend", "default"]);
    let rest = &old.export("rest.jsonl", &["--since", first]);

    new.refuses(&["import", rest], "import that one first");
    new.chatctl(&["import", first]);
    new.chatctl(&["import", rest]);
    new.assert_shows(&old);
    new.refuses(&["import", first, "--replace"], "would undo");
    let last = new.say("ann", &group, "not for Cat");
    let newest = |user| {
        new.list(&format!(
            "/users/{user}/conversations/{}/messages",
            text(&group)
        ))[0]["id"]
            .take()
    };
    until("a member gets a new message", || newest("bob") == last);
    assert_ne!(newest("cat"), last);
}

#[test]
fn what_was_written_after_an_import_is_replaced_only_on_request() {
    let (old, new) = (Side::start(&[]), Side::start(&[]));
    let group = fill(&old);
    let first = &old.export("first.jsonl", &[]);
    new.chatctl(&["import", first]);
    new.say("bob", &group, "rehearsal");
    new.api
        .post("/messages", message("tester", "ann", "rehearsal"));
    old.say("ann", &group, "real");
    let rest = &old.export("rest.jsonl", &["--since", first]);

    new.refuses(&["import", first], "--replace");
    new.refuses(
        &["import", rest, "--replace"],
        "import the whole export again",
    );
    // A refusal leaves the app running.
    new.say("bob", &group, "still there");
    assert_eq!(
        new.json(&["import", first, "--replace"])["replaced"],
        json!({"users": 4, "groups": 1})
    );
    new.chatctl(&["import", rest]);
    new.assert_shows(&old);
    new.api.post(
        "/messages",
        message("ann", "tester", "a discarded name is not an erased one"),
    );
}

#[test]
fn a_rehearsal_that_adds_nothing_to_the_log_of_a_group_is_replaced_too() {
    let (old, new) = (Side::start(&[]), Side::start(&[]));
    let group = json!({"name": "g", "owner": "ann", "members": ["bob"]});
    let group = old.api.post("/groups", group)["id"].take();
    let root = old.say("ann", &group, "kept");
    let reply = json!({"from": "bob", "to": {"group": group}, "content": {"text": "unread"}, "thread": root});
    let reply = old.api.post("/messages", reply)["id"].take();
    let first = &old.export("first.jsonl", &[]);
    new.chatctl(&["import", first]);

    let (own, root) = (
        format!("/users/ann/conversations/{}", text(&group)),
        text(&root),
    );
    let (edit, read) = (
        json!({"content": {"text": "rehearsal"}}),
        json!({"seen_up_to": reply}),
    );
    let by_author = format!("{}/threads/{root}/read", own.replace("/ann/", "/bob/"));
    new.api.put(&by_author, read.clone());
    // That mark has not risen, so nothing is left to replace.
    new.chatctl(&["import", first]);

    for (method, path, body) in [
        ("DELETE", format!("{own}/messages/{root}"), Value::Null),
        ("PATCH", format!("{own}/messages/{root}"), edit),
        ("PUT", format!("{own}/threads/{root}/read"), read),
    ] {
        new.api.ok(method, &path, body);
        let replaced = &new.json(&["import", first, "--replace"])["replaced"];
        assert_eq!(replaced["groups"], 1, "{method}");
        new.assert_shows(&old);
    }
}

#[test]
fn former_members_regain_the_texts_that_a_rehearsal_has_purged() {
    let (old, new) = (Side::start(&[]), Side::start(&[]));
    let group = json!({"name": "g", "owner": "ann", "members": ["cat"]});
    let group = old.api.post("/groups", group)["id"].take();
    let (said, group) = (old.say("ann", &group, "for Cat"), text(&group));
    let path = format!("/groups/{group}");
    old.api
        .ok("DELETE", &format!("{path}/members/cat"), Value::Null);
    let first = &old.export("first.jsonl", &[]);
    new.chatctl(&["import", first]);

    let said = format!("/users/ann/conversations/{group}/messages/{}", text(&said));
    let edit = json!({"content": {"text": "rehearsal"}});
    for (method, path, body) in [("PATCH", said, edit), ("DELETE", path, Value::Null)] {
        new.api.ok(method, &path, body);
        let replaced = &new.json(&["import", first, "--replace"])["replaced"];
        assert!(
            replaced["users"].as_u64() >= Some(2),
            "{method}: {replaced}"
        );
        new.assert_shows(&old);
        let copy = new.list(&format!("/users/cat/conversations/{group}/messages"));
        assert!(copy.to_string().contains("for Cat"), "{copy}");
    }
}

#[test]
fn an_export_cannot_undo_an_erasure_in_the_importing_cluster() {
    let (old, new) = (Side::start(&[]), Side::start(&[]));
    old.api.post("/messages", message("ann", "bob", "hello"));
    let first = &old.export("first.jsonl", &[]);
    new.chatctl(&["import", first]);
    new.erase("ann", true);
    new.refuses(
        &["import", first, "--replace"],
        "export the whole app again",
    );
    let later = &old.export("later.jsonl", &[]);
    new.refuses(&["import", later, "--replace"], "such as \"ann\"");
    old.erase("ann", true);
    new.chatctl(&["import", &old.export("second.jsonl", &[]), "--replace"]);
    new.assert_shows(&old);
}

#[test]
fn an_erasure_with_messages_outlasts_a_source_that_has_kept_them() {
    let (old, new) = (Side::start(&[]), Side::start(&["erase.deadline_s=4"]));
    old.api.post("/messages", message("ann", "bob", "secret"));
    new.chatctl(&["import", &old.export("first.jsonl", &[])]);
    new.erase("ann", true);
    old.erase("ann", false);
    let later = &old.export("later.jsonl", &[]);
    new.refuses(&["import", later, "--replace"], "with their messages");
    assert!(
        !new.api
            .get("/users/bob/conversations")
            .to_string()
            .contains("secret")
    );
    until("the disks are purged", || {
        new.api.all("/erasures")[0]["purged_ms"].is_u64()
    });
    new.chatctl(&["import", later, "--replace", "--restore-erased"]);
    assert!(
        new.api
            .get("/users/bob/conversations")
            .to_string()
            .contains("secret")
    );
}

#[test]
fn the_erasure_of_a_user_whom_the_source_lacks_stops_no_import() {
    let (old, new) = (Side::start(&[]), Side::start(&[]));
    old.api.post("/messages", message("ann", "bob", "hello"));
    let first = &old.export("first.jsonl", &[]);
    new.api.put("/users/tester", json!({}));
    new.erase("tester", true);
    new.chatctl(&["import", first]);
    old.api.post("/messages", message("bob", "ann", "later"));
    new.chatctl(&["import", &old.export("rest.jsonl", &["--since", first])]);
    new.assert_shows(&old);
}

#[test]
fn an_erasure_outlasts_an_import_that_discards_the_new_account_of_its_name() {
    let (old, new) = (Side::start(&[]), Side::start(&[]));
    old.api.put("/users/bob", json!({}));
    new.api.put("/users/ann", json!({}));
    new.erase("ann", true);
    until("the name is free", || {
        new.api.call("PUT", "/users/ann", &json!({})).0 == 200
    });
    new.chatctl(&["import", &old.export("first.jsonl", &[]), "--replace"]);
    old.api.post("/messages", message("ann", "bob", "hello"));
    let later = &old.export("later.jsonl", &[]);
    new.refuses(&["import", later], "--restore-erased");
    new.chatctl(&["import", later, "--restore-erased"]);
    new.assert_shows(&old);
}

#[test]
fn a_shard_refuses_an_erased_account_without_the_check_of_chatctl() {
    for was_erased_in_source in [false, true] {
        let (old, new) = (Side::start(&[]), Side::start(&[]));
        old.api.put("/users/ann", json!({}));
        if was_erased_in_source {
            old.erase("ann", true);
            until("the name is free", || {
                old.api.call("PUT", "/users/ann", &json!({})).0 == 200
            });
        }
        new.api.put("/users/ann", json!({}));
        new.erase("ann", false);
        let file = fs::read_to_string(old.export("app.jsonl", &[])).unwrap();
        let lines = Vec::from_iter(file.lines().map(|it| it.parse::<Value>().unwrap()));
        let lock = json!({"step": "lock", "cut": lines[0]["cut"]});
        let export = new.api.post("/move/import", lock);
        let rows = lines.iter().find(|it| it["type"] == "rows").unwrap();
        let path = format!("/move/import/{}/rows", text(&export));
        let refusal = new.api.call("POST", &path, rows).1.to_string();
        assert!(refusal.contains("this cluster has erased"), "{refusal}");
    }
}

#[test]
fn a_shard_refuses_the_rows_of_an_older_export_whatever_its_id() {
    let (old, new) = (Side::start(&[]), Side::start(&[]));
    old.api.put("/users/ann", json!({}));
    let first = old.export("first.jsonl", &[]);
    old.api.put("/users/ann/sanctions/ban", json!({}));
    let second = old.export("second.jsonl", &[]);
    new.chatctl(&["import", &second]);
    let lock = json!({"step": "lock", "cut": line(&second, "export")["cut"]});
    let export = new.api.post("/move/import", lock);
    let path = format!("/move/import/{}/rows", text(&export));
    let refusal = new.api.call("POST", &path, &line(&first, "rows")).1;
    assert!(refusal.to_string().contains("a later export"), "{refusal}");
}

#[test]
fn a_fast_clock_does_not_change_the_order_of_exports() {
    let (old, new) = (Side::start(&[]), Side::start(&[]));
    let first = line(&old.export("first.jsonl", &[]), "export");
    let mut fast = BASE64_URL_SAFE_NO_PAD.decode(text(&first["cut"])).unwrap();
    // The last value of a protobuf field counts, and this id is far in the future.
    fast.extend(b"\x08\xff\xff\xff\xff\xff\xff\xff\x7f");
    let fast = BASE64_URL_SAFE_NO_PAD.encode(fast);
    for step in ["lock", "finish"] {
        let step = json!({"step": step, "cut": fast, "rights": first["rights"]});
        new.api.post("/move/import", step);
    }
    old.api.put("/users/ann", json!({}));
    let second = old.export("second.jsonl", &[]);
    let third = old.export("third.jsonl", &["--since", &second]);
    new.refuses(&["import", &third], "import that one first");
    new.chatctl(&["import", &second]);
    let lock = json!({"step": "lock", "cut": fast});
    let refusal = new.api.call("POST", "/move/import", &lock).1;
    assert!(refusal.to_string().contains("a later export"), "{refusal}");
    new.assert_shows(&old);
}

#[test]
fn an_import_waits_for_an_erasure_and_undoes_it_only_on_request() {
    let (old, new) = (Side::start(&[]), Side::start(&[]));
    old.api.post("/messages", message("ann", "bob", "hello"));
    let first = &old.export("first.jsonl", &[]);
    new.chatctl(&["import", first]);
    new.api
        .post("/users/ann/erasures", json!({"messages": true}));
    new.refuses(
        &["import", first, "--replace"],
        "export the whole app again",
    );
    new.api
        .post("/messages", message("bob", "bob", "the app runs"));
    let later = &old.export("later.jsonl", &[]);
    new.chatctl(&["import", later, "--replace", "--restore-erased"]);
    new.assert_shows(&old);
}

#[test]
fn both_users_act_on_the_direct_messages_that_other_shards_have_numbered() {
    let (old, new) = (Side::start(&[]), Side::start(&["cluster.shards=3"]));
    let pairs = Vec::from_iter((0..8).map(|it| (format!("from{it}"), format!("to{it}"))));
    let send = |(from, to): &(String, String)| {
        old.api.post("/messages", message(from, to, "first"))["id"].take()
    };
    let ids = Vec::from_iter(pairs.iter().map(send));
    new.chatctl(&["import", &old.export("app.jsonl", &[])]);
    for ((from, to), id) in pairs.iter().zip(&ids) {
        let of = |user, peer| format!("/users/{user}/conversations/user:{peer}");
        let (sent, received, id) = (of(from, to), of(to, from), text(id));
        new.api.ok(
            "PATCH",
            &format!("{sent}/messages/{id}"),
            json!({"content": {"text": "edited"}}),
        );
        new.api
            .ok("PUT", &format!("{received}/pins/{id}"), Value::Null);
        until("the author sees the pin and the edit", || {
            new.api
                .get(&format!("{sent}/pins"))
                .to_string()
                .contains("edited")
        });
    }
}
