//! Tests that no erasure is `complete` while a removed disk or an earlier location holds its data.

use std::{fs, os::unix::fs::symlink, path::Path, process::Command};

use anyhow::{Result, ensure};
use chat_proto::ids::UserId;
use chat_tests::{
    bucket::Bucket,
    http,
    node::Node,
    programs::{copy_directory, stdout},
    scratch,
    wait::{TIMEOUT, until},
};
use serde_json::{Value, json};

use super::{erase, files_below};
use crate::apps::backend::{Api, admin, one_node, options, three_nodes};
use crate::apps::json_client::User;

const SHORT_DEADLINE: &str = "erase.deadline_s=4";

fn report(node: &Node) -> Value {
    admin(node, "GET", "/v1/backup-status", &Value::Null).1
}

fn until_left_behind(node: &Node, words: &str) {
    until(words, || {
        report(node)["data_left_behind"].to_string().contains(words)
    });
}

/// Waits until the newest erasure has reached a stage, and returns what it waits for.
fn until_stage(api: &Api, stage: &str) -> String {
    let newest = || api.all("/erasures").pop().unwrap_or_default();
    until(stage, || newest()["stage"] == stage);
    newest()["waiting_for"].to_string()
}

fn upload(node: &Node, user: &str) -> String {
    User::connect(node, user, 1).upload(node, 1, json!({"mimeType": "text/plain"}))
}

fn download_status(node: &Node, path: &str) -> Result<u16> {
    Ok(http::request(node.address(), "GET", path, "", b"")?.status)
}

fn url(section: &str, folder: &Path) -> String {
    format!("{section}.url={}", folder.display())
}

fn restart_with(node: &mut Node, settings: &[&str]) -> Result<()> {
    node.kill();
    node.launch_with(settings)?;
    node.wait_ready(TIMEOUT)
}

#[test]
fn erasures_wait_for_the_disks_of_removed_nodes() -> Result<()> {
    let folder = scratch::folder()?;
    let (node, api) = one_node(folder.path(), &[SHORT_DEADLINE]);
    let set = |body: Value| admin(&node, "PUT", "/v1/removed-disks", &body);
    erase(&api, "ann");
    until_stage(&api, "complete");
    for invalid in [
        Value::Null,
        json!({"disk": []}),
        json!({"disks": vec!["a"; 101]}),
    ] {
        ensure!(set(invalid).0 == 400);
    }
    let (_, answer) = set(json!({"disks": ["data-chat-3"]}));
    ensure!(answer["removed_disks"] == json!(["data-chat-3"]));
    ensure_contains!(answer["data_left_behind"].to_string(), "data-chat-3");

    erase(&api, "bob");
    let causes = until_stage(&api, "purged");
    ensure!(causes.contains("disks of removed nodes") && !causes.contains("data-chat"));
    ensure!(api.all("/erasures")[0]["stage"] == "purged");
    api.chatctl(&node, &["backup", "forget-earlier"]);
    set(json!({"disks": ["data-chat-3"]}));
    ensure!(api.all("/erasures")[1]["stage"] == "purged");
    ensure!(set(json!({"disks": []})).1["data_left_behind"] == json!([]));
    until_stage(&api, "complete");
    Ok(())
}

#[test]
fn files_move_only_with_a_whole_copy_and_the_earlier_folder_delays_receipts() -> Result<()> {
    let folder = scratch::folder()?;
    let [old, new] = ["old", "new"].map(|it| folder.path().join(it));
    let (mut node, api) = one_node(folder.path(), &[SHORT_DEADLINE, &url("media", &old)]);
    until("the storage is recorded", || {
        report(&node)["has_media_files"] == false
    });
    let path = upload(&node, "ann");
    for user in ["bob", "cat"] {
        upload(&node, user);
    }
    ensure!(report(&node)["has_media_files"] == true);
    let copy = folder.path().join("copy");
    copy_directory(&old.join("files"), &copy)?;
    erase(&api, "cat");
    until_stage(&api, "complete");

    restart_with(&mut node, &[&url("media", &new)])?;
    until_left_behind(&node, "lacks files of this cluster");
    ensure!(download_status(&node, &path)? == 503);
    let doctor = node.chatctl()?.arg("doctor").output()?;
    let is_bad = |line: &str| line.starts_with("BAD") && line.contains("lacks files");
    ensure!(
        String::from_utf8(doctor.stdout)?.lines().any(is_bad) && doctor.status.code() == Some(5)
    );
    let refusals = admin(&node, "GET", "/v1/refusals", &Value::Null).1;
    ensure_contains!(refusals.to_string(), "media_store");
    let create = json!({"id": "2", "sizeBytes": "4", "mimeType": "text/plain"});
    let refused = User::connect(&node, "ann", 1).ask("mediaCreate", create);
    ensure_contains!(refused.to_string(), "the media store");
    erase(&api, "bob");
    node.wait_for_log("an erasure is delayed")?;
    ensure_contains!(until_stage(&api, "hidden"), "`media.url`");

    // The copy has the files of both erased users.
    fs::rename(&copy, new.join("files"))?;
    ensure_contains!(until_stage(&api, "purged"), "an earlier storage");
    ensure!(download_status(&node, &path)? == 302);
    ensure!(files_below(&new.join("files"))?.len() == 1);
    ensure!(api.all("/erasures")[0]["stage"] == "complete");
    until_left_behind(&node, &old.display().to_string());
    api.chatctl(&node, &["backup", "forget-earlier"]);
    until_stage(&api, "complete");
    ensure!(report(&node)["data_left_behind"] == json!([]));
    Ok(())
}

#[test]
fn a_move_notices_a_truncated_file_of_the_last_of_many_users() -> Result<()> {
    let folder = scratch::folder()?;
    let [old, new] = ["old", "new"].map(|it| folder.path().join(it));
    let (mut node, _) = one_node(folder.path(), &["cluster.shards=1", &url("media", &old)]);
    // One read returns 32 owners.
    let mut names = Vec::from_iter((0..34).map(|it| format!("user-{it}")));
    names.sort_by_key(|it| UserId::of("default", it).key().0);
    let paths = Vec::from_iter(names.iter().map(|it| upload(&node, it)));
    fs::create_dir(&new)?;
    copy_directory(&old.join("files"), &new.join("files"))?;
    let last = paths[33].rsplit('/').next().unwrap_or_default();
    fs::File::options()
        .write(true)
        .open(new.join("files").join(last))?
        .set_len(0)?;
    restart_with(&mut node, &[&url("media", &new)])?;
    until_left_behind(&node, "lacks files of this cluster");
    Ok(())
}

#[test]
fn nodes_may_mount_one_folder_at_different_paths() -> Result<()> {
    let folder = scratch::folder()?;
    let [media, link] = ["media", "link"].map(|it| folder.path().join(it));
    let (mut nodes, apis) = three_nodes(folder.path(), &[SHORT_DEADLINE, &url("media", &media)]);
    for (node, user) in nodes.iter().zip(["ann", "bob", "cat"]) {
        upload(node, user);
    }
    symlink(&media, &link)?;
    restart_with(&mut nodes[1], &[&url("media", &link)])?;
    upload(&nodes[1], "dan");
    for (node, user) in nodes.iter().zip(["eve", "fay", "gus"]) {
        until("both paths name the storage", || {
            report(node)["data_left_behind"] == json!([])
        });
        upload(node, user);
    }
    erase(&apis[0], "ann");
    until_stage(&apis[0], "complete");
    Ok(())
}

#[test]
fn a_move_notices_late_files_and_a_node_with_the_earlier_url_does_not_undo_it() -> Result<()> {
    let folder = scratch::folder()?;
    let [old, new] = ["old", "new"].map(|it| folder.path().join(it));
    let (mut node, _) = one_node(folder.path(), &[&url("media", &old)]);
    upload(&node, "ann");
    fs::create_dir(&new)?;
    copy_directory(&old.join("files"), &new.join("files"))?;
    restart_with(&mut node, &[&url("media", &new)])?;
    until_left_behind(&node, "keep the earlier storage");
    node.kill();
    // This is the state that a late upload at a node with the earlier URL leaves.
    fs::remove_dir_all(new.join("files"))?;

    restart_with(&mut node, &[&url("media", &old)])?;
    until_left_behind(&node, "To move back");
    restart_with(&mut node, &[&url("media", &new)])?;
    until_left_behind(&node, "lacks files of this cluster");
    ensure!(!report(&node).to_string().contains("delete them"));
    let (status, refusal) = admin(&node, "DELETE", "/v1/earlier-backups", &Value::Null);
    ensure!(status == 409, "{refusal}");
    copy_directory(&old.join("files"), &new.join("files"))?;
    until_left_behind(&node, &format!("still holds files ({})", old.display()));

    copy_directory(&new.join("owners"), &old.join("owners"))?;
    restart_with(&mut node, &[&url("media", &old)])?;
    upload(&node, "bob");
    Ok(())
}

#[test]
fn an_erasure_removes_a_file_that_was_deleted_between_the_copy_and_the_move() -> Result<()> {
    let folder = scratch::folder()?;
    let [old, new] = ["old", "new"].map(|it| folder.path().join(it));
    let (mut node, api) = one_node(folder.path(), &[SHORT_DEADLINE, &url("media", &old)]);
    upload(&node, "ann");
    fs::create_dir(&new)?;
    copy_directory(&old.join("files"), &new.join("files"))?;
    User::connect(&node, "ann", 1).must("mediaDelete", json!({"id": "1"}));
    until("the file is deleted", || {
        files_below(&old.join("files")).is_ok_and(|it| it.is_empty())
    });
    upload(&node, "bob");
    copy_directory(&old.join("files"), &new.join("files"))?;

    restart_with(&mut node, &[&url("media", &new)])?;
    upload(&node, "cat");
    ensure!(files_below(&new.join("files"))?.len() == 3);
    erase(&api, "ann");
    until_stage(&api, "purged");
    ensure!(files_below(&new.join("files"))?.len() == 2);
    Ok(())
}

#[test]
fn receipts_wait_for_the_files_that_a_cluster_left_before_its_finalization() -> Result<()> {
    let folder = scratch::folder()?;
    let [old, new] = ["old", "new"].map(|it| folder.path().join(it));
    // The port of the stored webhooks may belong to another program, so the node must not connect to it.
    let settings = [
        "cluster.shards=2",
        "webhooks.allow_private=false",
        SHORT_DEADLINE,
    ];
    let (options, api) = options(folder.path(), &settings);
    let mut node = Node::prepare(options)?;
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/3b3db29e/standalone.tar.gz");
    fs::create_dir_all(node.data())?;
    stdout(
        Command::new("tar")
            .args(["--no-same-owner", "-xzf"])
            .arg(archive)
            .arg("-C")
            .arg(node.data()),
    )?;
    node.launch_with(&[&url("media", &old)])?;
    node.wait_ready(TIMEOUT)?;
    upload(&node, "ann");

    restart_with(&mut node, &[&url("media", &new)])?;
    ensure!(admin(&node, "POST", "/v1/finalize", &json!({})).0 == 200);
    until_left_behind(&node, "from before feature level 7");
    upload(&node, "bob");
    erase(&api, "ann");
    until("the receipt waits", || {
        json!(api.all("/erasures"))
            .to_string()
            .contains("an earlier storage")
    });
    copy_directory(&old.join("files"), &new.join("files"))?;
    let copied = files_below(&new.join("files"))?.len();
    api.chatctl(&node, &["backup", "forget-earlier"]);
    ensure!(files_below(&new.join("files"))?.len() == copied - 1);
    Ok(())
}

#[test]
fn the_deletion_of_the_only_file_does_not_make_an_empty_prefix_its_storage() -> Result<()> {
    let (folder, bucket) = (scratch::folder()?, Bucket::default());
    let old = folder.path().join("old");
    let (mut node, api) = one_node(folder.path(), &[SHORT_DEADLINE, &url("media", &old)]);
    upload(&node, "ann");
    // Without its storage, the erasure only marks the file.
    restart_with(&mut node, &["media.enabled=false"])?;
    erase(&api, "ann");
    node.wait_for_log("an erasure is delayed")?;

    let key_file = folder.path().join("key");
    fs::write(&key_file, "made-up")?;
    let settings = bucket.serve(&key_file)?.map(|it| {
        it.replacen("backup.", "media.", 1)
            .replace("//bucket", "//bucket/media")
    });
    restart_with(&mut node, &settings.each_ref().map(String::as_str))?;
    until_left_behind(&node, "lacks files of this cluster");
    until_stage(&api, "hidden");
    let accepted = "media/accept-missing-files".to_owned();
    bucket.state().objects.insert(accepted, Vec::new());
    ensure_contains!(until_stage(&api, "purged"), "an earlier storage");
    until("the acceptance is used up", || {
        bucket.keys("accept-missing").is_empty()
    });
    Ok(())
}

#[test]
fn a_cluster_names_the_files_and_backups_whose_settings_were_removed() -> Result<()> {
    let folder = scratch::folder()?;
    let [media, backups] = ["media", "backups"].map(|it| folder.path().join(it));
    let settings = [url("media", &media), url("backup", &backups)];
    let (mut nodes, apis) = three_nodes(folder.path(), &settings.each_ref().map(String::as_str));
    upload(&nodes[0], "ann");
    apis[0].chatctl(&nodes[0], &["backup", "create"]);
    ensure!(report(&nodes[1])["data_left_behind"] == json!([]));

    let moved = url("backup", &folder.path().join("moved"));
    restart_with(&mut nodes[1], &[&moved])?;
    until_left_behind(&nodes[1], "An earlier backup destination");
    until("a backup fails at the node with the other URL", || {
        let error = report(&nodes[0])["last_attempt"]["error"].to_string();
        let has_failed = error.contains("the nodes differ in `backup.url`");
        if !has_failed {
            admin(&nodes[0], "POST", "/v1/backups", &json!({}));
        }
        has_failed
    });
    for node in &mut nodes {
        let arguments = &mut node.options_mut().arguments;
        arguments.retain(|it| !it.to_string_lossy().contains(".url="));
        restart_with(node, &[])?;
    }
    until_left_behind(&nodes[0], "cannot erase without their storage");
    until_left_behind(&nodes[0], "although `backup.url` is not set");
    erase(&apis[0], "ann");
    ensure_contains!(until_stage(&apis[0], "hidden"), "`media.url`");
    Ok(())
}
