//! Tests that the backend can check and remove the texts outside messages.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn the_backend_removes_the_reactions_of_many_users_and_an_earlier_name() -> Result<()> {
    let folder = scratch::folder()?;
    let (node, api) = one_node(folder.path(), &[]);
    let names: Vec<_> = (0..70).map(|at| format!("u{at}")).collect();
    let mut users = Vec::new();
    for name in &names {
        users.push(connect(&node, name).await?);
    }
    let mut places = vec![(
        json!({"user": "u0"}),
        UserId::of("default", "bob").0,
        &users[..1],
        UserId::of("default", "u0").0,
    )];
    for channel in [false, true] {
        let group = api.post(
            "/groups",
            json!({"name": "rude", "owner": "bob", "members": names, "channel": channel}),
        )["id"]
            .take();
        let id = text(&group).parse()?;
        places.push((json!({"group": group}), id, &users, id));
    }
    for (to, conversation, users, of_bob) in places {
        let id = api.post(
            "/messages",
            json!({"from": "bob", "to": to, "content": {"text": "hello"}}),
        )["id"]
            .take();
        for (client, _) in users {
            client
                .react(ConversationId(conversation), text(&id).parse()?, "so rude")
                .await?;
        }
        users[0]
            .0
            .react(ConversationId(conversation), text(&id).parse()?, "👍")
            .await?;
        let messages = format!("/users/bob/conversations/{of_bob}/messages");
        let history = || api.get(&format!("/users/u0/conversations/{conversation}/messages"));
        until("the reactions are shown", || {
            history().to_string().contains('👍')
        });
        api.ok(
            "DELETE",
            &format!("{messages}/{}/reactions/so%20rude", text(&id)),
            Value::Null,
        );
        if conversation == of_bob {
            api.ok(
                "PATCH",
                &format!("/groups/{of_bob}"),
                json!({"name": "polite", "delete_earlier_names": true}),
            );
        }
        until("the texts are gone", || {
            !history().to_string().contains("rude")
        });
        ensure_contains!(history().to_string(), "👍");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hook_that_asks_for_texts_gets_them_and_cannot_replace_them() -> Result<()> {
    let folder = scratch::folder()?;
    let (node, api) = one_node(folder.path(), &[]);
    let endpoint = Endpoint::deciding(|_, _| {
        (
            200,
            json!({"action": "replace", "content": {"text": "***"}}).to_string(),
        )
    });
    let mut hook = hook(&endpoint, 5_000, true);
    hook["events"] = json!(["text.before_publish"]);
    ensure!(api.error("PUT", "/webhooks/filter", &hook).0 == 400);
    hook["events"] = json!(["message.before_send", "text.before_publish"]);
    api.put("/webhooks/filter", hook);
    let (alice, _events) = connect(&node, "alice").await?;
    let error = alice
        .group_create("rude", vec!["bob".into()])
        .await
        .unwrap_err();
    ensure_contains!(error.to_string(), "REJECTED");
    let call = endpoint.received()[0].json();
    assert_eq!(call["type"], "text.before_publish");
    assert_eq!(
        call["data"]["texts"],
        json!([{"field": "group_name", "text": "rude"}, {"field": "member", "text": "bob"}])
    );
    Ok(())
}
