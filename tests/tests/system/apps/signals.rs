//! Tests the signals of a backend, and what a streamed message stores and causes.

use chat_tests::{node::Node, scratch};
use serde_json::{Value, json};

use super::{
    backend::{Endpoint, admin, message, one_node, text},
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

fn wal_bytes(node: &Node) -> f64 {
    let metrics = admin(node, "GET", "/metrics", &Value::Null).1;
    let line = text(&metrics)
        .lines()
        .find_map(|it| it.strip_prefix("chatd_log_written_bytes_total "));
    line.unwrap().parse().unwrap()
}

#[test]
fn an_answer_in_200_pieces_costs_the_storage_the_push_and_the_webhook_of_one_message() {
    let folder = scratch::folder().unwrap();
    let ((node, api), endpoint) = (
        one_node(folder.path(), &["cluster.shards=1"]),
        Endpoint::start(200),
    );
    let mut ann = User::connect(&node, "ann", 1);
    let answer = "twenty bytes a piece".repeat(200);
    let stream = |id: &str| {
        for offset in (0..answer.len()).step_by(20) {
            let data = json!({"id": id, "offset": offset, "text": answer[offset..offset + 20]});
            api.post(
                "/signals",
                json!({"from": "bot", "to": {"user": "ann"}, "type": "stream", "data": data}),
            );
        }
        json!({"from": "bot", "to": {"user": "ann"}, "content": {"text": answer, "fields": {"stream": id}}})
    };
    let measure = |send: &dyn Fn() -> Value| {
        let before = wal_bytes(&node);
        let id = api.post("/messages", send())["id"].take();
        chat_tests::wait::until("the sent copy is stored", || {
            api.get("/users/bot/conversations/user:ann/messages")["items"][0]["id"] == id
        });
        wal_bytes(&node) - before
    };
    let plain = [(); 2].map(|()| measure(&|| message("bot", "ann", &answer)))[1];
    let streamed = measure(&|| stream("first"));
    assert!(
        plain > 4_000.0 && streamed <= 1.2 * plain,
        "{streamed} against {plain}"
    );
    ann.wait_for_text(r#"\"offset\":3980"#);

    ann.must(
        "pushSubscribe",
        json!({"native": {"provider": "fcm", "token": "phone"}}),
    );
    api.put("/webhooks/all", json!({"url": endpoint.url, "events": ["message.created", "message.edited", "push.needed"]}));
    api.post("/messages", stream("second"));
    let push = endpoint.wait_for("the push", |it| it.json()["type"] == "push.needed");
    assert!(text(&push.json()["data"]["preview"]).starts_with("twenty bytes"));
    assert_eq!(endpoint.received().len(), 2);
}
