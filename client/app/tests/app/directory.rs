//! A directory that cannot be used gets a clear error, and no queued message is lost silently.

use std::fs;

use anyhow::Result;
use chat_app::{Chat, ChatError, ChatOptions, GroupKind, Status};
use chat_tests::{disk::Disk, programs::copy_directory, skip::or_skip};

use crate::support::*;

#[tokio::test]
async fn another_users_directory_or_token_is_refused() -> Result<()> {
    let world = World::start()?;
    let ana = world.open("ana").await?;
    ana.send(ana.me(), "a note").await?;
    last_is(&ana, ana.me(), "a note").await?;
    drop(ana);
    let ana = world.open_offline("ana").await?;
    ana.send(ana.direct("cy").await?, "from ana").await?;
    assert!(matches!(
        world.open_with("ana", |_| ()).await,
        Err(ChatError::InUse { .. })
    ));
    drop(ana);
    let of_ben = ChatOptions::new(world.node.websocket(), "dev:ben".to_owned());
    assert!(matches!(
        Chat::open(&world.path("ana"), "ben", of_ben.clone()).await,
        Err(ChatError::WrongUser { .. })
    ));
    assert!(matches!(
        world
            .open_with("ana", |it| it.app = Some("shop".into()))
            .await,
        Err(ChatError::WrongUser { .. })
    ));
    let ana = Chat::open(&world.path("ana"), "ana", of_ben).await?;
    status(&ana, |it| {
        matches!(
            it,
            Status::Stopped {
                error: ChatError::WrongUser { .. }
            }
        )
    })
    .await?;
    assert_eq!(ana.suspend(0).await?, 1);
    let of_shop = world
        .open_with("cy", |it| it.app = Some("shop".into()))
        .await?;
    status(&of_shop, |it| {
        matches!(
            it,
            Status::Stopped {
                error: ChatError::WrongUser { .. }
            }
        )
    })
    .await?;
    assert!(of_shop.sign_out().await.is_err());
    assert_eq!(fs::read_dir(world.path("cy"))?.count(), 0);
    Ok(())
}

#[tokio::test]
async fn damage_is_reported_unless_the_outbox_is_whole() -> Result<()> {
    let world = World::start()?;
    let ana = world.open_offline("ana").await?;
    ana.send(ana.direct("ben").await?, "pay 100").await?;
    ana.suspend(0).await?;
    let path = world.path("ana/chat.db");
    let whole = fs::read(&path)?;
    let with = |range: std::ops::Range<usize>, byte| {
        let mut bytes = whole.clone();
        bytes[range].fill(byte);
        bytes
    };
    let digit = whole.windows(7).position(|it| it == b"pay 100").unwrap() + 4;
    let pages = (0..whole.len())
        .step_by(4096)
        .flat_map(|at| [with(at..at + 4096, 0), with(at + 3..at + 5, 0)]);
    let mut reported = 0;
    for damaged in pages.chain([
        with(digit..digit + 1, b'9'),
        Vec::new(),
        whole[..5000].to_vec(),
    ]) {
        fs::write(&path, damaged)?;
        match world.open_offline("ana").await {
            Ok(ana) => assert_eq!(
                (&*ana.outbox().await?[0].text, ana.suspend(0).await?),
                ("pay 100", 1)
            ),
            Err(error) => {
                assert!(
                    matches!(error.downcast_ref(), Some(ChatError::Corrupt { .. })),
                    "{error}"
                );
                reported += 1;
            }
        }
    }
    assert!(reported > 10, "{reported}");
    Ok(())
}

#[tokio::test]
async fn a_full_disk_refuses_a_message_and_loses_none() -> Result<()> {
    let Some(disk) = or_skip(
        "a_full_disk_refuses_a_message_and_loses_none",
        Disk::mount(32 << 20),
    ) else {
        return Ok(());
    };
    let world = World::start()?;
    std::os::unix::fs::symlink(disk.at(), world.path("ana"))?;
    let (ana, ben) = (world.open("ana").await?, world.open("ben").await?);
    let id = group(&ana, &["ben"], GroupKind::Encrypted).await?;
    ana.suspend(0).await?;
    ana.send(id, "queued").await?;
    post(&ben, id, "incoming").await?;
    disk.sync()?;
    disk.fill()?;
    let refused = ana.send(id, "refused").await;
    assert!(
        matches!(refused, Err(ChatError::DiskFull { .. })),
        "{refused:?}"
    );
    drop(ana);
    let ana = world.open_with("ana", |_| ()).await?;
    assert_eq!(View::of(&ana, id).step().await?.texts(), ["queued"]);
    status(&ana, |it| {
        matches!(
            it,
            Status::Offline {
                error: ChatError::DiskFull { .. }
            }
        )
    })
    .await?;
    disk.free_space()?;
    for chat in [&ben, &ana] {
        View::of(chat, id).shows(&["incoming", "queued"]).await?;
    }
    Ok(ana.sign_out().await?)
}

#[tokio::test]
async fn a_restored_copy_becomes_a_new_device() -> Result<()> {
    let world = World::start()?;
    let open = async |device, secret| {
        world
            .open_with(device, |it| it.device_secret = Some(vec![secret; 32]))
            .await
    };
    let (ana, ben) = (open("ana", 1).await?, world.open("ben").await?);
    let id = group(&ana, &["ben"], GroupKind::Encrypted).await?;
    post(&ben, id, "before the backup").await?;
    last_is(&ana, id, "before the backup").await?;
    ana.suspend(0).await?;
    let key = ana.send(id, "in the backup").await?;
    copy_directory(world.path("ana").as_ref(), world.path("ana.copy").as_ref())?;
    flush(&open("ana", 1).await?).await?;

    let copy = open("ana.copy", 2).await?;
    assert!(
        copy.outbox().await?[0]
            .failure
            .as_ref()
            .unwrap()
            .contains("restored from a backup")
    );
    assert!(copy.dismiss(key).await?);
    post(&copy, id, "from the copy").await?;
    View::of(&ben, id)
        .shows(&["before the backup", "in the backup", "from the copy"])
        .await?;
    View::of(&copy, id)
        .shows(&["before the backup", "(unreadable)", "from the copy"])
        .await?;
    assert_eq!(copy.devices().await?.len(), 2);
    Ok(())
}

#[tokio::test]
async fn signing_out_revokes_the_device_and_deletes_its_files() -> Result<()> {
    let world = World::start()?;
    let (ana, tablet) = (world.open("ana").await?, world.open("ana.tablet").await?);
    let updates = ana.conversations().updates();
    ana.sign_out().await?;
    assert_eq!(updates.next().await?, None);
    assert_eq!(ana.send(1, "late").await, Err(ChatError::Closed));
    assert_eq!(
        (
            fs::read_dir(world.path("ana"))?.count(),
            tablet.devices().await?.len()
        ),
        (0, 1)
    );
    Ok(())
}

/// `CHAT_APP_WRITE_FIXTURE=1` writes the fixture of a format that has none yet.
#[tokio::test]
async fn a_directory_of_format_1_opens_whole() -> Result<()> {
    let (world, fixture) = (
        World::start()?,
        chat_tests::node::workspace().join("tests/fixtures/app-1"),
    );
    if !fixture.exists() && std::env::var_os("CHAT_APP_WRITE_FIXTURE").is_some() {
        let (ana, ben) = (world.open("ana.writer").await?, world.open("ben").await?);
        let mut sent = Vec::new();
        for kind in KINDS {
            let id = group(&ana, &["ben"], kind).await?;
            let message = post(&ben, id, "received").await?;
            ben.react(id, message, "👍").await?;
            View::of(&ana, id)
                .find(|it| !it.reactions.is_empty())
                .await?;
            sent.push((id, message));
        }
        ana.suspend(0).await?;
        for (id, message) in sent {
            ana.react(id, message, "👍").await?;
            ana.send(id, "queued").await?;
            ana.set_draft(id, None, "draft").await?;
            ana.set_flag(id, chat_app::Flag::Muted, true).await?;
        }
        copy_directory(world.path("ana.writer").as_ref(), &fixture)?;
    }
    copy_directory(&fixture, world.path("ana").as_ref())?;
    let ana = world.open_offline("ana").await?;
    let rows = rows(&ana).await?;
    assert_eq!(
        Vec::from_iter(rows.iter().rev().filter_map(|it| it.kind)),
        KINDS
    );
    for row in rows {
        assert_eq!((row.unread, &*row.draft, row.flags.len()), (1, "draft", 1));
        let mut view = View::of(&ana, row.id);
        assert_eq!(view.step().await?.texts(), ["received", "queued"]);
        assert_eq!(
            view.find(|it| it.text == "received").await?.reactions[0].count,
            2
        );
    }
    assert_eq!(ana.suspend(0).await?, 6);
    Ok(())
}
