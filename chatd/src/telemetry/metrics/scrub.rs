//! The metrics of the segment scrub and of repairs.

use prometheus_client::metrics::{counter::Counter, family::Family, gauge::Gauge};

use super::Thread;
use super::catalog::metrics;

metrics! {
    /// Scrub progress, corrupt segments and repairs.
    #[derive(Debug)]
    pub(crate) struct ScrubMetrics {
        pub bytes: Counter => "scrub_bytes", "Bytes of segments that the scrub has verified";
        pub passes: Family<Thread, Counter> => "scrub_passes",
            "Completed passes of the scrub over the segments of a shard thread";
        pub remaining_bytes: Family<Thread, Gauge> => "scrub_remaining_bytes",
            "Bytes that the current pass of the scrub has yet to verify";
        pub corruptions: Counter => "segment_corruptions",
            "Segments that were found corrupt, by the scrub or by any other read";
        pub corrupt: Gauge => "segments_corrupt", "Corrupt segments that are not repaired yet";
        pub unrepairable: Gauge => "segments_unrepairable",
            "Corrupt segments of which no other replica has supplied an intact copy";
        pub repairs: Counter => "segment_repairs",
            "Corrupt segments that were replaced with files from another replica";
        pub repair_bytes: Counter => "segment_repair_bytes",
            "Bytes of the files that replaced corrupt segments";
    }
}
