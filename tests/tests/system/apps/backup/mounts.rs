//! Tests nodes whose data volume or media share is not mounted.

use std::fs;

use anyhow::{Result, ensure};
use chat_admin::ClusterRole;
use chat_tests::{
    members::{Members, admin},
    wait::until,
};
use serde_json::json;

use super::{
    REPLACEMENT, UNRELATED, erase, files_below, manual::Manual, media::upload, refuses_to_start,
    with_api,
};
use crate::apps::json_client::User;

#[tokio::test(flavor = "multi_thread")]
async fn without_its_media_share_a_node_stores_and_erases_no_file() -> Result<()> {
    let members = Members::new(1, 1)?;
    let manual = Manual::new(&members);
    let [share, away] = ["share", "away"].map(|it| members.folder().join(it));
    let options = manual.backing_up(&members);
    let (mut node, api) = with_api(options.set(&[&format!("media.url={}", share.display())]))?;
    upload(&manual, &node, "ann", "note.txt", b"note")?;
    node.kill();
    fs::rename(&share, &away)?;
    fs::create_dir(&share)?;
    node.restart()?;

    manual.fails(&node, "chatctl backup create", 1, "is mounted")?;
    let mut bob = User::connect(&node, "bob", 1);
    let create = json!({"id": "1", "sizeBytes": "4", "mimeType": "text/plain"});
    ensure_contains!(
        bob.ask("mediaCreate", create).to_string(),
        "the media store"
    );
    erase(&api, "ann");
    node.wait_for_log("an erasure is delayed")?;
    ensure!(api.all("/erasures")[0]["stage"] == "hidden");

    node.kill();
    fs::remove_dir_all(&share)?;
    fs::rename(&away, &share)?;
    node.restart()?;
    until("the erasure goes on", || {
        api.all("/erasures")[0]["stage"] == "removed"
    });
    ensure!(files_below(&share.join("files"))?.is_empty());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standalone_node_does_not_start_empty_beside_its_backups_or_files() -> Result<()> {
    let members = Members::new(1, 1)?;
    let manual = Manual::new(&members);
    let media = format!("media.url={}", members.folder().join("media").display());
    let (node, _) = with_api(manual.backing_up(&members).set(&[&media]))?;
    upload(&manual, &node, "ann", "note.txt", b"note")?;
    manual.run(&node, "chatctl backup create")?;
    drop(node);
    refuses_to_start(
        manual.backing_up(&members),
        "`backup.url` shows an earlier store",
    )?;
    let options = members.standalone().set(&[&media]);
    refuses_to_start(options.clone(), "`media.url` shows an earlier store")?;
    with_api(options.set(&[UNRELATED])).map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_does_not_replace_a_source_whose_share_it_cannot_see() -> Result<()> {
    let members = Members::new(1, 1)?;
    let [share, away] = ["share", "away"].map(|it| members.folder().join(it));
    let media = format!("media.url={}", share.display());
    let (mut node, api) = with_api(members.standalone().set(&[&media, REPLACEMENT]))?;
    node.kill();
    fs::rename(&share, &away)?;
    fs::create_dir(&share)?;
    let data = node.data().to_string_lossy().into_owned();
    api.chatctl(&node, &["inspect", &data, "--restored"]);
    node.restart()?;
    ensure!(admin(&node).backup_report().await?.role == ClusterRole::Successor);
    node.wait_for_log("holds nothing of the source")
}
