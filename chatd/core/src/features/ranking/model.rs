//! Scores conversations, and trains the weights by online gradient descent on the softmax loss.

use super::evaluation::record;
use crate::rpc::service::ranking::{DEFAULT_PAUSE_MS, FEATURE_NAMES, Features, Policy, Sample};
use crate::schema::command::ranking::{RankingChange, RankingMode, RankingModel};

/// The first weight of `position`. All others start at 0, so an untrained model orders by recency.
const RECENCY_WEIGHT: f64 = -2.0;
const LEARNING_RATE: f64 = 0.3;
/// AdaGrad's sums decay by this factor with each send, so that an old model still follows a change.
const DECAY: f64 = 0.9999;
/// The changes that a model remembers. A retry that is later than these may count its sends twice.
const CHANGES_KEPT: usize = 32;

fn score(weights: &[f64], features: &Features) -> f64 {
    weights.iter().zip(features).map(|(a, b)| a * b).sum()
}

/// The indexes of the candidates, best first. Equal scores keep the order of recency.
#[must_use]
pub fn order(weights: &[f64], candidates: &[Features]) -> Vec<usize> {
    let scores: Vec<_> = candidates.iter().map(|it| score(weights, it)).collect();
    let mut order: Vec<_> = (0..candidates.len()).collect();
    order.sort_by(|a, b| scores[*b].total_cmp(&scores[*a]));
    order
}

/// An untrained model that is off and not stored.
#[must_use]
pub fn untrained(app: &str) -> RankingModel {
    let mut weights = vec![0.0; FEATURE_NAMES.len()];
    weights[0] = RECENCY_WEIGHT;
    RankingModel {
        app: app.to_owned(),
        pause_ms: DEFAULT_PAUSE_MS,
        weights,
        ..RankingModel::default()
    }
}

/// What shard leaders need, or `None` if ranking is off.
#[must_use]
pub fn policy(model: &RankingModel) -> Option<Policy> {
    let weights = match model.mode() {
        RankingMode::Off => return None,
        RankingMode::Shadow => Vec::new(),
        RankingMode::On => model.weights.clone(),
    };
    Some(Policy {
        app: model.app.clone(),
        pause_ms: model.pause_ms,
        weights,
    })
}

/// Evaluates both orders on a send without training on it.
pub fn evaluate(model: &mut RankingModel, sample: &Sample) {
    let chosen = sample.chosen as usize;
    let order = order(&model.weights, sample.candidates());
    if let Some(rank) = order.iter().position(|it| *it == chosen) {
        record(model, sample.bucket as usize, rank, chosen);
    }
}

/// Evaluates a send and then trains on it, so the evaluation sees only sends that are new to the model.
pub fn learn(model: &mut RankingModel, sample: &Sample) {
    let candidates = sample.candidates();
    let Some(chosen) = candidates.get(sample.chosen as usize) else {
        return;
    };
    evaluate(model, sample);
    let scores = candidates.iter().map(|it| score(&model.weights, it));
    let highest = scores.clone().fold(f64::MIN, f64::max);
    let odds: Vec<_> = scores.map(|score| (score - highest).exp()).collect();
    let total: f64 = odds.iter().sum();
    model.weights.resize(chosen.len(), 0.0);
    model.squared_gradients.resize(chosen.len(), 0.0);
    let parameters = model.weights.iter_mut().zip(&mut model.squared_gradients);
    for (feature, (weight, squared)) in parameters.enumerate() {
        let weighted = candidates.iter().zip(&odds);
        let expected: f64 = weighted.map(|(it, odds)| it[feature] * odds).sum();
        let gradient = chosen[feature] - expected / total;
        *squared = *squared * DECAY + gradient * gradient;
        *weight += LEARNING_RATE * gradient / (1.0 + *squared).sqrt();
    }
    model.sends += 1;
}

/// The command that stores this model in place of the version from which it was made.
#[must_use]
pub fn into_change(mut model: RankingModel, id: u64, unix_ms: u64) -> RankingChange {
    let replaces = model.version;
    // The clock keeps the versions of a deleted model from being used again.
    model.version = (replaces + 1).max(unix_ms);
    model.changes.insert(0, id);
    model.changes.truncate(CHANGES_KEPT);
    RankingChange {
        model,
        replaces,
        delete: false,
    }
}
