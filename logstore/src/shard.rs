//! One shard's storage on a node: its log, its active and frozen memtables, and its segments.
//!
//! One thread owns a shard. Ordinary reads may block on the disk, but reads through [`Shard::at_hand`] do
//! not. If such a read needs an uncached block, another thread can load it through [`Shard::reader`].
//!
//! A shard's state is a function of its log. [`Shard::apply`] takes the writes of each position once and in
//! order. [`Shard::freeze`] is called when a flush entry is applied, so all replicas freeze at the same
//! position.

mod division;
mod merging;
mod repair;
mod retired;

pub use retired::Retired;

use crate::{
    engine::Append,
    erase::InboxFloors,
    filter::KeyFilter,
    flush::{FlushJob, Flushed},
    hot::HotRows,
    key::{Direction, Key, Row, Write},
    log_index::LogIndex,
    memtable::Memtable,
    plant::is_planted,
    reads::{Frozen, ReadError, Rows, SegmentReader},
    replicas::{ReplicaKey, SegmentRef},
    segment::{Format, SegmentFiles, SegmentMeta, SegmentOptions, reader::Segment},
    snapshot::{Arrival, ArrivalError, Arrived, LinkJob, SegmentList, Snapshot},
};
use std::{
    cell::RefCell,
    mem,
    sync::{Arc, Weak},
};

/// Memtables that may wait to be written. At the bound a flush entry cannot be
/// applied, and its leader proposes no more of them.
pub const MAX_FROZEN: usize = 2;

/// The storage of one replica of a shard: its log, memtables and segments. One thread owns it.
pub struct Shard {
    key: ReplicaKey,
    log: LogIndex,
    active: Memtable,
    sealed: SegmentReader,
    /// The segments of `sealed`, read without waiting.
    at_hand: Vec<Arc<Segment>>,
    hot: RefCell<HotRows>,
    applied: u64,
    flushed: u64,
    /// The position of the last snapshot that replaced the shard's state, or 0 if none has since start-up.
    replaced_at: u64,
    /// Lives as long as a snapshot that arrives.
    arriving: Weak<()>,
    merges: merging::Merges,
    files: Arc<SegmentFiles>,
    options: SegmentOptions,
}

/// Why a shard cannot be opened from its recovered state.
#[derive(Debug, thiserror::Error)]
pub enum ShardError {
    /// The log describes a segment in a way that this version does not know.
    #[error(
        "segment {id} of shard {shard} is described in a form that this version does not know: start the version that wrote it, or a newer one"
    )]
    UnknownSegment {
        /// The shard whose log names the segment.
        shard: u16,
        /// The segment's number.
        id: u64,
    },
    /// A segment file is missing or is not what the log says: the shard must be
    /// repaired, nothing of it may be served.
    #[error("shard {shard}: {source}")]
    Segment {
        /// The shard whose log names the segment.
        shard: u16,
        /// What is wrong.
        source: ReadError,
    },
}

impl Shard {
    /// A shard as its log knows it: its entries, and the segments that hold the
    /// state up to `flushed`. Reads the footer of each segment. Committed entries
    /// after `flushed` are to be applied next.
    ///
    /// # Errors
    /// If a segment is missing, corrupt or of a newer version.
    pub fn open(
        key: ReplicaKey,
        log: LogIndex,
        flushed: u64,
        segments: &[SegmentRef],
        files: &Arc<SegmentFiles>,
        options: SegmentOptions,
    ) -> Result<Self, ShardError> {
        let shard = key.shard;
        let mut metas = Vec::with_capacity(segments.len());
        for SegmentRef { id, meta } in segments {
            let meta = SegmentMeta::decode(meta);
            metas.push(meta.ok_or(ShardError::UnknownSegment { shard, id: *id })?);
        }
        let mut this = Self {
            key,
            log,
            active: Memtable::default(),
            sealed: SegmentReader::default(),
            at_hand: Vec::new(),
            hot: RefCell::new(HotRows::new(files.row_budget.clone())),
            applied: flushed,
            flushed,
            replaced_at: 0,
            arriving: Weak::new(),
            merges: merging::Merges::default(),
            files: files.clone(),
            options,
        };
        let segments = metas.into_iter().map(|meta| this.segment(meta)).collect();
        this.set_segments(segments);
        for segment in this.sealed.segments.iter() {
            segment
                .check()
                .map_err(|source| ShardError::Segment { shard, source })?;
        }
        Ok(this)
    }

    fn segment(&self, meta: SegmentMeta) -> Arc<Segment> {
        Segment::new(meta, self.key, self.files.clone())
    }

    /// The list is oldest first; the parts of one run hold different keys. The caller removes the
    /// cached rows that the new list changes.
    fn set_segments(&mut self, mut segments: Vec<Arc<Segment>>) {
        segments.sort_by_key(|segment| (segment.meta().name.position, segment.meta().name.part));
        self.at_hand = segments.iter().map(|segment| segment.at_hand()).collect();
        self.sealed.segments = Arc::new(segments);
        self.sealed.generation += 1;
    }

    /// The shard and its replica on this node.
    #[must_use]
    pub fn key(&self) -> ReplicaKey {
        self.key
    }

    /// The segments, oldest first.
    pub fn segments(&self) -> impl Iterator<Item = &SegmentMeta> {
        self.sealed.segments.iter().map(|segment| segment.meta())
    }

    /// The log of the shard.
    #[must_use]
    pub fn log(&self) -> &LogIndex {
        &self.log
    }

    /// The log of the shard, to append to it.
    pub fn log_mut(&mut self) -> &mut LogIndex {
        &mut self.log
    }

    /// The last position whose writes are in the state.
    #[must_use]
    pub fn applied(&self) -> u64 {
        self.applied
    }

    /// The last position whose writes are in segments, with all before it.
    #[must_use]
    pub fn flushed(&self) -> u64 {
        self.flushed
    }

    /// Enters writes of the log entry at `position`, and of those before it that were not applied; later
    /// reads see them. Several calls may give the writes of one entry, one command after the
    /// other; entries without writes may be left out.
    ///
    /// # Panics
    /// If the position falls or was flushed, or a write breaks the rules of its family's
    /// [`Shape`](crate::key::Shape), or a body does not stand in the log.
    pub fn apply(&mut self, position: u64, writes: Vec<Write>) {
        let floor = self.applied.max(self.frozen_position() + 1);
        assert!(
            position >= floor,
            "position {position} applied below {floor}"
        );
        self.applied = position;
        if !writes.is_empty() {
            let hot = self.hot.get_mut();
            writes.iter().for_each(|write| hot.write(write));
            self.active
                .apply(writes, |position| self.log.payload(position));
        }
    }

    /// Reads one row from all layers, like [`Rows::get`].
    ///
    /// # Errors
    /// If a block that may hold the row is corrupt.
    pub fn get(&self, key: &Key) -> Result<Option<Row>, ReadError> {
        self.rows().get(key)
    }

    /// At most `limit` rows from `from` to `to`, both included.
    ///
    /// # Errors
    /// If a block of the range is corrupt.
    pub fn range(
        &self,
        from: &Key,
        to: &Key,
        direction: Direction,
        limit: usize,
    ) -> Result<Vec<(Key, Row)>, ReadError> {
        self.rows().range(from, to, direction, limit)
    }

    /// All rows. Reads may wait for the disk.
    #[must_use]
    pub fn rows(&self) -> Rows<'_> {
        self.rows_of(&self.sealed.segments)
    }

    /// A view whose reads never wait for the disk. A read that would have to fails with
    /// [`ReadError::Cold`], and can be retried after another thread has loaded the blocks through
    /// [`Shard::reader`]. The check is free if a memtable or the block cache has the answer, and costs one
    /// residency query for each other block.
    #[must_use]
    pub fn at_hand(&self) -> Rows<'_> {
        self.rows_of(&self.at_hand)
    }

    /// The rows of the active memtable alone, which a [`Shard::reader`] does not see.
    #[must_use]
    pub fn unfrozen(&self) -> Rows<'_> {
        Rows {
            frozen: &[],
            hot: None,
            ..self.rows_of(&[])
        }
    }

    fn rows_of<'a>(&'a self, segments: &'a [Arc<Segment>]) -> Rows<'a> {
        Rows {
            active: Some(&self.active),
            frozen: &self.sealed.frozen,
            segments,
            hot: Some(&self.hot),
            hidden_through: self.sealed.hidden_through,
            floors: &self.sealed.floors,
            filter: self.sealed.filter.as_ref(),
        }
    }

    /// Hides the append and posting rows of all runs at or below `position` from every read. That
    /// includes frozen memtables, so the result does not depend on how far this replica has
    /// flushed. State rows, dedup rows and chain heads stay visible.
    ///
    /// The position only rises and is not stored: set it again after [`open`](Self::open) and
    /// [`replace`](Self::replace). A merge does not know it, so no plan may join hidden rows with
    /// a run above the position.
    pub fn hide_through(&mut self, position: u64) {
        if position > self.sealed.hidden_through {
            self.sealed.hidden_through = position;
            self.sealed.generation += 1;
        }
    }

    /// Deletes the rows that inboxes had at their floors. Reads omit them at once, and merges drop them.
    ///
    /// The floors are not stored: set them again after [`open`](Self::open) and
    /// [`replace`](Self::replace). Set a new floor before anything is flushed after it.
    pub fn hide_inboxes(&mut self, floors: InboxFloors) {
        if *self.sealed.floors != floors {
            self.sealed.floors = Arc::new(floors);
            self.sealed.generation += 1;
            self.hot.get_mut().clear();
        }
    }

    /// Hides the rows that the filter does not keep from every read. Flushes and merges ignore it.
    ///
    /// The filter is not stored: set it again after [`open`](Self::open), [`replace`](Self::replace) and
    /// [`rewind`](Self::rewind).
    pub fn show_only(&mut self, filter: KeyFilter) {
        self.sealed.filter = Some(filter);
        self.sealed.generation += 1;
    }

    /// Bytes in the active memtable, with the log entries it points into.
    #[must_use]
    pub fn memtable_bytes(&self) -> u64 {
        self.active.bytes()
    }

    /// Bytes of memory that one more flush would free, when the log is applied up to `applied`: the active
    /// memtable and its part of the log, also entries that left no row.
    #[must_use]
    pub fn held_bytes(&self, applied: u64) -> u64 {
        self.active.own_bytes() + self.log.bytes_between(self.frozen_position(), applied)
    }

    /// The memory of the active and the frozen memtables, without the entries that they share with the log.
    #[must_use]
    pub fn unflushed_row_bytes(&self) -> u64 {
        let frozen = self.sealed.frozen.iter().map(|it| it.table.own_bytes());
        self.active.own_bytes() + frozen.sum::<u64>()
    }

    /// The memory of this shard's part of the row cache.
    #[must_use]
    pub fn cached_row_bytes(&self) -> u64 {
        self.hot.borrow().bytes() as u64
    }

    /// Freezes everything applied so far: called when the flush entry at `position`
    /// is applied, before its own writes. False, and nothing done, when
    /// [`MAX_FROZEN`] memtables wait already: try again after the next
    /// [`install`](Self::install). A flush that is done already, as after a restart,
    /// is true and changes nothing.
    ///
    /// # Panics
    /// If `position` or a later one was applied.
    pub fn freeze(&mut self, position: u64) -> bool {
        self.freeze_in(position, Format::V1)
    }

    /// Like [`freeze`](Self::freeze), for segments of a given format. All replicas must choose the same.
    ///
    /// # Panics
    /// If `position` or a later one was applied.
    pub fn freeze_in(&mut self, position: u64, format: Format) -> bool {
        assert!(
            position > self.applied,
            "freezing at {position} after {}",
            self.applied
        );
        if position <= self.frozen_position() + 1 {
            return true;
        }
        if self.sealed.frozen.len() >= MAX_FROZEN {
            return false;
        }
        let table = mem::take(&mut self.active);
        let position = position - 1;
        let term = self.log.term(position).unwrap_or_default();
        self.sealed.frozen.push(Arc::new(Frozen {
            table,
            position,
            term,
            format,
        }));
        self.sealed.generation += 1;
        true
    }

    /// The work of writing the oldest frozen memtable, for another thread; `None` if
    /// none waits. One job of a shard at a time: the next one builds on its segments.
    /// One that failed may be asked for again.
    #[must_use]
    pub fn flush_job(&self) -> Option<FlushJob> {
        let frozen = self.sealed.frozen.first()?.clone();
        let older = self.sealed.segments.clone();
        Some(FlushJob::new(
            self.key,
            frozen,
            older,
            self.files.clone(),
            self.options,
        ))
    }

    /// Replaces a frozen memtable with the segments that were written from it. Call it after the WAL has
    /// committed them, so that they survive a crash. It changes nothing if a snapshot has replaced the
    /// memtable meanwhile. The result is best dropped on another thread.
    ///
    /// # Panics
    /// If they were not written from the oldest frozen memtable.
    pub fn install(&mut self, flushed: Flushed) -> Retired {
        let new = flushed.segments.into_iter();
        let new: Vec<_> = new.map(|meta| self.segment(meta)).collect();
        new.iter()
            .for_each(|it| it.set_highest_order(flushed.highest_order));
        if flushed.position <= self.replaced_at {
            new.iter().for_each(|segment| segment.set_named(false));
            return Retired(SegmentReader {
                segments: Arc::new(new),
                ..SegmentReader::default()
            });
        }
        let oldest = self.sealed.frozen.first().map(|frozen| frozen.position);
        assert_eq!(oldest, Some(flushed.position), "segments of another flush");
        let retired = self.sealed.frozen.remove(0);
        self.flushed = flushed.position;
        let known = self.sealed.segments.iter().cloned();
        let segments = known.chain(new).collect();
        self.set_segments(segments);
        Retired(SegmentReader {
            frozen: vec![retired],
            ..SegmentReader::default()
        })
    }

    /// A snapshot of the flushed state, for another replica. Returns `None` if nothing is flushed or the
    /// log lacks the term of the flushed position. The caller must then flush first.
    #[must_use]
    pub fn snapshot(&self) -> Option<Snapshot> {
        let position = Some(self.flushed).filter(|flushed| *flushed > 0)?;
        Some(Snapshot {
            position,
            term: self.log.term(position)?,
            segments: self.sealed.segments.clone(),
            filter: self.sealed.filter.clone(),
        })
    }

    /// The state as of an earlier flush, for a backup. Returns `None` until that flush is complete. The
    /// caller ensures that no merge has joined runs from both sides of `position`. The term is 0.
    #[must_use]
    pub fn snapshot_through(&self, position: u64) -> Option<Snapshot> {
        let segments = self.sealed.segments.iter();
        let older = segments.filter(|segment| segment.meta().name.position <= position);
        (position <= self.flushed).then(|| Snapshot {
            position,
            term: 0,
            segments: Arc::new(older.cloned().collect()),
            filter: self.sealed.filter.clone(),
        })
    }

    /// Begins to receive a snapshot. Nothing of the shard changes before
    /// [`replace`](Self::replace).
    ///
    /// # Errors
    /// [`ArrivalError::Known`] if it holds nothing that is not here, [`ArrivalError::Refused`] if it is of
    /// a shard that cannot be an ancestor of this one, or while another one arrives.
    pub fn receive(&mut self, list: SegmentList) -> Result<Arrival, ArrivalError> {
        self.check_is_newer(list.position())?;
        if !list.may_belong_to(self.key.shard) {
            return Err(ArrivalError::Refused("it belongs to another shard"));
        }
        if self.arriving.strong_count() > 0 {
            return Err(ArrivalError::Refused("another snapshot is being received"));
        }
        let only = Arc::new(());
        self.arriving = Arc::downgrade(&only);
        let held = &self.sealed.segments;
        Ok(Arrival::new(self.key, list, held, self.files.clone(), only))
    }

    /// The work of giving this replica the files of its parent, which is in the same data directory.
    ///
    /// # Panics
    /// If this replica has segments.
    #[must_use]
    pub fn link_job(&self, parent: &Snapshot) -> LinkJob {
        assert!(self.sealed.segments.is_empty(), "a child begins empty");
        LinkJob::new(self.key, parent.clone(), self.files.clone())
    }

    /// The WAL record that installs a received snapshot. Once it is committed, call
    /// [`replace`](Self::replace), and apply nothing in between. From now on the files survive a drop. The
    /// next start removes them if the WAL does not name them.
    ///
    /// # Errors
    /// [`ArrivalError::Known`] if the replica has caught up meanwhile, and [`ArrivalError::Refused`] if
    /// the snapshot was received for an earlier replica of the shard.
    pub fn admit(&self, arrived: &Arrived) -> Result<Append, ArrivalError> {
        if arrived.key != self.key {
            return Err(ArrivalError::Refused("it was received for another replica"));
        }
        self.check_is_newer(arrived.position)?;
        self.merges.snapshot_admitted();
        Ok(arrived.installed())
    }

    /// Whether the log already covers the snapshot. If so, [`replace`](Self::replace) could truncate later
    /// entries.
    #[must_use]
    pub fn has(&self, arrived: &Arrived) -> bool {
        self.log.term(arrived.position) == Some(arrived.term)
    }

    fn check_is_newer(&self, position: u64) -> Result<(), ArrivalError> {
        // Entries that write no row are flushed without being applied here.
        if position <= self.applied.max(self.flushed) {
            return Err(ArrivalError::Known);
        }
        Ok(())
    }

    /// Replaces the shard's whole state with a snapshot. Call it after the WAL has committed the record
    /// from [`admit`](Self::admit). The shard is then as recovery would find it, with an empty log that
    /// begins after the snapshot. Only entries that were appended after a [`LogIndex::reset_to`] the
    /// snapshot's position are kept. The result is best dropped on another thread.
    ///
    /// # Panics
    /// If it arrived for another replica.
    pub fn replace(&mut self, arrived: Arrived) -> Retired {
        assert_eq!(arrived.key, self.key, "a snapshot for another replica");
        let (position, term) = (arrived.position, arrived.term);
        let mut retired = mem::take(&mut self.sealed);
        let table = mem::take(&mut self.active);
        retired.frozen.push(Frozen::discarded(table, self.applied));
        self.sealed.generation = retired.generation;
        // Some may be in both.
        retired
            .segments
            .iter()
            .for_each(|segment| segment.set_named(false));
        arrived
            .segments
            .iter()
            .for_each(|segment| segment.set_named(true));
        self.set_segments(arrived.segments);
        if !is_planted!(self.files.plant, KeepsHotRows) {
            self.hot.get_mut().clear();
        }
        let outputs = mem::take(&mut self.merges).into_discarded();
        Arc::make_mut(&mut retired.segments).extend(outputs);
        self.merges.path_suffix = arrived.link_suffix;
        if self.log.compacted() != (position, term) {
            self.log.reset_to(position, term);
        }
        (self.applied, self.flushed) = (position, position);
        self.replaced_at = position;
        Retired(retired)
    }

    /// Ends the replica. Call it after the WAL has committed its retirement. Dropping the result deletes
    /// each file once its last reader is done, and is best done on another thread.
    #[must_use]
    pub fn retire(mut self) -> Retired {
        let mut retired = mem::take(&mut self.sealed);
        let table = mem::take(&mut self.active);
        retired.frozen.push(Frozen::discarded(table, self.applied));
        let outputs = mem::take(&mut self.merges).into_discarded();
        Arc::make_mut(&mut retired.segments).extend(outputs);
        (retired.segments.iter()).for_each(|segment| segment.set_named(false));
        Retired(retired)
    }

    /// The immutable layers as they are now, for reads on another thread.
    #[must_use]
    pub fn reader(&self) -> SegmentReader {
        self.sealed.clone()
    }

    /// The last position that is frozen or flushed.
    fn frozen_position(&self) -> u64 {
        self.sealed
            .frozen
            .last()
            .map_or(self.flushed, |frozen| frozen.position)
    }
}
