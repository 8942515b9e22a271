//! Tests that the status describes what is in the destination, and that encryption does not end by mistake.

use std::{
    fs,
    net::{Ipv4Addr, TcpListener},
};

use anyhow::{Context as _, Result, ensure};
use chat_tests::{
    members::{Members, admin, eventually},
    node::Node,
    wait::TIMEOUT,
};

use super::{KEY, automatic::next_backup, manual::Manual};

/// Checks that both commands name a problem, and that `doctor` calls no backup good.
fn is_reported(manual: &Manual, node: &Node, words: &str) -> Result<()> {
    ensure_contains!(manual.run(node, "chatctl backup status")?, words);
    let doctor = manual.run(node, "chatctl doctor || true")?;
    let is_good = |line: &str| line.starts_with("ok") && line.contains("backup");
    ensure!(
        doctor.contains(words) && !doctor.lines().any(is_good),
        "{doctor}"
    );
    Ok(())
}

fn restart_with(node: &mut Node, settings: &[&str]) -> Result<()> {
    node.kill();
    node.launch_with(settings)?;
    node.wait_ready(TIMEOUT)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_counts_only_while_the_nodes_url_and_key_can_read_it() -> Result<()> {
    let members = Members::new(1, 1)?;
    let manual = Manual::new(&members);
    let url = format!("backup.url={}", manual.folder().display());
    let keys = format!(
        "backup.encryption_keys_file={}",
        manual.keys_file().display()
    );
    fs::write(manual.keys_file(), KEY)?;
    let mut node = Node::prepare(members.standalone().with_automatic_backups())?;
    restart_with(&mut node, &[&url, &keys])?;
    let backup = next_backup(&node, 0).await?.backup;
    let doctor = manual.run(&node, "chatctl doctor")?;
    ensure!(
        doctor
            .lines()
            .any(|it| it.starts_with("ok") && it.contains("newest backup")),
        "{doctor}"
    );

    fs::write(manual.keys_file(), format!("{KEY}-replaced"))?;
    is_reported(&manual, &node, "is encrypted with key")?;
    let state = admin(&node).backup_report().await?.destination;
    ensure!(state.context("no state")?.newest == Some(backup));

    fs::write(manual.keys_file(), KEY)?;
    manual.run(&node, "chatctl backup verify")?;
    restart_with(&mut node, &[&url])?;
    manual.fails(
        &node,
        "chatctl backup create",
        1,
        "must not follow encrypted ones",
    )?;
    ensure!(admin(&node).backups().await?.backups.len() == 1);

    let moved = format!("{url}-moved");
    restart_with(&mut node, &[&moved, "backup.interval_s=0"])?;
    is_reported(&manual, &node, "holds no backup of this cluster")?;
    manual.fails(
        &node,
        "chatctl backup forget-earlier",
        1,
        "no verified backup",
    )?;
    manual.run(&node, "chatctl backup create")?;
    manual.fails(
        &node,
        "chatctl backup forget-earlier",
        1,
        "no verified backup",
    )?;
    ensure_contains!(
        manual.run(&node, "chatctl backup status")?,
        "the last good backup"
    );

    restart_with(&mut node, &[])?;
    is_reported(&manual, &node, "has no backup.url")
}

#[tokio::test(flavor = "multi_thread")]
async fn an_endpoint_that_hangs_is_reported_as_an_error() -> Result<()> {
    let members = Members::new(1, 1)?;
    let silent = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let key_file = members.token_file();
    let node = Node::start_with(members.standalone().with_automatic_backups().set(&[
        "backup.url=s3://bucket",
        &format!("backup.s3_endpoint=http://{}", silent.local_addr()?),
        &format!("backup.s3_access_key_file={}", key_file.display()),
        &format!("backup.s3_secret_key_file={}", key_file.display()),
        super::UNRELATED,
    ]))?;
    // The report does not wait for the look to end.
    ensure!(admin(&node).backup_report().await?.destination.is_none());
    let error = eventually(&node, "the error", async |admin| {
        Ok(admin
            .backup_report()
            .await?
            .destination
            .and_then(|it| it.error))
    });
    ensure_contains!(error.await?, "does not answer in time");
    Ok(())
}
