//! Replacement of members. The fake reports a claim that is deleted, or a member that is replaced,
//! while a shard needs it.

use serde_json::{Value, json};

use crate::{
    fake::{chatd::Fault, merge, text},
    rig::{Rig, named},
};

fn nodes(rig: &Rig) -> [String; 3] {
    ["chat-0", "chat-1", "chat-2"].map(|pod| rig.node(pod))
}

/// Only chat-1 has another node than `before`, and that node holds all shards.
#[track_caller]
fn assert_replaced(rig: &Rig, before: &[String; 3]) {
    rig.assert_condition("Progressing", "False Complete", "");
    assert_eq!(rig.condition("Degraded"), "False Healthy");
    let after = nodes(rig);
    assert_eq!(
        [0, 1, 2].map(|it| before[it] == after[it]),
        [true, false, true]
    );
    assert_eq!(rig.replicas(), [65; 3]);
    assert!(rig.has_event("MemberReplaced", &before[1]));
}

async fn with_a_dead_node(spec: Value) -> (Rig, [String; 3]) {
    let mut whole = json!({"failover": {"replaceAfter": "10m"}});
    merge(&mut whole, &spec);
    let mut rig = Rig::with(whole).await;
    rig.kill_node_of("chat-1");
    rig.settle().await;
    let before = nodes(&rig);
    (rig, before)
}

#[tokio::test]
async fn a_dead_node_is_replaced_after_the_limit_and_not_before() {
    let (mut rig, before) = with_a_dead_node(json!({})).await;
    assert!(rig.status()["members"][1]["downSince"].is_string());
    rig.restart_operator("chatd:1");
    rig.after_minutes(9).await;
    assert_eq!(nodes(&rig), before);
    rig.after_minutes(1).await;
    assert_replaced(&rig, &before);
    assert!(rig.has_event("MemberFailed", "data-chat-1"));
    assert!(rig.restarts().is_empty());
}

#[tokio::test]
async fn a_node_that_returns_restarts_the_count() {
    let (mut rig, before) = with_a_dead_node(json!({})).await;
    rig.after_minutes(9).await;
    rig.world().dead.clear();
    rig.settle().await;
    rig.kill_node_of("chat-1");
    rig.settle().await;
    rig.after_minutes(9).await;
    assert_eq!(nodes(&rig), before);
}

#[tokio::test]
async fn by_default_the_decision_is_left_to_a_person() {
    let (mut rig, before) = with_a_dead_node(json!({"failover": null})).await;
    rig.after_minutes(10_000).await;
    assert_eq!(nodes(&rig), before);
    rig.remove("persistentvolumeclaims", "data-chat-1");
    rig.remove("pods", "chat-1");
    rig.settle().await;
    assert_replaced(&rig, &before);
}

#[tokio::test]
async fn time_without_a_quorum_does_not_count() {
    let (mut rig, before) = with_a_dead_node(json!({})).await;
    rig.kill_node_of("chat-2");
    rig.after_minutes(60).await;
    assert_eq!(rig.condition("Ready"), "False QuorumLost");
    rig.world().dead.remove(&before[2]);
    rig.settle().await;
    rig.after_minutes(9).await;
    assert_eq!(nodes(&rig), before);
    rig.after_minutes(1).await;
    assert_replaced(&rig, &before);
}

#[tokio::test]
async fn the_only_copy_of_a_shard_is_never_deleted() {
    let (mut rig, before) = with_a_dead_node(json!({"shards": {"replicationFactor": 1}})).await;
    rig.after_minutes(60).await;
    assert_eq!(nodes(&rig), before);
}

#[tokio::test]
async fn a_volume_stays_while_a_survivor_has_corrupt_data() {
    let (mut rig, before) = with_a_dead_node(json!({})).await;
    rig.set_fault("chat-2", Some(Fault::Corrupt));
    rig.after_minutes(60).await;
    rig.assert_condition("ReplacementBlocked", "True QuorumAtRisk", "chat-1");
    assert_eq!(nodes(&rig), before);
    rig.set_fault("chat-2", None);
    rig.settle().await;
    assert_replaced(&rig, &before);
}

#[tokio::test]
async fn a_node_that_its_peers_reach_is_not_replaced() {
    let mut rig = Rig::with_failover().await;
    let before = nodes(&rig);
    rig.set_fault("chat-1", Some(Fault::AdminPortHangs));
    rig.settle().await;
    rig.after_minutes(60).await;
    assert_eq!(nodes(&rig), before);
}

#[tokio::test]
async fn a_pod_that_crashes_on_a_new_image_keeps_its_volume() {
    let mut rig = Rig::with_failover().await;
    let before = nodes(&rig);
    rig.change(json!({"version": "crashing"})).await;
    rig.after_minutes(60).await;
    rig.assert_condition(
        "ReplacementBlocked",
        "True SpecSuspected",
        "illegal instruction",
    );
    rig.change(json!({"version": null})).await;
    assert_eq!(nodes(&rig), before);
}

#[tokio::test]
async fn a_missing_config_map_is_named_and_costs_no_volume() {
    let mut rig = Rig::with_failover().await;
    let before = nodes(&rig);
    let volumes = json!([{"name": "extra", "configMap": {"name": "extra"}}]);
    rig.change(json!({"podTemplate": {"spec": {"volumes": volumes}}}))
        .await;
    rig.after_minutes(1).await;
    let cause = r#"configmap "extra" not found"#;
    rig.assert_condition("SpecValid", "False CheckFailed", cause);
    rig.put("configmaps", "extra", json!({}));
    rig.settle().await;
    assert_eq!(rig.restarts().len(), 3);

    rig.remove("configmaps", "extra");
    rig.remove("pods", "chat-1");
    rig.settle().await;
    rig.after_minutes(60).await;
    rig.assert_condition("ReplacementBlocked", "True SpecSuspected", cause);
    rig.put("configmaps", "extra", json!({}));
    rig.settle().await;
    assert_eq!(rig.condition("Degraded"), "False Healthy");
    assert_eq!(nodes(&rig), before);
}

/// Stops the node of chat-1, and gives its pod this status until the pod is deleted.
fn freeze(rig: &Rig, status: &Value) -> Value {
    let mut pod = rig.get("pods", "chat-1");
    pod["status"] = status.clone();
    let mut world = rig.world();
    world
        .frozen
        .insert(text(&pod["metadata"]["uid"]).to_owned());
    let pod = world.put(&named("pods", "chat-1"), pod);
    world.tick();
    pod
}

fn chatd_is(state: &Value) -> Value {
    json!({"containerStatuses": [{"name": "chatd", "state": state}]})
}

/// The container runs, and the node answers nobody.
fn silent() -> Value {
    let mut status = chatd_is(&json!({"running": {}}));
    status["podIP"] = "127.0.0.9".into();
    status
}

#[tokio::test]
async fn a_volume_is_replaced_only_for_a_failure_that_points_to_it_or_its_node() {
    let waits = |reason: &str| chatd_is(&json!({"waiting": {"reason": reason}}));
    let exited = |code: i32, reason: &str, message: &str| {
        chatd_is(&json!({"terminated": {"exitCode": code, "reason": reason, "message": message}}))
    };
    let pending = |why: &str| json!({"conditions": [{"type": "PodScheduled", "status": "False", "message": why}]});
    let mesh = json!({"name": "mesh", "state": {"waiting": {"reason": "ErrImagePull"}}});
    let [mut rebooted, mut failed_init] = [(); 2].map(|()| exited(255, "Unknown", ""));
    rebooted["conditions"] = json!([{"type": "PodReadyToStartContainers", "status": "False"}]);
    failed_init["initContainerStatuses"] = json!([mesh]);
    let mut failed_sidecar = silent();
    failed_sidecar["containerStatuses"] = json!([silent()["containerStatuses"][0], mesh]);
    let data = ("Warning", r#"Attach failed for volume "pv-chat-1""#);
    let secret = ("Warning", r#"secret "extra" not found"#);
    // The status of the pod, its events in order, and whether the member is replaced.
    #[rustfmt::skip]
    let rows: &[(Value, &[_], bool)] = &[
        (waits("ContainerCreating"), &[], false),
        (waits("ContainerCreating"), &[data, secret], false),
        (waits("ContainerCreating"), &[secret, data], true),
        (waits("PodInitializing"), &[data, ("Normal", r#"Attached "pv-chat-1""#)], false),
        (rebooted, &[secret], false),
        (failed_init, &[], false),
        (failed_sidecar, &[], false),
        (exited(2, "Error", "edge.workers is no number"), &[], false),
        (exited(1, "Error", "starting\n/etc/chatd/tls/tls.crt is empty\n"), &[], false),
        (exited(1, "Error", "read /etc/chatd/tls/tls.crt\nthe log is corrupt\n"), &[], true),
        (pending("3 Insufficient cpu"), &[], false),
        (pending(r#"persistentvolumeclaim "extra" not found"#), &[], false),
        (pending("2 node(s) didn't match PersistentVolume's node affinity"), &[], true),
    ];
    for (status, events, is_replaced) in rows {
        let mut rig = Rig::with_failover().await;
        let before = nodes(&rig);
        let pod = freeze(&rig, status);
        for (type_, message) in *events {
            rig.turn().await;
            rig.world().report(&pod, type_, message);
        }
        rig.after_minutes(1).await;
        rig.after_minutes(10).await;
        assert_eq!(nodes(&rig) != before, *is_replaced, "{status} {events:?}");
        let is_reported = rig.condition("ReplacementBlocked") == "True SpecSuspected";
        assert_ne!(is_reported, *is_replaced, "{status} {events:?}");
    }
}

#[tokio::test]
async fn a_repaired_pod_gets_the_full_time_to_start() {
    let mut rig = Rig::with_failover().await;
    let before = nodes(&rig);
    freeze(
        &rig,
        &chatd_is(&json!({"waiting": {"reason": "ErrImagePull"}})),
    );
    rig.settle().await;
    rig.after_minutes(60).await;
    freeze(&rig, &silent());
    rig.settle().await;
    rig.after_minutes(9).await;
    assert_eq!(nodes(&rig), before);
    rig.after_minutes(1).await;
    assert_replaced(&rig, &before);
}

#[tokio::test]
async fn a_spec_that_fails_its_check_holds_up_no_replacement() {
    let (mut rig, before) = with_a_dead_node(json!({})).await;
    rig.change(json!({"version": "missing"})).await;
    rig.after_minutes(10).await;
    assert_eq!(rig.condition("Degraded"), "False Healthy");
    rig.change(json!({"version": null})).await;
    assert_replaced(&rig, &before);
}

#[tokio::test]
async fn an_empty_volume_under_the_same_claim_waits_for_the_limit() {
    let mut rig = Rig::with_failover().await;
    let before = nodes(&rig);
    // The model's node IDs are the UIDs of claims, so the claim changes its UID and nothing else.
    let claim = rig.get("persistentvolumeclaims", "data-chat-1");
    rig.remove("pods", "chat-1");
    rig.remove("persistentvolumeclaims", "data-chat-1");
    rig.put("persistentvolumeclaims", "data-chat-1", claim);
    rig.settle().await;
    rig.assert_condition("Degraded", "True VolumeLost", "chat-1");
    assert!(!rig.has_event("MemberReplaced", ""));
    rig.after_minutes(10).await;
    assert_replaced(&rig, &before);
}

#[tokio::test]
async fn the_pod_of_a_deleted_claim_is_drained_and_replaced_at_once() {
    let mut rig = Rig::with_failover().await;
    let before = nodes(&rig);
    rig.delete_claim_of("chat-1");
    rig.until_step("MovingShards").await;
    assert_eq!(rig.status()["operation"]["kind"], "Replacing");
    rig.settle().await;
    assert_replaced(&rig, &before);
    assert_eq!(rig.restarts(), ["chat-1"]);
}

#[tokio::test]
async fn no_pod_stops_after_the_claims_of_a_quorum_were_deleted() {
    let mut rig = Rig::with_failover().await;
    rig.delete_claim_of("chat-1");
    rig.delete_claim_of("chat-2");
    rig.after_minutes(60).await;
    rig.assert_condition("Degraded", "True ClaimTerminating", "Retain");
    assert_eq!(rig.condition("ReplacementBlocked"), "True QuorumAtRisk");
    assert!(rig.restarts().is_empty());
}

#[tokio::test]
async fn a_replacement_that_dies_while_it_fills_is_replaced_in_turn() {
    let (mut rig, before) = with_a_dead_node(json!({})).await;
    rig.world().stalled.insert("moves".into());
    rig.after_minutes(10).await;
    rig.kill_node_of("chat-1");
    rig.world().stalled.clear();
    rig.settle().await;
    rig.after_minutes(10).await;
    assert_replaced(&rig, &before);
}
