//! The conditions about backups follow what the nodes find in the destination.

use serde_json::{Value, json};

use crate::{
    apps::config,
    backups::{automatic_backup, bucket, end_backup, with_keys},
    rig::{Rig, named},
};

fn at(prefix: &str) -> Value {
    json!({"backup": {"destination": bucket(prefix)}, "bootstrap": {"source": bucket(prefix), "optional": true}})
}

fn conditions(rig: &Rig) -> [String; 2] {
    ["BackupHealthy", "RestoreReady"].map(|it| rig.condition(it))
}

const GREEN: [&str; 2] = ["True BackupSucceeded", "True BackupReadable"];

/// A cluster with one encrypted backup.
async fn encrypted(runs_previous_release: bool) -> Rig {
    let mut rig = with_keys(at("backups")).await;
    rig.world().runs_previous_release = runs_previous_release;
    rig.put("secrets", "keys", json!({"data": {"keys": "b2xk"}}));
    let keys = json!({"encryptionKeysSecretRef": {"name": "keys", "key": "keys"}});
    rig.change(json!({"backup": keys})).await;
    assert_eq!(conditions(&rig), ["Unknown NoBackupYet"; 2]);
    automatic_backup(&mut rig).await;
    assert_eq!(conditions(&rig), GREEN);
    rig
}

#[tokio::test]
async fn a_moved_or_unreachable_destination_and_a_replaced_key_are_not_green() {
    for runs_previous_release in [false, true] {
        let mut rig = encrypted(runs_previous_release).await;
        rig.set(&at("new"));
        rig.turn().await;
        assert_eq!(conditions(&rig), ["Unknown WaitingForRestart"; 2]);
        rig.settle().await;
        assert_eq!(conditions(&rig), ["Unknown NoBackupYet"; 2]);
        assert!(rig.status()["backup"]["lastSuccess"].is_null());
        automatic_backup(&mut rig).await;
        assert_eq!(conditions(&rig), GREEN);

        rig.put("secrets", "keys", json!({"data": {"keys": "bmV3"}}));
        rig.settle().await;
        assert_eq!(conditions(&rig), ["False DestinationUnreadable"; 2]);
        automatic_backup(&mut rig).await;
        assert_eq!(conditions(&rig), GREEN);

        let down = json!({"endpoint": "https://down.example.com"});
        rig.change(json!({"backup": {"destination": down}, "bootstrap": {"source": down}}))
            .await;
        rig.assert_condition("RestoreReady", "False DestinationUnreadable", "unreachable");
        assert_eq!(rig.status()["problem"], "DestinationUnreadable");
    }
}

#[tokio::test]
async fn with_a_schedule_a_new_destination_gets_a_backup_at_once() {
    let mut spec = at("backups");
    spec["backup"]["schedule"] = "@daily".into();
    let mut rig = with_keys(spec).await;
    end_backup(&mut rig, None).await;
    rig.change(at("new")).await;
    end_backup(&mut rig, Some("the bucket does not exist")).await;
    assert_eq!(rig.world().backup_requests.len(), 2);
    rig.after_minutes(10).await;
    end_backup(&mut rig, None).await;
    assert_eq!(conditions(&rig), GREEN);
    assert_eq!(rig.world().backup_requests.len(), 3);
    let interval_s = |rig: &Rig| rig.world().backup_interval_s(&named("pods", "chat-0"));
    assert_eq!(interval_s(&rig), 0);
    rig.change(json!({"backup": {"schedule": null}})).await;
    assert_eq!(interval_s(&rig), 300);
}

#[tokio::test]
async fn without_a_schedule_the_nodes_get_the_limits_and_are_soon_overdue() {
    let mut spec = at("backups");
    spec["backup"]["retention"] = json!({"count": 5, "age": "2d"});
    let mut rig = with_keys(spec).await;
    let settings = config(&rig)["backup"].take();
    assert_eq!(
        json!([settings["keep_last"], settings["max_age_s"]]),
        json!([5, 172_800])
    );
    automatic_backup(&mut rig).await;
    rig.after_minutes(19).await;
    assert_eq!(conditions(&rig), GREEN);
    rig.after_minutes(2).await;
    assert_eq!(rig.condition("BackupHealthy"), "False BackupOverdue");
    assert!(rig.world().backup_requests.is_empty());
}

#[tokio::test]
async fn clear_backups_do_not_follow_encrypted_ones_in_one_destination() {
    let mut rig = encrypted(false).await;
    let restarts = rig.restarts().len();
    rig.change(json!({"backup": {"encryptionKeysSecretRef": null}}))
        .await;
    rig.assert_condition("Stalled", "True EncryptionRemoved", "choose another");
    assert_eq!(rig.restarts().len(), restarts);
    rig.change(at("clear")).await;
    assert_eq!(rig.condition("Progressing"), "False Complete");
}

#[tokio::test]
async fn a_copy_answers_a_request_for_a_backup() {
    let mut rig = with_keys(at("backups")).await;
    rig.world().backup_report.read_only = Some("this cluster is a copy".into());
    rig.change(json!({"backup": {"requestedAt": "now"}})).await;
    assert_eq!(rig.status()["backup"]["requestedAt"], "now");
    assert_eq!(rig.condition("BackupHealthy"), "False DestinationReadOnly");
}

#[tokio::test]
async fn a_source_with_an_untried_ca_is_not_known_to_be_readable() {
    let mut rig = encrypted(false).await;
    let ca = json!({"caSecretRef": {"name": "keys", "key": "keys"}});
    rig.change(json!({"bootstrap": {"source": ca}})).await;
    assert_eq!(rig.condition("RestoreReady"), "Unknown NotChecked");
}

#[tokio::test]
async fn a_backup_whose_erasures_need_another_key_is_not_readable() {
    let mut rig = encrypted(false).await;
    rig.world().begin_backup("");
    end_backup(&mut rig, Some("KEY_NEEDED: a restore needs another key")).await;
    rig.assert_condition("RestoreReady", "False DestinationUnreadable", "another key");
    rig.world().begin_backup("");
    rig.settle().await;
    assert_eq!(rig.condition("RestoreReady"), "False DestinationUnreadable");
    end_backup(&mut rig, Some("a timeout")).await;
    rig.assert_condition("RestoreReady", "False DestinationUnreadable", "a timeout");
    automatic_backup(&mut rig).await;
    assert_eq!(conditions(&rig), GREEN);
}

#[tokio::test]
async fn a_replaced_key_makes_the_listed_backups_unreadable() {
    let mut rig = encrypted(false).await;
    for (key, phase) in [("bmV3", "Unreadable"), ("b2xk", "Completed")] {
        rig.put("secrets", "keys", json!({"data": {"keys": key}}));
        rig.settle().await;
        assert_eq!(rig.get("chatbackups", "chat-b1")["status"]["phase"], phase);
    }
}

#[tokio::test]
async fn backups_follow_the_accepted_schedule_while_a_spec_is_refused() {
    for backup in [
        json!({"schedule": "@yearly"}),
        json!({"destination": bucket("other"), "requestedAt": "now"}),
        Value::Null,
    ] {
        let mut spec = at("backups");
        spec["backup"]["schedule"] = "@hourly".into();
        let mut rig = with_keys(spec).await;
        end_backup(&mut rig, None).await;
        let settings = json!({"edge": {"no_such_setting": 1}});
        rig.change(json!({"backup": backup, "settings": settings}))
            .await;
        assert_eq!(rig.condition("SpecValid"), "False InvalidSettings");
        assert_eq!(rig.world().backup_requests.len(), 1, "{backup}");
        rig.after_minutes(60).await;
        assert_eq!(rig.world().backup_requests.len(), 2, "{backup}");
        end_backup(&mut rig, None).await;
        rig.assert_condition("BackupHealthy", "Unknown SpecNotAccepted", "b2");
        rig.change(json!({"reconcile": "Paused"})).await;
        assert!(
            !rig.condition("BackupHealthy").starts_with("True"),
            "{backup}"
        );
    }
}

#[tokio::test]
async fn a_refused_first_destination_leaves_the_cluster_without_backups() {
    let mut rig = with_keys(json!({})).await;
    let mut spec = at("backups");
    spec["settings"] = json!({"edge": {"no_such_setting": 1}});
    rig.change(spec).await;
    assert_eq!(rig.condition("BackupHealthy"), "False NoBackups");
}
