//! `spec.retention` reaches a running cluster through the admin API.

use serde_json::json;

use crate::{
    fake::{chatd::Fault, text},
    rig::Rig,
};

fn limits(rig: &Rig) -> String {
    rig.world().retention.to_string()
}

fn notes(rig: &Rig) -> Vec<String> {
    let events = rig.world().all("events");
    let changes = events
        .iter()
        .filter(|(_, it)| it["reason"] == "RetentionChanged");
    changes
        .map(|(_, it)| text(&it["note"]).to_owned())
        .collect()
}

#[tokio::test]
async fn a_lower_limit_waits_for_a_confirmation_and_a_higher_one_applies_without_a_restart() {
    let mut rig = Rig::running().await;
    rig.change(json!({"retention": {"age": "30d", "size": "1Gi"}}))
        .await;
    assert_eq!((limits(&rig), notes(&rig).len()), ("off".into(), 0));
    for part in [
        "about 3.0 GiB of the 4.0 GiB stored at once",
        "chat-0 -- chatctl cluster retention --age 30d --size 1Gi --yes",
    ] {
        rig.assert_condition("SpecValid", "False RetentionNeedsConfirmation", part);
    }
    // This is what that command does.
    rig.world().retention = chat_admin::Retention {
        age_ms: 30 * 86_400_000,
        size_bytes: 1 << 30,
    };
    // Another spelling of the same limits is no change.
    rig.change(json!({"retention": {"age": "720h", "size": "1024Mi"}}))
        .await;
    assert!(rig.condition("SpecValid").starts_with("True") && notes(&rig).is_empty());

    rig.change(json!({"retention": {"age": "90d", "size": null}}))
        .await;
    assert_eq!((limits(&rig), notes(&rig).len()), ("age 90d".into(), 1));
    assert_eq!(rig.restarts(), [""; 0]);
    // A rollback brings the lower limit back, and its other changes apply.
    rig.change(json!({"retention": {"age": "30d"}, "version": "2"}))
        .await;
    assert_eq!((limits(&rig), rig.restarts().len()), ("age 90d".into(), 3));
    rig.assert_condition(
        "SpecValid",
        "False RetentionNeedsConfirmation",
        "--size off",
    );
}

#[tokio::test]
async fn a_reinstall_does_not_lower_the_limits_of_the_volumes_that_it_adopts() {
    let mut rig = Rig::running().await;
    for retention in [json!({"size": "1Gi"}), json!({"age": "7d"})] {
        rig.delete_cluster().await;
        rig.change(json!({"retention": retention})).await;
        assert_eq!(limits(&rig), "off");
    }
}

#[tokio::test]
async fn a_cluster_without_segments_keeps_its_limits_unless_retention_is_paused() {
    let mut rig = Rig::running().await;
    rig.world().lacks_segments = true;
    rig.change(json!({"retention": {"age": "7d"}})).await;
    assert_eq!(limits(&rig), "off");
    rig.world().is_retention_paused = true;
    rig.settle().await;
    assert_eq!(limits(&rig), "age 7d");
}

#[tokio::test]
async fn a_new_cluster_gets_its_limits_and_a_change_by_hand_is_reverted_unless_paused() {
    let mut rig = Rig::with(json!({"retention": {"age": "7d"}})).await;
    assert_eq!(limits(&rig), "age 7d");
    rig.change(json!({"reconcile": "Paused"})).await;
    rig.world().retention.age_ms = 60_000;
    rig.settle().await;
    assert_eq!(limits(&rig), "age 1m");
    rig.change(json!({"reconcile": "Active"})).await;
    assert_eq!(limits(&rig), "age 7d");
}

#[tokio::test]
async fn a_bad_value_keeps_the_limits_and_nothing_of_its_spec_applies() {
    let mut rig = Rig::with(json!({"retention": {"age": "7d"}})).await;
    rig.change(json!({"retention": {"age": "1d", "size": "1Mi"}, "version": "2"}))
        .await;
    rig.assert_condition("SpecValid", "False InvalidRetention", "minimum of 16.0 MiB");
    assert_eq!(limits(&rig), "age 7d");
    assert!(rig.restarts().is_empty());
}

#[tokio::test]
async fn limits_wait_for_a_cluster_that_supports_them() {
    let mut rig = Rig::running().await;
    rig.world().lacks_retention = true;
    rig.change(json!({"retention": {"size": "1Gi"}})).await;
    rig.assert_condition("SpecValid", "False RetentionNeedsFinalize", "finalized");
    assert_eq!(limits(&rig), "off");
    rig.world().lacks_retention = false;
    rig.settle().await;
    rig.assert_condition("SpecValid", "False RetentionNeedsConfirmation", "1.0 GiB");
}

#[tokio::test]
async fn a_pause_is_a_condition_until_a_node_reports_its_end() {
    let mut rig = Rig::with(json!({"replicas": 1})).await;
    rig.world().is_retention_paused = true;
    rig.settle().await;
    let command = "kubectl exec chat-0 -- chatctl cluster retention --resume";
    assert!(rig.has_event("PausedByRestore", command));
    rig.set_fault("chat-0", Some(Fault::Busy));
    rig.world().is_retention_paused = false;
    rig.settle().await;
    rig.assert_condition("RetentionPaused", "True PausedByRestore", command);
    rig.set_fault("chat-0", None);
    rig.settle().await;
    assert_eq!(rig.condition("RetentionPaused"), "False NotPaused");
}
