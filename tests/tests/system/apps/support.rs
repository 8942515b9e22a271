//! Tests the routes behind the console: devices, deliveries, the context of reports, and bulk moderation.

use chat_tests::{scratch, wait::until};
use serde_json::{Value, json};

use super::{
    backend::{Api, message, one_node, text},
    json_client::User,
};

fn texts(page: &Value) -> Vec<&str> {
    let items = page["items"].as_array().unwrap().iter();
    items
        .filter_map(|it| it["content"]["text"].as_str())
        .collect()
}

#[test]
fn a_delivery_names_its_state_and_why_no_notification_is_due() {
    let folder = scratch::folder().unwrap();
    let (node, api) = one_node(folder.path(), &[]);
    let mut ann = User::connect(&node, "ann", 1);
    let expect = |sent: &Value, state: &str, notification: &str| {
        let conversation = if sent["conversation"] == api.get("/users/ann")["id"] {
            "user:shop"
        } else {
            text(&sent["conversation"])
        };
        let path = format!(
            "/users/ann/conversations/{conversation}/messages/{}/delivery",
            text(&sent["id"])
        );
        until(&format!("{state}, {notification}"), || {
            let found = api.get(&path);
            found["state"] == state && found["devices"][0]["notification"] == notification
        });
    };
    let first = api.post("/messages", message("shop", "ann", "first"));
    expect(&first, "stored", "not_subscribed");
    ann.must(
        "pushSubscribe",
        json!({"native": {"provider": "fcm", "token": "secret"}}),
    );
    expect(&first, "stored", "due");
    let device = api.get("/users/ann/devices")["items"][0].take();
    assert_eq!(
        json!([
            device["online"],
            device["unacknowledged"],
            device["push"]["provider"]
        ]),
        json!([true, 1, "fcm"])
    );
    assert!(!device.to_string().contains("secret"));
    let event = ann.wait_for_text("first")["event"]["events"][0].take();
    ann.tell("ack", &json!({"inboxSeq": "1"}));
    expect(&first, "delivered", "acknowledged");
    ann.tell(
        "mark",
        &json!({"conversation": event["sender"], "seenUpTo": first["id"]}),
    );
    expect(&first, "seen", "seen");
    let mut silent = message("shop", "ann", "silent");
    silent["silent"] = true.into();
    expect(&api.post("/messages", silent), "stored", "silent");
    expect(
        &json!({"conversation": first["conversation"], "id": "5"}),
        "missing",
        "missing",
    );

    let channel = api.post(
        "/groups",
        json!({"name": "news", "owner": "shop", "members": ["ann"], "channel": true}),
    );
    for (mentions, notification) in [(json!([]), "channel"), (json!(["ann"]), "due")] {
        let new = json!({"from": "shop", "to": {"group": channel["id"]}, "content": {"text": "sale"}, "mentions": mentions});
        expect(&api.post("/messages", new), "stored", notification);
    }
    ann.must("block", json!({"user": {"name": "shop"}, "blocked": true}));
    expect(
        &api.post("/messages", message("shop", "ann", "again")),
        "blocked",
        "blocked",
    );
    drop(ann);
    until("the device is offline", || {
        api.get("/users/ann/devices")["items"][0]["online"] == false
    });
}

#[test]
fn a_moderator_reads_the_context_resolves_all_reports_and_deletes_recent_spam() {
    let folder = scratch::folder().unwrap();
    let (node, api) = one_node(folder.path(), &[]);
    let key = api.chatctl(
        &node,
        &[
            "--output",
            "json",
            "api-key",
            "create",
            "--name",
            "mod",
            "--scope",
            "moderation",
        ],
    );
    let key = text(&serde_json::from_str::<Value>(&key).unwrap()["key"]).to_owned();
    let moderator = Api { key, ..api.clone() };
    let [mut ann, mut bob] = ["ann", "bob"].map(|it| User::connect(&node, it, 1));
    let mal = api.put("/users/mal", json!({}))["id"].take();
    let mut places = vec![(json!({"user": "ann"}), mal)];
    for channel in [false, true] {
        let group =
            json!({"name": "g", "owner": "ann", "members": ["bob", "mal"], "channel": channel});
        let id = api.post("/groups", group)["id"].take();
        places.push((json!({"group": id}), id));
    }
    let say = |to: &Value, text: &str| {
        api.post(
            "/messages",
            json!({"from": "mal", "to": to, "content": {"text": text}}),
        )
    };
    let old = places
        .iter()
        .map(|it| say(&it.0, "old")["ts_ms"].as_u64().unwrap());
    let since_ms = old.max().unwrap() + 1;
    for (to, conversation) in &places {
        let sent = Vec::from_iter((0..15).map(|at| say(to, &at.to_string())["id"].take()));
        let history = format!("/users/ann/conversations/{}/messages", text(conversation));
        until("the messages arrive", || {
            api.get(&history)["items"][0]["id"] == sent[14]
        });
        for id in &sent[7..9] {
            ann.must("report", json!({"conversation": conversation, "msgId": id}));
        }
        assert_eq!(moderator.error("GET", &history, &Value::Null).0, 403);
        if to["group"].is_string() {
            until("both have reported", || {
                bob.ask(
                    "report",
                    json!({"conversation": conversation, "msgId": sent[7]}),
                )["error"]
                    .is_null()
            });
            let log = format!("/groups/{}/messages", text(conversation));
            assert_eq!(
                texts(&api.get(&format!("{log}?around={}&limit=3", text(&sent[7])))),
                ["8", "7", "6"]
            );
            assert_eq!(api.all(&log).len(), 17);
            assert_eq!(moderator.error("GET", &log, &Value::Null).0, 403);
        }
        let first = || {
            format!(
                "/reports/{}",
                text(&moderator.get("/reports")["items"][0]["id"])
            )
        };
        let context = moderator.get(&format!("{}/context", first()));
        assert_eq!(
            texts(&context),
            ["12", "11", "10", "9", "8", "7", "6", "5", "4", "3", "2"]
        );
        moderator.ok("DELETE", &format!("{}/all", first()), Value::Null);
        assert_eq!(
            Vec::from_iter(moderator.all("/reports").iter().map(|it| &it["message"])),
            [&sent[8]]
        );
        moderator.ok("DELETE", &first(), Value::Null);
    }
    moderator.put("/users/mal/sanctions/ban", json!({}));
    let in_seconds = json!({"since_ms": 1_800_000_000});
    assert_eq!(
        moderator
            .call("POST", "/users/mal/message-deletions", &in_seconds)
            .0,
        400
    );
    let (mut request, mut deleted) = (json!({"since_ms": since_ms}), 0);
    loop {
        let mut answer = moderator.post("/users/mal/message-deletions", request.clone());
        deleted += answer["deleted"].as_u64().unwrap();
        request["cursor"] = answer["next_cursor"].take();
        if request["cursor"].is_null() {
            break;
        }
    }
    assert_eq!(deleted, 45);
    for (_, conversation) in &places {
        let history = format!("/users/ann/conversations/{}/messages", text(conversation));
        until("only the old message is left", || {
            texts(&api.get(&history)) == ["old"]
        });
    }
}
