//! Faulty nodes, slow controllers, and changes between a read and a write of the operator.

use std::time::Duration;

use serde_json::json;

use crate::{
    fake::chatd::Fault,
    rig::{Rig, named},
};

#[tokio::test]
async fn a_pod_that_starts_just_before_its_deletion_is_drained_first() {
    let mut rig = Rig::running().await;
    rig.world().unschedulable.insert("chat-2".into());
    rig.remove("pods", "chat-2");
    rig.settle().await;
    rig.world().race = Some(("DELETE pods/chat-2", |world| {
        world.unschedulable.clear();
        world.tick();
    }));
    rig.change(json!({"version": "2"})).await;
    assert_eq!(rig.images(), ["chatd:2"; 3]);
}

#[tokio::test]
async fn a_token_that_somebody_else_has_just_written_is_kept() {
    let mut rig = Rig::running().await;
    let without_token = json!({"data": {"token": null}});
    rig.patch("secrets", "chat-admin", &without_token);
    rig.world().race = Some(("PATCH secrets/chat-admin", |world| {
        let theirs = json!({"data": {"token": "dGhlaXJz"}});
        world.patch(&named("secrets", "chat-admin"), &theirs);
    }));
    rig.settle().await;
    assert_eq!(
        rig.get("secrets", "chat-admin")["data"]["token"],
        "dGhlaXJz"
    );
}

#[tokio::test]
async fn a_certificate_whose_key_does_not_match_is_replaced() {
    let mut rig = Rig::running().await;
    let key = |rig: &Rig, name: &str| rig.get("secrets", name)["data"]["tls.key"].take();
    let wrong = key(&rig, "chat-node-tls");
    let patch = json!({"data": {"tls.key": wrong}});
    rig.patch("secrets", "chat-tls", &patch);
    rig.settle().await;
    assert_ne!(key(&rig, "chat-tls"), wrong);
}

#[tokio::test]
async fn a_node_that_keeps_its_leaderships_restarts_after_the_drain_timeout() {
    let mut rig = Rig::running().await;
    rig.set_fault("chat-1", Some(Fault::KeepsLeaderships));
    rig.set(&json!({"update": {"drainTimeout": "60s"}}));
    rig.until_a_drain_begins().await;
    rig.now += Duration::from_secs(59);
    rig.turn().await;
    assert!(rig.restarts().is_empty());
    rig.turn().await;
    assert_eq!(rig.restarts(), ["chat-1"]);
}

#[tokio::test]
async fn a_node_that_only_its_peers_can_reach_is_not_replaced_as_down() {
    let mut rig = Rig::running().await;
    rig.set_fault("chat-1", Some(Fault::AdminPortHangs));
    rig.change(json!({"version": "2"})).await;
    rig.assert_condition("UpgradeBlocked", "True AdminUnreachable", "chat-1");
    assert!(rig.restarts().is_empty());
}

#[tokio::test]
async fn a_drain_is_cancelled_when_its_node_answers_again() {
    let mut rig = Rig::running().await;
    rig.set(&json!({"version": "2"}));
    rig.until_a_drain_begins().await;
    rig.set_fault("chat-1", Some(Fault::AdminPortHangs));
    rig.change(json!({"version": null})).await;
    assert_eq!(rig.draining(), 1);
    rig.set_fault("chat-1", None);
    rig.settle().await;
    assert_eq!((rig.draining(), rig.restarts()), (0, vec![]));
}

#[tokio::test]
async fn an_isolated_node_does_not_speak_for_the_cluster() {
    let mut rig = Rig::running().await;
    rig.set_fault("chat-0", Some(Fault::Isolated));
    rig.settle().await;
    assert_eq!(rig.condition("Ready"), "True Serving");
    rig.assert_condition("Degraded", "True NodesUnhealthy", "chat-0");
}

#[tokio::test]
async fn no_pod_stops_before_the_stateful_set_controller_has_seen_the_template() {
    let mut rig = Rig::running().await;
    rig.world().stalled.insert("statefulsets".into());
    rig.change(json!({"version": "2"})).await;
    assert!(rig.restarts().is_empty());
    rig.world().stalled.clear();
    rig.settle().await;
    assert_eq!(rig.images(), ["chatd:2"; 3]);
}

#[tokio::test]
async fn no_pod_starts_on_claims_that_the_garbage_collector_has_yet_to_delete() {
    let mut rig = Rig::with(json!({"storage": {"reclaim": {"onDelete": "Delete"}}})).await;
    rig.confirm("FieldsIgnored").await;
    rig.world().stalled.insert("persistentvolumeclaims".into());
    rig.delete_cluster().await;
    rig.change(json!({})).await;
    rig.assert_condition("Progressing", "True WaitingForVolumes", "data-chat-0");
    assert!(rig.images().is_empty());
    rig.world().stalled.clear();
    rig.settle().await;
    assert_eq!(rig.condition("Ready"), "True Serving");
}

#[tokio::test]
async fn an_evicted_check_pod_is_tried_again() {
    let mut rig = Rig::running().await;
    rig.set(&json!({"version": "2"}));
    rig.turn().await;
    let pods = rig.world().all("pods");
    let check = pods.into_iter().find(|(key, _)| key.2.contains("-check-"));
    let (key, mut pod) = check.expect("a check has begun");
    pod["status"] = json!({"phase": "Failed", "reason": "Evicted"});
    rig.world().put(&key, pod);
    rig.settle().await;
    assert_eq!(rig.images(), ["chatd:2"; 3]);
}
