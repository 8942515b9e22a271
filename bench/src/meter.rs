//! Measures how the `/metrics` counters of nodes change over an interval.

use anyhow::Result;

use crate::node::{self, Node};

pub(crate) const SENDS: &str = "chatd_messages_acknowledged_total";
pub(crate) const ENTRIES: &str = "chatd_log_batch_entries_sum";
pub(crate) const SYNCS: &str = "chatd_log_sync_seconds_count";

/// The metrics of some nodes, before and after.
pub(crate) struct Metered {
    before: Vec<String>,
    after: Vec<String>,
}

/// What a load has found, and what the nodes counted meanwhile.
///
/// # Errors
/// If the load fails, or a node does not answer.
pub(crate) async fn during<T>(
    nodes: &[Node],
    load: impl Future<Output = Result<T>>,
) -> Result<(T, Metered)> {
    let read =
        || futures_util::future::try_join_all(nodes.iter().map(|node| node::get(node, "/metrics")));
    let before = read().await?;
    let found = load.await?;
    let after = read().await?;
    Ok((found, Metered { before, after }))
}

impl Metered {
    /// By how much a metric has grown at each node.
    pub(crate) fn each(&self, name: &str) -> impl Iterator<Item = f64> {
        let both = self.before.iter().zip(&self.after);
        both.map(move |(before, after)| sum(after, name) - sum(before, name))
    }

    /// The same for all nodes together.
    pub(crate) fn all(&self, name: &str) -> f64 {
        self.each(name).sum()
    }

    /// Terms that began, for whatever reason, over all shards: each node has a replica of each.
    pub(crate) fn elections(&self) -> f64 {
        self.each("chatd_shard_term").fold(f64::NAN, f64::max)
    }
}

/// A metric over all its labels. One that is missing is not a number, and meets no bar.
pub(crate) fn sum(metrics: &str, name: &str) -> f64 {
    let series = metrics.lines().filter_map(|line| line.strip_prefix(name));
    let series = series.filter(|rest| rest.starts_with([' ', '{']));
    let values = series.filter_map(|rest| rest.rsplit(' ').next()?.parse::<f64>().ok());
    values.reduce(|sum, value| sum + value).unwrap_or(f64::NAN)
}
