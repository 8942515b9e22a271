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
async fn a_change_is_applied_once_without_a_restart_and_says_how_much_it_deletes() {
    let mut rig = Rig::running().await;
    assert_eq!((limits(&rig), notes(&rig).len()), ("off".into(), 0));
    rig.change(json!({"retention": {"age": "30d", "size": "1Gi"}}))
        .await;
    assert_eq!(limits(&rig), "age 30d, size 1.0 GiB");
    let [note] = &notes(&rig)[..] else {
        panic!("{:?}", notes(&rig));
    };
    assert!(
        note.contains(
            "about 3.0 GiB of the 4.0 GiB stored at once. However, the limits may delete more."
        ),
        "{note}"
    );

    // Another spelling of the same limits is no change.
    rig.change(json!({"retention": {"age": "720h", "size": "1024Mi"}}))
        .await;
    assert_eq!(notes(&rig).len(), 1);
    rig.change(json!({"retention": null})).await;
    assert_eq!(limits(&rig), "off");
    assert_eq!(rig.restarts(), [""; 0]);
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
async fn a_bad_value_keeps_the_limits_and_blocks_nothing_else() {
    let mut rig = Rig::with(json!({"retention": {"age": "7d"}})).await;
    rig.change(json!({"retention": {"age": "1d", "size": "1Mi"}, "version": "2"}))
        .await;
    rig.assert_condition("SpecValid", "False InvalidRetention", "minimum of 16.0 MiB");
    assert_eq!(limits(&rig), "age 7d");
    assert_eq!(rig.restarts().len(), 3);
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
    assert_eq!(limits(&rig), "size 1.0 GiB");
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
