//! Writes the directories of two users, and the recovery archive of a third.
//!
//! `cargo xtask fixtures sdk` builds this file as an example of a release, so it uses only the public API.

use std::fs;

use anyhow::{Context as _, Result, bail};
use chat_app::{Chat, ChatOptions, Entry, FileInfo, Flag, GroupKind, SendOptions};

/// Waits until a conversation shows a sent message that meets the condition, and returns its id.
async fn find(chat: &Chat, conversation: u64, holds: impl Fn(&Entry) -> bool) -> Result<i64> {
    let updates = chat.timeline(conversation).updates();
    let mut entries = Vec::new();
    loop {
        for change in updates.next().await?.context("the view has ended")?.changes {
            change.apply(&mut entries);
        }
        if let Some(entry) = entries.iter().find(|it| it.id != 0 && holds(it)) {
            return Ok(entry.id);
        }
    }
}

async fn post(chat: &Chat, conversation: u64, text: &str) -> Result<i64> {
    chat.send(conversation, text).await?;
    find(chat, conversation, |it| it.text == text).await
}

/// Leaves ana with a received, a missed and a queued message in each kind of group.
async fn write_directories(ana: &Chat, bo: &Chat) -> Result<()> {
    let mut groups = Vec::new();
    for kind in [GroupKind::Plain, GroupKind::Encrypted, GroupKind::Channel] {
        let group = ana.create_group("stored", vec!["bo".into()], kind).await?;
        let message = post(bo, group, "received").await?;
        bo.react(group, message, "👍").await?;
        find(ana, group, |it| !it.reactions.is_empty()).await?;
        groups.push(group);
    }
    ana.suspend(0).await?;
    for group in groups {
        post(bo, group, "missed").await?;
        ana.send(group, "queued").await?;
        ana.set_draft(group, None, "draft").await?;
        ana.set_flag(group, Flag::Muted, true).await?;
    }
    bo.suspend(10_000).await?;
    Ok(())
}

/// Archives the same messages as `web/scripts/fixture.ts`, and returns the recovery key.
async fn write_archive(chat: &Chat, peer: &Chat, file: &str) -> Result<String> {
    let members = vec!["bo".into()];
    let group = chat
        .create_group("archived", members, GroupKind::Encrypted)
        .await?;
    let message = post(peer, group, "outdated").await?;
    peer.edit(group, message, "edited", Vec::new()).await?;
    peer.react(group, message, "👍").await?;
    find(chat, group, |it| {
        it.text == "edited" && !it.reactions.is_empty()
    })
    .await?;
    fs::write(file, "the plan")?;
    peer.send_file(
        group,
        file,
        FileInfo::default(),
        "a file",
        SendOptions::default(),
    )
    .await?;
    find(chat, group, |it| it.text == "a file").await?;
    let key = chat.create_recovery_key().await?;
    chat.back_up_history().await?;
    Ok(key)
}

#[tokio::main]
async fn main() -> Result<()> {
    let [_, address, folder] = &Vec::from_iter(std::env::args())[..] else {
        bail!("usage: fixture ADDRESS FOLDER");
    };
    let open = async |user: &str| {
        let options = ChatOptions::new(address, format!("dev:{user}"));
        Chat::open(&format!("{folder}/{user}"), user, options).await
    };
    let bo = open("bo").await?;
    // Once the user's own notes exist, the device has published its keys.
    bo.encrypted_direct("bo").await?;
    let key = write_archive(&open("rust").await?, &bo, &format!("{folder}/plan")).await?;
    fs::write(format!("{folder}/rust.recovery"), key)?;
    write_directories(&open("ana").await?, &bo).await
}
