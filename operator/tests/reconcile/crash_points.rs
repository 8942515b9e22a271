//! Stops the operator before and after each call of each operation, starts a new one, and compares
//! the end state with that of an uninterrupted run.
//!
//! Stops that leave the same state are tried once. A run also ends when it reaches a state from which
//! an earlier run came to the right end, so the work grows in proportion to the number of calls.

use std::collections::HashSet;

use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};

use crate::{
    fake::{World, text},
    rig::{Rig, named},
};

/// The state without what is random or depends on the moment: keys, IDs, versions and events.
fn end_state(rig: &Rig) -> Value {
    let world = rig.world().clone();
    let keys = |map: &Value| {
        map.as_object()
            .map(|it| it.keys().cloned().collect::<Vec<_>>())
    };
    let objects = world
        .objects
        .iter()
        .filter(|(key, _)| key.0 != "events")
        .map(|(key, object)| {
            let metadata = &object["metadata"];
            let summary = json!({
                "spec": object["spec"],
                "data": keys(&object["data"]),
                "annotations": keys(&metadata["annotations"]),
                "managers": metadata["managedFields"],
                "owner": text(&metadata["ownerReferences"][0]["kind"]),
            });
            (format!("{}/{}", key.0, key.2), summary)
        });
    let conditions = [
        "Ready",
        "Progressing",
        "Degraded",
        "ShardsBalanced",
        "ScalingBlocked",
        "ReplacementBlocked",
        "UpgradeBlocked",
        "SpecValid",
        "TLSReady",
    ];
    let mut restarts = world.restarts.clone();
    restarts.sort();
    json!({
        "objects": Value::Object(objects.collect()),
        "conditions": conditions.map(|name| rig.condition(name)),
        "bootstraps": world.bootstraps,
        "restarts": restarts,
        "replicas": rig.replicas(),
        "removed": world.clusters.values().map(|it| it.removed.len()).sum::<usize>(),
        "volumes": world.volumes.len(),
        "level": rig.status()["featureLevel"],
        "draining": rig.draining(),
    })
}

/// Removes resource versions, and replaces each time by the whole minutes since `start`. A stop
/// delays an operation by a few seconds, which no decision of these operations depends on.
fn normalize(value: &mut Value, start: Timestamp) {
    match value {
        Value::Object(fields) => {
            fields.remove("resourceVersion");
            fields.values_mut().for_each(|it| normalize(it, start));
        }
        Value::Array(items) => items.iter_mut().for_each(|it| normalize(it, start)),
        Value::String(text) if text.ends_with('Z') => {
            if let Ok(time) = text.parse::<Timestamp>() {
                *value = time.duration_since(start).as_mins().into();
            }
        }
        _ => {}
    }
}

/// Everything in the world that decides how a run continues.
fn state(rig: &Rig, start: Timestamp) -> String {
    let mut world = rig.world().clone();
    (world.changes, world.writes, world.now) = (Vec::new(), Vec::new(), start);
    let objects = std::mem::take(&mut world.objects).into_iter();
    let objects = objects.filter(|(key, _)| key.0 != "events");
    let mut objects = objects.map(|(_, object)| object).collect();
    normalize(&mut objects, start);
    format!("{objects} {world:?}")
}

/// `rig` has just received the change that starts the operation. It ends with `progressing`.
async fn stop_at_every_call(mut rig: Rig, progressing: &str) {
    let (start, first_write) = (rig.now, rig.writes());
    let stops = rig.settle_and_collect_stops().await;
    assert_eq!(rig.condition("Progressing"), progressing);
    assert!(rig.writes() > first_write + 5, "the operation did nothing");
    let expected = end_state(&rig);
    let (mut tried, mut proven) = (HashSet::new(), HashSet::new());
    for mut rig in stops {
        if !tried.insert(state(&rig, start)) {
            continue;
        }
        let last_write = rig.world().writes.last().cloned();
        let mut states = Vec::new();
        let is_proven = |rig: &Rig| {
            let state = state(rig, start);
            let is_proven = proven.contains(&state);
            states.push(state);
            is_proven
        };
        if rig.settle_unless(is_proven).await {
            assert_eq!(end_state(&rig), expected, "a stop after {last_write:?}");
        }
        proven.extend(states);
    }
}

#[tokio::test]
async fn creation() {
    let rig = Rig::new(World::new());
    rig.set(&json!({}));
    stop_at_every_call(rig, "False Complete").await;
}

#[tokio::test]
async fn rolling_restart() {
    let rig = Rig::running().await;
    rig.set(&json!({"version": "2", "settings": {"edge.max_connections": 5}}));
    stop_at_every_call(rig, "False Complete").await;
}

#[tokio::test]
async fn revert_of_a_bad_image() {
    let mut rig = Rig::running().await;
    rig.change(json!({"version": "crashing"})).await;
    rig.set(&json!({"version": null}));
    stop_at_every_call(rig, "False Complete").await;
}

#[tokio::test]
async fn pause_of_a_roll_by_an_invalid_spec() {
    let mut rig = Rig::running().await;
    rig.set(&json!({"version": "2"}));
    rig.until_a_drain_begins().await;
    rig.set(&json!({"version": "missing"}));
    stop_at_every_call(rig, "False CheckFailed").await;
}

#[tokio::test]
async fn certificate_renewal_and_volume_growth() {
    let mut rig = Rig::running().await;
    rig.now += std::time::Duration::from_hours(61 * 24);
    rig.set(&json!({"storage": {"size": "20Gi", "reclaim": {"onDelete": "Delete"}}}));
    stop_at_every_call(rig, "False Complete").await;
}

#[tokio::test]
async fn repair_of_deleted_objects() {
    let rig = Rig::running().await;
    for (plural, name) in [
        ("statefulsets", "chat"),
        ("services", "chat"),
        ("secrets", "chat-tls"),
    ] {
        rig.world().remove(&named(plural, name));
    }
    rig.world().tick();
    stop_at_every_call(rig, "False Complete").await;
}

#[tokio::test]
async fn adoption() {
    let mut rig = Rig::running().await;
    rig.delete_cluster().await;
    rig.set(&json!({}));
    stop_at_every_call(rig, "False Complete").await;
}

#[tokio::test]
async fn adoption_of_a_restored_namespace() {
    let rig = Rig::running().await;
    rig.restore_from_manifests();
    rig.set(&json!({}));
    stop_at_every_call(rig, "False Complete").await;
}

#[tokio::test]
async fn finalization() {
    let mut rig = Rig::with(json!({"version": "old", "update": {"finalize": "Manual"}})).await;
    rig.change(json!({"version": "2"})).await;
    rig.set(&json!({"update": {"finalize": "Automatic"}}));
    stop_at_every_call(rig, "False Complete").await;
}

#[tokio::test]
async fn scale_out() {
    let rig = Rig::running().await;
    rig.set(&json!({"replicas": 5}));
    stop_at_every_call(rig, "False Complete").await;
}

#[tokio::test]
async fn growth_of_a_single_node() {
    let rig = Rig::with(json!({"replicas": 1})).await;
    rig.set(&json!({"replicas": 3}));
    stop_at_every_call(rig, "False Complete").await;
}

#[tokio::test]
async fn split() {
    let rig = Rig::with(json!({"replicas": 5, "shards": {"count": 4}})).await;
    rig.set(&json!({"shards": {"count": 8}}));
    stop_at_every_call(rig, "False Complete").await;
}

#[tokio::test]
async fn scale_in() {
    let rig =
        Rig::with(json!({"replicas": 5, "storage": {"reclaim": {"onScaleIn": "Delete"}}})).await;
    rig.set(&json!({"replicas": 3}));
    stop_at_every_call(rig, "False Complete").await;
}

#[tokio::test]
async fn reversal_of_a_scale_in() {
    let mut rig = Rig::with(json!({"replicas": 4})).await;
    rig.set(&json!({"replicas": 3}));
    rig.until_step("MovingShards").await;
    rig.set(&json!({"replicas": 4}));
    stop_at_every_call(rig, "False Complete").await;
}

#[tokio::test]
async fn scale_out_over_a_retained_claim() {
    let mut rig = Rig::with(json!({"replicas": 4})).await;
    rig.change(json!({"replicas": 3})).await;
    rig.set(&json!({"replicas": 4}));
    stop_at_every_call(rig, "False Complete").await;
}

#[tokio::test]
async fn replacement_of_a_dead_node() {
    let mut rig = Rig::with_failover().await;
    rig.kill_node_of("chat-1");
    rig.settle().await;
    rig.now += std::time::Duration::from_mins(10);
    stop_at_every_call(rig, "False Complete").await;
}

#[tokio::test]
async fn replacement_of_a_deleted_claim() {
    let rig = Rig::running().await;
    rig.delete_claim_of("chat-1");
    stop_at_every_call(rig, "False Complete").await;
}
