//! The leaders' part of a doubling. Shard 0 runs the [`coordinator`], and every other shard carries out its
//! orders. A lost message does no harm: leaders repeat their reports, and an outdated report is answered with the
//! current order.

use super::Leading;
use crate::base::level::Feature;
use crate::base::plant::is_planted;
use crate::replication::placement::map::SYSTEM;
use crate::replication::store::{ShardStore, Unreadable};
use crate::replication::topology::split::{SplitStep, Stage};
use crate::rpc::between_shards::ShardPayload;
use crate::rpc::capacity::SizeLimit;
use crate::runtime::shared::Shared;
use crate::runtime::split::coordinator::MAX_PAUSE_MS;
use crate::schema::command::Command;
use crate::schema::command::split::{Split, SplitReport};
use crate::schema::settings::seal::{Phase, SplitOrder};
use crate::shard::{settings, split, topology};

/// How often a leader reports while writes are paused or about to be, and at other times of a split.
const PAUSED_INTERVAL_MS: u64 = 100;
const INTERVAL_MS: u64 = 500;
/// A shard whose oldest outbox entry has waited this long is not expected to drain in time.
const MAX_OUTBOX_AGE_MS: u64 = 1_000;

impl<S: ShardStore> Leading<'_, S> {
    /// Proposes the shard's Split once the node's map has doubled.
    pub(super) fn propose_split(&mut self, shared: &mut Shared) {
        let own = self.state.settings.as_ref().map(|it| it.epoch);
        let of_node = shared.settings.map.epoch;
        let Some(own) = own.filter(|it| *it != of_node) else {
            return;
        };
        self.leader.split.due_ms = Some(shared.now.mono_ms + PAUSED_INTERVAL_MS);
        if own < of_node && self.leader.split.proposed_at <= self.state.applied {
            self.leader.split.proposed_at =
                self.propose_at_once(shared, &Split { epoch: own + 1 }.into());
        }
    }

    /// Returns the log index of the entry, or 0 if Raft has refused it.
    fn propose_at_once(&mut self, shared: &mut Shared, command: &Command) -> u64 {
        let now = shared.now;
        let epoch = shared.settings.map.epoch;
        if self.leader.proposals.propose_alone(
            self.state,
            command,
            now,
            epoch,
            &mut shared.wal_space,
        ) {
            self.state.replica.positions().0
        } else {
            0
        }
    }

    pub(super) fn advance_split(&mut self, shared: &mut Shared) -> Result<(), Unreadable> {
        if self.state.id == SYSTEM {
            return self.coordinate(shared);
        }
        if matches!(shared.split_stage(), Stage::Preparing | Stage::Splitting)
            || self.is_paused(shared)
        {
            return self.follow_order(shared);
        }
        self.leader.split.due_ms = None;
        Ok(())
    }

    fn committed_order(&self) -> Option<SplitOrder> {
        self.state.settings.as_ref()?.seal.as_deref().copied()
    }

    fn newest_order(&self) -> SplitOrder {
        let received = self.leader.split.order;
        self.committed_order()
            .filter(|it| it.is_after(&received))
            .unwrap_or(received)
    }

    pub(super) fn take_order(
        &mut self,
        shared: &Shared,
        order: SplitOrder,
    ) -> Result<(), Unreadable> {
        let is_new =
            order.epoch == shared.settings.map.epoch && order.is_after(&self.newest_order());
        if !is_new || !self.state.level().has(Feature::Doubling) {
            return Ok(());
        }
        let pauses = matches!(order.phase(), Phase::Pause | Phase::Seal);
        if pauses {
            self.propose_acks_now(shared)?;
        }
        let split = &mut self.leader.split;
        (split.order, split.ordered_at) = (order, self.state.applied);
        split.paused_until_ms = if pauses {
            shared.now.mono_ms + MAX_PAUSE_MS
        } else {
            0
        };
        Ok(())
    }

    fn follow_order(&mut self, shared: &mut Shared) -> Result<(), Unreadable> {
        let now_ms = shared.now.mono_ms;
        let is_paused = self.is_paused(shared);
        let order = SplitOrder {
            epoch: shared.settings.map.epoch,
            ..self.newest_order()
        };
        let is_due = self.leader.split.due_ms.is_none_or(|it| it <= now_ms);
        if is_paused {
            self.hurry_outboxes(shared);
            if is_due {
                self.leader.outbox.count_marks(now_ms);
            }
        }
        let report = self.carry_out(shared, order)?;
        if self.leader.split.reported.replace(report) != Some(report) || is_due {
            let interval_ms = if order.phase() == Phase::Serve {
                INTERVAL_MS
            } else {
                PAUSED_INTERVAL_MS
            };
            self.leader.split.due_ms = Some(now_ms + interval_ms);
            shared.send_to_shard(self.state.id, SYSTEM, ShardPayload::SplitReport(report));
        }
        Ok(())
    }

    fn carry_out(
        &mut self,
        shared: &mut Shared,
        order: SplitOrder,
    ) -> Result<SplitReport, Unreadable> {
        let mut report = SplitReport {
            order,
            ..SplitReport::default()
        };
        if self.state.applied < self.leader.split.seal_at {
            return Ok(report);
        }
        let has_entries = !self.leader.outbox.is_drained() && !is_planted!(SealsBeforeDrain);
        let is_drained = self.is_paused(shared) && !has_entries && self.leader.proposals.is_idle();
        let replica = &self.state.replica;
        match order.phase() {
            Phase::Seal if self.committed_order() == Some(order) => {
                report.is_done = !replica.has_pending_change();
                report.placement_revision =
                    settings::placed(replica.store())?.map_or(0, |it| it.revision);
            }
            phase if self.is_sealed() || phase == Phase::Seal && is_drained => {
                self.leader.split.seal_at = self.propose_at_once(shared, &order.into());
            }
            Phase::Seal => report.has_refilled = has_entries,
            Phase::Pause => report.is_done = is_drained,
            Phase::Flush if replica.store().flushed() < self.leader.split.ordered_at => {
                self.leader.flush.want(&self.state.flushes)
            }
            Phase::Flush => {
                report.is_done = true;
                if self.state.level().has(Feature::SplitChecks) {
                    report.flush_index = self.leader.split.ordered_at;
                }
            }
            Phase::Serve => {
                let is_recent = |since_ms| shared.now.mono_ms < since_ms + MAX_OUTBOX_AGE_MS;
                report.is_done = self.leader.outbox.depth().1.is_none_or(is_recent)
                    && replica.behind().is_empty();
            }
        }
        Ok(report)
    }

    fn coordinate(&mut self, shared: &mut Shared) -> Result<(), Unreadable> {
        let state = &mut self.leader.split;
        let now_ms = shared.now.mono_ms;
        let is_running = shared.split_stage() != Stage::Ended;
        state.due_ms = is_running.then_some(now_ms + PAUSED_INTERVAL_MS);
        // No order may leave while the entry that doubles the map could still commit.
        if !is_running && state.coordinator.is_none() || self.state.applied < state.proposed_at {
            return Ok(());
        }
        let store = self.state.replica.store();
        if state.topology.is_none() {
            state.topology = topology::read(store)?.map(Box::new);
        }
        // After a data loss, the node's copy is newer, and soon replaces the stored one.
        let cached = shared.topology.as_ref().map_or(0, |it| it.revision);
        let Some(topology) = state.topology.as_ref().filter(|it| it.revision >= cached) else {
            return Ok(());
        };
        let coordinator = state.coordinator.get_or_insert_default();
        let retention_bytes = self
            .state
            .settings
            .as_ref()
            .map_or(0, |it| it.retention_bytes);
        coordinator.size_limit = SizeLimit::new(self.state.level(), retention_bytes);
        let next = coordinator.advance(now_ms, topology, split::obstacle(store)?);
        for (shard, order) in coordinator.take_orders() {
            shared.send_to_shard(SYSTEM, shard, ShardPayload::SplitOrder(order));
        }
        if coordinator.precedence.take_request() && self.state.level().has(Feature::SplitChecks) {
            for shard in topology.map().shards() {
                shared.send_to_shard(SYSTEM, shard, ShardPayload::SplitThrottle);
            }
        }
        if let Some(next) = next {
            let step = SplitStep {
                revision: topology.revision,
                next,
            };
            self.leader.split.proposed_at = self.propose_at_once(shared, &step.into());
        }
        Ok(())
    }
}
