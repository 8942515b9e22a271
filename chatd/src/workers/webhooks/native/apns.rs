//! Sends notifications to the Apple Push Notification service, over HTTP/2 with an ES256 provider token.

use std::{
    path::Path,
    sync::{Mutex, PoisonError},
};

use anyhow::{Result, anyhow};
use aws_lc_rs::{
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair},
};
use serde_json::{Value, json};

use super::{Alert, Sent, TTL_SECONDS, error_name, jwt};
use crate::base::{clock, key_file};
use crate::settings::PushCredentials;
use crate::workers::webhooks::client::Client;
use crate::workers::webhooks::pushed::Pushed;

/// Apple refuses a token that is older than an hour, and a new one more often than every 20 minutes.
const TOKEN_REUSE_SECONDS: u64 = 40 * 60;
/// Apple asks for this wait before a payload that met an error of its servers is sent again.
const SERVER_ERROR_WAIT_MS: u64 = 15 * 60_000;
/// The most digits of a device token. It is far more than a real one has, and keeps the URL within its limit.
const MAX_DEVICE_DIGITS: usize = 1_024;
const CREDENTIALS: &str =
    "check push.apns_key_file, push.apns_key_id and push.apns_team_id, and the node's clock";
const ENVIRONMENT: &str = "check that push.apns_url names the environment of the app's build: a development build needs the sandbox";
const TOPIC: &str = "check that push.apns_topic is the app's bundle ID, and that the key is valid for it and for push.apns_url";

/// The credentials of an iOS app.
pub(crate) struct Apns {
    key: EcdsaKeyPair,
    key_id: String,
    team_id: String,
    topic: String,
    url: String,
    client: Client,
    /// The provider token, and when it was issued in seconds since 1970.
    token: Mutex<Option<(String, u64)>>,
}

impl Apns {
    pub(super) fn load(
        path: &Path,
        settings: &PushCredentials,
        url: String,
        client: Client,
    ) -> Result<Self> {
        let key = EcdsaKeyPair::from_private_key_der(
            &ECDSA_P256_SHA256_FIXED_SIGNING,
            key_file::private_key(path)?.secret_der(),
        );
        let text =
            |setting: &Option<String>| setting.as_deref().unwrap_or_default().trim().to_owned();
        Ok(Self {
            key: key.map_err(|_| {
                anyhow!("it is not a P-256 key: use the .p8 file from the Apple developer account")
            })?,
            key_id: text(&settings.apns_key_id),
            team_id: text(&settings.apns_team_id),
            topic: text(&settings.apns_topic),
            url,
            client,
            token: Mutex::default(),
        })
    }

    fn token(&self, now_s: u64) -> String {
        let mut token = self.token.lock().unwrap_or_else(PoisonError::into_inner);
        token.take_if(|(_, issued_s)| now_s.abs_diff(*issued_s) >= TOKEN_REUSE_SECONDS);
        let sign = |signed: &[u8]| {
            self.key
                .sign(&SystemRandom::new(), signed)
                .expect("a valid key can sign")
                .as_ref()
                .to_vec()
        };
        let new = || {
            jwt(
                &json!({"alg": "ES256", "kid": self.key_id}),
                &json!({"iss": self.team_id, "iat": now_s}),
                sign,
            )
        };
        token.get_or_insert_with(|| (new(), now_s)).0.clone()
    }

    /// Sends to a token that no device has. Apple checks the credentials first.
    pub(super) async fn check(&self) -> Sent {
        let mut sent = self.send(&"0".repeat(64), &Alert::default()).await;
        if matches!(sent.status, 300..=399 | 404 | 405) {
            sent.advice = Some("check that push.apns_url names an APNs server, without a path");
        }
        sent
    }

    pub(super) async fn send(&self, device: &str, alert: &Alert) -> Sent {
        // The device has chosen the token, which becomes part of the path.
        if device.len() > MAX_DEVICE_DIGITS || !device.bytes().all(|it| it.is_ascii_hexdigit()) {
            let reason = "the device token is too long or not hexadecimal".into();
            return Sent {
                pushed: Pushed::Rejected,
                status: 400,
                reason,
                advice: None,
                device_advice: None,
            };
        }
        let now_s = clock::now().unix_ms / 1000;
        let token = self.token(now_s);
        let headers = vec![
            ("authorization", format!("bearer {token}")),
            ("apns-topic", self.topic.clone()),
            ("apns-push-type", "alert".into()),
            ("apns-expiration", (now_s + TTL_SECONDS).to_string()),
            ("apns-collapse-id", alert.collapse_id()),
        ];
        let url = format!("{}/3/device/{device}", self.url);
        let body = payload(alert).to_string();
        let response = match self.client.post(&url, headers, body.into_bytes()).await {
            Ok(response) => response,
            Err(error) => return Sent::unreachable(error),
        };
        let body: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        let status = response.status.as_u16();
        let reason = error_name(&body["reason"]).unwrap_or_default();
        let failed = Pushed::Failed(response.retry_after_ms);
        let (pushed, advice) = match (status, reason) {
            (200, _) => (Pushed::Accepted, None),
            (410, _) => (Pushed::Gone, None),
            (403, "ExpiredProviderToken") => {
                self.token
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner)
                    .take_if(|(used, _)| *used == token);
                (failed, Some(CREDENTIALS))
            }
            (403, "Forbidden") => (Pushed::Rejected, Some(CREDENTIALS)),
            (403, "BadEnvironmentKeyIdInToken" | "BadEnvironmentKeyInToken")
            | (400, "BadTopic" | "MissingTopic" | "TopicDisallowed") => (failed, Some(TOPIC)),
            (403, _) => (failed, Some(CREDENTIALS)),
            (_, "InternalServerError" | "ServiceUnavailable") => {
                (Pushed::Failed(SERVER_ERROR_WAIT_MS), None)
            }
            (429 | 500..=599, _) | (400, "IdleTimeout") => (failed, None),
            // A bad token is kept, because a wrong push.apns_url or push.apns_topic makes every token bad.
            _ => (Pushed::Rejected, None),
        };
        Sent {
            pushed,
            status,
            reason: format!("HTTP {status} {reason}"),
            advice,
            device_advice: match reason {
                "BadDeviceToken" => Some(("APNs", ENVIRONMENT)),
                "DeviceTokenNotForTopic" => Some(("APNs", TOPIC)),
                _ => None,
            },
        }
    }
}

fn payload(alert: &Alert) -> Value {
    let mut payload = alert.data();
    payload["aps"] = json!({
        "alert": {"title": alert.sender, "body": alert.body},
        "sound": "default",
        "thread-id": alert.conversation,
        // The app's service extension may then decrypt or translate the text.
        "mutable-content": 1,
    });
    if let Some(group) = &alert.group {
        payload["aps"]["alert"]["subtitle"] = json!(group);
    }
    if let Some(badge) = alert.badge {
        payload["aps"]["badge"] = badge.into();
    }
    payload
}
