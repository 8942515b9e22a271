//! Compaction: merges adjacent runs into one, in bounded steps on any thread.
//!
//! 1. [`Shard::merge_job`] turns a [`MergePlan`] into a [`MergeJob`].
//! 2. The caller repeats [`MergeJob::step`] until it yields a [`Merged`], whose files are durable.
//! 3. The WAL commits [`Merged::record`], and [`Shard::install_merge`] swaps the runs.
//!
//! The output depends only on the plan, the inputs and the logical content of the older runs, so
//! all replicas write the same blocks. A merge reads with `pread`, verifies every block and does not
//! use the node's block cache. It holds three blocks of each input, and the postings, group lists,
//! inbox records and filter hashes of one output part.
//!
//! [`Shard::merge_job`]: crate::shard::Shard::merge_job
//! [`Shard::install_merge`]: crate::shard::Shard::install_merge

mod bodies;
mod dry_run;
mod inputs;
mod older;
mod part;
mod rewrite;

use crate::{
    engine::Append,
    erase::InboxFloors,
    filter::KeyFilter,
    key::{Key, Shape},
    plant::is_planted,
    replicas::ReplicaKey,
    run::{MergePlan, RunId},
    segment::{
        Format, Name, ReadError, SEGMENT_DIR, SegmentFiles, SegmentMeta, SegmentOptions,
        builder::{BuildError, DELETED},
        inbox::Head,
        reader::Segment,
    },
};
pub use dry_run::{DryRun, MayStay};
use inputs::{InputRow, Inputs, Item};
use older::OlderRuns;
use part::PartWriter;
pub(crate) use rewrite::Rewrite;
use rewrite::Rewriter;
use std::{io, sync::Arc};

/// The uncompressed bytes that one step processes, unless parts are configured to be smaller.
const STEP_BYTES: u64 = 1 << 20;

/// The parts that have the usual size in spite of [`MergeJob::with_large_parts`], and the factor for later ones.
const SMALL_PARTS: usize = 8;
const LARGE_PART_FACTOR: u64 = 4;

/// The file descriptors that one merge uses at most.
pub const MAX_OPEN_FILES: usize = inputs::MAX_OPEN_FILES + older::MAX_OPEN_FILES + 1;

/// A merge that has not finished. Dropping it removes the files that it has written.
pub struct MergeJob {
    plan: MergePlan,
    /// The handles keep the files of these runs from being unlinked.
    older: Vec<Arc<Segment>>,
    inputs: Vec<Arc<Segment>>,
    rewrite: Option<Rewrite>,
    /// `None` before the first step.
    progress: Option<Box<Progress>>,
    /// The last field, so that the paths are released only after the files are removed.
    target: MergeTarget,
}

/// Where and how a merge writes its output.
pub(crate) struct MergeTarget {
    pub(crate) key: ReplicaKey,
    pub(crate) output: RunId,
    /// The shard in the name of the newest input. The output takes it, so that a parent and its child write
    /// the same bytes for a plan from before their split.
    pub(crate) named_shard: u16,
    /// The shard's flushed position when the job was made. Every later snapshot is above it.
    pub(crate) began_at: u64,
    pub(crate) path_suffix: Option<u64>,
    pub(crate) files: Arc<SegmentFiles>,
    pub(crate) options: SegmentOptions,
    pub(crate) format: Format,
    pub(crate) has_large_parts: bool,
    pub(crate) keeps: Option<KeyFilter>,
    /// Whether an input is the output of a merge. The output's level follows only the newest input.
    pub(crate) has_merged_input: bool,
    /// The floors that every replica knows when it executes the plan.
    pub(crate) floors: Arc<InboxFloors>,
    /// Keeps the shard from starting a second job that writes the same paths.
    pub(crate) _claim: Arc<()>,
}

/// The result of [`MergeJob::step`].
pub enum MergeStep {
    /// The merge needs further steps.
    More {
        /// The job, for the next step.
        job: Box<MergeJob>,
        /// The uncompressed bytes that this step processed, for pacing.
        bytes: u64,
    },
    /// The output is durable.
    Done(Merged),
}

/// A merge whose output is durable but not yet named by the WAL. Dropping it removes the output,
/// unless [`record`](Self::record) was called.
pub struct Merged {
    pub(crate) inputs: Vec<RunId>,
    pub(crate) removed: Vec<u64>,
    pub(crate) outputs: Vec<Arc<Segment>>,
    pub(crate) target: MergeTarget,
}

/// Why a merge failed. Its inputs are unchanged and its files are removed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum MergeError {
    /// The disk has no space for the output. The merge can be repeated later.
    #[error("no space for merged segment {path}: free disk space; no data is lost")]
    DiskFull {
        /// The file that was being written.
        path: String,
    },
    /// A write or a sync failed, so the state of the disk is unknown and the node must stop.
    #[error("writing merged segment {path} failed: {source}; the node must stop")]
    Disk {
        /// The file that was being written.
        path: String,
        /// The error of the disk.
        source: io::Error,
    },
    /// An input, or an older run that decides about a tombstone, cannot be read.
    #[error("a merge cannot read a segment: {0}")]
    Input(ReadError),
}

impl MergeJob {
    pub(crate) fn new(
        plan: MergePlan,
        older: &[Arc<Segment>],
        inputs: &[Arc<Segment>],
        rewrite: Option<Rewrite>,
        target: MergeTarget,
    ) -> Self {
        assert!(target.began_at >= target.output.position);
        Self {
            plan,
            older: older.to_vec(),
            inputs: inputs.to_vec(),
            rewrite,
            progress: None,
            target,
        }
    }

    /// Chooses another format than [`Format::V1`] for the output. All replicas must choose the same.
    ///
    /// # Panics
    /// If the merge has begun.
    #[must_use]
    pub fn in_format(mut self, format: Format) -> Self {
        assert!(self.progress.is_none(), "the merge has begun");
        self.target.format = format;
        self
    }

    /// Makes the parts after the eighth four times as large, so that a large node can map all its files. A part's
    /// indexes are built in memory, which is why short runs keep small parts. All replicas must choose the same.
    ///
    /// # Panics
    /// If the merge has begun.
    #[must_use]
    pub fn with_large_parts(mut self, has_large_parts: bool) -> Self {
        assert!(self.progress.is_none(), "the merge has begun");
        self.target.has_large_parts = has_large_parts;
        self
    }

    /// Drops the rows that the filter does not keep, with their bodies and chain heads. A rewrite does not see
    /// them in other runs either. All replicas must choose the same.
    ///
    /// # Panics
    /// If the merge has begun.
    #[must_use]
    pub fn keeping(mut self, filter: Option<KeyFilter>) -> Self {
        assert!(self.progress.is_none(), "the merge has begun");
        self.target.keeps = filter;
        self
    }

    /// The replica whose runs are merged.
    #[must_use]
    pub fn key(&self) -> ReplicaKey {
        self.target.key
    }

    /// The run that the merge writes.
    #[must_use]
    pub fn output(&self) -> RunId {
        self.target.output
    }

    /// The size of the input files.
    #[must_use]
    pub fn input_bytes(&self) -> u64 {
        file_bytes(&self.inputs)
    }

    /// Processes about 1 MiB, or a quarter of [`SegmentOptions::target_bytes`] if that is less.
    ///
    /// # Errors
    /// A [`MergeError`] if the disk is full or fails, or if an input cannot be read.
    pub fn step(mut self) -> Result<MergeStep, MergeError> {
        let target = &self.target;
        let mut progress = match self.progress.take() {
            Some(progress) => progress,
            None => Box::new(Progress {
                inputs: Inputs::open(
                    &self.inputs,
                    &target.files,
                    target.format.has_chains(),
                    self.plan.expire_ids_before_ms.is_none(),
                    target.keeps.clone(),
                )
                .map_err(MergeError::Input)?,
                filter: self.filter(),
                inbox: None,
                part: None,
                outputs: Vec::new(),
            }),
        };
        let budget = STEP_BYTES.min(target.options.target_bytes / 4).max(1);
        let mut bytes = 0;
        while bytes < budget {
            match progress.advance(target) {
                Ok(Some(processed)) => bytes += processed,
                Ok(None) => return self.finish(progress.outputs).map(MergeStep::Done),
                Err(BuildError::Read(error)) => return Err(MergeError::Input(error)),
                Err(BuildError::Disk(error)) => {
                    return Err(disk_error(target.path(progress.outputs.len()), error));
                }
            }
        }
        self.progress = Some(progress);
        let job = Box::new(self);
        Ok(MergeStep::More { job, bytes })
    }

    fn filter(&self) -> RowFilter {
        let target = &self.target;
        let files = older::private_files(&target.files);
        let begin = |it| {
            Rewriter::new(
                it,
                target.output.position,
                &target.floors,
                target.keeps.clone(),
                &files,
            )
        };
        RowFilter {
            rewriter: self.rewrite.as_ref().map(begin),
            older: OlderRuns::new(&self.older, &files),
            expire_ids_before_ms: self.plan.expire_ids_before_ms,
        }
    }

    fn finish(self, outputs: Vec<Arc<Segment>>) -> Result<Merged, MergeError> {
        let files = &self.target.files;
        assert!(!outputs.is_empty(), "a merge always yields a run");
        let is_disjoint = outputs.is_sorted_by(|a, b| a.meta().max < b.meta().min);
        assert!(is_disjoint, "the parts of a run hold rising key ranges");
        if is_planted!(files.plant, MergeUnlinksInputsEarly) {
            for input in &self.inputs {
                drop(files.storage.remove(input.path()));
            }
        }
        let synced = files.storage.sync_dir(SEGMENT_DIR);
        synced.map_err(|error| disk_error(SEGMENT_DIR.to_owned(), error))?;
        Ok(Merged {
            inputs: self.plan.inputs,
            removed: self.inputs.iter().map(|it| it.meta().id()).collect(),
            outputs,
            target: self.target,
        })
    }
}

impl Merged {
    /// The replica whose runs were merged.
    #[must_use]
    pub fn key(&self) -> ReplicaKey {
        self.target.key
    }

    /// The run that was written.
    #[must_use]
    pub fn output(&self) -> RunId {
        self.target.output
    }

    /// The size of the files that were written.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        file_bytes(&self.outputs)
    }

    /// The segments that were written.
    pub fn segments(&self) -> impl Iterator<Item = &SegmentMeta> {
        self.outputs.iter().map(|segment| segment.meta())
    }

    /// The WAL record that atomically adds the outputs and removes the inputs. From now on the
    /// WAL may name the outputs, so they survive a drop. The next start removes them if it does not.
    #[must_use]
    pub fn record(&self) -> Append {
        self.outputs.iter().for_each(|it| it.set_named(true));
        Append::Segments {
            key: self.key(),
            position: 0,
            term: self.target.began_at,
            added: self.segments().map(SegmentMeta::reference).collect(),
            removed: self.removed.clone(),
        }
    }
}

impl std::fmt::Debug for Merged {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Merged")
            .field("key", &self.key())
            .field("inputs", &self.inputs)
            .field("output", &self.output())
            .finish_non_exhaustive()
    }
}

impl MergeTarget {
    fn name(&self, part: usize) -> Name {
        Name {
            shard: self.named_shard,
            position: self.output.position,
            part: u16::try_from(part).expect("the last possible part is never cut"),
            level: self.output.level,
        }
    }

    fn path(&self, part: usize) -> String {
        self.name(part).path(self.key, self.path_suffix)
    }
}

fn file_bytes(segments: &[Arc<Segment>]) -> u64 {
    segments.iter().map(|it| it.meta().file_bytes).sum()
}

fn disk_error(path: String, source: io::Error) -> MergeError {
    match source.kind() {
        io::ErrorKind::StorageFull => MergeError::DiskFull { path },
        _ => MergeError::Disk { path, source },
    }
}

/// The state of a merge between two steps.
struct Progress {
    inputs: Inputs,
    filter: RowFilter,
    inbox: Option<CurrentInbox>,
    part: Option<PartWriter>,
    /// The finished parts. Each handle unlinks its file when it is dropped.
    outputs: Vec<Arc<Segment>>,
}

/// The inbox whose rows are being merged.
struct CurrentInbox {
    inbox: u64,
    /// The newest chain head so far, and the number of the input that has it.
    head: Option<(usize, Head)>,
    /// Whether a row or a posting of it is in the output.
    is_written: bool,
}

impl Progress {
    /// Merges one entry or writes one block. Returns the bytes processed, or `None` at the end.
    fn advance(&mut self, target: &MergeTarget) -> Result<Option<u64>, BuildError> {
        if let Some(part) = self.part.as_mut().filter(|part| part.is_closed()) {
            let bytes = part.write_deferred()?;
            if bytes.is_none() {
                self.outputs.push(part.finish(target)?);
                self.part = None;
            }
            return Ok(Some(bytes.unwrap_or(0)));
        }
        let next = self.inputs.peek();
        let next_inbox = next.as_ref().map(|(key, _)| key.inbox);
        if self.inbox.as_ref().map(|it| it.inbox) != next_inbox {
            if self.end_inbox(target)? {
                self.inbox = next_inbox.map(|inbox| CurrentInbox {
                    inbox,
                    head: None,
                    is_written: false,
                });
            }
            return Ok(Some(0));
        }
        let (Some((key, item)), Some(inbox)) = (next, &mut self.inbox) else {
            return self.end_run(target);
        };
        let (slot, number) = (&mut self.part, self.outputs.len());
        match item {
            Item::ChainHead { input, head } => {
                // Of two parts of one input, the later one has the newer head.
                if let Some(head) = head
                    && inbox.head.is_none_or(|(newest, _)| input >= newest)
                {
                    inbox.head = Some((input, head));
                }
            }
            Item::Shadowed | Item::Foreign => {}
            Item::Row(InputRow { segment, .. }) | Item::Posting { segment, .. }
                if target.floors.hides(key.inbox, segment.meta().name.position) => {}
            Item::Row(row) => {
                if self.filter.keeps(&key, row.value, target)? {
                    let Some(part) = part_with_space(slot, number, target)? else {
                        return Ok(Some(0));
                    };
                    let redacted = match &self.filter.rewriter {
                        Some(rewriter) => rewriter.redacted(&key, &row)?,
                        None => None,
                    };
                    let value = redacted.as_deref().unwrap_or(row.value);
                    part.add_row(&key, &InputRow { value, ..row })?;
                    inbox.is_written = true;
                }
            }
            Item::Posting { place, .. } => {
                let Some(part) = part_with_space(slot, number, target)? else {
                    return Ok(Some(0));
                };
                part.add_posting(&key, place);
                inbox.is_written = true;
            }
        }
        Ok(Some(self.inputs.advance()?))
    }

    /// Writes the chain head of the current inbox into the last part that has the inbox. Returns
    /// false if a full part must be finished first.
    fn end_inbox(&mut self, target: &MergeTarget) -> Result<bool, BuildError> {
        let Some(CurrentInbox {
            inbox,
            head: Some((_, head)),
            is_written,
        }) = self.inbox
        else {
            return Ok(true);
        };
        let part = if is_written {
            self.part.as_mut()
        } else {
            part_with_space(&mut self.part, self.outputs.len(), target)?
        };
        let Some(part) = part else {
            assert!(!is_written, "a part is cut only before another entry");
            return Ok(false);
        };
        if part.has_events(inbox) || !is_planted!(target.files.plant, MergeDropsChainHead) {
            part.set_chain_head(inbox, head);
        }
        Ok(true)
    }

    /// Closes the last part. A merge that has kept nothing writes one empty part.
    fn end_run(&mut self, target: &MergeTarget) -> Result<Option<u64>, BuildError> {
        if self.part.is_none() && self.outputs.is_empty() {
            self.part = Some(PartWriter::create(target, 0)?);
        }
        let Some(part) = &mut self.part else {
            return Ok(None);
        };
        part.close()?;
        Ok(Some(0))
    }
}

/// The part that takes the next entry. `None` means that the current part was full and has been
/// closed, so the entry must be offered again when that part is finished.
fn part_with_space<'a>(
    slot: &'a mut Option<PartWriter>,
    number: usize,
    target: &MergeTarget,
) -> Result<Option<&'a mut PartWriter>, BuildError> {
    let part = match slot {
        Some(part) => part,
        None => return Ok(Some(slot.insert(PartWriter::create(target, number)?))),
    };
    let is_large = target.has_large_parts && number >= SMALL_PARTS;
    let factor = if is_large { LARGE_PART_FACTOR } else { 1 };
    if part.bytes() / factor >= target.options.target_bytes && number < usize::from(u16::MAX) {
        part.close()?;
        return Ok(None);
    }
    Ok(Some(part))
}

/// Decides which rows a merge keeps.
struct RowFilter {
    rewriter: Option<Rewriter>,
    older: OlderRuns,
    expire_ids_before_ms: Option<u64>,
}

impl RowFilter {
    /// Whether the newest version of a row goes into the output.
    fn keeps(&mut self, key: &Key, value: &[u8], target: &MergeTarget) -> Result<bool, ReadError> {
        let (shape, plant) = (key.shape(), target.files.plant);
        if let Some(before_ms) = self.expire_ids_before_ms {
            let before_ms = before_ms + u64::from(is_planted!(plant, MergeDropsLiveDedupRow));
            if key.expires_with_run() || (shape == Shape::Dedup && key.client_ms() < before_ms) {
                return Ok(false);
            }
        }
        if let Some(rewriter) = &self.rewriter
            && rewriter.is_replaced(key)?
        {
            return Ok(false);
        }
        if value.first() != Some(&DELETED) {
            return Ok(true);
        }
        if shape != Shape::State || key.expires_with_run() {
            // Whether an older run still holds such a row depends on whether this replica has
            // expired that run yet, and the output must not depend on that.
            return Ok(!self.older.is_empty());
        }
        let floor = target.floors.of(key.inbox).unwrap_or(0);
        Ok(
            self.older.holds_live_row(key, floor)?
                && !is_planted!(plant, MergeDropsNeededTombstone),
        )
    }
}
