//! Measures the mean reciprocal rank (MRR) of the model and of recency on the same sends.
//!
//! The sends of one user are not independent, so a few busy users would make a plain confidence interval
//! far too narrow. Users are therefore hashed into buckets, and the standard error is clustered by bucket.

use crate::rpc::service::ranking::BUCKETS;
use crate::schema::command::ranking::{RankSums, RankingModel};

/// All sums are halved when they hold this many sends, so that old sends fade out.
const HALVED_AT_SENDS: f64 = 100_000.0;
/// With fewer sends, or with sends in fewer buckets, no interval is stated.
const MIN_SENDS: f64 = 100.0;
const MIN_BUCKETS: usize = 10;

/// The quality of a model beside that of recency.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Evaluation {
    /// The MRR of the model's order.
    pub model_mrr: f64,
    /// The MRR of "most recent first".
    pub recency_mrr: f64,
    /// The 95% confidence interval of `model_mrr - recency_mrr`, if there is enough data for one.
    pub gain_interval: Option<(f64, f64)>,
}

/// Adds a send whose conversation had these ranks, counted from 0.
pub(crate) fn record(
    model: &mut RankingModel,
    bucket: usize,
    model_rank: usize,
    recency_rank: usize,
) {
    model.buckets.resize(BUCKETS, RankSums::default());
    let sums = &mut model.buckets[bucket % BUCKETS];
    sums.sends += 1.0;
    sums.model += 1.0 / (model_rank + 1) as f64;
    sums.recency += 1.0 / (recency_rank + 1) as f64;
    if total(model, |it| it.sends) >= HALVED_AT_SENDS {
        for sums in &mut model.buckets {
            sums.sends /= 2.0;
            sums.model /= 2.0;
            sums.recency /= 2.0;
        }
    }
}

fn total(model: &RankingModel, of: impl Fn(&RankSums) -> f64) -> f64 {
    model.buckets.iter().map(of).sum()
}

/// The evaluation, or `None` before the first send.
#[must_use]
pub fn evaluation(model: &RankingModel) -> Option<Evaluation> {
    let sends = Some(total(model, |it| it.sends)).filter(|sends| *sends > 0.0)?;
    let model_mrr = total(model, |it| it.model) / sends;
    let recency_mrr = total(model, |it| it.recency) / sends;
    let gain = model_mrr - recency_mrr;
    let used = model.buckets.iter().filter(|it| it.sends > 0.0).count();
    let gain_interval = (sends >= MIN_SENDS && used >= MIN_BUCKETS).then(|| {
        let freedom = (used - 1) as f64;
        let squares = total(model, |it| {
            (it.model - it.recency - gain * it.sends).powi(2)
        });
        let error = (squares * used as f64 / freedom).sqrt() / sends;
        let margin = student_quantile(freedom) * error;
        (gain - margin, gain + margin)
    });
    Some(Evaluation {
        model_mrr,
        recency_mrr,
        gain_interval,
    })
}

/// The 97.5% quantile of Student's t, by its Cornish-Fisher expansion. From 9 degrees of freedom on,
/// the error is below 0.001.
fn student_quantile(freedom: f64) -> f64 {
    1.96 + 2.372 / freedom + 2.823 / freedom.powi(2) + 2.556 / freedom.powi(3)
}
