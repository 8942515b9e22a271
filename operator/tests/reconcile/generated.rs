//! The committed CRD, its reference and its test cases agree with the Rust types.

use chat_operator::crd;
use serde_json::Value;

use crate::fake::text;

fn read(path: &str) -> String {
    std::fs::read_to_string(format!("{}/../{path}", env!("CARGO_MANIFEST_DIR"))).expect(path)
}

/// Every schema in the CRD, with its path.
fn schemas() -> Vec<(String, Value)> {
    let definition: Value = serde_yaml::from_str(&crd::definition()).expect("the CRD is YAML");
    let root = definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"].clone();
    let (mut found, mut next) = (vec![(String::new(), root)], 0);
    while let Some((path, schema)) = found.get(next).cloned() {
        let fields = schema.get("items").unwrap_or(&schema)["properties"]
            .as_object()
            .cloned();
        found.extend(
            fields
                .into_iter()
                .flatten()
                .map(|(name, field)| (format!("{path}.{name}"), field)),
        );
        next += 1;
    }
    found
}

#[test]
fn the_generated_files_are_current() {
    for (path, expected) in [
        ("crds/chatclusters.chat.dev.yaml", crd::definition()),
        (
            "charts/chat-operator/files/chatclusters.chat.dev.yaml",
            crd::definition(),
        ),
        ("crds/chatbackups.chat.dev.yaml", crd::backup_definition()),
        (
            "charts/chat-operator/files/chatbackups.chat.dev.yaml",
            crd::backup_definition(),
        ),
        ("docs/reference/crd.md", crd::reference()),
    ] {
        assert!(
            read(path) == expected,
            "{path} is outdated: run cargo xtask generate"
        );
    }
}

#[test]
fn every_field_has_a_description() {
    let bare = schemas()
        .into_iter()
        .filter(|(_, schema)| text(&schema["description"]).is_empty());
    assert_eq!(bare.map(|(path, _)| path).collect::<Vec<_>>(), [""; 0]);
}

#[test]
fn every_rule_has_a_case_that_the_real_api_server_rejects() {
    let cases: Vec<Value> = serde_yaml::from_str(&read("crds/tests/rejected.yaml")).unwrap();
    let schemas = schemas();
    let rules = schemas
        .iter()
        .filter_map(|(_, schema)| schema["x-kubernetes-validations"].as_array());
    let messages: Vec<_> = rules.flatten().map(|rule| text(&rule["message"])).collect();
    assert!(messages.len() > 20);
    for message in messages {
        assert!(
            cases
                .iter()
                .any(|case| message.contains(text(&case["message"]))),
            "{message}"
        );
    }
}

#[test]
fn a_resource_that_no_operator_has_seen_does_not_look_ready() {
    let (_, status) = schemas().into_iter().find(|it| it.0 == ".status").unwrap();
    assert_eq!(status["default"]["observedGeneration"], -1);
}
