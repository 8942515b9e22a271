//! Tests that users report, answer and pin the copy of a message that their own history shows.

use chat_tests::cluster::quiesce;

use super::*;
use crate::apps::backend::{Api, admin};

fn id_of(sent: &Value) -> MsgId {
    MsgId(text(&sent["id"]).parse().unwrap())
}

fn shows(api: &Api, path: &str, text: &str) -> bool {
    api.get(path).to_string().contains(text)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_report_has_what_a_former_member_saw_and_the_later_edit() -> Result<()> {
    let folder = scratch::folder()?;
    let (node, api) = one_node(folder.path(), &[]);
    let (ann, mut events) = connect(&node, "ann").await?;
    let (mal, _events) = connect(&node, "mal").await?;
    let group = GroupId(mal.group_create("g", vec!["ann".into()]).await?.group);
    let msg_id = mal
        .send(Target::Group(group), Content::text("a threat"))
        .await?
        .await?
        .msg_id;
    next(&mut events, message_text).await?;
    ann.group_leave(group).await?;
    ann.report(group.into(), msg_id, "", None).await?;
    mal.edit(group.into(), msg_id, Content::text("hello"), &[])
        .await?;
    ann.report(group.into(), msg_id, "", None).await?;
    let report = &api.all("/reports")[0];
    assert_eq!(report["content"]["text"], "a threat");
    assert_eq!(report["current_content"]["text"], "hello");
    assert!(report["edited_ms"].is_u64() && report["author"]["name"] == "mal");
    ensure_contains!(
        api.chatctl(&node, &["reports", "list"]),
        "a threat [edited to] hello"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_that_has_expired_elsewhere_takes_reports_replies_and_pins() -> Result<()> {
    let folder = scratch::folder()?;
    let (node, api) = one_node(folder.path(), &["shards.flush_bytes=65536"]);
    assert_eq!(
        admin(
            &node,
            "PUT",
            "/v1/retention",
            &json!({"size": "1Mi", "confirm": true})
        )
        .0,
        200
    );
    let shard_of = |name: &str| id_of(&api.post("/messages", message(name, name, "note"))).shard();
    let busy = shard_of("busy");
    let ann = (0..100)
        .map(|at| format!("ann{at}"))
        .find(|it| shard_of(it) != busy)
        .unwrap();
    let (group, in_group) = loop {
        let group = api.post(
            "/groups",
            json!({"name": "g", "owner": ann, "members": ["busy"]}),
        )["id"]
            .take();
        let id = id_of(&api.post(
            "/messages",
            json!({"from": "busy", "to": {"group": group}, "content": {"text": "old"}}),
        ));
        if id.shard() == busy {
            break (text(&group).parse::<u64>()?, id.0);
        }
    };
    let direct = id_of(&api.post("/messages", message(&ann, "busy", "old"))).0;
    let (client, _events) = connect(&node, &ann).await?;
    let places = [
        (group, in_group, json!({"group": group.to_string()})),
        (
            UserId::of("default", "busy").0,
            direct,
            json!({"user": "busy"}),
        ),
    ];
    quiesce([&node])?;
    for (conversation, id, _) in &places {
        client.pin(ConversationId(*conversation), *id).await?;
    }
    api.post("/messages", message("sam", "busy", "marker"));
    until("the busy shard has expired the messages", || {
        let noise: String = (0..1_000)
            .map(|_| format!("{:x}", rand::random::<u128>()))
            .collect();
        api.post("/messages", message("busy", "busy", &noise));
        !shows(
            &api,
            "/users/busy/conversations/user:sam/messages",
            "marker",
        )
    });

    client
        .report(ConversationId(group), in_group, "", None)
        .await?;
    assert!(shows(&api, "/reports", "old"));
    for (conversation, id, to) in places {
        let base = format!("/users/{ann}/conversations/{conversation}");
        let (pins, thread) = (
            format!("{base}/pins"),
            format!("{base}/threads/{id}/messages"),
        );
        assert!(shows(&api, &pins, "old"));
        client.unpin(ConversationId(conversation), id).await?;
        assert!(!shows(&api, &pins, "old"));
        api.ok("PUT", &format!("{pins}/{id}"), Value::Null);
        assert!(shows(&api, &pins, "old") && !shows(&api, &thread, "answer"));
        let reply =
            json!({"from": ann, "to": to, "thread": id.to_string(), "content": {"text": "answer"}});
        api.post("/messages", reply);
        until("the thread has the reply", || {
            shows(&api, &thread, "answer")
        });
    }
    Ok(())
}
