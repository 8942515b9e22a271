//! How the shards of a node are, as `/v1/node` and `/readyz` say it.

use std::collections::BTreeMap;

use chat_core::{host::ShardStatus, placement::map::ShardMap};
use chat_wire::ids::NodeId;
use serde::Serialize;

use crate::metrics::{
    Metrics, Thread,
    replication::{Follower, Replica},
};

/// When the log has had no room for so long, the node is not ready. A full disk is: it
/// serves reads.
const NO_ROOM_MS: u64 = 5_000;

/// How a node is.
#[derive(Clone, Debug, Serialize)]
pub struct NodeStatus {
    /// Which node, in hexadecimal.
    pub node: String,
    /// The epoch of the shard map.
    pub epoch: u32,
    /// The cluster's generation; 0 before a shard knows it.
    pub generation: u32,
    /// All shards serve, none is damaged or stopped.
    pub ready: bool,
    /// Writers are told to wait.
    pub disk_full: bool,
    /// Set when the node is ending because a write failed.
    pub failed: Option<String>,
    /// One a shard, by its number.
    pub shards: Vec<ShardReport>,
    /// Shards that are down until an operator acts, and why.
    pub down: Vec<DownShard>,
    /// Shard threads that did not answer in time.
    pub silent_threads: usize,
    /// A write of the log has been under way for seconds.
    pub disk_hangs: bool,
    /// It has gone back to a backup or accepted a loss, and no new generation says so yet.
    pub owes_generation: bool,
}

/// How a shard is. Positions are those of its log.
#[derive(Clone, Debug, Default, Serialize)]
pub struct ShardReport {
    /// Its number; 0 is the system shard.
    pub shard: u16,
    /// Its copy here, in hexadecimal.
    pub replica: String,
    /// The shard thread that owns it.
    pub thread: u32,
    /// Requests are served.
    pub serves: bool,
    /// The node that leads it, in hexadecimal; `None` while that is not known.
    pub led_by: Option<String>,
    /// If it is led here: by node, in hexadecimal, how many entries of its log another copy is not known to
    /// have.
    pub lags: BTreeMap<String, u64>,
    /// The same in bytes.
    pub lag_bytes: BTreeMap<String, u64>,
    /// Terms in which this copy was a candidate. It counts, like the next two, since the start or the last snapshot.
    pub elections: u64,
    /// Transfers of leadership that it began.
    pub transfers: u64,
    /// ReadIndex rounds that it asked for.
    pub read_rounds: u64,
    /// Since the node started, this copy had all that was committed.
    pub caught_up: bool,
    /// Raft's term.
    pub term: u64,
    /// The last position.
    pub last: u64,
    /// The last committed position.
    pub committed: u64,
    /// The last applied position.
    pub applied: u64,
    /// The last position that segments hold.
    pub flushed: u64,
    /// Commands that wait to be proposed.
    pub queued: usize,
    /// Attached sessions.
    pub sessions: usize,
    /// Entries of outboxes that are not confirmed.
    pub outbox_entries: u64,
    /// Age of the oldest of them, in ms.
    pub outbox_age_ms: u64,
    /// For how long the slowest connected device has not taken its next event, in ms.
    pub inbox_lag_ms: u64,
    /// For how long requests have found no room in the log, in ms.
    pub no_room_ms: u64,
    /// Why it stopped, if it did.
    pub stopped: Option<String>,
}

/// A shard that does not serve.
#[derive(Clone, Debug, Serialize)]
pub struct DownShard {
    /// Its number; 0 is the system shard.
    pub shard: u16,
    /// Why, and what to do.
    pub reason: String,
}

impl NodeStatus {
    /// `threads` has what each shard thread answered; none if it did not.
    pub(super) fn new(
        node: NodeId,
        map: &ShardMap,
        threads: Vec<Option<Vec<ShardStatus>>>,
        down: Vec<DownShard>,
        failed: Option<String>,
        disk_full: bool,
        (disk_hangs, owes_generation): (bool, bool),
    ) -> Self {
        let silent_threads = threads.iter().filter(|answer| answer.is_none()).count();
        // The system shard knows a new one first.
        let known = threads.iter().flatten().flatten();
        let known = known.filter(|status| status.generation != 0);
        let first = known.min_by_key(|status| status.shard);
        let generation = first.map_or(0, |status| status.generation);
        let mut shards = Vec::new();
        for (thread, statuses) in (0..).zip(threads) {
            let statuses = statuses.unwrap_or_default().into_iter();
            shards.extend(statuses.map(|status| ShardReport::new(thread, status)));
        }
        shards.sort_by_key(|report| report.shard);
        let own = hexadecimal(node);
        let ready = silent_threads == 0
            && failed.is_none()
            && down.is_empty()
            && !disk_hangs
            && !owes_generation
            && shards.iter().all(|report| {
                report.is_served(&own)
                    && report.caught_up
                    && report.stopped.is_none()
                    && report.finds_room()
            });
        Self {
            node: own,
            epoch: map.epoch,
            generation,
            ready,
            disk_full,
            failed,
            shards,
            down,
            silent_threads,
            disk_hangs,
            owes_generation,
        }
    }

    /// Whether clients are better off here than nowhere: it finds leaders for most of the shards that it has.
    pub(crate) fn serves_most(&self) -> bool {
        let served = self.shards.iter().filter(|it| it.is_served(&self.node));
        self.failed.is_none()
            && self.silent_threads == 0
            && !self.owes_generation
            && 2 * served.count() > self.shards.len()
    }

    /// What keeps its shards from being ready, for people.
    pub(crate) fn problems(&self) -> Vec<String> {
        let mut why = Vec::new();
        if self.disk_hangs {
            why.push("its disk has written nothing for seconds: see to the device, and stop no other node meanwhile".to_owned());
        }
        if self.owes_generation {
            let untold = "it has gone back to a backup or accepted a loss, and devices are not told yet: if that lasts in a \
                          cluster, stop all nodes, say `chatctl inspect --restored` on each, and start them";
            why.push(untold.to_owned());
        }
        if let Some(failed) = &self.failed {
            why.push(format!("failed: {failed}"));
        }
        for down in &self.down {
            why.push(format!("shard {} is down: {}", down.shard, down.reason));
        }
        for report in &self.shards {
            if let Some(stopped) = &report.stopped {
                why.push(format!(
                    "shard {} stopped at position {}: {stopped}",
                    report.shard, report.applied
                ));
            }
        }
        let starting = self
            .shards
            .iter()
            .filter(|report| !report.is_served(&self.node) && report.stopped.is_none())
            .count();
        if starting > 0 {
            why.push(format!(
                "{starting} of {} shards do not serve yet: they start, or find no majority",
                self.shards.len()
            ));
        }
        let behind = self
            .shards
            .iter()
            .filter(|report| !report.caught_up && report.is_served(&self.node));
        let behind = behind.count();
        if behind > 0 {
            why.push(format!(
                "{behind} copies have not caught up with their leaders yet"
            ));
        }
        if self.shards.iter().any(|report| !report.finds_room()) {
            why.push("requests find no room in the log: see log.budget_bytes".to_owned());
        }
        if self.silent_threads > 0 {
            why.push(format!(
                "{} shard threads do not answer",
                self.silent_threads
            ));
        }
        why
    }

    /// Sets the gauges that follow from it.
    pub(super) fn show(&self, metrics: &Metrics) {
        let gauge = |value: u64| i64::try_from(value).unwrap_or(i64::MAX);
        let replicas = self.shards.iter().map(|report| report.measured(&self.node));
        metrics.replication.set(replicas.collect());
        let mut threads: Vec<_> = self.shards.iter().map(|report| report.thread).collect();
        threads.sort_unstable();
        threads.dedup();
        for thread in threads {
            let label = Thread { thread };
            let reports = || self.shards.iter().filter(|report| report.thread == thread);
            let lag = reports()
                .map(|report| report.inbox_lag_ms)
                .max()
                .unwrap_or(0);
            let entries = reports().map(|report| report.outbox_entries).sum();
            let age = reports()
                .map(|report| report.outbox_age_ms)
                .max()
                .unwrap_or(0);
            metrics.inbox_lag_ms.get_or_create(&label).set(gauge(lag));
            metrics
                .outbox_entries
                .get_or_create(&label)
                .set(gauge(entries));
            metrics
                .outbox_oldest_ms
                .get_or_create(&label)
                .set(gauge(age));
        }
    }
}

impl ShardReport {
    /// False once the budget of the log has refused its requests for too long.
    pub(crate) const fn finds_room(&self) -> bool {
        self.no_room_ms < NO_ROOM_MS
    }

    /// Whether it is, here or by another node than this one.
    #[must_use]
    pub fn is_served(&self, node: &str) -> bool {
        self.serves || self.led_by.as_ref().is_some_and(|by| by != node)
    }

    fn measured(&self, own: &str) -> Replica {
        let follower = |(node, entries): (&String, &u64)| Follower {
            node: node.clone(),
            entries: *entries,
            bytes: self.lag_bytes.get(node).copied().unwrap_or_default(),
        };
        Replica {
            shard: self.shard,
            leads: self.led_by.as_deref() == Some(own),
            has_leader: self.led_by.is_some(),
            term: self.term,
            committed: self.committed,
            elections: self.elections,
            transfers: self.transfers,
            read_rounds: self.read_rounds,
            followers: self.lags.iter().map(follower).collect(),
        }
    }

    fn new(thread: u32, status: ShardStatus) -> Self {
        let named = |(node, lag): (NodeId, u64)| (hexadecimal(node), lag);
        Self {
            shard: status.shard.0,
            replica: format!("{:016x}", status.replica.0),
            thread,
            serves: status.serves,
            led_by: status.led_by.map(hexadecimal),
            lags: status.lags.into_iter().map(named).collect(),
            lag_bytes: status.lag_bytes.into_iter().map(named).collect(),
            elections: status.elections,
            transfers: status.transfers,
            read_rounds: status.read_rounds,
            caught_up: status.caught_up,
            term: status.term,
            last: status.last,
            committed: status.committed,
            applied: status.applied,
            flushed: status.flushed,
            queued: status.queued,
            sessions: status.sessions,
            outbox_entries: status.outbox_entries,
            outbox_age_ms: status.outbox_age_ms,
            inbox_lag_ms: status.inbox_lag_ms,
            no_room_ms: status.no_room_ms,
            stopped: status.stopped,
        }
    }
}

fn hexadecimal(node: NodeId) -> String {
    format!("{:016x}", node.0)
}
