//! The operator's Prometheus metrics.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use prometheus_client::{
    encoding::text::encode,
    metrics::{
        counter::Counter,
        family::Family,
        gauge::Gauge,
        histogram::{Histogram, exponential_buckets},
    },
    registry::Registry,
};

type Labels = Vec<(&'static str, String)>;
/// The condition types that have a series, by namespace and name of the cluster.
type Reported = BTreeMap<(String, String), Vec<String>>;

/// All metrics of the operator.
pub struct Metrics {
    registry: Registry,
    reconciliations: Family<Labels, Counter>,
    duration: Histogram,
    leader: Gauge,
    conditions: Family<Labels, Gauge>,
    reported: Mutex<Reported>,
    pub(crate) pod_restarts: Counter,
}

/// Marks this instance as the leader until it is dropped.
pub struct Leading<'a>(&'a Metrics);

impl Drop for Leading<'_> {
    fn drop(&mut self) {
        self.0.leader.set(0);
        // Only the leader reports conditions, so that an alert never reads a stale one.
        self.0.retain_clusters(|_, _| false);
    }
}

impl Default for Metrics {
    fn default() -> Self {
        let mut metrics = Self {
            registry: Registry::default(),
            reconciliations: Family::default(),
            duration: Histogram::new(exponential_buckets(0.01, 2.0, 13)),
            leader: Gauge::default(),
            conditions: Family::default(),
            reported: Mutex::default(),
            pod_restarts: Counter::default(),
        };
        let build = Family::<Labels, Gauge>::default();
        build
            .get_or_create(&vec![("version", env!("CARGO_PKG_VERSION").into())])
            .set(1);
        for result in ["success", "error"] {
            metrics
                .reconciliations
                .get_or_create(&vec![("result", result.into())])
                .inc_by(0);
        }
        let registry = &mut metrics.registry;
        registry.register(
            "chat_operator_build_info",
            "The version of the operator",
            build,
        );
        registry.register(
            "chat_operator_reconciliations",
            "Reconciliations by result",
            metrics.reconciliations.clone(),
        );
        registry.register(
            "chat_operator_reconcile_duration_seconds",
            "The duration of a reconciliation",
            metrics.duration.clone(),
        );
        registry.register(
            "chat_operator_leader",
            "1 while this instance holds the Lease",
            metrics.leader.clone(),
        );
        registry.register(
            "chat_operator_cluster_condition",
            "1 while a condition of a ChatCluster is True",
            metrics.conditions.clone(),
        );
        registry.register(
            "chat_operator_pod_restarts",
            "Pods that the operator deleted to update them",
            metrics.pod_restarts.clone(),
        );
        metrics
    }
}

impl Metrics {
    /// The metrics in the OpenMetrics text format.
    #[must_use]
    pub fn encode(&self) -> String {
        let mut text = String::new();
        encode(&mut text, &self.registry).expect("a String grows");
        text
    }

    /// Reports this instance as the leader while the result lives.
    #[must_use]
    pub fn lead(&self) -> Leading<'_> {
        self.leader.set(1);
        Leading(self)
    }

    pub(crate) fn record(&self, succeeded: bool, duration: Duration) {
        let result = if succeeded { "success" } else { "error" };
        self.reconciliations
            .get_or_create(&vec![("result", result.into())])
            .inc();
        self.duration.observe(duration.as_secs_f64());
    }

    pub(crate) fn set_conditions(&self, namespace: &str, name: &str, conditions: &[Condition]) {
        for condition in conditions {
            let labels = condition_labels(namespace, name, &condition.type_);
            self.conditions
                .get_or_create(&labels)
                .set(i64::from(condition.status == "True"));
        }
        let types: Vec<_> = conditions.iter().map(|it| it.type_.clone()).collect();
        let key = (namespace.to_owned(), name.to_owned());
        let earlier = self.reported().insert(key, types.clone());
        for gone in earlier.iter().flatten().filter(|it| !types.contains(it)) {
            self.conditions
                .remove(&condition_labels(namespace, name, gone));
        }
    }

    pub(crate) fn retain_clusters(&self, exists: impl Fn(&str, &str) -> bool) {
        let mut reported = self.reported();
        let deleted = reported.extract_if(.., |(namespace, name), _| !exists(namespace, name));
        for ((namespace, name), types) in deleted {
            for type_ in types {
                self.conditions
                    .remove(&condition_labels(&namespace, &name, &type_));
            }
        }
    }

    fn reported(&self) -> MutexGuard<'_, Reported> {
        self.reported.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn condition_labels(namespace: &str, name: &str, type_: &str) -> Labels {
    vec![
        ("cluster_namespace", namespace.into()),
        ("cluster", name.into()),
        ("type", type_.into()),
    ]
}
