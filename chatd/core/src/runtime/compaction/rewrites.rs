//! Plans and orders the rewrites of a purge round, which take deleted data off the disk.
//!
//! Each run that may hold such data is rewritten by itself, oldest first, so retention keeps its granularity and the
//! disk needs space for one run only. A rewrite reads the newer runs too, so its place among the merges is fixed.

use super::layout::{Layout, Skips};
use super::tiers::LAST_LEVEL;
use crate::replication::store::{Run, ShardStore, Unreadable};
use crate::schema::command::compaction::Merge;
use crate::schema::rows::removed;

/// Asks whether the rewrite of a run would remove anything.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DryRun {
    /// The run.
    pub run: Run,
    /// The log index up to which the round rewrites.
    pub through: u64,
}

/// What a replica's dry runs have found in one round. They go from the oldest run to the newest, and log indexes keep
/// their meaning when runs are merged.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Findings {
    through: u64,
    /// The newest run that needs no rewrite, and the newest that does.
    clean: u64,
    affected: u64,
}

impl Findings {
    pub(crate) fn record(&mut self, DryRun { run, through }: DryRun, is_affected: bool) {
        if through > self.through {
            *self = Self {
                through,
                ..Self::default()
            };
        }
        let newest = if is_affected {
            &mut self.affected
        } else {
            &mut self.clean
        };
        if through == self.through {
            *newest = run.id.position.max(*newest);
        }
    }
}

impl Layout {
    /// The same layout, in which a purge round skips the runs that hold nothing of what was removed. If no
    /// ids tell which those are, the next run has to pass the returned dry run first.
    pub(crate) fn skipping_clean_runs(
        mut self,
        store: &impl ShardStore,
        findings: Findings,
    ) -> Result<(Self, Option<DryRun>), Unreadable> {
        if !self.erasure.has_unplanned_rewrites() || removed::is_full_round(store)? {
            return Ok((self, None));
        }
        if let Some(ids) = removed::of_round(store)? {
            self.skips = Skips::AllBut(store.runs_about(&ids));
            return Ok((self, None));
        }
        let dry_run = self.follow(findings);
        Ok((self, dry_run))
    }

    /// Skips the runs that were found clean, and returns the next dry run if it can begin.
    pub(super) fn follow(&mut self, findings: Findings) -> Option<DryRun> {
        let through = self.erasure.rewrite_through;
        let findings = Some(findings)
            .filter(|it| it.through == through)
            .unwrap_or_default();
        let done = findings.clean.max(self.erasure.planned_through);
        let run = *self.stored.iter().find(|run| run.id.position > done)?;
        if findings.affected > done || run.id.position >= through {
            self.skips = Skips::AllBut(vec![run.id]);
            return None;
        }
        self.skips = Skips::Undecided;
        // A message counts as expired only once a merge has dropped it.
        let mut plans = self.pending.iter().map(|pending| &pending.plan);
        let is_ready = self.flushed >= through && plans.all(|it| it.expire_ids_before_ms.is_none());
        is_ready.then_some(DryRun { run, through })
    }

    /// The next rewrite that the leader has to plan. The round's last run is always rewritten, because
    /// that plan records that the round is complete.
    pub(super) fn next_rewrite(&self) -> Option<Merge> {
        let erasure = &self.erasure;
        if !erasure.has_unplanned_rewrites() || self.skips == Skips::Undecided {
            return None;
        }
        let mut runs = &self.planned[self.count_through(erasure.planned_through)..];
        let mut positions = runs.iter().map(|run| run.id.position);
        let through = positions.find(|it| *it >= erasure.rewrite_through)?;
        if let Skips::AllBut(to_rewrite) = &self.skips {
            let mut positions = to_rewrite.iter().map(|run| run.position);
            let next = positions.find(|it| *it > erasure.planned_through);
            let next = next.unwrap_or(through).min(through);
            runs = &runs[runs.partition_point(|run| run.id.position < next)..];
        }
        let inputs = self.first_alone(runs)?;
        Some(Merge {
            number: self.progress.number + 1,
            inputs: inputs.iter().map(|run| run.id.into()).collect(),
            rewrite_through: through.max(inputs.last()?.id.position),
            trims: false,
        })
    }

    /// The inputs that rewrite the first of these runs. One at the last level takes newer ones along.
    pub(super) fn first_alone<'a>(&self, runs: &'a [Run]) -> Option<&'a [Run]> {
        let has_expired = |run: &Run| run.id.position <= self.progress.expired_through;
        let side = runs
            .chunk_by(|a, b| has_expired(a) == has_expired(b))
            .next()?;
        let last = side.iter().position(|run| run.id.level < LAST_LEVEL);
        Some(&side[..=last.unwrap_or(0)])
    }

    /// Whether a merge would join the round's last run, which is always rewritten, with runs that may be clean.
    pub(super) fn enlarges_last_rewrite(&self, inputs: &[Run]) -> bool {
        let is_older = |run: &Run| run.id.position < self.erasure.rewrite_through;
        self.skips == Skips::Undecided
            && inputs.iter().any(is_older)
            && !inputs.iter().all(is_older)
    }

    /// The log index of the round's last run, which a merge may have joined with newer ones.
    fn rewritten_through(&self) -> u64 {
        self.erasure
            .rewrite_through
            .max(self.erasure.planned_through)
    }

    /// Whether this replica has done all rewrites of a purge round.
    #[must_use]
    pub fn has_rewritten(&self, round: u64) -> bool {
        let erasure = &self.erasure;
        erasure.round >= round
// The other half may hold texts that the sibling has deleted since the split.
&& self.trimmed_epoch().is_some()
            && !erasure.rewrites_next_flush
            && !erasure.has_unplanned_rewrites()
            && self.flushed >= self.rewritten_through()
            && self.pending.iter().all(|it| it.rewrite_through == 0)
    }

    /// Whether a file of this log index and level may still hold what the last rewrites have removed. A reader or a
    /// transfer can keep such a file after its run has been replaced.
    #[must_use]
    pub fn is_left_over(&self, position: u64, level: u8) -> bool {
        let mut runs = self.stored.iter().map(|run| run.id);
        position
            <= self
                .rewritten_through()
                .max(self.trimming.split_at.saturating_sub(1))
            && !runs.any(|run| run.position == position && run.level <= level)
    }
}
