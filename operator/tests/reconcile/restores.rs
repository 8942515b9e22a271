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
    spec["backup"] = json!({"destination": bucket("backups"), "schedule": "@daily"});
    let mut rig = with_keys(spec).await;
    // Without a schedule, that operator builds the same template, apart from this variable.
    let mut set = rig.get("statefulsets", "chat");
    let variables = set["spec"]["template"]["spec"]["containers"][0]["env"].as_array_mut();
    variables
        .unwrap()
        .retain(|it| it["name"] != "CHATD_BACKUP_INTERVAL_S");
    rig.put("statefulsets", "chat", set);
    rig.change(json!({"backup": {"schedule": null}})).await;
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
        json!({"acceptLoss": {"shards": [2, 5], "erasures": true}, "repeatRemovals": false}),
    ))
    .await;
    assert_eq!(config(&rig)["restore"]["accept_loss"], "2,5,erasures");
    assert_eq!(config(&rig)["restore"]["repeat_removals"], false);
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
async fn a_version_that_cannot_act_as_a_copy_restores_nothing() {
    let mut rig = not_started().await;
    rig.set(&json!({"version": "0.1.5"}));
    rig.change(bootstrap(json!({}))).await;
    rig.assert_condition("SpecValid", "False InvalidSettings", "spec.version");
    assert!(rig.images().is_empty());
}

#[tokio::test]
async fn a_version_that_would_take_over_unasked_needs_a_mode() {
    let mut rig = not_started().await;
    rig.set(&json!({"version": "0.1.6"}));
    rig.change(bootstrap(json!({}))).await;
    rig.assert_condition("SpecValid", "False InvalidSettings", "spec.bootstrap.mode");
    assert!(rig.images().is_empty());
    rig.change(bootstrap(json!({"mode": "Copy"}))).await;
    assert_eq!(config(&rig)["restore"]["mode"], "copy");
}

#[tokio::test]
async fn no_empty_cluster_starts_beside_backups_until_they_are_restored_or_a_person_confirms() {
    for restores in [true, false] {
        let mut rig = not_started().await;
        rig.world().destination = Some(Err("the keys are refused".into()));
        rig.change(json!({"reconcile": null, "backup": {"destination": bucket("backups")}}))
            .await;
        rig.assert_condition("Progressing", "False DestinationUnreadable", "are refused");
        let mut found = chat_admin::Backups::default();
        found.backups.push(chat_admin::Backup::default());
        rig.world().destination = Some(Ok(found));
        let elsewhere = json!({"source": bucket("bakcups"), "optional": true});
        for source in [elsewhere, Value::Null] {
            rig.change(json!({"bootstrap": source})).await;
            rig.assert_condition("Progressing", "False DestinationInUse", "spec.bootstrap");
        }
        assert!(rig.world().bootstraps.is_empty());
        if restores {
            rig.change(bootstrap(json!({"optional": true}))).await;
        } else {
            rig.confirm("Progressing").await;
        }
        assert_eq!(rig.condition("Progressing"), "False Complete");
    }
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

async fn copy(mode: &str) -> Rig {
    let mut rig = not_started().await;
    rig.world().backup_report.role = ClusterRole::Copy;
    rig.world().backup_report.restored_backup = Some("b7".into());
    rig.change(bootstrap(json!({"mode": mode}))).await;
    rig
}

#[tokio::test]
async fn a_rollback_does_not_declare_the_restarted_pods_of_an_owner_a_copy() {
    let mut rig = copy("Copy").await;
    rig.world().backup_report.role = ClusterRole::Owner;
    rig.settle().await;
    rig.set(&connections(100));
    rig.settle_unless(|it| !it.restarts().is_empty()).await;
    rig.change(json!({"settings": null})).await;
    assert!(config(&rig)["restore"].is_null());
}

#[tokio::test]
async fn the_pods_of_an_unconfirmed_cluster_are_not_declared_a_copy() {
    let mut rig = not_started().await;
    rig.world().backup_report.role = ClusterRole::Unconfirmed;
    rig.world().backup_report.restored_backup = Some("b7".into());
    rig.change(bootstrap(json!({"mode": "Auto"}))).await;
    rig.change(bootstrap(json!({"mode": "Copy"}))).await;
    rig.assert_condition("FieldsIgnored", "True Irreversible", "the role Unconfirmed");
    assert!(rig.restarts().is_empty());
    rig.change(connections(100)).await;
    assert_ne!(config(&rig)["restore"]["mode"], "copy");
}

#[tokio::test]
async fn an_unconfirmed_cluster_is_promoted_once_no_related_cluster_holds_a_lease() {
    let mut rig = not_started().await;
    rig.world().backup_report.role = ClusterRole::Unconfirmed;
    rig.world().backup_report.restored_backup = Some("b7".into());
    rig.world().backup_report.shared_with = vec!["00c0ffee".into()];
    rig.change(bootstrap(json!({"mode": "Replacement"}))).await;
    assert_eq!(rig.condition("Copy"), "Unknown SourceUnconfirmed");
    rig.world().backup_report.shared_with.clear();
    rig.settle().await;
    assert_ne!(rig.status()["restore"]["role"], "Unconfirmed");
}

#[tokio::test]
async fn a_refused_backup_or_promotion_holds_up_neither_the_other_nor_larger_volumes() {
    for refused in ["backup", "promote"] {
        let mut rig = not_started().await;
        rig.world().backup_report.role = ClusterRole::Unconfirmed;
        rig.world().backup_report.restored_backup = Some("b7".into());
        rig.world().refused_request = Some(refused);
        rig.set(&json!({"backup": {"destination": bucket("backups"), "schedule": "@daily"}}));
        rig.change(bootstrap(json!({"mode": "Replacement"}))).await;
        rig.change(json!({"storage": {"size": "20Gi"}})).await;
        let message = format!("{refused} is refused");
        rig.assert_condition("Progressing", "True RetryingNodeRequest", &message);
        let is_promoted = rig.status()["restore"]["role"] != "Unconfirmed";
        assert_eq!(is_promoted, refused == "backup");
        assert_eq!(rig.world().backup_requests.is_empty(), refused == "backup");
        for name in rig.names("persistentvolumeclaims") {
            let claim = rig.get("persistentvolumeclaims", &name);
            assert_eq!(claim["spec"]["resources"]["requests"]["storage"], "20Gi");
        }
    }
}

fn connections(count: u32) -> Value {
    json!({"settings": {"edge": {"max_connections": count}}})
}

/// Leaves the claims as the operator of 0.1.5 marked them.
fn remove_new_marks(rig: &Rig) {
    let marks =
        json!({"chat.dev/restores": null, "chat.dev/restored-by": null, "chat.dev/role": null});
    for claim in rig.names("persistentvolumeclaims") {
        rig.patch(
            "persistentvolumeclaims",
            &claim,
            &json!({"metadata": {"annotations": marks}}),
        );
    }
}

#[tokio::test]
async fn a_cluster_keeps_its_source_until_it_is_the_owner() {
    let assert_source = |rig: &Rig| {
        assert_eq!(config(rig)["restore"]["url"], "s3://chat/backups");
        assert_eq!(config(rig)["restore"]["optional"], true);
        assert_eq!(rig.restarts().len(), 3);
    };
    let mut rig = copy("Auto").await;
    rig.change(connections(100)).await;
    assert_source(&rig);
    rig.delete_cluster().await;
    remove_new_marks(&rig);
    rig.change(bootstrap(json!({"mode": "Replacement"}))).await;
    assert_source(&rig);
    rig.world().backup_report.role = ClusterRole::Owner;
    rig.world().backup_report.restores_media = true;
    rig.settle().await;
    assert_source(&rig);
    rig.change(connections(150)).await;
    assert_eq!(config(&rig)["restore"]["url"], "s3://chat/backups");
    rig.world().backup_report.restores_media = false;
    rig.settle().await;
    rig.change(connections(200)).await;
    assert!(config(&rig)["restore"].is_null());

    rig.delete_cluster().await;
    remove_new_marks(&rig);
    rig.set(&json!({"version": "0.1.5"}));
    rig.change(bootstrap(json!({}))).await;
    assert!(config(&rig)["restore"].is_null());
}

#[tokio::test]
async fn the_pods_of_a_copy_learn_that_it_was_declared_one() {
    let mut rig = copy("Auto").await;
    for spec in [bootstrap(json!({"mode": "Copy"})), connections(100)] {
        rig.change(spec).await;
        assert_eq!(config(&rig)["restore"]["mode"], "copy");
        assert_eq!(rig.condition("FieldsIgnored"), "False NothingIgnored");
    }
}

#[tokio::test]
async fn a_second_rehearsal_on_the_same_claims_says_that_it_restored_nothing() {
    let mut rig = copy("Copy").await;
    rig.delete_cluster().await;
    rig.change(bootstrap(json!({"mode": "Copy"}))).await;
    rig.assert_condition("FieldsIgnored", "True Irreversible", "restored nothing");
    assert_eq!(rig.condition("Ready"), "True Serving");
}

#[tokio::test]
async fn a_declared_copy_starts_on_no_claims_but_those_of_a_copy() {
    let mut rig = with_keys(json!({})).await;
    for is_role_recorded in [true, false] {
        rig.delete_cluster().await;
        if !is_role_recorded {
            remove_new_marks(&rig);
        }
        rig.change(bootstrap(json!({"mode": "Copy"}))).await;
        rig.assert_condition("Stalled", "True VolumesMismatch", "not recorded as a copy");
        assert!(rig.images().is_empty());
    }
}

#[tokio::test]
async fn the_source_stays_until_the_last_node_has_finished_whichever_operator_began() {
    for is_earlier_operator in [false, true] {
        let mut rig = not_started().await;
        rig.world().is_restoring = true;
        rig.world().downloaded.insert("chat-1".into());
        rig.change(bootstrap(json!({"backup": "b7"}))).await;
        if is_earlier_operator {
            remove_new_marks(&rig);
        }
        rig.set(&connections(100));
        // The model takes the restart of a node that still downloads for harm, so this does not settle.
        for _ in 0..10 {
            rig.turn().await;
        }
        let config = config(&rig);
        assert_eq!(config["edge"]["max_connections"], 100);
        assert_eq!(
            config["restore"]["backup"], "b7",
            "earlier: {is_earlier_operator}"
        );
    }
}

#[tokio::test]
async fn a_bootstrap_that_would_miss_the_newest_backup_is_reported() {
    let mut rig =
        with_keys(json!({"version": "0.1.5", "backup": {"destination": bucket("backups")}})).await;
    crate::backups::automatic_backup(&mut rig).await;
    for (mistake, message) in [
        (json!({"source": bucket("bakcups")}), "location"),
        (
            json!({"source": {"endpoint": "https://old.example.com"}}),
            "location",
        ),
        (
            json!({"source": {"credentialsSecretRef": {"name": "gone"}}}),
            "Secret",
        ),
        (json!({"backup": "b7"}), "an ID"),
        (json!({"backup": "2027-01-08T14:05:00Z"}), "a time"),
        (json!({"mode": "Copy"}), "is Copy"),
        (json!({"optional": true}), "0.1.6"),
    ] {
        rig.set(&json!({"bootstrap": null}));
        rig.change(bootstrap(json!({}))).await;
        assert_eq!(rig.condition("RestoreReady"), "True BackupReadable");
        rig.change(json!({"bootstrap": mistake})).await;
        rig.assert_condition("RestoreReady", "False BootstrapMismatch", message);
    }
    assert!(rig.restarts().is_empty());
}

#[tokio::test]
async fn the_advice_for_a_failed_restore_names_the_spec() {
    for (refusal, advice) in [
        (
            "the backup cannot be restored: it holds no backup, but a cluster has backed up there",
            "removing spec.bootstrap",
        ),
        (
            "the backup cannot be restored: add that key to `restore.encryption_keys_file`",
            "spec.bootstrap.encryptionKeysSecretRef",
        ),
    ] {
        let mut rig = not_started().await;
        rig.world().bootstrap_refusal = Some(refusal);
        rig.change(bootstrap(json!({"optional": true}))).await;
        rig.assert_condition("Progressing", "False RestoreFailed", advice);
        assert!(!rig.status().to_string().contains("run chatctl"));
    }
}
