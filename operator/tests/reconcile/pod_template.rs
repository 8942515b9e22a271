//! What `spec.podTemplate` adds to the pods.

use serde_json::{Value, json};

use crate::{
    fake::{World, text},
    rig::Rig,
};

fn template(spec: &Value) -> Value {
    json!({"replicas": 1, "podTemplate": {"spec": spec}})
}

#[tokio::test]
async fn the_user_ids_can_be_left_to_the_platform_or_set() {
    let mut rig = Rig::new(World::new());
    rig.world().policy = Some(|it| {
        (it["spec"]["securityContext"]["runAsUser"] == 65532).then_some("the user is out of range")
    });
    rig.change(json!({"replicas": 1})).await;
    rig.assert_condition("SpecValid", "False PodRefused", "out of range");
    let ids = |rig: &Rig| {
        let spec = rig.get("pods", "chat-0")["spec"].take();
        let (context, mode) = (
            &spec["securityContext"],
            &spec["volumes"][1]["secret"]["defaultMode"],
        );
        assert_eq!(context["runAsNonRoot"], true);
        json!([
            context["runAsUser"],
            context["runAsGroup"],
            context["fsGroup"],
            mode
        ])
    };
    rig.change(template(&json!({"securityContext": {}}))).await;
    assert_eq!(ids(&rig), json!([null, null, null, 0o444]));
    rig.change(template(
        &json!({"securityContext": {"runAsUser": 7, "fsGroup": 8}}),
    ))
    .await;
    assert_eq!(ids(&rig), json!([7, null, 8, 0o440]));
}

#[tokio::test]
async fn an_empty_object_or_list_is_a_change() {
    let mut rig = Rig::with(json!({"replicas": 1})).await;
    for spec in [
        json!({"securityContext": {}}),
        json!({"containerSecurityContext": {"capabilities": {"drop": []}}}),
    ] {
        rig.world().restarts.clear();
        rig.change(template(&spec)).await;
        assert_eq!(rig.restarts(), ["chat-0"], "{spec}");
    }
}

#[tokio::test]
async fn the_names_of_the_operator_are_refused_with_their_field() {
    let mut rig = Rig::with(json!({"replicas": 1})).await;
    for (field, name) in [
        ("volumeMounts", "data"),
        ("volumes", "data"),
        ("volumes", "tls"),
        ("containers", "chatd"),
        ("initContainers", "chatd"),
    ] {
        rig.change(template(&json!({field: [{"name": name}]})))
            .await;
        let message = format!("{name} in spec.podTemplate.spec.{field} is reserved");
        rig.assert_condition("SpecValid", "False InvalidSettings", &message);
        rig.set(&json!({"podTemplate": null}));
    }
    assert!(rig.restarts().is_empty());
}

#[tokio::test]
async fn additions_reach_the_pod_unless_they_cannot_work() {
    let added = json!({
        "serviceAccountName": "chat",
        "containerSecurityContext": {"readOnlyRootFilesystem": false},
        "env": [{"name": "TZ", "value": "UTC"}],
        "volumeMounts": [{"name": "scratch", "mountPath": "/scratch"}],
        "volumes": [{"name": "scratch", "emptyDir": {}}],
        "containers": [{"name": "proxy", "image": "proxy:1"}],
        "initContainers": [{"name": "prepare", "image": "prepare:1", "volumeMounts": [{"name": "data", "mountPath": "/data"}]}],
    });
    let mut rig = Rig::with(template(&added)).await;
    let pod = rig.get("pods", "chat-0");
    let (spec, chatd) = (&pod["spec"], &pod["spec"]["containers"][0]);
    for (parent, list) in [
        (chatd, "env"),
        (chatd, "volumeMounts"),
        (spec, "volumes"),
        (spec, "containers"),
        (spec, "initContainers"),
    ] {
        assert!(
            parent[list].as_array().unwrap().contains(&added[list][0]),
            "{list}"
        );
    }
    assert_eq!(spec["serviceAccountName"], "chat");
    assert_eq!(chatd["securityContext"]["readOnlyRootFilesystem"], false);
    assert_eq!(chatd["securityContext"]["allowPrivilegeEscalation"], false);
    let annotations = &pod["metadata"]["annotations"];
    assert_eq!(
        annotations["kubectl.kubernetes.io/default-container"],
        "chatd"
    );

    rig.change(template(
        &json!({"containers": [{"name": "proxy", "image": "proxy:missing"}]}),
    ))
    .await;
    rig.assert_condition(
        "SpecValid",
        "False CheckFailed",
        "container proxy that cannot pull",
    );
    for name in ["CHATD_DATA", "CHATD_PEER_ADVERTISE", "POD_NAME"] {
        rig.change(template(&json!({"env": [{"name": name, "value": "x"}]})))
            .await;
        rig.assert_condition("SpecValid", "False InvalidSettings", name);
    }
    for path in ["/var/lib/chatd/", "/var/lib/chatd/data"] {
        let mounts = json!([{"name": "scratch", "mountPath": path}]);
        let spec = json!({"env": null, "containers": null, "volumeMounts": mounts});
        rig.change(template(&spec)).await;
        rig.assert_condition("SpecValid", "False InvalidSettings", "hide the data volume");
    }
    assert!(rig.restarts().is_empty());
}

#[tokio::test]
async fn a_bucket_without_a_secret_gets_no_key_files() {
    let bucket = json!({"url": "s3://chat/all"});
    let rig = Rig::with(
        json!({"replicas": 1, "media": {"bucket": bucket}, "backup": {"destination": bucket}}),
    )
    .await;
    assert_eq!(rig.condition("Ready"), "True Serving");
    let pod = rig.get("pods", "chat-0");
    let config = rig.get(
        "configmaps",
        text(&pod["metadata"]["annotations"]["chat.dev/config"]),
    );
    let file: Value = serde_yaml::from_str(text(&config["data"]["chatd.yaml"])).unwrap();
    assert_eq!([&file["media"], &file["backup"]], [&bucket; 2]);
}
