//! Properties that both charts have.

use serde_json::{Value, json};

use crate::tools::{
    CLUSTER, Helm, NAMESPACE, OPERATOR, containers, items, read, text, with_monitoring, yaml,
};

#[test]
fn the_charts_pass_strict_lint() {
    let Some(helm) = Helm::find() else { return };
    for chart in [OPERATOR, CLUSTER] {
        for values in [json!({}), with_monitoring()] {
            let arguments = ["lint", chart, "--strict", "--kube-version=1.33.0", "-f-"];
            if let Err(error) = helm.0.run(&arguments, &values.to_string()) {
                panic!("{error}");
            }
        }
    }
}

#[test]
fn the_charts_have_the_version_of_the_workspace() {
    for chart in [OPERATOR, CLUSTER] {
        let metadata = yaml(&read(&format!("charts/{chart}/Chart.yaml")));
        assert_eq!(metadata["version"], env!("CARGO_PKG_VERSION"));
        assert_eq!(metadata["appVersion"], env!("CARGO_PKG_VERSION"));
    }
}

#[test]
fn an_install_and_an_upgrade_render_the_same_bytes_every_time() {
    let Some(helm) = Helm::find() else { return };
    for chart in [OPERATOR, CLUSTER] {
        let render = |flags| helm.template(chart, &with_monitoring(), flags).unwrap();
        let first = render(&[]);
        assert_eq!(first, render(&[]));
        assert_eq!(first, render(&["--is-upgrade"]));
    }
}

#[test]
fn the_defaults_need_no_prometheus_operator() {
    let Some(helm) = Helm::find() else { return };
    for chart in [OPERATOR, CLUSTER] {
        for object in helm.render(chart, &json!({})).0 {
            assert_ne!(object["apiVersion"], "monitoring.coreos.com/v1");
        }
    }
}

#[test]
fn every_object_has_its_namespace_and_the_common_labels() {
    let Some(helm) = Helm::find() else { return };
    let mut values = with_monitoring();
    values["commonLabels"] = json!({"cost-center": "42", "app.kubernetes.io/name": "other"});
    for chart in [OPERATOR, CLUSTER] {
        for object in helm.render(chart, &values).0 {
            let (kind, metadata) = (text(&object["kind"]), &object["metadata"]);
            assert_eq!(metadata["labels"]["cost-center"], "42", "{kind}");
            assert_eq!(metadata["labels"]["app.kubernetes.io/name"], chart);
            let global = kind.starts_with("ClusterRole")
                || kind.starts_with("ValidatingAdmissionPolicy")
                || kind == "CustomResourceDefinition";
            let namespace = (!global).then_some(NAMESPACE);
            assert_eq!(metadata["namespace"].as_str(), namespace, "{kind}");
        }
    }
}

#[test]
fn every_pod_meets_the_restricted_pod_security_standard() {
    let Some(helm) = Helm::find() else { return };
    let operator = helm.render(OPERATOR, &json!({}));
    assert_restricted(&operator.one("Deployment")["spec"]["template"]["spec"]);
    assert_restricted(&helm.render(CLUSTER, &json!({})).one("Pod")["spec"]);
}

fn assert_restricted(pod: &Value) {
    let context = &pod["securityContext"];
    assert_eq!(context["runAsNonRoot"], true);
    assert_eq!(context["seccompProfile"]["type"], "RuntimeDefault");
    for field in ["hostNetwork", "hostPID", "hostIPC"] {
        assert!(pod[field].is_null(), "{field}");
    }
    for volume in items(&pod["volumes"]) {
        assert!(volume["secret"].is_object() || volume["emptyDir"].is_object());
    }
    let expected = json!({
        "allowPrivilegeEscalation": false,
        "readOnlyRootFilesystem": true,
        "capabilities": {"drop": ["ALL"]},
    });
    assert_ne!(containers(pod).count(), 0);
    for container in containers(pod) {
        assert_eq!(container["securityContext"], expected);
        assert!(container["resources"]["limits"]["memory"].is_string());
    }
}

#[test]
fn the_user_ids_can_be_left_to_the_platform() {
    let Some(helm) = Helm::find() else { return };
    let values = yaml("podSecurityContext: {runAsUser: null, runAsGroup: null}");
    let operator = helm.render(OPERATOR, &values);
    let mut values = json!({"test": values});
    values["podTemplate"] = yaml("spec: {securityContext: {}}");
    let cluster = helm.render(CLUSTER, &values);
    assert_eq!(
        cluster.one("ChatCluster")["spec"]["podTemplate"],
        values["podTemplate"]
    );
    for pod in [
        &operator.one("Deployment")["spec"]["template"],
        cluster.one("Pod"),
    ] {
        assert_restricted(&pod["spec"]);
        assert!(pod["spec"]["securityContext"]["runAsUser"].is_null());
    }
}
