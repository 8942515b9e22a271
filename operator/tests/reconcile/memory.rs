//! The memory request reaches chatd, and a limit is checked before any node gets it.

use serde_json::{Value, json};

use crate::{fake::variable, rig::Rig};

fn range(memory: &str) -> Value {
    json!({"spec": {"limits": [{"type": "Container", "default": {"memory": memory}}]}})
}

fn limit(memory: &str) -> Value {
    json!({"resources": {"limits": {"memory": memory}}})
}

#[tokio::test]
async fn a_node_learns_its_request_only_without_a_limit() {
    let source = |rig: &Rig| {
        let request = variable(
            &rig.get("pods", "chat-0"),
            "CHATD_EDGE_MEMORY_REQUEST_BYTES",
        );
        request["valueFrom"]["resourceFieldRef"].clone()
    };
    let bytes = json!({"resource": "requests.memory", "divisor": "1"});
    assert_eq!(source(&Rig::running().await), bytes);
    assert!(source(&Rig::with(limit("256Mi")).await).is_null());
}

#[tokio::test]
async fn a_limit_that_is_too_small_creates_and_restarts_no_node() {
    let new = Rig::with(limit("64Mi")).await;
    new.assert_condition("Ready", "False InvalidSettings", "needs 200 MiB");
    assert!(new.names("statefulsets").is_empty());

    let mut rig = Rig::with(limit("256Mi")).await;
    let set = rig.get("statefulsets", "chat");
    rig.change(limit("64Mi")).await;
    rig.assert_condition("SpecValid", "False InvalidSettings", "needs 200 MiB");
    rig.change(limit("16Mi")).await;
    rig.assert_condition("SpecValid", "False InvalidResources", "OOMKilled");
    rig.change(limit("256Mi")).await;
    assert_eq!(rig.condition("Progressing"), "False Complete");
    assert_eq!(rig.get("statefulsets", "chat"), set);
    assert_eq!((rig.restarts().len(), rig.names("pods").len()), (0, 3));
}

#[tokio::test]
async fn a_tight_quota_checks_the_real_limit_and_a_full_one_allows_a_new_size() {
    let mut rig = Rig::with(limit("256Mi")).await;
    rig.world().memory_quota = Some(3 * 256 + 128);
    rig.change(limit("192Mi")).await;
    rig.assert_condition("SpecValid", "False InvalidSettings", "needs 200 MiB");
    rig.change(limit("290Mi")).await;
    assert_eq!(rig.restarts().len(), 3);
    rig.change(limit("256Mi")).await;
    assert_eq!(rig.restarts().len(), 6);
}

#[tokio::test]
async fn the_pods_of_an_earlier_operator_are_neither_checked_nor_restarted() {
    let mut rig = Rig::with(limit("256Mi")).await;
    let earlier = json!({"metadata": {"annotations": {"chat.dev/checked-size": null}}});
    rig.patch(
        "statefulsets",
        "chat",
        &json!({"spec": {"template": earlier}}),
    );
    for pod in rig.names("pods") {
        rig.patch("pods", &pod, &earlier);
    }
    rig.world().writes.clear();
    rig.settle().await;
    let writes = rig.world().writes.join(", ");
    assert!(
        writes.contains("statefulsets") && !writes.contains("pods"),
        "{writes}"
    );
}

#[tokio::test]
async fn the_first_check_pod_is_told_the_limit_of_a_node() {
    for (spec, bytes) in [
        (limit("256Mi"), "268435456"),
        (json!({"version": "2"}), "0"),
    ] {
        let mut rig = Rig::running().await;
        rig.set(&spec);
        rig.reconcile().await;
        let name = rig
            .names("pods")
            .into_iter()
            .find(|it| it.contains("check"));
        let pod = rig.get("pods", &name.expect("a check pod exists"));
        let told = variable(&pod, "CHATD_CHECK_MEMORY_LIMIT_BYTES");
        assert_eq!(told["value"], bytes);
    }
}

#[tokio::test]
async fn the_default_limit_of_a_limit_range_is_checked_too() {
    let mut rig = Rig::with(limit("256Mi")).await;
    rig.put("limitranges", "team", range("128Mi"));
    rig.change(json!({"resources": {"limits": null, "requests": {"memory": "64Mi"}}}))
        .await;
    rig.assert_condition("SpecValid", "False InvalidSettings", "needs 200 MiB");
    assert!(rig.restarts().is_empty());
    rig.put("limitranges", "team", range("256Mi"));
    rig.settle().await;
    assert_eq!(rig.restarts().len(), 3);
}

#[tokio::test]
async fn a_limit_range_that_was_added_later_is_checked_before_a_restart() {
    let mut rig = Rig::running().await;
    rig.put("limitranges", "team", range("128Mi"));
    let annotations = json!({"kubectl.kubernetes.io/restartedAt": "now"});
    let restart = json!({"spec": {"template": {"metadata": {"annotations": annotations}}}});
    rig.patch("statefulsets", "chat", &restart);
    rig.settle().await;
    rig.assert_condition("SpecValid", "False InvalidSettings", "needs 200 MiB");
    assert!(rig.restarts().is_empty());
    rig.put("limitranges", "team", range("256Mi"));
    rig.settle().await;
    assert_eq!((rig.restarts().len(), rig.names("pods").len()), (3, 3));
}
