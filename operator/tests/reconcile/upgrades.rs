//! Finalization of an upgrade. The fake reports one that comes too early, and a pod whose image
//! cannot open its data.

use serde_json::json;

use crate::rig::Rig;

fn finalizations(rig: &Rig) -> usize {
    let world = rig.world();
    world.writes.iter().filter(|it| *it == "finalize").count()
}

#[tokio::test]
async fn a_new_cluster_needs_no_finalization() {
    let rig = Rig::running().await;
    assert_eq!(rig.status()["featureLevel"], 3);
    assert_eq!(rig.condition("FinalizePending"), "False NothingToFinalize");
    assert_eq!(finalizations(&rig), 0);
}

#[tokio::test]
async fn an_upgrade_is_finalized_once_after_the_last_pod_is_healthy() {
    for replicas in [1, 3] {
        let mut rig = Rig::with(json!({"version": "old", "replicas": replicas})).await;
        assert_eq!(rig.status()["featureLevel"], 0);
        rig.change(json!({"version": "2"})).await;
        assert_eq!(rig.status()["featureLevel"], 3);
        assert_eq!(rig.condition("Progressing"), "False Complete");
        assert_eq!(finalizations(&rig), 1);
    }
}

#[tokio::test]
async fn manual_finalization_allows_a_rollback_until_a_person_decides() {
    let mut rig = Rig::with(json!({"version": "old", "update": {"finalize": "Manual"}})).await;
    rig.change(json!({"version": "2"})).await;
    assert_eq!(rig.condition("Progressing"), "False Complete");
    rig.assert_condition(
        "FinalizePending",
        "True AllNodesUpgraded",
        "chatctl cluster finalize",
    );
    rig.change(json!({"version": "old"})).await;
    assert_eq!(rig.images(), ["chatd:old"; 3]);
    assert_eq!(rig.condition("FinalizePending"), "False NothingToFinalize");

    rig.change(json!({"version": "2"})).await;
    assert_eq!(rig.status()["featureLevel"], 0);
    let restarts = rig.restarts();
    rig.change(json!({"update": {"finalize": "Automatic"}}))
        .await;
    assert_eq!(rig.status()["featureLevel"], 3);
    assert_eq!(rig.restarts(), restarts);
}

#[tokio::test]
async fn a_downgrade_after_finalization_is_refused_and_touches_no_pod() {
    let mut rig = Rig::with(json!({"version": "old", "update": {"finalize": "Manual"}})).await;
    rig.change(json!({"version": "2"})).await;
    let restarts = rig.restarts();
    // The rollback passes its check, and a person finalizes before the operator has seen that.
    rig.set(&json!({"version": "old"}));
    rig.turn().await;
    rig.world().finalize();
    rig.settle().await;
    rig.assert_condition("FieldsIgnored", "True Irreversible", "chatd:old is too old");
    assert_eq!(rig.restarts(), restarts);

    // The status keeps the level while no node can report it.
    for pod in ["chat-0", "chat-1", "chat-2"] {
        rig.remove("pods", pod);
    }
    rig.reconcile().await;
    assert_eq!(rig.status()["featureLevel"], 3);
    rig.settle().await;
    rig.change(json!({"version": "2"})).await;
    assert_eq!(rig.condition("Progressing"), "False Complete");
    assert_eq!(rig.images(), ["chatd:2"; 3]);
}
