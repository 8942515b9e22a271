//! Tests the scheduled verification, and restores of backups that have lost a shard or an erasure.

use std::{fs, path::PathBuf};

use anyhow::{Result, ensure};
use chat_admin::BootstrapRequest;
use chat_tests::{
    bucket::Bucket,
    members::{Members, admin, eventually},
    node::{Node, all_ready},
    wait::{TIMEOUT, until},
};

use super::{
    KEY, erase, files_below,
    integrity::corrupt,
    last_success,
    manual::{Manual, with_settings},
    media::upload,
    refuses_to_start, with_api,
};
use crate::apps::backend::message;

/// The complete objects whose path has a text.
fn objects(manual: &Manual, with: &str) -> Vec<PathBuf> {
    let mut files = files_below(manual.folder()).unwrap_or_default();
    files.retain(|it| {
        it.to_str()
            .is_some_and(|it| it.contains(with) && !it.contains('#'))
    });
    files
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flipped_bit_and_a_lost_object_are_found_and_uploaded_again_without_a_request()
-> Result<()> {
    let (members, bucket) = (Members::new(1, 1)?, Bucket::default());
    let (manual, settings) = (Manual::new(&members), bucket.serve(&members.token_file())?);
    let options = members
        .standalone()
        .set(&settings.each_ref().map(String::as_str));
    let node = Node::start_with(options.set(&[
        "backup.verify_interval_s=1",
        "backup.media=true",
        "backup.keep_last=1",
    ]))?;
    upload(&manual, &node, "ann", "note.txt", b"note")?;
    manual.run(&node, "chatctl backup create")?;
    let first = last_success(&node).await?.backup;
    let (piece, file) = (
        bucket.keys("/segments/").remove(0),
        bucket.keys("/media/").remove(0),
    );
    {
        let objects = &mut bucket.state().objects;
        objects.entry(piece).and_modify(|it| it[0] ^= 1);
        objects.remove(&file);
    }
    eventually(&node, "the repair", async |admin| {
        let verification = admin.backup_report().await?.verification;
        Ok(verification.filter(|it| it.backup != first && it.error.is_none()))
    })
    .await?;
    // The repair expires nothing, and heals the backups that share the objects.
    manual.run(&node, &format!("chatctl backup verify {first}"))?;
    ensure!(node.metric("chatd_backup_last_damage_timestamp_seconds")? > 0.0);
    ensure_contains!(
        manual.run(&node, "chatctl backup status")?,
        "was verified at"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_loses_only_the_shards_that_are_named_and_damaged() -> Result<()> {
    let mut members = Members::new(4, 3)?;
    let manual = Manual::new(&members);
    let (old, api) = with_api(manual.backing_up(&members))?;
    let users: Vec<_> = (0..16).map(|it| format!("user-{it}")).collect();
    let send_all = |api: &super::Api, to: usize| {
        for (at, user) in users.iter().enumerate() {
            api.post(
                "/messages",
                message(user, &users[(at + to) % users.len()], "hello"),
            );
        }
    };
    send_all(&api, 1);
    let permissions = api.ok(
        "PATCH",
        "/permissions",
        serde_json::json!({"create_groups": false}),
    );
    manual.run(&old, "chatctl backup create")?;
    let named = format!("restore.backup={}", last_success(&old).await?.backup);
    drop(old);
    for shard in ["0002", "0003"] {
        corrupt(&objects(&manual, &format!("/segments/{shard}/"))[0])?;
    }
    let mut restoring = manual.restoring(&members);
    restoring.data = Some(members.folder().join("restored"));
    refuses_to_start(restoring.clone(), "add 2,3 to `restore.accept_loss`")?;
    let other = [
        "restore.optional=true",
        "restore.backup=20200101T000000Z-00000000",
    ];
    refuses_to_start(restoring.clone().set(&other), "already holds a restore")?;
    // An object that cannot be read now is no loss.
    let (list, aside) = (
        objects(&manual, "/lists/0002/").remove(0),
        members.folder().join("aside"),
    );
    fs::rename(&list, &aside)?;
    std::os::unix::fs::symlink(&list, &list)?;
    refuses_to_start(
        restoring.clone().set(&["restore.accept_loss=2,3"]),
        "symbolic links",
    )?;
    fs::rename(&aside, &list)?;
    refuses_to_start(
        restoring.clone().set(&["restore.accept_loss=2"]),
        "add 3 to",
    )?;
    let (new, api) = with_api(restoring.set(&["restore.accept_loss=2, 3"]))?;
    ensure!(api.get("/permissions") == permissions);
    ensure_contains!(manual.run(&new, "chatctl backup status")?, "named: 2,3");
    send_all(&api, 2);
    let counts = || {
        users
            .iter()
            .map(|it| api.all(&format!("/users/{it}/conversations")).len())
    };
    until("everybody has the new messages", || {
        counts().all(|it| it >= 2)
    });
    until("only some have lost the old ones", || {
        (counts().min(), counts().max()) == (Some(2), Some(4))
    });
    drop(new);

    // Shard 1 is named too, and is intact.
    members.options = with_settings(members.options.clone(), &manual.settings("Accept a loss"))
        .set(&[&named, "restore.accept_loss=1,2,3"]);
    let nodes = members.bootstrap(3).await?;
    ensure!(
        nodes
            .iter()
            .all(|it| it.log().matches("accepts the loss of a shard").count() == 2)
    );
    manual.run(&nodes[0], "chatctl audit --replicas")?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_stops_at_an_erasure_that_is_lost_or_was_never_stored() -> Result<()> {
    let members = Members::new(1, 1)?;
    let manual = Manual::new(&members);
    fs::write(manual.keys_file(), KEY)?;
    let settings = manual.settings("Encrypt backups");
    let (mut node, api) = with_api(with_settings(members.standalone(), &settings))?;
    manual.run(&node, "chatctl backup create")?;
    let named = format!("restore.backup={}", last_success(&node).await?.backup);
    erase(&api, "ann");
    until("the erasure is counted", || {
        !objects(&manual, "/erasure-count/1").is_empty()
    });
    node.kill();
    let restoring = with_settings(manual.restoring(&members), &settings);
    let (list, aside) = (
        objects(&manual, "/erasures/").remove(0),
        members.folder().join("aside"),
    );
    fs::rename(&list, &aside)?;
    refuses_to_start(restoring.clone(), "has only 0 of 1 erasures")?;
    fs::rename(&aside, &list)?;

    // Without a key, the node cannot store the second erasure.
    node.restart()?;
    fs::remove_file(manual.keys_file())?;
    erase(&api, "bob");
    until("the erasure is counted", || {
        !objects(&manual, "/erasure-count/2").is_empty()
    });
    until("the alert's metric is set", || {
        node.metric("chatd_backup_erasures_failing").unwrap() > 0.0
    });
    node.kill();
    fs::write(manual.keys_file(), KEY)?;
    refuses_to_start(restoring.clone(), "add `erasures` to `restore.accept_loss`")?;
    let accepting = restoring.set(&["restore.accept_loss=erasures", super::REPLACEMENT]);
    refuses_to_start(accepting.clone(), "named by its ID")?;
    let (new, api) = with_api(accepting.set(&[&named]))?;
    ensure!(api.all("/erasures").len() == 1);
    ensure_contains!(new.log(), "erased users may return");
    manual.run(&new, "chatctl backup create; chatctl backup verify")?;
    ensure!(
        admin(&new)
            .backup_report()
            .await?
            .verification
            .is_some_and(|it| it.error.is_none())
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn no_replica_starts_empty_if_a_repair_lets_another_one_restore_the_shard() -> Result<()> {
    let mut members = Members::new(1, 3)?;
    let manual = Manual::new(&members);
    let (old, api) = with_api(manual.backing_up(&members))?;
    api.post("/messages", message("ann", "bob", "hello"));
    manual.run(&old, "chatctl backup create")?;
    let named = format!("restore.backup={}", last_success(&old).await?.backup);
    drop(old);
    let piece = objects(&manual, "/segments/0001/").remove(0);
    let intact = fs::read(&piece)?;
    corrupt(&piece)?;
    members.options = with_settings(
        members.options.clone(),
        &manual.settings("Rehearse a restore"),
    )
    .set(&[&named]);
    let mut nodes = vec![members.waiting(2).await?];
    members.options = members.options.clone().set(&["restore.accept_loss=1"]);
    nodes.extend([members.waiting(0).await?, members.waiting(1).await?]);
    let request = BootstrapRequest {
        nodes: (0..3).map(|it| members.address(it)).collect(),
        ..BootstrapRequest::default()
    };
    eventually(&nodes[1], "the bootstrap", async |admin| {
        Ok(admin.bootstrap(&request).await.map(Some)?)
    })
    .await?;
    nodes[0].wait_exit(TIMEOUT)?;
    for node in &nodes[1..] {
        node.wait_for_log("accepts the loss")?;
    }
    fs::write(&piece, intact)?;
    nodes[0].launch()?;
    for node in &mut nodes[1..] {
        node.wait_exit(TIMEOUT)?;
        ensure_contains!(node.log(), "has found the shards {1} intact");
        node.launch()?;
    }
    all_ready(&mut nodes)?;
    ensure_contains!(
        manual.run(
            &nodes[1],
            "chatctl audit --replicas; chatctl --as bob history ann"
        )?,
        "hello"
    );
    Ok(())
}
