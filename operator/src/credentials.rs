//! Decides the content of the Secrets that the operator owns: certificates, admin tokens, and the
//! signing and VAPID keys. It keeps what is valid and generates what is missing, unreadable or due.
//!
//! It does no I/O, but it draws random keys, so it runs before the pure planning stage.

mod certificates;
mod signing_key;

use std::net::IpAddr;

use base64::{
    Engine as _,
    prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD},
};
use k8s_openapi::jiff::SignedDuration;
use serde_json::{Value, json};

pub(crate) use self::certificates::expiry;
use self::certificates::{Authority, Request};
use crate::{
    build::network::internal_names,
    cluster::{Cluster, KEY_ENTRY},
    crd::TlsMode,
    object::{Kind, NEVER_PRUNE, Object},
    observed::{Observed, SecretData},
};

/// The Secrets of a cluster and the ConfigMap with its public keys, in the order of writing.
pub(crate) fn desired(
    cluster: &Cluster,
    observed: &Observed,
    is_accepted: bool,
) -> Result<Vec<Object>, rcgen::Error> {
    let now = observed.now;
    let live = |name: &str| observed.secret(name).unwrap_or_default();
    let mut authorities = live(&cluster.ca_secret());
    let node_ca = Authority::load_or_create(&mut authorities, "node-ca", now)?;
    let client_ca = Authority::load_or_create(&mut authorities, "client-ca", now)?;
    let mut objects = vec![data_object(
        cluster,
        Kind::Secret,
        &cluster.ca_secret(),
        secret(&authorities),
    )];

    let lifetime = SignedDuration::try_from(cluster.certificate_lifetime()).unwrap_or_default();
    let mut issue = |name: String, authority: &Authority, names: Vec<String>| {
        let data = authority.maintain(&live(&name), &Request { names, lifetime }, now)?;
        let mut manifest = secret(&data);
        manifest["type"] = "kubernetes.io/tls".into();
        objects.push(cluster.object(Kind::Secret, &name, manifest));
        Ok::<_, rcgen::Error>(())
    };
    // All nodes share this certificate. Its first name is their permanent identity.
    let mut node_names = cluster.service_names(&cluster.nodes_service());
    let wildcards: Vec<_> = node_names[2..]
        .iter()
        .map(|name| format!("*.{name}"))
        .collect();
    node_names.extend(wildcards);
    node_names.push("localhost".into());
    issue(cluster.node_tls_secret(), &node_ca, node_names)?;
    let served = live(&cluster.issued_tls_secret());
    let served = certificates::in_use(&served).filter(|_| !is_accepted);
    if let Some(served) = served {
        // A refused spec changes neither the issuer nor the names, but renewals go on.
        if served.issuer.starts_with("chatd client-ca ") {
            let addresses = cluster.spec.tls.dns_names.iter();
            let addresses = addresses.filter(|it| it.parse::<IpAddr>().is_ok()).cloned();
            let names = served.names.into_iter().chain(addresses).collect();
            issue(cluster.issued_tls_secret(), &client_ca, names)?;
        }
    } else if cluster.spec.tls.mode == TlsMode::SelfSigned {
        let mut names = internal_names(cluster);
        names.push("localhost".into());
        names.extend(cluster.spec.tls.dns_names.iter().cloned());
        issue(cluster.issued_tls_secret(), &client_ca, names)?;
    }

    let mut tokens = live(&cluster.admin_secret());
    for key in ["token", "read-token"] {
        let generate = || BASE64_URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>());
        tokens.entry(key.into()).or_insert_with(generate);
    }
    objects.push(cluster.object(Kind::Secret, &cluster.admin_secret(), secret(&tokens)));

    if cluster.spec.auth.jwks.is_none() {
        let (key_name, set_name) = (cluster.signing_key_secret(), cluster.jwks_config_map());
        let mut data = live(&key_name);
        let public_key = signing_key::load_or_create(&mut data)?;
        objects.push(data_object(cluster, Kind::Secret, &key_name, secret(&data)));
        let published = observed.get(Kind::ConfigMap, &set_name);
        let published = published.and_then(|map| map.data["data"]["jwks.json"].as_str());
        let manifest = json!({"data": {"jwks.json": signing_key::key_set(public_key, published)}});
        objects.push(data_object(cluster, Kind::ConfigMap, &set_name, manifest));
    }
    if let Some(push) = &cluster.spec.push
        && push.contact.is_some()
        && push.vapid_key_secret_ref.is_none()
    {
        // The stored push subscriptions are bound to this key, so it stays with the volumes.
        let name = cluster.vapid_key_secret();
        let mut data = live(&name);
        if !data.contains_key(KEY_ENTRY) {
            let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
            data.insert(KEY_ENTRY.into(), key.serialize_pem());
        }
        objects.push(data_object(cluster, Kind::Secret, &name, secret(&data)));
    }
    Ok(objects)
}

/// Completes a manifest of an object that shares the fate of the volumes.
fn data_object(cluster: &Cluster, kind: Kind, name: &str, manifest: Value) -> Object {
    let mut object = cluster.object(kind, name, manifest);
    object.manifest["metadata"]["annotations"] = NEVER_PRUNE.into_iter().collect();
    if !cluster.owns_data() {
        object.manifest["metadata"]["ownerReferences"] = json!([]);
    }
    object
}

fn secret(data: &SecretData) -> Value {
    let encode =
        |(key, text): (&String, &String)| (key.clone(), BASE64_STANDARD.encode(text).into());
    json!({"data": Value::Object(data.iter().map(encode).collect())})
}
