//! Continues from the directories and the recovery archives of releases, which `cargo xtask fixtures sdk` has written.

mod api;
#[expect(dead_code, reason = "it runs only as an example of a release")]
mod write;

use std::{fs, process::Command};

use anyhow::{Context as _, Result};
use chat_app::Flag;
use chat_tests::{
    node::workspace,
    programs::{copy_directory, stdout},
};

use crate::support::*;

const RELEASES: [&str; 2] = ["c17f8750", "3b3db29e"];

/// Starts a node on a release's data, beside the directories of its clients.
fn unpack(release: &str) -> Result<World> {
    let mut world = World::start()?;
    world.node.kill();
    let archive = workspace().join(format!("tests/fixtures/{release}/sdk.tar.gz"));
    let arguments = ["--no-same-owner", "-C", &world.path(""), "-xzf"];
    stdout(Command::new("tar").args(arguments).arg(archive))?;
    fs::remove_dir_all(world.node.data())?;
    copy_directory(world.path("data").as_ref(), world.node.data())?;
    world.node.restart()?;
    Ok(world)
}

#[tokio::test]
async fn a_released_directory_opens_offline_then_catches_up_and_sends_its_queue() -> Result<()> {
    for release in RELEASES {
        let world = unpack(release)?;
        let offline = world.open_offline("ana").await?;
        let rows = rows(&offline).await?;
        assert_eq!(
            Vec::from_iter(rows.iter().rev().filter_map(|it| it.kind)),
            KINDS
        );
        for row in &rows {
            assert_eq!((row.unread, &*row.draft), (1, "draft"));
            assert_eq!(row.flags, [Flag::Muted]);
            let mut view = View::of(&offline, row.id);
            assert_eq!(view.step().await?.texts(), ["received", "queued"]);
            let received = view.find(|it| it.text == "received").await?;
            assert_eq!(received.reactions[0].emoji, "👍");
        }
        drop(offline);

        let ana = world.open("ana").await?;
        let bo = world.open("bo").await?;
        flush(&ana).await?;
        for row in rows {
            post(&bo, row.id, "answer").await?;
            for chat in [&ana, &bo] {
                let texts = ["received", "missed", "queued", "answer"];
                View::of(chat, row.id).shows(&texts).await?;
            }
        }
    }
    Ok(())
}

#[tokio::test]
async fn a_new_phone_restores_the_released_archives_of_both_sdks() -> Result<()> {
    for release in RELEASES {
        let world = unpack(release)?;
        for user in ["rust", "typescript"] {
            let chat = world.open(user).await?;
            let key = fs::read_to_string(world.path(&format!("{user}.recovery")))?;
            assert_eq!(chat.restore_history(&key).await?, 2, "{user}");
            let only_row = async || rows(&chat).await?.pop().context("the list is empty");
            let group = eventually(only_row).await?.id;
            let mut view = View::of(&chat, group);
            view.shows(&["edited", "a file"]).await?;
            let edited = view.find(|it| it.text == "edited").await?;
            assert_eq!(edited.reactions[0].emoji, "👍");
            let file = view.find(|it| it.text == "a file").await?;
            let copy = world.path(&format!("{user}.txt"));
            chat.download(group, file.id, &copy).await?;
            assert_eq!(fs::read_to_string(copy)?, "the plan");
        }
    }
    Ok(())
}
