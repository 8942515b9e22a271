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
        pub messages: Family<App, Counter> => "app_messages",
            "Messages, edits, deletions and reactions of an app that were committed. The 100 busiest apps are named, and the others have an empty name";
        pub cost: Family<App, Counter> => "app_cost_units",
            "The cost of an app's requests, of which a short direct message has 100 units";
        pub refusals: Family<App, Counter> => "app_refusals",
            "Requests of an app's clients and backend that were refused";
        pub connections: Family<App, Gauge> => "app_connections",
            "Authenticated connections of an app";
        pub pending: Gauge => "webhook_pending_events",
            "Webhook events that wait for an attempt, in the shards that this node leads";
        pub dead_letters: Gauge => "webhook_dead_letters",
            "Dead letters in the shards that this node leads";
        pub dropped: Gauge => "webhook_dropped_events",
            "Events that full queues of existing webhooks have dropped, in the shards that this node leads";
    }
}

/// The label of an app. It is empty for those that are not named.
#[derive(Clone, Debug, PartialEq, Eq, Hash, prometheus_client::encoding::EncodeLabelSet)]
pub(crate) struct App {
    app: String,
}

impl App {
    pub(super) fn new(name: &str) -> Self {
        Self { app: name.into() }
    }
}

impl super::catalog::LabelNames for App {
    const LABELS: &'static [&'static str] = &["app"];
}

#[cfg(test)]
mod tests {
    use prometheus_client::{
        encoding::text::encode,
        metrics::{counter::Counter, family::Family},
        registry::Registry,
    };

    use super::App;

    #[test]
    fn the_name_of_an_app_is_escaped_once() {
        let family = Family::<App, Counter>::default();
        family.get_or_create(&App::new(r#"a"b\c"#)).inc();
        let (mut registry, mut text) = (Registry::default(), String::new());
        registry.register("sends", "Sends", family);
        encode(&mut text, &registry).unwrap();
        assert!(text.contains(r#"{app="a\"b\\c"} 1"#), "{text}");
    }
}
