//! Views with more than one page, and behind a backlog.

use anyhow::{Result, ensure};
use chat_app::{Flag, GroupKind, ListChange, SendOptions};
use chat_tests::relay::{Conditions, Relay, scenarios::fill};

use crate::support::*;

fn numbers(range: std::ops::Range<u32>) -> Vec<String> {
    range.map(|it| it.to_string()).collect()
}

#[tokio::test]
async fn a_timeline_pages_in_both_directions_and_never_joins_across_a_gap() -> Result<()> {
    let world = World::start()?;
    let (_, ben) = (world.client("ana").await?, world.client("ben").await?);
    let id = ben.user().0;
    let ids = post_all(
        &ben,
        chat_client::ids::UserId::of("default", "ana").0,
        numbers(0..400).into_iter(),
    )
    .await?;
    let ana = world.open("ana").await?;
    assert_eq!(last_is(&ana, id, "399").await?.unread, 400);
    View::of(&ana, id)
        .until(|it| it.texts() == numbers(350..400))
        .await?;
    let mut around = View::new(ana.timeline_around(id, ids[100]));
    assert!(
        around
            .until(|it| it.texts() == numbers(76..126))
            .await?
            .state()
            .has_newer
    );
    ana.mark_seen(id, ids[100]).await?;
    row(&ana, id, |it| it.unread == 299).await?;

    ana.suspend(0).await?;
    let mut newest = View::of(&ana, id);
    newest.step().await?.timeline.load_older();
    let mut stored = Vec::new();
    let update = newest.timeline.updates().next().await?.unwrap();
    update
        .changes
        .into_iter()
        .for_each(|it| it.apply(&mut stored));
    assert!(update.has_older && ids.ends_with(&Vec::from_iter(stored.iter().map(|it| it.id))));

    ana.resume();
    around
        .until(|it| {
            it.timeline.load_newer();
            !it.state().has_newer
        })
        .await?;
    post_all(&ben, ana.me(), numbers(400..401).into_iter()).await?;
    around.until(|it| it.texts() == numbers(76..401)).await?;
    assert_eq!(newest.load_all().await?.texts(), numbers(0..401));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_list_pages_and_reports_only_what_has_changed() -> Result<()> {
    let world = World::start()?;
    let (ben, mut groups) = (world.client("ben").await?, Vec::new());
    for name in numbers(0..130) {
        groups.push(ben.group_create(name, vec!["ana".into()]).await?.group);
    }
    let ana = world.open("ana").await?;
    let (list, mut rows) = (ana.conversations(), Vec::new());
    let updates = list.updates();
    while rows.len() < 130
        || rows
            .iter()
            .any(|it: &chat_app::Conversation| it.name.is_empty())
    {
        let update = tokio::time::timeout(TIMEOUT, updates.next())
            .await??
            .unwrap();
        update
            .changes
            .into_iter()
            .for_each(|it| it.apply(&mut rows));
        if update.has_more {
            list.load_more();
        }
    }
    ana.suspend(0).await?;
    ana.send(groups[5], "up").await?;
    ana.set_flag(groups[9], Flag::Pinned, true).await?;
    let changes = updates.next().await?.unwrap().changes;
    assert!(
        matches!(
            changes[..],
            [
                ListChange::Insert { .. },
                ListChange::Insert { .. },
                ListChange::Remove { .. },
                ListChange::Remove { .. }
            ]
        ),
        "{changes:?}"
    );
    changes.into_iter().for_each(|it| it.apply(&mut rows));
    assert_eq!(
        (rows.len(), &*rows[0].name, &*rows[1].name),
        (130, "9", "5")
    );

    ana.resume();
    ana.suspend(50_000).await?;
    let relay = Relay::start(
        world.node.address(),
        Conditions {
            round_trip_ms: 900,
            ..Conditions::PHONE
        },
    )
    .await?;
    let new = world
        .open_with("ana.new", |it| {
            it.address = format!("ws://{}", relay.address())
        })
        .await?;
    row(&new, groups[9], |it| it.name == "9").await?;
    assert!(
        new.conversations()
            .updates()
            .next()
            .await?
            .unwrap()
            .is_loading,
        "the pinned conversation has waited for the list"
    );
    Ok(())
}

#[tokio::test]
async fn a_thread_has_its_root_and_pages() -> Result<()> {
    let world = World::start()?;
    let (ana, ben) = (world.open("ana").await?, world.open("ben").await?);
    for kind in KINDS {
        let id = group(&ana, &["ben"], kind).await?;
        let (root, mut options) = (post(&ben, id, "root").await?, SendOptions::default());
        options.thread = Some(root);
        for text in numbers(0..55) {
            ana.send_with(id, &text, options.clone()).await?;
        }
        ana.send(id, "outside").await?;
        last_is(&ben, id, "outside").await?;
        let new = world.open(&format!("ben.{kind:?}")).await?;
        let reader = if kind == GroupKind::Encrypted {
            &ben
        } else {
            &new
        };
        let mut view = View::new(reader.thread(id, root));
        view.until(|it| it.texts() == numbers(5..55)).await?;
        assert_eq!(view.load_all().await?.texts(), numbers(0..55));
        assert_eq!(
            view.state().root.as_ref().map(|it| (&*it.text, it.replies)),
            Some(("root", 55))
        );
        reader
            .mark_thread_seen(id, root, view.entries[52].id)
            .await?;
        eventually(async || {
            ensure!(reader.threads(id, None).await?.items[0].unread == 2);
            Ok(())
        })
        .await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_list_the_outbox_and_open_timelines_overtake_a_backlog() -> Result<()> {
    let world = World::start()?;
    let (ana, ben) = (world.open("ana").await?, world.open("ben").await?);
    let secret = group(&ana, &["ben"], GroupKind::Encrypted).await?;
    ana.suspend(0).await?;
    fill(&world.node, "ana", 2_000).await?;
    post(&ben, ana.me(), "waiting").await?;
    let relay = Relay::start(world.node.address(), Conditions::PHONE.at(64)).await?;
    let ana = world
        .open_with("ana", |it| {
            (it.address, it.ca_file) = (
                relay.address().to_string(),
                Some(world.node.certificate().display().to_string()),
            )
        })
        .await?;
    last_is(&ana, ben.me(), "waiting").await?;
    for (at_ana, at_ben) in [(ben.me(), ana.me()), (secret, secret)] {
        let mut view = View::of(&ana, at_ana);
        view.until(|it| !it.state().is_loading).await?;
        post(&ben, at_ben, "new").await?;
        view.find(|it| it.text == "new").await?;
        ana.send(at_ana, "reply").await?;
        last_is(&ben, at_ben, "reply").await?;
    }
    assert_eq!(
        View::of(&ben, ana.me()).step().await?.state().receipts[0].delivered_up_to,
        0,
        "the backlog came first"
    );
    Ok(())
}

#[tokio::test]
async fn a_timeline_around_a_message_keeps_it_when_a_backlog_arrives() -> Result<()> {
    let world = World::start()?;
    let (ana, other) = (world.open("ana").await?, world.client("ana").await?);
    let first = post(&ana, ana.me(), "0").await?;
    ana.suspend(0).await?;
    post_all(&other, ana.me(), numbers(1..200).into_iter()).await?;
    let mut view = View::new(ana.timeline_around(ana.me(), first));
    view.step().await?;
    ana.resume();
    view.until(|it| it.texts() == numbers(0..26) && it.state().has_newer && !it.state().is_loading)
        .await
        .map(drop)
}

#[tokio::test]
async fn an_open_timeline_shows_what_a_former_member_can_read() -> Result<()> {
    let world = World::start()?;
    let (ana, ben) = (world.open("ana").await?, world.open("ben").await?);
    for kind in KINDS {
        let id = group(&ben, &["ana"], kind).await?;
        post(&ben, id, "before").await?;
        let mut view = View::of(&ana, id);
        view.shows(&["before"]).await?.load_all().await?;
        ana.leave_group(id).await?;
        view.find(|it| it.is_mine).await?;
        view.shows(if kind == GroupKind::Channel {
            &[]
        } else {
            &["before"]
        })
        .await?;
    }
    Ok(())
}
