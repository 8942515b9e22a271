//! The settings and key files of the buckets for media files, backups and a restore.

use std::time::Duration;

use serde_json::{Value, json};

use super::key_file::KeyFile;
use crate::{
    cluster::Cluster,
    crd::{BackupRetention, Bootstrap, Bucket, BucketCredentials, RestoreMode, SecretKey},
    object::hash,
    quantity,
};

/// Each bucket of the spec, with its section of the settings and its field.
fn buckets(cluster: &Cluster) -> impl Iterator<Item = (&'static str, &'static str, &Bucket)> {
    let spec = &cluster.spec;
    let media = spec.media.iter().map(|it| &it.bucket);
    let backup = spec.backup.iter().map(|it| &it.destination);
    let restore = spec.bootstrap.iter().map(|it| &it.source);
    (media.map(|it| ("media", "spec.media.bucket", it)))
        .chain(backup.map(|it| ("backup", "spec.backup.destination", it)))
        .chain(restore.map(|it| ("restore", "spec.bootstrap.source", it)))
}

/// The word with which the names of a bucket's settings begin.
fn provider(bucket: &Bucket) -> &'static str {
    match bucket.url.split_once("://") {
        Some(("az", _)) => "azure",
        Some(("gs", _)) => "gcs",
        _ => "s3",
    }
}

fn encryption_keys(cluster: &Cluster) -> impl Iterator<Item = KeyFile> {
    let file = |section: &str, field, entry: &Option<SecretKey>| {
        Some(KeyFile {
            volume: format!("{section}-encryption"),
            name: "keys",
            setting: format!("{section}.encryption_keys_file"),
            entry: entry.clone()?,
            field: Some(field),
        })
    };
    let backup = cluster.spec.backup.as_ref().and_then(|it| {
        let field = "spec.backup.encryptionKeysSecretRef";
        file("backup", field, &it.encryption_keys_secret_ref)
    });
    let restore = cluster.spec.bootstrap.as_ref().and_then(|it| {
        let field = "spec.bootstrap.encryptionKeysSecretRef";
        file("restore", field, &it.encryption_keys_secret_ref)
    });
    backup.into_iter().chain(restore)
}

pub(super) fn key_files(cluster: &Cluster) -> Vec<KeyFile> {
    let mut files: Vec<_> = encryption_keys(cluster).collect();
    for (section, field, bucket) in buckets(cluster) {
        let key = |entry: fn(&BucketCredentials) -> &String| {
            let credentials = bucket.credentials_secret_ref.as_ref()?;
            Some(SecretKey {
                name: credentials.name.clone(),
                key: entry(credentials).clone(),
            })
        };
        let entries = [
            ("access-key", key(|it| &it.access_key_id_key)),
            ("secret-key", key(|it| &it.secret_access_key_key)),
            ("ca", bucket.ca_secret_ref.clone()),
            ("key", bucket.key_secret_ref.clone()),
        ];
        let provider = provider(bucket);
        files.extend(entries.into_iter().filter_map(|(name, entry)| {
            Some(KeyFile {
                volume: format!("{section}-{provider}-{name}"),
                name,
                setting: format!("{section}.{provider}_{}_file", name.replace('-', "_")),
                entry: entry?,
                field: Some(field),
            })
        }));
    }
    files
}

/// The `count` that the nodes must know. With thinning, a backup that a person starts deletes others too.
fn keep_last(retention: &BackupRetention) -> Option<i32> {
    retention.hourly.or(retention.daily).and(retention.count)
}

/// The CRD admits only a duration and `Never`, which becomes 0.
fn verify_interval_s(cluster: &Cluster) -> Option<u64> {
    let text = cluster.spec.backup.as_ref()?.verify_interval.as_ref()?;
    Some(chat_input::quantity::duration(text, Duration::from_secs(1)).unwrap_or(0))
}

fn accepted_loss(bootstrap: &Bootstrap) -> Option<String> {
    let loss = bootstrap.accept_loss.as_ref()?;
    let mut parts: Vec<_> = loss.shards.iter().map(i32::to_string).collect();
    parts.extend(loss.erasures.then(|| "erasures".to_owned()));
    (!parts.is_empty()).then(|| parts.join(","))
}

/// The settings by dotted key, without the key files. The operator's own requests carry the count and age of
/// backups, so with a schedule their change restarts no pod.
pub(super) fn settings(cluster: &Cluster) -> Value {
    let media = cluster.spec.media.as_ref();
    let retention = cluster.spec.backup.as_ref().map(|it| &it.retention);
    let bytes = |size: &Option<String>| Some(quantity::bytes(size.as_ref()?).unwrap_or(u64::MAX));
    let mut settings = json!({
        "media.s3_public_endpoint": media.map(|it| &it.public_endpoint),
        "media.public_url": media.map(|it| &it.public_url),
        "media.cdn_url": media.map(|it| &it.cdn_url),
        "media.file_bytes": media.map(|it| bytes(&it.max_file_size)),
        "media.quota_bytes": media.map(|it| bytes(&it.user_quota)),
        "backup.keep_last": retention.map(keep_last),
        "backup.keep_hourly": retention.map(|it| it.hourly),
        "backup.keep_daily": retention.map(|it| it.daily),
        "backup.verify_interval_s": verify_interval_s(cluster),
    });
    if let Some(retention) = retention.filter(|_| cluster.backs_itself_up()) {
        settings["backup.keep_last"] = json!(retention.count);
        settings["backup.max_age_s"] = json!(retention.age.as_deref().and_then(quantity::seconds));
    }
    if let Some(bootstrap) = &cluster.spec.bootstrap {
        settings["restore.backup"] = json!(bootstrap.backup);
        settings["restore.optional"] = json!(bootstrap.optional.then_some(true));
        settings["restore.accept_loss"] = json!(accepted_loss(bootstrap));
        settings["restore.repeat_removals"] = json!(bootstrap.repeat_removals);
        settings["restore.mode"] = match bootstrap.mode {
            RestoreMode::Auto => Value::Null,
            RestoreMode::Copy => "copy".into(),
            RestoreMode::Replacement => "replacement".into(),
        };
    }
    for (section, _, bucket) in buckets(cluster) {
        settings[format!("{section}.url")] = json!(bucket.url);
        settings[format!("{section}.{}_endpoint", provider(bucket))] = json!(bucket.endpoint);
        settings[format!("{section}.s3_region")] = json!(bucket.region);
        settings[format!("{section}.azure_account")] = json!(bucket.storage_account);
        if section != "restore" {
            settings[format!("{section}.s3_kms_key_id")] = json!(bucket.kms_key_id);
        }
    }
    settings
}

/// A hash of what every pod must have before a backup starts. Otherwise a node would upload
/// without encryption, or delete backups that the spec keeps.
pub(crate) fn destination_hash(cluster: &Cluster) -> Option<String> {
    let backup = cluster.spec.backup.as_ref()?;
    let mut fields = json!(backup.destination);
    fields["encryption"] = json!(backup.encryption_keys_secret_ref);
    fields["count"] = json!(keep_last(&backup.retention));
    fields["limits"] = json!(cluster.backs_itself_up().then_some(&backup.retention));
    fields["hourly"] = json!(backup.retention.hourly);
    fields["daily"] = json!(backup.retention.daily);
    Some(hash(&fields))
}
