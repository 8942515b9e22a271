//! The values schemas. That of chat-cluster takes the fields of the spec from the CRD:
//! `CHAT_TESTS_WRITE_DOCS=1` makes the first test here write them.

use std::{env, fs};

use serde_json::{Map, Value, json};

use crate::tools::{CLUSTER, Helm, OPERATOR, crd, path, read, yaml};

const CLUSTER_SCHEMA: &str = "charts/chat-cluster/values.schema.json";

/// The top-level values that chat-cluster uses itself, as its `_helpers.tpl` lists them.
const CHART_VALUES: [&str; 7] = [
    "fullnameOverride",
    "commonLabels",
    "annotations",
    "monitoring",
    "test",
    "global",
    "enabled",
];

/// The schema of each top-level field of a ChatCluster's spec.
pub(crate) fn spec_fields() -> Map<String, Value> {
    let crd = crd();
    let spec = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"];
    let fields = spec["properties"].as_object();
    fields.expect("the spec has fields").clone()
}

/// Converts a CRD schema to a JSON Schema that rejects unknown fields. Required fields and CEL rules
/// are left to the API server, which applies the defaults first.
fn json_schema(crd: &Value) -> Value {
    let kept = ["type", "enum", "minimum", "maximum", "pattern"];
    let kept = kept.into_iter().filter(|keyword| !crd[keyword].is_null());
    let mut schema: Value = kept.map(|it| (it, crd[it].clone())).collect();
    if crd["x-kubernetes-int-or-string"] == true {
        // Only quantities have a pattern, and the chart writes their fractions as text.
        let number = if crd["pattern"].is_null() {
            "integer"
        } else {
            "number"
        };
        schema["type"] = json!([number, "string"]);
    }
    for keyword in ["items", "additionalProperties"] {
        if crd[keyword].is_object() {
            schema[keyword] = json_schema(&crd[keyword]);
        }
    }
    if let Some(properties) = crd["properties"].as_object() {
        let fields = properties.iter();
        schema["properties"] = fields.map(|(name, it)| (name, json_schema(it))).collect();
        schema["additionalProperties"] = json!(crd["x-kubernetes-preserve-unknown-fields"] == true);
    }
    schema
}

#[test]
fn the_schema_of_chat_cluster_follows_the_crd() {
    let current: Value = serde_json::from_str(&read(CLUSTER_SCHEMA)).unwrap();
    let mut expected = current.clone();
    let properties = expected["properties"].as_object_mut().unwrap();
    properties.retain(|name, _| CHART_VALUES.contains(&name.as_str()));
    for (name, field) in spec_fields() {
        let mut schema = json_schema(&field);
        schema["description"] = field["description"].clone();
        // With --reuse-values, Helm validates the null that has removed a default.
        schema["type"] = json!([schema["type"], "null"]);
        if let Some(values) = schema.get_mut("enum").and_then(Value::as_array_mut) {
            values.push(Value::Null);
        }
        let collision = properties.insert(name.clone(), schema);
        assert!(collision.is_none(), "spec.{name} is a value of the chart");
    }
    if env::var_os("CHAT_TESTS_WRITE_DOCS").is_some() {
        expected.sort_all_objects();
        fs::write(path(CLUSTER_SCHEMA), format!("{expected:#}\n")).unwrap();
    } else {
        assert!(
            current == expected,
            "{CLUSTER_SCHEMA} is out of date: run this test with CHAT_TESTS_WRITE_DOCS=1"
        );
    }
}

#[test]
fn a_mistyped_value_is_refused_by_name() {
    let Some(helm) = Helm::find() else { return };
    for (chart, values, named) in [
        (OPERATOR, "replicas: 2", "replicas"),
        (OPERATOR, "image: {tags: a}", "tags"),
        (OPERATOR, "image: {tag: 1.10}", "tag"),
        (OPERATOR, "log: {format: xml}", "format"),
        (OPERATOR, "watchNamespace: 'a,b'", "watchNamespace"),
        (OPERATOR, "monitoring: {rules: {enable: true}}", "enable"),
        (CLUSTER, "replicaCount: 3", "replicaCount"),
        (CLUSTER, "replicas: three", "replicas"),
        (CLUSTER, "shards: {count: 0}", "count"),
        (CLUSTER, "storage: {sise: 1Gi}", "sise"),
        (CLUSTER, "tls: {mode: Selfsigned}", "mode"),
        (CLUSTER, "push: {apns: {keyId: AuthKey.p8}}", "keyId"),
        (CLUSTER, "test: {timeout: 5}", "timeout"),
    ] {
        let error = helm.refusal(chart, &yaml(values));
        assert!(error.contains("schema"), "{values}: {error}");
        assert!(error.contains(named), "{values}: {error}");
    }
}
