//! The disruption budget blocks the drain of a Kubernetes node only when that is unsafe.

use serde_json::{Value, json};

use crate::{
    fake::{api, chatd::Fault, key, text},
    rig::Rig,
};

fn budget(rig: &Rig) -> Value {
    rig.get("poddisruptionbudgets", "chat")["spec"].take()
}

/// The pods that a closed budget leaves out.
fn left_out(rig: &Rig) -> Value {
    assert_eq!(rig.max_unavailable(), 0);
    let term = budget(rig)["selector"]["matchExpressions"][0].clone();
    let mut pods = rig.names("pods");
    pods.retain(|pod| {
        let mut labels = rig.get("pods", pod)["metadata"]["labels"].take();
        labels["statefulset.kubernetes.io/pod-name"] = json!(pod);
        labels.get(text(&term["key"])) == Some(&term["values"][0])
    });
    json!((!pods.is_empty()).then_some(pods))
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

/// A drain has evicted chat-0, and may now evict chat-3.
async fn half_drained() -> Rig {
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
    rig
}

#[tokio::test]
async fn no_pod_is_exempt_while_another_votes_but_is_not_ready() {
    let mut rig = half_drained().await;
    let policy = budget(&rig)["unhealthyPodEvictionPolicy"].take();
    rig.set_fault("chat-4", Some(Fault::AdminPortHangs));
    rig.settle().await;
    assert!(left_out(&rig).is_null());
    assert_eq!(policy, "IfHealthyBudget");
}

#[tokio::test]
async fn an_operator_that_stops_ends_an_exemption_and_the_next_one_grants_it_again() {
    let mut rig = half_drained().await;
    let client = kube::Client::new(api::router(&rig.fake), "chat-system");
    chat_operator::controller::end_exemptions(&client, None).await;
    assert!(left_out(&rig).is_null());
    rig.restart_operator("chatd:1");
    rig.settle().await;
    assert_eq!(left_out(&rig), json!(["chat-3"]));
}

#[tokio::test]
async fn a_pause_ends_an_exemption() {
    let mut rig = half_drained().await;
    rig.change(json!({"reconcile": "Paused"})).await;
    assert!(left_out(&rig).is_null());
    assert_eq!(rig.condition("EvictionBlocked"), "True Paused");
}

#[tokio::test]
async fn an_exemption_ends_with_its_pod_while_the_operator_is_down() {
    let rig = half_drained().await;
    rig.remove("pods", "chat-3");
    rig.world().tick();
    assert_eq!(rig.names("pods").len(), 5);
    assert!(left_out(&rig).is_null());
}

#[tokio::test]
async fn a_drain_gets_a_second_pod_only_if_every_shard_keeps_its_quorum() {
    let mut rig = half_drained().await;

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
