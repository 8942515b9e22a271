//! Namespaces whose quotas, limit ranges and policies refuse pods.

use serde_json::{Value, json};

use crate::{fake::World, rig::Rig};

fn memory(limit: &str) -> Value {
    json!({"resources": {"limits": {"memory": limit}}})
}

#[tokio::test]
async fn a_quota_is_quoted_and_costs_no_pod() {
    let mut rig = Rig::new(World::new());
    rig.world().memory_quota = Some(1680);
    rig.change(json!({})).await;
    rig.assert_condition("Ready", "False PodRefused", "must specify limits.memory");
    rig.change(memory("512Mi")).await;
    assert_eq!(rig.condition("Progressing"), "False Complete");

    rig.change(memory("1024Mi")).await;
    rig.assert_condition("UpgradeBlocked", "True PodRefused", "exceeded quota: team");
    // The StatefulSet keeps its template, so an evicted pod returns.
    rig.remove("pods", "chat-1");
    rig.settle().await;
    assert_eq!(rig.condition("Degraded"), "False Healthy");
    assert!(rig.restarts().is_empty());

    // The quota has no room for a fourth pod, but each successor fits in place of its pod. The three
    // fill the quota, so they fit only once the check pod has gone.
    rig.set(&json!({"version": "2"}));
    rig.change(memory("560Mi")).await;
    assert_eq!(rig.restarts().len(), 3);

    // One of these would fit, but not all three.
    rig.change(memory("580Mi")).await;
    rig.assert_condition("UpgradeBlocked", "True PodRefused", "exceeded quota");
    assert_eq!((rig.restarts().len(), rig.draining()), (3, 0));
    assert_eq!(rig.condition("Degraded"), "False Healthy");
}

#[tokio::test]
async fn a_new_policy_stops_a_restart_and_a_replacement_and_explains_a_missing_pod() {
    let mut rig = Rig::with_failover().await;
    rig.world().policy = Some(|_| Some("the image is not signed"));
    rig.kill_node_of("chat-2");
    rig.settle().await;
    rig.after_minutes(10).await;
    rig.assert_condition("ReplacementBlocked", "True PodRefused", "not signed");
    rig.world().dead.clear();

    let annotations = json!({"kubectl.kubernetes.io/restartedAt": "now"});
    let restart = json!({"spec": {"template": {"metadata": {"annotations": annotations}}}});
    rig.patch("statefulsets", "chat", &restart);
    rig.settle().await;
    rig.assert_condition("UpgradeBlocked", "True PodRefused", "not signed");
    assert!(rig.restarts().is_empty());

    rig.remove("pods", "chat-1");
    rig.settle().await;
    let message = r#"Pod chat-1 cannot be created: pods "chat-1" is forbidden: the image"#;
    rig.assert_condition("Degraded", "True NodesUnhealthy", message);
}

#[tokio::test]
async fn a_refused_successor_also_keeps_a_pod_that_is_down_or_whose_claim_was_deleted() {
    let policy: fn(&Value) -> Option<&'static str> = |_| Some("the image is not signed");
    let mut rig = Rig::running().await;
    rig.world().policy = Some(policy);
    rig.delete_claim_of("chat-1");
    rig.settle().await;
    rig.assert_condition("ReplacementBlocked", "True PodRefused", "not signed");
    assert!(rig.restarts().is_empty());

    let mut rig = Rig::running().await;
    rig.world().policy = Some(policy);
    rig.world().unschedulable.insert("chat-1".into());
    let annotations = json!({"kubectl.kubernetes.io/restartedAt": "now"});
    let restart = json!({"spec": {"template": {"metadata": {"annotations": annotations}}}});
    rig.patch("statefulsets", "chat", &restart);
    rig.settle().await;
    rig.assert_condition("UpgradeBlocked", "True PodRefused", "Pod chat-1 stays");
}

#[tokio::test]
async fn a_refused_claim_of_a_new_pod_is_quoted() {
    let mut rig = Rig::running().await;
    rig.world().policy = Some(|it| it["spec"].get("accessModes").map(|_| "no more claims"));
    rig.change(json!({"replicas": 4})).await;
    rig.assert_condition("ScalingBlocked", "True PodRefused", "no more claims");
}

#[tokio::test]
async fn the_check_pod_takes_the_resources_of_a_node_if_a_limit_range_demands_more() {
    let mut rig = Rig::new(World::new());
    rig.world().policy = Some(|it| {
        let cpu = &it["spec"]["containers"][0]["resources"]["requests"]["cpu"];
        (cpu == "10m").then_some("minimum cpu usage per Container is 50m")
    });
    rig.change(json!({"replicas": 1})).await;
    assert_eq!(rig.condition("Ready"), "True Serving");
}

#[tokio::test]
async fn a_memory_limit_with_which_chatd_cannot_run_touches_no_pod() {
    let mut rig = Rig::with(json!({"replicas": 1})).await;
    for limit in ["512m", "512", "512Ki"] {
        rig.change(memory(limit)).await;
        rig.assert_condition("UpgradeBlocked", "True InvalidResources", "as Mi");
    }
    assert!(rig.restarts().is_empty());
}

#[tokio::test]
async fn a_policy_against_pods_without_an_owner_refuses_no_dry_run() {
    let mut rig = Rig::new(World::new());
    rig.world().policy = Some(|it| {
        let is_pod = it["spec"]["containers"].is_array();
        (is_pod && it["metadata"]["ownerReferences"].is_null()).then_some("a pod needs an owner")
    });
    rig.change(json!({"replicas": 1})).await;
    rig.change(json!({"version": "2"})).await;
    assert_eq!(rig.restarts(), ["chat-0"]);
}
