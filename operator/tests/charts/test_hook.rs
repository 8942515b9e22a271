//! How the pod of `helm test` follows the values. The end-to-end scenario `quick-start` runs it.

use serde_json::{Value, json};

use crate::tools::{CLUSTER, Helm, containers, items, text, variable, yaml};

fn pod(helm: &Helm, values: &str) -> Value {
    helm.render(CLUSTER, &yaml(values)).one("Pod").clone()
}

/// The arguments of each step, in order.
fn steps(pod: &Value) -> Vec<String> {
    let line = |container: &Value| {
        let arguments: Vec<&str> = items(&container["args"]).iter().map(text).collect();
        arguments.join(" ")
    };
    containers(&pod["spec"]).map(line).collect()
}

fn secrets(pod: &Value) -> Vec<&str> {
    let volumes = items(&pod["spec"]["volumes"]).iter();
    let names = volumes.filter_map(|volume| volume["secret"]["secretName"].as_str());
    names.collect()
}

#[test]
fn the_test_waits_then_sends_then_receives_and_can_run_again() {
    let Some(helm) = Helm::find() else { return };
    let pod = pod(&helm, "{}");
    let [_, _, wait, send, receive] = &steps(&pod)[..] else {
        panic!("{pod}");
    };
    assert!(wait.ends_with("--server=blue:7443 --timeout=180 --until-now"));
    assert!(send.starts_with("send ") && send.contains("wss://blue:7443"));
    assert!(send.ends_with(" Hello from helm test"));
    assert!(receive.ends_with("--count=1 --within=30 --text=Hello from helm test"));
    assert_eq!(secrets(&pod), ["blue-signing-key", "blue-tls"]);
    let policy = &pod["metadata"]["annotations"]["helm.sh/hook-delete-policy"];
    assert_eq!(policy, "before-hook-creation");
    // Older versions of Helm can print the log only of a pod with one regular container.
    assert_eq!(items(&pod["spec"]["containers"]).len(), 1);
}

#[test]
fn an_image_whose_chatctl_cannot_wait_for_a_text_can_still_be_tested() {
    let Some(helm) = Helm::find() else { return };
    for (version, waits) in [("0.1.6", false), ("0.1.6-1", false), ("0.1.10", true)] {
        let steps = steps(&pod(&helm, &format!("version: {version}")));
        assert_eq!(steps[4].contains("--text="), waits, "{version}");
    }
}

#[test]
fn the_test_follows_the_image_the_port_and_the_claims_of_the_cluster() {
    let Some(helm) = Helm::find() else { return };
    let pod = pod(
        &helm,
        "{version: '2', image: {repository: example.com/chatd, pullSecrets: [{name: pull}]},
          listeners: {port: 443}, auth: {audience: shop, issuer: us}}",
    );
    assert_eq!(pod["spec"]["imagePullSecrets"], json!([{"name": "pull"}]));
    assert!(containers(&pod["spec"]).all(|it| it["image"] == "example.com/chatd:2"));
    let steps = steps(&pod);
    assert!(steps[0].contains("--audience=shop") && steps[0].contains("--issuer=us"));
    assert!(steps[3].contains("wss://blue:443 "), "{}", steps[3]);
}

#[test]
fn the_test_connects_to_a_name_that_your_certificate_covers() {
    let Some(helm) = Helm::find() else { return };
    let tls = "tls: {mode: Secret, secretName: own, dnsNames: ['*.example.com', a.example, b]}";
    let private = pod(&helm, tls);
    assert!(steps(&private)[3].contains("wss://a.example:7443"));
    assert_eq!(secrets(&private), ["blue-signing-key", "own"]);

    let test = "test: {useSystemCA: true, server: 'chat.example.com:443'}";
    let public = pod(&helm, &format!("{tls}\n{test}"));
    assert!(steps(&public)[3].contains("wss://chat.example.com:443"));
    assert_eq!(secrets(&public), ["blue-signing-key"]);
    assert!(containers(&public["spec"]).all(|it| variable(it, "CHATCTL_CA_FILE").is_none()));
}

#[test]
fn with_an_identity_provider_the_test_takes_tokens_from_a_secret_or_says_so() {
    let Some(helm) = Helm::find() else { return };
    let auth = "auth: {jwks: {url: 'https://example.com/jwks.json'}}";
    let with = pod(&helm, &format!("{auth}\ntest: {{tokenSecret: tokens}}"));
    assert_eq!(secrets(&with), ["tokens", "blue-tls"]);
    assert_eq!(steps(&with).len(), 3);
    assert!(steps(&with).iter().all(|it| it.contains("=/credentials/")));

    let without = pod(&helm, auth);
    assert!(secrets(&without).is_empty());
    assert!(steps(&without)[0].contains("test.tokenSecret"));
}
