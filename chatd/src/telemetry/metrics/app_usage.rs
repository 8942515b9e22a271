//! Chooses the apps that the metrics name, so that the number of series is bounded.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use chatd_core::session::Used;

use super::apps::{App, AppMetrics};

const NAMED_APPS: usize = 100;
/// A weight loses one part in this many at each reading.
const DECAY: u64 = 64;

#[derive(Debug, Default)]
pub(crate) struct AppUsage(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The recent load of each app.
    weights: BTreeMap<String, u64>,
    named: BTreeSet<String>,
    /// The app with the highest cost in the last reading.
    top: Option<String>,
}

impl AppUsage {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn top_app(&self) -> Option<String> {
        self.lock().top.clone()
    }

    /// Adds a reading. An app keeps its name until another that has twice its load needs the place.
    pub(crate) fn record(&self, metrics: &AppMetrics, all: Vec<(String, Used)>) {
        let State {
            weights,
            named,
            top,
        } = &mut *self.lock();
        let spending = all.iter().filter(|it| it.1.units > 0);
        *top = spending.max_by_key(|it| it.1.units).map(|it| it.0.clone());
        weights.retain(|app, weight| {
            *weight -= weight.div_ceil(DECAY);
            *weight > 0 || named.contains(app)
        });
        for (app, used) in &all {
            *weights.entry(app.clone()).or_default() +=
                used.units + used.refusals + used.connections as u64;
        }
        let ranks = weights.iter().map(|(app, weight)| {
            (
                if named.contains(app) {
                    2 * weight + 1
                } else {
                    *weight
                },
                app,
            )
        });
        let mut ranks = Vec::from_iter(ranks);
        ranks.sort_unstable();
        let chosen =
            BTreeSet::from_iter(ranks.iter().rev().take(NAMED_APPS).map(|it| it.1.clone()));
        for app in named.difference(&chosen).map(|it| App::new(it)) {
            metrics.connections.remove(&app);
            for family in [&metrics.messages, &metrics.cost, &metrics.refusals] {
                family.remove(&app);
            }
        }
        *named = chosen;
        let mut connections = BTreeMap::from_iter(
            named
                .iter()
                .map(String::as_str)
                .chain([""])
                .map(|it| (it, 0)),
        );
        for (name, used) in &all {
            let name = if named.contains(name) { name } else { "" };
            let app = App::new(name);
            metrics.messages.get_or_create(&app).inc_by(used.messages);
            metrics.cost.get_or_create(&app).inc_by(used.units);
            metrics.refusals.get_or_create(&app).inc_by(used.refusals);
            *connections.entry(name).or_default() += used.connections as u64;
        }
        for (name, count) in connections {
            metrics
                .connections
                .get_or_create(&App::new(name))
                .set(count.cast_signed());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::telemetry::metrics::Metrics;

    #[test]
    fn a_busy_app_takes_the_name_of_a_quiet_one_and_no_message_is_uncounted() {
        let (metrics, usage) = (Metrics::default(), AppUsage::default());
        let used = |app: String, units| {
            (
                app,
                Used {
                    messages: 1,
                    units,
                    ..Used::default()
                },
            )
        };
        usage.record(
            &metrics.apps,
            Vec::from_iter((0..150).map(|at| used(at.to_string(), 100))),
        );
        let count = |app| metrics.apps.messages.get(&App::new(app)).map(|it| it.get());
        assert_eq!(
            (count(""), count("0"), count("99")),
            (Some(50), None, Some(1))
        );
        usage.record(
            &metrics.apps,
            vec![used("0".into(), 1_000), used("1".into(), 10)],
        );
        assert_eq!(
            (count(""), count("0"), usage.top_app()),
            (Some(51), Some(1), Some("0".into()))
        );
        assert_eq!(usage.lock().named.len(), NAMED_APPS);
    }
}
