//! Decides the orders and the steps of a split from the reports of shards and replicas.
//!
//! Invariants:
//! - Any order other than the first one of an attempt comes from the one leader that has committed that attempt.
//! - The map doubles only while all shards are sealed by the newest order.

use std::collections::{BTreeMap, BTreeSet};

use chat_proto::ids::ShardId;

use super::precedence::Precedence;
use crate::base::plant::is_planted;
use crate::replication::topology::split::{SplitProgress, Stage};
use crate::replication::topology::{Member, ShardPlacement, Topology};
use crate::rpc::capacity::{Capacity, SizeLimit};
use crate::schema::command::split::SplitReport;
use crate::schema::settings::seal::{Phase, SplitOrder};

/// A pause that lasts this long is aborted.
pub(crate) const MAX_PAUSE_MS: u64 = 3_000;
/// A split gives up after this many aborted pauses in a row. The pauses are `RETRY_MS` apart.
const MAX_ABORTS: usize = 3;
const RETRY_MS: u64 = 10_000;
/// A split gives up if the cluster is unhealthy or behind for this long. Backups and moves do not count.
const MAX_WAIT_MS: u64 = 10 * 60_000;
/// An attempt waits this long for the flushes of followers. The pause needs only a quorum, so a slow one must not prevent it.
const MAX_FLUSH_WAIT_MS: u64 = 5_000;
/// A report that is older than this says nothing about the health of its sender.
const REPORT_AGE_MS: u64 = 2_000;
/// The shortest interval between changes of the progress, because every node stores each change.
const PROGRESS_INTERVAL_MS: u64 = 2_000;

/// The soft state of shard 0's leader during a split.
#[derive(Debug, Default)]
pub(crate) struct Coordinator {
    order: SplitOrder,
    /// The shards that are to be sent the order.
    outdated: BTreeSet<ShardId>,
    /// The attempt that was under way when this leader took over. Its predecessor may have given orders in it.
    inherited: Option<u64>,
    /// The last report of each shard, and the attempt for which each replica was ready, with their times.
    shards: BTreeMap<ShardId, (SplitReport, u64)>,
    replicas: BTreeMap<(ShardId, u64), (u64, u64)>,
    /// The last capacity that was reported for each replica. Nodes report none below feature level 6.
    capacities: BTreeMap<(ShardId, u64), Capacity>,
    pub(crate) size_limit: SizeLimit,
    pub(crate) precedence: Precedence,
    /// Since when the attempt has waited, or the writes have been paused.
    since_ms: u64,
    /// When the attempt first ordered a flush since the last backup or move.
    flush_ordered_ms: Option<u64>,
    /// The time of the previous call of `advance`.
    advanced_ms: u64,
    /// The attempts whose pauses were aborted.
    aborted: BTreeSet<u64>,
    retry_ms: u64,
    next_progress_ms: u64,
}

/// How many of the shards or replicas that a stage needs have finished, and what the first unfinished one lacks.
#[derive(Default)]
struct Tally {
    done: u32,
    total: u32,
    missing: Option<String>,
}

impl Tally {
    fn count(&mut self, is_done: bool, reason: impl FnOnce() -> String) {
        self.total += 1;
        if is_done {
            self.done += 1;
        } else {
            self.missing.get_or_insert_with(reason);
        }
    }
}

impl Coordinator {
    pub(crate) fn shard_reported(&mut self, now_ms: u64, shard: ShardId, report: SplitReport) {
        // A shard answers an order only if that changes its report, so this cannot loop.
        if report.order != self.order {
            self.outdated.insert(shard);
        }
        self.shards.insert(shard, (report, now_ms));
    }

    pub(crate) fn replica_reported(
        &mut self,
        now_ms: u64,
        shard: ShardId,
        attempt: u64,
        replica: u64,
    ) {
        self.replicas.insert((shard, replica), (attempt, now_ms));
    }

    pub(crate) fn capacity_reported(&mut self, now_ms: u64, shard: ShardId, capacity: Capacity) {
        self.replica_reported(now_ms, shard, capacity.attempt, capacity.replica);
        self.capacities.insert((shard, capacity.replica), capacity);
    }

    pub(crate) fn take_orders(&mut self) -> impl Iterator<Item = (ShardId, SplitOrder)> {
        std::mem::take(&mut self.outdated)
            .into_iter()
            .map(|shard| (shard, self.order))
    }

    /// Returns the state that shard 0 has to commit next. `topology` is the applied one, with no step in flight.
    pub(crate) fn advance(
        &mut self,
        now_ms: u64,
        topology: &Topology,
        obstacle: Option<&str>,
    ) -> Option<SplitProgress> {
        let split = topology.split_progress();
        let map = topology.map();
        let stage = split.stage();
        let attempt = split.attempt;
        let elapsed_ms = now_ms - std::mem::replace(&mut self.advanced_ms, now_ms);
        if other_work(topology, obstacle).is_some() {
            self.since_ms += elapsed_ms;
            self.flush_ordered_ms = None;
        }
        if (self.order.epoch, self.order.attempt) != (map.epoch, attempt) {
            self.order = SplitOrder {
                epoch: map.epoch,
                attempt,
                ..SplitOrder::default()
            };
            self.outdated.extend(map.shards());
            self.replicas.retain(|_, (of, _)| *of >= attempt);
            self.capacities.retain(|_, it| it.attempt >= attempt);
            self.precedence.begin_attempt();
            self.flush_ordered_ms = None;
            (self.since_ms, self.next_progress_ms) = (now_ms, now_ms + PROGRESS_INTERVAL_MS);
        }
        if obstacle.is_some() {
            self.precedence.backup_runs(now_ms);
        }
        // A shard knows a later attempt if this leader is deposed, or if shard 0 has lost data.
        let reported = self
            .shards
            .values()
            .map(|(it, _)| it.order.attempt)
            .fold(attempt, u64::max);
        let is_inherited = *self.inherited.get_or_insert(attempt) == attempt;
        if reported > attempt || is_inherited && stage == Stage::Preparing {
            return Some(SplitProgress {
                attempt: reported + 1,
                ..split
            });
        }
        if stage != Stage::Preparing {
            self.aborted.clear();
            self.precedence.renew_budget();
        }
        let (tally, next) = match stage {
            Stage::Ended => return None,
            Stage::Preparing if matches!(self.order.phase(), Phase::Serve | Phase::Flush) => {
                return self.prepare(now_ms, topology, obstacle);
            }
            Stage::Preparing => return self.drain(now_ms, topology, obstacle),
            Stage::Splitting => (self.count_children(topology), Stage::Trimming),
            Stage::Trimming if split.target > map.count().into() => {
                (self.count_replicas(now_ms, topology), Stage::Preparing)
            }
            Stage::Trimming => (self.count_replicas(now_ms, topology), Stage::Ended),
        };
        if tally.missing.is_none() {
            return Some(split.next(next));
        }
        self.progress(now_ms, &split, tally)
    }

    fn progress(
        &mut self,
        now_ms: u64,
        old: &SplitProgress,
        tally: Tally,
    ) -> Option<SplitProgress> {
        let new = SplitProgress {
            done: tally.done,
            total: tally.total,
            reason: tally.missing?,
            ..*old
        };
        if now_ms < self.next_progress_ms || new == *old {
            return None;
        }
        self.next_progress_ms = now_ms + PROGRESS_INTERVAL_MS;
        Some(new)
    }

    fn give_order(&mut self, topology: &Topology, phase: Phase) {
        self.order.round += 1;
        self.order.set_phase(phase);
        self.outdated.extend(topology.map().shards());
    }

    /// Waits until the pause can be expected to be short, and then begins it.
    fn prepare(
        &mut self,
        now_ms: u64,
        topology: &Topology,
        obstacle: Option<&str>,
    ) -> Option<SplitProgress> {
        if now_ms < self.retry_ms {
            return None;
        }
        let split = topology.split_progress();
        let mut tally = self.count_replicas(now_ms, topology);
        tally.missing = other_work(topology, obstacle)
            .or(tally.missing)
            .or_else(|| self.shortage(topology))
            .or_else(|| self.retention_objection(topology));
        if tally.missing.is_none() {
            self.precedence
                .schedule_throttle(now_ms, !self.aborted.is_empty());
        } else if self.order.phase() == Phase::Flush {
            self.give_order(topology, Phase::Serve);
        }
        self.count_shards(now_ms, topology, &mut tally);
        match (&tally.missing, self.order.phase()) {
            (Some(reason), _) if now_ms >= self.since_ms + MAX_WAIT_MS => {
                let reason = format!(
                    "the cluster was not ready within {} minutes: {reason}",
                    MAX_WAIT_MS / 60_000
                );
                return Some(SplitProgress {
                    reason,
                    ..split.next(Stage::Ended)
                });
            }
            (Some(_), _) => {}
            (None, Phase::Serve) => {
                self.flush_ordered_ms.get_or_insert(now_ms);
                self.give_order(topology, Phase::Flush);
            }
            (None, _) => {
                self.since_ms = now_ms;
                self.give_order(topology, Phase::Pause);
            }
        }
        self.progress(now_ms, &split, tally)
    }

    /// Leads the paused shards to their seals, or aborts.
    fn drain(
        &mut self,
        now_ms: u64,
        topology: &Topology,
        obstacle: Option<&str>,
    ) -> Option<SplitProgress> {
        let split = topology.split_progress();
        let mut tally = Tally::default();
        if let Some(reason) =
            other_work(topology, obstacle).or_else(|| self.retention_objection(topology))
        {
            return Some(SplitProgress {
                reason,
                ..split.next(Stage::Preparing)
            });
        }
        self.count_shards(now_ms, topology, &mut tally);
        // A shard may have replaced a replica since the pause began.
        let missing = tally
            .missing
            .or_else(|| self.count_replicas(0, topology).missing);
        match (
            missing.filter(|_| !is_planted!(DoublesBeforeAllSeals) || tally.done == 0),
            self.order.phase(),
        ) {
            (None, Phase::Seal) => {
                let is_sealed = |it| matches!(self.shards.get(&it), Some((report, _)) if report.order == self.order && report.is_done);
                debug_assert!(
                    topology.map().shards().all(is_sealed),
                    "a shard is not sealed"
                );
                return Some(split.next(Stage::Splitting));
            }
            (None, _) => self.give_order(topology, Phase::Seal),
            (Some(reason), _) if now_ms >= self.since_ms + MAX_PAUSE_MS => {
                self.aborted.insert(split.attempt);
                self.retry_ms = now_ms + RETRY_MS;
                let aborts = self.aborted.len();
                let reason = format!(
                    "pause {aborts} of {MAX_ABORTS} was aborted after {} s: {reason}",
                    MAX_PAUSE_MS / 1_000
                );
                let stage = if aborts < MAX_ABORTS {
                    Stage::Preparing
                } else {
                    Stage::Ended
                };
                return Some(SplitProgress {
                    reason,
                    ..split.next(stage)
                });
            }
            // The destination of a late outbox entry may be sealed already.
            _ if self
                .shards
                .values()
                .any(|(it, _)| it.order == self.order && it.has_refilled) =>
            {
                self.give_order(topology, Phase::Pause)
            }
            _ => {}
        }
        None
    }

    /// What the voters of a shard have last reported.
    fn capacities_of(
        &self,
        shard: u16,
        placed: &ShardPlacement,
    ) -> impl Iterator<Item = &Capacity> {
        let voters = placed.reported.voters.iter();
        voters.filter_map(move |it| self.capacities.get(&(ShardId(shard), it.replica)))
    }

    /// Why retention could delete messages after the next doubling.
    fn retention_objection(&self, topology: &Topology) -> Option<String> {
        let largest = topology.numbered_shards().skip(1).map(|(shard, placed)| {
            let reports = self.capacities_of(shard, placed);
            reports.map(|it| it.doubled_bytes).max()
        });
        self.size_limit
            .objection(2 * u32::from(topology.map().count()), largest.sum())
    }

    /// What a node lacks for the next doubling.
    fn shortage(&self, topology: &Topology) -> Option<String> {
        let mut nodes: BTreeMap<u64, Capacity> = BTreeMap::new();
        for (shard, placed) in topology.numbered_shards() {
            for voter in &placed.reported.voters {
                if let Some(own) = self.capacities.get(&(ShardId(shard), voter.replica)) {
                    let sum = nodes.entry(voter.node);
                    sum.and_modify(|it| it.needed_bytes += own.needed_bytes)
                        .or_insert(*own);
                }
            }
        }
        let doubled = 2 * u32::from(topology.map().count());
        nodes.into_iter().find_map(|(node, it)| {
            let lack = if it.max_shards < doubled {
                format!("cannot run {doubled} shards: raise its memory limit, its WAL's size or `compaction.bytes_per_second`")
            } else if it.free_bytes < it.needed_bytes {
                let mib = (it.needed_bytes - it.free_bytes).div_ceil(1 << 20);
                format!("lacks {mib} MiB of disk space for {doubled} shards: enlarge its volume")
            } else {
                return None;
            };
            let name = topology.member(node).map_or("removed", Member::name);
            Some(format!("node {node:016x} ({name}) {lack}"))
        })
    }

    /// Counts the shards that have carried out the order.
    fn count_shards(&self, now_ms: u64, topology: &Topology, tally: &mut Tally) {
        let phase = self.order.phase();
        let awaits_followers = self
            .flush_ordered_ms
            .is_some_and(|ms| now_ms < ms + MAX_FLUSH_WAIT_MS);
        for (shard, placed) in topology.numbered_shards().skip(1) {
            let report = self
                .shards
                .get(&ShardId(shard))
                .filter(|(it, ms)| it.order == self.order && now_ms < ms + REPORT_AGE_MS);
            let is_done = report.is_some_and(|(it, _)| {
                let mut voters = self.capacities_of(shard, placed);
                it.is_done
                    && (!awaits_followers || voters.all(|voter| voter.flushed >= it.flush_index))
                    && (phase != Phase::Seal || it.placement_revision == placed.reported.revision)
            });
            tally.count(is_done, || match phase {
                _ if report.is_none() => format!("no leader of shard {shard} answers"),
                Phase::Serve => format!("shard {shard} has an outbox backlog or a lagging replica"),
                Phase::Flush => format!("a replica of shard {shard} has not finished its flush"),
                Phase::Pause | Phase::Seal => format!("shard {shard} has not drained its outboxes"),
            });
        }
    }

    fn count_children(&self, topology: &Topology) -> Tally {
        let map = topology.map();
        let mut tally = Tally::default();
        for child in map.shards().skip(map.len() / 2) {
            let serves = self
                .shards
                .get(&child)
                .is_some_and(|(it, _)| it.order.epoch == map.epoch);
            tally.count(serves, || {
                format!("the new shard {child} has no leader yet")
            });
        }
        tally
    }

    /// Counts the voters that have finished the stage. Before a doubling, each also needs an empty child replica.
    fn count_replicas(&self, now_ms: u64, topology: &Topology) -> Tally {
        let count = topology.map().count();
        let mut tally = Tally::default();
        let is_trimming = topology.split_stage() == Stage::Trimming;
        for (shard, placed) in topology.numbered_shards().skip(1) {
            for voter in &placed.reported.voters {
                let is_ready = |shard| {
                    self.replicas
                        .get(&(ShardId(shard), voter.replica))
                        .is_some_and(|(attempt, ms)| {
                            *attempt == self.order.attempt
                                && (is_trimming || now_ms < ms + REPORT_AGE_MS)
                        })
                };
                tally.count(
                    is_ready(shard) && (is_trimming || is_ready(shard + count)),
                    || {
                        let lack = if is_trimming {
                            "has not finished trimming"
                        } else {
                            "is down, behind or short of disk space"
                        };
                        let name = topology.member(voter.node).map_or("removed", Member::name);
                        format!(
                            "the replica of shard {shard} on node {:016x} ({name}) {lack}",
                            voter.node
                        )
                    },
                );
            }
        }
        tally
    }
}

/// The work that has to end before the map can double.
fn other_work(topology: &Topology, obstacle: Option<&str>) -> Option<String> {
    let moving = || {
        topology
            .moves()
            .first()
            .map(|it| format!("a replica of shard {} is moving", it.shard))
    };
    obstacle.map(str::to_owned).or_else(moving)
}

#[cfg(test)]
mod tests;
