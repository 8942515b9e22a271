//! Claims, keys and files do not stay behind unnoticed.

use serde_json::{Value, json};

use crate::{
    apps::config,
    backups::{bucket, with_keys},
    rig::Rig,
};

const REMOVED: [&str; 2] = ["data-chat-3", "data-chat-4"];

async fn with_retained_claims() -> Rig {
    let mut rig = Rig::with(json!({"replicas": 5})).await;
    rig.set(&json!({"replicas": 3, "storage": {"reclaim": {"onScaleIn": "Retain"}}}));
    rig.until_step("StoppingPods").await;
    assert!(!rig.has_event("ErasuresWait", "Delete them"));
    rig.settle().await;
    rig
}

#[tokio::test]
async fn a_scale_in_deletes_its_claims_and_holds_erasures_until_then() {
    let mut rig = Rig::with(json!({"replicas": 5})).await;
    rig.set(&json!({"replicas": 3}));
    rig.until_step("StoppingPods").await;
    assert_eq!(rig.world().removed_disks, REMOVED);
    rig.settle().await;
    assert_eq!(rig.names("persistentvolumeclaims").len(), 3);
    assert!(rig.world().removed_disks.is_empty() && !rig.has_event("ErasuresWait", ""));
}

#[tokio::test]
async fn retained_claims_are_named_and_hold_erasures_until_they_are_deleted() {
    let mut rig = with_retained_claims().await;
    rig.assert_condition(
        "DataLeftBehind",
        "True ErasuresWait",
        "data-chat-3, data-chat-4",
    );
    assert_eq!(rig.world().removed_disks, REMOVED);
    for claim in REMOVED {
        rig.remove("persistentvolumeclaims", claim);
    }
    rig.settle().await;
    assert_eq!(rig.condition("DataLeftBehind"), "False NothingLeft");
    assert!(rig.world().removed_disks.is_empty());
    rig.world().backup_report.data_left_behind = vec!["An earlier destination has backups.".into()];
    rig.settle().await;
    assert!(rig.has_event("ErasuresWait", "earlier destination"));
}

#[tokio::test]
async fn retained_claims_do_not_block_a_restore() {
    for replicas in [3, 5] {
        let mut rig = with_retained_claims().await;
        rig.delete_cluster().await;
        for ordinal in 0..3 {
            rig.remove("persistentvolumeclaims", &format!("data-chat-{ordinal}"));
        }
        rig.change(
            json!({"replicas": replicas, "bootstrap": {"source": {"url": "s3://chat/backups"}}}),
        )
        .await;
        assert_eq!(rig.condition("Progressing"), "False Complete");
        assert_eq!(config(&rig)["restore"]["url"], "s3://chat/backups");
    }
}

#[tokio::test]
async fn the_signing_key_goes_once_a_provider_has_replaced_it_unless_the_spec_names_it() {
    let provider =
        json!({"jwks": {"url": "https://id.example.com/keys"}, "issuer": "https://id.example.com"});
    let has = |rig: &Rig| {
        [("secrets", "chat-signing-key"), ("configmaps", "chat-jwks")]
            .map(|(kind, name)| rig.get(kind, name).is_object())
    };
    let api = json!({"enabled": true, "signingKeySecretRef": {"name": "chat-signing-key", "key": "key.pem"}});
    let mut rig = Rig::running().await;
    rig.set(&json!({"auth": provider, "serverApi": api}));
    rig.until_a_drain_begins().await;
    assert_eq!(has(&rig), [true, true]);
    rig.settle().await;
    assert_eq!(has(&rig), [true, false]);
    rig.change(json!({"serverApi": null})).await;
    assert_eq!(has(&rig), [false, false]);
    assert!(rig.has_event("SecretDeleted", "chat-signing-key"));
}

#[tokio::test]
async fn files_are_not_stranded_without_a_confirmation() {
    let media = |prefix| json!({"media": {"bucket": bucket(prefix)}});
    let mut rig = with_keys(media("typo")).await;
    rig.world().backup_report.has_media_files = Some(false);
    rig.change(media("first")).await;
    rig.world().backup_report.has_media_files = Some(true);
    for spec in [json!({"media": Value::Null}), media("second")] {
        rig.change(spec).await;
        rig.assert_condition("Stalled", "True MediaMoved", "s3://chat/first");
        assert_eq!(config(&rig)["media"]["url"], "s3://chat/first");
    }
    rig.confirm("SpecValid").await;
    assert_eq!(config(&rig)["media"]["url"], "s3://chat/second");

    rig.delete_cluster().await;
    rig.change(json!({})).await;
    rig.assert_condition("SpecValid", "False MediaMoved", "s3://chat/second");
}
