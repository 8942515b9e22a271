//! Scale-out and scale-in. The fake reports a pod that goes while it holds shards, and a pod that
//! starts on a removed node's data.

use serde_json::json;

use crate::{fake::World, rig::Rig};

#[track_caller]
fn assert_settled(rig: &Rig, replicas: &[usize]) {
    rig.assert_condition("Progressing", "False Complete", "");
    assert_eq!(rig.condition("Degraded"), "False Healthy");
    assert_eq!(rig.condition("ShardsBalanced"), "True Balanced");
    assert_eq!(rig.replicas(), replicas);
    assert_eq!(rig.status()["replicas"], replicas.len());
    assert!(rig.status()["operation"].is_null());
}

async fn five_pods() -> Rig {
    Rig::with(json!({"replicas": 5})).await
}

#[tokio::test]
async fn three_pods_become_five_and_three_again_without_a_restart() {
    let mut rig = Rig::running().await;
    rig.set(&json!({"replicas": 5}));
    rig.until_step("MovingShards").await;
    assert_eq!(rig.status()["operation"]["kind"], "ScalingOut");
    assert_eq!(rig.condition("ShardsBalanced"), "False ShardsMoving");
    assert_ne!(rig.status()["shards"]["moving"], 0);
    assert_eq!(rig.max_unavailable(), 0);
    rig.settle().await;
    assert_settled(&rig, &[39; 5]);
    assert_eq!(
        rig.status()["members"][4],
        json!({"name": "chat-4", "nodeId": rig.node("chat-4"), "zone": "z1", "state": "Ready", "replicas": 39, "leaders": 2})
    );

    rig.change(json!({"replicas": 3})).await;
    assert_settled(&rig, &[65; 3]);
    assert!(rig.has_event("Decommissioning", "chat-4, chat-3"));
    assert!(rig.has_event("MemberRemoved", "chat-4"));
    assert_eq!(rig.names("persistentvolumeclaims").len(), 3);
    assert!(rig.restarts().is_empty());
}

#[tokio::test]
async fn the_selector_of_the_scale_subresource_is_that_of_the_pods() {
    let rig = Rig::running().await;
    assert_eq!(
        rig.status()["selector"],
        "app.kubernetes.io/component=node,app.kubernetes.io/instance=chat,app.kubernetes.io/managed-by=chat-operator,app.kubernetes.io/name=chatd"
    );
}

#[tokio::test]
async fn a_single_node_grows_into_three_replicas_without_a_restart_and_cannot_shrink_again() {
    let mut rig = Rig::with(json!({"replicas": 1})).await;
    assert_eq!(rig.status()["replicationFactor"], 1);
    rig.change(json!({"replicas": 3})).await;
    assert_settled(&rig, &[65; 3]);
    assert_eq!(rig.status()["replicationFactor"], 3);
    assert!(rig.restarts().is_empty());

    rig.change(json!({"replicas": 1})).await;
    rig.assert_condition("FieldsIgnored", "True Irreversible", "spec.replicas is 1");
    assert_eq!(rig.condition("Progressing"), "False Complete");
    assert_eq!((rig.replicas(), rig.names("pods").len()), (vec![65; 3], 3));
}

#[tokio::test]
async fn replicas_can_change_before_the_bootstrap() {
    let mut rig = Rig::new(World::new());
    rig.set(&json!({"replicas": 1}));
    while rig.get("pods", "chat-0").is_null() {
        rig.turn().await;
    }
    rig.change(json!({"replicas": 3})).await;
    assert_settled(&rig, &[65; 3]);
}

#[tokio::test]
async fn a_scale_out_whose_pod_cannot_be_scheduled_is_reported_and_can_be_taken_back() {
    let mut rig = Rig::with(json!({"replicas": 1})).await;
    rig.world().unschedulable.insert("chat-2".into());
    rig.change(json!({"replicas": 3})).await;
    rig.assert_condition(
        "ScalingBlocked",
        "True PodFailed",
        "chat-2 cannot be scheduled",
    );
    assert_eq!(rig.condition("Degraded"), "False Healthy");
    assert_eq!(rig.condition("UpgradeBlocked"), "False NotBlocked");
    rig.change(json!({"replicas": 1})).await;
    assert_settled(&rig, &[65]);
}

#[tokio::test]
async fn a_later_scale_out_gets_new_volumes_under_either_policy() {
    for (policy, kept) in [("Retain", 5), ("Delete", 3)] {
        let mut rig = five_pods().await;
        let removed = rig.node("chat-3");
        rig.change(json!({"replicas": 3, "storage": {"reclaim": {"onScaleIn": policy}}}))
            .await;
        assert_eq!(rig.names("persistentvolumeclaims").len(), kept);
        rig.change(json!({"replicas": 5})).await;
        assert_settled(&rig, &[39; 5]);
        assert_ne!(rig.node("chat-3"), removed);
    }
}

#[tokio::test]
async fn an_adoption_starts_the_members_and_no_removed_node_whatever_replicas_says() {
    let mut rig = five_pods().await;
    rig.change(json!({"replicas": 4})).await;
    rig.delete_cluster().await;
    rig.change(json!({"replicas": 5})).await;
    assert_settled(&rig, &[39; 5]);
    rig.delete_cluster().await;
    rig.change(json!({"replicas": 3})).await;
    assert_settled(&rig, &[65; 3]);
}

#[tokio::test]
async fn a_scale_in_is_reversed_with_the_same_nodes_until_they_are_removed() {
    for step in ["Decommissioning", "MovingShards", "StoppingPods"] {
        let mut rig = five_pods().await;
        let nodes = [rig.node("chat-3"), rig.node("chat-4")];
        rig.set(&json!({"replicas": 3}));
        rig.until_step(step).await;
        rig.change(json!({"replicas": 5})).await;
        assert_settled(&rig, &[39; 5]);
        assert_eq!([rig.node("chat-3"), rig.node("chat-4")], nodes, "{step}");
    }
}

#[tokio::test]
async fn a_scale_in_waits_for_free_space_and_holds_up_no_roll() {
    let mut rig = five_pods().await;
    rig.world().used_percent = 85;
    rig.change(json!({"replicas": 3, "version": "2"})).await;
    rig.assert_condition(
        "ScalingBlocked",
        "True InsufficientSpace",
        "spec.scaleIn.minFreePercent",
    );
    assert!(rig.has_event("InsufficientSpace", "chat-0"));
    assert_eq!(rig.replicas(), [39; 5]);
    assert_eq!(rig.images(), ["chatd:2"; 5]);
    rig.change(json!({"scaleIn": {"minFreePercent": 10}})).await;
    assert_settled(&rig, &[65; 3]);
}

#[tokio::test]
async fn no_pod_stops_until_every_remaining_node_confirms_that_it_is_empty() {
    let mut rig = five_pods().await;
    let before = rig.world().clusters.values().next().unwrap().clone();
    rig.world().outdated.insert("chat-2".into(), before);
    rig.change(json!({"replicas": 3})).await;
    assert_eq!(rig.condition("Progressing"), "True ConfirmingRemoval");
    assert_eq!(rig.status()["members"][4]["state"], "Leaving");
    assert_eq!(
        (rig.replicas(), rig.names("pods").len()),
        (vec![65, 65, 65, 0, 0], 5)
    );
    rig.world().outdated.clear();
    rig.settle().await;
    assert_settled(&rig, &[65; 3]);
}

#[tokio::test]
async fn a_dead_pod_is_scaled_away_but_a_dead_survivor_stops_the_scale_in() {
    let mut rig = five_pods().await;
    rig.kill_node_of("chat-4");
    rig.change(json!({"replicas": 4})).await;
    rig.after_minutes(1).await;
    assert_settled(&rig, &[49, 49, 49, 48]);

    rig.kill_node_of("chat-0");
    rig.change(json!({"replicas": 3, "failover": {"replaceAfter": "10m"}}))
        .await;
    rig.assert_condition("Progressing", "True WaitingForPod", "chat-0");
    assert_eq!(rig.replicas(), [49, 49, 49, 48]);
    rig.after_minutes(10).await;
    assert_settled(&rig, &[65; 3]);
}

#[tokio::test]
async fn no_pod_restarts_while_shards_move() {
    let mut rig = Rig::running().await;
    rig.world().stalled.insert("moves".into());
    rig.change(json!({"replicas": 5, "version": "2"})).await;
    assert_eq!(rig.condition("Progressing"), "True MovingShards");
    assert!(rig.restarts().is_empty());
    rig.world().stalled.clear();
    rig.settle().await;
    assert_settled(&rig, &[39; 5]);
    assert_eq!(rig.restarts(), ["chat-1", "chat-2", "chat-0"]);
}

#[tokio::test]
async fn scaling_waits_for_the_finalization_and_does_not_prevent_it() {
    let mut rig = Rig::with(json!({"version": "old"})).await;
    rig.change(json!({"replicas": 5})).await;
    rig.assert_condition("ScalingBlocked", "True NeedsFinalize", "spec.version");
    assert_eq!(rig.names("pods").len(), 3);
    rig.change(json!({"version": "2"})).await;
    assert_settled(&rig, &[39; 5]);
}

#[tokio::test]
async fn a_stateful_set_that_was_scaled_by_hand_gets_its_size_back() {
    for replicas in [0, 1, 5] {
        let mut rig = Rig::running().await;
        let patch = json!({"spec": {"replicas": replicas}});
        rig.patch("statefulsets", "chat", &patch);
        rig.world().tick();
        rig.world().tick();
        rig.world().violations.clear();
        rig.settle().await;
        assert_settled(&rig, &[65; 3]);
    }
}
