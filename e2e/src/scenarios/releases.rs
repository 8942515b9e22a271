//! A cluster that is managed only through the values of its Helm release.

use std::time::Duration;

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
    kube::{Pod, consistently, eventually, text},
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

pub(super) fn refused(harness: &mut Harness) -> Result<()> {
    harness.ensure_operator()?;
    let chat = Chat::new(&harness.namespace()?, "chat");
    let mut values = three_pods();
    values["retention"] = json!({"age": "30d"});
    values["listeners"] = json!({"ingress": {"host": "chat.example.com"}});
    chat.release(&values, "--wait")?;
    let pods = chat.wait_healthy()?;
    let is_public =
        || Ok::<_, anyhow::Error>(chat.kube.get("service/chat")?["spec"]["type"] == "NodePort");
    let retention = chat.chatctl("cluster retention")?;

    values["retention"] = json!({"age": "60d"});
    values["listeners"] = json!({"service": {"type": "NodePort"}});
    let refused = chat.release(&values, "--wait --set settings.edge.max_conections=5");
    ensure!(refused.is_err(), "the release counts as deployed");
    consistently(Duration::from_secs(10), || {
        ensure!(
            !is_public()? && chat.kube.list("ingresses")?.len() == 1,
            "the exposure has changed"
        );
        Ok(())
    })?;
    let limits = |printed: &str| printed.lines().next().map(str::to_owned);
    ensure!(
        limits(&chat.chatctl("cluster retention")?) == limits(&retention),
        "retention has changed"
    );

    chat.release(&values, "")?;
    eventually("the Service to be public", || {
        ensure!(is_public()?, "it is internal");
        Ok(())
    })?;
    let is_old = |pod: &Pod| pods.iter().any(|old| old.uid == pod.uid);
    ensure!(
        !chat.pods()?.iter().any(is_old),
        "a pod without TLS is public"
    );
    chat.wait_healthy()?;
    ensure!(
        chat.kube.list("ingresses")?.is_empty(),
        "the Ingress is left"
    );
    Ok(())
}

pub(super) fn moved_destination(harness: &mut Harness) -> Result<()> {
    let (mut bucket, mut values) = documented_values(harness)?;
    values["backup"] = example(BACKUP_PAGE, "backup", &bucket)?;
    let chat = create(harness, &values)?;
    chat.wait_for("RestoreReady", true, "")?;
    chat.wait_healthy()?;
    chat.as_user("alice", "send bob before-the-move")?;

    values["backup"]["destination"]["url"] = "s3://chat/new".into();
    values["bootstrap"]["source"]["url"] = "s3://chat/new".into();
    chat.release(&values, "--wait")?;
    chat.wait_for("RestoreReady", true, "")?;
    chat.wait_for("BackupHealthy", true, "")?;
    let newest = chat.get()?["status"]["backup"]["lastSuccess"]["id"].take();
    ensure!(
        chat.chatctl("backup list")?.contains(text(&newest)),
        "the destination lacks {newest}"
    );
    chat.wait_for("DataLeftBehind", true, "forget-earlier")?;

    let chosen = send_and_back_up(&chat, "before-the-time")?;
    let started = chat.kube.get("chatbackup/before-upgrade")?["status"]["startedAt"].take();
    send_and_back_up(&chat, "after-the-time")?;
    println!("{}", chat.kube.kubectl("get chatclusters,chatbackups")?);
    bucket.server.stop();
    chat.wait_for("RestoreReady", false, "cannot read")?;
    bucket.server.restart()?;
    delete_namespace(&chat)?;

    values["bootstrap"]["backup"] = started;
    let chat = create(harness, &values)?;
    chat.wait_for("Copy", true, &chosen)?;
    let history = wait_for_message(&chat, "before-the-time")?;
    ensure!(
        history.contains("before-the-move") && !history.contains("after-the-time"),
        "{history}"
    );
    Ok(())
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
    // An automatic backup could fall between two lists that a scenario compares.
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
