//! The chart chat-cluster: values become the spec of one ChatCluster.

use std::{fs, process::Command};

use serde_json::{Value, json};

use crate::{
    tools::{CLUSTER, Helm, Objects, RELEASE, path, read, yaml},
    values_schema::spec_fields,
};

/// A value in which every field of the schema is set. It need not satisfy patterns or bounds.
fn filled(schema: &Value) -> Value {
    if let Some(properties) = schema["properties"].as_object() {
        let fields = properties.iter();
        return fields
            .map(|(name, it)| (name.clone(), filled(it)))
            .collect();
    }
    match schema["type"].as_str() {
        Some("array") => json!([filled(&schema["items"])]),
        Some("object") => json!({"key": filled(&schema["additionalProperties"])}),
        Some("boolean") => json!(false),
        Some("string") => json!("1.10"),
        _ => json!(1_000_000),
    }
}

#[test]
fn the_defaults_render_a_minimal_cluster_named_after_the_release() {
    let Some(helm) = Helm::find() else { return };
    let objects = helm.render(CLUSTER, &json!({}));
    let cluster = objects.one("ChatCluster");
    assert_eq!(cluster["metadata"]["name"], RELEASE);
    assert_eq!(cluster["spec"], json!({"replicas": 3}));
}

#[test]
fn every_field_of_the_spec_passes_through_unchanged() {
    let Some(helm) = Helm::find() else { return };
    let spec = filled(&json!({"properties": spec_fields()}));
    let output = helm.template(CLUSTER, &spec, &["--skip-schema-validation"]);
    let objects = Objects::parse(&output.unwrap());
    assert_eq!(objects.one("ChatCluster")["spec"], spec);
}

#[test]
fn null_leaves_a_field_out_also_with_reused_values() {
    let Some(helm) = Helm::find() else { return };
    let fields = spec_fields();
    // With --reuse-values, the defaults lack what an earlier null has removed, so Helm keeps the null.
    let mut defaults = yaml(&read("charts/chat-cluster/values.yaml"));
    (defaults.as_object_mut().unwrap()).retain(|name, _| !fields.contains_key(name));
    let folder = tempfile::tempdir().unwrap();
    let chart = folder.path().join(CLUSTER);
    let mut copy = Command::new("cp");
    copy.arg("-R").arg(path("charts/chat-cluster")).arg(&chart);
    assert!(copy.status().unwrap().success());
    fs::write(chart.join("values.yaml"), defaults.to_string()).unwrap();
    let nulls = fields.into_iter().map(|it| (it.0, Value::Null));
    let objects = helm.render(chart.to_str().unwrap(), &nulls.collect());
    assert_eq!(objects.one("ChatCluster")["spec"], json!({}));
}

#[test]
fn zero_reaches_the_api_server_instead_of_becoming_the_default() {
    let Some(helm) = Helm::find() else { return };
    let objects = helm.render(CLUSTER, &json!({"replicas": 0}));
    assert_eq!(objects.one("ChatCluster")["spec"]["replicas"], 0);
}

#[test]
fn the_values_file_shows_every_field_of_the_spec() {
    let values = read("charts/chat-cluster/values.yaml");
    for field in spec_fields().keys() {
        let mut lines = values.lines().map(|line| line.trim_start_matches("# "));
        let shown = lines.any(|line| line.starts_with(&format!("{field}:")));
        assert!(shown, "add {field} to charts/chat-cluster/values.yaml");
    }
}

#[test]
fn large_numbers_stay_integers() {
    let Some(helm) = Helm::find() else { return };
    let settings = json!({
        "edge": {"max_connections": 1_000_000, "memory_bytes": 1_000_000_000_000_000_u64},
    });
    let objects = helm.render(CLUSTER, &json!({"settings": settings}));
    assert_eq!(objects.one("ChatCluster")["spec"]["settings"], settings);
}

#[test]
fn the_spec_of_every_example_is_a_valid_values_file() {
    let Some(helm) = Helm::find() else { return };
    let mut checked = 0;
    for file in fs::read_dir(path("crds/examples")).unwrap() {
        let examples = Objects::parse(&fs::read_to_string(file.unwrap().path()).unwrap());
        for example in examples.all("ChatCluster") {
            let objects = helm.render(CLUSTER, &example["spec"]);
            for (field, value) in example["spec"].as_object().into_iter().flatten() {
                assert_eq!(objects.one("ChatCluster")["spec"][field], *value);
            }
            checked += 1;
        }
    }
    assert_ne!(checked, 0);
}

#[test]
fn the_values_for_each_size_and_cloud_pass_the_schema() {
    let Some(helm) = Helm::find() else { return };
    let sizes = ["small", "medium", "large"];
    let sizes = sizes.map(|it| read(&format!("charts/chat-cluster/examples/{it}.yaml")));
    let page = read("docs/kubernetes/cloud.md");
    let clouds = page.split("```").filter_map(|it| it.strip_prefix("yaml\n"));
    assert!(clouds.clone().count() >= 3);
    for values in clouds.chain(sizes.iter().map(String::as_str)).map(yaml) {
        let objects = helm.render(CLUSTER, &values);
        for (field, value) in values.as_object().unwrap() {
            assert_eq!(objects.one("ChatCluster")["spec"][field], *value);
        }
    }
}

/// The examples are checked against the chart here, and against a real API server in `e2e`.
#[test]
fn the_resource_in_the_readme_is_the_minimal_example() {
    let readme = read("README.md");
    let block = readme.split("```").find_map(|it| it.strip_prefix("yaml\n"));
    let shown = yaml(block.expect("the README has a YAML block"));
    assert_eq!(shown, yaml(&read("crds/examples/minimal.yaml")));
}

#[test]
fn a_pod_monitor_opens_the_admin_port_to_prometheus_and_keeps_other_peers() {
    let Some(helm) = Helm::find() else { return };
    let own = yaml("ipBlock: {cidr: 10.0.0.0/8}");
    let values = json!({
        "monitoring": {"podMonitor": {"enabled": true}},
        "networkPolicy": {"adminFrom": [own]},
    });
    let objects = helm.render(CLUSTER, &values);
    let defaults = yaml(&read("charts/chat-cluster/values.yaml"));
    let prometheus = &defaults["monitoring"]["podMonitor"]["from"][0];
    assert_eq!(
        objects.one("ChatCluster")["spec"]["networkPolicy"],
        json!({"adminFrom": [own, prometheus]})
    );
}

#[test]
fn a_fractional_quantity_becomes_text() {
    let Some(helm) = Helm::find() else { return };
    let values = yaml(
        "resources: {requests: {cpu: 0.5, memory: 1Gi}, limits: {cpu: 1.5, memory: 2000000000}}",
    );
    assert_eq!(
        helm.render(CLUSTER, &values).one("ChatCluster")["spec"]["resources"],
        yaml("{requests: {cpu: '0.5', memory: 1Gi}, limits: {cpu: '1.5', memory: 2000000000}}")
    );
}
