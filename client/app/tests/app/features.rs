//! The features beside messages, in each kind of conversation that has them.

use anyhow::Result;
use chat_app::{Chat, ChatError, Flag, GroupKind, Role, SearchQuery};

use crate::support::*;

#[tokio::test]
async fn receipts_typing_presence_and_flags_are_live() -> Result<()> {
    let world = World::start()?;
    let (ana, ben, tablet) = (
        world.open("ana").await?,
        world.open("ben").await?,
        world.open("ana.tablet").await?,
    );
    let id = group(&ana, &["ben"], GroupKind::Encrypted).await?;
    for (at_ana, at_ben) in [(ben.me(), ana.me()), (id, id)] {
        post(&ben, at_ben, "hello").await?;
        let (message, mut view) = (post(&ana, at_ana, "hi").await?, View::of(&ana, at_ana));
        let marks = |it: &View| {
            Vec::from_iter(
                it.state()
                    .receipts
                    .iter()
                    .map(|it| (it.delivered_up_to, it.seen_up_to)),
            )
        };
        view.until(|it| marks(it) == [(message, 0)]).await?;
        last_is(&ben, at_ben, "hi").await?;
        ben.mark_seen(at_ben, message).await?;
        view.until(|it| marks(it) == [(message, message)]).await?;
        ben.set_typing(at_ben, true);
        view.until(|it| it.state().conversation.typing == [ben.me()])
            .await?;
    }
    ana.set_flag(id, Flag::Archived, true).await?;
    row(&tablet, id, |it| it.flags == [Flag::Archived]).await?;
    ana.follow_presence(vec![ben.me()]);
    for is_online in [true, false] {
        row(&ana, ben.me(), |it| {
            it.presence
                .as_ref()
                .is_some_and(|it| it.is_online == is_online)
        })
        .await?;
        ben.suspend(0).await?;
    }
    row(&ana, id, |it| it.typing.is_empty()).await.map(drop)
}

#[tokio::test]
async fn the_report_of_an_encrypted_file_keeps_its_key_when_the_author_deletes_it() -> Result<()> {
    let world = World::start()?;
    let (ana, ben) = (world.open("ana").await?, world.open("ben").await?);
    let id = encrypted_direct(&ben, "ana").await?;
    send_file(&ben, id, &world.file("threat", 100)?, "look").await?;
    let message = View::of(&ana, id).find(|it| it.text == "look").await?.id;
    ana.report(id, message, "").await?;
    let url = || -> Result<String> {
        let page: serde_json::Value = serde_json::from_str(&world.api("GET", "/reports", "")?)?;
        Ok(page["items"][0]["content"]["media"]["url"].to_string())
    };
    let before = url()?;
    let (_, key) = before
        .split_once("#chatd-key=")
        .expect("the URL has the key");
    // The report's claim on the file travels to the author's shard ahead of this message.
    post(&ana, id, "reported").await?;
    last_is(&ben, id, "reported").await?;
    ben.delete(id, message, true).await?;
    eventually(async || {
        anyhow::ensure!(url()? != before, "the file is not deleted yet");
        Ok(())
    })
    .await?;
    assert!(url()?.ends_with(key));
    Ok(())
}

#[tokio::test]
async fn chatctl_reports_every_file_of_an_encrypted_album() -> Result<()> {
    let world = World::start()?;
    let ben = world.open("ben").await?;
    world.chatctl("--as ana e2ee init")?;
    let id = encrypted_direct(&ben, "ana").await?;
    let file = |name| -> Result<_> {
        let mut file = chat_app::OutgoingFile::default();
        file.path = world.file(name, 100)?;
        Ok(file)
    };
    let files = vec![file("first")?, file("second")?];
    ben.send_files(id, files, "look", Default::default())
        .await?;
    let mut view = View::of(&ben, id);
    let message = view
        .find(|it| it.text == "look" && it.unsent.is_none())
        .await?
        .id;
    ben.edit(id, message, "edited", Vec::new()).await?;
    flush(&ben).await?;
    world.chatctl(&format!("--as ana e2ee report {id} {message}"))?;
    let reports = world.api("GET", "/reports", "")?;
    assert!(reports.contains("edited"), "{reports}");
    assert_eq!(reports.matches("#chatd-key=").count(), 2, "{reports}");
    Ok(())
}

#[tokio::test]
async fn members_pins_reports_and_blocks_work_in_every_group() -> Result<()> {
    let world = World::start()?;
    let (ana, ben) = (world.open("ana").await?, world.open("ben").await?);
    ben.set_profile(Some("Bến".into()), None, None).await?;
    assert_eq!(
        ana.profiles((1..150).chain([ben.me()]).collect()).await?[0].display_name,
        "Bến"
    );
    for kind in KINDS {
        let id = group(&ana, &[], kind).await?;
        eventually(async || Ok(ana.add_members(id, vec!["ben".into()]).await?)).await?;
        assert!(matches!(
            ben.rename_group(id, "mine").await,
            Err(ChatError::Refused { code: 301, .. })
        ));
        ana.set_role(id, ben.me(), Role::Admin).await?;
        ben.rename_group(id, "ours").await?;
        row(&ana, id, |it| it.name == "ours" && it.kind == Some(kind)).await?;
        assert_eq!(
            (
                ben.group(id).await?.my_role,
                ben.members(id, None).await?.items.len()
            ),
            (Role::Admin, 2)
        );

        let text = format!("rude in {kind:?}");
        let (message, mut view) = (post(&ben, id, &text).await?, View::of(&ana, id));
        view.shows(&[&text]).await?;
        ben.set_pinned(id, message, true).await?;
        assert_eq!(ana.pins(id).await?[0].entry.text, text);
        ana.report(id, message, "an insult").await?;
        eventually(async || {
            anyhow::ensure!(world.api("GET", "/reports", "")?.contains(&text));
            Ok(())
        })
        .await?;
        ana.set_blocked(ben.me(), true).await?;
        view.shows(&["(blocked)"]).await?;
        ana.set_blocked(ben.me(), false).await?;
        ana.remove_members(id, vec![ben.me()]).await?;
        if kind == GroupKind::Encrypted {
            ben.edit(id, message, "polite", Vec::new()).await?;
            View::of(&ben, id)
                .find(|it| {
                    it.text == text && it.unsent.as_ref().is_some_and(|it| it.failure.is_some())
                })
                .await?;
        }
        ben.send(id, "late").await?;
        flush(&ben).await?;
        assert_eq!(ben.outbox().await?.last().unwrap().code, Some(300));
    }
    Ok(())
}

async fn search(chat: &Chat, conversation: Option<u64>) -> Result<(bool, Vec<i64>)> {
    let mut query = SearchQuery::default();
    (query.words, query.conversation) = ("CAFE".into(), conversation);
    let (search, mut found) = (chat.search(query).await?, Vec::new());
    while let Some(page) = search.next().await? {
        found.extend(page.iter().map(|it| it.id));
    }
    Ok((search.is_local(), found))
}

#[tokio::test]
async fn a_search_merges_plain_and_encrypted_messages_and_works_offline() -> Result<()> {
    let world = World::start()?;
    let (ana, other) = (world.open("ana").await?, world.client("ana").await?);
    let (secret, mut ids) = (group(&ana, &[], GroupKind::Encrypted).await?, Vec::new());
    for _ in 0..3 {
        ids.extend(post_all(&other, ana.me(), (0..40).map(|it| format!("café {it}"))).await?);
        ids.push(post(&ana, secret, "a secret café").await?);
    }
    post(&ana, secret, "tea").await?;
    ids.sort_unstable_by_key(|it| -it);
    eventually(async || {
        anyhow::ensure!(search(&ana, None).await? == (false, ids.clone()));
        Ok(())
    })
    .await?;
    assert!(matches!(search(&ana, Some(secret)).await?, (true, found) if found.len() == 3));
    let mut local = SearchQuery::default();
    (local.has_file, local.is_local) = (true, true);
    assert!(ana.search(local).await?.is_local());
    ana.suspend(0).await?;
    assert_eq!(search(&ana, None).await?, (true, ids));
    Ok(())
}
