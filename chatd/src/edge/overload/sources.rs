//! Names the apps and groups whose load the node holds back, in the log, the metrics and the diagnosis.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use crate::base::clock;
use crate::shards::Shards;
use crate::shards::caller::backends::Backends;
use crate::telemetry::metrics::Metrics;
use crate::telemetry::metrics::load_source::LoadSource;

/// The most sources that a node names at a time, which bounds the series of the metric.
const MAX_SOURCES: usize = 16;
/// For how long a backend is named after it was shed or limited.
const REPORTED_MS: u64 = 30_000;
const INTERVAL: Duration = Duration::from_secs(1);

/// Publishes the sources forever, and logs each one when it appears.
pub(crate) async fn report(shards: Shards, backends: Arc<Backends>, metrics: Arc<Metrics>) {
    let mut known = BTreeSet::new();
    loop {
        tokio::time::sleep(INTERVAL).await;
        let now_ms = clock::mono_ms();
        let apps = backends.throttled_since(now_ms.saturating_sub(REPORTED_MS));
        let apps = apps.into_iter().map(|app| LoadSource {
            app,
            kind: "backend".into(),
            id: String::new(),
        });
        let throttled = shards
            .throttled
            .recent(now_ms)
            .into_iter()
            .map(LoadSource::from);
        let sources = BTreeSet::from_iter(apps.chain(throttled).take(MAX_SOURCES));
        for source in sources.symmetric_difference(&known) {
            let LoadSource { app, kind, id } = source;
            if known.contains(source) {
                tracing::info!(app, kind, id, "a source of load is no longer throttled");
                metrics.throttled.remove(source);
            } else {
                tracing::warn!(
                    app,
                    kind,
                    id,
                    "a source of load is throttled, because it offers more than the cluster delivers or its app's rate limit allows"
                );
                metrics.throttled.get_or_create(source).set(1);
            }
        }
        shards
            .load_sources
            .store(Arc::new(sources.iter().cloned().collect()));
        known = sources;
    }
}
