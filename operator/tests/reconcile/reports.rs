//! Conditions and events that report a risk, and do not report what is no fault.

use chat_admin::{RefusalReport, Refusals};
use serde_json::json;

use crate::{
    fake::{chatd::Fault, key},
    rig::Rig,
};

#[tokio::test]
async fn a_quorum_on_one_node_or_in_one_zone_is_reported_until_the_advice_is_followed() {
    let mut rig = Rig::with_failover().await;
    assert_eq!(rig.condition("QuorumSpread"), "True Spread");
    let host = &rig.get("pods", "chat-0")["spec"]["containers"][0]["env"][1];
    assert_eq!(host["name"], "CHATD_CLUSTER_HOST");
    assert_eq!(host["valueFrom"]["fieldRef"]["fieldPath"], "spec.nodeName");
    rig.kill_node_of("chat-1");
    rig.world().hosts.insert("chat-1".into(), "n2".into());
    rig.settle().await;
    rig.after_minutes(10).await;
    let pods = "Pods chat-1, chat-2 run in the Kubernetes node n2";
    rig.assert_condition("QuorumSpread", "False NodeHoldsQuorum", pods);
    assert!(rig.has_event("NodeHoldsQuorum", "move one of them"));

    // The verdict stays while a pod is away.
    rig.remove("pods", "chat-2");
    rig.reconcile().await;
    assert_eq!(rig.condition("QuorumSpread"), "False NodeHoldsQuorum");
    rig.settle().await;

    rig.world().hosts.insert("chat-2".into(), "n1".into());
    rig.delete_claim_of("chat-2");
    rig.settle().await;
    assert_eq!(rig.condition("QuorumSpread"), "True Spread");

    let label = json!({"metadata": {"labels": {"topology.kubernetes.io/zone": "z0"}}});
    rig.world().patch(&key("nodes", "", "n1"), &label);
    rig.settle().await;
    rig.assert_condition(
        "QuorumSpread",
        "False ZoneHoldsQuorum",
        "chat-0, chat-2 run in the zone z0",
    );
}

#[tokio::test]
async fn a_recent_failure_of_the_media_bucket_is_a_condition() {
    let mut rig = Rig::with(json!({"media": {"bucket": {"url": "s3://chat"}}})).await;
    for (cause, minutes_ago, expected) in [
        ("draining", 0, "True NoRecentFailure"),
        ("media_store", 1, "False BucketFailed"),
        ("media_store", 16, "True NoRecentFailure"),
    ] {
        let report = RefusalReport {
            cause: cause.into(),
            last_ago_ms: minutes_ago * 60_000,
            detail: "the store refused the credentials".into(),
            ..RefusalReport::default()
        };
        let refusals = Refusals {
            refusals: vec![report],
            ..Refusals::default()
        };
        rig.world().refusals.insert("chat-2".into(), refusals);
        rig.turn().await;
        assert_eq!(rig.condition("MediaHealthy"), expected);
    }
    assert!(rig.has_event(
        "BucketFailed",
        "chat-2 could not use spec.media.bucket: the store refused"
    ));
}

#[tokio::test]
async fn a_busy_pod_blocks_a_roll_only_after_two_minutes_and_each_restart_has_its_event() {
    let mut rig = Rig::running().await;
    rig.set(&json!({"version": "2"}));
    while rig.restarts().len() < 2 {
        rig.turn().await;
    }
    rig.set_fault("chat-1", Some(Fault::Busy));
    let long_ago = json!({"metadata": {"creationTimestamp": "2020-01-01T00:00:00Z"}});
    rig.patch("pods", "chat-1", &long_ago);
    rig.settle().await;
    assert_eq!(rig.condition("UpgradeBlocked"), "False NotBlocked");
    rig.after_minutes(2).await;
    rig.assert_condition("UpgradeBlocked", "True PodFailed", "chat-1");

    rig.set_fault("chat-1", None);
    rig.set_fault("chat-0", Some(Fault::Busy));
    rig.settle().await;
    assert_eq!(rig.condition("UpgradeBlocked"), "False NotBlocked");
    rig.set_fault("chat-0", None);
    rig.settle().await;
    for pod in ["chat-0", "chat-1", "chat-2"] {
        assert!(rig.has_event("Restarting", pod), "{pod}");
    }
}
