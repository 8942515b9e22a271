//! Names the apps and groups whose load the node holds back, in the log, the metrics and the diagnosis.

use std::{collections::BTreeSet, fmt, sync::Arc, time::Duration};

use chatd_core::host::Throttled;
use serde::{Deserialize, Serialize};

use super::backends::Backends;
use crate::{
    clock,
    metrics::{LoadSource, Metrics},
    shards::Shards,
};

/// The most sources that a node names at a time, which bounds the series of the metric.
const MAX_SOURCES: usize = 16;
/// For how long a backend is named after it was shed.
const SHED_REPORTED_MS: u64 = 30_000;
const INTERVAL: Duration = Duration::from_secs(1);

/// Something that offers more load than the cluster takes.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct Source {
    app: String,
    /// `group`, `sender`, `import` or `backend`.
    kind: String,
    /// The decimal id of the group or the sender, or empty.
    id: String,
}

impl From<Throttled> for Source {
    fn from(Throttled { app, group, sender }: Throttled) -> Self {
        let (kind, id) = match (group, sender) {
            (Some(group), _) => ("group", group.0.to_string()),
            (_, Some(sender)) => ("sender", sender.0.to_string()),
            _ => ("import", String::new()),
        };
        let kind = kind.into();
        Self { app, kind, id }
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { app, kind, id } = self;
        let space = if id.is_empty() { "" } else { " " };
        write!(f, "the {kind}{space}{id} of the app {app:?}")
    }
}

/// Publishes the sources forever, and logs each one when it appears.
pub(crate) async fn report(shards: Shards, backends: Arc<Backends>, metrics: Arc<Metrics>) {
    let mut known = BTreeSet::new();
    loop {
        tokio::time::sleep(INTERVAL).await;
        let now_ms = clock::mono_ms();
        let shed = backends.shed_since(now_ms.saturating_sub(SHED_REPORTED_MS));
        let shed = shed.into_iter().map(|app| Source {
            app,
            kind: "backend".into(),
            id: String::new(),
        });
        let throttled = shards
            .throttled
            .recent(now_ms)
            .into_iter()
            .map(Source::from);
        let sources = BTreeSet::from_iter(shed.chain(throttled).take(MAX_SOURCES));
        for source in sources.symmetric_difference(&known) {
            let Source { app, kind, id } = source.clone();
            if known.contains(source) {
                tracing::info!(app, kind, id, "a source of load is no longer throttled");
                metrics.throttled.remove(&LoadSource { app, kind, id });
            } else {
                tracing::warn!(
                    app,
                    kind,
                    id,
                    "a source of load is throttled, because it offers more than the cluster delivers"
                );
                metrics
                    .throttled
                    .get_or_create(&LoadSource { app, kind, id })
                    .set(1);
            }
        }
        shards
            .load_sources
            .store(Arc::new(sources.iter().cloned().collect()));
        known = sources;
    }
}
