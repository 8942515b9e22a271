//! The memory of each part of a node.

use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{family::Family, gauge::Gauge},
};

use super::catalog::{LabelNames, metrics};

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub(crate) struct Part {
    part: &'static str,
}

impl LabelNames for Part {
    const LABELS: &'static [&'static str] = &["part"];
}

metrics! {
    /// What the memory of the process is used for.
    #[derive(Debug)]
    pub(crate) struct Memory {
        parts: Family<Part, Gauge> => "memory_part_bytes",
            "Memory of `memtables`, `logs`, `proposals`, `outboxes`, `row_cache`, `block_cache`, `sessions`, `shard_queues`, `peers`, `snapshots`, `request_bodies`, `api` and `backups`";
    }
}

impl Memory {
    pub(crate) fn part(&self, part: &'static str) -> Gauge {
        self.parts.get_or_create_owned(&Part { part })
    }
}

/// Counts bytes in a gauge until it is dropped.
#[derive(Default)]
pub(crate) struct Charge {
    gauge: Gauge,
    bytes: i64,
}

impl Charge {
    pub(crate) fn new(gauge: Gauge, bytes: usize) -> Self {
        let mut charge = Self { gauge, bytes: 0 };
        charge.add(bytes);
        charge
    }

    /// Counts further bytes, and returns the gauge's new value.
    pub(crate) fn add(&mut self, bytes: usize) -> usize {
        let more = i64::try_from(bytes).unwrap_or(0);
        self.bytes += more;
        usize::try_from(self.gauge.inc_by(more) + more).unwrap_or(0)
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.gauge.dec_by(self.bytes);
    }
}
