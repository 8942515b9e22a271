//! Tests permissions through the server API, the Rust client and the commands of the manual.

use std::collections::BTreeSet;

use anyhow::{Result, bail, ensure};
use chat_client::{
    Allowed, Client, Code, Config, Content, Events, NewGroup, SendError, Target, Token, frame,
    ids::{GroupId, MsgId},
};
use chat_tests::{node::Node, scratch};
use serde_json::json;

use super::{
    backend::{Api, message, one_node, text, three_nodes},
    manual::run_page,
};

async fn connect(node: &Node, token: Token) -> Result<(Client, Events)> {
    Ok(Client::connect(Config::new(node.websocket().parse()?, token, 1)).await?)
}

async fn send(client: &Client, to: Target) -> Result<frame::Sent, SendError> {
    client.send(to, Content::text("hello")).await?.await
}

#[test]
fn the_page_runs_as_written() -> Result<()> {
    let afterwards = "chatctl --as carol history group:lobby -n 1 --after 0 -o json
        chatctl --as carol audit
        chatctl --as alice history group:news
        chatctl --as alice group permissions news -o json
        chatctl permissions set  # fails with required
        chatctl permissions set --create-groups true
        chatctl --as bob e2ee init
        chatctl --as alice e2ee create secret bob
        chatctl --as alice group permissions secret --open true  # fails with UNSUPPORTED
        chatctl --as alice group permissions secret --rename owners
        chatctl --as alice e2ee send group:secret 'still readable'
        chatctl --as bob e2ee history group:secret";
    let output = run_page("apps/permissions.md", afterwards)?;
    for part in [
        "alice: welcome",
        "carol: * joined",
        "alice: * changed the permissions or the picture",
        r#""post":"admins""#,
        "alice: still readable",
    ] {
        ensure_contains!(output, part);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_policy_binds_the_users_of_its_app_on_every_shard_but_not_the_backend() -> Result<()> {
    let folder = scratch::folder()?;
    let (nodes, apis) = three_nodes(folder.path(), &["cluster.shards=4"]);
    let (alice, _events) = connect(&nodes[1], Token::dev("alice")).await?;
    let mut shards = BTreeSet::new();
    let names = (0..).map(|at| format!("user-{at}"));
    let mut on_new_shard = names.filter(|name| {
        let sent = apis[0].post("/messages", message("carol", name, "hello"));
        shards.insert(MsgId(text(&sent["id"]).parse().unwrap()).shard())
    });
    let strangers: Vec<_> = on_new_shard.by_ref().take(4).collect();

    let policy = json!({"start_direct": false, "create_groups": false});
    let set = apis[0].ok("PATCH", "/permissions", policy);
    for name in &strangers {
        let refusal = send(&alice, Target::name(name)).await.unwrap_err();
        ensure!(refusal.code() == Some(Code::NotAllowed), "{refusal}");
    }
    let refusal = alice.group_create("team", vec![]).await.unwrap_err();
    ensure!(refusal.code() == Some(Code::NotAllowed), "{refusal}");
    let seen = alice.app_permissions().await?;
    ensure!(!seen.start_direct && !seen.create_groups && !seen.create_channels);

    apis[2].post("/messages", message("alice", &strangers[0], "hello"));
    send(&alice, Target::name(&strangers[0])).await?;
    let group = json!({"name": "team", "owner": "alice", "permissions": {"post": "backend"}});
    let id = apis[2].post("/groups", group)["id"].take();
    let refusal = send(&alice, Target::Group(GroupId(text(&id).parse()?))).await;
    ensure!(refusal.unwrap_err().code() == Some(Code::NotAllowed));
    let post = json!({"from": "alice", "to": {"group": id}, "content": {"text": "hello"}});
    apis[2].post("/messages", post);

    let other = Api {
        app: "other".into(),
        ..apis[1].clone()
    };
    ensure!(other.get("/permissions")["start_direct"] == true);
    let token = other.post("/users/alice/tokens", json!({}));
    let (foreign, _events) = connect(&nodes[2], Token::Fixed(text(&token["token"]).into())).await?;
    send(&foreign, Target::name("bob")).await?;
    foreign.group_create("team", vec![]).await?;

    let (app, group) = (
        "/permissions",
        &*format!("/groups/{}/permissions", text(&id)),
    );
    for (path, body, cause) in [
        (app, json!({"uploads": false}), "uploads"),
        (app, json!({"upload": "no"}), "boolean"),
        (group, json!({"post": "everyone"}), "everyone"),
        (group, json!({"manage": "admins"}), "manage"),
        (group, json!({"slow_mode_seconds": 86_401}), "86400"),
    ] {
        let (status, answer) = apis[1].call("PATCH", path, &body);
        ensure!(status == 400, "{body}: {answer}");
        ensure_contains!(text(&answer["error"]["message"]), cause);
    }
    ensure!(apis[2].get("/permissions") == set);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_mode_refuses_one_message_for_good_and_says_when_to_send_again() -> Result<()> {
    let folder = scratch::folder()?;
    let (node, _) = one_node(folder.path(), &[]);
    let (alice, _events) = connect(&node, Token::dev("alice")).await?;
    let (bob, _events) = connect(&node, Token::dev("bob")).await?;
    let mut group = NewGroup::new("lobby", vec!["bob".into()]);
    group.permissions.slow_mode_seconds = Some(3600);
    let mut change = group.permissions;
    let created = alice.group_create_with(group).await?;
    ensure!(created.permissions.post == Allowed::Members);
    let id = GroupId(created.state.group);

    send(&bob, Target::Group(id)).await?;
    let Err(SendError::Refused { refused, .. }) = send(&bob, Target::Group(id)).await else {
        bail!("the second message was not refused");
    };
    let wait = refused.slow_mode_wait().unwrap();
    ensure!(!refused.retryable && (3000..=3600).contains(&wait.as_secs()));

    change.slow_mode_seconds = Some(0);
    let changed = alice.group_configure(id, change).await?;
    ensure!(changed.permissions.slow_mode_seconds == 0);
    send(&bob, Target::Group(id)).await?;
    Ok(())
}

#[test]
fn the_recipes_run_as_written() -> Result<()> {
    // The least trusted person of each recipe tries what the recipe must not allow.
    let least_trusted = r#"complaint=$(api POST market/messages '{"from": "buyer", "to": {"external_id": "order-1042"}, "content": {"text": "broken"}}' | cut -d'"' -f4)
        chatctl --as seller@market group mute external:order-1042 buyer  # fails with NOT_ALLOWED
        chatctl --as seller@market group ban external:order-1042 buyer  # fails with NOT_ALLOWED
        chatctl --as seller@market group permissions external:order-1042 --moderate owners  # fails with NOT_ALLOWED
        chatctl --as seller@market delete group:external:order-1042 "$complaint" --everyone  # fails with NOT_ALLOWED
        chatctl --as seller@market react group:external:order-1042 "$complaint" 'call me'  # fails with NOT_ALLOWED
        chatctl --as seller@market profile set --custom 'call me'  # fails with NOT_ALLOWED
        news=$(chatctl --as alice@team send group:external:news hello | awk '{ print $NF }')
        chatctl --as bob@team group join external:news
        chatctl --as bob@team react group:external:news "$news" 'my own news'  # fails with NOT_ALLOWED
        chatctl --as bob@team group mute external:general alice  # fails with NOT_ALLOWED
        chatctl --as viewer@live send host 'unmute me'  # fails with NOT_ALLOWED
        chatctl --as viewer@live group create 'unmute me' host  # fails with NOT_ALLOWED
        chatctl --as customer@desk send agent hello  # fails with NOT_ALLOWED
        chatctl --as customer@desk group add external:ticket-31 friend  # fails with NOT_ALLOWED
        chatctl --as customer@desk profile set --display-name Support  # fails with NOT_ALLOWED
        chatctl --as stranger@desk group join external:ticket-31  # fails with NOT_ALLOWED"#;
    let output = run_page("apps/recipes.md", least_trusted)?;
    for part in ["welcome aboard", "my invoice is wrong", "Ticket 31"] {
        ensure_contains!(output, part);
    }
    Ok(())
}
