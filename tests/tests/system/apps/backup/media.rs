//! Tests backups that include the media files.

use std::{collections::BTreeSet, fs};

use anyhow::{Context as _, Result, ensure};
use chat_objects::object_store::{Attribute, ObjectStoreExt as _, path::Path};
use chat_tests::{
    members::{Members, admin, advises},
    node::Node,
    s3::S3Server,
    scratch,
    wait::{TIMEOUT, until},
};

use super::{files_below, integrity::corrupt, last_success, manual::Manual};
use crate::apps::backend::one_node;

/// Uploads a file as a user.
pub(super) fn upload(
    manual: &Manual,
    node: &Node,
    user: &str,
    name: &str,
    content: &[u8],
) -> Result<()> {
    let path = node.folder().join(name);
    fs::write(&path, content)?;
    let script = format!("chatctl --as {user} media upload {}", path.display());
    manual.run(node, &script).map(drop)
}

/// The contents of the files in a node's media folder, shortest first.
pub(super) fn files(node: &Node) -> Result<Vec<Vec<u8>>> {
    let paths = files_below(&node.data().join("media/files"))?;
    let mut files = paths.iter().map(fs::read).collect::<Result<Vec<_>, _>>()?;
    files.sort_by_key(Vec::len);
    Ok(files)
}

#[tokio::test(flavor = "multi_thread")]
async fn media_files_are_copied_once_verified_restored_and_expired() -> Result<()> {
    let members = Members::new(1, 1)?;
    let manual = Manual::new(&members);
    let node = Node::start_with(manual.backing_up(&members))?;
    let large: Vec<u8> = (0..=250).cycle().take((4 << 20) + 7).collect();
    upload(&manual, &node, "ann", "large.bin", &large)?;
    upload(&manual, &node, "ann", "note.txt", b"Lunch is at noon.")?;
    manual.run(&node, "chatctl backup create; chatctl backup create")?;
    let job = last_success(&node).await?;
    ensure!(job.total_bytes > 4 << 20 && job.uploaded_bytes < 1 << 20);

    let pieces = || {
        let mut files = files_below(manual.folder())?;
        files.retain(|it| it.to_string_lossy().contains("/media/"));
        anyhow::Ok(files)
    };
    corrupt(&pieces()?[0])?;
    manual.fails(&node, "chatctl backup verify", 5, "is corrupt")?;
    let address = name(&pieces()?[0])[..32].to_owned();
    advises(
        &node,
        &["Damaged media files: 1.", &format!("begin with: {address}")],
    )?;
    manual.run(&node, "chatctl backup create")?;
    let restored = Node::start_with(manual.restoring(&members))?;
    ensure!(files(&restored)? == [b"Lunch is at noon.".to_vec(), large]);

    let (folder, expire) = (
        node.data().join("media/files"),
        "chatctl backup create --keep-last 1",
    );
    fs::remove_dir_all(&folder)?;
    manual.fails(&node, expire, 1, "has vanished")?;
    fs::create_dir(&folder)?;
    manual.run(&node, expire)?;
    ensure!(pieces()?.len() == 3, "the last copies stay");
    for piece in pieces()?
        .iter()
        .filter(|it| it.extension().is_some_and(|it| it == "0"))
    {
        let id = u64::from_str_radix(&name(piece)[16..32], 16)?;
        manual.run(&node, &format!("chatctl --as ann media delete {id}"))?;
    }
    manual.run(&node, expire)?;
    ensure!(pieces()?.is_empty());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_cluster_takes_a_lost_file_from_the_backups_of_its_ancestor() -> Result<()> {
    let members = Members::new(1, 1)?;
    let manual = Manual::new(&members);
    let old = Node::start_with(manual.backing_up(&members))?;
    upload(&manual, &old, "ann", "note.txt", b"note")?;
    manual.run(&old, "chatctl backup create")?;
    drop(old);
    let new = Node::start_with(manual.replacing(&members))?;
    fs::remove_file(&files_below(&new.data().join("media/files"))?[0])?;
    manual.run(&new, "chatctl backup create; chatctl backup verify")?;
    ensure!(admin(&new).backup_report().await?.missing_media_files == 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_stays_while_media_is_off_and_expires_with_a_warning_without_backup_media()
-> Result<()> {
    let members = Members::new(1, 1)?;
    let manual = Manual::new(&members);
    let mut node = Node::start_with(manual.backing_up(&members))?;
    upload(&manual, &node, "ann", "note.txt", b"note")?;
    manual.run(&node, "chatctl backup create")?;
    let lost = files_below(&node.data().join("media/files"))?.remove(0);
    fs::remove_file(&lost)?;
    for (setting, stays) in [("media.enabled=false", true), ("backup.media=false", false)] {
        node.kill();
        node.launch_with(&[setting])?;
        node.wait_ready(TIMEOUT)?;
        manual.run(&node, "chatctl backup create --keep-last 1")?;
        let objects = files_below(manual.folder())?;
        ensure!(objects.iter().any(|it| name(it).starts_with(name(&lost))) == stays);
    }
    node.wait_until(TIMEOUT, |it| Ok(it.log().contains("may have no copy left")))
}

/// Corrupts every unencrypted list of media files.
pub(super) fn corrupt_media_lists(manual: &Manual) -> Result<()> {
    let mut lists = files_below(manual.folder())?;
    lists.retain(|it| fs::read(it).is_ok_and(|it| it.starts_with(br#"[{"address""#)));
    ensure!(!lists.is_empty());
    lists.iter().try_for_each(|it| corrupt(it))
}

fn name(path: &std::path::Path) -> &str {
    path.file_name().unwrap().to_str().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_files_are_reported_and_a_restore_lists_what_it_cannot_recover() -> Result<()> {
    let members = Members::new(2, 1)?;
    let manual = Manual::new(&members);
    let node = Node::start_with(manual.backing_up(&members))?;
    for user in ["ann", "bob", "cat", "dan"] {
        upload(&manual, &node, user, "note.txt", b"note")?;
    }
    let stored = files_below(&node.data().join("media/files"))?;
    fs::remove_file(&stored[0])?;
    fs::write(&stored[1], "")?;
    let warning = "2 media files are missing";
    manual.fails(&node, "chatctl backup create", 5, warning)?;
    advises(&node, &[warning])?;
    ensure_contains!(
        manual.run(&node, "chatctl backup list")?,
        "(lacks 2 media files)"
    );
    ensure_contains!(
        admin(&node).metrics().await?.text,
        "chatd_backup_missing_media_files 2\n"
    );
    manual.fails(&node, "chatctl backup verify", 5, &name(&stored[0])[..32])?;
    ensure!(
        !node.log().contains(name(&stored[0])),
        "the log has a secret"
    );

    let objects = files_below(manual.folder())?;
    let copy = objects
        .iter()
        .find(|it| name(it).starts_with(name(&stored[2])));
    corrupt(copy.context("no copy")?)?;
    manual.fails(&node, "chatctl backup verify", 5, "is corrupt")?;
    ensure!(
        !node.log().contains(name(&stored[2])),
        "the log has a secret"
    );
    for has_lists in [true, false] {
        if !has_lists {
            corrupt_media_lists(&manual)?;
        }
        let restored = Node::start_with(manual.restoring(&members))?;
        let listed = fs::read_to_string(restored.data().join("MISSING_MEDIA"))?;
        ensure!(
            BTreeSet::from_iter(listed.lines()) == stored[..3].iter().map(|it| name(it)).collect()
        );
        ensure!(files(&restored)? == [b"note"]);
        ensure!(!restored.log().contains("the restore is complete"));
        advises(&restored, &["MISSING_MEDIA"])?;
    }

    stored[..2]
        .iter()
        .try_for_each(|it| fs::write(it, "note"))?;
    manual.run(&node, "chatctl backup create; chatctl backup verify")?;
    ensure!(admin(&node).backup_report().await?.missing_media_files == 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_bucket_has_the_headers_and_no_file_of_a_user_who_was_erased_since() -> Result<()>
{
    let Some(s3) = S3Server::start() else {
        return Ok(());
    };
    let folder = scratch::folder()?;
    let destination = folder.path().join("destination");
    let start = |prefix: &str, section: &str| {
        let settings = [
            format!("{section}.url={}", destination.display()),
            format!("media.url={}", s3.url(prefix)),
            format!("media.s3_endpoint={}", s3.endpoint()),
            format!(
                "media.s3_access_key_file={}",
                s3.access_key_file().display()
            ),
            format!(
                "media.s3_secret_key_file={}",
                s3.secret_key_file().display()
            ),
            super::SHORT_LEASE.into(),
        ];
        one_node(folder.path(), &settings.each_ref().map(String::as_str))
    };
    let (node, api) = start("old", "backup");
    // An earlier account had the name of bob, whose file must be restored.
    api.put("/users/bob", serde_json::json!({}));
    api.chatctl(&node, &["user", "erase", "bob", "--yes"]);
    until("the name is free", || {
        api.all("/erasures")[0]["stage"] == "removed"
    });
    for user in ["ann", "bob"] {
        let path = folder.path().join(format!("{user}.txt"));
        fs::write(&path, user)?;
        api.chatctl(
            &node,
            &["--as", user, "media", "upload", &path.to_string_lossy()],
        );
    }
    api.chatctl(&node, &["backup", "create"]);
    api.chatctl(&node, &["user", "erase", "ann", "--yes"]);
    // A verification stores the erasure, unless that has happened.
    api.chatctl(&node, &["backup", "verify"]);

    let _restored = start("new", "restore");
    let objects = s3.objects("new")?;
    let mut files = objects.sizes(&Path::from("files"), |_| true).await?;
    let (path, _) = files.pop_first().context("no file")?;
    let file = objects.store().get(&path).await?;
    let name = file.attributes.get(&Attribute::ContentDisposition);
    ensure!(files.is_empty() && name.is_some_and(|it| it.contains("bob.txt")));
    ensure!(file.bytes().await? == "bob");
    Ok(())
}
