//! Chooses a leader's next step. Steps that free disk space go before ordinary merges.

use std::ops::Range;

use super::layout::{Layout, bytes};
use super::retention::Retention;
use super::tiers::{self, Limits};
use crate::schema::command::compaction::{Expire, Merge};
use crate::shard::compaction::MAX_INPUTS;

/// A purge may always rewrite this many bytes of earlier survivors.
const MIN_REWRITE_BYTES: u64 = 1 << 20;

/// What the leader does next.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Step {
    Merge(Merge),
    /// A merge of expired runs.
    Purge(Merge),
    Expire(Expire),
    Flush,
    DivideQueues,
}

impl Layout {
    /// What the leader proposes next, if anything. Ages are measured against `steady_ms`, and
    /// `clock_ms` is the time that a flush would record.
    pub(crate) fn next_step(
        &self,
        limits: Limits,
        retention: Retention,
        steady_ms: u64,
        clock_ms: u64,
    ) -> Option<Step> {
        // An earlier leader has planned with runs that this replica has not written yet.
        if self.flushed < self.progress.planned_through {
            return None;
        }
        if self.erasure.wants_flush() {
            return Some(Step::Flush);
        }

        if let Some(rewrite) = self.next_rewrite().filter(|it| !self.hold.delays(it)) {
            return Some(Step::Merge(rewrite));
        }
        let number = self.progress.number + 1;
        let merge = |window: Range<usize>| {
            let inputs = self.planned[window].iter().map(|run| run.id.into());
            let inputs = inputs.collect();
            Merge {
                number,
                inputs,
                rewrite_through: 0,
                trims: false,
            }
        };
        // A purge has a fixed cost, so a leader that is behind lets the next one grow. Only the age
        // limit goes on hiding runs meanwhile.
        let mut plans = self.pending.iter().map(|pending| &pending.plan);
        let is_purging = plans.any(|plan| plan.expire_ids_before_ms.is_some());
        if !is_purging
            && !self.hold.delays_purges
            && let Some(window) = self.purge()
        {
            return Some(Step::Purge(merge(window)));
        }
        let enforced = if is_purging {
            retention.age_only()
        } else {
            retention
        };
        if let Some(expire) = self.expire(enforced, steady_ms) {
            return Some(Step::Expire(expire));
        }
        if self.trimming.has_undivided_queues {
            return Some(Step::DivideQueues);
        }
        if let Some(step) = self.trimming_step() {
            return Some(step);
        }
        if let Some(window) = self.ordinary_merge(limits, retention) {
            return Some(Step::Merge(merge(window)));
        }
        let awaits_flush = self.flushed < self.progress.expired_at;
        (awaits_flush || self.needs_dating(retention, clock_ms)).then_some(Step::Flush)
    }

    /// Trims one run at a time, so that retention keeps its granularity. It waits for a backup even on a full
    /// disk, because it frees nothing while the sibling shares the files.
    fn trimming_step(&self) -> Option<Step> {
        // Trimming an expired run counts as its purge, so those of the older runs must be planned first.
        if self.hold.delays_trimming || self.purge().is_some() {
            return None;
        }
        if self.flushed < self.trimming.split_at {
            return Some(Step::Flush);
        }
        let next = self
            .planned
            .iter()
            .position(|run| self.trimming.needs(run.id.position))?;
        let inputs = self.first_alone(&self.planned[next..])?;
        (inputs[0].id.position > self.hold.through).then(|| {
            Step::Merge(Merge {
                number: self.progress.number + 1,
                inputs: inputs.iter().map(|run| run.id.into()).collect(),
                rewrite_through: 0,
                trims: true,
            })
        })
    }

    /// The oldest runs that still hold hidden rows. Earlier survivors join them up to a bound,
    /// which removes overwritten state and the outbox entries that have been confirmed since.
    fn purge(&self) -> Option<Range<usize>> {
        let mut start = self.count_through(self.progress.purged_through);
        let end = self.visible().start.min(start + MAX_INPUTS);
        let mut allowance = MIN_REWRITE_BYTES.max(2 * bytes(&self.planned[start..end]));
        while start < end
            && end - start < MAX_INPUTS
            && let Some(earlier) = self.planned[..start].last()
            && self.is_stored(earlier.id)
            && let Some(left) = allowance.checked_sub(earlier.bytes)
        {
            (start, allowance) = (start - 1, left);
        }
        (start < end).then_some(start..end)
    }

    /// A merge on either side of the retention low-water mark. Only stored runs qualify, because the size of a pending
    /// output is an estimate.
    fn ordinary_merge(&self, limits: Limits, retention: Retention) -> Option<Range<usize>> {
        let mut bytes_from = vec![0; self.planned.len() + 1];
        for (at, run) in self.planned.iter().enumerate().rev() {
            bytes_from[at] = bytes_from[at + 1] + run.bytes;
        }
        let choose = |side: Range<usize>, retention: Retention| {
            let absolute = |it: Range<usize>| side.start + it.start..side.start + it.end;
            let allows = |window: Range<usize>| {
                let window = absolute(window);
                let mut runs = self.planned[window.clone()].iter();
                let newer_bytes = bytes_from[window.end];
                bytes_from[window.start] - newer_bytes <= retention.max_run_bytes(newer_bytes)
                    && runs.all(|run| self.is_stored(run.id) && run.id.position > self.hold.through)
                    && !self.enlarges_last_rewrite(&self.planned[window.clone()])
                    && self.span_ms(window) <= retention.max_span_ms()
            };
            tiers::choose(&self.planned[side.clone()], limits, allows).map(absolute)
        };
        let purged = self.count_through(self.progress.purged_through);
        choose(self.visible(), retention).or_else(|| choose(0..purged, Retention::default()))
    }
}
