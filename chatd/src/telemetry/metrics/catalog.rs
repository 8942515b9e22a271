//! Registers metrics and keeps their descriptions, from which `docs/reference/metrics.md` is generated.
//!
//! The encoded text cannot serve for that, because it omits a labelled family without samples.

use std::fmt::{Debug, Write as _};

use prometheus_client::{
    encoding::EncodeMetric,
    metrics::{MetricType, counter::Counter, family::Family, gauge::Gauge},
    registry::{Registry, Unit},
};

const PREFIX: &str = "chatd";

const HEAD: &str = "\
# Metrics

```sh
curl -H \"Authorization: Bearer $(cat read-token)\" http://127.0.0.1:7444/metrics
```

The admin port serves these metrics in the OpenMetrics text format. A metric with labels has no
samples until its first value is recorded. A histogram has the series `_bucket`, `_sum` and
`_count`. WAL stands for write-ahead log.

`cargo xtask generate` writes this page from the registry in `chatd/src/telemetry/metrics.rs`.

| Metric | Type | Labels | Description |
| --- | --- | --- | --- |
";

/// Defines a struct of metrics and its constructor `register`, which adds them to a catalog in order.
///
/// A metric is written `field: Type => "name", "help";`, with `= value` after a type that has no default.
/// `field: Type;` is a nested struct with its own `register`, and `field: Type = value;` is no metric.
macro_rules! metrics {
    ($(#[$attribute:meta])* $visibility:vis struct $group:ident {$(
        $(#[$doc:meta])*
        $field_visibility:vis $field:ident: $kind:ty $(= $value:expr)? $(=> $name:literal, $help:literal)?;
    )*}) => {
        $(#[$attribute])*
        $visibility struct $group {
            $($(#[$doc])* $(#[doc = $help])? $field_visibility $field: $kind,)*
        }

        impl $group {
            pub(super) fn register(catalog: &mut $crate::telemetry::metrics::catalog::Catalog) -> Self {
                Self { $($field: metrics!(@new catalog, $kind $(= $value)? $(=> $name, $help)?),)* }
            }
        }
    };
    (@new $catalog:ident, $kind:ty) => { <$kind>::register($catalog) };
    (@new $catalog:ident, $kind:ty = $value:expr) => { $value };
    (@new $catalog:ident, $kind:ty => $name:literal, $help:literal) => {
        metrics!(@new $catalog, $kind = <$kind>::default() => $name, $help)
    };
    (@new $catalog:ident, $kind:ty = $value:expr => $name:literal, $help:literal) => {{
        let metric = $value;
        $catalog.add($name, $help, &metric);
        metric
    }};
}
pub(super) use metrics;

/// The label names of a metric or a label set.
pub(super) trait LabelNames {
    const LABELS: &'static [&'static str] = &[];
}

impl LabelNames for Counter {}
impl<Number, Atomic> LabelNames for Gauge<Number, Atomic> {}
impl<Labels: LabelNames, Metric> LabelNames for Family<Labels, Metric> {
    const LABELS: &'static [&'static str] = Labels::LABELS;
}

/// A registry and a table row for each of its metrics.
pub(crate) struct Catalog {
    pub(super) registry: Registry,
    rows: Vec<String>,
}

impl Catalog {
    pub(super) fn new() -> Self {
        Self {
            registry: Registry::with_prefix(PREFIX),
            rows: Vec::new(),
        }
    }

    /// Registers a metric. The help text has no final period, because the registry adds one.
    pub(super) fn add<M>(&mut self, name: &str, help: &str, metric: &M)
    where
        M: EncodeMetric + LabelNames + Clone + Debug + Send + Sync + 'static,
    {
        self.describe(name, &format!("{help}."), metric.metric_type(), M::LABELS);
        let registry = &mut self.registry;
        let metric = metric.clone();
        match name.strip_suffix("_seconds") {
            Some(name) => registry.register_with_unit(name, help, Unit::Seconds, metric),
            None => registry.register(name, help, metric),
        }
    }

    /// Documents a metric that a collector encodes.
    pub(super) fn describe(&mut self, name: &str, help: &str, kind: MetricType, labels: &[&str]) {
        let suffix = if matches!(kind, MetricType::Counter) {
            "_total"
        } else {
            ""
        };
        let labels: Vec<_> = labels.iter().map(|label| format!("`{label}`")).collect();
        let kind = kind.as_str();
        let labels = labels.join(", ");
        self.rows.push(format!(
            "| `{PREFIX}_{name}{suffix}` | {kind} | {labels} | {help} |"
        ));
    }

    /// The reference page in Markdown, ordered by name.
    pub(super) fn page(&self) -> String {
        let mut rows: Vec<_> = self.rows.iter().collect();
        rows.sort();
        let mut page = HEAD.to_owned();
        for row in rows {
            writeln!(page, "{row}").expect("writing to a String cannot fail");
        }
        page
    }
}
