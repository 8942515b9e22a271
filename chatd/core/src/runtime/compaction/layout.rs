//! A replica's runs, joined with the merge plans that its shard has committed.

use std::ops::Range;

use super::tiers::{self, Limits};
use crate::base::plant::is_planted;
use crate::replication::store::{MergePlan, ReadRows, Run, RunId, Unreadable};
use crate::schema::command::compaction::Merge;
use crate::schema::rows::erasure::{self, State};
use crate::schema::rows::progress::{self, Progress};
use crate::schema::rows::trimming::{self, OwnKeys, Trimming};
use crate::shard::compaction;

/// A committed plan that this replica has not executed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pending {
    /// The runs to merge.
    pub plan: MergePlan,
    /// The size of the inputs. It is an estimate for those that are not written yet.
    pub bytes: u64,
    /// The replica has the inputs, and has flushed as far as the plan requires.
    pub is_ready: bool,
    /// The merge frees disk space, because its inputs have expired, or precedes one that does.
    pub frees_space: bool,
    /// The plan's place among the plans of its shard.
    pub number: u64,
    /// See `Merge::rewrite_through`.
    pub rewrite_through: u64,
    /// Whether the output has segment format 2.
    pub is_format_2: bool,
    /// Whether the later parts of a long output are larger.
    pub has_large_parts: bool,
    /// The merge drops the rows of all other keys.
    pub keeps: Option<OwnKeys>,
    /// The epoch of the shard's last split before the plan, or 0.
    pub epoch: u32,
}

impl Pending {
    /// Merges with lower values go first: those that free space, and then the small ones.
    #[must_use]
    pub const fn priority(&self) -> (bool, u64) {
        (!self.frees_space, self.bytes)
    }
}

/// The runs that a backup or a doubling needs unchanged. Plans that are already committed still run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Hold {
    /// No new merge takes a run at or before this log index. It is 0 if no run is held.
    pub(crate) through: u64,
    /// Purges wait too, unless the disk is full: then the backup fails instead of the writes.
    pub(super) delays_purges: bool,
    /// Trimming waits while other shards still split, because their writes are paused.
    pub(crate) delays_trimming: bool,
}

impl Hold {
    pub(crate) const fn new(through: u64, is_disk_full: bool) -> Self {
        Self {
            through,
            delays_purges: !is_disk_full,
            delays_trimming: false,
        }
    }

    /// Whether a merge has to wait for the backup.
    pub(crate) fn delays(self, merge: &Merge) -> bool {
        self.delays_purges && merge.inputs.iter().any(|run| run.position <= self.through)
    }
}

/// The runs that a purge round leaves as they are.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum Skips {
    #[default]
    None,
    /// The round skips all runs before the next of these stored runs, which are listed oldest first.
    AllBut(Vec<RunId>),
    /// The next run waits for its dry run.
    Undecided,
}

/// The runs of one replica, with the committed plans applied.
#[derive(Clone, Debug, Default)]
pub struct Layout {
    pub(super) progress: Progress,
    pub(super) erasure: State,
    pub(super) trimming: Trimming,
    pub(super) flushed: u64,
    pub(super) hold: Hold,
    pub(super) skips: Skips,
    /// The runs on this replica's disk, oldest first.
    pub(super) stored: Vec<Run>,
    /// The runs after all pending merges, oldest first.
    pub(super) planned: Vec<Run>,
    pub(super) pending: Vec<Pending>,
    /// The log index of each run with the time of its flush, oldest first.
    pub(super) flush_times: Vec<(u64, u64)>,
}

impl Layout {
    /// Reads the plans that concern a replica which holds `stored` and has flushed up to `flushed`.
    pub fn read(rows: &impl ReadRows, stored: Vec<Run>, flushed: u64) -> Result<Self, Unreadable> {
        let mut layout = Self {
            progress: progress::progress(rows)?,
            erasure: erasure::load_state(rows)?,
            trimming: trimming::load(rows)?,
            flushed,
            hold: Hold::default(),
            skips: Skips::None,
            planned: Vec::with_capacity(stored.len()),
            stored,
            pending: Vec::new(),
            flush_times: compaction::flush_times(rows)?,
        };
        layout.apply_plans(rows)?;
        layout.order_rewrites();
        layout.order_trimming();
        Ok(layout)
    }

    /// The same layout, in which the next step respects a hold.
    pub(crate) fn holding(self, hold: Hold) -> Self {
        Self { hold, ..self }
    }

    /// Holds back a trimming merge behind the plans from before its split. Those keep a tombstone of the other half
    /// only if an older run has the row, so their outputs would depend on the order of execution.
    fn order_trimming(&mut self) {
        let oldest = self.pending.iter().map(|it| it.epoch).min().unwrap_or(0);
        let must_wait = |it: &Pending| it.keeps.is_some() && it.epoch > oldest;
        let delays_purge = self
            .pending
            .iter()
            .any(|it| must_wait(it) && it.frees_space);
        for pending in &mut self.pending {
            pending.is_ready &= !must_wait(pending);
            pending.frees_space |= delays_purge && pending.epoch == oldest;
        }
    }

    /// The epoch of the shard's map, once this replica's runs hold only the keys that it owns there.
    #[must_use]
    pub fn trimmed_epoch(&self) -> Option<u32> {
        let is_trimmed = self.flushed >= self.trimming.split_at
            && !self.trimming.has_undivided_queues
            && !self
                .planned
                .iter()
                .any(|run| self.trimming.needs(run.id.position))
            && self.pending.iter().all(|it| it.keeps.is_none());
        is_trimmed.then_some(self.trimming.epoch.max(1))
    }

    /// Works from the newest run to the oldest, because a plan's later inputs may be the outputs
    /// of other plans. `planned` is in that order until the end.
    fn apply_plans(&mut self, rows: &impl ReadRows) -> Result<(), Unreadable> {
        let mut plans = compaction::plans_of(rows, &self.stored)?;
        for run in self.stored.iter().rev() {
            self.planned.push(*run);
            let mut first = run.id;
            while let Some(stored) = plans.remove(&first) {
                let plan = stored.plan();
                let start = self.planned.len().saturating_sub(plan.inputs.len());
                let inputs = &self.planned[start..];
                let is_planned = inputs.iter().rev().map(|run| &run.id).eq(&plan.inputs);
                let Some(id) = plan.output().filter(|_| is_planned) else {
                    break;
                };
                let mut output = merged(id, inputs);
                let bytes = output.bytes;
                if plan.expire_ids_before_ms.is_some() {
                    // What survives is unknown until the merge has run, and is usually little.
                    output.bytes = 0;
                }
                let has_flushed =
                    self.flushed >= stored.after_flush || is_planted!(PurgesBeforeFlush);
                self.pending.push(Pending {
                    bytes,
                    is_ready: has_flushed && plan.inputs.iter().all(|id| self.is_stored(*id)),
                    frees_space: id.position <= self.progress.expired_through,
                    plan,
                    number: stored.number,
                    rewrite_through: stored.rewrite_through,
                    is_format_2: stored.is_format_2,
                    has_large_parts: stored.has_large_parts,
                    keeps: stored.keeps,
                    epoch: stored.epoch,
                });
                self.planned.splice(start.., [output]);
                first = id;
            }
        }
        self.planned.reverse();
        Ok(())
    }

    /// Holds back the plans around a rewrite, whose outputs would depend on the order of execution.
    /// A rewrite waits for all earlier plans, and a later plan waits if it changes a run that it reads.
    pub(super) fn order_rewrites(&mut self) {
        if self.pending.iter().all(|it| it.rewrite_through == 0) {
            return;
        }
        self.pending.sort_by_key(|it| it.number);
        let mut read_through = 0;
        let mut before_purge = 0;
        for (at, pending) in self.pending.iter_mut().enumerate() {
            let must_wait = at > 0 && pending.rewrite_through > 0
                || pending.plan.inputs[0].position <= read_through;
            pending.is_ready &= !must_wait;
            read_through = read_through.max(pending.rewrite_through);
            if must_wait && pending.frees_space {
                before_purge = at;
            }
        }
        for pending in &mut self.pending[..before_purge] {
            pending.frees_space = true;
        }
    }

    /// The merge that this replica should execute next.
    #[must_use]
    pub fn next_merge(&self) -> Option<&Pending> {
        let ready = self.pending.iter().filter(|pending| pending.is_ready);
        ready.min_by_key(|pending| pending.priority())
    }

    /// The size of this replica's segment files.
    #[must_use]
    pub fn stored_bytes(&self) -> u64 {
        bytes(&self.stored)
    }

    /// The bytes that merges still have to read: those that are planned, and those that are due.
    #[must_use]
    pub fn backlog_bytes(&self, limits: Limits) -> u64 {
        let planned: u64 = self.pending.iter().map(|pending| pending.bytes).sum();
        planned + tiers::due_bytes(&self.planned[self.visible()], limits)
    }

    pub(super) fn is_stored(&self, id: RunId) -> bool {
        self.stored.binary_search_by_key(&id, |run| run.id).is_ok()
    }

    /// The indexes of the planned runs above the retention low-water mark.
    pub(super) fn visible(&self) -> Range<usize> {
        self.count_through(self.progress.expired_through)..self.planned.len()
    }

    pub(super) fn count_through(&self, position: u64) -> usize {
        self.planned
            .partition_point(|run| run.id.position <= position)
    }
}

pub(super) fn bytes(runs: &[Run]) -> u64 {
    runs.iter().map(|run| run.bytes).sum()
}

/// An estimate of the run that a merge of `inputs` writes.
pub(super) fn merged(id: RunId, inputs: &[Run]) -> Run {
    Run {
        id,
        bytes: bytes(inputs),
        segments: 1,
        highest_ms: inputs.iter().filter_map(|run| run.highest_ms).max(),
    }
}
