//! Tests the backups that a cluster takes by itself, and which backups they expire.

use std::fs;

use anyhow::{Context as _, Result, ensure};
use chat_admin::{BackupJob, BackupJobState, ClusterRole};
use chat_tests::{
    bucket::Bucket,
    members::{Members, admin, eventually},
    node::Node,
};

use super::{SHORT_LEASE, UNRELATED, files_below, last_success, manual::Manual};

pub(super) const EVERY_SECOND: &str = "backup.interval_s=1";

/// Waits for an automatic backup whose job has a higher number than `after`.
pub(super) async fn next_backup(node: &Node, after: u64) -> Result<BackupJob> {
    eventually(node, "an automatic backup", async |admin| {
        let last = admin.backup_status().await?.last_success;
        Ok(last.filter(|it| it.is_automatic() && it.number > after))
    })
    .await
}

async fn ids(node: &Node) -> Result<Vec<String>> {
    let all = admin(node).backups().await?.backups;
    Ok(all.into_iter().map(|it| it.id).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_a_new_destination_and_a_promoted_copy_get_a_backup_at_once() -> Result<()> {
    let members = Members::new(1, 1)?;
    let manual = Manual::new(&members);
    let mut source = Node::start_with(manual.backing_up(&members).with_automatic_backups())?;
    let first = next_backup(&source, 0).await?;
    let report = admin(&source).backup_report().await?;
    ensure!(report.interval_s == 300);
    ensure!(report.destination.and_then(|it| it.newest) == Some(first.backup.clone()));

    let moved = members.folder().join("moved");
    let url = format!("backup.url={}", moved.display());
    source.kill();
    source.launch_with(&[&url])?;
    let second = next_backup(&source, first.number).await?;
    ensure!(ids(&source).await? == [&*second.backup]);

    // Neither a copy nor an empty cluster may add a backup there, while the source takes two.
    source.kill();
    source.launch_with(&[&url, EVERY_SECOND])?;
    let beside = members.standalone().set(&[&url, SHORT_LEASE]);
    let empty = Node::start_with(beside.clone().set(&[UNRELATED, EVERY_SECOND]))?;
    let restore = format!("restore.url={}", moved.display());
    let copy = Node::start_with(beside.with_automatic_backups().set(&[&restore]))?;
    let third = next_backup(&source, last_success(&source).await?.number).await?;
    next_backup(&source, third.number).await?;
    for node in [&empty, &copy] {
        ensure!(admin(node).backup_status().await?.job.is_none());
    }
    drop(source);
    manual.run(&copy, "chatctl cluster promote --yes")?;
    next_backup(&copy, 0).await?;
    manual.run(&empty, "chatctl backup create")?;
    next_backup(&empty, 0).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_waits_for_an_automatic_backup_and_a_failure_is_retried() -> Result<()> {
    let members = Members::new(1, 1)?;
    let manual = Manual::new(&members);
    let bucket = Bucket::default();
    bucket.state().denied = Some("/segments/");
    let settings = bucket.serve(&members.token_file())?;
    let options = members
        .standalone()
        .set(&settings.each_ref().map(String::as_str));
    let mut node = Node::start_with(options.set(&[EVERY_SECOND]))?;
    let wait_for = async |node: &Node, state| {
        eventually(node, "the state of an automatic backup", async |admin| {
            let job = admin.backup_status().await?.job;
            Ok(job.filter(|it| it.state == state))
        })
        .await
    };
    wait_for(&node, BackupJobState::Failed).await?;
    bucket.state().denied = None;
    let good = next_backup(&node, 0).await?.backup;

    // At this pace a backup does not end before it is cancelled.
    node.kill();
    node.launch_with(&["backup.bytes_per_second=1"])?;
    let running = wait_for(&node, BackupJobState::Running).await?.backup;
    let script = format!(
        "chatctl backup delete {good} 2> $CHATCTL_STATE.log &
         until grep -q 'waiting for the automatic backup' $CHATCTL_STATE.log; do kill -0 $!; sleep 0.05; done
         chatctl backup delete {running}; wait $!"
    );
    ensure_contains!(
        manual.run(&node, &script)?,
        &format!("backup {good} was deleted")
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn automatic_backups_thin_out_by_default_and_requested_ones_stay() -> Result<()> {
    let members = Members::new(1, 1)?;
    let bucket = Bucket::default();
    let settings = bucket.serve(&members.token_file())?;
    let options = members
        .standalone()
        .set(&settings.each_ref().map(String::as_str));
    let node = Node::start_with(options.set(&[EVERY_SECOND]))?;
    let automatic = next_backup(&node, 0).await?.backup;
    Manual::new(&members).run(&node, "chatctl backup create")?;
    let listed = admin(&node).backups().await?.backups;
    let requested = listed.into_iter().find(|it| it.label.is_empty());
    let requested = requested.context("no requested backup")?.id;
    // The last one is a requested backup whose ID looks automatic.
    for (id, time, suffix) in [
        (&automatic, "0100", "aaaa0000"),
        (&automatic, "0105", "aaaa0000"),
        (&requested, "0101", "00000000"),
        (&requested, "0102", "00000000"),
        (&requested, "0103", "aaaa0000"),
    ] {
        let path = bucket.keys(id).remove(0);
        let manifest = bucket.state().objects[&path].clone();
        let path = path.replace(id, &format!("20200101T{time}00Z-{suffix}"));
        bucket.state().objects.insert(path, manifest);
    }
    let next = next_backup(&node, last_success(&node).await?.number).await?;
    next_backup(&node, next.number).await?;
    let all = ids(&node).await?;
    let old = all
        .iter()
        .filter_map(|it| it.strip_prefix("20200101T")?.get(..4));
    ensure!(old.eq(["0101", "0102", "0103", "0105"]), "{all:?}");
    ensure!(all.contains(&automatic) && all.contains(&requested));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_owner_with_a_verified_backup_expires_those_of_the_cluster_that_it_has_replaced()
-> Result<()> {
    let members = Members::new(1, 1)?;
    let manual = Manual::new(&members);
    let source = Node::start_with(manual.backing_up(&members).with_automatic_backups())?;
    let automatic = next_backup(&source, 0).await?.backup;
    // The ID of a backup has whole seconds.
    manual.run(&source, "sleep 1; chatctl backup create")?;
    let requested = last_success(&source).await?.backup;
    let cluster = admin(&source).backup(&requested).await?.cluster;
    manual.run(&source, "sleep 1; chatctl backup create")?;
    let later = last_success(&source).await?.backup;
    drop(source);

    let restored = format!("restore.backup={requested}");
    let settings = [EVERY_SECOND, "backup.keep_last=1", &restored];
    let node = Node::start_with(manual.replacing(&members).set(&settings))?;
    let first = next_backup(&node, 0).await?;
    next_backup(&node, first.number).await?;
    ensure!(admin(&node).backup_report().await?.role == ClusterRole::Owner);
    ensure!(ids(&node).await?[..3] == [&*automatic, &requested, &later]);

    manual.run(&node, "chatctl backup verify")?;
    eventually(
        &node,
        "the expiry of the source's automatic backup",
        async |_| Ok((ids(&node).await?[0] == requested).then_some(())),
    )
    .await?;
    manual.run(&node, "chatctl backup create")?;
    ensure!(ids(&node).await?[0] == later);
    manual.run(&node, "chatctl backup create --max-age 1s")?;
    ensure!(!ids(&node).await?.contains(&later));
    let segments = manual.folder().join(cluster).join("segments");
    ensure!(!fs::exists(&segments)? || files_below(&segments)?.is_empty());
    Ok(())
}
