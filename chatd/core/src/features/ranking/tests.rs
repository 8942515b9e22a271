//! Tests the model's training and its evaluation.

use super::evaluation::{evaluation, record};
use super::features::{Activity, DAY_MS};
use super::model::{learn, order, untrained};
use super::*;
use crate::rpc::parts::permute;
use crate::rpc::service::ranking::{FEATURE_NAMES, Features, Sample};
use crate::runtime::fixtures::simulated::Chance;
use crate::schema::command::ranking::RankingModel;

/// Eight conversations with random activity, newest first.
fn conversations(random: &mut Chance) -> Vec<Features> {
    let mut age_ms = 0;
    let conversation = |position| {
        age_ms += 1 + random.below(DAY_MS);
        let mut activity = |age_ms| Activity {
            age_ms: Some(age_ms),
            day: 0,
            month: 1 + random.below(200),
        };
        let (sent, received) = (activity(age_ms + DAY_MS), activity(age_ms));
        features::features(position, false, sent, received)
    };
    (0..8).map(conversation).collect()
}

/// A model that has learned from 1,000 sends of 200 users who choose by this rule.
fn trained(choose: impl Fn(&[Features], &mut Chance) -> u32) -> RankingModel {
    let (mut model, mut random) = (untrained("app"), Chance::new(1));
    for _ in 0..1_000 {
        let candidates = conversations(&mut random);
        let chosen = choose(&candidates, &mut random);
        learn(
            &mut model,
            &Sample::new("app", random.below(200), &candidates, chosen),
        );
    }
    model
}

#[test]
fn an_untrained_model_orders_by_recency() {
    let candidates = conversations(&mut Chance::new(1));
    let weights = untrained("app").weights;
    assert_eq!(order(&weights, &candidates), [0, 1, 2, 3, 4, 5, 6, 7]);
}

#[test]
fn a_planted_preference_is_learned_and_reported_as_a_gain() {
    let feature = FEATURE_NAMES.iter().position(|it| *it == "sent_month");
    let feature = feature.unwrap();
    let mut model = trained(|candidates, _| {
        let placed = (0..).zip(candidates);
        let favourite = placed.max_by(|a, b| a.1[feature].total_cmp(&b.1[feature]));
        favourite.unwrap().0
    });
    let evaluation = evaluation(&model).unwrap();
    println!("{evaluation:?}");
    assert!(evaluation.model_mrr > 0.75 && evaluation.recency_mrr < 0.4);
    assert!(evaluation.gain_interval.unwrap().0 > 0.3);
    let strongest = model.weights.iter().copied().fold(0.0, f64::max);
    assert_eq!(model.weights[feature], strongest);
    model.changes = vec![u64::MAX; 32];
    assert!(prost::Message::encoded_len(&model) < 2_048);
}

#[test]
fn users_who_choose_at_random_show_no_gain() {
    let model = trained(|_, random| u32::try_from(random.below(8)).unwrap());
    let (low, high) = evaluation(&model).unwrap().gain_interval.unwrap();
    assert!(low < 0.0 && high > 0.0, "{low} to {high}");
}

#[test]
fn one_busy_user_does_not_make_a_gain_significant() {
    let mut model = untrained("app");
    (0..1_000).for_each(|_| record(&mut model, 0, 0, 1));
    assert_eq!(evaluation(&model).unwrap().gain_interval, None);
    (32..1_024).for_each(|user| record(&mut model, user, 0, 0));
    let evaluation = evaluation(&model).unwrap();
    assert!(evaluation.model_mrr - evaluation.recency_mrr > 0.25);
    assert!(evaluation.gain_interval.unwrap().0 < 0.0, "{evaluation:?}");
}

#[test]
fn the_interval_is_students_for_buckets_of_one_size() {
    let mut model = untrained("app");
    // Five buckets gain 0.5 and five gain nothing: 0.25 ± 2.262 × 0.0833.
    (0..100).for_each(|send| record(&mut model, send % 10, 0, send % 2));
    let (low, high) = evaluation(&model).unwrap().gain_interval.unwrap();
    assert!((low - 0.0615).abs() < 0.001 && (high - 0.4385).abs() < 0.001);
}

#[test]
fn old_sends_fade_out_of_the_evaluation() {
    let mut model = untrained("app");
    (0..300_000).for_each(|send| record(&mut model, send, usize::from(send < 150_000), 0));
    assert!(evaluation(&model).unwrap().model_mrr > 0.9);
}

#[test]
fn items_without_a_rank_keep_their_places() {
    let mut items = [1, 2, 3, 4, 5];
    permute(&mut items, |it| [5, 9, 1, 3].iter().position(|id| id == it));
    assert_eq!(items, [5, 2, 1, 4, 3]);
}
