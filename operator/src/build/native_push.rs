//! The settings and key files of notifications through APNs and FCM.

use serde_json::{Value, json};

use super::key_file::KeyFile;
use crate::crd::{Apns, Fcm, PushCredentials};
use crate::crd::{Push, SecretKey};

const APNS_SANDBOX_URL: &str = "https://api.sandbox.push.apple.com";

const APNS_URL: &str = "https://api.push.apple.com";

/// The key files of some credentials. Those of `push.credentials` have their index, and no setting of their own.
fn files(at: Option<usize>, apns: Option<&Apns>, fcm: Option<&Fcm>) -> Vec<KeyFile> {
    let file = |provider: &str, name, field, entry: &SecretKey| KeyFile {
        volume: format!(
            "{provider}-key{}",
            at.map(|it| format!("-{it}")).unwrap_or_default()
        ),
        name,
        setting: format!(
            "{}{provider}_key_file",
            if at.is_none() { "push." } else { "" }
        ),
        entry: entry.clone(),
        field: Some(if at.is_none() {
            field
        } else {
            "spec.push.credentials"
        }),
    };
    let apns = apns.map(|it| {
        file(
            "apns",
            "key.p8",
            "spec.push.apns.keySecretRef",
            &it.key_secret_ref,
        )
    });
    let fcm = fcm.map(|it| {
        file(
            "fcm",
            "key.json",
            "spec.push.fcm.keySecretRef",
            &it.key_secret_ref,
        )
    });
    apns.into_iter().chain(fcm).collect()
}

pub(super) fn key_files(push: &Push) -> Vec<KeyFile> {
    let mut all = files(None, push.apns.as_ref(), push.fcm.as_ref());
    for (at, it) in push.credentials.iter().enumerate() {
        all.extend(files(Some(at), it.apns.as_ref(), it.fcm.as_ref()));
    }
    all
}

fn entry((at, it): (usize, &PushCredentials)) -> String {
    let mut fields = vec![format!("app={}", it.app)];
    fields.extend(it.name.iter().map(|it| format!("name={it}")));
    let files = files(Some(at), it.apns.as_ref(), it.fcm.as_ref());
    fields.extend(
        files
            .iter()
            .map(|it| format!("{}={}", it.setting, it.path())),
    );
    fields.extend(it.apns.iter().map(|it| {
        let url = if it.sandbox {
            APNS_SANDBOX_URL
        } else {
            APNS_URL
        };
        format!(
            "apns_key_id={}; apns_team_id={}; apns_topic={}; apns_url={url}",
            it.key_id, it.team_id, it.topic
        )
    }));
    fields.join("; ")
}

/// The settings by dotted key, without the key files. There are none without a provider.
pub(super) fn settings(push: &Push) -> Vec<(&'static str, Value)> {
    if push.apns.is_none() && push.fcm.is_none() && push.credentials.is_empty() {
        return Vec::new();
    }
    let apns = push.apns.as_ref();
    let url = apns.filter(|it| it.sandbox).map(|_| APNS_SANDBOX_URL);
    let apps = Some(&push.native_apps).filter(|it| !it.is_empty());
    let mut all = vec![
        ("push.apns_key_id", json!(apns.map(|it| &it.key_id))),
        ("push.apns_team_id", json!(apns.map(|it| &it.team_id))),
        ("push.apns_topic", json!(apns.map(|it| &it.topic))),
        ("push.apns_url", json!(url)),
        ("push.native_apps", json!(apps)),
        ("push.native_preview", json!(push.native_preview)),
    ];
    // Even a null value would change the revision of the pods.
    if !push.credentials.is_empty() {
        all.push((
            "push.credentials",
            push.credentials.iter().enumerate().map(entry).collect(),
        ));
    }
    all
}
