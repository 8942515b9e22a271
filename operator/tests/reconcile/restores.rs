//! `spec.bootstrap` over empty volumes, over half of a backup and over data, and the role of a restored cluster.

use chat_admin::ClusterRole;
use serde_json::{Value, json};

use crate::{
    apps::config,
    backups::{bucket, with_keys},
    rig::Rig,
};

fn bootstrap(mut fields: Value) -> Value {
    fields["source"] = bucket("backups");
    json!({"reconcile": null, "bootstrap": fields})
}

async fn not_started() -> Rig {
    with_keys(json!({"reconcile": "Paused"})).await
}

#[tokio::test]
async fn kept_volumes_are_adopted_and_no_pod_is_told_to_restore_over_them() {
    let mut rig = with_keys(json!({})).await;
    rig.delete_cluster().await;
    rig.set(&bootstrap(json!({})));
    rig.reconcile().await;
    rig.assert_condition("FieldsIgnored", "True Irreversible", "spec.bootstrap");
    assert!(rig.images().is_empty());
    rig.settle().await;
    assert!(config(&rig)["restore"].is_null());
    for spec in [
        bootstrap(json!({"optional": true})),
        json!({"bootstrap": null}),
    ] {
        rig.change(spec).await;
        assert_eq!(rig.condition("Progressing"), "False Complete");
        assert_eq!(rig.condition("FieldsIgnored"), "False NothingIgnored");
    }
    assert!(rig.restarts().is_empty());
}

#[tokio::test]
async fn a_cluster_that_an_earlier_operator_restored_keeps_its_revision() {
    let mut spec = bootstrap(json!({}));
    spec["backup"] = json!({"destination": bucket("backups")});
    let rig = with_keys(spec).await;
    let pod = rig.get("pods", "chat-0");
    let hashes =
        ["chat.dev/revision", "chat.dev/config"].map(|it| &pod["metadata"]["annotations"][it]);
    // The operator of 0.1.5 gives this spec these hashes.
    assert_eq!(hashes, ["ce1226b2ec", "chat-config-c222a53502"]);
    assert!(rig.restarts().is_empty());
}

#[tokio::test]
async fn a_restored_cluster_is_never_told_to_restore_another_backup() {
    let mut rig = with_keys(bootstrap(json!({"backup": "b7"}))).await;
    rig.world().backup_report.restored_backup = Some("b7".into());
    rig.change(bootstrap(json!({"backup": "b8"}))).await;
    assert!(config(&rig)["restore"].is_null());
    rig.assert_condition("FieldsIgnored", "True Irreversible", "b8");
    rig.change(bootstrap(json!({"backup": "b7"}))).await;
    assert_eq!(rig.condition("FieldsIgnored"), "False NothingIgnored");
    assert_eq!(rig.restarts().len(), 3);
}

#[tokio::test]
async fn an_unfinished_restore_survives_a_reinstall_and_can_accept_a_loss() {
    let mut rig = not_started().await;
    rig.world().is_restoring = true;
    rig.change(bootstrap(json!({"backup": "b7"}))).await;
    rig.delete_cluster().await;
    rig.change(bootstrap(json!({"backup": "b8"}))).await;
    rig.assert_condition("SpecValid", "False RestoreUnfinished", "b7");
    assert!(rig.images().is_empty());

    rig.world().unschedulable = ["chat-0", "chat-1", "chat-2"].map(String::from).into();
    rig.change(bootstrap(json!({"backup": "b7"}))).await;
    rig.change(bootstrap(
        json!({"acceptLoss": {"shards": [2, 5], "erasures": true}}),
    ))
    .await;
    assert_eq!(config(&rig)["restore"]["accept_loss"], "2,5,erasures");
    for pod in rig.names("pods") {
        rig.world().unschedulable.remove(&pod);
        rig.settle().await;
    }
    rig.world().is_restoring = false;
    rig.settle().await;
    assert_eq!(rig.condition("Progressing"), "False Complete");
    assert!(rig.restarts().is_empty());
}

#[tokio::test]
async fn a_missing_backup_is_named_and_the_restore_can_become_optional() {
    let mut rig = not_started().await;
    rig.world().bootstrap_refusal =
        Some("the backup cannot be restored: s3://chat/backups holds no backup");
    rig.change(bootstrap(json!({}))).await;
    rig.assert_condition(
        "Progressing",
        "False RestoreFailed",
        "spec.bootstrap.optional",
    );
    rig.change(bootstrap(json!({"optional": true}))).await;
    rig.world().bootstrap_refusal = None;
    rig.settle().await;
    assert_eq!(config(&rig)["restore"]["optional"], true);
    assert_eq!(rig.condition("Progressing"), "False Complete");
}

#[tokio::test]
async fn a_copy_takes_no_backup_until_the_spec_promotes_it() {
    let mut rig = not_started().await;
    rig.world().backup_report.role = ClusterRole::Copy;
    rig.world().backup_report.restored_backup = Some("b7".into());
    rig.world().backup_report.read_only = Some("it is a copy".into());
    rig.set(&json!({"backup": {"destination": bucket("backups"), "schedule": "@daily"}}));
    rig.change(bootstrap(json!({"mode": "Copy", "optional": true})))
        .await;
    assert!(rig.world().backup_requests.is_empty());
    assert_eq!(config(&rig)["restore"]["mode"], "copy");
    assert!(config(&rig)["restore"]["optional"].is_null());
    rig.assert_condition("BackupHealthy", "False DestinationReadOnly", "it is a copy");
    assert!(rig.has_event("CopyOfSource", "b7"));
    rig.change(bootstrap(json!({"mode": "Auto"}))).await;
    assert_eq!(
        rig.status()["restore"],
        json!({"backup": "b7", "role": "Copy"})
    );

    rig.change(bootstrap(json!({"mode": "Replacement"}))).await;
    assert_eq!(rig.condition("Copy"), "True WaitingForSource");
    rig.world().backup_report.role = ClusterRole::Owner;
    rig.world().backup_report.read_only = None;
    rig.change(bootstrap(json!({"mode": "Copy"}))).await;
    assert_eq!(rig.condition("Copy"), "False ReplacedSource");
    rig.assert_condition("FieldsIgnored", "True Irreversible", "the role Owner");
    assert_eq!(rig.world().backup_requests.len(), 1);
    assert!(rig.restarts().is_empty());
}
