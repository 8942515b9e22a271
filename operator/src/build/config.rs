//! The configuration file of chatd, and the ConfigMap that holds it.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::apps;
use crate::{
    cluster::{ADMIN_PORT, CLIENT_PORT, Cluster, PEER_PORT},
    object::{Kind, Object, hash},
    yaml,
};

/// The settings that the operator manages, each with the spec field to use in its place. An entry
/// that ends with a dot covers a whole section.
const MANAGED: &[(&str, Option<&str>)] = &[
    ("data", None),
    ("dev", None),
    ("listen", Some("listeners.port")),
    ("admin.", None),
    ("peer.", None),
    ("tls.certificate", Some("tls")),
    ("tls.key", Some("tls")),
    ("auth.jwks_file", Some("auth.jwks")),
    ("auth.jwks_url", Some("auth.jwks")),
    ("auth.jwks_ca_file", Some("auth.jwks")),
    ("auth.audience", Some("auth.audience")),
    ("auth.issuer", Some("auth.issuer")),
    ("api.listen", Some("serverApi.enabled")),
    (
        "api.signing_key_file",
        Some("serverApi.signingKeySecretRef"),
    ),
    ("webhooks.allow_private", Some("webhooks.allowPrivate")),
    ("webhooks.ca_file", Some("webhooks.caSecretRef")),
    ("push.contact", Some("push.contact")),
    ("push.vapid_key_file", Some("push.vapidKeySecretRef")),
    ("push.apns_key_file", Some("push.apns.keySecretRef")),
    ("push.apns_key_id", Some("push.apns.keyId")),
    ("push.apns_team_id", Some("push.apns.teamId")),
    ("push.apns_topic", Some("push.apns.topic")),
    ("push.fcm_key_file", Some("push.fcm.keySecretRef")),
    ("push.native_apps", Some("push.nativeApps")),
    ("push.credentials", Some("push.credentials")),
    ("push.native_preview", Some("push.nativePreview")),
    ("edge.web", Some("web.enabled")),
    ("media.url", Some("media.bucket.url")),
    ("media.s3_endpoint", Some("media.bucket.endpoint")),
    ("media.s3_region", Some("media.bucket.region")),
    ("media.s3_access_key_file", Some("media.bucket")),
    ("media.s3_secret_key_file", Some("media.bucket")),
    ("media.s3_ca_file", Some("media.bucket.caSecretRef")),
    ("media.s3_kms_key_id", Some("media.bucket")),
    ("media.azure_account", Some("media.bucket")),
    ("media.azure_key_file", Some("media.bucket")),
    ("media.azure_endpoint", Some("media.bucket")),
    ("media.gcs_key_file", Some("media.bucket")),
    ("media.gcs_endpoint", Some("media.bucket")),
    ("media.s3_public_endpoint", Some("media.publicEndpoint")),
    ("media.public_url", Some("media.publicUrl")),
    ("media.cdn_url", Some("media.cdnUrl")),
    ("media.file_bytes", Some("media.maxFileSize")),
    ("media.quota_bytes", Some("media.userQuota")),
    ("backup.url", Some("backup.destination")),
    ("backup.s3_endpoint", Some("backup.destination")),
    ("backup.s3_region", Some("backup.destination")),
    ("backup.s3_access_key_file", Some("backup.destination")),
    ("backup.s3_secret_key_file", Some("backup.destination")),
    ("backup.s3_ca_file", Some("backup.destination")),
    ("backup.s3_kms_key_id", Some("backup.destination")),
    ("backup.azure_account", Some("backup.destination")),
    ("backup.azure_key_file", Some("backup.destination")),
    ("backup.azure_endpoint", Some("backup.destination")),
    ("backup.gcs_key_file", Some("backup.destination")),
    ("backup.gcs_endpoint", Some("backup.destination")),
    (
        "backup.encryption_keys_file",
        Some("backup.encryptionKeysSecretRef"),
    ),
    ("backup.keep_hourly", Some("backup.retention.hourly")),
    ("backup.keep_daily", Some("backup.retention.daily")),
    ("backup.keep_last", Some("backup.retention.count")),
    ("backup.max_age_s", Some("backup.retention.age")),
    ("backup.verify_interval_s", Some("backup.verifyInterval")),
    ("restore.", Some("bootstrap")),
    ("cluster.host", None),
    ("cluster.join", None),
    ("cluster.name", None),
    ("cluster.shards", Some("shards.count")),
    ("cluster.replicas", Some("shards.replicationFactor")),
    ("log.volume_bytes", Some("storage.size")),
    ("edge.memory_request_bytes", Some("resources.requests")),
    ("edge.drain_timeout_ms", Some("update.drainTimeout")),
];

/// `spec.settings` by dotted key. Users may write sections or dotted keys.
pub(crate) fn user_settings(cluster: &Cluster) -> BTreeMap<String, Value> {
    let mut settings = BTreeMap::new();
    for (key, value) in &cluster.spec.settings {
        match value.as_object() {
            Some(section) => {
                let entries = section.iter();
                settings.extend(entries.map(|(name, it)| (format!("{key}.{name}"), it.clone())));
            }
            None => drop(settings.insert(key.clone(), value.clone())),
        }
    }
    settings.retain(|_, value| !value.is_null());
    settings
}

/// Why a key of `spec.settings` is refused, if it is.
pub(crate) fn refusal(key: &str) -> Option<String> {
    let covers =
        |managed: &str| key == managed || (managed.ends_with('.') && key.starts_with(managed));
    let (_, field) = MANAGED.iter().find(|(managed, _)| covers(managed))?;
    let instead = field
        .map(|it| format!(" and use spec.{it}"))
        .unwrap_or_default();
    Some(format!(
        "The operator manages the setting {key}. Remove it from spec.settings{instead}."
    ))
}

/// Why a variable of `spec.podTemplate.spec.env` is refused, if it is.
pub(crate) fn variable_refusal(name: &str) -> Option<String> {
    let covers = |(managed, _): &(&str, _)| {
        let variable = format!("CHATD_{}", managed.replace('.', "_").to_uppercase());
        name == variable || (managed.ends_with('.') && name.starts_with(&variable))
    };
    let is_own = ["POD_NAME", "CHATCTL_ADMIN_TOKEN_FILE"].contains(&name);
    (is_own || MANAGED.iter().any(covers)).then(|| {
        format!("The operator manages what {name} sets. Remove it from spec.podTemplate.spec.env.")
    })
}

fn settings(cluster: &Cluster) -> BTreeMap<String, Value> {
    let spec = &cluster.spec;
    let nodes = cluster.nodes_service();
    let jwks = spec.auth.jwks.clone().unwrap_or_default();
    let is_behind_proxy = spec.listeners.is_behind_proxy();
    let mut listen = json!(format!("0.0.0.0:{CLIENT_PORT}"));
    if spec.listeners.service.exposure.has_ipv6() {
        listen = json!([listen, format!("[::]:{CLIENT_PORT}")]);
    }
    let drain_ms = u64::try_from(cluster.drain_timeout().as_millis()).unwrap_or(u64::MAX);
    let defaults = json!({
        // The root of a volume belongs to root, so the data is in a directory below it.
        "data": "/var/lib/chatd/data",
        "listen": listen,
        "tls.certificate": "/etc/chatd/tls/tls.crt",
        "tls.key": "/etc/chatd/tls/tls.key",
        "tls.allow_plain": is_behind_proxy,
        // Ingress controllers close a connection that is idle for 50 to 60 s.
        "edge.websocket_heartbeat_ms": is_behind_proxy.then_some(25_000),
        "edge.drain_timeout_ms": drain_ms,
        "edge.reconnect_within_ms": (drain_ms / 2).min(5_000),
        "auth.jwks_file": jwks.url.is_none().then_some("/etc/chatd/jwks/jwks.json"),
        "auth.jwks_url": jwks.url,
        "auth.jwks_ca_file": jwks.ca_secret_ref.map(|_| "/etc/chatd/jwks/ca.crt"),
        "auth.audience": [spec.auth.audience],
        "auth.issuer": spec.auth.issuer.as_ref().map(|issuer| [issuer]),
        "admin.listen": format!("0.0.0.0:{ADMIN_PORT}"),
        "admin.token_file": "/etc/chatd/admin/token",
        "admin.read_token_file": "/etc/chatd/admin/read-token",
        "admin.certificate": "/etc/chatd/node-tls/tls.crt",
        "admin.key": "/etc/chatd/node-tls/tls.key",
        "peer.listen": format!("0.0.0.0:{PEER_PORT}"),
        "peer.certificate": "/etc/chatd/node-tls/tls.crt",
        "peer.key": "/etc/chatd/node-tls/tls.key",
        "peer.ca": ["/etc/chatd/node-tls/ca.crt"],
        "cluster.join": [format!("{nodes}:{PEER_PORT}")],
        "cluster.name": cluster.name,
        "cluster.shards": cluster.shards,
        "cluster.replicas": spec.replication_factor(),
        "log.volume_bytes": cluster.volume_bytes(),
        "logging.format": "json",
    });
    let apps = apps::settings(cluster);
    let defaults = defaults
        .as_object()
        .into_iter()
        .chain(apps.as_object())
        .flatten();
    let defaults = defaults.filter(|(_, value)| !value.is_null());
    let defaults = defaults.map(|(key, value)| (key.clone(), value.clone()));
    defaults.chain(user_settings(cluster)).collect()
}

/// The name contains a hash of the content, so a pod that restarts reads the settings that it was
/// created with, and a bad change cannot reach it.
pub(crate) fn config_map(cluster: &Cluster) -> Object {
    let mut file = json!({});
    for (key, value) in settings(cluster) {
        match key.split_once('.') {
            Some((section, name)) if file[section].is_null() || file[section].is_object() => {
                file[section][name] = value;
            }
            _ => file[key] = value,
        }
    }
    let name = format!("{}{}", name_prefix(cluster), hash(&file));
    let manifest = json!({"data": {"chatd.yaml": yaml::to_string(&file)}});
    cluster.object(Kind::ConfigMap, &name, manifest)
}

/// Whether the nodes with this ConfigMap accept WebSocket without TLS.
pub(crate) fn allows_plain(config_map: &Value) -> bool {
    let text = config_map["data"]["chatd.yaml"]
        .as_str()
        .unwrap_or_default();
    !serde_yaml::from_str::<Value>(text).is_ok_and(|it| it["tls"]["allow_plain"] == false)
}

pub(crate) fn name_prefix(cluster: &Cluster) -> String {
    format!("{}-config-", cluster.name)
}
