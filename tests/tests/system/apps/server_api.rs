//! Tests the operations of the server API: users, groups, messages, tokens, idempotency and limits.

use std::process::Command;

use chat_tests::{
    node::{Node, Options, workspace},
    scratch,
    socket::Socket,
    wait::until,
};
use chat_wire::{
    codec::Encoding,
    error::Code,
    frame::{Body, Hello},
};
use serde_json::{Value, json};

use crate::apps::backend::{Api, Endpoint, admin, message, one_node, options, request, text};

fn idempotency_key() -> String {
    format!("Idempotency-Key: {}\r\n", uuid::Uuid::now_v7())
}

fn texts(api: &Api, user: &str, conversation: &Value) -> Vec<String> {
    let events = api.all(&format!(
        "/users/{user}/conversations/{}/messages",
        text(conversation)
    ));
    let texts = events
        .iter()
        .rev()
        .filter_map(|event| event["content"]["text"].as_str());
    texts.map(String::from).collect()
}

#[test]
fn groups_and_channels_are_managed_without_membership() {
    let folder = scratch::folder().unwrap();
    let (_node, api) = one_node(folder.path(), &[]);
    for channel in [false, true] {
        let (key, new) = (
            idempotency_key(),
            json!({"name": "team", "owner": "alice", "members": ["bob"], "channel": channel}),
        );
        let (_, group) = api.call_with("POST", "/groups", &key, &new);
        assert_eq!(
            api.call_with("POST", "/groups", &key, &new),
            (200, group.clone())
        );
        let (path, members) = (
            format!("/groups/{}", text(&group["id"])),
            json!({"members": ["bob", "carol", "dave"]}),
        );
        assert_eq!(api.post(&format!("{path}/members"), members)["members"], 4);
        let alice = format!("{path}/members/alice");
        assert_eq!(
            api.error("DELETE", &alice, &Value::Null),
            (409, "LAST_OWNER".into())
        );
        api.put(&format!("{path}/members/bob"), json!({"role": "owner"}));
        api.ok("DELETE", &alice, Value::Null);
        api.ok("PATCH", &path, json!({"name": "crew"}));
        assert_eq!(
            api.get(&path),
            json!({"id": group["id"], "name": "crew", "members": 3, "channel": channel, "permissions": group["permissions"]})
        );
        let members = api.all(&format!("{path}/members"));
        let mut roles: Vec<_> = members
            .iter()
            .map(|it| (text(&it["name"]), text(&it["role"])))
            .collect();
        roles.sort_unstable();
        assert_eq!(
            roles,
            [("bob", "owner"), ("carol", "member"), ("dave", "member")]
        );

        let from = |name: &str| json!({"from": name, "to": {"group": group["id"]}, "content": {"text": name}});
        assert_eq!(
            api.error("POST", "/messages", &from("alice")),
            (409, "NOT_MEMBER".into())
        );
        api.post("/messages", from("bob"));
        until("a member has the message", || {
            texts(&api, "carol", &group["id"]) == ["bob"]
        });
    }
}

#[test]
fn repeated_sends_take_effect_once_and_oversized_requests_change_nothing() {
    let folder = scratch::folder().unwrap();
    let (_node, api) = one_node(folder.path(), &[]);
    let alice = api.put("/users/alice", json!({"display_name": "Alice"}));
    assert_eq!(
        api.put("/users/alice", json!({"custom": "x"}))["display_name"],
        "Alice"
    );
    let say = |text: &str| message("alice", "bob", text);

    let key = idempotency_key();
    let [(_, first), (_, again)] =
        [0, 1].map(|_| api.call_with("POST", "/messages", &key, &say("0")));
    assert_eq!(
        (&first["id"], &first["duplicate"], &again["duplicate"]),
        (&again["id"], &json!(false), &json!(true))
    );
    assert_eq!(
        api.call_with("POST", "/messages", &key, &say("other")).0,
        409
    );
    let malformed = "Idempotency-Key: order-17\r\n";
    assert!(
        text(
            &api.call_with("POST", "/messages", malformed, &say("order"))
                .1["error"]["message"]
        )
        .contains("UUID")
    );

    let (key, batch) = (
        idempotency_key(),
        json!({"messages": [say("1"), say(""), say("2"), say("2")]}),
    );
    for duplicate in [false, true] {
        let (_, answer) = api.call_with("POST", "/messages/batch", &key, &batch);
        assert_eq!(answer["results"][1]["error"]["code"], "EMPTY_CONTENT");
        assert_eq!(answer["results"][3]["result"]["duplicate"], duplicate);
    }

    let users: Vec<_> = (0..1_001)
        .map(|at| json!({"name": format!("user-{at}")}))
        .collect();
    for (path, body, status, code) in [
        (
            "/messages",
            say(&"x".repeat(65_537)),
            413,
            "CONTENT_TOO_LARGE",
        ),
        (
            "/messages",
            say(&"x".repeat(2 << 20)),
            413,
            "BODY_TOO_LARGE",
        ),
        (
            "/messages/batch",
            json!({"messages": vec![say("x"); 1_001]}),
            400,
            "LIMIT_EXCEEDED",
        ),
        ("/users", json!({"users": users}), 400, "LIMIT_EXCEEDED"),
        (
            "/messages",
            json!({"from": "alice", "to": {"group": 5}, "content": {"text": "x"}}),
            400,
            "INVALID_ARGUMENT",
        ),
        ("/nothing", json!({}), 404, "NOT_FOUND"),
    ] {
        assert_eq!(
            api.error("POST", path, &body),
            (status, code.into()),
            "{path}"
        );
    }
    assert_eq!(api.error("GET", "/users/user-0", &Value::Null).0, 404);
    assert_eq!(texts(&api, "bob", &alice["id"]), ["0", "1", "2", "2"]);
    let created = api.post("/users", json!({"users": users[..1_000]}));
    assert_eq!(
        created["results"][999]["result"],
        api.get("/users/user-999")
    );
}

/// Opens a session, and returns it with the first frame.
fn hello(node: &Node, token: &Value, device: u64) -> (Socket, Body) {
    let mut socket = Socket::connect(node, Encoding::Proto);
    let token = text(&token["token"]).to_owned();
    let hello = Hello {
        min_version: 1,
        max_version: 1,
        token,
        device,
        ..Hello::default()
    };
    socket.queue(&Body::Hello(hello).into());
    socket.flush();
    let first = socket.next().body.unwrap();
    (socket, first)
}

fn is_bad_token(body: &Body) -> bool {
    matches!(body, Body::Error(error) if error.code == u32::from(Code::BadToken.number()))
}

#[test]
fn a_node_without_an_identity_provider_issues_and_revokes_its_own_tokens() {
    let folder = scratch::folder().unwrap();
    let signing_key = folder.path().join("signing.pem");
    std::fs::write(
        &signing_key,
        rcgen::KeyPair::generate_for(&rcgen::PKCS_ED25519)
            .unwrap()
            .serialize_pem(),
    )
    .unwrap();
    let setting = format!("api.signing_key_file={}", signing_key.display());
    let (options, dev) = options(folder.path(), &["cluster.shards=4", &setting]);
    let node = Node::start_with(Options {
        dev: false,
        ..options
    })
    .unwrap();
    assert_eq!(dev.error("GET", "/webhooks", &Value::Null).0, 401);
    let (_, created) = admin(
        &node,
        "POST",
        "/v1/api-keys",
        &json!({"app": "shop", "name": "test", "scopes": ["all"]}),
    );
    let api = Api {
        key: text(&created["key"]).into(),
        app: "shop".into(),
        ..dev
    };

    // Without --dev, private addresses are refused when they are registered.
    let private =
        json!({"url": format!("https://{}/", api.address), "events": ["message.created"]});
    assert_eq!(
        api.error("PUT", "/webhooks/hook", &private),
        (400, "URL_NOT_ALLOWED".into())
    );
    assert_eq!(api.get("/webhooks")["items"], json!([]));

    let token = api.post("/users/alice/tokens", json!({}));
    let (mut phone, Body::Welcome(welcome)) = hello(&node, &token, 1) else {
        panic!("the token is refused");
    };
    assert_eq!(api.get("/users/alice")["id"], welcome.user.to_string());
    assert_eq!(api.get("/users/alice/devices")["items"][0]["id"], "1");
    let other = api.post("/users/bob/tokens", json!({}));
    let (signed, signature) = (
        text(&other["token"]).rsplit_once('.'),
        text(&token["token"]).rsplit_once('.'),
    );
    let mixed = json!({"token": format!("{}.{}", signed.unwrap().0, signature.unwrap().1)});
    assert!(is_bad_token(&hello(&node, &mixed, 1).1));

    api.ok("DELETE", "/users/alice/devices/2", Value::Null);
    assert!(is_bad_token(&hello(&node, &token, 2).1));
    api.ok("DELETE", "/users/alice/tokens", Value::Null);
    let fresh = api.post("/users/alice/tokens", Value::Null);
    while !is_bad_token(&phone.next().body.unwrap()) {}
    assert!(is_bad_token(&hello(&node, &token, 1).1));
    assert!(matches!(hello(&node, &fresh, 1).1, Body::Welcome(_)));
}

/// `tests/openapi/check.sh` generates and runs real clients.
#[test]
fn the_schemas_of_the_openapi_document_suit_client_generators() {
    let folder = scratch::folder().unwrap();
    let (_node, api) = one_node(folder.path(), &[]);
    let path = "/server/v1/openapi.json";
    let (_, document) = request(api.address, "GET", path, "", &Value::Null);
    let schemas = document["components"]["schemas"].as_object().unwrap();
    for (name, schema) in schemas {
        // A Go client declares these names for each schema.
        for clash in [format!("New{name}"), format!("Nullable{name}")] {
            assert!(!schemas.contains_key(&clash), "{name} and {clash}");
        }
        assert!(schema.get("oneOf").is_none(), "{name}");
        for pointer in ["/properties/items/items", "/properties/result"] {
            let item = schema.pointer(pointer);
            assert!(item.is_none_or(|it| it["$ref"].is_string()), "{name}");
        }
    }
}

/// The operation that registers URLs gets a node of its own, on which no event ever occurs. No generated
/// URL is therefore contacted.
#[test]
#[ignore = "run it with `cargo xtask api-fuzz`"]
fn schemathesis() {
    let variable = |name| std::env::var(name).unwrap_or_else(|_| panic!("{name} is not set"));
    let endpoint = Endpoint::start(200);
    let passed = ["--exclude-operation-id", "--include-operation-id"].map(|filter| {
        let folder = scratch::folder().unwrap();
        let (mut node, api) = one_node(folder.path(), &[]);
        let group = api.post(
            "/groups",
            json!({"name": "team", "owner": "alice", "members": ["bob"]}),
        );
        api.put(
            "/webhooks/hook",
            json!({"url": endpoint.url, "events": ["message.created"]}),
        );
        let status = Command::new(variable("CHAT_SCHEMATHESIS"))
            .arg("--config-file")
            .arg(workspace().join("tests/schemathesis.toml"))
            .args([
                "run",
                &format!("http://{}/server/v1/openapi.json", api.address),
                filter,
                "put_webhook",
            ])
            .args(["--max-examples", &variable("CHAT_SCHEMATHESIS_EXAMPLES")])
            .env("GROUP", text(&group["id"]))
            .current_dir(folder.path())
            .status();
        node.check().unwrap();
        status.unwrap().success()
    });
    assert_eq!(passed, [true; 2]);
}

#[test]
fn a_batch_keeps_a_dialogue_in_order_while_one_shard_is_ahead_of_the_clock() {
    use chat_wire::{
        frame,
        ids::{MsgId, ShardId},
    };
    let folder = scratch::folder().unwrap();
    let (node, api) = one_node(folder.path(), &[]);
    let id_of = |sent: &Value| MsgId(text(&sent["id"]).parse().unwrap());
    let to = |name: &str| id_of(&api.post("/messages", message("carol", name, "hello")));
    let ann = to("ann");
    let mut names = (0..).map(|at| format!("ben-{at}"));
    let ben = names.find(|it| to(it).shard() != ann.shard()).unwrap();
    let ahead = frame::Send {
        client_msg_id: uuid::Uuid::now_v7().as_bytes().to_vec().into(),
        to: Some(frame::Target {
            to: Some(frame::target::To::Name("ann".into())),
        }),
        content: Some(frame::Content {
            kind: Some(frame::content::Kind::Text("hello".into())),
        }),
        after: MsgId::new(to("ann").ms() + 4_000, ShardId(1), 0).0,
        ..frame::Send::default()
    };
    let (mut carol, _) = Socket::device(&node, "carol", 1);
    assert!(matches!(carol.ask(2, Body::Send(ahead)), Body::Sent(_)));

    let turns = [
        message(&ben, "ann", "question"),
        message("ann", &ben, "answer"),
    ];
    let messages: Vec<_> = turns.iter().cycle().take(20).collect();
    let answer = api.post("/messages/batch", json!({"messages": messages}));
    let results = answer["results"].as_array().unwrap();
    let ids: Vec<_> = results.iter().map(|it| id_of(&it["result"])).collect();
    assert!(ids.is_sorted(), "{ids:?}");
}
