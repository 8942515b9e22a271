//! Makes one delivery attempt of a webhook, and turns the response into its outcome.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use chat_proto::ids::ShardId;
use chatd_core::{
    access::queued::Item,
    features::queues::command::{Endpoint, Outcome},
};

use super::{
    client::Client,
    payload, signature,
    window::{Load, USUAL_SIZE, Window},
};
use crate::{
    clock,
    metrics::{Metrics, Reason},
};

/// An endpoint, with the state that its lanes share.
pub(super) struct Target {
    pub endpoint: Endpoint,
    pub requests: Arc<Window>,
    is_failing: Arc<AtomicBool>,
}

/// Sends webhooks.
pub(crate) struct Webhooks {
    pub client: Client,
    /// The setting `webhooks.concurrency`.
    pub concurrency: usize,
    /// The requests that all endpoints together may have in flight beyond their first 32.
    pub extra_requests: Arc<tokio::sync::Semaphore>,
    pub metrics: Arc<Metrics>,
}

impl Webhooks {
    /// The target of an endpoint. It keeps the state of the `known` one.
    pub(super) fn target(&self, known: Option<&Arc<Target>>, endpoint: Endpoint) -> Arc<Target> {
        let (requests, is_failing) = match known {
            Some(known) => (Arc::clone(&known.requests), Arc::clone(&known.is_failing)),
            None => (
                Window::new(
                    USUAL_SIZE,
                    self.concurrency,
                    Some(Arc::clone(&self.extra_requests)),
                ),
                Arc::default(),
            ),
        };
        Arc::new(Target {
            endpoint,
            requests,
            is_failing,
        })
    }

    /// Tells the diagnosis whether a `push.needed` has reached the app's backend.
    pub(super) fn record_push_needed(&self, app: &str, error: Option<String>) {
        const ADVICE: &str = "give the app a working webhook for push.needed, or set push.apns_key_file or push.fcm_key_file on every node and check push.native_apps";
        let (failures, name) = (&self.metrics.push_failures, format!("push.needed ({app})"));
        failures.record(&name, error.map(|it| (it, ADVICE)), clock::mono_ms());
    }

    /// Attempts an event of an endpoint's queue.
    pub(super) async fn attempt(&self, target: &Target, shard: ShardId, item: &Item) -> Outcome {
        if item.is_obsolete() {
            return item.outcome(None);
        }
        let endpoint = &target.endpoint;
        let id = payload::id(endpoint.id, shard, item);
        let body = payload::body(&endpoint.app, item).to_string();
        let headers = signature::headers(&endpoint.secret, id, &body);
        let posted = self.client.post(&endpoint.url, headers, body.into_bytes());
        let (began_ms, posted) = (clock::mono_ms(), posted.await);
        let status = posted.as_ref().ok().map(|it| it.status.as_u16());
        target
            .requests
            .record(Load::of(status, clock::mono_ms() - began_ms));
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
        if target.is_failing.swap(error.is_some(), Ordering::Relaxed) != error.is_some() {
            let (app, webhook) = (&endpoint.app, &endpoint.name);
            match &error {
                Some(error) => tracing::warn!(
                    app,
                    webhook,
                    error,
                    "a webhook endpoint fails; its events are retried"
                ),
                None => tracing::info!(app, webhook, "a webhook endpoint has recovered"),
            }
        }
        Outcome {
            wait_ms,
            ..item.outcome(error)
        }
    }
}
