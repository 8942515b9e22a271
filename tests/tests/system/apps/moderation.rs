//! Tests moderation through the server API, the Rust client, a hook on loopback and the commands of the manual.

mod copies;
mod removal;
mod reporters;

use std::{collections::BTreeSet, time::Instant};

use anyhow::{Context as _, Result, bail, ensure};
use chat_client::{
    Client, Code, Config, ConnectError, Content, Events, Incoming, Moderated, SendError, Target,
    Token,
    frame::{self, content::Kind, event::What},
    ids::{ConversationId, GroupId, MsgId, UserId},
};
use chat_tests::{
    node::Node,
    scratch,
    wait::{TIMEOUT, until},
};
use serde_json::{Value, json};

use super::{
    backend::{Endpoint, Received, message, one_node, text},
    manual::run_page,
    webhooks::verify,
};

async fn connect(node: &Node, name: &str) -> Result<(Client, Events)> {
    Ok(Client::connect(Config::new(node.websocket().parse()?, Token::dev(name), 1)).await?)
}

async fn send(client: &Client, text: &str) -> Result<frame::Sent, SendError> {
    client
        .send(Target::name("bob"), Content::text(text))
        .await?
        .await
}

/// Waits for the first item of which `pick` makes something.
async fn next<T>(events: &mut Events, pick: impl Fn(Incoming) -> Option<T>) -> Result<T> {
    loop {
        let incoming = tokio::time::timeout(TIMEOUT, events.recv()).await?;
        if let Some(picked) = pick(incoming.context("the client has ended")?) {
            return Ok(picked);
        }
    }
}

fn message_text(incoming: Incoming) -> Option<String> {
    let Incoming::Event(frame::Event {
        what: Some(What::Message(message)),
        ..
    }) = incoming
    else {
        return None;
    };
    match message.content?.kind? {
        Kind::Text(text) => Some(text),
        _ => None,
    }
}

fn asks_about(call: &Received, text: &str) -> bool {
    call.json()["data"]["content"]["text"] == text
}

/// A hook that decides by a message's text. It answers `slow` only after `fast` has arrived.
fn filter(endpoint: &Endpoint, call: &Received) -> (u16, String) {
    let answer = match text(&call.json()["data"]["content"]["text"]) {
        "spam" => json!({"action": "reject", "reason": "no advertising"}),
        "darn" => json!({"action": "replace", "content": {"text": "***"}}),
        "invalid" => json!({"action": "shrug"}),
        "slow" => {
            endpoint.wait_for("the next message", |it| asks_about(it, "fast"));
            json!({"action": "allow"})
        }
        _ => return (204, String::new()),
    };
    (200, answer.to_string())
}

fn hook(endpoint: &Endpoint, timeout_ms: u32, fail_closed: bool) -> Value {
    json!({"url": endpoint.url, "events": ["message.before_send"], "timeout_ms": timeout_ms, "fail_closed": fail_closed})
}

#[test]
fn the_page_runs_as_written() -> Result<()> {
    let afterwards = r#"chatctl webhook list -o json
        chatctl webhook delete filter
        chatctl --as alice history bob
        chatctl group delete "$group"  # fails with --yes
        chatctl user mute bob
        chatctl --as bob send alice hello  # fails with MUTED
        chatctl user unmute bob
        for name in bob carol; do chatctl --as $name e2ee init; done
        secret=$(chatctl --as alice e2ee create secret bob carol | awk '{ print $NF }')
        id=$(chatctl --as alice e2ee send "$secret" 'a threat' | awk '{ print $NF }')
        chatctl --as bob report "$secret" "$id"  # fails with e2ee report
        chatctl --as bob e2ee report "$secret" "$id"
        chatctl reports list -o json
        chatctl group delete "$secret" --yes
        for name in alice bob carol; do chatctl --as $name e2ee init; done
        for name in bob mallory; do chatctl --as $name audit; done
        chatctl --as bob listen --all --until-now"#;
    let output = run_page("apps/moderation.md", afterwards)?;
    for part in [
        "cheap pills",
        "cool down",
        "bob: call [removed] (edited)",
        r#""fail_closed":true"#,
        r#""timeout_ms":500"#,
        r#"{"text":"a threat"}"#,
        r#""verified":false"#,
        "was deleted)",
    ] {
        ensure_contains!(output, part);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hook_allows_rejects_and_replaces_messages_in_their_order() -> Result<()> {
    let folder = scratch::folder()?;
    let (node, api) = one_node(folder.path(), &[]);
    let endpoint = Endpoint::deciding(filter);
    let webhook = api.put("/webhooks/filter", hook(&endpoint, 5_000, true));
    let second = api.error("PUT", "/webhooks/second", &hook(&endpoint, 5_000, true));
    ensure!(second == (409, "CONFLICT".into()), "{second:?}");
    let (alice, _events) = connect(&node, "alice").await?;
    let (_bob, mut events) = connect(&node, "bob").await?;

    send(&alice, "hello").await?;
    let Err(SendError::Refused { refused, .. }) = send(&alice, "spam").await else {
        bail!("the spam was not refused");
    };
    ensure!(
        refused.moderated() == Some(Moderated::Rejected),
        "{refused}"
    );
    ensure_contains!(refused.message, "no advertising");
    send(&alice, "darn").await?;
    let slow = alice
        .send(Target::name("bob"), Content::text("slow"))
        .await?;
    send(&alice, "fast").await?;
    slow.await?;
    api.post("/messages", message("alice", "bob", "spam"));

    for expected in ["hello", "***", "slow", "fast", "spam"] {
        let got = next(&mut events, message_text).await?;
        ensure!(got == expected, "{got} instead of {expected}");
    }
    let calls = endpoint.received();
    ensure!(calls.len() == 5, "{calls:?}");
    for call in &calls {
        verify(&webhook["secret"], call);
        ensure!(call.json()["data"]["sender"]["name"] == "alice");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failing_hook_that_fails_open_lets_messages_pass() -> Result<()> {
    let folder = scratch::folder()?;
    let (node, api) = one_node(folder.path(), &[]);
    let open = Endpoint::deciding(filter);
    let (alice, _events) = connect(&node, "alice").await?;
    let (_bob, mut events) = connect(&node, "bob").await?;
    api.put("/webhooks/filter", hook(&open, 200, false));
    for text in ["hanging", "invalid"] {
        // On a busy machine, the timeout can end a call before it has reached the hook.
        let deadline = Instant::now() + TIMEOUT;
        while !open.received().iter().any(|it| asks_about(it, text)) {
            ensure!(Instant::now() < deadline, "the hook is not called");
            send(&alice, text).await?;
            ensure!(next(&mut events, message_text).await? == text);
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failing_hook_that_fails_closed_holds_messages_back() -> Result<()> {
    let folder = scratch::folder()?;
    let (node, api) = one_node(folder.path(), &[]);
    let closed = Endpoint::deciding(filter);
    let (alice, _events) = connect(&node, "alice").await?;
    let (carol, _events) = connect(&node, "carol").await?;
    let (_bob, mut events) = connect(&node, "bob").await?;
    let unset = json!({"url": closed.url, "events": ["message.before_send"], "timeout_ms": 200});
    api.put("/webhooks/filter", hook(&closed, 200, false));
    assert_eq!(
        api.put("/webhooks/filter", unset.clone())["fail_closed"],
        false
    );
    api.ok("DELETE", "/webhooks/filter", Value::Null);
    assert_eq!(api.put("/webhooks/filter", unset)["fail_closed"], true);
    let mut held = Vec::new();
    for (client, text) in [(&alice, "hanging"), (&carol, "invalid")] {
        held.push(
            client
                .send(Target::name("bob"), Content::text(text))
                .await?,
        );
    }
    for text in ["hanging", "invalid"] {
        let calls = || {
            closed
                .received()
                .into_iter()
                .filter(|it| asks_about(it, text))
        };
        until("the client repeats the message", || calls().count() >= 2);
        let ids: BTreeSet<_> = calls().map(|it| it.headers["webhook-id"].clone()).collect();
        ensure!(ids.len() == 1, "{ids:?}");
    }
    api.post("/messages", message("dave", "bob", "overtakes"));
    ensure!(next(&mut events, message_text).await? == "overtakes");
    api.ok("DELETE", "/webhooks/filter", Value::Null);
    for pending in held {
        ensure!(!pending.await?.duplicate);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn reports_of_all_shards_are_paged_and_announced() -> Result<()> {
    let folder = scratch::folder()?;
    let (node, api) = one_node(folder.path(), &[]);
    let endpoint = Endpoint::start(200);
    api.put(
        "/webhooks/reports",
        json!({"url": endpoint.url, "events": ["report.created"]}),
    );
    let author = ConversationId::from(UserId::of("default", "mallory"));
    let (mut shards, mut reported) = (BTreeSet::new(), Vec::new());
    while shards.len() < 4 || reported.len() < 5 {
        let name = format!("user-{}", reported.len());
        let id = api.post("/messages", message("mallory", &name, &name))["id"].take();
        let msg_id = text(&id).parse()?;
        let (client, _events) = connect(&node, &name).await?;
        client.report(author, msg_id, "spam", None).await?;
        shards.insert(MsgId(msg_id).shard());
        reported.push((msg_id, name));
    }
    reported.sort();

    let reports = api.all("/reports");
    ensure!(reports.len() == reported.len(), "{reports:?}");
    for (report, (msg_id, name)) in reports.iter().zip(reported) {
        ensure!(text(&report["message"]) == msg_id.to_string(), "{report}");
        ensure!(report["reporter"]["name"] == name && report["content"]["text"] == name);
        let event = endpoint.wait_for("the event", |it| it.json()["data"]["id"] == report["id"]);
        ensure!(event.json()["type"] == "report.created");
        api.ok(
            "DELETE",
            &format!("/reports/{}", text(&report["id"])),
            Value::Null,
        );
    }
    ensure!(api.all("/reports").is_empty());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_channel_of_2500_members_is_deleted_for_all_of_them() -> Result<()> {
    let folder = scratch::folder()?;
    let (node, api) = one_node(folder.path(), &[]);
    let id = api.post(
        "/groups",
        json!({"name": "news", "owner": "alice", "channel": true}),
    )["id"]
        .take();
    let (path, group) = (
        format!("/groups/{}", text(&id)),
        GroupId(text(&id).parse()?),
    );
    let names: Vec<_> = (1..2_500).map(|at| format!("user-{at}")).collect();
    for members in names.chunks(250) {
        api.post(&format!("{path}/members"), json!({"members": members}));
    }
    ensure!(api.get(&path)["members"] == 2_500);
    api.post(
        "/messages",
        json!({"from": "alice", "to": {"group": id}, "content": {"text": "hello"}}),
    );
    let mut devices = Vec::new();
    for name in names.iter().step_by(250) {
        devices.push(connect(&node, name).await?);
    }

    api.ok("DELETE", &path, Value::Null);
    ensure!(api.error("GET", &path, &Value::Null) == (404, "NOT_FOUND".into()));
    for (client, events) in &mut devices {
        let deleted = |it| matches!(it, Incoming::GroupDeleted(it) if it == group).then_some(());
        next(events, deleted).await?;
        let page = client.conversations(bytes::Bytes::new(), 0).await?;
        ensure!(page.conversations.is_empty(), "{page:?}");
        ensure!(client.group(group).await.unwrap_err().code() == Some(Code::NotFound));
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ban_in_the_app_ends_the_client_with_its_reason() -> Result<()> {
    let folder = scratch::folder()?;
    let (node, api) = one_node(folder.path(), &[]);
    let (_mallory, mut events) = connect(&node, "mallory").await?;
    let ban = "/users/mallory/sanctions/ban";
    api.put(
        ban,
        json!({"reason": "no advertising", "duration_seconds": 3_600}),
    );
    let end = |it| matches!(it, Incoming::Closed(_) | Incoming::Disconnected { .. }).then_some(it);
    let ended = next(&mut events, end).await?;
    let Incoming::Closed(ConnectError::Refused(refused)) = ended else {
        bail!("{ended:?}");
    };
    ensure!(refused.moderated() == Some(Moderated::Banned) && refused.retry_after_ms > 0);
    ensure_contains!(refused.message, "no advertising");
    let again = connect(&node, "mallory").await.unwrap_err();
    ensure_contains!(again.to_string(), "BANNED");
    api.ok("DELETE", ban, Value::Null);
    connect(&node, "mallory").await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_or_malformed_objection_never_lets_the_original_through() -> Result<()> {
    let folder = scratch::folder()?;
    let (node, api) = one_node(folder.path(), &[]);
    let endpoint = Endpoint::deciding(|_, call| {
        let (action, written) = match text(&call.json()["data"]["content"]["text"]) {
            "endless" => ("replace", "x".repeat(600_000)),
            "too large" => ("replace", "x".repeat(100_000)),
            "half an emoji" => ("replace", "\\ud83d".to_owned()),
            "quote" => ("reject", "\"".to_owned()),
            _ => ("replace", "\\u002a".repeat(65_000)),
        };
        (
            200,
            format!(r#"{{"action": "{action}", "content": {{"text": "{written}"}}}}"#),
        )
    });
    api.put("/webhooks/filter", hook(&endpoint, 5_000, false));
    let (alice, _events) = connect(&node, "alice").await?;
    let (_bob, mut events) = connect(&node, "bob").await?;
    for original in ["endless", "too large", "half an emoji", "quote"] {
        let sent = send(&alice, original).await;
        ensure!(sent.is_err(), "{original} was sent");
    }
    send(&alice, "escaped").await?;
    let got = next(&mut events, message_text).await?;
    ensure!(got == "*".repeat(65_000), "{got:.40}");
    Ok(())
}
