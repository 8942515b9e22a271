//! The metrics of segments, compaction and retention.

use std::sync::atomic::AtomicU64;

use chat_node::worker::{SegmentWrites, StorageUse};
use prometheus_client::metrics::{counter::Counter, gauge::Gauge};

use super::catalog::metrics;

metrics! {
    /// What a node stores, and what it writes to keep that compact.
    #[derive(Debug)]
    pub(crate) struct Storage {
        segments: Gauge => "segments", "Segment files on this node";
        segment_bytes: Gauge => "segment_bytes", "Size of the segment files on this node";
        backlog_bytes: Gauge => "compaction_backlog_bytes",
            "Bytes that planned and due merges still have to read";
        pub(crate) retention_paused: Gauge => "retention_paused",
            "1 while retention is paused, as it is from a restore or a recovery until it is resumed";
        merges: Counter => "compactions", "Completed merges";
        merged_bytes: Counter => "compaction_written_bytes", "Bytes of segments that merges wrote";
        flushed_bytes: Counter => "flush_written_bytes", "Bytes of segments that flushes wrote";
        pub(crate) wal_bytes: Counter => "log_written_bytes", "Bytes of commits to the WAL";
        write_amplification: Gauge<f64, AtomicU64> => "write_amplification",
            "Bytes written by WAL commits, flushes and merges per flushed byte, since the start";
    }
}

impl Storage {
    pub(crate) fn count(&self, writes: SegmentWrites) {
        if writes != SegmentWrites::default() {
            self.merges.inc_by(writes.merges);
            self.merged_bytes.inc_by(writes.merged_bytes);
            self.flushed_bytes.inc_by(writes.flushed_bytes);
        }
    }

    /// Sets the gauges from all replicas on this node.
    pub(crate) fn measure(&self, replicas: &[StorageUse]) {
        let sum = |of: fn(&StorageUse) -> u64| {
            i64::try_from(replicas.iter().map(of).sum::<u64>()).unwrap_or(i64::MAX)
        };
        self.segments.set(sum(|it| it.segments));
        self.segment_bytes.set(sum(|it| it.bytes));
        self.backlog_bytes.set(sum(|it| it.backlog_bytes));
        if let flushed @ 1.. = self.flushed_bytes.get() {
            let written = flushed + self.merged_bytes.get() + self.wal_bytes.get();
            self.write_amplification
                .set(written as f64 / flushed as f64);
        }
    }
}
