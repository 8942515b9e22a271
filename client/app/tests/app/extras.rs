//! The app's own fields, several files and the pictures of groups, in each kind of group.

use anyhow::{Result, ensure};
use chat_app::{ChatError, Content, GroupKind, OutgoingFile, SearchQuery, SendOptions};

use crate::support::*;

const FIELDS: &str = r#"{"order":"zq1042"}"#;
const NAMES: [&str; 3] = ["front", "side", "invoice"];

fn with_fields(fields: &str) -> SendOptions {
    let mut options = SendOptions::default();
    options.fields = fields.into();
    options
}

fn files(world: &World) -> Vec<OutgoingFile> {
    Vec::from(NAMES.map(|name| {
        let mut file = OutgoingFile::default();
        file.path = world.path(name);
        std::fs::write(&file.path, name).unwrap();
        file
    }))
}

#[tokio::test]
async fn fields_and_files_survive_a_restart_and_an_edit_and_go_with_their_message() -> Result<()> {
    let world = World::start()?;
    let ben = world.open("ben").await?;
    for kind in KINDS {
        let id = group(&world.open("ana").await?, &["ben"], kind).await?;
        let ana = world.open_offline("ana").await?;
        for (files, fields) in [(files(&world), "[]"), (Vec::new(), FIELDS)] {
            let refused = ana.send_files(id, files, "", with_fields(fields)).await;
            assert!(matches!(refused, Err(ChatError::Invalid { .. })));
        }
        ana.send_files(id, files(&world), "three", with_fields(FIELDS))
            .await?;
        drop(ana);
        let (ana, mut view) = (world.open("ana").await?, View::of(&ben, id));
        let message = view.find(|it| it.text == "three").await?.id;
        last_is(&ana, id, "three").await?;
        ana.edit(id, message, "edited", Vec::new()).await?;
        ana.react(id, message, "👍").await?;
        let entry = view
            .find(|it| it.text == "edited" && !it.reactions.is_empty())
            .await?;
        assert_eq!((&*entry.fields, entry.more_files.len()), (FIELDS, 2));
        for (index, name) in (0..).zip(NAMES) {
            ben.download_file(id, message, index, &world.path("copy"))
                .await?;
            assert_eq!(std::fs::read_to_string(world.path("copy"))?, name);
        }
        let mut query = SearchQuery::default();
        (query.words, query.conversation) = ("invoice".into(), Some(id));
        assert_eq!(
            ben.search(query).await?.next().await?.unwrap()[0].fields,
            FIELDS
        );

        ana.delete(id, message, true).await?;
        view.shows(&["(deleted)"]).await?;
        eventually(async || {
            ensure!(
                !world
                    .api("GET", "/users/ana/export", "")?
                    .contains("/v1/media/")
            );
            ensure!(!world.has_on_disk("ben", "zq1042"));
            Ok(())
        })
        .await?;
    }
    Ok(())
}

#[tokio::test]
async fn an_edit_of_the_rust_client_keeps_the_fields_and_the_further_files() -> Result<()> {
    let world = World::start()?;
    let (ana, client) = (world.open("ana").await?, world.client("ana").await?);
    let id = group(&ana, &[], GroupKind::Plain).await?;
    ana.send_files(id, files(&world), "three", with_fields(FIELDS))
        .await?;
    flush(&ana).await?;
    let mut view = View::of(&ana, id);
    let message = view.find(|it| it.text == "three" && it.id > 0).await?.id;
    let media = chat_client::frame::MediaReference {
        url: "https://example.com/front".into(),
        caption: "edited".into(),
        ..Default::default()
    };
    let conversation = chat_client::ids::ConversationId(id);
    let content = chat_client::Content::Media(media);
    client.edit(conversation, message, content, &[]).await?;
    let entry = view.find(|it| it.text == "edited").await?;
    assert_eq!((&*entry.fields, entry.more_files.len()), (FIELDS, 2));
    Ok(())
}

#[tokio::test]
async fn a_recovery_key_restores_fields_and_further_files() -> Result<()> {
    let world = World::start()?;
    let old = world.open("ana").await?;
    let id = group(&old, &[], GroupKind::Encrypted).await?;
    old.send_files(id, files(&world), "three", with_fields(FIELDS))
        .await?;
    post(&old, id, "last").await?;
    let key = old.create_recovery_key().await?;
    let new = world.open("ana.new").await?;
    post(&new, id, "new").await?;
    last_is(&old, id, "new").await?;
    old.back_up_history().await?;
    new.restore_history(&key).await?;
    let entry = View::of(&new, id).find(|it| it.text == "three").await?;
    assert_eq!(entry.fields, FIELDS);
    new.download_file(id, entry.id, 2, &world.path("copy"))
        .await?;
    assert_eq!(std::fs::read_to_string(world.path("copy"))?, NAMES[2]);
    Ok(())
}

#[tokio::test]
async fn a_picture_reaches_the_list_of_a_late_member_and_its_removal_is_a_notice() -> Result<()> {
    let world = World::start()?;
    let (ana, ben) = (world.open("ana").await?, world.open("ben").await?);
    for kind in KINDS {
        let id = group(&ana, &[], kind).await?;
        ana.set_group_avatar(id, "team.png").await?;
        eventually(async || Ok(ana.add_members(id, vec!["ben".into()]).await?)).await?;
        row(&ben, id, |it| it.avatar_url == "team.png").await?;
        assert_eq!(ben.group(id).await?.avatar_url, "team.png");
        ana.set_group_avatar(id, "").await?;
        row(&ben, id, |it| it.avatar_url.is_empty()).await?;
        let is_removal = |it: &Content| matches!(it, Content::Notice { notice } if notice.avatar_url.as_deref() == Some(""));
        View::of(&ben, id)
            .find(|it| is_removal(&it.content))
            .await?;
    }
    Ok(())
}
