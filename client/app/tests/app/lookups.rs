//! Display names, and the reads that cover more than the views have loaded.

use anyhow::{Result, ensure};
use chat_app::{Chat, ChatError, Flag, GroupKind, SendOptions};

use crate::support::*;

async fn open_as(world: &World, user: &str, name: &str) -> Result<Chat> {
    let chat = world.open(user).await?;
    chat.set_profile(Some(name.into()), None, None).await?;
    Ok(chat)
}

/// Waits until a query finds these titles and peers.
async fn finds(chat: &Chat, query: &str, owed: &[(&str, Option<u64>)]) -> Result<()> {
    eventually(async || {
        let (view, mut rows) = (chat.find_conversations(query)?, Vec::new());
        let update = view.updates().next().await?.unwrap();
        update
            .changes
            .into_iter()
            .for_each(|it| it.apply(&mut rows));
        let mut found = Vec::from_iter(rows.iter().map(|it| (&*it.title, it.peer)));
        found.sort_unstable();
        ensure!(!update.is_loading && found == owed, "it finds {found:?}");
        Ok(())
    })
    .await
}

#[tokio::test]
async fn a_new_device_finds_old_conversations_and_members_by_display_name() -> Result<()> {
    let world = World::start()?;
    let ana = open_as(&world, "ana", "Анна").await?;
    let (ben, _cy) = (
        open_as(&world, "u-7f3a", "Bến Nguyễn").await?,
        world.open("cy").await?,
    );
    post(&ben, ana.me(), "hello").await?;
    eventually(async || Ok(ben.encrypted_direct("ana").await?)).await?;
    let forged = group(&ana, &["u-7f3a", "cy"], GroupKind::Encrypted).await?;
    ana.rename_group(forged, "ana & u-7f3a").await?;
    drop(ana);
    let mut names = Vec::from_iter((0..250).map(|it| format!("user{it}")));
    for some in names.chunks(125) {
        let message = |it| {
            format!(r#"{{"from": "{it}", "to": {{"user": "ana"}}, "content": {{"text": "hi"}}}}"#)
        };
        let messages = Vec::from_iter(some.iter().map(message)).join(",");
        world.api(
            "POST",
            "/messages/batch",
            &format!(r#"{{"messages": [{messages}]}}"#),
        )?;
    }

    let tablet = world.open("ana.tablet").await?;
    assert_eq!(tablet.conversation(ben.me()).await?.unwrap().unread, 1);
    assert_eq!(tablet.conversation(7).await?, None);
    let direct = ("Bến Nguyễn", Some(ben.me()));
    finds(
        &tablet,
        "nguy ben",
        &[direct, direct, ("Bến Nguyễn & Анна", None)],
    )
    .await?;
    assert!(matches!(
        tablet.find_conversations(&"x".repeat(600)),
        Err(ChatError::Invalid { .. })
    ));
    names.push("ana".into());
    let search = ben.member_search(ben.create_group("all", names, GroupKind::Channel).await?);
    assert_eq!(search.find("", 3).await?.len(), 3);
    assert_eq!(search.find("user", 999).await?.len(), 250);
    ben.suspend(0).await?;
    assert_eq!(search.find("АНН", 5).await?[0].id, tablet.me());

    drop(tablet);
    let tablet = world.open_offline("ana.tablet").await?;
    let last = tablet.conversation(ben.me()).await?.unwrap().last.unwrap();
    assert_eq!(last.sender_display_name, direct.0);
    let totals = tablet.unread_updates();
    assert_eq!(totals.next().await?.unwrap().messages, 251);
    tablet.set_flag(ben.me(), Flag::Archived, true).await?;
    assert_eq!(totals.next().await?.unwrap().conversations, 250);
    Ok(())
}

#[tokio::test]
async fn unread_threads_and_reactors_are_listed_and_a_reaction_is_never_unread() -> Result<()> {
    let world = World::start()?;
    let (ana, ben) = (
        world.open("ana").await?,
        open_as(&world, "ben", "本").await?,
    );
    for kind in KINDS {
        let id = group(&ana, &["ben"], kind).await?;
        let (root, mut view) = (post(&ana, id, "root").await?, View::of(&ana, id));
        View::of(&ben, id).shows(&["root"]).await?;
        let mut options = SendOptions::default();
        options.thread = Some(root);
        ben.send_with(id, "reply", options).await?;
        let reply = view.find(|it| it.text == "reply").await?.id;
        ana.mark_seen(id, reply).await?;
        for emoji in ["yes", "no"] {
            ben.react(id, root, emoji).await?;
        }
        view.find(|it| it.reactions.len() == 2).await?;
        eventually(async || {
            let unread = world.api("GET", "/users/ana/unread", "")?;
            ensure!(unread.contains(r#""messages":0"#), "{kind:?}: {unread}");
            Ok(())
        })
        .await?;

        let threads = ana.unread_threads(None).await?.items;
        let listed = threads
            .into_iter()
            .map(|it| (it.root, it.unread, it.last_reply.unwrap().text));
        assert_eq!(Vec::from_iter(listed), [(root, 1, "reply".into())]);
        ana.mark_thread_seen(id, root, reply).await?;
        assert_eq!(ana.unread_threads(None).await?.items, []);

        assert_eq!(ana.reactors(id, root, None, None).await?.items.len(), 2);
        let page = ana.reactors(id, root, Some("no".into()), None).await?;
        let listed = page.items.iter().map(|it| (&*it.display_name, &*it.emoji));
        assert_eq!(Vec::from_iter(listed), [("本", "no")]);
        assert!(matches!(
            ana.reactors(id, root + 1, None, None).await,
            Err(ChatError::Refused { code: 404, .. })
        ));
    }
    Ok(())
}
