//! Tests search, threads, pins and mentions in the server API and in webhooks.

use chat_tests::{scratch, wait::until};
use serde_json::{Value, json};

use super::backend::{Api, Endpoint, message, one_node, text};

const IN_2019: u64 = 1_560_000_000_000;

/// Sends a text to the group `team` with further fields, and returns its id.
fn post(api: &Api, from: &str, words: &str, mut fields: Value) -> String {
    fields["from"] = from.into();
    fields["to"] = json!({"external_id": "team"});
    fields["content"] = json!({"text": words});
    text(&api.post("/messages", fields)["id"]).to_owned()
}

fn team(api: &Api) {
    let group = json!({"name": "team", "owner": "alice", "members": ["bob", "carol"], "external_id": "team"});
    api.post("/groups", group);
}

fn texts(events: &[Value]) -> Vec<&str> {
    let texts = events.iter().map(|it| it["content"]["text"].as_str());
    texts.map(|it| it.unwrap_or("a file")).collect()
}

/// Everything that Bob finds, read two at a time.
fn found(api: &Api, mut search: Value) -> String {
    let mut events = Vec::new();
    search["limit"] = 2.into();
    loop {
        let mut page = api.post("/users/bob/search", search.clone());
        assert!(page["items"].as_array().unwrap().len() <= 2);
        events.append(page["items"].as_array_mut().unwrap());
        search["cursor"] = page["next_cursor"].take();
        if search["cursor"].is_null() {
            return texts(&events).join(", ");
        }
    }
}

#[test]
fn one_cursor_leads_a_search_through_the_inbox_channels_and_earlier_history() {
    let folder = scratch::folder().unwrap();
    let (_node, api) = one_node(folder.path(), &[]);
    let permissions = json!({"earlier_history": true});
    api.post("/groups", json!({"name": "team", "owner": "alice", "external_id": "team", "permissions": permissions}));
    post(&api, "alice", "plan earlier", json!({}));
    let draft = post(&api, "alice", "draft", json!({}));
    let path = format!("/users/alice/conversations/external:team/messages/{draft}");
    api.ok("PATCH", &path, json!({"content": {"text": "plan edited"}}));
    api.post("/groups/external:team/members", json!({"members": ["bob"]}));
    post(&api, "alice", "plan later", json!({}));
    let (in_team, of_team) = (
        json!({"query": "PLA", "conversation": {"external_id": "team"}}),
        "plan later, plan edited, plan earlier",
    );
    until("Bob has the group's messages", || {
        found(&api, in_team.clone()) == of_team
    });

    let news = api.post(
        "/groups",
        json!({"name": "news", "owner": "dave", "members": ["bob"], "channel": true}),
    );
    api.post(
        "/messages",
        json!({"from": "dave", "to": {"group": news["id"]}, "content": {"text": "plan news"}}),
    );
    for (to, words) in [
        ("bob", "plan one"),
        ("bob", "airplane"),
        ("carol", "plan private"),
        ("bob", "plan two"),
    ] {
        api.post("/messages", message("alice", to, words));
    }
    let file = json!({"media": {"url": "https://example.com/1", "name": "plan.pdf"}});
    api.post(
        "/messages",
        json!({"from": "carol", "to": {"user": "bob"}, "content": file}),
    );
    let by_dave = json!({"sender": "dave"});
    until("Bob has the channel", || {
        found(&api, by_dave.clone()) == "plan news"
    });
    assert_eq!(found(&api, json!({"attachments": true})), "a file");
    let direct = json!({"query": "plan", "conversation": {"user": "alice"}});
    assert_eq!(found(&api, direct), "plan two, plan one");
    assert_eq!(
        found(&api, json!({"query": "plan"})),
        format!("a file, plan two, plan one, plan news, {of_team}")
    );
    let nothing = api.post("/users/bob/search", json!({"query": "private"}));
    assert_eq!(nothing["items"], json!([]));

    for (body, code) in [
        (json!({}), "INVALID_ARGUMENT"),
        (json!({"query": "a", "limit": 0}), "INVALID_ARGUMENT"),
        (json!({"query": "a", "cursor": "?"}), "INVALID_ARGUMENT"),
        (json!({"query": "a", "cursor": "AAAA"}), "INVALID_ARGUMENT"),
        (json!({"query": "a".repeat(513)}), "LIMIT_EXCEEDED"),
    ] {
        assert_eq!(
            api.error("POST", "/users/bob/search", &body),
            (400, code.into()),
            "{body}"
        );
    }
}

#[test]
fn a_search_continues_through_many_channels_across_requests() {
    const CHANNELS: usize = 9;
    let folder = scratch::folder().unwrap();
    let (_node, api) = one_node(folder.path(), &[]);
    for _ in 0..CHANNELS {
        let channel = api.post(
            "/groups",
            json!({"name": "news", "owner": "bob", "channel": true}),
        );
        api.post(
            "/messages",
            json!({"from": "bob", "to": {"group": channel["id"]}, "content": {"text": "news"}}),
        );
    }
    let all = ["news"; CHANNELS].join(", ");
    until("Bob finds a message in each channel", || {
        found(&api, json!({"query": "news"})) == all
    });
}

#[test]
fn threads_pins_and_mentions_are_written_listed_and_announced() {
    let folder = scratch::folder().unwrap();
    let (node, api) = one_node(folder.path(), &[]);
    let endpoint = Endpoint::start(204);
    api.put(
        "/webhooks/all",
        json!({"url": endpoint.url, "events": ["message.created"]}),
    );
    team(&api);
    let of = |user: &str, rest: &str| format!("/users/{user}/conversations/external:team/{rest}");
    let root = post(&api, "alice", "root", json!({}));
    let replies = ["one", "two", "three"].map(|it| {
        post(
            &api,
            "bob",
            it,
            json!({"thread": root, "mentions": ["alice"]}),
        )
    });
    let listed = api.all(&of("carol", &format!("threads/{root}/messages")));
    assert_eq!(texts(&listed), ["three", "two", "one"]);
    assert_eq!([&listed[0]["thread"], &listed[0]["reply_to"]], [&root; 2]);
    api.put(
        &of("alice", &format!("threads/{root}/read")),
        json!({"seen_up_to": replies[0]}),
    );
    for (user, takes_part, unread) in [("alice", true, 2), ("bob", true, 0), ("carol", false, 0)] {
        let thread = json!({"id": root, "replies": 3, "last_reply": listed[0], "takes_part": takes_part, "unread": unread});
        assert_eq!(api.all(&of(user, "threads")), [thread], "{user}");
    }
    let nested = json!({"from": "bob", "to": {"external_id": "team"}, "content": {"text": "x"}, "thread": replies[0]});
    assert_eq!(
        api.error("POST", "/messages", &nested),
        (400, "INVALID_ARGUMENT".into())
    );
    for (path, status) in [
        (of("bob", "threads/1/messages"), 404),
        (of("dave", "threads"), 409),
        (of("dave", "pins"), 409),
    ] {
        assert_eq!(api.error("GET", &path, &Value::Null).0, status, "{path}");
    }
    until("Alice has three mentions", || {
        api.get("/users/alice/unread")["mentions"] == 3
    });
    assert_eq!(api.all("/users/alice/conversations")[0]["mentions"], 3);
    assert_eq!(api.get("/users/carol/unread")["mentions"], 0);

    for id in replies.iter().chain([&root]) {
        api.put(&of("bob", &format!("pins/{id}")), Value::Null);
    }
    api.ok(
        "DELETE",
        &of("carol", &format!("pins/{}", replies[1])),
        Value::Null,
    );
    let pins = api.all(&of("alice", "pins"));
    let pinned: Vec<_> = pins.iter().map(|it| it["message"].clone()).collect();
    assert_eq!(texts(&pinned), ["three", "one", "root"]);
    assert_eq!(pins[0]["pinned_by"], listed[0]["sender"]["id"]);
    assert_eq!(api.error("PUT", &of("bob", "pins/1"), &Value::Null).0, 404);
    until("the export tells pins from their removal", || {
        let export = api.chatctl(&node, &["user", "export", "alice"]);
        ["true", "false"].map(|it| export.matches(&format!("\"pinned\":{it}")).count()) == [4, 1]
    });

    endpoint.wait_for("a webhook names the thread", |it| {
        it.json()["data"]["thread"] == root
    });
}

#[test]
fn an_imported_reply_joins_the_thread_of_an_imported_message() {
    let folder = scratch::folder().unwrap();
    let (_node, api) = one_node(folder.path(), &[]);
    let group = json!({"external_id": "team", "name": "team", "owner": "alice", "members": ["bob"], "created_ms": IN_2019 - 1});
    api.post("/import/groups", group);
    for (conversation, to) in [
        ("external:team", json!({"external_id": "team"})),
        ("user:alice", json!({"user": "bob"})),
    ] {
        let old = |ts_ms: u64, words: &str, thread: Value| json!({"from": "alice", "to": to, "ts_ms": ts_ms, "content": {"text": words}, "thread": thread});
        let parent = |ts_ms: u64| json!({"from": "alice", "ts_ms": ts_ms});
        let messages = [
            old(IN_2019, "root", Value::Null),
            old(IN_2019 + 1, "reply", parent(IN_2019)),
            old(IN_2019 + 2, "its own root", parent(IN_2019 + 2)),
        ];
        let results = api.post("/import/messages", json!({"messages": messages}))["results"].take();
        assert_eq!(results[2]["error"]["code"], "INVALID_ARGUMENT");
        let root = text(&results[0]["result"]["id"]);
        let replies = api.all(&format!(
            "/users/bob/conversations/{conversation}/threads/{root}/messages"
        ));
        assert_eq!(texts(&replies), ["reply"]);
        assert_eq!([&replies[0]["thread"], &replies[0]["reply_to"]], [root; 2]);
    }
}
