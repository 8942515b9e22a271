//! Tests the signals of a backend, and what a streamed message stores and causes.

use chat_tests::{scratch, wait::until};
use serde_json::{Value, json};

use super::{
    backend::{Api, Endpoint, message, one_node, text},
    json_client::User,
};

#[test]
fn a_signal_reaches_only_the_members_who_want_it_and_have_no_block() {
    let folder = scratch::folder().unwrap();
    let (node, api) = one_node(folder.path(), &[]);
    let [mut ann, mut bob, stranger, foreign] =
        ["ann", "bob", "eve", "ann@other"].map(|it| User::connect(&node, it, 1));
    let released = User::with(&node, "ann", 2, &["edits"]);
    bob.must("block", json!({"user": {"name": "bot"}, "blocked": true}));
    let [group, channel] = [false, true].map(|channel| {
        api.post(
            "/groups",
            json!({"name": "g", "owner": "bot", "members": ["ann", "bob"], "channel": channel}),
        )["id"]
            .take()
    });
    for user in [&mut ann, &mut bob] {
        user.wait_for_text(text(&group));
        user.wait_for_text(text(&channel));
    }
    let signal = |from: &str, to: Value, data: &str| json!({"from": from, "to": to, "type": "score", "data": data});
    for to in [
        json!({"user": "ann"}),
        json!({"user": "bob"}),
        json!({"group": group}),
    ] {
        api.post("/signals", signal("bot", to, "goal"));
    }
    let bot = api.post("/messages", message("bot", "bot", "note"))["conversation"].take();
    for conversation in [&bot, &group] {
        let shown = ann.wait(|it| it["signal"]["conversation"] == *conversation)["signal"].take();
        assert_eq!(
            shown,
            json!({"conversation": conversation, "user": bot, "type": "score", "data": "\"goal\""})
        );
    }
    api.post(
        "/signals",
        json!({"from": "bot", "to": {"user": "ann"}, "type": "typing", "data": true}),
    );
    ann.wait(|it| it["typing"]["on"] == true);
    for mut user in [bob, stranger, foreign, released] {
        user.must("conversations", json!({}));
        assert!(!user.has_seen("goal"));
    }
    for (body, status) in [
        (signal("eve", json!({"group": group}), ""), 409),
        (signal("bot", json!({"group": channel}), ""), 409),
        (
            signal("bot", json!({"user": "ann"}), &"x".repeat(4_095)),
            413,
        ),
        (
            json!({"from": "bot", "to": {"user": "ann"}, "type": "stream", "data": {"id": "a", "text": "no offset"}}),
            400,
        ),
    ] {
        assert_eq!(api.error("POST", "/signals", &body).0, status, "{body}");
    }
}

/// Streams a text to ann, and returns the message that finishes it.
fn stream(api: &Api, id: &str, answer: &str) -> Value {
    for offset in (0..answer.len()).step_by(20) {
        let data = json!({"id": id, "offset": offset, "text": answer[offset..offset + 20]});
        api.post(
            "/signals",
            json!({"from": "bot", "to": {"user": "ann"}, "type": "stream", "data": data}),
        );
    }
    json!({"from": "bot", "to": {"user": "ann"}, "content": {"text": answer, "fields": {"stream": id}}})
}

/// The size of a new node's segments after one message. Unlike that of the WAL, it does not depend on timing.
fn stored_bytes(new: impl Fn(&Api) -> Value) -> f64 {
    let folder = scratch::folder().unwrap();
    let (node, api) = one_node(
        folder.path(),
        &["cluster.shards=1", "shards.flush_bytes=65536"],
    );
    let _ann = User::connect(&node, "ann", 1);
    let id = api.post("/messages", new(&api))["id"].take();
    until("the sent copy is stored", || {
        api.get("/users/bot/conversations/user:ann/messages")["items"][0]["id"] == id
    });
    let entries = node.metric("chatd_log_batch_entries_sum").unwrap();
    assert!(entries < 100.0, "the log has {entries} entries");
    // These fill the memtable, and take almost no space in a segment.
    for _ in 0..5 {
        api.post("/messages", message("cat", "cat", &"a".repeat(14_000)));
    }
    let bytes = || node.metric("chatd_flush_written_bytes_total").unwrap();
    until("the shard is flushed", || bytes() > 4_000.0);
    bytes()
}

#[test]
fn an_answer_in_200_pieces_costs_the_storage_the_push_and_the_webhook_of_one_message() {
    let piece = |at| format!("word{:016x}", chat_proto::ids::mix64(at));
    let answer = String::from_iter((1..=200).map(piece));
    let plain = stored_bytes(|_| message("bot", "ann", &answer));
    let streamed = stored_bytes(|api| stream(api, "first", &answer));
    assert!(streamed <= 1.2 * plain, "{streamed} against {plain}");
    println!("{streamed} against {plain}");

    let folder = scratch::folder().unwrap();
    let ((node, api), endpoint) = (one_node(folder.path(), &[]), Endpoint::start(200));
    let mut ann = User::connect(&node, "ann", 1);
    stream(&api, "first", &answer);
    ann.wait_for_text(r#"\"offset\":3980"#);

    ann.must(
        "pushSubscribe",
        json!({"native": {"provider": "fcm", "token": "phone"}}),
    );
    api.put("/webhooks/all", json!({"url": endpoint.url, "events": ["message.created", "message.edited", "push.needed"]}));
    api.post("/messages", stream(&api, "second", &answer));
    let push = endpoint.wait_for("the push", |it| it.json()["type"] == "push.needed");
    assert!(text(&push.json()["data"]["preview"]).starts_with("word"));
    assert_eq!(endpoint.received().len(), 2);
}
