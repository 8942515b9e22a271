//! Tests online backups and restores with real nodes, in a folder and on a real S3 server. The settings
//! and commands come from `docs/operations/backup.md`.

mod automatic;
mod copies;
mod damage;
mod destination;
mod encryption;
mod erasures;
mod fixture;
mod frequent;
mod imports;
mod integrity;
mod left_behind;
mod load;
mod manual;
mod media;
mod mounts;
mod promotion;
mod removals;
mod retention;
mod split;
mod times;
mod versions;

use std::{
    fs, io,
    net::Ipv4Addr,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};
use chat_admin::{BackupJobState, BackupRequest};
use chat_tests::{
    members::{Members, admin, eventually, settled},
    node::{Node, Options, all_ready},
    port::own_port,
    s3::S3Server,
    wait::TIMEOUT,
};

use self::{
    load::Load,
    manual::{Manual, with_settings},
};
use super::backend::Api;

const KEY: &str = "an-encryption-key-for-the-tests-only";
/// For a source that is stopped before its restore, which waits this long.
const SHORT_LEASE: &str = "backup.lease_s=1";
const REPLACEMENT: &str = "restore.mode=replacement";
/// For a second store beside the first one.
const UNRELATED: &str = "allow_empty_start=true";

/// The files below a folder, without the leases, which change all the time.
fn files_below(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = chat_tests::disk::files_below(folder)?;
    files.retain(|it| !it.starts_with(folder.join("owners")));
    Ok(files)
}

/// Starts a node with a server API.
fn with_api(options: Options) -> Result<(Node, Api)> {
    let address = (Ipv4Addr::LOCALHOST, own_port()?).into();
    let node = Node::start_with(options.set(&[&format!("api.listen={address}")]))?;
    let api = Api {
        address,
        key: "chatd_dev".into(),
        app: "default".into(),
        folder: node.folder().into(),
    };
    Ok((node, api))
}

fn erase(api: &Api, user: &str) {
    api.put(&format!("/users/{user}"), serde_json::json!({}));
    api.post(&format!("/users/{user}/erasures"), serde_json::json!({}));
}

async fn last_success(node: &Node) -> Result<chat_admin::BackupJob> {
    let status = admin(node).backup_status().await?;
    status.last_success.context("no backup")
}

/// Starts a node that must refuse to run, and checks its reason.
fn refuses_to_start(options: Options, words: &str) -> Result<()> {
    let mut node = Node::spawn(options)?;
    let (status, log) = (node.wait_exit(TIMEOUT)?, node.log());
    ensure!(!status.success() && log.contains(words), "{words}: {log}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_under_load_survives_its_leader_and_restores_three_nodes_into_one() -> Result<()> {
    let mut members = Members::new(4, 3)?;
    let manual = Manual::new(&members);
    // Another node resumes each upload, with salts of its own.
    fs::write(manual.keys_file(), KEY)?;
    members.options = with_settings(members.options.clone(), &manual.settings("Encrypt backups"));
    // At this pace a node uploads one piece, so no backup ends before the nodes are restarted.
    members.options.arguments = vec!["--set=backup.bytes_per_second=1".into()];
    let mut nodes = members.bootstrap(3).await?;
    let load = Load::begin(&nodes).await?;

    let cancelled = admin(&nodes[0])
        .create_backup(&BackupRequest::default())
        .await?;
    let output = manual.run(
        &nodes[1],
        &format!("chatctl backup delete {}", cancelled.backup),
    )?;
    ensure_contains!(output, "was cancelled");

    let acknowledged = load.advances().await?;
    let request = BackupRequest {
        label: "nightly".into(),
        ..BackupRequest::default()
    };
    let job = admin(&nodes[1]).create_backup(&request).await?;
    manual.fails(
        &nodes[2],
        "chatctl backup create",
        1,
        "only one job runs at a time",
    )?;
    ensure!(admin(&nodes[2]).create_backup(&request).await?.number == job.number);
    let leader = eventually(&nodes[0], "the first uploads", async |admin| {
        let job = admin.backup_status().await?.job.context("no job")?;
        let leader = admin.overview().await?.groups.remove(0).leader;
        Ok(leader.filter(|_| job.total_bytes > 0))
    });
    let leader = leader.await?;
    load.advances().await?;
    let first = nodes
        .iter()
        .position(|it| it.number().is_ok_and(|id| id == leader));
    nodes.swap(0, first.context("no leader")?);
    for node in &mut nodes {
        node.kill();
        node.options_mut().arguments.clear();
        node.restart()?;
    }
    let ended = eventually(&nodes[0], "the backup", async |admin| {
        Ok(admin
            .backup_status()
            .await?
            .job
            .filter(|it| it.ended_ms.is_some()))
    });
    let ended = ended.await?;
    ensure!(
        (ended.number, ended.state) == (job.number, BackupJobState::Succeeded),
        "{ended:?}"
    );
    let metric = format!(
        "chatd_backup_last_success_timestamp_seconds {}\n",
        job.started_ms / 1_000
    );
    eventually(&nodes[1], "the metric", async |admin| {
        Ok(admin.metrics().await?.text.contains(&metric).then_some(()))
    })
    .await?;
    let device = load.end().await?;
    drop(nodes);

    let mut node = Node::start_with(manual.restoring(&members))?;
    load::gets_gap(&node, device).await?;
    load::is_restored(&node, &acknowledged).await?;
    node.kill();
    fs::remove_dir_all(manual.folder())?;
    node.restart()?;
    load::is_restored(&node, &acknowledged).await
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_on_s3_outlive_its_failures_and_restore_one_node_into_three() -> Result<()> {
    let Some(mut s3) = S3Server::start() else {
        return Ok(());
    };
    let old = Members::new(3, 1)?;
    let manual = Manual::new(&old);
    let (settings, secret) = manual.s3_settings(&s3)?;
    let mut node = Node::start_with(with_settings(old.standalone(), &settings))?;
    let load = Load::begin(std::slice::from_ref(&node)).await?;
    let acknowledged = load.advances().await?;
    manual.run(&node, "chatctl backup create")?;
    let device = load.end().await?;

    s3.set_full(true)?;
    manual.fails(&node, "chatctl backup create", 1, "full")?;
    s3.set_full(false)?;
    fs::write(&secret, "wrong")?;
    manual.fails(&node, "chatctl backup create", 1, "credentials")?;
    let mut members = Members::new(1, 4)?;
    let restore = format!(
        "{settings}restore: {{url: '{}', mode: replacement}}\n",
        s3.url("production")
    );
    refuses_to_start(with_settings(members.standalone(), &restore), "credentials")?;
    fs::write(&secret, s3.secret_key())?;
    let output = manual.run(&node, "chatctl backup verify; chatctl backup status")?;
    ensure_contains!(output, "is intact", "was not created");
    node.kill();

    members.options = with_settings(members.options.clone(), &restore);
    let waiting = (0..3).map(|index| members.waiting(index));
    let mut nodes = futures_util::future::try_join_all(waiting).await?;
    let names = (0..3).map(|index| format!("NODE_{}={}\n", index + 1, members.address(index)));
    let script = names.collect::<String>() + &manual.commands("Restore");
    // On a busy machine a node may miss the discovery's timeout, and the command is idempotent.
    eventually(&nodes[0], "the bootstrap", async |_| {
        manual.run(&nodes[0], &script).map(Some)
    })
    .await?;
    all_ready(&mut nodes)?;
    load::gets_gap(&nodes[1], device).await?;
    load::is_restored(&nodes[2], &acknowledged).await?;
    let placement = settled(&nodes[0]).await?;
    ensure!(placement.shards.len() == 4 && placement.shards.iter().all(|it| it.voters.len() == 3));
    let output = manual.run(
        &nodes[0],
        "chatctl backup create --keep-last 1; chatctl audit --replicas",
    )?;
    ensure!(
        admin(&nodes[0]).backups().await?.backups.len() == 2,
        "the old cluster's backup stays: {output}"
    );

    // Neither a restart nor a new node needs the bucket.
    s3.stop();
    nodes[1].kill();
    nodes[1].restart()?;
    let mut added = members.add(&nodes[0], 3).await?;
    added.kill();
    added.restart()?;
    load::is_restored(&added, &acknowledged).await?;
    node.restart()?;
    manual.fails(&node, "chatctl backup create", 1, "unreachable")?;
    ensure!(admin(&node).readiness().await?.ready);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_are_incremental_and_expire_and_damage_is_named() -> Result<()> {
    let members = Members::new(2, 1)?;
    let manual = Manual::new(&members);
    let mut node = Node::start_with(manual.backing_up(&members))?;
    let restore = manual.restoring(&members);
    fs::create_dir_all(manual.folder())?;
    refuses_to_start(restore.clone(), "holds no backup")?;
    let load = Load::begin(std::slice::from_ref(&node)).await?;
    let acknowledged = load.advances().await?;
    load.end().await?;
    let output = manual.run(&node, &manual.commands("Take a backup"))?;
    ensure_contains!(output, "is complete", "is intact");
    let first = last_success(&node).await?;
    ensure!(first.uploaded_bytes == first.total_bytes && first.total_bytes > 0);

    let orphan = files_below(manual.folder())?
        .pop()
        .context("no object")?
        .with_extension("99");
    fs::write(&orphan, "left by a failed backup")?;
    manual.run(
        &node,
        "chatctl backup create; chatctl backup create --keep-last 2",
    )?;
    let third = last_success(&node).await?;
    ensure!(
        third.uploaded_bytes * 4 < first.uploaded_bytes,
        "{first:?} {third:?}"
    );
    let kept = admin(&node).backups().await?.backups;
    ensure!(
        kept.len() == 2 && kept[0].id != first.backup && !orphan.exists(),
        "{kept:?}"
    );
    let delete = manual.commands("Expire and delete backups");
    manual.run(
        &node,
        &format!("BACKUP={}\n{delete}\nchatctl backup verify", kept[0].id),
    )?;
    manual.fails(&node, "chatctl backup delete ../x", 1, "holds no backup")?;
    manual.fails(&node, "chatctl backup delete latest", 1, "by its ID")?;

    let files = files_below(manual.folder())?;
    let manifest = files
        .iter()
        .find(|it| it.to_string_lossy().contains("/backups/2"));
    let manifest = manifest.context("no manifest")?;
    let text = fs::read_to_string(manifest)?;
    fs::write(manifest, text.replace(r#"{"format":2,"#, r#"{"format":3,"#))?;
    manual.fails(&node, "chatctl backup verify", 5, "newer format 3")?;
    refuses_to_start(restore.clone(), "newer format 3")?;
    fs::write(manifest, text)?;

    let piece = files.last().context("no object")?;
    let (name, bytes) = (
        piece.file_name().context("no name")?.to_string_lossy(),
        fs::read(piece)?,
    );
    fs::remove_file(piece)?;
    manual.fails(&node, "chatctl backup verify", 5, &format!("{name} in"))?;
    refuses_to_start(restore.clone(), "is missing")?;
    let mut flipped = bytes.clone();
    flipped[40] ^= 1;
    fs::write(piece, flipped)?;
    manual.fails(&node, "chatctl backup verify", 5, "is corrupt")?;
    // Half of a backup is never served, and the restore continues once the object is intact.
    let data = Some(members.folder().join("restored"));
    let interrupted = |options| Options {
        data: data.clone(),
        ..options
    };
    refuses_to_start(interrupted(restore.clone()), "corrupt segment")?;
    refuses_to_start(interrupted(members.standalone()), "is not complete")?;
    fs::write(piece, bytes)?;
    load::is_restored(
        &Node::start_with(interrupted(restore.clone()))?,
        &acknowledged,
    )
    .await?;

    node.kill();
    let over_data = Options {
        data: Some(node.data().to_owned()),
        ..restore
    };
    refuses_to_start(over_data, "never replaces existing data")?;
    node.restart()?;
    load::is_restored(&node, &acknowledged).await?;
    manual.run(&node, &format!("chatctl backup delete {}", third.backup))?;
    let left = files_below(manual.folder())?;
    ensure!(left.is_empty(), "{left:?}");
    node.kill();
    let snapshot = manual.commands("Disk snapshots");
    manual.run(
        &node,
        &snapshot.replace("/var/lib/chatd", &node.data().to_string_lossy()),
    )?;
    Ok(())
}
