//! Creation, quiet running, certificates, volumes, deletion and adoption.

use std::time::Duration;

use serde_json::json;

use crate::{fake::text, rig::Rig};

#[tokio::test]
async fn a_new_cluster_is_bootstrapped_once_with_the_zones_of_its_pods() {
    let rig = Rig::running().await;
    assert_eq!(rig.world().bootstraps, [["z0", "z1", "z2"]]);
    assert_eq!(rig.condition("Ready"), "True Serving");
    assert_eq!(
        rig.status()["shards"],
        json!({"total": 65, "underReplicated": 0, "leaderless": 0, "moving": 0})
    );
    assert_eq!(rig.images(), ["chatd:1"; 3], "the check pod is gone");
    assert_eq!(rig.max_unavailable(), 1);
}

#[tokio::test]
async fn a_quiet_cluster_causes_no_writes() {
    let mut rig = Rig::running().await;
    let before = rig.writes();
    rig.now += Duration::from_hours(24);
    rig.settle().await;
    assert_eq!(rig.writes(), before);
}

#[tokio::test]
async fn an_operator_with_another_default_image_restarts_no_pod() {
    let mut rig = Rig::running().await;
    rig.restart_operator("chatd:2");
    rig.settle().await;
    assert_eq!(
        (rig.images(), rig.restarts()),
        (vec!["chatd:1".to_owned(); 3], vec![])
    );
}

/// A change of these values restarts every pod of every cluster when the operator is upgraded.
#[tokio::test]
async fn the_hashes_that_pods_carry_never_change() {
    let annotations = &Rig::running().await.get("pods", "chat-0")["metadata"]["annotations"];
    assert_eq!(
        [
            &annotations["chat.dev/revision"],
            &annotations["chat.dev/checked"]
        ],
        ["e84a093524", "16b4c72d62"]
    );
}

#[tokio::test]
async fn a_renewal_replaces_certificates_and_refreshes_pods_without_restarting_them() {
    let mut rig = Rig::running().await;
    let mark = |rig: &Rig| {
        rig.get("pods", "chat-1")["metadata"]["annotations"]["chat.dev/credentials"].take()
    };
    let secrets = |rig: &Rig| {
        ["chat-tls", "chat-node-tls"].map(|name| rig.get("secrets", name)["data"].take())
    };
    let (old_mark, old) = (mark(&rig), secrets(&rig));
    rig.now += Duration::from_hours(61 * 24);
    rig.settle().await;
    for (old, new) in old.iter().zip(secrets(&rig)) {
        assert_ne!(old["tls.crt"], new["tls.crt"]);
        assert_eq!(old["ca.crt"], new["ca.crt"]);
    }
    assert_ne!(
        old[0]["ca.crt"], old[1]["ca.crt"],
        "clients and nodes have separate authorities"
    );
    assert_ne!(mark(&rig), old_mark);
    assert!(rig.restarts().is_empty());
}

#[tokio::test]
async fn a_deleted_signing_key_is_replaced_and_old_tokens_stay_valid() {
    let mut rig = Rig::running().await;
    let keys = |rig: &Rig| {
        let set = rig.get("configmaps", "chat-jwks");
        serde_json::from_str::<serde_json::Value>(text(&set["data"]["jwks.json"])).unwrap()["keys"]
            .take()
    };
    let old = keys(&rig);
    rig.remove("secrets", "chat-signing-key");
    rig.settle().await;
    assert_ne!(keys(&rig)[0], old[0]);
    assert_eq!(keys(&rig)[1], old[0]);
    assert_eq!(keys(&rig)[0]["chatd_own"], true);
}

#[tokio::test]
async fn a_hand_edit_is_undone_and_objects_that_the_spec_drops_are_deleted() {
    let listeners = json!({"ingress": {"host": "chat.example.com"}, "service": {"mode": "Split", "type": "LoadBalancer"}});
    let mut rig = Rig::with(json!({"listeners": listeners})).await;
    let types = ["chat", "chat-quic"].map(|name| rig.get("services", name)["spec"]["type"].take());
    assert_eq!(
        types,
        ["ClusterIP", "LoadBalancer"],
        "WebSocket without TLS stays internal"
    );
    rig.patch("services", "chat", &json!({"spec": {"type": "NodePort"}}));
    rig.settle().await;
    assert_eq!(rig.get("services", "chat")["spec"]["type"], "ClusterIP");

    rig.change(json!({"listeners": null, "networkPolicy": {"enabled": false}}))
        .await;
    for (plural, name) in [
        ("services", "chat-quic"),
        ("ingresses", "chat"),
        ("networkpolicies", "chat"),
    ] {
        assert!(rig.get(plural, name).is_null(), "{plural}");
    }
    assert_eq!(
        rig.world().all("configmaps").len(),
        2,
        "one configuration and the key set remain"
    );
}

#[tokio::test]
async fn volumes_grow_without_a_restart() {
    let mut rig = Rig::running().await;
    let templates =
        |rig: &Rig| rig.get("statefulsets", "chat")["spec"]["volumeClaimTemplates"].take();
    let immutable = templates(&rig);
    rig.change(json!({"storage": {"size": "20Gi"}})).await;
    let claim = rig.get("persistentvolumeclaims", "data-chat-2");
    assert_eq!(claim["spec"]["resources"]["requests"]["storage"], "20Gi");
    assert_eq!((templates(&rig), rig.restarts()), (immutable, vec![]));
}

#[tokio::test]
async fn a_new_resource_adopts_the_volumes_and_keys_of_a_deleted_one() {
    let mut rig = Rig::running().await;
    let identity = |rig: &Rig| {
        let secrets =
            ["chat-ca", "chat-signing-key"].map(|name| rig.get("secrets", name)["data"].take());
        (rig.status()["clusterId"].take(), secrets)
    };
    let before = identity(&rig);
    rig.delete_cluster().await;
    assert!(rig.images().is_empty());
    rig.change(json!({})).await;
    assert_eq!(rig.condition("Ready"), "True Serving");
    assert_eq!(identity(&rig), before);
    assert_eq!(rig.world().bootstraps.len(), 1);
}

#[tokio::test]
async fn the_policy_delete_removes_volumes_with_the_resource_but_not_with_the_stateful_set() {
    let mut rig = Rig::with(json!({"storage": {"reclaim": {"onDelete": "Delete"}}})).await;
    rig.confirm("FieldsIgnored").await;
    rig.remove("statefulsets", "chat");
    rig.settle().await;
    assert_eq!(rig.condition("Ready"), "True Serving");
    rig.delete_cluster().await;
    assert_eq!(rig.claims_and_secrets(), (0, 0));
}

#[tokio::test]
async fn a_rollback_to_the_policy_delete_needs_a_new_confirmation() {
    let mut rig = Rig::with(json!({"storage": {"reclaim": {"onDelete": "Delete"}}})).await;
    rig.confirm("FieldsIgnored").await;
    rig.change(json!({"storage": null})).await;
    rig.change(json!({"storage": {"reclaim": {"onDelete": "Delete"}}}))
        .await;
    rig.assert_condition("FieldsIgnored", "True Irreversible", "confirm-delete");
    rig.delete_cluster().await;
    assert_eq!(rig.claims_and_secrets(), (3, 2));
}

#[tokio::test]
async fn nothing_is_bootstrapped_over_claims_that_held_a_cluster() {
    let mut rig = Rig::running().await;
    rig.delete_cluster().await;
    rig.world().volumes.clear();
    rig.change(json!({})).await;
    rig.assert_condition("Ready", "False VolumesLost", "keep the claims");
    assert_eq!(rig.world().bootstraps.len(), 1);
}

#[tokio::test]
async fn nothing_is_bootstrapped_after_the_claims_of_a_running_cluster_were_deleted() {
    let mut rig = Rig::running().await;
    let lose = |rig: &Rig, pod: &str| {
        rig.remove("pods", pod);
        rig.remove("persistentvolumeclaims", &format!("data-{pod}"));
    };
    lose(&rig, "chat-0");
    lose(&rig, "chat-1");
    rig.settle().await;
    rig.assert_condition("Degraded", "True VolumeLost", "chat-0");
    rig.assert_condition("Ready", "False QuorumLost", "65 of 65");
    rig.assert_condition("ReplacementBlocked", "True QuorumAtRisk", "chat-0");
    assert_eq!(rig.max_unavailable(), 0);
    lose(&rig, "chat-2");
    rig.settle().await;
    assert_eq!(rig.condition("Ready"), "False VolumesLost");
    assert_eq!(rig.world().bootstraps.len(), 1);
}

#[tokio::test]
async fn a_paused_cluster_is_not_changed() {
    let mut rig = Rig::running().await;
    rig.remove("services", "chat");
    rig.change(json!({"reconcile": "Paused", "version": "2"}))
        .await;
    assert_eq!(rig.condition("Paused"), "True Paused");
    assert!(rig.get("services", "chat").is_null() && rig.restarts().is_empty());
}
