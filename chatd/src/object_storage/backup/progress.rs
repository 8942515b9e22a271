//! Shows how much of a backup has been read: as a bar on a terminal, and otherwise in the log.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};

const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The progress of one read of a backup. The bar disappears when this is dropped.
pub(super) struct Progress {
    bar: ProgressBar,
    logged_intervals: AtomicU64,
}

impl Progress {
    pub(super) fn new(backup: &str, total_bytes: u64) -> Self {
        let style = ProgressStyle::with_template("{wide_bar} {bytes}/{total_bytes}, {eta}, {msg}");
        let bar = ProgressBar::new(total_bytes)
            .with_style(style.expect("the template is valid"))
            .with_message(backup.to_owned())
            .with_finish(ProgressFinish::AndClear);
        Self {
            bar,
            logged_intervals: AtomicU64::new(0),
        }
    }

    pub(super) fn advance(&self, bytes: u64) {
        let bar = &self.bar;
        bar.inc(bytes);
        let intervals = bar.elapsed().as_secs() / LOG_INTERVAL.as_secs();
        if bar.is_hidden() && self.logged_intervals.swap(intervals, Ordering::Relaxed) < intervals {
            let backup = bar.message();
            let done_bytes = bar.position();
            let total_bytes = bar.length();
            tracing::info!(backup, done_bytes, total_bytes, "reading the backup");
        }
    }
}
