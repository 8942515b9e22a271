//! A shard's part in the scrub and in a [repair](crate::repair).

use super::{Retired, Shard, ShardError};
use crate::{
    engine::Append,
    flush,
    log_index::LogIndex,
    reads::{Frozen, ReadError, SegmentReader},
    repair::{self, CorruptSegment, PlanError, Repair, Repaired, Swap},
    replicas::{ReplicaKey, SegmentRef},
    run::RunId,
    scrub::Verification,
    segment::{SegmentFiles, SegmentMeta, SegmentOptions, corruption, reader::Segment},
    snapshot::{Arrival, SegmentList, Snapshot},
};
use std::{collections::BTreeSet, mem, ops::RangeInclusive, sync::Arc};

impl Shard {
    /// As [`Shard::open`], but a missing, fenced or corrupt file is no error. It is among the
    /// [corrupt segments](Self::corrupt_segments), and reads of it fail until it is repaired.
    ///
    /// # Errors
    /// If a segment is of a newer version, or cannot be opened for another reason.
    pub fn open_for_repair(
        key: ReplicaKey,
        log: LogIndex,
        flushed: u64,
        segments: &[SegmentRef],
        files: &Arc<SegmentFiles>,
        options: SegmentOptions,
    ) -> Result<Self, ShardError> {
        let shard = key.shard;
        let mut this = Self::open(key, log, flushed, &[], files, options)?;
        let handle = |SegmentRef { id, meta }: &SegmentRef| match SegmentMeta::decode(meta) {
            Some(meta) => Ok(this.segment(meta)),
            None => Err(ShardError::UnknownSegment { shard, id: *id }),
        };
        let segments = segments.iter().map(handle).collect::<Result<_, _>>()?;
        this.set_segments(segments);
        this.reserve_suffixes();
        for segment in this.sealed.segments.iter() {
            if let Err(source) = segment.check()
                && !segment.is_corrupt()
            {
                return Err(ShardError::Segment { shard, source });
            }
        }
        Ok(this)
    }

    fn reserve_suffixes(&self) {
        let suffixes = self.segments().filter_map(|meta| meta.shipped_with);
        suffixes.for_each(|suffix| self.files.corruption.reserve_suffix(suffix));
    }

    /// The segments that a read, a flush, a merge or the scrub has found corrupt, oldest first.
    #[must_use]
    pub fn corrupt_segments(&self) -> Vec<CorruptSegment> {
        let mut findings = self.files.corruption.under(|| flush::prefix(self.key));
        if findings.is_empty() {
            return Vec::new();
        }
        let corrupt = |segment: &Arc<Segment>| {
            let (path, finding) = findings.remove_entry(segment.path())?;
            Some(CorruptSegment {
                id: segment.meta().id(),
                digest: segment.meta().digest,
                path,
                finding,
            })
        };
        self.sealed.segments.iter().filter_map(corrupt).collect()
    }

    /// Whether any segment is known to be corrupt.
    #[must_use]
    pub fn has_corrupt_segment(&self) -> bool {
        !self.corrupt_segments().is_empty()
    }

    /// Whether a segment of the run is known to be corrupt.
    #[must_use]
    pub fn is_run_corrupt(&self, run: RunId) -> bool {
        self.sealed.segments.iter().any(|segment| {
            let name = segment.meta().name;
            (name.position, name.level) == (run.position, run.level) && segment.is_corrupt()
        })
    }

    /// Records the corruption that a job on another thread has met. Returns false if the error is
    /// about a corrupt file that the shard no longer holds, so that the job can simply be repeated.
    pub fn report_damage(&self, error: &ReadError) -> bool {
        let Some((path, _)) = corruption::finding(error) else {
            return true;
        };
        let is_held = self.sealed.segments.iter().any(|it| it.path() == path);
        is_held && self.files.corruption.report(error)
    }

    /// Begins to verify the oldest segment whose id is in the range.
    #[must_use]
    pub fn verification(&self, ids: RangeInclusive<u64>) -> Option<Box<Verification>> {
        self.segments_in(&ids).first().map(Verification::new)
    }

    /// Ids rise along the list, because a position has only one run.
    fn segments_in(&self, ids: &RangeInclusive<u64>) -> &[Arc<Segment>] {
        let all = &self.sealed.segments[..];
        let rest = &all[all.partition_point(|it| it.meta().id() < *ids.start())..];
        &rest[..rest.partition_point(|it| it.meta().id() <= *ids.end())]
    }

    /// What another replica can repair its segment from: that segment alone, or everything if it
    /// may have been merged here. `None` if it is corrupt here too, differs, or is not flushed yet.
    #[must_use]
    pub fn repair_source(&self, id: u64, digest: [u8; 16]) -> Option<Snapshot> {
        let Some(segment) = self.segments_in(&(id..=id)).first() else {
            let is_flushed = repair::position_of(id) <= self.flushed;
            return self.snapshot().filter(|_| is_flushed);
        };
        (segment.meta().digest == digest && !segment.is_corrupt()).then(|| Snapshot {
            position: self.flushed,
            term: self.log.term(self.flushed).unwrap_or_default(),
            segments: Arc::new(vec![Arc::clone(segment)]),
            filter: self.sealed.filter.clone(),
        })
    }

    /// Chooses the files of another replica's list that replace the segment with this id.
    ///
    /// A stopped replica cannot apply its log, so it cannot flush as far as the other one has. It
    /// takes that replica's newer runs as well, and skips the entries that they hold.
    ///
    /// # Errors
    /// A [`PlanError`] if the list cannot replace the segment, or not yet.
    pub fn plan_repair(
        &self,
        id: u64,
        list: &SegmentList,
        is_stopped: bool,
    ) -> Result<Repair, PlanError> {
        let corrupt = self.segments_in(&(id..=id)).first();
        let corrupt = corrupt.filter(|_| list.may_belong_to(self.key.shard));
        let corrupt = corrupt.ok_or(PlanError::NoReplacement)?.meta();
        let ends = self.segments().map(|meta| meta.name.position).collect();
        let ids = repair::replaceable(corrupt, &ends, self.flushed, list);
        let ids = ids.ok_or(PlanError::NoReplacement)?;
        let advances = repair::position_of(*ids.end()) > self.flushed;
        if advances && !is_stopped {
            return Err(PlanError::NotFlushed);
        }
        let mut stretches = repair::merged_further(self.segments(), list);
        stretches.push(ids.clone());
        let is_replaced = |meta: &SegmentMeta| stretches.iter().any(|it| it.contains(&meta.id()));
        let ids = stretches.iter().fold(ids, |all, it| {
            *all.start().min(it.start())..=*all.end().max(it.end())
        });
        let expected = self.segments_in(&ids).to_vec();
        let content = |meta: &SegmentMeta| (meta.id(), meta.digest);
        let offered = || list.segments().iter().filter(|it| is_replaced(it));
        let offered_contents: BTreeSet<_> = offered().map(content).collect();
        let replaced = expected.iter().filter(|it| is_replaced(it.meta()));
        let (kept, removed): (Vec<_>, Vec<_>) = replaced.partition(|segment| {
            let meta = segment.meta();
            meta.id() != id && !segment.is_corrupt() && offered_contents.contains(&content(meta))
        });
        let kept: BTreeSet<_> = kept.iter().map(|it| it.meta().id()).collect();
        let removed = removed.iter().map(|it| it.meta().id()).collect();
        let missing = offered().filter(|meta| !kept.contains(&meta.id()));
        let missing = missing.cloned().collect();
        self.reserve_suffixes();
        Ok(Repair {
            arrival: Arrival::of_repair(self.key, missing, Arc::clone(&self.files)),
            swap: Swap {
                ids,
                expected,
                removed,
                advances_to: advances.then_some((list.position(), list.term())),
            },
        })
    }

    /// The record that commits a repair, or `None` if a flush, a merge or a snapshot has made it
    /// obsolete. From now on the new files stay. Until [`Self::install_repair`] nothing else may
    /// remove a segment, and if the repair [advances](Repaired::advances), nothing may change.
    #[must_use]
    pub fn repair_record(&self, repaired: &Repaired) -> Option<Append> {
        let Repaired { arrived, swap } = repaired;
        let held = self.segments_in(&swap.ids).iter().map(|it| it.path());
        let is_overtaken = swap.advances_to.is_some_and(|(to, _)| to <= self.flushed);
        if is_overtaken || !held.eq(swap.expected.iter().map(|it| it.path())) {
            return None;
        }
        arrived.segments.iter().for_each(|it| it.set_named(true));
        let flushed_term = self.log.term(self.flushed).unwrap_or_default();
        let (position, term) = swap.advances_to.unwrap_or((self.flushed, flushed_term));
        let key = self.key;
        if self.replaces_log(swap) {
            let kept = self
                .segments()
                .filter(|it| !swap.removed.contains(&it.id()));
            let segments = kept.chain(repaired.segments());
            return Some(Append::Installed {
                key,
                position,
                term,
                segments: segments.map(SegmentMeta::reference).collect(),
            });
        }
        Some(Append::Segments {
            key,
            position,
            term,
            added: repaired.segments().map(SegmentMeta::reference).collect(),
            removed: swap.removed.iter().copied().collect(),
        })
    }

    /// A log that lacks the entry at the new flushed position has nothing committed after it. A log
    /// that has the entry must stay, because the replica may have acknowledged later ones.
    fn replaces_log(&self, swap: &Swap) -> bool {
        swap.advances_to
            .is_some_and(|(position, term)| self.log.term(position) != Some(term))
    }

    /// Swaps the list, after the log has committed [`Self::repair_record`]. The result is better
    /// dropped on another thread.
    ///
    /// # Panics
    /// If the repair is for another replica, or a segment that it removes is gone.
    pub fn install_repair(&mut self, repaired: Repaired) -> Retired {
        let Repaired { arrived, swap } = repaired;
        assert_eq!(arrived.key, self.key, "a repair for another replica");
        let held = self.sealed.segments.iter().cloned();
        let (removed, mut kept): (Vec<_>, Vec<_>) =
            held.partition(|segment| swap.removed.contains(&segment.meta().id()));
        assert_eq!(
            removed.len(),
            swap.removed.len(),
            "a segment was removed between a repair's record and its installation"
        );
        removed.iter().for_each(|segment| segment.set_named(false));
        kept.extend(arrived.segments);
        self.set_segments(kept);
        self.hot.get_mut().clear();
        // The new runs may be the inputs of a merge whose retired output still has a handle.
        self.merges.path_suffix = Some(self.files.corruption.next_suffix());
        let mut retired = SegmentReader::default();
        if let Some((position, term)) = swap.advances_to {
            if self.replaces_log(&swap) {
                self.log.reset_to(position, term);
                // As after a snapshot, the WAL discards the merges that began before.
                self.replaced_at = position;
            }
            self.flushed = position;
            retired = self.rewind().0;
        }
        retired.segments = Arc::new(removed);
        Retired(retired)
    }

    /// Drops the memtables, so that the shard is what a restart would find: the entries after the
    /// flushed position are applied next, and no rows are [hidden](Self::hide_through). No flush
    /// may be under way.
    pub fn rewind(&mut self) -> Retired {
        let mut frozen = mem::take(&mut self.sealed.frozen);
        frozen.push(Frozen::discarded(mem::take(&mut self.active), self.applied));
        self.applied = self.flushed;
        self.hot.get_mut().clear();
        self.sealed.hidden_through = 0;
        self.sealed.floors = Arc::default();
        self.sealed.filter = None;
        self.sealed.generation += 1;
        Retired(SegmentReader {
            frozen,
            ..SegmentReader::default()
        })
    }
}
