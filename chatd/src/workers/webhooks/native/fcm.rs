//! Sends notifications to Firebase Cloud Messaging through its HTTP v1 API, with a service account's OAuth token.

use std::{path::Path, time::Duration};

use anyhow::{Context as _, Result, anyhow};
use aws_lc_rs::{
    rand::SystemRandom,
    signature::{RSA_PKCS1_SHA256, RsaKeyPair},
};
use chat_proto::frame::NativePush;
use chatd_core::schema::command::queues::{FCM_DATA, split_provider};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::{sync::Mutex, time::timeout};

use super::{Alert, POLICY, Sent, TIMEOUT, TTL_SECONDS, error_name, jwt};
use crate::base::{clock, key_file};
use crate::workers::webhooks::client::Client;
use crate::workers::webhooks::pushed::Pushed;

const SCOPE: &str = "https://www.googleapis.com/auth/firebase.messaging";
/// The audience of an assertion is the same for every `token_uri`.
const AUDIENCE: &str = "https://oauth2.googleapis.com/token";
/// The longest lifetime of an assertion.
const ASSERTION_SECONDS: u64 = 3_600;
/// The limit of a request for an access token.
const TOKEN_TIMEOUT: Duration = Duration::from_secs(5);
/// The limit of a whole attempt. With the waits for a turn and for the names it must stay below the queue's lease
/// of 20 s, after which the notification is attempted again.
const ATTEMPT_TIMEOUT: Duration = TOKEN_TIMEOUT.saturating_add(TIMEOUT);
/// For how long a failure to get a token is repeated without asking again.
const FAILURE_KEPT_MS: u64 = 5_000;
/// The wait after an exceeded quota without Retry-After, as FCM asks.
const QUOTA_WAIT_MS: u64 = 60_000;
/// The shortest wait after any other failure, as FCM asks.
const RETRY_WAIT_MS: u64 = 10_000;
const CREDENTIALS: &str = "check that the key in push.fcm_key_file is current and may send with Firebase Cloud Messaging, and the node's clock";
const PROJECT: &str =
    "check that the app registers FCM tokens of the Firebase project in push.fcm_key_file";
const QUOTA: &str = "check the messaging quota of the Firebase project";
const THIRD_PARTY: &str = "upload a valid APNs key or Web Push key to the Firebase project";

/// The fields of a service account's key file.
#[derive(Deserialize)]
struct Account {
    project_id: String,
    private_key: String,
    private_key_id: Option<String>,
    client_email: String,
    token_uri: String,
}

/// The credentials of a Firebase project.
pub(crate) struct Fcm {
    account: Account,
    key: RsaKeyPair,
    url: String,
    client: Client,
    /// The access token, and the monotonic time until which it is used. One task at a time asks for a new one.
    token: Mutex<Option<(Grant, u64)>>,
}

/// An access token, or the status and the reason of its refusal. The status is 0 without a response.
type Grant = Result<String, (u16, String)>;

impl Fcm {
    pub(super) fn load(path: &Path, base_url: &str, client: Client) -> Result<Self> {
        let text = chat_input::text::decode(&key_file::read(path)?)?.into_owned();
        // The parser's own message could quote the key.
        let account: Account = serde_json::from_str(&text).map_err(|error| {
            if !error.is_data() {
                return anyhow!("it is not valid JSON in line {}: use the service account's key as it was downloaded", error.line());
            }
            anyhow!("it is not a service account's JSON key with project_id, private_key, client_email and token_uri: google-services.json is not one")
        })?;
        // A key that has passed through an environment variable often has its line breaks escaped twice.
        let pem = account.private_key.replace("\\n", "\n");
        let der = chat_net::pem::private_key(pem.as_bytes()).context("private_key")?;
        let key = RsaKeyPair::from_pkcs8(der.secret_der())
            .map_err(|_| anyhow!("private_key is not an RSA key in PKCS #8"))?;
        super::base_url("token_uri", &account.token_uri)?;
        let url = format!(
            "{base_url}/v1/projects/{}/messages:send",
            account.project_id
        );
        POLICY
            .url(&url)
            .map_err(|why| anyhow!("project_id: {why}"))?;
        Ok(Self {
            account,
            key,
            url,
            client,
            token: Mutex::default(),
        })
    }

    async fn token(&self) -> Grant {
        let mut kept = self.token.lock().await;
        if let Some((grant, _)) = kept
            .as_ref()
            .filter(|(_, until_ms)| clock::mono_ms() < *until_ms)
        {
            return grant.clone();
        }
        // The limit begins with the lock, so that those who wait for it share this result.
        let asked = timeout(TOKEN_TIMEOUT, self.ask_for_token()).await;
        let late = |_| {
            Err((
                0,
                format!("the token server has not answered within {TOKEN_TIMEOUT:?}"),
            ))
        };
        let (grant, kept_ms) = match asked.unwrap_or_else(late) {
            // The token is renewed well before it expires.
            Ok((token, seconds)) => (Ok(token), seconds.saturating_mul(900)),
            Err(refusal) => (Err(refusal), FAILURE_KEPT_MS),
        };
        *kept = Some((grant.clone(), clock::mono_ms().saturating_add(kept_ms)));
        grant
    }

    /// Exchanges a signed assertion for an access token and its lifetime in seconds (RFC 7523).
    async fn ask_for_token(&self) -> Result<(String, u64), (u16, String)> {
        let account = &self.account;
        let now_s = clock::now().unix_ms / 1000;
        let mut header = json!({"alg": "RS256", "typ": "JWT"});
        if let Some(id) = &account.private_key_id {
            header["kid"] = json!(id);
        }
        let claims = json!({"iss": account.client_email, "scope": SCOPE, "aud": AUDIENCE, "iat": now_s, "exp": now_s + ASSERTION_SECONDS});
        let assertion = jwt(&header, &claims, |signed| {
            let mut signature = vec![0; self.key.public_modulus_len()];
            self.key
                .sign(
                    &RSA_PKCS1_SHA256,
                    &SystemRandom::new(),
                    signed,
                    &mut signature,
                )
                .expect("a valid key can sign");
            signature
        });
        let form = format!(
            "grant_type=urn%3Aietf%3Aparams%3Aoauth%3Agrant-type%3Ajwt-bearer&assertion={assertion}"
        );
        let headers = vec![(
            "content-type",
            "application/x-www-form-urlencoded".to_owned(),
        )];
        let response = self
            .client
            .post(&account.token_uri, headers, form.into_bytes())
            .await
            .map_err(|error| (0, error))?;
        let status = response.status.as_u16();
        let body = serde_json::from_slice::<Value>(&response.body).unwrap_or_default();
        match body["access_token"].as_str().filter(|_| status == 200) {
            Some(token) => Ok((
                token.to_owned(),
                body["expires_in"].as_u64().unwrap_or(ASSERTION_SECONDS),
            )),
            None => Err((
                status,
                format!(
                    "the token server answers HTTP {status} {}",
                    error_name(&body["error"]).unwrap_or_default()
                ),
            )),
        }
    }

    /// Has FCM validate a message without delivering it.
    pub(super) async fn check(&self) -> Sent {
        self.post(&json!({"validate_only": true, "message": {"topic": "chatd-check"}}))
            .await
    }

    pub(super) async fn send(&self, to: &NativePush, alert: &Alert, tag: &str) -> Sent {
        self.post(&json!({"message": message(to, alert, tag)}))
            .await
    }

    async fn post(&self, request: &Value) -> Sent {
        let sent = timeout(ATTEMPT_TIMEOUT, self.attempt(request)).await;
        sent.unwrap_or_else(|_| unreachable(format!("no response within {ATTEMPT_TIMEOUT:?}")))
    }

    async fn attempt(&self, request: &Value) -> Sent {
        let token = match self.token().await {
            Ok(token) => token,
            Err((0 | 429 | 500.., reason)) => return unreachable(reason),
            Err((status, reason)) => {
                return Sent {
                    pushed: Pushed::Failed(RETRY_WAIT_MS),
                    status,
                    reason,
                    advice: Some(CREDENTIALS),
                    device_advice: None,
                };
            }
        };
        let headers = vec![
            ("authorization", format!("Bearer {token}")),
            ("content-type", "application/json".to_owned()),
        ];
        let response = match self
            .client
            .post(&self.url, headers, request.to_string().into_bytes())
            .await
        {
            Ok(response) => response,
            Err(error) => return unreachable(error),
        };
        let body: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        // FCM's own code is in the details, and Google's general one beside them.
        let mut details = body["error"]["details"].as_array().into_iter().flatten();
        let reason = details
            .find_map(|it| error_name(&it["errorCode"]))
            .or(error_name(&body["error"]["status"]));
        let status = response.status.as_u16();
        let reason = reason.unwrap_or_default();
        let wait_ms = response.retry_after_ms;
        let (pushed, advice) = match (status, reason) {
            (200, _) => (Pushed::Accepted, None),
            (_, "UNREGISTERED") => (Pushed::Gone, None),
            // These concern one token, or the APNs key in the Firebase project.
            (_, "SENDER_ID_MISMATCH" | "THIRD_PARTY_AUTH_ERROR") => (Pushed::Rejected, None),
            (401, _) => {
                let mut kept = self.token.lock().await;
                kept.take_if(|(used, _)| used.as_ref() == Ok(&token));
                (Pushed::Failed(wait_ms), Some(CREDENTIALS))
            }
            (403 | 404, _) => (Pushed::Failed(RETRY_WAIT_MS), Some(CREDENTIALS)),
            (429, _) if wait_ms == 0 => (Pushed::Failed(QUOTA_WAIT_MS), None),
            (429, _) => (Pushed::Failed(wait_ms), None),
            (500..=599, _) => (Pushed::Failed(wait_ms.max(RETRY_WAIT_MS)), None),
            _ => (Pushed::Rejected, None),
        };
        Sent {
            pushed,
            status,
            reason: format!("HTTP {status} {reason}"),
            advice,
            device_advice: match reason {
                "SENDER_ID_MISMATCH" | "INVALID_ARGUMENT" => Some(("FCM", PROJECT)),
                "QUOTA_EXCEEDED" => Some(("FCM", QUOTA)),
                // This error counts under a service of its own, so that accepted Android notifications do not hide it.
                "THIRD_PARTY_AUTH_ERROR" => Some(("FCM (iOS or web)", THIRD_PARTY)),
                _ => None,
            },
        }
    }
}

fn unreachable(reason: String) -> Sent {
    Sent {
        pushed: Pushed::Failed(RETRY_WAIT_MS),
        ..Sent::unreachable(reason)
    }
}

fn message(to: &NativePush, alert: &Alert, tag: &str) -> Value {
    let (title, body) = match &alert.group {
        Some(group) => (group, format!("{}: {}", alert.sender, alert.body)),
        None => (&alert.sender, alert.body.clone()),
    };
    let expiration_s = clock::now().unix_ms / 1000 + TTL_SECONDS;
    let mut message = json!({
        "token": to.token,
        "notification": {"title": title, "body": body},
        "data": alert.data(),
        "android": {"priority": "high", "ttl": format!("{TTL_SECONDS}s"), "notification": {"tag": tag}},
        "apns": {
            "headers": {"apns-expiration": expiration_s.to_string(), "apns-collapse-id": alert.collapse_id()},
            "payload": {"aps": {"sound": "default", "thread-id": alert.conversation, "mutable-content": 1}},
        },
    });
    if let Some(badge) = alert.badge {
        // Android's `notification_count` is the count of one notification, so it cannot carry the user's total.
        message["data"]["badge"] = badge.to_string().into();
        message["apns"]["payload"]["aps"]["badge"] = badge.into();
    }
    if split_provider(to).0 != FCM_DATA {
        return message;
    }
    // Android passes a message to an app in the background only if it has no notification at any level.
    let mut data = message["data"].take();
    (data["title"], data["body"], data["tag"]) = (json!(title), json!(body), json!(tag));
    json!({"token": to.token, "data": data, "android": {"priority": "high", "ttl": message["android"]["ttl"]}})
}
