//! The status of a node's shards, as `/v1/node` and `/readyz` report it.

use chat_admin::{DownShard, ShardReport, SnapshotTransfer};
use chat_proto::ids::NodeId;
use chatd_core::replication::placement::map::ShardMap;
use chatd_core::runtime::ShardStatus;

use crate::telemetry::metrics::replication::{Follower, Replica};
use crate::telemetry::metrics::{Metrics, Thread};

/// The node is not ready once the WAL has had no free space for this long. A full disk does not fail
/// readiness, because the node still serves reads.
const NO_ROOM_MS: u64 = 5_000;
/// A shard that has had no leader for less than this does not fail readiness. It is one election
/// timeout, after which Raft abandons a leadership transfer.
const LEADER_CHANGE_MS: u64 = 1_000;

/// The status of a node and its replicas.
#[derive(Clone, Debug)]
pub struct NodeStatus {
    /// The node ID, in hexadecimal.
    pub node: String,
    /// The epoch of the shard map.
    pub epoch: u32,
    /// The cluster's generation, or 0 until a shard knows it.
    pub generation: u32,
    /// All shards serve, and none is corrupt or stopped.
    pub ready: bool,
    /// Writes are refused because the disk is full.
    pub disk_full: bool,
    /// The reason, if the node is exiting because a write failed.
    pub failed: Option<String>,
    /// One report for each local replica, ordered by shard.
    pub shards: Vec<ShardReport>,
    /// Shards that are down until a repair or an operator acts, and why.
    pub down: Vec<DownShard>,
    /// One line for each corrupt segment.
    pub corrupt: Vec<String>,
    /// Shard threads that did not answer in time.
    pub silent_threads: usize,
    /// A WAL write has been in progress for seconds.
    pub disk_hangs: bool,
    /// A restore or an accepted data loss has not yet been announced by a new generation.
    pub owes_generation: bool,
}

/// The flags of a [`NodeStatus`] that no shard thread reports.
#[derive(Clone, Copy, Default)]
pub(super) struct Conditions {
    pub(super) disk_full: bool,
    pub(super) disk_hangs: bool,
    pub(super) owes_generation: bool,
}

impl NodeStatus {
    /// Builds the status. `threads` has each shard thread's answer, or `None` if it did not answer.
    pub(super) fn new(
        node: NodeId,
        map: &ShardMap,
        threads: Vec<Option<Vec<ShardStatus>>>,
        down: Vec<DownShard>,
        failed: Option<String>,
        conditions: Conditions,
    ) -> Self {
        let Conditions {
            disk_full,
            disk_hangs,
            owes_generation,
        } = conditions;
        let silent_threads = threads.iter().filter(|answer| answer.is_none()).count();
        // The system shard learns a new generation first.
        let known = threads.iter().flatten().flatten();
        let known = known.filter(|status| status.generation != 0);
        let first = known.min_by_key(|status| status.shard);
        let generation = first.map_or(0, |status| status.generation);
        let mut shards = Vec::new();
        for (thread, statuses) in (0..).zip(threads) {
            let statuses = statuses.unwrap_or_default().into_iter();
            shards.extend(statuses.map(|status| report(thread, status)));
        }
        shards.sort_by_key(|report| report.shard);
        Self {
            node: hexadecimal(node),
            epoch: map.epoch,
            generation,
            ready: false,
            disk_full,
            failed,
            shards,
            down,
            corrupt: Vec::new(),
            silent_threads,
            disk_hangs,
            owes_generation,
        }
        .with_readiness()
    }

    fn with_readiness(mut self) -> Self {
        self.ready = self.silent_threads == 0
            && self.failed.is_none()
            && self.down.is_empty()
            && self.corrupt.is_empty()
            && !self.disk_hangs
            && !self.owes_generation
            && self.voters().all(|report| {
                is_available(report, &self.node)
                    && report.caught_up
                    && report.stopped.is_none()
                    && has_wal_space(report)
            });
        self
    }

    /// Counts the shards from `first_child` on as learners until they first have a leader. All nodes start the
    /// children of a doubling at once, and would otherwise all leave their load balancer.
    pub(crate) fn with_new_children(mut self, first_child: Option<u16>) -> Self {
        for report in &mut self.shards {
            let is_child = first_child.is_some_and(|first| report.shard >= first);
            report.learner |=
                is_child && report.leaderless_ms.is_none() && report.stopped.is_none();
        }
        self.with_readiness()
    }

    /// A node with a corrupt segment is not ready, so that a rolling restart waits for the repair.
    pub(super) fn with_corrupt(self, corrupt: Vec<String>) -> Self {
        Self { corrupt, ..self }.with_readiness()
    }

    /// Whether the node is useful to clients, which needs a leader for most of its shards.
    pub(crate) fn serves_most(&self) -> bool {
        let served = self.voters().filter(|it| is_available(it, &self.node));
        let voters = self.voters().count();
        self.failed.is_none()
            && self.silent_threads == 0
            && !self.owes_generation
            && (2 * served.count() > voters || (voters == 0 && self.down.is_empty()))
    }

    /// The replicas that vote. A learner may catch up for a long time, and no shard depends on it.
    fn voters(&self) -> impl Iterator<Item = &ShardReport> {
        self.shards.iter().filter(|report| !report.learner)
    }

    /// The shards that this node leads.
    pub(crate) fn led(&self) -> impl Iterator<Item = &ShardReport> {
        let leads = |it: &&ShardReport| it.led_by.as_ref() == Some(&self.node);
        self.shards.iter().filter(leads)
    }

    /// The reasons why the shards are not ready, one sentence each.
    pub(crate) fn problems(&self) -> Vec<String> {
        let mut why = Vec::new();
        if self.disk_hangs {
            why.push(
                "its disk is stalled and has written nothing for seconds: check the device, and \
                stop no other node meanwhile"
                    .to_owned(),
            );
        }
        if self.owes_generation {
            let untold = "a restore from a backup or an accepted data loss is not yet announced to \
                clients: if this persists in a cluster, stop all nodes, run \
                `chatctl inspect --restored` on each, and start them";
            why.push(untold.to_owned());
        }
        if let Some(failed) = &self.failed {
            why.push(format!("failed: {failed}"));
        }
        why.extend_from_slice(&self.corrupt);
        for down in &self.down {
            why.push(format!("shard {} is down: {}", down.shard, down.reason));
        }
        for report in &self.shards {
            if let Some(stopped) = &report.stopped {
                why.push(format!(
                    "shard {} stopped at log index {}: {stopped}",
                    report.shard, report.applied
                ));
            }
        }
        for report in &self.shards {
            if let Some(error) = report.transfer.as_ref().and_then(|it| it.error.as_ref()) {
                why.push(format!("shard {} cannot catch up: {error}", report.shard));
            }
        }
        let starting = self
            .voters()
            .filter(|report| !is_available(report, &self.node) && report.stopped.is_none())
            .count();
        if starting > 0 {
            why.push(format!(
                "{starting} of {} shards do not serve yet: they are starting or have no quorum",
                self.shards.len()
            ));
        }
        let behind = self
            .voters()
            .filter(|report| !report.caught_up && report.is_served(&self.node));
        let behind = behind.count();
        if behind > 0 {
            why.push(format!(
                "{behind} replicas have not caught up with their leaders yet"
            ));
        }
        if self.shards.iter().any(|report| !has_wal_space(report)) {
            why.push("the WAL has no free space for requests: check log.budget_bytes".to_owned());
        }
        if self.silent_threads > 0 {
            why.push(format!(
                "{} shard threads do not answer",
                self.silent_threads
            ));
        }
        why
    }

    /// Updates the gauges that are derived from the status.
    pub(super) fn show(&self, metrics: &Metrics) {
        let gauge = |value: u64| i64::try_from(value).unwrap_or(i64::MAX);
        let replicas = self
            .shards
            .iter()
            .map(|report| measured(report, &self.node));
        metrics.replication.set(replicas.collect());
        let learners = self.shards.iter().filter(|it| it.learner).count();
        metrics.moves.learners.set(gauge(learners as u64));
        let ahead_ms = self.shards.iter().map(|it| it.ids_ahead_ms).max();
        metrics.ids_ahead_ms.set(gauge(ahead_ms.unwrap_or(0)));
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

/// False once the WAL's budget has blocked the shard's requests for too long.
const fn has_wal_space(report: &ShardReport) -> bool {
    report.no_room_ms < NO_ROOM_MS
}

/// Whether the shard has a leader, or lost it so recently that requests just wait for the next.
fn is_available(report: &ShardReport, node: &str) -> bool {
    let changes_leader = report.leaderless_ms.is_some_and(|ms| ms < LEADER_CHANGE_MS);
    report.is_served(node) || (changes_leader && report.stopped.is_none())
}

fn measured(report: &ShardReport, own: &str) -> Replica {
    let follower = |(node, entries): (&String, &u64)| Follower {
        node: node.clone(),
        entries: *entries,
        bytes: report.lag_bytes.get(node).copied().unwrap_or_default(),
    };
    Replica {
        shard: report.shard,
        leads: report.led_by.as_deref() == Some(own),
        has_leader: report.led_by.is_some(),
        term: report.term,
        committed: report.committed,
        elections: report.elections,
        transfers: report.transfers,
        read_rounds: report.read_rounds,
        followers: report.lags.iter().map(follower).collect(),
    }
}

fn report(thread: u32, status: ShardStatus) -> ShardReport {
    let named = |(node, lag): (NodeId, u64)| (hexadecimal(node), lag);
    ShardReport {
        shard: status.shard.0,
        replica: format!("{:016x}", status.replica.0),
        thread,
        learner: status.learner,
        serves: status.serves,
        led_by: status.led_by.map(hexadecimal),
        leaderless_ms: status.leaderless_ms,
        lags: status.lags.into_iter().map(named).collect(),
        lag_bytes: status.lag_bytes.into_iter().map(named).collect(),
        elections: status.elections,
        transfers: status.transfers,
        read_rounds: status.read_rounds,
        caught_up: status.caught_up,
        term: status.term,
        level: status.level.0,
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
        ids_ahead_ms: status.ids_ahead_ms,
        segment_bytes: status.segment_bytes,
        stopped: status.stopped,
        transfer: status.transfer.map(|transfer| SnapshotTransfer {
            from: hexadecimal(transfer.from),
            total_bytes: transfer.total_bytes,
            received_bytes: transfer.received_bytes,
            error: transfer.error,
        }),
        throttled_bytes_per_second: status.throttled_bytes_per_second,
    }
}

fn hexadecimal(node: NodeId) -> String {
    format!("{:016x}", node.0)
}

#[cfg(test)]
mod tests {
    use chat_proto::ids::ReplicaId;

    use super::*;

    fn without_leader(leaderless_ms: Option<u64>) -> NodeStatus {
        let shard = ShardStatus {
            level: chatd_core::base::level::Level::INITIAL,
            replica: ReplicaId(1),
            leaderless_ms,
            caught_up: true,
            term: 1,
            last: 1,
            committed: 1,
            applied: 1,
            generation: 1,
            ..ShardStatus::default()
        };
        let (map, threads) = (ShardMap::even(1), vec![Some(vec![shard])]);
        NodeStatus::new(
            NodeId(1),
            &map,
            threads,
            Vec::new(),
            None,
            Conditions::default(),
        )
    }

    #[test]
    fn a_new_child_keeps_a_node_ready_only_before_its_first_leader() {
        for (shard, leaderless_ms, ready) in
            [(2, None, true), (1, None, false), (2, Some(1_000), false)]
        {
            let mut status = without_leader(leaderless_ms);
            status.shards[0].shard = shard;
            let status = status.with_new_children(Some(2));
            assert_eq!([status.ready, status.problems().is_empty()], [ready; 2]);
        }
    }

    #[test]
    fn a_leader_change_keeps_a_node_ready_but_an_outage_or_a_start_does_not() {
        for (leaderless_ms, ready) in [(Some(999), true), (Some(1_000), false), (None, false)] {
            let status = without_leader(leaderless_ms);
            assert_eq!(status.ready, ready, "{leaderless_ms:?}");
            assert_eq!(status.serves_most(), ready);
            assert_eq!(status.problems().is_empty(), ready);
        }
    }
}
