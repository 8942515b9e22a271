//! A leader's share of the retention size, for which it asks shard 0.

use crate::rpc::between_shards::size::SizeReport;

/// How often an unchanged size is reported. The share also depends on the other shards.
const REPORT_INTERVAL_MS: u64 = 2_000;

/// The size that a leader reports, and the last answer.
#[derive(Debug, Default)]
pub(crate) struct Share {
    /// The size to report, or `None` while no size limit applies to the total.
    report: Option<SizeReport>,
    next_report_ms: u64,
    bytes: Option<u64>,
}

impl Share {
    pub(crate) fn due_ms(&self) -> Option<u64> {
        self.report.map(|_| self.next_report_ms)
    }

    /// Takes the current size, and returns the share. That is unlimited until shard 0 has answered.
    pub(crate) fn measured(&mut self, report: Option<SizeReport>) -> Option<u64> {
        if self.report != report {
            self.next_report_ms = 0;
        }
        if !report.is_some_and(|it| self.is_current(&it)) {
            self.bytes = None;
        }
        self.report = report;
        report.map(|_| self.bytes.unwrap_or(u64::MAX))
    }

    pub(crate) fn take_due_report(&mut self, now_ms: u64) -> Option<SizeReport> {
        let report = self.report.filter(|_| self.next_report_ms <= now_ms)?;
        self.next_report_ms = now_ms + REPORT_INTERVAL_MS;
        Some(report)
    }

    /// Takes the answer to a report. Returns whether the shard has a new share, and exceeds it.
    pub(crate) fn answered(&mut self, report: &SizeReport, bytes: u64) -> bool {
        self.is_current(report)
            && self.bytes.replace(bytes) != Some(bytes)
            && self.report.is_some_and(|it| it.size.bytes > bytes)
    }

    fn is_current(&self, report: &SizeReport) -> bool {
        self.report.is_some_and(|it| it.has_same_basis(report))
    }
}
