//! A recovery key restores encrypted history on a new phone. The TypeScript SDK's tests exchange archives with Rust.

use anyhow::{Context as _, Result, ensure};
use chat_app::{ChatError, FileInfo, GroupKind, RecoveryStatus, SendOptions, Status};

use crate::support::*;

#[tokio::test]
async fn a_new_phone_restores_what_is_not_deleted() -> Result<()> {
    let world = World::start()?;
    let (old, ben, cy) = (
        world.open("ana").await?,
        world.open("ben").await?,
        world.open("cy").await?,
    );
    let (id, path) = (
        group(&old, &["ben", "cy"], GroupKind::Encrypted).await?,
        world.path("file"),
    );
    let mut ids = Vec::new();
    for text in ["liked", "outdated", "withdrawn", "unwanted"] {
        ids.push(post(&ben, id, text).await?);
    }
    post(&cy, id, "by an erased user").await?;
    for chat in [&ben, &cy] {
        last_is(chat, id, "by an erased user").await?;
        chat.react(id, ids[0], "👍").await?;
        flush(chat).await?;
    }
    std::fs::write(&path, "the plan")?;
    ben.send_file(
        id,
        &path,
        FileInfo::default(),
        "a file",
        SendOptions::default(),
    )
    .await?;
    let file = last_is(&old, id, "a file").await?.last.unwrap().id;
    assert_eq!(old.recovery_status().await?, RecoveryStatus::Off);
    let key = old.create_recovery_key().await?;
    old.back_up_history().await?;
    drop(old);

    ben.delete(id, ids[2], true).await?;
    world
        .client("ana")
        .await?
        .delete_for_me(chat_client::ids::ConversationId(id), ids[3])
        .await?;
    world.api("POST", "/users/cy/erasures", r#"{"messages": true}"#)?;
    let new = world.open("ana.new").await?;
    post(&new, id, "new").await?;
    ben.edit(id, ids[1], "edited", Vec::new()).await?;
    post(&ben, id, "last").await?;
    let mut view = View::of(&new, id);
    view.find(|it| it.text == "last").await?;
    for wrong in ["", "not a key", &"0".repeat(64)] {
        assert!(matches!(
            new.restore_history(wrong).await,
            Err(ChatError::WrongKey { .. })
        ));
    }
    assert!(matches!(
        new.create_recovery_key().await,
        Err(ChatError::Invalid { .. })
    ));
    assert_eq!(new.recovery_status().await?, RecoveryStatus::NeedsKey);

    assert_eq!(
        new.restore_history(&format!(
            "\u{feff}{}\r\n",
            key.to_lowercase().replace(' ', "–")
        ))
        .await?,
        3
    );
    assert_eq!(
        (
            new.restore_history(&key).await?,
            new.recovery_status().await?
        ),
        (0, RecoveryStatus::On)
    );
    view.shows(&[
        "liked",
        "edited",
        "(deleted)",
        "(deleted)",
        "a file",
        "new",
        "last",
    ])
    .await?;
    assert_eq!(view.find(|it| it.id == ids[0]).await?.reactions[0].count, 1);
    for gone in ["outdated", "withdrawn", "unwanted", "by an erased user"] {
        assert!(!world.has_on_disk("ana.new", gone), "{gone}");
    }
    new.download(id, file, &world.path("copy")).await?;
    assert_eq!(std::fs::read_to_string(world.path("copy"))?, "the plan");
    Ok(())
}

#[tokio::test]
async fn the_archive_changes_by_chunks_and_passes_from_phone_to_phone() -> Result<()> {
    let world = World::start()?;
    let (first, other) = (world.open("ana").await?, world.client("ana").await?);
    let files = async || {
        anyhow::Ok(Vec::from_iter(
            other.media_list(0).await?.files.iter().map(|it| it.id),
        ))
    };
    let (id, mut ids) = (group(&first, &[], GroupKind::Encrypted).await?, Vec::new());
    for number in 0..8 {
        ids.push(post(&first, id, &number.to_string().repeat(50_000)).await?);
    }
    let key = first.create_recovery_key().await?;
    let before = eventually(async || {
        ensure!(
            other.account_data(0).await?.entries.len() == 4,
            "the backup does not run by itself"
        );
        files().await
    })
    .await?;
    first.delete(id, ids[0], false).await?;
    eventually(async || {
        first.back_up_history().await?;
        let after = files().await?;
        ensure!(after.len() == 3 && after.iter().filter(|it| before.contains(it)).count() == 2);
        Ok(())
    })
    .await?;
    first.sign_out().await?;

    let second = world.open("ana.second").await?;
    assert_eq!(second.restore_history(&key).await?, 7);
    second.back_up_history().await?;
    let adopted = files().await?;
    assert!(adopted.len() == 3 && adopted.iter().all(|it| !before.contains(it)));

    let stored = chat_tests::disk::files_below(world.node.data())?;
    std::fs::write(
        stored
            .iter()
            .find(|it| {
                it.to_string_lossy()
                    .contains(&format!("{:016x}", adopted[0]))
            })
            .context("the file")?,
        "truncated",
    )?;
    let third = world.open("ana.third").await?;
    let error = third.restore_history(&key).await.unwrap_err().to_string();
    assert!(
        error.contains("but 1 parts of the archive") && !error.starts_with('0'),
        "{error}"
    );
    second.back_up_history().await?;
    assert!(third.restore_history(&key).await? > 0);
    third.delete_recovery().await?;
    assert!(second.back_up_history().await.is_err());
    assert_eq!(
        (second.recovery_status().await?, files().await?),
        (RecoveryStatus::Off, Vec::new())
    );
    world.api("PATCH", "/permissions", r#"{"upload": false}"#)?;
    eventually(async || {
        second.delete_recovery().await?;
        ensure!(matches!(
            second.create_recovery_key().await,
            Err(ChatError::Refused { code: 301, .. })
        ));
        Ok(())
    })
    .await
}

#[tokio::test]
async fn a_replaced_key_gets_an_archive_whose_unread_chunks_stay() -> Result<()> {
    let world = World::start()?;
    let (old, other) = (world.open("ana").await?, world.client("ana").await?);
    post(
        &old,
        group(&old, &[], GroupKind::Encrypted).await?,
        "a note",
    )
    .await?;
    let chunk = async || {
        other
            .account_data(0)
            .await?
            .entries
            .into_iter()
            .find(|it| it.key.starts_with("recovery.") && !it.value.is_empty())
            .context("no chunk")
    };
    let mut key = String::new();
    for _ in 0..2 {
        old.delete_recovery().await?;
        key = old.create_recovery_key().await?;
        eventually(&chunk).await?;
    }
    assert_eq!(old.create_recovery_key().await?, key);
    old.sign_out().await?;
    other
        .media_delete(other.media_list(0).await?.files[0].id)
        .await?;
    let new = world.open("ana.new").await?;
    assert!(matches!(
        new.restore_history(&key).await,
        Err(ChatError::Encryption { .. })
    ));
    new.back_up_history().await?;
    chunk().await.map(drop)
}

#[tokio::test]
async fn a_sign_out_archives_the_newest_messages_before_it_erases_them() -> Result<()> {
    let world = World::start()?;
    let (old, ben) = (world.open("ana").await?, world.open("ben").await?);
    let id = group(&old, &["ben"], GroupKind::Encrypted).await?;
    let key = old.create_recovery_key().await?;
    old.back_up_history().await?;
    post(&ben, id, "late").await?;
    last_is(&old, id, "late").await?;
    old.send(id, "last").await?;
    old.sign_out().await?;
    let new = world.open("ana.new").await?;
    assert_eq!(new.restore_history(&key).await?, 2);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sign_out_archives_the_message_that_waited_behind_an_upload() -> Result<()> {
    let world = World::start()?;
    let relay = world.relay(4_000).await?;
    let old = world.open_behind("ana", &relay).await?;
    let id = group(&old, &[], GroupKind::Encrypted).await?;
    let key = old.create_recovery_key().await?;
    old.back_up_history().await?;
    send_file(&old, id, &world.file("video", 16 << 20)?, "video").await?;
    old.send(id, "behind the video").await?;
    old.sign_out().await?;
    let new = world.open("ana.new").await?;
    assert_eq!(new.restore_history(&key).await?, 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sign_out_keeps_the_message_that_it_has_sent_and_cannot_archive() -> Result<()> {
    let world = World::start()?;
    let relay = world.relay(4_000).await?;
    let ana = world.open_behind("ana", &relay).await?;
    let id = group(&ana, &[], GroupKind::Encrypted).await?;
    ana.create_recovery_key().await?;
    ana.back_up_history().await?;
    send_file(&ana, id, &world.file("video", 16 << 20)?, "video").await?;
    ana.send(id, "behind the video").await?;
    eventually(async || {
        ensure!(relay.uploaded_bytes() > 100_000, "the upload has not begun");
        Ok(())
    })
    .await?;
    world.api("PATCH", "/permissions", r#"{"upload": false}"#)?;
    let refused = ana.sign_out().await;
    assert!(
        matches!(refused, Err(ChatError::Encryption { .. })),
        "{refused:?}"
    );
    last_is(&ana, id, "behind the video").await?;
    Ok(())
}

#[tokio::test]
async fn a_sign_out_that_cannot_update_the_archive_erases_only_if_told_or_revoked() -> Result<()> {
    let world = World::start()?;
    let (ana, ben) = (world.open("ana").await?, world.open("ben").await?);
    let id = group(&ana, &["ben"], GroupKind::Encrypted).await?;
    ana.create_recovery_key().await?;
    ben.create_recovery_key().await?;
    world.api("PATCH", "/permissions", r#"{"upload": false}"#)?;
    eventually(async || {
        post(&ana, id, "a note").await?;
        ensure!(ana.back_up_history().await.is_err() && ben.back_up_history().await.is_err());
        Ok(())
    })
    .await?;
    for chat in [&ana, &ben] {
        let refused = chat.sign_out().await;
        let is_refused = matches!(&refused, Err(ChatError::Encryption { reason }) if reason.contains("stays signed in"));
        assert!(is_refused, "{refused:?}");
    }
    post(&ana, id, "still here").await?;
    last_is(&ben, id, "still here").await?;
    ana.discard_and_sign_out().await?;
    assert_eq!(std::fs::read_dir(world.path("ana"))?.count(), 0);

    let device = ben.devices().await?[0].id;
    world.api("DELETE", &format!("/users/ben/devices/{device}"), "")?;
    status(&ben, |it| matches!(it, Status::Stopped { .. })).await?;
    assert!(matches!(
        ben.sign_out().await,
        Err(ChatError::Refused { .. })
    ));
    assert!(matches!(ben.outbox().await, Err(ChatError::Closed)));
    Ok(())
}
