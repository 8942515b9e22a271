//! The leader's part of compaction and retention: it proposes the next step whenever the runs or
//! the limits have changed, and on a timer while an age limit is set.

use chat_proto::ids::ShardId;

use super::Leading;
use crate::base::level::Feature;
use crate::replication::placement::map::SYSTEM;
use crate::replication::store::{ShardStore, Unreadable};
use crate::rpc::between_shards::ShardPayload;
use crate::rpc::between_shards::size::SizeReport;
use crate::runtime::compaction::{Layout, Retention, Step};
use crate::runtime::interface::Effect;
use crate::runtime::replica_state::ReplicaState;
use crate::runtime::shared::Shared;
use crate::schema::command::Command;
use crate::schema::command::split::DivideQueues;
use crate::schema::rows::progress;
use crate::schema::settings::RETENTION_PAUSED;
use crate::shard::leader::tail_cache::CACHED_MS;
use crate::shard::message_id;

/// How soon a check is repeated that had to wait, or whose proposal Raft or the WAL refused.
const RETRY_MS: u64 = 100;
/// The most layouts read per poll. Each reads a block of every segment, and a failover makes hundreds of new leaders.
const LAYOUTS_PER_POLL: usize = 32;
/// The most bytes in the entry of a plan.
const PLAN_BYTES: usize = 2_048;

impl<S: ShardStore> ReplicaState<S> {
    /// Updates the leader's state after a Merge or an Expire was applied.
    pub(crate) fn compaction_applied(&mut self, shared: &mut Shared) -> Result<(), Unreadable> {
        self.layout_version += 1;
        shared
            .effects()
            .push(Effect::MergePlanned { shard: self.id });
        self.hide_expired()
    }
}

impl<S: ShardStore> Leading<'_, S> {
    pub(super) fn report_size(&mut self, shared: &mut Shared) {
        if let Some(report) = self.leader.share.take_due_report(shared.now.mono_ms) {
            shared.send_to_shard(self.state.id, SYSTEM, ShardPayload::Size(report));
        }
    }

    /// On shard 0, answers a shard's size report with its share of the retention size.
    pub(super) fn size_reported(&mut self, shared: &mut Shared, from: ShardId, report: SizeReport) {
        let map = &shared.settings.map;
        if report.epoch == map.epoch {
            let bytes = self
                .leader
                .sizes
                .answer(shared.now.mono_ms, map.count(), from, report);
            shared.send_to_shard(SYSTEM, from, ShardPayload::Share(report, bytes));
        }
    }

    pub(super) fn take_share(&mut self, shared: &Shared, report: &SizeReport, bytes: u64) {
        if self.leader.share.answered(report, bytes) {
            self.leader.planner.retry_at(shared.now.mono_ms);
        }
    }

    /// Proposes the next step of compaction or retention, if one is due.
    pub(super) fn plan_compaction(&mut self, shared: &mut Shared) -> Result<(), Unreadable> {
        let hold = self.compaction_hold(shared);
        let Some(settings) = self
            .state
            .settings
            .as_ref()
            .filter(|it| it.level().has(Feature::Compaction))
        else {
            return Ok(());
        };
        let awaits_pause = settings.revision < shared.settings.expiry_needs_revision;
        let retention = Retention::of(settings).paused_if(awaits_pause);
        let now = shared.now;
        let planner = &mut self.leader.planner;
        let limit_bytes = settings.retention_bytes & !RETENTION_PAUSED;
        let has_share = limit_bytes > 0
            && self.state.id != SYSTEM
            && settings.level().has(Feature::TotalRetention);
        // Finalization changes the rule, and a changed rule needs a check just like a new limit.
        let rule = retention.with_share(if has_share { limit_bytes } else { 0 });
        if !planner.begin_check(now.mono_ms, self.state.layout_version, rule) {
            return Ok(());
        }
        if shared.layouts_read >= LAYOUTS_PER_POLL {
            planner.retry_at(now.mono_ms + RETRY_MS);
            return Ok(());
        }
        shared.layouts_read += 1;
        let store = self.state.replica.store();
        if !planner.has_clock() {
            let newest = message_id::highest(store)?;
            planner.start_clock(now, (newest.0 > 0).then(|| newest.unix_ms()));
        }
        let steady_ms = planner.steady_ms(now);
        if planner.awaits_proposal(progress::progress(store)?.number) {
            return Ok(());
        }
        let layout = Layout::read(store, store.runs(), store.flushed())?;
        let (layout, dry_run) = layout
            .holding(hold)
            .skipping_clean_runs(store, self.state.findings)?;
        let shard = self.state.id;
        shared
            .effects()
            .extend(dry_run.map(|request| Effect::DryRun { shard, request }));
        let report = has_share.then(|| SizeReport {
            epoch: settings.epoch,
            limit_bytes,
            size: layout.size(),
        });
        let retention = retention.with_share(self.leader.share.measured(report).unwrap_or(0));
        if layout.expiring_bytes(retention, steady_ms) > 0 {
            // The runs may still be too young to expire.
            planner.retry_at(now.mono_ms + CACHED_MS);
        }
        let (number, command, frees_space) = match layout.next_step(
            shared.settings.compaction,
            retention,
            steady_ms,
            now.unix_ms,
        ) {
            None => return Ok(()),
            Some(Step::Flush) => {
                self.leader.flush.want(&self.state.flushes);
                return Ok(());
            }
            // Repeating this step does no harm, so it has no number.
            Some(Step::DivideQueues) => (0, Command::DivideQueues(DivideQueues {}), false),
            Some(Step::Expire(expire)) => (expire.number, Command::Expire(expire), true),
            Some(Step::Purge(merge)) => (merge.number, Command::Merge(merge), true),
            Some(Step::Merge(merge)) if hold.delays(&merge) => return Ok(()),
            Some(Step::Merge(merge)) => (merge.number, Command::Merge(merge), false),
        };
        let may_propose = frees_space || shared.wal_space.fits_beside_requests(PLAN_BYTES);
        let epoch = shared.settings.map.epoch;
        let proposals = &mut self.leader.proposals;
        if may_propose
            && proposals.propose_alone(self.state, &command, now, epoch, &mut shared.wal_space)
        {
            planner.proposed(number);
        } else {
            planner.retry_at(now.mono_ms + RETRY_MS);
        }
        Ok(())
    }
}
