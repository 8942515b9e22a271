//! Upgrades the operator and then a cluster of the previous release, with the steps of the changelog.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use serde_json::json;

use super::backup::{BACKUP_PAGE, MEDIA_PAGE, RESTORE_PAGE, back_up, example, run_commands};
use crate::{
    bucket::Bucket,
    chat::Chat,
    harness::{Harness, three_pods},
    kube::{consistently, eventually},
    skip::Skip,
};

pub(super) fn run(harness: &mut Harness) -> Result<()> {
    let images = harness.images.clone();
    let (Some(tag), Some(sources)) = (&images.previous_tag, &images.previous_sources) else {
        bail!(Skip(
            "only the local cluster has the images of the previous release".into()
        ));
    };
    let chart = |name: &str| format!("{}/charts/{name}", sources.display());
    harness.install_other_operator(&chart("chat-operator"), tag)?;
    let bucket = Bucket::start(&harness.kube)?;
    let mut values = three_pods();
    values["version"] = tag.as_str().into();
    values["backup"] = example(BACKUP_PAGE, "backup", &bucket)?;
    values["backup"]["schedule"] = "0 2 * * *".into();
    values["backup"]["retention"] = json!({"count": 14, "age": "30d"});
    values["media"] = example(MEDIA_PAGE, "media", &bucket)?;
    values["bootstrap"] = example(RESTORE_PAGE, "bootstrap", &bucket)?;
    let chat = Chat::new(&harness.namespace()?, "chat");
    run_commands(&chat.kube, "create secret")?;
    chat.release_chart(&chart("chat-cluster"), &values, "--wait")?;
    let pods = chat.wait_healthy()?;
    chat.wait_for("BackupHealthy", true, "")?;
    chat.as_user("ann", "send bea before-the-upgrade")?;
    let old_level = feature_level(&chat)?;
    let clients = harness.clients(&chat)?;

    harness.ensure_operator()?;
    eventually("the new operator's status", || {
        ensure!(
            chat.get()?["status"]["acceptedGeneration"].is_number(),
            "it is the old one"
        );
        chat.healthy()
    })?;
    consistently(Duration::from_secs(20), || {
        chat.healthy()?;
        chat.expect_untouched(&pods)
    })?;
    back_up(&chat)?;

    values["version"] = images.tag.as_str().into();
    chat.release(&values, "")?;
    chat.wait_rolled(&pods)?;
    eventually("the finalization", || {
        ensure!(
            feature_level(&chat)? > old_level,
            "the level is the old one"
        );
        Ok(())
    })?;
    values["backup"] = example(BACKUP_PAGE, "backup", &bucket)?;
    chat.release(&values, "--wait")?;
    // The next backup is due five minutes after the one before the finalization, which one wait does not cover.
    consistently(Duration::from_secs(60), || chat.healthy().map(drop))?;
    eventually("an automatic backup", || {
        let backups = chat.chatctl("backup list")?;
        ensure!(backups.contains("automatic"), "{backups}");
        Ok(())
    })?;
    chat.wait_for("BackupHealthy", true, "")?;
    chat.wait_for("RestoreReady", true, "")?;
    chat.wait_for("DataLeftBehind", false, "")?;
    chat.wait_healthy()?;
    let history = chat.as_user("bea", "history ann")?;
    ensure!(history.contains("before-the-upgrade"), "{history}");
    clients.finish().map(drop)
}

fn feature_level(chat: &Chat) -> Result<u64> {
    let level = chat.get()?["status"]["featureLevel"].as_u64();
    level.context("the status has no feature level")
}
