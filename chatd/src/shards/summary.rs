//! The status that a node reports to its peers for the cluster overview.
//!
//! It is sent as JSON in which any field may be missing or unknown. It is compact, so that the
//! summary of 4,096 shards fits into one response between nodes.

use std::collections::BTreeMap;

use chat_admin::{DownShard, SnapshotTransfer};
use chatd_core::base::level::Level;
use serde::{Deserialize, Serialize};

use super::status::NodeStatus;
use crate::telemetry::metrics::Metrics;
use crate::telemetry::metrics::load_source::LoadSource;

/// The maximum number of problems in a summary. The node's own `/readyz` lists the rest.
const PROBLEMS: usize = 16;

/// A node's version, problems, links and replicas, as reported to a peer.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct Summary {
    pub version: String,
    /// The feature level of the data directory.
    pub level: u32,
    pub supported_level: u32,
    /// The node's problems, one sentence each.
    pub problems: Vec<String>,
    pub clock_ahead_ms: i64,
    /// The number of messages found missing since the node started.
    pub messages_lost: u64,
    /// The nodes to which this node has no link, each with the reason if that is known.
    pub unlinked: BTreeMap<String, Option<String>>,
    /// The running replicas, by shard.
    pub replicas: BTreeMap<u16, ReplicaSummary>,
    /// The node is drained or shuts down.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub draining: bool,
    /// The node's disk is full or stalled, so its replicas acknowledge nothing.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub cannot_write: bool,
    pub disk_free_bytes: u64,
    pub disk_total_bytes: u64,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub disk_full: bool,
    /// The report on one of the node's corrupt segments.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub corrupt_segment: Option<String>,
    /// One of the node's replicas that are down or have stopped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub down: Option<DownShard>,
    /// The setting `cluster.host`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// Both addresses, if the node advertises another one than the topology has.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address_change: Option<String>,
    /// The node's limits on a split. A member reports them from feature level 5 on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub split_limits: Option<SplitLimits>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub throttled: Vec<LoadSource>,
    /// How much memory the node needs, while a shard waits for memory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub missing_memory: Option<String>,
}

/// What a node's settings, volume and memory allow a split.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct SplitLimits {
    /// The disk space that merges leave free.
    pub reserve_bytes: u64,
    /// The cause and the remedy, for each number of shards that doubling reaches and the node cannot run.
    pub refusals: BTreeMap<u32, String>,
    /// The memory limit that the node needs for each such number. It is sent from feature level 6 on.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub memory_bytes: BTreeMap<u32, u64>,
}

/// The replication fields of [`chat_admin::ShardReport`].
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct ReplicaSummary {
    pub term: u64,
    pub leader: Option<String>,
    pub caught_up: bool,
    pub committed: u64,
    pub applied: u64,
    pub level: u32,
    /// The size of the replica's segments.
    pub bytes: u64,
    /// On a leader, the entries and bytes that each follower lacks.
    pub lags: BTreeMap<String, (u64, u64)>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub transfer: Option<SnapshotTransfer>,
}

impl Summary {
    pub(super) fn new(status: &NodeStatus, metrics: &Metrics, draining: bool) -> Self {
        let full = status.disk_full.then(|| "its disk is full".to_owned());
        let problems = full.into_iter().chain(status.problems());
        let running = status.shards.iter().filter(|it| it.stopped.is_none());
        let replicas = running.map(|report| {
            let lags = report.lags.iter().map(|(node, entries)| {
                let bytes = report.lag_bytes.get(node).copied().unwrap_or_default();
                (node.clone(), (*entries, bytes))
            });
            let replica = ReplicaSummary {
                term: report.term,
                leader: report.led_by.clone(),
                caught_up: report.caught_up,
                committed: report.committed,
                applied: report.applied,
                level: report.level,
                bytes: report.segment_bytes,
                lags: lags.collect(),
                transfer: report.transfer.clone(),
            };
            (report.shard, replica)
        });
        let stopped = status.shards.iter().find_map(|report| {
            let (shard, reason) = (report.shard, report.stopped.clone()?);
            Some(DownShard { shard, reason })
        });
        Self {
            disk_full: status.disk_full,
            corrupt_segment: status.corrupt.first().cloned(),
            down: status.down.first().cloned().or(stopped),
            host: None,
            address_change: None,
            split_limits: None,
            throttled: Vec::new(),
            missing_memory: None,
            version: env!("CARGO_PKG_VERSION").into(),
            level: 0,
            supported_level: Level::SUPPORTED.0,
            problems: problems.take(PROBLEMS).collect(),
            clock_ahead_ms: metrics.clock_ahead_ms.get(),
            messages_lost: metrics.messages_lost.get(),
            unlinked: BTreeMap::new(),
            replicas: replicas.collect(),
            draining,
            disk_free_bytes: metrics.disk_free_bytes.get().unsigned_abs(),
            disk_total_bytes: metrics.disk_total_bytes.get().unsigned_abs(),
            cannot_write: status.disk_full || status.disk_hangs || status.failed.is_some(),
        }
    }
}
