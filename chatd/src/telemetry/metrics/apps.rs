//! The metrics of the server API, webhooks and push notifications.

use prometheus_client::metrics::{counter::Counter, family::Family, gauge::Gauge};

use super::Reason;
use super::catalog::metrics;

metrics! {
    /// API requests, delivery attempts and queue sizes.
    #[derive(Debug)]
    pub(crate) struct AppMetrics {
        pub requests: Family<Reason, Counter> => "api_requests",
            "Requests to the server API, as `ok`, `denied`, `invalid`, `limited` or `failed`";
        pub webhooks: Family<Reason, Counter> => "webhook_attempts",
            "Attempts to deliver a webhook, as `delivered` or `failed`";
        pub hooks: Family<Reason, Counter> => "hook_calls",
            "Calls of the hook before sending, as `allowed`, `replaced`, `rejected` or `failed`";
        pub pushes: Family<Reason, Counter> => "web_push_attempts",
            "Attempts to deliver a Web Push message, as `delivered`, `failed`, `rejected`, `gone` or `throttled`";
        pub apns: Family<Reason, Counter> => "apns_attempts",
            "Attempts to deliver a notification through APNs, with the outcomes of Web Push";
        pub fcm: Family<Reason, Counter> => "fcm_attempts",
            "Attempts to deliver a notification through FCM, with the outcomes of Web Push";
        pub pending: Gauge => "webhook_pending_events",
            "Webhook events that wait for an attempt, in the shards that this node leads";
        pub dead_letters: Gauge => "webhook_dead_letters",
            "Dead letters in the shards that this node leads";
        pub dropped: Gauge => "webhook_dropped_events",
            "Events that full queues of existing webhooks have dropped, in the shards that this node leads";
    }
}
