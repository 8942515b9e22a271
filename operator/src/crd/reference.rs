//! Generates `docs/reference/crd.md` from the schema of the CRD.

use std::fmt::Write as _;

use kube::CustomResourceExt as _;
use serde_json::Value;

use super::{chat_backup::ChatBackup, spec::ChatCluster};

/// Fields with a standard Kubernetes type. The Kubernetes reference describes their contents.
const STANDARD_TYPES: &[&str] = &[
    "affinity",
    "tolerations",
    "topologySpreadConstraints",
    "adminFrom",
    "conditions",
];

const HEAD: &str = "| Field | Type | Default | Description |\n| --- | --- | --- | --- |\n";
const INTRODUCTION: &str = "# ChatCluster reference

This page is generated from `operator/src/crd` by `cargo xtask generate`.

A `ChatCluster` (API version `chat.dev/v1alpha1`, short name `chat`) describes one chat service.
[crds/examples](../../crds/examples) has complete resources, and
[Troubleshooting](../kubernetes/troubleshooting.md) explains the conditions.
";

/// The reference of every field and validation rule, as Markdown.
#[must_use]
pub fn reference() -> String {
    let definition = serde_json::to_value(ChatCluster::crd()).expect("a CRD is JSON");
    let root = &definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
    let mut page = INTRODUCTION.to_owned();
    let mut rules = String::new();
    list_rules(root, &mut rules);
    for (title, name) in [("Spec", "spec"), ("Status", "status")] {
        write!(page, "\n## {title}\n\n{HEAD}").expect("a String grows");
        list_fields("", &root["properties"][name], &mut page, &mut rules);
    }
    let definition = serde_json::to_value(ChatBackup::crd()).expect("a CRD is JSON");
    let root = &definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
    write!(page, "\n## ChatBackup\n\n{HEAD}").expect("a String grows");
    for name in ["spec", "status"] {
        list_fields(
            &format!("{name}."),
            &root["properties"][name],
            &mut page,
            &mut rules,
        );
    }
    page + "\n## Validation\n\nThe API server rejects a resource with these messages.\n\n" + &rules
}

fn list_fields(prefix: &str, object: &Value, rows: &mut String, rules: &mut String) {
    list_rules(object, rules);
    let required = object["required"].as_array();
    for (name, field) in object["properties"].as_object().into_iter().flatten() {
        let default = match &field["default"] {
            _ if required.is_some_and(|names| names.contains(&name.as_str().into())) => {
                "required".to_owned()
            }
            Value::Null | Value::Object(_) => String::new(),
            Value::String(text) => format!("`{text}`"),
            other => format!("`{other}`"),
        };
        let (kind, description) = (type_name(field), field["description"].as_str());
        let description = description.unwrap_or_default().replace('\n', " ");
        writeln!(
            rows,
            "| `{prefix}{name}` | {kind} | {default} | {description} |"
        )
        .expect("a String grows");
        if STANDARD_TYPES.contains(&name.as_str()) {
            continue;
        }
        match field.get("items") {
            Some(items) => list_fields(&format!("{prefix}{name}[]."), items, rows, rules),
            None => list_fields(&format!("{prefix}{name}."), field, rows, rules),
        }
    }
}

fn list_rules(schema: &Value, rules: &mut String) {
    for rule in schema["x-kubernetes-validations"]
        .as_array()
        .into_iter()
        .flatten()
    {
        let message = rule["message"].as_str().unwrap_or_default();
        writeln!(rules, "- {message}").expect("a String grows");
    }
}

fn type_name(field: &Value) -> String {
    if let Some(values) = field["enum"].as_array() {
        let names = values.iter().filter_map(Value::as_str);
        let names: Vec<_> = names.map(|name| format!("`{name}`")).collect();
        return names.join(", ");
    }
    match field["type"].as_str().unwrap_or("object") {
        "array" => format!("list of {}s", type_name(&field["items"])),
        "object" if field.get("additionalProperties").is_some() => "map".to_owned(),
        other => other.to_owned(),
    }
}
