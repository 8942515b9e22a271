//! The settings and key files of the server API, webhooks, Web Push and the web chat, joined with
//! those of native push and the buckets.

use serde_json::{Value, json};

use super::{buckets, key_file::KeyFile, native_push};
use crate::{
    cluster::{API_PORT, Cluster, KEY_ENTRY},
    crd::SecretKey,
};

/// The files that the spec asks for.
pub(crate) fn key_files(cluster: &Cluster) -> Vec<KeyFile> {
    let spec = &cluster.spec;
    let file = |volume: &str,
                setting: &str,
                (field, given): (_, &Option<SecretKey>),
                own: Option<String>| {
        let key = KEY_ENTRY.to_owned();
        Some(KeyFile {
            volume: volume.to_owned(),
            name: "file.pem",
            setting: setting.to_owned(),
            entry: given.clone().or(own.map(|name| SecretKey { name, key }))?,
            field: given.is_some().then_some(field),
        })
    };
    let api = &spec.server_api;
    let signing_key = file(
        "api-signing-key",
        "api.signing_key_file",
        (
            "spec.serverApi.signingKeySecretRef",
            &api.signing_key_secret_ref,
        ),
        spec.auth
            .jwks
            .is_none()
            .then(|| cluster.signing_key_secret()),
    );
    let authorities = file(
        "webhooks-ca",
        "webhooks.ca_file",
        ("spec.webhooks.caSecretRef", &spec.webhooks.ca_secret_ref),
        None,
    );
    let web_push = spec.push.as_ref().filter(|it| it.contact.is_some());
    let vapid_key = web_push.and_then(|push| {
        file(
            "vapid-key",
            "push.vapid_key_file",
            ("spec.push.vapidKeySecretRef", &push.vapid_key_secret_ref),
            Some(cluster.vapid_key_secret()),
        )
    });
    let files = [signing_key.filter(|_| api.enabled), authorities, vapid_key];
    files
        .into_iter()
        .flatten()
        .chain(buckets::key_files(cluster))
        .chain(spec.push.iter().flat_map(native_push::key_files))
        .collect()
}

/// The settings by dotted key. A feature that is off has only null values, so that an image which
/// does not know its settings still starts.
pub(crate) fn settings(cluster: &Cluster) -> Value {
    let spec = &cluster.spec;
    let mut settings = buckets::settings(cluster);
    let api = &spec.server_api;
    // In a pod, a socket on [::] also accepts IPv4.
    let any = if api.service.exposure.has_ipv6() {
        "[::]"
    } else {
        "0.0.0.0"
    };
    settings["api.listen"] = json!(api.enabled.then(|| format!("{any}:{API_PORT}")));
    settings["webhooks.allow_private"] = json!(spec.webhooks.allow_private.then_some(true));
    settings["push.contact"] = json!(spec.push.as_ref().map(|it| &it.contact));
    settings["edge.web"] = json!(spec.web.enabled.then_some(true));
    for (key, value) in spec.push.iter().flat_map(native_push::settings) {
        settings[key] = value;
    }
    for file in key_files(cluster)
        .iter()
        .filter(|it| it.setting.contains('.'))
    {
        settings[&file.setting] = file.path().into();
    }
    settings
}

/// The values whose change restarts the pods. All of them are null or empty by default.
pub(crate) fn revision_input(cluster: &Cluster) -> Value {
    let entries: Vec<_> = key_files(cluster).into_iter().map(|it| it.entry).collect();
    json!({"settings": settings(cluster), "secrets": entries})
}
