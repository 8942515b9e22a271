//! The number of shards. The fake reports a split that begins while shards move or a node is behind.

use chat_admin::SplitStage;
use serde_json::{Value, json};

use crate::{fake::World, rig::Rig};

fn count(count: impl Into<Value>) -> Value {
    let count: Value = count.into();
    json!({"shards": {"count": count}})
}

fn requests(rig: &Rig) -> Vec<String> {
    let mut writes = rig.world().writes.clone();
    writes.retain(|it| ["finalize", "split", "rebalance"].contains(&it.as_str()));
    writes
}

#[track_caller]
fn assert_settled(rig: &Rig, shards: u32) {
    assert_eq!(rig.status()["shardCount"], shards);
    assert_eq!(rig.condition("Progressing"), "False Complete");
    assert_eq!(rig.condition("SpecValid"), "True Valid");
    assert_eq!(rig.condition("ShardsBalanced"), "True Balanced");
}

async fn restored(shards: u32, spec: Value) -> Rig {
    let mut rig = Rig::new(World::new());
    rig.world().restored_shards = Some(shards);
    rig.change(spec).await;
    rig
}

#[tokio::test]
async fn a_new_cluster_has_four_shards_and_reports_when_it_outgrows_them() {
    let mut rig = Rig::with(count(Value::Null)).await;
    assert_eq!(rig.condition("TooFewShards"), "False EnoughShards");
    rig.change(json!({"replicas": 5})).await;
    assert_settled(&rig, 4);
    rig.assert_condition("TooFewShards", "True FewerShardsThanPods", "at least 8");
    rig.change(count(8)).await;
    assert_eq!(rig.condition("TooFewShards"), "False EnoughShards");
}

#[tokio::test]
async fn a_manifest_without_a_count_keeps_the_shards_also_in_an_adoption() {
    let mut rig = Rig::running().await;
    let set = rig.get("statefulsets", "chat");
    rig.change(count(Value::Null)).await;
    assert_settled(&rig, 64);
    assert_eq!(rig.get("statefulsets", "chat"), set);

    rig.delete_cluster().await;
    rig.change(count(48)).await;
    rig.assert_condition("SpecValid", "False VolumesMismatch", "shards.count=64");
    rig.change(count(Value::Null)).await;
    assert_settled(&rig, 64);
    let node = rig.node("chat-0");
    assert_eq!(rig.world().configured(&node, "shards"), 64);
}

#[tokio::test]
async fn a_split_follows_the_scale_out_and_is_rebalanced_without_a_restart() {
    let mut rig = Rig::with(count(8)).await;
    rig.change(json!({"replicas": 5, "shards": {"count": 32}}))
        .await;
    assert_settled(&rig, 32);
    assert_eq!(requests(&rig), ["rebalance", "split", "rebalance"]);
    assert_eq!(rig.replicas(), [19, 20, 21, 20, 19]);
    assert!(rig.restarts().is_empty());
    assert!(rig.has_event("SplitStarted", "32 shards"));
    assert!(rig.has_event("ShardsDoubled", "from 16 to 32"));
}

#[tokio::test]
async fn a_refused_split_names_the_cause_and_lets_the_remedy_through() {
    let mut rig = Rig::with(json!({"version": "old", "shards": {"count": 8}})).await;
    rig.change(count(16)).await;
    rig.assert_condition("ScalingBlocked", "True SplitRefused", "finalized");
    rig.world().used_percent = 60;
    rig.change(json!({"version": "2"})).await;
    rig.assert_condition("ScalingBlocked", "True InsufficientSpace", "second copy");
    rig.world().used_percent = 30;
    rig.settle().await;
    assert_settled(&rig, 16);
    assert_eq!(requests(&rig), ["finalize", "split", "rebalance"]);
}

#[tokio::test]
async fn a_split_that_waits_is_explained_and_one_that_gave_up_is_repeated_later() {
    let mut rig = Rig::with(count(8)).await;
    rig.world().stalled.insert("split".into());
    rig.change(count(16)).await;
    rig.world().split.as_mut().unwrap().reason = Some("shard 3 lags".into());
    rig.settle().await;
    rig.assert_condition("Progressing", "True PreparingSplit", "shard 3 lags");

    rig.world().split.as_mut().unwrap().stage = SplitStage::GaveUp;
    rig.world().stalled.clear();
    rig.settle().await;
    assert!(rig.has_event("SplitGaveUp", "shard 3 lags"));
    rig.restart_operator("chatd:1");
    rig.after_minutes(9).await;
    assert_eq!(rig.condition("ScalingBlocked"), "True SplitGaveUp");
    assert_eq!(requests(&rig), ["split"]);
    rig.after_minutes(1).await;
    assert_settled(&rig, 16);
}

#[tokio::test]
async fn a_cluster_that_was_split_by_hand_is_rebalanced_and_can_be_adopted() {
    let mut rig = Rig::with(count(8)).await;
    rig.world().start_split(32);
    rig.change(count(16)).await;
    assert_settled(&rig, 32);
    assert_eq!(requests(&rig), ["rebalance"]);
    rig.delete_cluster().await;
    rig.change(count(8)).await;
    assert_settled(&rig, 32);
}

#[tokio::test]
async fn a_restore_keeps_the_shards_of_its_backup_unless_a_split_reaches_the_count() {
    assert_settled(&restored(6, count(Value::Null)).await, 6);
    assert_settled(&restored(6, count(12)).await, 12);
    let mut rig = restored(6, count(4)).await;
    for unreachable in [4, 18, 1536] {
        rig.change(count(unreachable)).await;
        rig.assert_condition("SpecValid", "False InvalidShardCount", "keeps its 6");
        assert_eq!(rig.condition("Progressing"), "False Complete");
    }
}

#[tokio::test]
async fn a_cluster_that_an_earlier_operator_restored_is_not_split_to_the_old_default() {
    let mut rig = Rig::with(count(8)).await;
    let layout = json!({"chat.dev/layout": "shards.count=64 shards.replicationFactor=3"});
    let patch = json!({"metadata": {"annotations": layout}});
    for claim in rig.names("persistentvolumeclaims") {
        rig.patch("persistentvolumeclaims", &claim, &patch);
    }
    rig.change(count(64)).await;
    assert_settled(&rig, 8);
    rig.change(count(16)).await;
    assert_settled(&rig, 16);
}
