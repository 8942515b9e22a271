//! Sends a message's notifications to the push services, and turns their responses into its outcome.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError},
};

use chat_proto::frame::{WebPush, push_subscribe::To};
use chatd_core::access::queued::Item;
use chatd_core::base::level::Feature;
use chatd_core::schema::command::queues::{Outcome, PushResult};
use chatd_core::schema::rows::queue::PushTarget;
use futures_util::future::join_all;
use tokio::sync::OnceCell;

use super::client::Client;
use super::native::{Alert, Native, Provider, Service};
use super::order::Place;
use super::payload;
use super::pushed::Pushed;
use super::throttle::Throttle;
use super::web_push::{self, Vapid};
use crate::base::clock;
use crate::shards::caller::Caller;
use crate::telemetry::metrics::{Metrics, Reason};

/// One status of one push service is logged at most this often.
const LOG_INTERVAL_MS: u64 = 60_000;
/// The most log lines in that time. Users choose the services, so they must not fill the log.
const MAX_LOG_LINES: usize = 64;
/// The longest cause that is stored with a device.
const MAX_CAUSE_CHARS: usize = 200;

const VAPID: &str = "check that every node has the push.vapid_key_file with which the browsers have subscribed, a valid push.contact and a correct clock";
const NETWORK: &str = "check that the node can reach the push service over HTTPS, and that webhooks.ca_file, if it is set, holds its CA";
const ADDRESS: &str =
    "set push.allow_private on every node if your push service is in a private network";

/// Sends notifications through Web Push, APNs and FCM.
pub(crate) struct Notifier {
    /// The client and the identity for Web Push, or `None` if that is off.
    web_push: Option<(Client, Vapid)>,
    native: Arc<Native>,
    throttle: Throttle,
    /// APNs and FCM have a throttle of their own, so that their outage does not delay Web Push.
    native_throttle: Throttle,
    /// When each origin and status was last logged. The status 0 stands for no response.
    logged: Mutex<HashMap<(String, u16), u64>>,
    metrics: Arc<Metrics>,
}

impl Notifier {
    pub(crate) fn new(
        web_push: Option<(Client, Vapid)>,
        native: Arc<Native>,
        concurrency: usize,
        metrics: Arc<Metrics>,
    ) -> Self {
        Self {
            web_push,
            native,
            throttle: Throttle::new(concurrency),
            native_throttle: Throttle::new(concurrency),
            logged: Mutex::default(),
            metrics,
        }
    }

    /// Takes the devices that this node notifies itself out of those that the `push.needed` webhook reports.
    pub(super) fn without_own(&self, item: &Item, mut outcome: Outcome) -> Outcome {
        let own = item
            .targets
            .iter()
            .filter(|it| self.native.provider(item, it).is_some());
        let own: Vec<_> = own.map(|it| it.device).collect();
        outcome.native.retain(|device| !own.contains(device));
        outcome
    }

    /// Attempts an event of the push queue.
    pub(super) async fn attempt(
        &self,
        caller: &Caller,
        item: &Item,
        places: Vec<Place>,
    ) -> Outcome {
        let alert = OnceCell::new();
        let mut pushes = Vec::new();
        for (target, place) in item.targets.iter().zip(places) {
            pushes.push(self.notify_device(caller, item, target, place, &alert));
        }
        let mut gone = Vec::new();
        let mut finished = Vec::new();
        let (mut waits_ms, mut results) = (Vec::new(), Vec::new());
        for (device, pushed, cause) in join_all(pushes).await.into_iter().flatten() {
            let failure = match pushed {
                Pushed::Accepted => Some(String::new()),
                Pushed::Gone => Some("the push service has ended the subscription".into()),
                _ => (!cause.is_empty()).then(|| cause.chars().take(MAX_CAUSE_CHARS).collect()),
            };
            let failure = failure.filter(|_| caller.check_feature(Feature::Backend).is_ok());
            results.extend(failure.map(|failure| PushResult { device, failure }));
            match pushed {
                Pushed::Accepted | Pushed::Rejected => finished.push(device),
                Pushed::Gone => gone.push(device),
                Pushed::Failed(wait_ms) | Pushed::Throttled(wait_ms) => waits_ms.push(wait_ms),
            }
        }
        // The throttle holds back the devices that must wait longer.
        let wait_ms = waits_ms.into_iter().min();
        let outcome = Outcome {
            finished: [finished, gone.clone()].concat(),
            gone,
            results,
            wait_ms: wait_ms.unwrap_or(0),
            ..item.outcome(wait_ms.map(|_| "a device was not notified".into()))
        };
        self.without_own(item, outcome)
    }

    /// Returns the device, its result and the cause of a failure, or `None` if the `push.needed` webhook reports the device.
    async fn notify_device(
        &self,
        caller: &Caller,
        item: &Item,
        target: &PushTarget,
        place: Place,
        alert: &OnceCell<Alert>,
    ) -> Option<(u64, Pushed, String)> {
        let mut cause = String::new();
        let device = target.device;
        let metrics = &self.metrics.apps;
        let tag = payload::tag(item, place.wait_for_turn().await);
        if place.is_superseded() {
            return Some((device, Pushed::Rejected, cause));
        }
        let (pushed, attempts) = if let Some(To::Web(web)) = &target.subscription.to {
            (
                self.push(caller, device, web, item, &tag, &mut cause).await,
                &metrics.pushes,
            )
        } else {
            let (provider, to) = self.native.provider(item, target)?;
            let alert = alert.get_or_init(|| self.native.alert(caller, item));
            let push = self.push_native(item, device, provider, to, alert, &tag);
            let attempts = match provider.service {
                Service::Apns(_) => &metrics.apns,
                Service::Fcm(_) => &metrics.fcm,
            };
            let pushed;
            (pushed, cause) = push.await;
            (pushed, attempts)
        };
        if matches!(pushed, Pushed::Accepted) {
            place.record_accepted();
        }
        let reason = match pushed {
            Pushed::Accepted => "delivered",
            Pushed::Rejected => "rejected",
            Pushed::Gone => "gone",
            Pushed::Failed(_) => "failed",
            Pushed::Throttled(_) => "throttled",
        };
        attempts.get_or_create(&Reason { reason }).inc();
        Some((device, pushed, cause))
    }

    async fn push_native(
        &self,
        item: &Item,
        device: u64,
        provider: &Provider,
        to: &chat_proto::frame::NativePush,
        alert: impl Future<Output = &Alert>,
        tag: &str,
    ) -> (Pushed, String) {
        let throttle = &self.native_throttle;
        let user = item.event.recipient;
        let token = to.token.as_str();
        let turn = throttle.turn(user, device, provider.label.clone()).await;
        let notification = format!("{} {token}", item.event.msg_id);
        let paused_ms = |key| throttle.paused_ms(key, clock::mono_ms());
        let paused_ms = paused_ms(token).max(paused_ms(&notification));
        let Some(turn) = turn.filter(|_| paused_ms == 0) else {
            return (Pushed::Throttled(paused_ms), String::new());
        };
        let alert = alert.await;
        let began_ms = clock::mono_ms();
        let sent = self.native.send(provider, to, alert, tag).await;
        turn.record(began_ms, Some(sent.status).filter(|it| *it != 0));
        if let Pushed::Failed(wait_ms @ 1..) = sent.pushed {
            // Apple's wait after a server error concerns the refused payload, and not the device.
            let paused = match (&provider.service, sent.status) {
                (Service::Apns(_), 500..) => &notification,
                _ => token,
            };
            throttle.pause(paused, clock::mono_ms(), wait_ms);
        }
        if !matches!(sent.pushed, Pushed::Accepted | Pushed::Gone) {
            self.log(&provider.label, sent.status, &sent.reason);
        }
        (
            sent.pushed,
            format!(
                "{}: {}",
                provider.service.name(),
                sent.reason.replace(token, "*")
            ),
        )
    }

    async fn push(
        &self,
        caller: &Caller,
        device: u64,
        subscription: &WebPush,
        item: &Item,
        tag: &str,
        cause: &mut String,
    ) -> Pushed {
        let WebPush {
            endpoint,
            p256dh,
            auth,
        } = subscription;
        let Some((client, vapid)) = &self.web_push else {
            let reason = "this node has no push.vapid_key_file";
            self.log("", 0, reason);
            reason.clone_into(cause);
            self.record("any service", Some((reason.to_owned(), VAPID)));
            return Pushed::Failed(0);
        };
        let url = match client.policy.url(endpoint) {
            Ok(url) => url,
            Err(reason) => {
                self.log("", 0, &reason);
                *cause = "the push service has an address that the node may not call".into();
                self.record("a forbidden address", Some((reason, ADDRESS)));
                return Pushed::Rejected;
            }
        };
        let origin = url.origin();
        let user = item.event.recipient;
        let turn = self.throttle.turn(user, device, origin.clone()).await;
        let paused_ms = self.throttle.paused_ms(endpoint, clock::mono_ms());
        let Some(turn) = turn.filter(|_| paused_ms == 0) else {
            return Pushed::Throttled(paused_ms);
        };
        let mut plaintext = payload::notification(item);
        if let Some(name) = self.native.display_name(caller, item).await {
            plaintext["sender"]["display_name"] = name.into();
        }
        let plaintext = plaintext.to_string();
        let Ok(body) = web_push::encrypt(p256dh, auth, plaintext.as_bytes()) else {
            return Pushed::Gone;
        };
        let topic = payload::topic(auth, tag);
        let headers = vapid.headers(&origin, topic, clock::now().unix_ms / 1000);
        let began_ms = clock::mono_ms();
        let posted = client.post(endpoint, headers, body).await;
        turn.record(began_ms, posted.as_ref().ok().map(|it| it.status.as_u16()));
        let response = match posted {
            Ok(response) => response,
            Err(error) => {
                self.log(&origin, 0, &error);
                *cause = format!("{origin} does not answer");
                self.record(&origin, Some((error, NETWORK)));
                return Pushed::Failed(0);
            }
        };
        let status = response.status.as_u16();
        let wait_ms = response.retry_after_ms;
        let pushed = match status {
            200..=299 => {
                self.record(&origin, None);
                return Pushed::Accepted;
            }
            404 | 410 => return Pushed::Gone,
            // Microsoft's service throttles with 406.
            406 | 408 | 429 | 500..=599 => Pushed::Failed(wait_ms),
            400 | 401 | 403 => {
                self.record(&origin, Some((format!("HTTP {status}"), VAPID)));
                Pushed::Rejected
            }
            _ => Pushed::Rejected,
        };
        if wait_ms > 0 {
            self.throttle.pause(endpoint, clock::mono_ms(), wait_ms);
        }
        *cause = format!("{origin}: HTTP {status}");
        self.log(&origin, status, &redacted(&response.body, &url.target));
        pushed
    }

    /// Tells the diagnosis the result of a Web Push request.
    fn record(&self, service: &str, problem: Option<(String, &'static str)>) {
        let failures = &self.metrics.push_failures;
        let name = format!("Web Push ({service})");
        failures.record(&name, problem, clock::mono_ms());
    }

    fn log(&self, service: &str, status: u16, reason: &str) {
        let mut logged = self.logged.lock().unwrap_or_else(PoisonError::into_inner);
        let key = (service.to_owned(), status);
        let now_ms = clock::mono_ms();
        logged.retain(|_, at_ms| now_ms.saturating_sub(*at_ms) < LOG_INTERVAL_MS);
        if logged.len() < MAX_LOG_LINES && !logged.contains_key(&key) {
            logged.insert(key, now_ms);
            let status = Some(status).filter(|status| *status != 0);
            tracing::warn!(service, status, reason, "a push notification has failed");
        }
    }
}

/// The start of a response for the log. A service may quote the request, so this leaves out the words of
/// the subscription's path, and all that are long enough to be a token or a key.
fn redacted(body: &[u8], path: &str) -> String {
    const MAX_BYTES: usize = 200;
    const MAX_WORD_BYTES: usize = 30;
    let is_separator = |it: char| !it.is_ascii_alphanumeric() && !"-_%+".contains(it);
    let secrets: Vec<_> = path.split(is_separator).collect();
    let mut shown = String::new();
    for part in String::from_utf8_lossy(body).split_inclusive(is_separator) {
        let (word, separator) = part.split_at(part.trim_end_matches(is_separator).len());
        let is_secret = word.len() > MAX_WORD_BYTES || !word.is_empty() && secrets.contains(&word);
        shown += if is_secret { "*" } else { word };
        shown += &separator.replace(|it: char| !it.is_ascii_graphic(), " ");
        if shown.len() >= MAX_BYTES {
            break;
        }
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_logged_response_keeps_its_reason_and_loses_the_path_and_the_token() {
        let token = "eyJhbGciOiJFUzI1NiIsInR5cCI6IkpXVCJ9";
        let body = format!("{{\"reason\":\"BadJwtToken\"}}\nfor /send/a1?key=b2 with t={token}.");
        assert_eq!(
            redacted(body.as_bytes(), "/send/a1?key=b2"),
            "{\"reason\":\"BadJwtToken\"} for /*/*?*=* with t=*."
        );
        assert_eq!(redacted("x ".repeat(1_000).as_bytes(), "/").len(), 200);
    }
}
