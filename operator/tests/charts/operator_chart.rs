//! The chart chat-operator: its CRD, its permissions and its Deployment.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::tools::{Helm, NAMESPACE, OPERATOR, Objects, crd, items, read, text, variable, yaml};

/// Every `(namespace, resource, verb)` that the bindings grant. `*` stands for all namespaces.
fn grants(objects: &Objects) -> Vec<(&str, &str, &str)> {
    let account = &objects.one("Deployment")["spec"]["template"]["spec"]["serviceAccountName"];
    let subjects = json!([{"kind": "ServiceAccount", "name": account, "namespace": NAMESPACE}]);
    let mut grants = Vec::new();
    for binding in objects.0.iter().filter(|it| it["roleRef"].is_object()) {
        assert_eq!(binding["subjects"], subjects);
        let namespace = &binding["metadata"]["namespace"];
        let mut roles = objects.all(text(&binding["roleRef"]["kind"])).into_iter();
        let role = roles.find(|role| {
            role["metadata"]["name"] == binding["roleRef"]["name"]
                && role["metadata"]["namespace"] == *namespace
        });
        for rule in items(&role.expect("each binding has its role")["rules"]) {
            for resource in items(&rule["resources"]) {
                let scope = namespace.as_str().unwrap_or("*");
                let verbs = items(&rule["verbs"]).iter();
                grants.extend(verbs.map(|verb| (scope, text(resource), text(verb))));
            }
        }
    }
    grants
}

fn container(objects: &Objects) -> &Value {
    &objects.one("Deployment")["spec"]["template"]["spec"]["containers"][0]
}

#[test]
fn the_crds_are_the_generated_ones_and_survive_an_uninstall() {
    let Some(helm) = Helm::find() else { return };
    let kind = "CustomResourceDefinition";
    let objects = helm.render(OPERATOR, &json!({}));
    // Helm writes the bound 1.0 as 1.
    let normalized = |crd: &Value| {
        let json = crd["spec"].to_string();
        json.replace(".0,", ",").replace(".0}", "}")
    };
    let generated = [crd(), yaml(&read("crds/chatbackups.chat.dev.yaml"))];
    let rendered = objects.all(kind).into_iter().map(normalized);
    assert!(rendered.collect::<BTreeSet<_>>() == generated.iter().map(normalized).collect());
    let policies = |objects: &Objects| -> Value {
        let all = objects.all(kind).into_iter();
        all.map(|it| it["metadata"]["annotations"]["helm.sh/resource-policy"].clone())
            .collect()
    };
    assert_eq!(policies(&objects), json!(["keep", "keep"]));
    let dropped = helm.render(OPERATOR, &json!({"crds": {"keep": false}}));
    assert_eq!(policies(&dropped), json!([null, null]));
    let without = helm.render(OPERATOR, &json!({"crds": {"install": false}}));
    assert!(without.all(kind).is_empty());
}

#[test]
fn the_operator_has_no_wildcards_and_cannot_list_secrets() {
    let Some(helm) = Helm::find() else { return };
    let objects = helm.render(OPERATOR, &json!({}));
    let grants = grants(&objects);
    assert!(grants.contains(&("*", "secrets", "get")));
    assert!(grants.contains(&("*", "events", "list")));
    for (scope, resource, verb) in grants {
        assert!(resource != "*" && verb != "*");
        assert!(resource != "secrets" || !["list", "watch"].contains(&verb));
        assert!(resource != "leases" || scope == NAMESPACE);
    }
}

#[test]
fn a_watch_namespace_confines_the_operator() {
    let Some(helm) = Helm::find() else { return };
    let objects = helm.render(OPERATOR, &json!({"watchNamespace": "shop"}));
    let watched = variable(container(&objects), "CHAT_OPERATOR_WATCH_NAMESPACE");
    assert_eq!(watched, Some("shop"));
    let mut grants = grants(&objects);
    assert!(grants.contains(&("shop", "pods", "delete")));
    grants.retain(|(scope, resource, _)| *scope != "shop" && *resource != "leases");
    assert_eq!(
        grants,
        [("*", "nodes", "get"), ("*", "storageclasses", "list")]
    );
}

#[test]
fn every_rbac_rule_states_its_reason() {
    for name in ["clusters", "topology", "leader-election", "users"] {
        let template = read(&format!("charts/chat-operator/templates/rbac-{name}.yaml"));
        let lines: Vec<&str> = template.lines().map(str::trim).collect();
        for pair in lines.windows(2) {
            let explained = !pair[1].starts_with("- apiGroups") || pair[0].starts_with('#');
            assert!(explained, "rbac-{name}.yaml: {}", pair[1]);
        }
    }
}

#[test]
fn no_override_changes_the_label_that_network_policies_admit() {
    let Some(helm) = Helm::find() else { return };
    let label = "app.kubernetes.io/name";
    let values = json!({"nameOverride": "x", "fullnameOverride": "y", "podLabels": {label: "z"}});
    let objects = helm.render(OPERATOR, &values);
    let deployment = objects.one("Deployment");
    assert_eq!(deployment["metadata"]["name"], "y");
    let labels = &deployment["spec"]["template"]["metadata"]["labels"];
    assert_eq!(labels[label], "chat-operator");
    assert_eq!(
        objects.one("PodDisruptionBudget")["spec"]["selector"],
        deployment["spec"]["selector"]
    );
}

#[test]
fn images_come_from_the_values() {
    let Some(helm) = Helm::find() else { return };
    let digest = format!("sha256:{}", "a".repeat(64));
    let values = json!({
        "image": {"repository": "example.com/operator", "tag": "2", "digest": digest},
        "defaultImage": {"repository": "example.com/chatd", "tag": "3"},
    });
    let objects = helm.render(OPERATOR, &values);
    let container = container(&objects);
    assert_eq!(container["image"], format!("example.com/operator@{digest}"));
    let default = variable(container, "CHAT_OPERATOR_DEFAULT_IMAGE");
    assert_eq!(default, Some("example.com/chatd:3"));
}

#[test]
fn an_external_service_account_must_be_named() {
    let Some(helm) = Helm::find() else { return };
    let error = helm.refusal(OPERATOR, &json!({"serviceAccount": {"create": false}}));
    assert!(error.contains("set serviceAccount.name"), "{error}");
}

/// The admission plugin OwnerReferencesPermissionEnforcement demands this for an adoption.
#[test]
fn the_operator_may_delete_every_kind_that_it_owns() {
    let Some(helm) = Helm::find() else { return };
    let objects = helm.render(OPERATOR, &json!({}));
    let grants = grants(&objects);
    for (scope, resource, verb) in &grants {
        if *verb == "create" && !["events", "leases"].contains(resource) {
            assert!(grants.contains(&(scope, resource, "delete")), "{resource}");
        }
    }
}

/// The scenario `quick-start` shows what the policies refuse.
#[test]
fn the_protection_of_claims_exempts_the_operator_and_covers_only_its_namespace() {
    let Some(helm) = Helm::find() else { return };
    let values = json!({"watchNamespace": "shop", "serviceAccount": {"name": "own"}});
    let objects = helm.render(OPERATOR, &values);
    let claims = &objects.all("ValidatingAdmissionPolicy")[0]["spec"];
    let exemption = text(&claims["matchConditions"][0]["expression"]);
    assert!(exemption.ends_with(&format!("'system:serviceaccount:{NAMESPACE}:own'")));
    let bindings = objects.all("ValidatingAdmissionPolicyBinding");
    assert_eq!(bindings.len(), 2);
    for binding in bindings {
        let selector = &binding["spec"]["matchResources"]["namespaceSelector"];
        assert_eq!(
            selector["matchLabels"]["kubernetes.io/metadata.name"],
            "shop"
        );
    }
    let off = helm.render(OPERATOR, &json!({"claimProtection": {"enabled": false}}));
    assert!(off.all("ValidatingAdmissionPolicy").is_empty());
}
