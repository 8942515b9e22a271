//! Tests that webhooks, counts, notifications, exports and the audit log follow edits, blocks, marks and removals.

use chat_tests::{scratch, wait::until};
use serde_json::{Value, json};

use super::{
    backend::{Api, Endpoint, message, one_node, request, text},
    json_client::User,
};

/// A group and a channel of Bob.
fn groups(api: &Api, members: &[&str]) -> [Value; 2] {
    [false, true].map(|channel| {
        let group = json!({"name": "club", "owner": "bob", "members": members, "channel": channel});
        api.post("/groups", group)["id"].take()
    })
}

fn delivered(endpoint: &Endpoint) -> Vec<Value> {
    let received = endpoint.received().into_iter();
    received
        .filter(|it| it.status == 200)
        .map(|it| it.json())
        .collect()
}

#[test]
fn a_queued_webhook_has_the_edited_text_and_none_that_was_deleted() {
    let folder = scratch::folder().unwrap();
    let ((_node, api), endpoint) = (one_node(folder.path(), &[]), Endpoint::start(503));
    api.put(
        "/webhooks/bot",
        json!({"url": endpoint.url, "events": ["message.created"]}),
    );
    let [group, channel] = groups(&api, &["ann"]);
    for to in [
        json!({"user": "bot"}),
        json!({"group": group}),
        json!({"group": channel}),
    ] {
        for is_deleted in [false, true] {
            let sent = api.post(
                "/messages",
                json!({"from": "ann", "to": to, "content": {"text": "typo"}}),
            );
            let path = format!(
                "/users/ann/conversations/{}/messages/{}",
                text(&sent["conversation"]),
                text(&sent["id"])
            );
            api.ok(
                "PATCH",
                &path,
                json!({"content": {"text": if is_deleted { "secret" } else { "right" }}}),
            );
            if is_deleted {
                api.ok("DELETE", &path, Value::Null);
            }
        }
    }
    endpoint.answer_with(200);
    until("all arrive", || delivered(&endpoint).len() >= 6);
    let all = delivered(&endpoint);
    let is_usable = |it: &&Value| {
        it["data"]["content"]["text"] == "right" && it["data"]["sender"]["name"] == "ann"
    };
    assert_eq!(all.iter().filter(is_usable).count(), 3, "{all:?}");
    assert!(
        !["typo", "secret"]
            .iter()
            .any(|it| json!(all).to_string().contains(it))
    );

    let (_, document) = request(
        api.address,
        "GET",
        "/server/v1/openapi.json",
        "",
        &Value::Null,
    );
    let body = &document["webhooks"]["message.created"]["post"]["requestBody"]["content"]["application/json"]
        ["schema"];
    let data = document
        .pointer(&text(&body["properties"]["data"]["$ref"])[1..])
        .unwrap();
    for (value, schema) in all.iter().flat_map(|it| [(it, body), (&it["data"], data)]) {
        for field in value.as_object().unwrap().keys() {
            assert!(
                schema["properties"][field].is_object(),
                "{field} is not described"
            );
        }
    }
}

#[test]
fn a_blocked_user_raises_no_mention_count_and_no_thread() {
    let folder = scratch::folder().unwrap();
    let (node, api) = one_node(folder.path(), &[]);
    let [mut ann, mut bob] = ["ann", "bob"].map(|it| User::connect(&node, it, 1));
    ann.must("block", json!({"user": {"name": "mal"}, "blocked": true}));
    // The block reaches Mal's shard before this message does.
    ann.say(&json!("mal"), "enough");
    let mut mal = User::connect(&node, "mal", 1);
    mal.wait_for_text("enough");
    let mention = json!({"content": {"text": "look"}, "mentions": [ann.id]});
    for group in groups(&api, &["ann", "mal"]) {
        let mut reply = mention.clone();
        reply["thread"] = bob.say(&group, "lunch?");
        let edited = mal.send(&group, reply);
        mal.must("edit", json!({"opId": "", "conversation": group, "msgId": edited, "content": {"text": "here"}, "mentions": [ann.id]}));
        let last = bob.send(&group, mention.clone());
        let entry = || api.get("/users/ann/conversations")["items"][0].take();
        until("all arrive", || entry()["last_event"]["id"] == last);
        assert_eq!(entry()["mentions"], 1);
        assert!(
            ann.must("threads", json!({"conversation": group}))["threads"][0]["unread"].is_null()
        );
    }
}

#[test]
fn a_reply_that_was_read_in_its_thread_causes_no_notification() {
    let folder = scratch::folder().unwrap();
    let ((node, api), endpoint) = (one_node(folder.path(), &[]), Endpoint::start(503));
    api.put(
        "/webhooks/push",
        json!({"url": endpoint.url, "events": ["push.needed"]}),
    );
    let [mut ann, mut bob] = ["ann", "bob"].map(|it| User::connect(&node, it, 1));
    ann.must(
        "pushSubscribe",
        json!({"native": {"provider": "fcm", "token": "phone"}}),
    );
    let [group, channel] = groups(&api, &["ann"]);
    let mut unread = Vec::new();
    for (to, conversation) in [
        (json!("ann"), bob.id.clone()),
        (group.clone(), group),
        (channel.clone(), channel),
    ] {
        let root = bob.send(
            &to,
            json!({"content": {"text": "which day?"}, "silent": true}),
        );
        let reply = json!({"content": {"text": "Friday"}, "thread": root, "mentions": [ann.id]});
        let read = bob.send(&to, reply.clone());
        ann.must(
            "threadMark",
            json!({"conversation": conversation, "root": root, "seenUpTo": read}),
        );
        unread.push(bob.send(&to, reply));
    }
    endpoint.answer_with(200);
    let pushed = || {
        Vec::from_iter(
            delivered(&endpoint)
                .iter()
                .map(|it| it["data"]["msg_id"].clone()),
        )
    };
    until("the unread replies are pushed", || {
        unread.iter().all(|it| pushed().contains(it))
    });
    assert_eq!(pushed().len(), 3);
}

#[test]
fn a_reaction_that_the_backend_removes_is_served_and_stored_no_longer() {
    let folder = scratch::folder().unwrap();
    let (node, api) = one_node(folder.path(), &["erase.deadline_s=4"]);
    let [mut bob, mut mal] = ["bob", "mal"].map(|it| User::connect(&node, it, 1));
    let [group, channel] = groups(&api, &["mal"]);
    for (to, of_mal, of_bob) in [
        (json!("mal"), bob.id.clone(), mal.id.clone()),
        (group.clone(), group.clone(), group),
        (channel.clone(), channel.clone(), channel.clone()),
    ] {
        let post = bob.say(&to, "meeting");
        for emoji in ["12-Example-Road", "🍐"] {
            assert!(mal.react(&of_mal, &post, emoji)["sent"].is_object());
        }
        let path = format!(
            "/users/bob/conversations/{}/messages/{}/reactions/12-Example-Road",
            text(&of_bob),
            text(&post)
        );
        api.ok("DELETE", &path, Value::Null);
    }
    let digest = chat_proto::overlay::withdrawn_reaction("12-Example-Road");
    until("the removals arrive", || {
        api.get("/users/bob/export")
            .to_string()
            .matches(&digest)
            .count()
            == 2
    });
    let mut late = User::connect(&node, "bob", 2);
    late.must("history", json!({"conversation": channel, "afterSeq": "0"}));
    late.wait(|it| it["event"].to_string().contains(&digest));
    assert!(!late.has_seen("Example"));
    let export = api.get("/users/mal/export").to_string();
    assert!(!export.contains("Example"), "{export}");
    assert_eq!(
        export.matches(r#"\"emoji\":\"🍐\",\"id\""#).count(),
        3,
        "{export}"
    );
    until("the text has left the disk", || {
        super::disk_search::search(node.data(), ["Example-Road"])[0].is_empty()
    });
}

#[test]
fn one_user_neither_advertises_in_reactions_nor_uses_them_up() {
    let folder = scratch::folder().unwrap();
    let (node, api) = one_node(folder.path(), &[]);
    let [mut bob, mut mal] = ["bob", "mal"].map(|it| User::connect(&node, it, 1));
    let [_, channel] = groups(&api, &["mal"]);
    api.ok(
        "PATCH",
        &format!("/groups/{}/permissions", text(&channel)),
        json!({"post": "admins"}),
    );
    let news = bob.say(&channel, "news");
    assert_eq!(
        mal.react(&channel, &news, "cheap_tickets")["error"]["code"],
        301
    );
    let emoji = ('🍅'..).take(22).map(String::from);
    for emoji in emoji.chain(["like", ":+1:", ":wave::skin-tone-2:", "like"].map(String::from)) {
        assert!(
            mal.react(&channel, &news, &emoji)["sent"].is_object(),
            "{emoji}"
        );
    }
    assert!(text(&mal.react(&channel, &news, "🎉")["error"]["message"]).contains("at most 25"));
    assert!(bob.react(&channel, &news, "🎉")["sent"].is_object());
}

#[test]
fn the_audit_log_says_who_was_given_which_access() {
    let folder = scratch::folder().unwrap();
    let log = folder.path().join("audit.log");
    let (node, api) = one_node(
        folder.path(),
        &[&format!("logging.audit={}", log.display())],
    );
    let [ann, ben] =
        ["ann", "ben"].map(|it| api.put(&format!("/users/{it}"), json!({}))["id"].take());
    let group = api.post("/groups", json!({"name": "board", "owner": "ann"}))["id"].take();
    let members = format!("/groups/{}/members", text(&group));
    api.post(&members, json!({"members": ["ben"]}));
    api.put(&format!("{members}/ben"), json!({"role": "admin"}));
    api.chatctl(
        &node,
        &[
            "api-key",
            "create",
            "--name",
            "bot",
            "--scope",
            "users:read",
        ],
    );
    let lines = || std::fs::read_to_string(&log).unwrap();
    until("the lines are written", || lines().contains("users:read"));
    let all = Vec::from_iter(
        lines()
            .lines()
            .map(|it| serde_json::from_str::<Value>(it).unwrap()["params"].take()),
    );
    assert!(
        all.iter()
            .any(|it| it["group"] == group && it["owners"] == json!([ann]))
    );
    assert!(
        all.iter()
            .any(|it| it["group"] == group && it["members"] == json!([ben]))
    );
    assert!(
        all.iter()
            .any(|it| it["user"] == ben && it["role"] == "admin")
    );
    assert!(!lines().contains("\"ben\""));
}

#[test]
fn any_uuid_is_an_idempotency_key() {
    let folder = scratch::folder().unwrap();
    let (mut node, api) = one_node(folder.path(), &[]);
    let send = |key: &str, text| {
        api.call_with(
            "POST",
            "/messages",
            &format!("Idempotency-Key: {key}\r\n"),
            &message("ann", "bob", text),
        )
    };
    let key = "9b1deb4d-3b7d-4bad-9bdd-2b0d7b3dcb6d";
    let (first, other) = (send(key, "once").1, send(&key.replace('6', "7"), "once").1);
    assert_eq!([&first["duplicate"], &other["duplicate"]], [false; 2]);
    node.kill();
    node.restart().unwrap();
    let again = send(&key.to_uppercase(), "once").1;
    assert_eq!(
        (&again["id"], &again["duplicate"]),
        (&first["id"], &json!(true))
    );
    assert_eq!(
        (send(key, "other").0, send("order-1", "once").0),
        (409, 400)
    );
}
