//! The disruption budget blocks the drain of a Kubernetes node only when that is unsafe.

use serde_json::{Value, json};

use crate::{
    fake::{chatd::Fault, key},
    rig::Rig,
};

fn budget(rig: &Rig) -> Value {
    rig.get("poddisruptionbudgets", "chat")["spec"].take()
}

/// The pods that a closed budget leaves out.
fn left_out(rig: &Rig) -> Value {
    assert_eq!(rig.max_unavailable(), 0);
    budget(rig)["selector"]["matchExpressions"][0]["values"].clone()
}

fn set_cordoned(rig: &Rig, node: &str, is_cordoned: bool) {
    let patch = json!({"spec": {"unschedulable": is_cordoned}});
    rig.world().patch(&key("nodes", "", node), &patch);
}

#[tokio::test]
async fn a_pod_that_never_joined_does_not_close_the_budget() {
    let mut rig = Rig::with(json!({"resources": {"limits": {"memory": "256Mi"}}})).await;
    rig.world().memory_quota = Some(3 * 256);
    rig.change(json!({"replicas": 4})).await;
    assert_eq!(rig.condition("ScalingBlocked"), "True PodRefused");
    assert_eq!(budget(&rig)["minAvailable"], 2);
    assert!(rig.max_unavailable().is_null());
    rig.world().memory_quota = None;
    rig.until_step("AddingMembers").await;
    assert_eq!(rig.max_unavailable(), 0);
}

#[tokio::test]
async fn a_full_disk_degrades_the_cluster_and_its_pod_restarts_first() {
    let mut rig = Rig::running().await;
    rig.set_fault("chat-0", Some(Fault::DiskFull));
    rig.settle().await;
    rig.assert_condition(
        "Degraded",
        "True NodesUnhealthy",
        "chat-0 is not ready: its disk is full",
    );
    rig.assert_condition("EvictionBlocked", "True MembersUnhealthy", "chat-0");
    assert!(left_out(&rig).is_null());
    rig.change(json!({"settings": {"log": {"stop_free_bytes": 1}}}))
        .await;
    assert_eq!(rig.restarts(), ["chat-0", "chat-1", "chat-2"]);
}

#[tokio::test]
async fn a_drain_gets_a_second_pod_only_if_every_shard_keeps_its_quorum() {
    let mut rig = Rig::with(json!({"replicas": 5})).await;
    // Each shard has one replica on each Kubernetes node, and n0 runs chat-0 and chat-3.
    let groups = [[0, 1, 2], [3, 4, 2]].map(|it| it.map(|pod| rig.node(&format!("chat-{pod}"))));
    for shard in rig
        .world()
        .clusters
        .values_mut()
        .flat_map(|it| &mut it.shards)
    {
        shard.voters = groups[usize::from(shard.shard % 2)].to_vec();
        shard.desired.clone_from(&shard.voters);
    }
    set_cordoned(&rig, "n0", true);
    rig.world().unschedulable.insert("chat-0".into());
    rig.remove("pods", "chat-0");
    rig.world().tick();
    rig.turn().await;
    assert!(left_out(&rig).is_null(), "the budget closes first");
    rig.settle().await;
    assert_eq!(left_out(&rig), json!(["chat-3"]));

    // chat-4 could go instead of chat-3, but never together with it.
    set_cordoned(&rig, "n0", false);
    set_cordoned(&rig, "n1", true);
    rig.turn().await;
    assert!(left_out(&rig).is_null());
    rig.patch(
        "pods",
        "chat-3",
        &json!({"metadata": {"deletionTimestamp": rig.now.to_string()}}),
    );
    rig.world().unschedulable.insert("chat-3".into());
    rig.settle_unless(|rig| !left_out(rig).is_null()).await;
    rig.assert_condition(
        "EvictionBlocked",
        "True QuorumAtRisk",
        "chat-1 may not be evicted",
    );

    rig.world().unschedulable.clear();
    rig.settle().await;
    assert_eq!(rig.max_unavailable(), 1);
}
