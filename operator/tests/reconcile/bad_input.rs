//! Input that passes the API server's rules but cannot work gets a condition that says what to do.

use serde_json::json;

use crate::{
    fake::{World, key},
    rig::Rig,
};

#[tokio::test]
async fn a_spec_that_cannot_work_creates_no_pod_and_no_claim() {
    for (spec, reason, message) in [
        (
            json!({"tls": {"mode": "Secret", "secretName": "mine"}}),
            "SecretNotFound",
            "Secret mine",
        ),
        (
            json!({"auth": {"jwks": {"secretRef": {"name": "keys", "key": "a"}}}}),
            "SecretNotFound",
            "Secret keys",
        ),
        (
            json!({"storage": {"storageClassName": "fast"}}),
            "StorageClassNotFound",
            "Existing classes: [standard]",
        ),
        (
            json!({"settings": {"cluster": {"shards": 8}}}),
            "InvalidSettings",
            "use spec.shards.count",
        ),
        (
            json!({"settings": {"admin.listen": "0.0.0.0:1"}}),
            "InvalidSettings",
            "admin.listen",
        ),
        (
            json!({"settings": {"push": {"fcm_key_file": "/key.json"}}}),
            "InvalidSettings",
            "use spec.push.fcm.keySecretRef",
        ),
    ] {
        let rig = Rig::with(spec).await;
        rig.assert_condition("SpecValid", &format!("False {reason}"), message);
        assert!(rig.images().is_empty() && rig.world().all("persistentvolumeclaims").is_empty());
        let events = rig.world().all("events");
        assert!(
            events
                .iter()
                .any(|(_, it)| it["reason"] == reason && it["type"] == "Warning")
        );
    }
}

#[tokio::test]
async fn a_secret_without_the_named_entry_creates_no_pod() {
    let mut rig = Rig::new(World::new());
    let secret = json!({"data": {"other": "e30="}});
    rig.put("secrets", "keys", secret);
    rig.change(json!({"auth": {"jwks": {"secretRef": {"name": "keys", "key": "a"}}}}))
        .await;
    rig.assert_condition("SpecValid", "False SecretNotFound", "no text entry a");
    assert!(rig.images().is_empty());
}

#[tokio::test]
async fn pods_wait_for_the_certificate_from_cert_manager() {
    let tls = json!({"mode": "CertManager", "issuerRef": {"name": "acme"}, "dnsNames": ["chat.example.com"]});
    let mut rig = Rig::with(json!({"tls": tls})).await;
    rig.assert_condition(
        "TLSReady",
        "False CertificateMissing",
        "kubectl describe certificate chat-tls",
    );
    assert_eq!(
        rig.get("certificates", "chat-tls")["spec"]["dnsNames"],
        json!(["chat.example.com"])
    );
    assert!(rig.images().is_empty());

    let issued = json!({"data": rig.get("secrets", "chat-node-tls")["data"]});
    rig.put("secrets", "chat-tls", issued.clone());
    rig.settle().await;
    assert_eq!(rig.condition("Ready"), "True Serving");
    rig.now += std::time::Duration::from_hours(91 * 24);
    rig.settle().await;
    rig.assert_condition("TLSReady", "False CertificateExpired", "chat-tls");
    assert_eq!(rig.get("secrets", "chat-tls")["data"], issued["data"]);
}

#[tokio::test]
async fn entries_that_others_add_to_a_secret_or_the_key_set_stay_and_block_nothing() {
    let mut rig = Rig::running().await;
    let binary = json!({"data": {"keystore": "//79"}});
    for (plural, name) in [("secrets", "chat-tls"), ("configmaps", "chat-jwks")] {
        rig.patch(plural, name, &binary);
    }
    rig.change(json!({"version": "2"})).await;
    assert_eq!(rig.images(), ["chatd:2"; 3]);
    assert_eq!(rig.get("secrets", "chat-tls")["data"]["keystore"], "//79");
}

#[tokio::test]
async fn an_object_of_somebody_else_is_neither_overwritten_nor_deleted() {
    let theirs = json!({"spec": {"selector": {"app": "theirs"}}});
    let mut rig = Rig::new(World::new());
    rig.put("services", "chat", theirs.clone());
    rig.put("ingresses", "chat", theirs.clone());
    rig.change(json!({})).await;
    rig.assert_condition("SpecValid", "False NameConflict", "Service chat");
    assert_eq!(rig.get("services", "chat")["spec"], theirs["spec"]);
    rig.remove("services", "chat");
    rig.settle().await;
    assert_eq!(rig.condition("Ready"), "True Serving");
    assert_eq!(rig.get("ingresses", "chat")["spec"], theirs["spec"]);
}

#[tokio::test]
async fn a_resource_of_another_shape_neither_uses_nor_deletes_retained_volumes() {
    let mut rig = Rig::running().await;
    rig.delete_cluster().await;
    rig.change(json!({"replicas": 1, "storage": {"reclaim": {"onDelete": "Delete"}}}))
        .await;
    rig.assert_condition("SpecValid", "False VolumesMismatch", "at least 3 replicas");
    assert!(rig.images().is_empty());
    rig.delete_cluster().await;
    assert_eq!(rig.claims_and_secrets(), (3, 2));
}

#[tokio::test]
async fn a_volume_that_cannot_grow_is_reported_and_nothing_of_its_spec_applies() {
    let mut rig = Rig::running().await;
    rig.world().patch(
        &key("storageclasses", "", "standard"),
        &json!({"allowVolumeExpansion": false}),
    );
    rig.change(json!({"storage": {"size": "20Gi"}, "version": "2"}))
        .await;
    rig.assert_condition(
        "SpecValid",
        "False VolumeNotExpandable",
        "allowVolumeExpansion",
    );
    assert_eq!(rig.status()["storageSize"], "10Gi");
    assert_eq!(rig.images(), ["chatd:1"; 3]);
}

#[tokio::test]
async fn a_cluster_with_data_is_not_advised_to_start_again_for_a_storage_class() {
    let mut rig = Rig::running().await;
    rig.world().remove(&key("storageclasses", "", "standard"));
    rig.change(json!({"replicas": 4})).await;
    rig.assert_condition(
        "SpecValid",
        "False StorageClassNotFound",
        "Mark one as the default. Existing",
    );
}
