//! A cluster that is managed only through the values of its Helm release.

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use super::{
    backup::{BACKUP_PAGE, MEDIA_PAGE, RESTORE_PAGE, back_up, create, delete_namespace, example},
    needs_local,
};
use crate::{
    bucket::Bucket,
    chat::Chat,
    harness::{Harness, three_pods},
    kube::eventually,
};

pub(super) fn rollback(harness: &mut Harness) -> Result<()> {
    harness.ensure_operator()?;
    let chat = Chat::new(&harness.namespace()?, "chat");
    let mut values = three_pods();
    values["shards"] = json!({"count": 4});
    // The volumes of the local cluster share a disk that may be nearly full.
    values["scaleIn"] = json!({"minFreePercent": 0});
    chat.release(&values, "--wait")?;
    chat.expect("Ready", true)?;
    let clients = harness.clients(&chat)?;

    for (flags, state, condition, cause) in [
        (
            "settings.edge.max_conections=5",
            "Failed",
            "Stalled",
            "max_conections",
        ),
        (
            "version=0.0.0 --timeout=10s",
            "InProgress",
            "UpgradeBlocked",
            "cannot pull",
        ),
        (
            "resources.requests.cpu=6400 --timeout=10s",
            "InProgress",
            "UpgradeBlocked",
            "cannot be scheduled",
        ),
        (
            "settings.log.stop_free_bytes=1000Gi --timeout=10s",
            "InProgress",
            "Degraded",
            "disk is full",
        ),
    ] {
        let failure = chat
            .release(&values, &format!("--wait --set {flags}"))
            .err();
        let failure = failure.with_context(|| format!("{flags} counts as deployed"))?;
        ensure!(failure.to_string().contains(state), "{failure}");
        chat.wait_for(condition, true, cause)?;
        chat.kube.helm("rollback chat --wait")?;
        chat.expect("Progressing", false)?;
    }

    let pods = chat.wait_healthy()?;
    chat.release(
        &values,
        "--wait --set replicas=5,shards.count=8,storage.size=2Gi",
    )?;
    ensure!(
        chat.observed()?["status"]["shardCount"] == 8,
        "Helm did not wait for the split"
    );
    chat.kube.helm("rollback chat --wait")?;
    ensure!(
        chat.pods()?.len() == 3,
        "Helm did not wait for the scale-in"
    );
    chat.wait_for("FieldsIgnored", true, "its 8 shards")?;
    chat.wait_for("FieldsIgnored", true, "keep 2Gi")?;
    clients.finish()?;
    chat.expect_untouched(&pods)
}

pub(super) fn rehearsal(harness: &mut Harness) -> Result<()> {
    let (_bucket, mut values) = documented_values(harness)?;
    let source = create(harness, &values)?;
    let older = send_and_back_up(&source, "first")?;
    send_and_back_up(&source, "second")?;
    let backups = source.chatctl("backup list")?;

    values["bootstrap"]["backup"] = older.as_str().into();
    values["backup"]["requestedAt"] = "in the copy".into();
    let copy = create(harness, &values)?;
    let pods = copy.wait_healthy()?;
    copy.wait_for("Copy", true, &older)?;
    copy.wait_for("BackupHealthy", false, "takes no backups")?;
    ensure!(
        !wait_for_message(&copy, "first")?.contains("second"),
        "the newer backup was restored"
    );
    for line in ["backup create", &format!("backup delete {older}")] {
        let refusal = copy
            .chatctl(line)
            .err()
            .context("the copy changed the backups")?;
        ensure!(format!("{refusal:#}").contains("copy"), "{refusal:#}");
    }

    copy.release(&values, "--wait --set bootstrap.mode=Replacement")?;
    copy.wait_for("Copy", true, "until its source has stopped")?;
    ensure!(
        source.chatctl("backup list")? == backups,
        "the backups have changed"
    );
    delete_namespace(&source)?;
    copy.wait_for("Copy", false, "replaced")?;
    back_up(&copy)?;
    copy.expect_untouched(&pods)
}

pub(super) fn lost_namespace(harness: &mut Harness) -> Result<()> {
    let (_bucket, mut values) = documented_values(harness)?;
    let mut required = values.clone();
    required["bootstrap"]["optional"] = false.into();
    let chat = create(harness, &required)?;
    chat.wait_for("Progressing", false, "spec.bootstrap.optional")?;
    chat.release(&values, "--wait")?;
    send_and_back_up(&chat, "first")?;
    chat.as_user("alice", "send bob only-on-the-volumes")?;

    chat.kube
        .helm("uninstall chat --cascade=foreground --wait")?;
    chat.release(&values, "--wait")?;
    wait_for_message(&chat, "only-on-the-volumes")?;
    let newest = send_and_back_up(&chat, "last")?;
    delete_namespace(&chat)?;

    let chat = create(harness, &values)?;
    chat.wait_for("Copy", true, &newest)?;
    chat.release(&values, "--wait --set bootstrap.mode=Replacement")?;
    chat.wait_for("Copy", false, &newest)?;
    ensure!(
        chat.get()?["status"]["restore"]["backup"] == newest,
        "the status names another backup"
    );
    wait_for_message(&chat, "last")?;
    send_and_back_up(&chat, "restored")?;
    chat.expect("ForeignBackups", false)?;
    delete_namespace(&chat)?;

    values["bootstrap"] = json!({});
    let chat = create(harness, &values)?;
    chat.wait_for("Progressing", false, "confirm-empty-start")?;
    chat.confirm("Progressing", false)?;
    chat.wait_for("ForeignBackups", true, "other clusters")
}

/// The values of the manual for media files, backups and a restore, and their bucket.
fn documented_values(harness: &mut Harness) -> Result<(Bucket, Value)> {
    needs_local(harness, "runs an S3 server beside it")?;
    let bucket = Bucket::start(&harness.kube)?;
    harness.ensure_operator()?;
    let mut values = three_pods();
    for (page, field) in [
        (MEDIA_PAGE, "media"),
        (BACKUP_PAGE, "backup"),
        (RESTORE_PAGE, "bootstrap"),
    ] {
        values[field] = example(page, field, &bucket)?;
    }
    // A daily backup could fall between two lists that a scenario compares.
    values["backup"]["schedule"] = "0 2 29 2 *".into();
    Ok((bucket, values))
}

/// Returns the ID of a backup that holds the message.
fn send_and_back_up(chat: &Chat, message: &str) -> Result<String> {
    chat.wait_healthy()?;
    chat.as_user("alice", &format!("send bob {message}"))?;
    back_up(chat)
}

/// Returns the history that contains the message.
fn wait_for_message(chat: &Chat, message: &str) -> Result<String> {
    eventually(message, || {
        let history = chat.as_user("bob", "history alice")?;
        ensure!(history.contains(message), "{history}");
        Ok(history)
    })
}
