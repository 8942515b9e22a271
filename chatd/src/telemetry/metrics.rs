//! The daemon's metrics. Any thread can update them, and the admin port encodes them as OpenMetrics
//! text.
//!
//! Labels come from fixed sets (transports, close reasons, shard threads, shards and nodes) and never
//! from clients, so the number of series is bounded. A metric that names apps keeps only the busiest.

mod app_usage;
mod apps;
mod backups;
mod catalog;
pub(crate) mod load_source;
mod media;
pub(crate) mod memory;
mod moves;
mod problems;
mod push_failures;
mod ranking;
pub(crate) mod replication;
pub(crate) mod scrub;
mod split;
mod storage;
pub(crate) mod voice;

use std::sync::atomic::{AtomicU64, Ordering};

use prometheus_client::{
    encoding::{EncodeLabelSet, EncodeMetric, MetricEncoder, NoLabelSet},
    metrics::{MetricType, counter::Counter, family::Family, gauge::Gauge},
};

use self::catalog::{Catalog, LabelNames, metrics};
use self::load_source::LoadSource;
use self::problems::Problems;
use self::push_failures::PushFailures;
use super::refusals::Refusals;

metrics! {
    /// All metrics of a node.
    pub struct Metrics {
        catalog: Catalog = Catalog::new();
        /// Why clients were refused, for the log and the admin API. It is not a Prometheus metric.
        pub(crate) refusals: Refusals = Refusals::default();
        pub(crate) app_usage: app_usage::AppUsage = app_usage::AppUsage::default();
        /// What is wrong with APNs and FCM, for the diagnosis.
        pub(crate) push_problems: Problems = Problems::default();
        /// Which push services refuse their devices, for the diagnosis.
        pub(crate) push_failures: PushFailures = PushFailures::default();
        pub delivery_seconds: Histogram = Histogram::new(SECONDS) => "delivery_seconds",
            "Time from the timestamp in a message's ID until its event is written to a recipient's socket";
        pub messages_acknowledged: Counter => "messages_acknowledged",
            "SEND requests answered with SENT, excluding duplicates";
        pub messages_delivered: Counter => "messages_delivered", "Events acknowledged by devices";
        pub duplicates_suppressed: Counter => "duplicates_suppressed",
            "Retried requests that received their original response";
        pub messages_lost: Counter => "messages_lost",
            "Messages that the background audit or another shard found missing, or that an inbox had no sequence number left for";
        pub sequence_gaps: Counter => "sequence_gap",
            "Inbox sequence numbers that the background audit found missing";
        pub audit_blocks: Counter => "audit_blocks", "Events read by the background audit";
        pub audit_inboxes: Counter => "audit_inboxes", "Inboxes read by the background audit";
        pub audit_rounds: Counter => "audit_rounds",
            "Completed passes of the background audit over the shards that this node leads";
        pub inbox_lag_ms: Family<Thread, Gauge> => "inbox_lag_ms",
            "Age of the oldest event that a connected device has not received, in milliseconds";
        pub outbox_entries: Family<Thread, Gauge> => "outbox_entries",
            "Outbox entries that their destination shard has not confirmed";
        pub outbox_oldest_ms: Family<Thread, Gauge> => "outbox_oldest_ms",
            "Age of the oldest unconfirmed outbox entry, in milliseconds";
        pub writes_delayed: Counter => "writes_delayed",
            "Messages, operations and group changes that waited for the delivery of earlier ones";
        pub writes_refused: Counter => "writes_refused",
            "Messages, operations and group changes that got OVERLOADED because earlier ones were undelivered";
        pub throttled: Family<LoadSource, Gauge> => "throttled",
            "1 for each of up to 16 groups, senders, imports and backends that the node has throttled in the last 30 s, with at most four conversations of one app";
        pub clients_redirected: Counter => "clients_redirected",
            "Clients that were asked to reconnect to a node that has returned or joined";
        pub snapshots_installed: Counter => "snapshots_installed",
            "Snapshots that local replicas installed from their leader";
        pub snapshot_sent_bytes: Counter => "snapshot_sent_bytes",
            "Snapshot bytes sent to followers that were too far behind for the WAL";
        pub shard_queue_full: Family<Thread, Counter> => "shard_queue_full",
            "Requests that found a shard thread's queue full";
        pub cold_reads: Counter => "cold_reads",
            "Reads and log entries that waited for a reader thread to load data from disk";
        pub cold_reads_again: Counter => "cold_reads_again",
            "Reads and log entries that blocked a shard thread because the loaded data had been evicted again, or the readers were busy";
        pub outbox_resends: Counter => "outbox_resends",
            "Times that an outbox was sent again after shards.outbox_resend_ms without a confirmation";
        pub log_sync_seconds: Histogram = Histogram::new(SECONDS) => "log_sync_seconds",
            "Duration of one fdatasync of the WAL";
        pub log_batch_bytes: Histogram = Histogram::new(BYTES) => "log_batch_bytes",
            "Bytes in one write to the WAL";
        pub log_batch_entries: Histogram = Histogram::new(ENTRIES) => "log_batch_entries",
            "Log entries in one write to the WAL";
        /// The Raft metrics of each local replica.
        pub(crate) replication: replication::Replication;
        pub(crate) storage: storage::Storage;
        pub(crate) memory: memory::Memory;
        /// The metrics of the server API, webhooks and push notifications.
        pub(crate) apps: apps::AppMetrics;
        /// The metrics of push-to-talk.
        pub(crate) voice: voice::VoiceMetrics;
        pub(crate) media: media::MediaMetrics;
        /// The quality of the ranking models.
        pub(crate) ranking: ranking::RankingMetrics;
        /// The metrics of the segment scrub and of repairs.
        pub(crate) scrub: scrub::ScrubMetrics;
        /// The metrics of online backups.
        pub(crate) backups: backups::BackupMetrics;
        /// The metrics of replicas that move between nodes.
        pub(crate) moves: moves::MoveMetrics;
        pub(crate) split: split::SplitMetrics;
        pub connections: Family<Transport, Gauge> => "connections", "Open client connections";
        pub connections_opened: Family<Transport, Counter> => "connections_opened",
            "Accepted client connections";
        pub connections_closed: Family<Closed, Counter> => "connections_closed",
            "Closed client connections, by reason";
        pub connections_refused: Family<Reason, Counter> => "connections_refused",
            "Refused connections, by the limit that was reached";
        pub logins: Family<Reason, Counter> => "logins", "Client token checks, by result";
        pub frames_received: Counter => "frames_received", "Frames received from clients";
        pub peer_frames_sent: Family<Peer, Counter> => "peer_frames_sent", "Frames sent to a peer";
        pub peer_bytes_sent: Family<Peer, Counter> => "peer_bytes_sent",
            "Bytes sent to a peer, before TLS";
        pub frames_sent: Counter => "frames_sent", "Frames sent to clients";
        pub clock_ahead_ms: Gauge => "clock_ahead_ms",
            "Offset of this node's clock from its peers' clocks, in milliseconds; positive if it is ahead";
        pub ids_ahead_ms: Gauge => "message_ids_ahead_ms",
            "How far the highest message id of a local replica is ahead of the clock, in milliseconds";
        pub unauthenticated: Gauge => "newcomers", "Connections that have not authenticated yet";
        pub outbound_bytes: Gauge => "outbound_bytes", "Bytes queued for clients";
        pub descriptors_exhausted: Gauge => "descriptors_exhausted",
            "File opens that failed for lack of file descriptors since the process started";
        pub task_panics: Counter => "task_panics",
            "Panics that terminated a single task, such as a connection";
        // The gauges from here on are set at each scrape, except for `build_info`.
        pub build_info: Family<Version, Gauge> => "build_info",
            "Always 1, with the version of chatd as a label";
        pub ready: Gauge => "ready", "1 if /readyz passes, otherwise 0";
        pub serving: Gauge => "serving", "1 if /readyz?clients passes, otherwise 0";
        pub draining: Gauge => "draining", "1 during a drain or a graceful shutdown, otherwise 0";
        pub disk_free_bytes: Gauge => "disk_free_bytes",
            "Space available to chatd on the file system of the data directory";
        pub disk_total_bytes: Gauge => "disk_total_bytes",
            "Size of the file system of the data directory";
        pub memory_used_bytes: Gauge => "memory_used_bytes",
            "Resident anonymous memory of the process, which excludes mapped segments";
        pub memory_limit_bytes: Gauge => "memory_limit_bytes",
            "Memory budget of overload protection: edge.memory_bytes, or three quarters of the cgroup limit or machine memory";
        pub log_lines_dropped: Counter => "dropped_log_lines",
            "Log lines that were lost because standard error was stalled or closed";
        pub audit_lines_dropped: Counter => "dropped_audit_lines",
            "Lines of the audit log that were lost because it was stalled or could not be written";
        pub certificate_expiry: Family<CertificateRole, Gauge> => "certificate_expiry_timestamp_seconds",
            "Unix time at which the client, peer or admin certificate in use expires";
    }
}

/// The label of a shard thread.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct Thread {
    /// The index of the thread, from 0.
    pub thread: u32,
}

/// The label of another node.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct Peer {
    /// The node ID, in hexadecimal.
    pub node: String,
}

/// The label of a connection's transport.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct Transport {
    /// `websocket`, `websocket_tls` or `quic`.
    pub transport: &'static str,
}

/// The labels of a closed connection.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct Closed {
    /// `websocket`, `websocket_tls` or `quic`.
    pub transport: &'static str,
    /// The name of an error code, `client`, `lost`, `panic`, `protocol` or `shutdown`.
    pub reason: &'static str,
}

/// A reason from a fixed set.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct Reason {
    /// The reason, as `docs/reference/configuration.md` and the log name it.
    pub reason: &'static str,
}

/// The version of chatd.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct Version {
    /// The version, as `chatd --version` prints it.
    pub version: &'static str,
}

/// The port that a certificate is for.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct CertificateRole {
    /// `client`, `peer` or `admin`.
    pub certificate: &'static str,
}

impl LabelNames for Thread {
    const LABELS: &'static [&'static str] = &["thread"];
}

impl LabelNames for Peer {
    const LABELS: &'static [&'static str] = &["node"];
}

impl LabelNames for Transport {
    const LABELS: &'static [&'static str] = &["transport"];
}

impl LabelNames for Closed {
    const LABELS: &'static [&'static str] = &["transport", "reason"];
}

impl LabelNames for Reason {
    const LABELS: &'static [&'static str] = &["reason"];
}

impl LabelNames for Version {
    const LABELS: &'static [&'static str] = &["version"];
}

impl LabelNames for CertificateRole {
    const LABELS: &'static [&'static str] = &["certificate"];
}

impl LabelNames for Histogram {}

/// Upper bounds in seconds, from 100 µs to 10 s in steps of 1, 2, 5.
const SECONDS: &[f64] = &[
    0.0001, 0.0002, 0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 5.0,
    10.0,
];
/// Upper bounds in bytes, from 512 B to 16 MiB.
const BYTES: &[f64] = &[
    512.0,
    2048.0,
    8192.0,
    32_768.0,
    131_072.0,
    524_288.0,
    2_097_152.0,
    8_388_608.0,
    16_777_216.0,
];
/// Upper bounds in entries.
const ENTRIES: &[f64] = &[1.0, 2.0, 4.0, 8.0, 16.0, 32.0, 64.0, 128.0, 256.0, 512.0];

impl Default for Metrics {
    fn default() -> Self {
        Self::new()
    }
}

impl Metrics {
    /// Creates the metrics, all at zero.
    #[must_use]
    pub fn new() -> Self {
        let mut catalog = Catalog::new();
        let mut metrics = Self::register(&mut catalog);
        metrics.catalog = catalog;
        let version = env!("CARGO_PKG_VERSION");
        metrics
            .build_info
            .get_or_create(&Version { version })
            .set(1);
        metrics
    }

    /// Encodes all metrics as the text that Prometheus reads.
    #[must_use]
    pub fn encode(&self) -> String {
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &self.catalog.registry)
            .expect("a String takes what is written");
        text
    }
}

/// The page `docs/reference/metrics.md`.
#[must_use]
pub fn reference() -> String {
    Metrics::new().catalog.page()
}

/// A histogram without a lock: deliveries are observed on every worker at once.
#[derive(Clone, Debug)]
pub struct Histogram(std::sync::Arc<Buckets>);

#[derive(Debug)]
struct Buckets {
    bounds: &'static [f64],
    counts: Box<[AtomicU64]>,
    /// The sum of all observations in millionths, so that it can be added to atomically.
    sum_millionths: AtomicU64,
}

impl Histogram {
    fn new(bounds: &'static [f64]) -> Self {
        let counts = (0..=bounds.len()).map(|_| AtomicU64::new(0)).collect();
        Self(std::sync::Arc::new(Buckets {
            bounds,
            counts,
            sum_millionths: AtomicU64::new(0),
        }))
    }

    /// Records one observation.
    pub fn observe(&self, value: f64) {
        self.observe_many(value, 1);
    }

    /// Records the same value several times.
    pub fn observe_many(&self, value: f64, times: u64) {
        let at = self.0.bounds.partition_point(|bound| *bound < value);
        self.0.counts[at].fetch_add(times, Ordering::Relaxed);
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "a float's cast saturates"
        )]
        let millionths = (value * 1e6) as u64;
        self.0
            .sum_millionths
            .fetch_add(millionths.saturating_mul(times), Ordering::Relaxed);
    }

    /// The number of observations.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.0
            .counts
            .iter()
            .map(|count| count.load(Ordering::Relaxed))
            .sum()
    }
}

impl EncodeMetric for Histogram {
    #[expect(clippy::cast_precision_loss, reason = "a metric's sum")]
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> Result<(), std::fmt::Error> {
        let counts: Vec<u64> = self
            .0
            .counts
            .iter()
            .map(|count| count.load(Ordering::Relaxed))
            .collect();
        let bounds = self.0.bounds.iter().copied().chain([f64::INFINITY]);
        let buckets: Vec<(f64, u64)> = bounds.zip(counts.iter().copied()).collect();
        let sum = self.0.sum_millionths.load(Ordering::Relaxed) as f64 / 1e6;
        encoder.encode_histogram::<NoLabelSet>(sum, counts.iter().sum(), &buckets, None)
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Histogram
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reference_page_is_current_and_lists_families_without_samples() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/metrics.md");
        let committed = std::fs::read_to_string(path).unwrap_or_default();
        assert!(committed == reference(), "run: cargo xtask generate");
        let text = Metrics::new().encode();
        assert!(!text.contains("chatd_logins"));
        assert!(committed.contains("| `chatd_logins_total` | counter | `reason` |"));
        for line in text.lines().filter_map(|line| line.strip_prefix("# TYPE ")) {
            let (name, kind) = line.split_once(' ').unwrap();
            let suffix = if kind == "counter" { "_total" } else { "" };
            assert!(
                committed.contains(&format!("| `{name}{suffix}` | {kind} |")),
                "{name}"
            );
        }
    }

    #[test]
    fn every_metric_is_written_with_its_name_and_a_histogram_counts_upwards() {
        let metrics = Metrics::new();
        metrics.delivery_seconds.observe(0.0004);
        metrics.delivery_seconds.observe_many(0.003, 2);
        metrics.messages_lost.inc();
        metrics
            .connections_closed
            .get_or_create(&Closed {
                transport: "quic",
                reason: "lost",
            })
            .inc();
        let text = metrics.encode();
        for line in [
            "chatd_delivery_seconds_bucket{le=\"0.0005\"} 1",
            "chatd_delivery_seconds_bucket{le=\"0.005\"} 3",
            "chatd_delivery_seconds_bucket{le=\"+Inf\"} 3",
            "chatd_delivery_seconds_sum 0.0064",
            "chatd_messages_lost_total 1",
            "chatd_sequence_gap_total 0",
            "chatd_connections_closed_total{transport=\"quic\",reason=\"lost\"} 1",
        ] {
            assert!(text.contains(line), "{line} is not in\n{text}");
        }
    }
}
