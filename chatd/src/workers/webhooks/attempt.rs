//! Makes one delivery attempt of a webhook, and turns the response into its outcome.

use std::sync::{Arc, Mutex, PoisonError};

use chat_proto::ids::ShardId;
use chatd_core::access::queued::Item;
use chatd_core::schema::command::queues::{Endpoint, Outcome};
use tokio::sync::Semaphore;

use super::client::Client;
use super::window::{Load, Shares, USUAL_SIZE, Window};
use super::{payload, signature};
use crate::base::clock;
use crate::telemetry::metrics::{Metrics, Reason};

/// An endpoint that keeps failing is logged at this interval.
const WARNING_INTERVAL_MS: u64 = 60_000;

/// An endpoint, with the state that its lanes share.
pub(super) struct Target {
    pub endpoint: Endpoint,
    pub requests: Arc<Window>,
    /// The time of the last warning, until the recovery is logged.
    warned_ms: Arc<Mutex<Option<u64>>>,
}

impl Target {
    fn log(&self, error: Option<&str>) {
        let now_ms = clock::mono_ms();
        let mut warned_ms = self
            .warned_ms
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if warned_ms.map_or(error.is_none(), |it| now_ms < it + WARNING_INTERVAL_MS) {
            return;
        }
        *warned_ms = error.map(|_| now_ms);
        let app = &self.endpoint.app;
        let webhook = &self.endpoint.name;
        let concurrency = self.requests.size();
        match error {
            Some(error) => tracing::warn!(
                app,
                webhook,
                error,
                concurrency,
                "a webhook endpoint fails; its events are retried"
            ),
            None => tracing::info!(
                app,
                webhook,
                concurrency,
                "a webhook endpoint has recovered"
            ),
        }
    }
}

/// Sends webhooks.
pub(crate) struct Webhooks {
    pub client: Client,
    /// The setting `webhooks.concurrency`.
    pub concurrency: usize,
    /// The requests that all endpoints together may have in flight beyond their own.
    pub extra_requests: Arc<Semaphore>,
    /// All requests to the endpoints in policies, of which there can be more than the node has file descriptors.
    pub policy_requests: Arc<Semaphore>,
    pub metrics: Arc<Metrics>,
}

impl Webhooks {
    /// The target of an endpoint. It keeps the state of the `known` one.
    pub(super) fn target(&self, known: Option<&Arc<Target>>, endpoint: Endpoint) -> Arc<Target> {
        let all = endpoint
            .is_in_policy()
            .then(|| Arc::clone(&self.policy_requests));
        let shares = Shares {
            own: Arc::new(Semaphore::new(if all.is_some() { 1 } else { USUAL_SIZE })),
            extra: Arc::clone(&self.extra_requests),
            all,
        };
        let (requests, warned_ms) = match known {
            Some(known) => (Arc::clone(&known.requests), Arc::clone(&known.warned_ms)),
            None => (
                Window::new(USUAL_SIZE, self.concurrency, Some(shares)),
                Arc::default(),
            ),
        };
        Arc::new(Target {
            endpoint,
            requests,
            warned_ms,
        })
    }

    /// Tells the diagnosis whether a `push.needed` has reached the app's backend.
    pub(super) fn record_push_needed(&self, app: &str, error: Option<String>) {
        const ADVICE: &str = "give the app a working webhook for push.needed, or set push.apns_key_file or push.fcm_key_file on every node and check push.native_apps";
        let failures = &self.metrics.push_failures;
        let name = format!("push.needed ({app})");
        failures.record(&name, error.map(|it| (it, ADVICE)), clock::mono_ms());
    }

    /// Attempts an event of an endpoint's queue. Also returns whether the endpoint may be down. A rejection with a 4xx
    /// status shows that it is not, and a failed retry shows nothing new.
    pub(super) async fn attempt(
        &self,
        target: &Target,
        shard: ShardId,
        item: &Item,
    ) -> (Outcome, bool) {
        if item.is_obsolete() {
            return (item.outcome(None), false);
        }
        let endpoint = &target.endpoint;
        let id = payload::id(endpoint.id, shard, item);
        let body = payload::body(&endpoint.app, item).to_string();
        let headers = signature::headers(&endpoint.secret, id, &body);
        let posted = self.client.post(&endpoint.url, headers, body.into_bytes());
        let began_ms = clock::mono_ms();
        let posted = posted.await;
        let status = posted.as_ref().ok().map(|it| it.status.as_u16());
        let load = match Load::of(status, clock::mono_ms() - began_ms) {
            _ if status.is_none() && !target.requests.mark_unanswered(item.conversation()) => {
                Load::UnansweredAgain
            }
            Load::Refusing if item.failure.is_some() && status != Some(429) => Load::RefusingRetry,
            load => load,
        };
        target.requests.record(load);
        let wait_ms = posted.as_ref().map_or(0, |it| it.retry_after_ms);
        let error = match posted.map(|response| response.status) {
            Ok(status) if status.is_success() => None,
            Ok(status) if status.is_redirection() => {
                Some(format!("HTTP {status}: redirects are not followed"))
            }
            Ok(status) => Some(format!("HTTP {status}")),
            Err(error) => Some(error),
        };
        if item.event.target.is_some() {
            self.record_push_needed(&endpoint.app, error.clone());
        }
        let reason = if error.is_none() {
            "delivered"
        } else {
            "failed"
        };
        self.metrics
            .apps
            .webhooks
            .get_or_create(&Reason { reason })
            .inc();
        target.log(error.as_deref());
        let outcome = Outcome {
            wait_ms,
            ..item.outcome(error)
        };
        let may_be_down =
            matches!(status, None | Some(300..400 | 408 | 429 | 500..)) && outcome.attempts == 0;
        (outcome, may_be_down)
    }
}
