//! Tests an export of an app that is in use, and the kill of a command or of a node.

use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};

use chat_tests::{programs::Running, wait::TIMEOUT};

use super::*;
use crate::apps::backend::admin;

/// Stores enough for an export and an import to take many requests.
fn fill_pages(side: &Side) {
    for batch in 0..12 {
        let new = |at: u32| {
            message(
                &format!("u{}", at % 9),
                &format!("u{}", at % 7),
                &format!("{batch} {at} {}", "x".repeat(4_000)),
            )
        };
        side.api.post(
            "/messages/batch",
            json!({"messages": Vec::from_iter((0..300).map(new))}),
        );
    }
}

fn spawn(side: &Side, arguments: &[&str]) -> Running {
    Running(
        side.command(arguments)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap(),
    )
}

#[test]
fn an_export_beside_sends_has_every_copy_of_a_message_or_none() {
    let (old, new) = (Side::start(&[]), Side::start(&[]));
    let members = ["a", "b", "c", "d", "e", "f"];
    let group = old.api.post(
        "/groups",
        json!({"name": "g", "owner": "a", "members": members[1..]}),
    )["id"]
        .take();
    let (api, has_ended, began) = (&old.api, AtomicBool::new(false), std::time::Instant::now());
    let send = |from: &str, to: Value| {
        while !has_ended.load(Ordering::Relaxed) && began.elapsed() < 3 * TIMEOUT {
            api.post(
                "/messages",
                json!({"from": from, "to": to, "content": {"text": "busy"}}),
            );
        }
    };
    let direct = |side: &Side, user, peer| {
        side.list(&format!("/users/{user}/conversations/user:{peer}/messages"))
    };
    let path = std::thread::scope(|scope| {
        scope.spawn(|| send("a", json!({"group": group})));
        scope.spawn(|| send("b", json!({"user": "c"})));
        until("messages flow", || direct(&old, "c", "b")[5].is_object());
        let exported = old.command(&["export", &old.path("app.jsonl")]).output();
        has_ended.store(true, Ordering::Relaxed);
        assert!(exported.unwrap().status.success());
        old.path("app.jsonl")
    });
    new.chatctl(&["import", &path]);
    let ids =
        |list: Value| Vec::from_iter(list.as_array().unwrap().iter().map(|it| it["id"].clone()));
    let at_home = ids(new.list(&format!("/groups/{}/messages", text(&group))));
    for member in members {
        assert_eq!(
            ids(new.list(&format!(
                "/users/{member}/conversations/{}/messages",
                text(&group)
            ))),
            at_home
        );
    }
    assert_eq!(ids(direct(&new, "b", "c")), ids(direct(&new, "c", "b")));
    assert!(ids(direct(&new, "b", "c")).len() > 5);
}

#[test]
fn an_export_resumes_its_cut_after_both_processes_are_killed() {
    let (mut old, new) = (Side::start(&[]), Side::start(&[]));
    fill_pages(&old);
    let (path, before) = (&old.path("app.jsonl"), old.view());
    let export = spawn(&old, &["export", path]);
    until("the cut is taken", || {
        fs::exists(format!("{path}.position")).unwrap()
    });
    drop(export);
    assert!(!fs::exists(path).unwrap(), "the export has ended too early");
    // The flushes and merges of these must leave the cut alone.
    fill_pages(&old);
    old.node.kill();
    old.node.restart().unwrap();
    assert_eq!(old.json(&["export", path])["messages"], 3_600);
    new.chatctl(&["import", path]);
    assert!(new.view() == before);
}

#[test]
fn a_backend_is_told_to_repeat_its_requests_after_an_import() {
    let (old, new) = (Side::start(&[]), Side::start(&[]));
    new.api.put("/users/bob", json!({}));
    let cut = line(&old.export("app.jsonl", &[]), "export")["cut"].take();
    let lock = json!({"step": "lock", "cut": cut});
    new.api.post("/move/import", lock);
    until("the node knows of the suspension", || {
        !new.list("/users").is_array()
    });
    for (method, path) in [
        ("POST", "/users/ann/erasures"),
        ("PUT", "/users/ann/sanctions/ban"),
        ("PUT", "/users/ann"),
        ("PUT", "/webhooks/new"),
    ] {
        let (status, refusal) = new.api.call(method, path, &json!({}));
        assert_eq!(status, 503, "{path}: {refusal}");
    }
    new.api.post("/users/bob/erasures", json!({}));
    assert_eq!(new.list("/webhooks"), json!([]));
}

#[test]
fn a_refused_import_opens_an_app_that_an_interrupted_one_has_not_changed() {
    let (old, new) = (Side::start(&[]), Side::start(&[]));
    new.api
        .post("/messages", message("ann", "ann", "only here"));
    let (before, path) = (new.view(), &old.export("app.jsonl", &[]));
    let lock = json!({"step": "lock", "cut": line(path, "export")["cut"]});
    new.api.post("/move/import", lock);
    new.refuses(&["import", path], "add --replace");
    assert!(new.view() == before);
    let send = || {
        new.api
            .call("POST", "/messages", &message("ann", "bob", "open"))
    };
    until("the app takes messages", || send().0 == 200);
}

#[test]
fn an_interrupted_import_keeps_the_app_closed_until_it_is_repeated_or_deleted() {
    let old = Side::start(&[]);
    fill_pages(&old);
    let path = &old.export("app.jsonl", &[]);
    for is_repeated in [true, false] {
        let mut new = Side::start(&[]);
        let import = spawn(&new, &["import", path]);
        until("a user has arrived", || {
            admin(&new.node, "GET", "/v1/apps", &Value::Null).1["apps"][0]["has_data"] == true
        });
        drop(import);
        new.node.kill();
        new.node.restart().unwrap();
        assert!(
            User::connect(&new.node, "u1", 1).id.is_null(),
            "the import has ended too early"
        );
        for path in ["/users", "/users/u1/conversations"] {
            let refusal = new.api.call("GET", path, &Value::Null).1.to_string();
            assert!(refusal.contains("is unfinished"), "{refusal}");
        }
        new.refuses(&["app", "resume", "default"], "is unfinished");
        new.refuses(&["export", &new.path("half.jsonl")], "is unfinished");
        if is_repeated {
            new.chatctl(&["import", path]);
            new.assert_shows(&old);
        } else {
            new.chatctl(&["app", "delete", "default", "--yes"]);
            assert_eq!(new.list("/users"), json!([]));
            assert!(User::connect(&new.node, "u1", 1).id.is_null());
        }
    }
}
