//! The leader's part of compaction and retention: it proposes the next step whenever the runs or
//! the limits have changed, and on a timer while an age limit is set.

use crate::{
    command::{Command, split::DivideQueues},
    compaction::{CACHED_MS, Layout, Retention, Step},
    host::{
        interface::Effect, leader::Leading, multi_raft::replica_state::ReplicaState, shared::Shared,
    },
    level::Feature,
    shard::compaction,
    store::{ShardStore, Unreadable},
};

/// How soon a check is repeated that had to wait, or whose proposal Raft or the WAL refused.
const RETRY_MS: u64 = 100;
/// A layout takes a block of every segment, and after a failover hundreds of new leaders need theirs.
const LAYOUTS_PER_POLL: usize = 32;
/// The most that the entry of a plan takes.
const PLAN_BYTES: usize = 2_048;

impl<S: ShardStore> ReplicaState<S> {
    /// A Merge or an Expire was applied.
    pub(in crate::host) fn compaction_applied(
        &mut self,
        shared: &mut Shared,
    ) -> Result<(), Unreadable> {
        self.layout_version += 1;
        shared.effects.push(Effect::MergePlanned { shard: self.id });
        self.hide_expired()
    }
}

impl<S: ShardStore> Leading<'_, S> {
    /// Proposes the next step of compaction or retention, if one is due.
    pub(in crate::host) fn plan_compaction(
        &mut self,
        shared: &mut Shared,
    ) -> Result<(), Unreadable> {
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
        let (retention, now) = (Retention::of(settings).paused_if(awaits_pause), shared.now);
        let planner = &mut self.leader.planner;
        if !planner.begin_check(now.mono_ms, self.state.layout_version, retention) {
            return Ok(());
        }
        if shared.layouts_read >= LAYOUTS_PER_POLL {
            planner.retry_at(now.mono_ms + RETRY_MS);
            return Ok(());
        }
        shared.layouts_read += 1;
        let (store, steady_ms) = (self.state.replica.store(), planner.steady_ms(now));
        if planner.awaits_proposal(compaction::progress(store)?.number) {
            return Ok(());
        }
        let layout = Layout::read(store, store.runs(), store.flushed())?;
        let (layout, dry_run) = layout
            .holding(hold)
            .skipping_clean_runs(store, self.state.findings)?;
        let shard = self.state.id;
        shared
            .effects
            .extend(dry_run.map(|request| Effect::DryRun { shard, request }));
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
