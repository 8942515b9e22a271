//! The metrics of ranking. Every node reports the evaluation that shard 0 holds for the whole cluster.

use std::sync::atomic::AtomicU64;

use chatd_core::features::ranking::evaluation::evaluation;
use chatd_core::schema::command::ranking::RankingModel;
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, gauge::Gauge},
};

use super::catalog::{Catalog, LabelNames};

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct App {
    app: String,
}

impl LabelNames for App {
    const LABELS: &'static [&'static str] = &["app"];
}

type ByApp = Family<App, Gauge<f64, AtomicU64>>;

/// The name and the help text of each gauge, in the order of [`values`].
const GAUGES: [(&str, &str); 5] = [
    (
        "ranking_trained_sends",
        "Sends after a pause on which an app's ranking model has been trained, in the whole cluster",
    ),
    (
        "ranking_model_mrr",
        "Mean reciprocal rank of the conversation that a user writes to after a pause, in the model's order",
    ),
    (
        "ranking_recency_mrr",
        "Mean reciprocal rank of the same conversations, with the most recent first",
    ),
    (
        "ranking_gain_low",
        "Lower end of the 95% confidence interval of the model's MRR minus that of recency",
    ),
    (
        "ranking_gain_high",
        "Upper end of the 95% confidence interval of the model's MRR minus that of recency",
    ),
];

fn values(model: &RankingModel) -> [Option<f64>; GAUGES.len()] {
    let evaluation = evaluation(model);
    let interval = evaluation.and_then(|it| it.gain_interval);
    [
        Some(model.sends as f64),
        evaluation.map(|it| it.model_mrr),
        evaluation.map(|it| it.recency_mrr),
        interval.map(|(low, _)| low),
        interval.map(|(_, high)| high),
    ]
}

/// The evaluation of each app's model, and the sends that training has missed.
#[derive(Debug, Default)]
pub(crate) struct RankingMetrics {
    gauges: [ByApp; GAUGES.len()],
    pub dropped: Counter,
}

impl RankingMetrics {
    pub(super) fn register(catalog: &mut Catalog) -> Self {
        let metrics = Self::default();
        for ((name, help), gauge) in GAUGES.into_iter().zip(&metrics.gauges) {
            catalog.add(name, help, gauge);
        }
        catalog.add(
            "ranking_dropped_sends",
            "Sends that this node left out of training, because there were too many or shard 0 did not answer",
            &metrics.dropped,);
        metrics
    }

    /// Replaces the series of the `old` models by those of the `new` ones.
    pub(crate) fn show(&self, old: &[RankingModel], new: &[RankingModel]) {
        let is_deleted = |model: &&RankingModel| new.iter().all(|it| it.app != model.app);
        let deleted = old.iter().filter(is_deleted);
        let deleted = deleted.map(|model| (model, [None; GAUGES.len()]));
        for (model, values) in deleted.chain(new.iter().map(|model| (model, values(model)))) {
            let app = App {
                app: model.app.clone(),
            };
            for (gauge, value) in self.gauges.iter().zip(values) {
                if let Some(value) = value {
                    gauge.get_or_create(&app).set(value);
                } else {
                    gauge.remove(&app);
                }
            }
        }
    }
}
