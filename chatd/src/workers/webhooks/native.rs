//! Notifies devices through APNs and FCM with the credentials of the `push` settings, and checks those
//! credentials with the providers.

mod alert;
mod apns;
mod fcm;

use std::{sync::Arc, time::Duration};

use anyhow::{Context as _, Result, anyhow};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use chat_proto::frame::NativePush;
use chat_proto::frame::push_subscribe::To;
use chatd_core::access::queued::Item;
use chatd_core::base::address::Policy;
use chatd_core::schema::command::queues::split_provider;
use chatd_core::schema::command::queues::token_issuer;
use chatd_core::schema::rows::queue::PushTarget;
use rustls::ClientConfig;
use serde_json::Value;

use super::client::Client;
use super::pushed::Pushed;
use crate::base::clock;
use crate::settings::PushCredentials;
use crate::settings::table::PushSettings;
use crate::shards::caller::Caller;
use crate::telemetry::metrics::Metrics;

pub(super) use alert::Alert;

/// FCM asks its senders to wait at least this long.
const TIMEOUT: Duration = Duration::from_secs(10);
/// How often credentials that have failed are checked again.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// For how long a provider keeps a notification for a device that is offline.
const TTL_SECONDS: u64 = 86_400;
/// The operator chooses these URLs, and may name a proxy in a private network.
const POLICY: Policy = Policy {
    allow_private: true,
    setting: "push.allow_private",
};

/// A provider with its credentials, and whom they serve.
pub(crate) struct Provider {
    pub(super) service: Service,
    /// The app, or empty for `push.native_apps`.
    app: String,
    /// The name that a device gives after its provider, or empty.
    set: String,
    /// How the log and the diagnosis name it.
    pub(super) label: String,
}

pub(super) enum Service {
    Apns(apns::Apns),
    Fcm(fcm::Fcm),
}

/// The result of a request to a provider.
pub(super) struct Sent {
    pub pushed: Pushed,
    /// The HTTP status, or 0 without a response.
    pub status: u16,
    /// The provider's name for its error, or why there was no response. It never quotes a token.
    pub reason: String,
    /// What to check, if no device can be notified.
    advice: Option<&'static str>,
    /// The service that has refused this device, and what to check if it refuses the others too.
    device_advice: Option<(&'static str, &'static str)>,
}

impl Sent {
    fn unreachable(reason: String) -> Self {
        let advice = Some("check that the node can reach the provider over HTTPS");
        Self {
            pushed: Pushed::Failed(0),
            status: 0,
            reason,
            advice,
            device_advice: None,
        }
    }
}

/// The providers of this node.
pub(crate) struct Native {
    providers: Vec<Provider>,
    apps: Vec<String>,
    alerts: alert::Alerts,
    metrics: Arc<Metrics>,
}

impl Provider {
    /// Reads the credentials. It opens no socket.
    pub(crate) fn load_all(
        settings: &PushSettings,
        trusted: Option<&Arc<ClientConfig>>,
    ) -> Result<Vec<Self>> {
        let common = PushCredentials {
            apns_key_file: settings.apns_key_file.clone(),
            apns_key_id: settings.apns_key_id.clone(),
            apns_team_id: settings.apns_team_id.clone(),
            apns_topic: settings.apns_topic.clone(),
            fcm_key_file: settings.fcm_key_file.clone(),
            ..PushCredentials::default()
        };
        let client = || Client::new(POLICY, trusted.cloned(), TIMEOUT);
        let mut all = Vec::new();
        for it in settings.credentials.iter().chain([&common]) {
            let (app, set) = (&it.app, &it.name);
            let owner = match (app.is_empty(), set.is_empty()) {
                (true, _) => String::new(),
                (_, true) => format!(" ({app})"),
                _ => format!(" ({app}, {set})"),
            };
            let setting = |name| {
                if app.is_empty() {
                    format!("push.{name}")
                } else {
                    format!("push.credentials{owner}: {name}")
                }
            };
            let mut add = |service: Service| {
                let (app, set, label) = (
                    app.clone(),
                    set.clone(),
                    format!("{}{owner}", service.name()),
                );
                all.push(Self {
                    service,
                    app,
                    set,
                    label,
                });
            };
            if let Some(path) = &it.apns_key_file {
                let url = base_url(
                    &setting("apns_url"),
                    it.apns_url.as_ref().unwrap_or(&settings.apns_url),
                )?;
                let apns = apns::Apns::load(path, it, url, client().http2());
                add(Service::Apns(apns.with_context(|| {
                    format!("{}: {}", setting("apns_key_file"), path.display())
                })?));
            }
            if let Some(path) = &it.fcm_key_file {
                let fcm = fcm::Fcm::load(
                    path,
                    &base_url("push.fcm_url", &settings.fcm_url)?,
                    client(),
                );
                add(Service::Fcm(fcm.with_context(|| {
                    format!("{}: {}", setting("fcm_key_file"), path.display())
                })?));
            }
        }
        Ok(all)
    }
}

impl Service {
    pub(super) const fn name(&self) -> &'static str {
        match self {
            Self::Apns(_) => "APNs",
            Self::Fcm(_) => "FCM",
        }
    }
}

impl Native {
    pub(crate) fn new(
        providers: Vec<Provider>,
        settings: &PushSettings,
        metrics: Arc<Metrics>,
    ) -> Arc<Self> {
        let mut apps: Vec<_> = settings
            .native_apps
            .iter()
            .filter(|it| !it.is_empty())
            .cloned()
            .collect();
        if apps.is_empty() {
            apps.push(crate::settings::DEFAULT_APP.to_owned());
        }
        Arc::new(Self {
            providers,
            apps,
            alerts: alert::Alerts::new(settings.native_preview),
            metrics,
        })
    }

    /// The provider through which this node notifies a device, and the device's subscription.
    pub(super) fn provider<'a>(
        &self,
        item: &Item,
        target: &'a PushTarget,
    ) -> Option<(&Provider, &'a NativePush)> {
        let Some(To::Native(native)) = &target.subscription.to else {
            return None;
        };
        let is_served = !item.app.is_empty()
            && self.apps.iter().any(|it| it == "*" || *it == item.app)
            && self
                .providers
                .iter()
                .all(|it| it.app != item.app || !it.set.is_empty());
        let (issuer, set) = (token_issuer(native), split_provider(native).1);
        let fits = |it: &&Provider| {
            it.set == set
                && it.service.name().eq_ignore_ascii_case(issuer)
                && if it.app.is_empty() {
                    is_served
                } else {
                    it.app == item.app
                }
        };
        Some((self.providers.iter().find(fits)?, native))
    }

    pub(super) async fn alert(&self, caller: &Caller, item: &Item) -> Alert {
        self.alerts.of(caller, item).await
    }

    /// The display name of a notification's sender.
    pub(super) async fn display_name(&self, caller: &Caller, item: &Item) -> Option<String> {
        self.alerts.name(caller, &item.app, item.event.sender).await
    }

    /// On Android, the notification replaces the one that has the same `tag`.
    pub(super) async fn send(
        &self,
        provider: &Provider,
        to: &NativePush,
        alert: &Alert,
        tag: &str,
    ) -> Sent {
        let sent = match &provider.service {
            Service::Apns(apns) => apns.send(&to.token, alert).await,
            Service::Fcm(fcm) => fcm.send(to, alert, tag).await,
        };
        if sent.advice.is_some() || matches!(sent.pushed, Pushed::Accepted) {
            self.record(provider, &sent);
        }
        let failures = &self.metrics.push_failures;
        let now_ms = clock::mono_ms();
        if let Some((service, advice)) = sent.device_advice {
            let service = provider.label.replacen(provider.service.name(), service, 1);
            failures.record(&service, Some((sent.reason.clone(), advice)), now_ms);
        } else if matches!(sent.pushed, Pushed::Accepted) {
            failures.record(&provider.label, None, now_ms);
        }
        sent
    }

    /// Checks the credentials at the start, and again while they fail. A check notifies no device.
    pub(crate) async fn check(self: Arc<Self>) {
        let mut is_first = true;
        loop {
            for provider in &self.providers {
                if is_first || self.metrics.push_problems.has(&provider.label) {
                    let sent = match &provider.service {
                        Service::Apns(apns) => apns.check().await,
                        Service::Fcm(fcm) => fcm.check().await,
                    };
                    // Throttling or a server error says nothing about the credentials.
                    if sent.advice.is_some() || !matches!(sent.pushed, Pushed::Failed(_)) {
                        self.record(provider, &sent);
                    }
                }
            }
            is_first = false;
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    fn record(&self, provider: &Provider, sent: &Sent) {
        let problems = &self.metrics.push_problems;
        let provider = provider.label.as_str();
        if let Some(advice) = sent.advice.filter(|_| !problems.has(provider)) {
            tracing::error!(
                provider,
                reason = sent.reason,
                "native notifications fail: {advice}"
            );
        }
        problems.set(
            provider,
            sent.advice.map(|advice| (sent.reason.clone(), advice)),
        );
    }
}

fn base_url(setting: &str, url: &str) -> Result<String> {
    let parsed = POLICY.url(url).map_err(|why| anyhow!("{setting}: {why}"))?;
    let address = parsed.host.parse::<std::net::IpAddr>();
    anyhow::ensure!(
        parsed.tls || parsed.host == "localhost" || address.is_ok_and(|it| it.is_loopback()),
        "{setting}: the provider's tokens would travel in clear text: use https://, or a proxy on loopback"
    );
    Ok(url.trim_end_matches('/').to_owned())
}

/// A JSON Web Token, whose first two parts `sign` signs.
fn jwt(header: &Value, claims: &Value, sign: impl FnOnce(&[u8]) -> Vec<u8>) -> String {
    let signed = [header, claims]
        .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
        .join(".");
    format!(
        "{signed}.{}",
        URL_SAFE_NO_PAD.encode(sign(signed.as_bytes()))
    )
}

/// The name of an error in a provider's response. Anything else could quote a token, and is left out.
fn error_name(value: &Value) -> Option<&str> {
    value
        .as_str()
        .filter(|it| it.len() <= 40 && it.bytes().all(|it| it.is_ascii_alphabetic() || it == b'_'))
}
