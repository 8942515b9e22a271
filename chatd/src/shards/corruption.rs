//! Publishes what the workers report about corrupt segments: in the log, the metrics and readiness.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
};

use chat_admin::DownShard;
use chat_node::{
    repair::{Corrupt, Notice, Outlook},
    worker::Worker,
};

use super::scrub_positions::ScrubPositions;
use crate::telemetry::metrics::Thread;
use crate::telemetry::metrics::scrub::ScrubMetrics;

/// Readiness names this many corrupt segments, and counts the rest.
const MAX_LISTED: usize = 8;

/// The corrupt segments of the node, by shard thread.
#[derive(Default)]
pub(super) struct CorruptSegments(Mutex<BTreeMap<usize, Vec<Corrupt>>>);

impl CorruptSegments {
    /// Replaces a thread's part of the list.
    pub(super) fn publish(&self, thread: usize, corrupt: Vec<Corrupt>, metrics: &ScrubMetrics) {
        let mut threads = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        threads.insert(thread, corrupt);
        let all = || threads.values().flatten();
        let unrepairable = all().filter(|it| it.outlook != Outlook::Repairing);
        let gauge = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
        metrics.corrupt.set(gauge(all().count()));
        metrics.unrepairable.set(gauge(unrepairable.count()));
    }

    /// The lines for `/readyz`.
    pub(super) fn problems(&self) -> Vec<String> {
        let threads = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut all = threads.values().flatten();
        let listed = all.by_ref().take(MAX_LISTED);
        let mut lines: Vec<_> = listed.map(Corrupt::to_string).collect();
        if let more @ 1.. = all.count() {
            lines.push(format!("{more} more segments are corrupt"));
        }
        lines
    }
}

/// Logs and counts an event, and takes a replica that has restarted off the `down` list.
pub(super) fn record(notice: Notice, metrics: &ScrubMetrics, down: &Mutex<Vec<DownShard>>) {
    match notice {
        Notice::Found(corrupt) => {
            metrics.corruptions.inc();
            tracing::error!(shard = corrupt.shard.0, "{corrupt}");
        }
        Notice::Failing(corrupt) => tracing::error!(shard = corrupt.shard.0, "{corrupt}"),
        Notice::Repaired {
            shard,
            path,
            from,
            bytes,
        } => {
            metrics.repairs.inc();
            metrics.repair_bytes.inc_by(bytes);
            let from = format!("{:016x}", from.0);
            tracing::info!(
                shard = shard.0,
                path,
                from,
                bytes,
                "repaired a corrupt segment"
            );
        }
        Notice::Cleared(shard, path) => tracing::info!(
            shard = shard.0,
            path,
            "a corrupt segment was replaced, or has passed the scrub"
        ),
        Notice::Resumed(shard) => {
            tracing::info!(
                shard = shard.0,
                "a stopped replica has restarted after a repair"
            );
            let mut down = down.lock().unwrap_or_else(PoisonError::into_inner);
            down.retain(|down| down.shard != shard.0);
        }
    }
}

/// Copies the progress of a thread's scrub into the metrics, and notes its position.
pub(super) fn count_scrub(
    thread: usize,
    worker: &mut Worker,
    metrics: &ScrubMetrics,
    positions: &ScrubPositions,
) {
    let progress = worker.take_scrub_progress();
    if progress.bytes == 0 && progress.passes == 0 {
        return;
    }
    positions.set(thread, progress.position);
    let thread = u32::try_from(thread).unwrap_or(u32::MAX);
    let label = Thread { thread };
    let remaining = i64::try_from(progress.remaining_bytes).unwrap_or(i64::MAX);
    metrics.bytes.inc_by(progress.bytes);
    metrics.passes.get_or_create(&label).inc_by(progress.passes);
    metrics.remaining_bytes.get_or_create(&label).set(remaining);
}
