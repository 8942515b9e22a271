//! `Ready` and `TLSReady` describe what clients get.

use base64::{Engine as _, prelude::BASE64_STANDARD};
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use rcgen::{CertificateParams, KeyPair};
use serde_json::{Value, json};

use crate::{fake::World, rig::Rig};

const DAY: SignedDuration = SignedDuration::from_hours(24);

/// A TLS Secret.
pub(crate) fn secret(expiry: Timestamp, has_its_key: bool) -> Value {
    let [key, other] = [(); 2].map(|()| KeyPair::generate().expect("a key"));
    let mut params = CertificateParams::default();
    params.not_after =
        time::OffsetDateTime::from_unix_timestamp(expiry.as_second()).expect("a time");
    let certificate = params.self_signed(&key).expect("a certificate").pem();
    let key = if has_its_key { key } else { other }.serialize_pem();
    json!({"data": {"tls.crt": BASE64_STANDARD.encode(certificate), "tls.key": BASE64_STANDARD.encode(key)}})
}

#[tokio::test]
async fn a_renewal_with_a_wrong_key_stops_no_pod_and_an_expired_certificate_is_not_ready() {
    let mut rig = Rig::new(World::new());
    rig.put("secrets", "own", secret(rig.now + DAY, true));
    rig.change(json!({"tls": {"mode": "Secret", "secretName": "own"}}))
        .await;
    rig.assert_condition(
        "TLSReady",
        "True CertificateValid",
        "served certificate is valid until 2027-01-16",
    );

    rig.put("secrets", "own", secret(rig.now + DAY * 90, false));
    rig.change(json!({"update": {"restartedAt": "now"}})).await;
    assert_eq!(rig.condition("TLSReady"), "False KeyMismatch");
    assert!(rig.has_event("KeyMismatch", "own") && rig.restarts().is_empty());
    assert_eq!(rig.condition("Ready"), "True Serving");

    rig.after_minutes(25 * 60).await;
    rig.assert_condition("Ready", "False CertificateExpired", "2027-01-16");
    assert_eq!(rig.status()["problem"], "CertificateExpired");

    rig.put("secrets", "own", secret(rig.now + DAY, true));
    rig.settle().await;
    assert_eq!(rig.condition("Ready"), "True Serving");
    assert_eq!(rig.restarts().len(), 3);
}

#[tokio::test]
async fn the_nodes_certificate_counts_while_the_operator_is_paused() {
    let mut rig = Rig::new(World::new());
    rig.put("secrets", "own", secret(rig.now + DAY * 365, true));
    rig.change(json!({"tls": {"mode": "Secret", "secretName": "own"}}))
        .await;
    rig.change(json!({"reconcile": "Paused"})).await;
    rig.after_minutes(91 * 24 * 60).await;
    rig.assert_condition("TLSReady", "False CertificateExpired", "chat-node-tls");
}

#[tokio::test]
async fn a_refused_spec_changes_no_certificate_but_renewals_go_on() {
    let refused = json!({"edge": {"no_such_setting": 1}});
    let certificate = |rig: &Rig| rig.get("secrets", "chat-tls")["data"]["tls.crt"].take();
    let mut rig = Rig::running().await;
    let own = certificate(&rig);
    rig.change(json!({"tls": {"dnsNames": ["chat.example.com"]}, "settings": refused}))
        .await;
    assert_eq!(certificate(&rig), own);
    rig.after_minutes(91 * 24 * 60).await;
    assert_eq!(rig.condition("Ready"), "True Serving");

    rig.put("secrets", "chat-tls", {
        let mut foreign = rig.get("secrets", "chat-tls");
        foreign["data"] = secret(rig.now + DAY, true)["data"].take();
        foreign
    });
    let foreign = certificate(&rig);
    rig.settle().await;
    assert_eq!(certificate(&rig), foreign);
    rig.change(json!({"settings": null})).await;
    assert_ne!(certificate(&rig), foreign);
}

#[tokio::test]
async fn a_damaged_secret_does_not_stop_the_repair_of_an_accepted_spec() {
    let mut rig = Rig::new(World::new());
    rig.put("secrets", "own", secret(rig.now + DAY, true));
    rig.change(json!({"tls": {"mode": "Secret", "secretName": "own"}}))
        .await;
    rig.put("secrets", "own", secret(rig.now + DAY, false));
    rig.remove("services", "chat");
    rig.settle().await;
    assert!(rig.get("services", "chat").is_object());
}

#[tokio::test]
async fn a_pod_that_is_down_does_not_hide_the_expired_certificates_of_the_others() {
    let mut rig = Rig::new(World::new());
    rig.put("secrets", "own", secret(rig.now + DAY, true));
    rig.change(json!({"tls": {"mode": "Secret", "secretName": "own"}}))
        .await;
    rig.kill_node_of("chat-1");
    rig.after_minutes(25 * 60).await;
    assert_eq!(rig.condition("Ready"), "False CertificateExpired");
}
