//! What Helm and Flux see of a release, and rollbacks past changes that cannot be undone.

use serde_json::{Value, json};

use crate::{apps::config, fake::World, rig::Rig};

/// The result of kstatus. The scenario `rollback` asks the real Helm.
fn state(rig: &Rig) -> &'static str {
    let holds = |name| rig.condition(name).starts_with("True");
    let generation = rig.get("chatclusters", "chat")["metadata"]["generation"].take();
    if rig.status()["observedGeneration"] != generation || holds("Reconciling") {
        "InProgress"
    } else if holds("Stalled") {
        "Failed"
    } else if holds("Ready") {
        "Current"
    } else {
        "InProgress"
    }
}

/// Applies the spec, and stops at the moment at which `helm --wait` would.
async fn release(rig: &mut Rig, spec: Value) -> &'static str {
    rig.set(&spec);
    rig.settle_unless(|rig| state(rig) != "InProgress").await;
    assert_eq!(rig.world().violations, [""; 0]);
    state(rig)
}

#[tokio::test]
async fn a_release_is_in_progress_until_every_pod_runs_it() {
    let mut rig = Rig::new(World::new());
    for version in ["1", "2"] {
        assert_eq!(
            release(&mut rig, json!({"version": version})).await,
            "Current"
        );
        assert_eq!(rig.images(), vec![format!("chatd:{version}"); 3]);
        assert_eq!(rig.condition("Degraded"), "False Healthy");
    }
}

#[tokio::test]
async fn a_mistake_in_the_spec_fails_the_release_at_once() {
    for spec in [
        json!({"settings": {"edge": {"no_such_setting": 1}}}),
        json!({"retention": {"age": "1s"}}),
    ] {
        assert_eq!(release(&mut Rig::running().await, spec).await, "Failed");
    }
}

#[tokio::test]
async fn an_obstacle_that_may_pass_fails_each_release_only_after_five_minutes() {
    let mut rig = Rig::running().await;
    for version in ["missing", "crashing"] {
        rig.change(json!({"version": version})).await;
        rig.after_minutes(4).await;
        rig.change(json!({"scaleIn": {"minFreePercent": version.len()}}))
            .await;
        rig.after_minutes(4).await;
        assert_eq!(state(&rig), "InProgress");
        rig.after_minutes(1).await;
        assert_eq!(state(&rig), "Failed");
        assert_eq!(release(&mut rig, json!({"version": null})).await, "Current");
    }
}

#[tokio::test]
async fn the_first_revision_applies_again_and_a_condition_names_what_stays() {
    let revision = |version, replicas, shards, size, connections| {
        json!({
            "version": version, "replicas": replicas, "shards": {"count": shards},
            "storage": {"size": size}, "settings": {"edge": {"max_connections": connections}},
        })
    };
    let first = revision("old", 1, 4, "1Gi", 100);
    let mut rig = Rig::with(first.clone()).await;
    assert_eq!(
        release(&mut rig, revision("2", 5, 8, "2Gi", 200)).await,
        "Current"
    );
    assert_eq!(rig.condition("FieldsIgnored"), "False NothingIgnored");

    assert_eq!(release(&mut rig, first).await, "Current");
    assert_eq!(rig.images(), ["chatd:2"; 3]);
    assert_eq!(config(&rig)["edge"]["max_connections"], 100);
    for kept in ["its 8 shards", "its 3 replicas", "keep 2Gi", "keep chatd:2"] {
        rig.assert_condition("FieldsIgnored", "True Irreversible", kept);
    }
    rig.delete_claim_of("chat-1");
    rig.settle().await;
    let claim = rig.get("persistentvolumeclaims", "data-chat-1");
    assert_eq!(claim["spec"]["resources"]["requests"]["storage"], "2Gi");

    rig.delete_cluster().await;
    assert_eq!(
        release(&mut rig, revision("2", 1, 4, "1Gi", 100)).await,
        "Current"
    );
    assert_eq!(rig.replicas(), [9; 3]);
    let restarts = rig.restarts();
    rig.change(revision("2", 3, 8, "2Gi", 100)).await;
    assert_eq!(rig.condition("FieldsIgnored"), "False NothingIgnored");
    assert_eq!(rig.restarts(), restarts);
}

#[tokio::test]
async fn a_claim_that_a_scale_in_retained_need_not_grow() {
    let mut rig = Rig::with(json!({"replicas": 5})).await;
    rig.change(json!({"replicas": 3, "storage": {"reclaim": {"onScaleIn": "Retain"}}}))
        .await;
    rig.change(json!({"storage": {"size": "20Gi"}})).await;
    assert_eq!(rig.claims_and_secrets().0, 5);
    assert_eq!(state(&rig), "Current");
}

#[tokio::test]
async fn a_claim_that_was_enlarged_by_hand_makes_no_other_grow() {
    let mut rig = Rig::running().await;
    let larger = json!({"spec": {"resources": {"requests": {"storage": "50Gi"}}}});
    rig.patch("persistentvolumeclaims", "data-chat-1", &larger);
    rig.settle().await;
    let claim = rig.get("persistentvolumeclaims", "data-chat-0");
    assert_eq!(claim["spec"]["resources"]["requests"]["storage"], "10Gi");
}

#[tokio::test]
async fn a_release_that_changes_no_pod_succeeds_while_one_is_down() {
    let mut rig = Rig::with_failover().await;
    rig.kill_node_of("chat-2");
    rig.settle().await;
    for (spec, expected) in [
        (json!({"failover": {"replaceAfter": "10h"}}), "Current"),
        (
            json!({"settings": {"edge": {"no_such_setting": 1}}}),
            "Failed",
        ),
        (json!({"settings": null}), "Current"),
        (json!({"reconcile": "Paused"}), "Current"),
        (json!({"reconcile": null}), "Current"),
        (json!({"version": "2"}), "InProgress"),
    ] {
        assert_eq!(release(&mut rig, spec.clone()).await, expected, "{spec}");
    }
}
