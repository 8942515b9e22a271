//! Objects that other tools restore or might prune.

use base64::{Engine as _, prelude::BASE64_STANDARD};
use rcgen::{KeyPair, PKCS_ED25519};
use serde_json::json;

use crate::{fake::text, rig::Rig};

#[tokio::test]
async fn a_restored_namespace_is_adopted_without_a_restart_or_an_upgrade() {
    let mut rig = Rig::running().await;
    let owned = rig.restore_from_manifests();
    rig.restart_operator("chatd:2");
    rig.change(json!({})).await;

    assert_eq!(rig.condition("Progressing"), "False Complete");
    assert_eq!(rig.images(), ["chatd:1"; 3]);
    assert!(rig.restarts().is_empty());
    let uid = rig.get("chatclusters", "chat")["metadata"]["uid"].take();
    for key in owned {
        let metadata = rig.get(&key.0, &key.2)["metadata"].take();
        assert_eq!(metadata["ownerReferences"][0]["uid"], uid, "{key:?}");
    }
    let set = rig.get("statefulsets", "chat");
    assert_eq!(set["metadata"]["managedFields"], json!([]));
}

/// Velero restores the pods before the ChatCluster, and the StatefulSet after it.
#[tokio::test]
async fn restored_pods_keep_their_image_without_their_stateful_set() {
    let mut rig = Rig::running().await;
    rig.restore_from_manifests();
    rig.remove("statefulsets", "chat");
    rig.restart_operator("chatd:2");
    rig.change(json!({})).await;
    assert_eq!(rig.condition("Progressing"), "False Complete");
    assert_eq!(rig.images(), ["chatd:1"; 3]);
}

#[tokio::test]
async fn claims_and_keys_are_protected_from_pruning_also_in_an_existing_cluster() {
    let mut rig =
        Rig::with(json!({"replicas": 1, "push": {"contact": "mailto:a@example.com"}})).await;
    let kept = [
        ("persistentvolumeclaims", "data-chat-0"),
        ("secrets", "chat-ca"),
        ("secrets", "chat-signing-key"),
        ("secrets", "chat-vapid-key"),
        ("configmaps", "chat-jwks"),
    ];
    let argo = "argocd.argoproj.io/sync-options";
    let chosen = "argocd.argoproj.io/compare-options";
    for (plural, name) in kept {
        rig.patch(
            plural,
            name,
            &json!({"metadata": {"annotations": {argo: null, chosen: "ServerSideDiff=true"}}}),
        );
    }
    rig.settle().await;
    for (plural, name) in kept {
        let annotations = &rig.get(plural, name)["metadata"]["annotations"];
        assert_eq!(annotations[argo], "Prune=false,Delete=false", "{name}");
        assert_eq!(annotations[chosen], "ServerSideDiff=true", "{name}");
        assert_eq!(annotations["kustomize.toolkit.fluxcd.io/prune"], "disabled");
    }
    assert!(rig.restarts().is_empty());
}

#[tokio::test]
async fn new_and_existing_signing_keys_have_the_encoding_that_openssl_reads() {
    let public_key = |rig: &Rig| {
        let secret = rig.get("secrets", "chat-signing-key");
        let pem = BASE64_STANDARD
            .decode(text(&secret["data"]["key.pem"]))
            .unwrap();
        let pem = String::from_utf8(pem).unwrap();
        // Every Ed25519 key in version 1 of PKCS#8 begins like this.
        assert!(pem.contains("\nMC4CAQAwBQYDK2VwBCIEI"), "{pem}");
        KeyPair::from_pem(&pem).unwrap().public_key_raw().to_vec()
    };
    let mut rig = Rig::running().await;
    public_key(&rig);
    let earlier = KeyPair::generate_for(&PKCS_ED25519).unwrap();
    assert!(earlier.serialized_der().len() > 48, "it is in version 2");
    let data = json!({"key.pem": BASE64_STANDARD.encode(earlier.serialize_pem())});
    rig.patch("secrets", "chat-signing-key", &json!({"data": data}));
    rig.settle().await;
    assert_eq!(public_key(&rig), earlier.public_key_raw());
    assert!(rig.restarts().is_empty());
}

#[tokio::test]
async fn an_unconfirmed_uninstall_deletes_neither_new_nor_adopted_volumes() {
    let mut rig = Rig::new(crate::fake::World::new());
    for _ in 0..2 {
        rig.change(json!({"storage": {"reclaim": {"onDelete": "Delete"}}}))
            .await;
        rig.delete_cluster().await;
        assert_eq!(rig.claims_and_secrets(), (3, 2));
    }
}
