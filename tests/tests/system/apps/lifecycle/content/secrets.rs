//! A user's token and the webhook's secret, which must work until they are rotated.

use anyhow::{Result, ensure};
use aws_lc_rs::hmac;
use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde_json::json;

use super::{Access, Received, Site, text};

pub(crate) struct Secrets {
    token: String,
    webhook_url: String,
    webhook_key: hmac::Key,
    /// During a rotation the receiver accepts both secrets, as the manual says, until it has seen the new one.
    old_webhook_key: Option<hmac::Key>,
}

impl Secrets {
    /// Issues a token, and gives the webhook a new secret.
    pub(super) fn create(site: &Site, webhook_url: &str) -> Result<Self> {
        let bytes: [u8; 32] = rand::random();
        let secret = format!("whsec_{}", BASE64_STANDARD.encode(bytes));
        let endpoint = json!({"url": webhook_url, "events": ["message.created"], "secret": secret});
        site.run(&format!("PUT /live/webhooks/live {endpoint}"))?;
        Ok(Self {
            token: text(&site.run("POST /live/users/carol/tokens {}")?[0]["token"]).into(),
            webhook_url: webhook_url.into(),
            webhook_key: hmac::Key::new(hmac::HMAC_SHA256, &bytes),
            old_webhook_key: None,
        })
    }

    /// Replaces both, after the nodes have read a new signing key.
    pub(crate) fn rotate(&mut self, site: &Site) -> Result<()> {
        let login = format!("{:?}", self.log_in(&site.access()));
        ensure!(login.contains("BAD_TOKEN"), "the old token gets {login}");
        let new = Self::create(site, &self.webhook_url)?;
        self.old_webhook_key = Some(std::mem::replace(self, new).webhook_key);
        Ok(())
    }

    pub(super) fn log_in(&self, access: &Access<'_>) -> Result<()> {
        access
            .run(&format!("--token {} blocked", self.token))
            .map(drop)
    }

    /// Returns false if the webhook still has the secret from before a rotation.
    pub(super) fn verify(&mut self, webhook: &Received) -> Result<bool> {
        let header = |name| &webhook.headers[&format!("webhook-{name}")];
        let body = str::from_utf8(&webhook.body)?;
        let signed = format!("{}.{}.{body}", header("id"), header("timestamp"));
        let has_signed = |key: &hmac::Key| {
            let tag = BASE64_STANDARD.encode(hmac::sign(key, signed.as_bytes()));
            *header("signature") == format!("v1,{tag}")
        };
        if self.old_webhook_key.as_ref().is_some_and(has_signed) {
            return Ok(false);
        }
        ensure!(
            has_signed(&self.webhook_key),
            "the webhook is not signed with the current secret"
        );
        self.old_webhook_key = None;
        Ok(true)
    }
}
