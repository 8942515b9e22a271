//! Starts merges and installs their outputs.
//!
//! Invariants:
//! - No file is unlinked while the WAL may name it.
//! - A merge that began before a snapshot is discarded here and by the WAL, even if the snapshot
//!   holds its inputs. The caller may therefore install the two in either order.
//! - No two handles own the same path. A snapshot can bring back the inputs of a finished merge, so
//!   outputs carry the position of the latest snapshot in their path.

use super::{Retired, Shard};
use crate::{
    erase::Redact,
    merge::{DryRun, MayStay, MergeJob, MergeTarget, Merged, Rewrite},
    reads::SegmentReader,
    run::{MergePlan, Run, RunId},
    segment::{Format, reader::Segment, runs},
};
use std::{
    cell::{Cell, RefCell},
    ops::{Range, RangeInclusive},
    sync::{Arc, Weak},
};

/// The merges of a shard since it was opened or replaced by a snapshot.
#[derive(Default)]
pub(super) struct Merges {
    /// The outputs that a job is writing or a [`Merged`] holds.
    running: RefCell<Vec<(RunId, Weak<()>)>>,
    /// A snapshot's record is on its way to the WAL.
    is_snapshot_admitted: Cell<bool>,
    /// Outputs that the WAL may name until that record is durable.
    overtaken: Vec<Arc<Segment>>,
    /// The path suffix of outputs after a repair, which can bring back inputs as a snapshot can.
    /// Links set it too, because a snapshot of their position may still be arriving.
    pub(super) path_suffix: Option<u64>,
}

impl Merges {
    pub(super) fn snapshot_admitted(&self) {
        self.is_snapshot_admitted.set(true);
    }

    /// Gives up the overtaken outputs, once the snapshot is durable.
    pub(super) fn into_discarded(self) -> Vec<Arc<Segment>> {
        self.overtaken.iter().for_each(|it| it.set_named(false));
        self.overtaken
    }

    /// Reserves the paths of an output until the returned token is dropped.
    fn claim(&self, output: RunId) -> Option<Arc<()>> {
        let mut running = self.running.borrow_mut();
        running.retain(|(_, token)| token.strong_count() > 0);
        if self.is_snapshot_admitted.get() || running.iter().any(|(id, _)| *id == output) {
            return None;
        }
        let token = Arc::new(());
        running.push((output, Arc::downgrade(&token)));
        Some(token)
    }
}

impl Shard {
    /// The runs, oldest first.
    #[must_use]
    pub fn runs(&self) -> Vec<Run> {
        let describe = |parts: &[Arc<Segment>]| {
            let metas = parts.iter().map(|part| part.meta());
            Run {
                id: runs::id_of(parts[0].meta()),
                bytes: metas.clone().map(|meta| meta.file_bytes).sum(),
                segments: u32::try_from(parts.len()).expect("part numbers have 16 bits"),
                highest_ms: metas.filter_map(|meta| meta.highest_client_ms).max(),
            }
        };
        let mut all: Vec<_> = runs::newest_first(&self.sealed.segments)
            .map(describe)
            .collect();
        all.reverse();
        all
    }

    /// Whether a frozen memtable is to be written in format 1. That continues the hash chains of the older runs,
    /// which a merge into format 2 drops, so replicas write the same segments only if such a merge waits.
    #[must_use]
    pub fn needs_chains(&self) -> bool {
        self.sealed.frozen.iter().any(|it| it.format.has_chains())
    }

    /// The runs that may have a row whose [subject](crate::segment::SubjectOf) is in one of the ranges, oldest
    /// first. A segment of format 1 may have any, and so may one that cannot be read.
    #[must_use]
    pub fn runs_about(&self, subjects: &[RangeInclusive<u64>]) -> Vec<RunId> {
        let segments = self.sealed.segments.iter();
        let matching = segments.filter(|segment| segment.may_be_about(subjects));
        let mut ids: Vec<_> = matching.map(|it| runs::id_of(it.meta())).collect();
        ids.dedup();
        ids
    }

    /// The work of a merge, for another thread. The job touches no file before its first step.
    ///
    /// Returns `None` if the plan is invalid, if its inputs are not present and adjacent, while an
    /// earlier job or [`Merged`] with the same output exists, and between [`admit`](Self::admit)
    /// and [`replace`](Self::replace).
    #[must_use]
    pub fn merge_job(&self, plan: &MergePlan) -> Option<MergeJob> {
        self.job(plan, plan.output()?.position, None)
    }

    /// Like [`merge_job`](Self::merge_job), for a merge that sees all runs up to the position `through`.
    /// It also drops the rows that those runs have replaced, and applies `redact` to the others.
    ///
    /// The output depends on how those runs are divided, so replicas must execute the merges that
    /// involve them in the same order.
    #[must_use]
    pub fn rewrite_job(&self, plan: &MergePlan, through: u64, redact: Redact) -> Option<MergeJob> {
        let (last, rewrite) = self.rewrite(through, redact)?;
        self.job(plan, last, Some(rewrite))
    }

    /// The work of finding out whether [`rewrite_job`](Self::rewrite_job) would remove anything from a run, apart
    /// from the replaced rows that `may_stay` accepts. Returns `None` if the run or the position is not here.
    #[must_use]
    pub fn dry_run(
        &self,
        run: RunId,
        through: u64,
        redact: Redact,
        may_stay: MayStay,
    ) -> Option<DryRun> {
        let (last, rewrite) = self.rewrite(through, redact)?;
        Some(DryRun {
            run: self.sealed.segments[self.find_runs(&[run])?].to_vec(),
            rewrite,
            may_stay,
            floors: Arc::new(self.sealed.floors.below(last)),
            files: self.files.clone(),
            reading: None,
        })
    }

    /// What a rewrite sees, with the position of its newest run.
    fn rewrite(&self, through: u64, redact: Redact) -> Option<(u64, Rewrite)> {
        let all = &self.sealed.segments;
        let position = |segment: &Arc<Segment>| segment.meta().name.position;
        // A repair may have brought a run that ends above the position.
        let last = all.iter().map(position).find(|it| *it >= through)?;
        let segments = all[..all.partition_point(|it| position(it) <= last)].to_vec();
        Some((last, Rewrite { segments, redact }))
    }

    fn job(&self, plan: &MergePlan, through: u64, rewrite: Option<Rewrite>) -> Option<MergeJob> {
        let output = plan.output()?;
        let inputs = self.find_runs(&plan.inputs)?;
        let snapshot = Some(self.replaced_at).filter(|position| *position > 0);
        let target = MergeTarget {
            key: self.key,
            output,
            named_shard: self.sealed.segments[inputs.end - 1].meta().name.shard,
            began_at: self.flushed,
            path_suffix: self.merges.path_suffix.or(snapshot),
            files: self.files.clone(),
            options: self.options,
            format: Format::V1,
            has_large_parts: false,
            keeps: None,
            has_merged_input: plan.inputs.iter().any(|run| run.level > 0),
            floors: Arc::new(self.sealed.floors.below(through)),
            _claim: self.merges.claim(output)?,
        };
        let (older, inputs) = self.sealed.segments[..inputs.end].split_at(inputs.start);
        Some(MergeJob::new(plan.clone(), older, inputs, rewrite, target))
    }

    /// Replaces the inputs of a merge with its outputs. Call it after [`Merged::record`] is
    /// durable. If the inputs are gone, or a snapshot was installed since the merge began, the
    /// outputs are discarded instead. Dropping the result unlinks files, so it is better done on
    /// another thread.
    ///
    /// # Panics
    /// If the merge belongs to another replica.
    pub fn install_merge(&mut self, merged: Merged) -> Retired {
        assert_eq!(merged.key(), self.key, "a merge of another replica");
        let is_current = merged.target.began_at >= self.replaced_at;
        let inputs = self.find_runs(&merged.inputs).filter(|_| is_current);
        let mut outputs = merged.outputs;
        let unneeded = match inputs {
            None => outputs,
            // The WAL names the outputs or the snapshot's files, which may include the inputs.
            Some(_) if self.merges.is_snapshot_admitted.get() => {
                self.merges.overtaken.append(&mut outputs);
                outputs
            }
            Some(inputs) => {
                let mut segments = self.sealed.segments.to_vec();
                let inputs: Vec<_> = segments.splice(inputs, outputs).collect();
                let ids = inputs.iter().map(|input| input.meta().id());
                assert!(ids.eq(merged.removed), "the record removes the inputs");
                self.set_segments(segments);
                inputs
            }
        };
        unneeded.iter().for_each(|segment| segment.set_named(false));
        Retired(SegmentReader {
            segments: Arc::new(unneeded),
            ..SegmentReader::default()
        })
    }

    /// Where the segments of the given runs are in the list, if all are present and adjacent.
    fn find_runs(&self, ids: &[RunId]) -> Option<Range<usize>> {
        let segments = &self.sealed.segments;
        let id = |segment: &Arc<Segment>| runs::id_of(segment.meta());
        let (first, last) = (ids.first()?, ids.last()?);
        let start = segments.partition_point(|it| id(it).position < first.position);
        let end = segments.partition_point(|it| id(it).position <= last.position);
        let found = segments.get(start..end)?.chunk_by(|a, b| id(a) == id(b));
        let found = found.map(|parts| id(&parts[0]));
        found.eq(ids.iter().copied()).then_some(start..end)
    }
}
