//! The metrics of Raft groups. Replicas keep their own counters, which are copied with each status
//! and replaced as a whole. A scrape therefore never sees a partial update, or a follower of a shard
//! that this node no longer leads.

use std::{fmt, sync::Arc};

use arc_swap::ArcSwap;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric as _},
    metrics::{MetricType, counter::ConstCounter, gauge::ConstGauge},
};

use super::catalog::Catalog;

/// The Raft figures of a local replica.
#[derive(Debug)]
pub(crate) struct Replica {
    pub shard: u16,
    pub leads: bool,
    pub has_leader: bool,
    pub term: u64,
    pub committed: u64,
    pub elections: u64,
    pub transfers: u64,
    pub read_rounds: u64,
    /// The followers, if this replica is the leader.
    pub followers: Vec<Follower>,
}

/// The replication lag of one follower.
#[derive(Debug)]
pub(crate) struct Follower {
    pub node: String,
    pub entries: u64,
    pub bytes: u64,
}

/// A metric's name, its help text, and the function that reads its value.
type Series<T> = (&'static str, &'static str, fn(&T) -> u64);

const GAUGES: [Series<Replica>; 4] = [
    ("shard_leader", "1 if this node leads the shard.", |it| {
        it.leads.into()
    }),
    (
        "shard_has_leader",
        "1 if this node knows a leader of the shard.",
        |it| it.has_leader.into(),
    ),
    ("shard_term", "The current Raft term.", |it| it.term),
    (
        "shard_committed",
        "The commit index of the local replica.",
        |it| it.committed,
    ),
];

const COUNTERS: [Series<Replica>; 3] = [
    (
        "elections",
        "Terms in which the local replica was a candidate, including leadership transfers.",
        |it| it.elections,
    ),
    (
        "leader_transfers",
        "Leadership transfers that the local replica started.",
        |it| it.transfers,
    ),
    (
        "read_index_rounds",
        "ReadIndex rounds in which a quorum was asked to confirm this leader.",
        |it| it.read_rounds,
    ),
];

const LAGS: [Series<Follower>; 2] = [
    (
        "follower_lag_entries",
        "Log entries that a follower lacks, for a shard that this node leads.",
        |it| it.entries,
    ),
    (
        "follower_lag_bytes",
        "Bytes of the log entries that a follower lacks, as far as the WAL still holds them.",
        |it| it.bytes,
    ),
];

/// A Prometheus collector that encodes the latest figures of all local replicas.
#[derive(Clone, Debug, Default)]
pub(crate) struct Replication(Arc<ArcSwap<Vec<Replica>>>);

impl Replication {
    pub(super) fn register(catalog: &mut Catalog) -> Self {
        let collector = Self::default();
        catalog
            .registry
            .register_collector(Box::new(collector.clone()));
        for (name, help, _) in GAUGES {
            catalog.describe(name, help, MetricType::Gauge, &["shard"]);
        }
        for (name, help, _) in COUNTERS {
            catalog.describe(name, help, MetricType::Counter, &["shard"]);
        }
        for (name, help, _) in LAGS {
            catalog.describe(name, help, MetricType::Gauge, &["shard", "node"]);
        }
        collector
    }

    pub(crate) fn set(&self, replicas: Vec<Replica>) {
        self.0.store(Arc::new(replicas));
    }
}

impl Collector for Replication {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let replicas = self.0.load_full();
        let gauge = |value: u64| ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX));
        for (name, help, value) in GAUGES {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for replica in replicas.iter() {
                let labels = [("shard", replica.shard)];
                gauge(value(replica)).encode(family.encode_family(&labels)?)?;
            }
        }
        for (name, help, value) in COUNTERS {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
            for replica in replicas.iter() {
                let labels = [("shard", replica.shard)];
                ConstCounter::new(value(replica)).encode(family.encode_family(&labels)?)?;
            }
        }
        for (name, help, value) in LAGS {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for replica in replicas.iter() {
                for follower in &replica.followers {
                    let labels = [
                        ("shard", replica.shard.to_string()),
                        ("node", follower.node.clone()),
                    ];
                    gauge(value(follower)).encode(family.encode_family(&labels)?)?;
                }
            }
        }
        Ok(())
    }
}
