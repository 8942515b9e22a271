//! Reads keys, ranges and inboxes from one sealed segment.
//!
//! Each block is copied out of the map and verified before use, and may then be served from the block
//! cache. Results are owned values. The descriptor or a Bloom filter answers nearly all reads of absent
//! keys.

use super::{
    block::Kind,
    builder::{DELETED, INLINE_BODY, NO_BODY, SHARED_BODY},
    corruption::MALFORMED,
    encoding::Input,
    files::{Handle, Open, Part, ReadError, SegmentFiles},
    filter,
    footer::{FilterPlace, Section, SegmentMeta, Summary},
    inbox::Record,
    postings,
    prefixes::Prefixes,
    table,
};
use crate::{
    cache::BlockCache,
    key::{Key, Row, Shape},
    memtable::Span,
    plant::is_planted,
    replicas::ReplicaKey,
};
use bytes::Bytes;
use std::{
    io,
    ops::RangeInclusive,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
};

/// Blocks of groups that are read to learn a segment's highest order. Of one with more it stays unknown.
const ORDER_BLOCKS: u32 = 8;

/// An inbox index of at most so many blocks, each of about 500 inboxes, is likely to be cached.
const SHORT_INDEX_BLOCKS: u32 = 4;

/// A sealed segment of a replica. Its file is opened on demand.
#[derive(Clone)]
pub(crate) struct Segment {
    file: Arc<Sealed>,
    /// Whether reads wait for blocks that are not in memory. If not, they fail with [`ReadError::Cold`].
    waits: bool,
    /// The cache that this handle uses in place of the node's.
    pub(crate) cache: Option<Arc<BlockCache>>,
    /// The bytes that the disk reads after each block that is not in memory.
    pub(crate) readahead: u64,
}

struct Sealed {
    handle: Arc<Handle>,
    path: String,
    meta: SegmentMeta,
    files: Arc<SegmentFiles>,
    /// No record of the log names it: the file goes with its last handle.
    is_unnamed: AtomicBool,
    highest_order: OnceLock<u64>,
    indivisible_bytes: OnceLock<u64>,
    prefixes: Prefixes,
}

impl Drop for Sealed {
    fn drop(&mut self) {
        self.files.close(&self.handle);
        if *self.is_unnamed.get_mut() {
            self.files
                .cache
                .remove_segment(self.handle.id, self.handle.blocks());
            // `SegmentFiles::retry_removals` or the next start repeats a removal that fails.
            drop(self.files.storage.remove(&self.path));
            self.files.corruption.forget(&self.path);
        }
    }
}

impl Segment {
    /// A handle on a file; it is not opened yet.
    pub(crate) fn new(
        meta: SegmentMeta,
        holder: ReplicaKey,
        files: Arc<SegmentFiles>,
    ) -> Arc<Self> {
        Self::at(meta.path_in(holder), meta, files)
    }

    /// The same at a path of its own.
    pub(crate) fn at(path: String, meta: SegmentMeta, files: Arc<SegmentFiles>) -> Arc<Self> {
        let file = Arc::new(Sealed {
            handle: files.handle(),
            path,
            meta,
            files,
            is_unnamed: AtomicBool::new(false),
            highest_order: OnceLock::new(),
            indivisible_bytes: OnceLock::new(),
            prefixes: Prefixes::default(),
        });
        Arc::new(Self {
            file,
            waits: true,
            cache: None,
            readahead: 0,
        })
    }

    /// Sets whether the WAL names the segment. The file of an unnamed segment is removed with its last
    /// handle.
    pub(crate) fn set_named(&self, is_named: bool) {
        self.file.is_unnamed.store(!is_named, Ordering::Relaxed);
    }

    /// A handle on the same file whose reads never wait for the disk.
    pub(crate) fn at_hand(&self) -> Arc<Self> {
        self.with(|it| it.waits = false)
    }

    /// A handle on the same file that reads in another way.
    pub(crate) fn with(&self, change: impl FnOnce(&mut Self)) -> Arc<Self> {
        let mut other = self.clone();
        change(&mut other);
        Arc::new(other)
    }

    /// A second handle that reads the same file through `files`. It does not keep the file from
    /// being unlinked, so the caller must hold `self` as long as it uses the new handle.
    pub(crate) fn through(&self, files: &Arc<SegmentFiles>) -> Arc<Self> {
        Self::at(self.file.path.clone(), self.meta().clone(), files.clone())
    }

    pub(crate) fn meta(&self) -> &SegmentMeta {
        &self.file.meta
    }

    pub(crate) fn path(&self) -> &str {
        &self.file.path
    }

    pub(crate) fn files(&self) -> &SegmentFiles {
        &self.file.files
    }

    /// The bytes that both halves of a divided shard may keep, once they are measured.
    pub(crate) fn indivisible_bytes(&self) -> &OnceLock<u64> {
        &self.file.indivisible_bytes
    }

    /// Whether any reader has found the file corrupt.
    pub(crate) fn is_corrupt(&self) -> bool {
        self.files().corruption.contains(self.path())
    }

    /// The file at the path has passed a verification. It may be another file than the mapped one.
    pub(crate) fn forget_corruption(&self) {
        if !self.files().is_fenced(self.path()) {
            self.files().close(&self.file.handle);
            self.files().corruption.forget(self.path());
        }
    }

    fn reported(&self, error: ReadError) -> ReadError {
        self.files().corruption.report(&error);
        error
    }

    pub(super) fn prefixes(&self) -> &Prefixes {
        &self.file.prefixes
    }

    /// Opens the file and compares its footer with what the log says of it.
    pub(crate) fn check(&self) -> Result<(), ReadError> {
        let open = self.open()?;
        if open.footer.digest != self.file.meta.digest
            || open.footer.file_bytes != self.file.meta.file_bytes
        {
            return Err(self.damaged(
                Part::Footer,
                "the file does not match its descriptor in the WAL",
            ));
        }
        if let Some(bounds) = open.summary.bounds {
            self.set_highest_order(bounds.highest_order);
        }
        Ok(())
    }

    /// Bytes of the file as they stand there, fewer than `most` only at its end. Read by calls:
    /// a bad sector is an error.
    pub(crate) fn copy(&self, offset: u64, most: usize) -> Result<Vec<u8>, ReadError> {
        let failed = |source| {
            let segment = self.file.path.clone();
            self.reported(ReadError::Open { segment, source })
        };
        if self.is_corrupt() {
            return Err(failed(io::Error::other("it is corrupt")));
        }
        let file = self.file.files.storage.read(&self.file.path);
        let file = file.map_err(failed)?;
        if file.len() != self.file.meta.file_bytes {
            return Err(self.damaged(
                Part::Footer,
                "the file's length differs from its descriptor in the WAL",
            ));
        }
        let rest = file.len().saturating_sub(offset);
        let mut bytes = vec![0; usize::try_from(rest).unwrap_or(most).min(most)];
        if !file.copy(&mut bytes, offset) {
            return Err(failed(io::Error::from_raw_os_error(libc::EIO)));
        }
        Ok(bytes)
    }

    /// Looks up a key. The outer `None` means that the segment lacks it, and the inner one is a tombstone.
    pub(crate) fn get(&self, key: &Key) -> Result<Option<Option<Row>>, ReadError> {
        if !self.may_hold(key)? {
            return Ok(None);
        }
        let open = self.open()?;
        if key.shape() == Shape::Posting {
            return Ok(self.posting(&open.summary, key)?.map(Some));
        }
        let bytes = table::encode_key(key);
        let Some((number, _)) = self.locate(&open.summary.rows, &bytes)? else {
            return Ok(None);
        };
        let content = self.block(number, Kind::Rows)?;
        let found = table::View::new(&content).and_then(|view| view.floor(&bytes));
        match found.ok_or_else(|| self.malformed(number))? {
            Some(entry) if entry.key() == &bytes[..] => self
                .row(&open.summary, number, &content[entry.value], true)
                .map(Some),
            _ => Ok(None),
        }
    }

    /// Whether it is worth looking for a key: the meta, the time in its id, and the
    /// filter that fits its shape.
    fn may_hold(&self, key: &Key) -> Result<bool, ReadError> {
        if *key < self.file.meta.min || *key > self.file.meta.max {
            return Ok(false);
        }
        match key.shape() {
            Shape::Dedup => {
                let planted = is_planted!(self.file.files.plant, DedupFilterOffByOneSegment);
                let ms = key.client_ms() + u64::from(planted);
                if self
                    .file
                    .meta
                    .highest_client_ms
                    .is_none_or(|highest| highest < ms)
                {
                    return Ok(false);
                }
                self.in_key_filter(key)
            }
            Shape::State if key.expires_with_run() => {
                let open = self.open()?;
                let bounds = open.summary.bounds.as_ref();
                let is_within = bounds.is_none_or(|it| it.overlays.contains(key.number(8)));
                Ok(is_within && self.in_key_filter(key)?)
            }
            Shape::State => self.in_key_filter(key),
            Shape::Append => {
                let sequences = self.possible_sequences(key.inbox, key.family)?;
                Ok(sequences.is_some_and(|it| it.contains(&key.number(0))))
            }
            Shape::Posting => {
                let ceiling = self.posting_ceiling(key, key)?;
                Ok(ceiling.is_none_or(|it| *key <= it) && self.holds_inbox(key.inbox)?)
            }
        }
    }

    fn in_key_filter(&self, key: &Key) -> Result<bool, ReadError> {
        let bytes = table::encode_key(key);
        let open = self.open()?;
        self.in_filter(open.summary.key_filter, filter::hash(&bytes))
    }

    /// Whether the filter of inboxes lets an inbox in.
    pub(crate) fn holds_inbox(&self, inbox: u64) -> Result<bool, ReadError> {
        if inbox < self.file.meta.min.inbox || inbox > self.file.meta.max.inbox {
            return Ok(false);
        }
        let open = self.open()?;
        self.in_filter(
            open.summary.inbox_filter,
            filter::hash(&inbox.to_be_bytes()),
        )
    }

    fn in_filter(&self, place: FilterPlace, hash: u64) -> Result<bool, ReadError> {
        let Some(page) = filter::page(hash, place.lines) else {
            return Ok(false);
        };
        let number = place.first + page;
        let content = self.block(number, Kind::Filter)?;
        filter::holds(&content, hash, place.lines).ok_or_else(|| self.malformed(number))
    }

    /// The sequences that a lookup may find in an append family. A long inbox index is not asked: its block is rarely
    /// cached, and then costs as much as the block of rows that it might save.
    pub(super) fn possible_sequences(
        &self,
        inbox: u64,
        family: u8,
    ) -> Result<Option<RangeInclusive<u64>>, ReadError> {
        if self.open()?.summary.inboxes.blocks > SHORT_INDEX_BLOCKS {
            return Ok(self.holds_inbox(inbox)?.then_some(0..=u64::MAX));
        }
        let record = self.record(inbox)?;
        Ok(record.and_then(|it| it.of(family).map(|it| it.first..=it.last)))
    }

    /// What the inbox index says of an inbox.
    pub(crate) fn record(&self, inbox: u64) -> Result<Option<Record>, ReadError> {
        if !self.holds_inbox(inbox)? {
            return Ok(None);
        }
        let open = self.open()?;
        let key = inbox.to_be_bytes();
        let Some((number, _)) = self.locate(&open.summary.inboxes, &key)? else {
            return Ok(None);
        };
        let content = self.block(number, Kind::Inboxes)?;
        let found = table::View::new(&content).and_then(|view| view.floor(&key));
        match found.ok_or_else(|| self.malformed(number))? {
            Some(entry) if entry.key() == key => {
                let record = Record::decode(&content[entry.value]);
                record.map(Some).ok_or_else(|| self.malformed(number))
            }
            _ => Ok(None),
        }
    }

    /// The sequences of an append family, of the inboxes from `from` to `to`.
    pub(crate) fn spans(
        self: &Arc<Self>,
        from: u64,
        to: u64,
        family: u8,
        limit: usize,
    ) -> Result<Vec<Span>, ReadError> {
        let mut spans = Vec::new();
        let open = self.open()?;
        let section = &open.summary.inboxes;
        let start = self.locate(section, &from.to_be_bytes())?;
        let mut at = start.map_or(section.first, |(number, _)| number);
        while spans.len() < limit && at < section.first + section.blocks {
            let content = self.block(at, Kind::Inboxes)?;
            let entries = table::View::new(&content).and_then(|view| view.entries());
            for entry in entries.ok_or_else(|| self.malformed(at))? {
                let inbox = entry.key().try_into().map(u64::from_be_bytes);
                let inbox = inbox.map_err(|_| self.malformed(at))?;
                if inbox > to {
                    return Ok(spans);
                }
                let record = Record::decode(&content[entry.value]);
                let record = record.ok_or_else(|| self.malformed(at))?;
                let found = record
                    .of(family)
                    .filter(|_| inbox >= from && spans.len() < limit);
                spans.extend(found.map(|s| Span {
                    inbox,
                    first: s.first,
                    last: s.last,
                }));
            }
            at += 1;
        }
        Ok(spans)
    }

    /// For a range of one group's postings, a key above which this segment has none of them. Orders rise
    /// with time, so a read of the newest postings can skip old segments.
    pub(crate) fn posting_ceiling(&self, from: &Key, to: &Key) -> Result<Option<Key>, ReadError> {
        let group = |key: &Key| (key.inbox, key.family, key.number(0));
        if from.shape() != Shape::Posting || group(from) != group(to) {
            return Ok(None);
        }
        let order = match self.file.highest_order.get() {
            Some(order) => *order,
            None => match self.read_highest_order() {
                Err(ReadError::Cold) => return Err(ReadError::Cold),
                // Damage to the list of groups does not keep postings from being read.
                read => *self
                    .file
                    .highest_order
                    .get_or_init(|| read.unwrap_or(u64::MAX)),
            },
        };
        Ok(Some(Key::posting(
            from.inbox,
            from.family,
            from.number(0),
            order,
        )))
    }

    /// Whether a row may have a subject in one of the ranges.
    pub(crate) fn may_be_about(&self, subjects: &[RangeInclusive<u64>]) -> bool {
        let bounds = self.open().ok().and_then(|open| open.summary.bounds);
        bounds.is_none_or(|it| subjects.iter().any(|range| it.subjects.overlaps(range)))
    }

    /// An upper bound of the orders of all postings, if it is known without a read.
    pub(crate) fn known_highest_order(&self) -> Option<u64> {
        self.file.highest_order.get().copied()
    }

    /// Takes that bound from the flush or merge that wrote the file.
    pub(crate) fn set_highest_order(&self, order: u64) {
        self.file.highest_order.get_or_init(|| order);
    }

    fn read_highest_order(&self) -> Result<u64, ReadError> {
        let Summary { groups, bounds, .. } = &self.open()?.summary;
        if let Some(bounds) = bounds {
            return Ok(bounds.highest_order);
        }
        if groups.blocks > ORDER_BLOCKS {
            return Ok(u64::MAX);
        }
        let mut highest = 0;
        for number in groups.first..groups.first + groups.blocks {
            let content = self.block(number, Kind::Groups)?;
            let entries = table::View::new(&content).and_then(|view| view.entries());
            for entry in entries.ok_or_else(|| self.malformed(number))? {
                let read = postings::read_group_key(entry.key());
                let (_, (order, _)) = read.ok_or_else(|| self.malformed(number))?;
                highest = order.max(highest);
            }
        }
        Ok(highest)
    }

    /// How many postings stand below a key, or at it if it is included: one block of
    /// the index and one of postings, however many there are.
    fn rank(&self, summary: &Summary, key: &Key, included: bool) -> Result<u64, ReadError> {
        let bytes = table::encode_key(key);
        let Some((number, before)) = self.locate(&summary.postings, &bytes)? else {
            return Ok(0);
        };
        let content = self.block(number, Kind::Postings)?;
        let malformed = || self.malformed(number);
        let view = table::View::new(&content).ok_or_else(malformed)?;
        let (mut rank, mut last, mut fits) = (before, None, true);
        let walked = view.walk(|entry| {
            if entry.key() > &bytes[..] {
                return false;
            }
            // The chunk before is full; of the last one a part counts.
            if let Some(value) = last.replace(entry.value.clone()) {
                let count = postings::count(&content[value]);
                fits &= count.is_some();
                rank += count.unwrap_or_default();
            }
            true
        });
        let entry = view.floor(&bytes).filter(|_| fits && walked.is_some());
        let Some(entry) = entry.ok_or_else(malformed)? else {
            return Ok(rank);
        };
        let first = Key::read(entry.key()).ok_or_else(malformed)?;
        let chunk = postings::unpack(first.number(8), &content[entry.value]);
        let counted = chunk
            .ok_or_else(malformed)?
            .into_iter()
            .filter(|(order, _)| {
                let at = Key::posting(first.inbox, first.family, first.number(0), *order);
                at < *key || (included && at == *key)
            });
        Ok(rank + counted.count() as u64)
    }

    /// How many postings stand from `from` to `to`, both included.
    pub(crate) fn count(&self, from: &Key, to: &Key) -> Result<u64, ReadError> {
        if from > to
            || *to < self.file.meta.min
            || *from > self.file.meta.max
            || self.file.meta.postings == 0
        {
            return Ok(0);
        }
        if self
            .posting_ceiling(from, to)?
            .is_some_and(|ceiling| ceiling < *from)
        {
            return Ok(0);
        }
        if from.inbox == to.inbox && !self.holds_inbox(from.inbox)? {
            return Ok(0);
        }
        self.count_by_rank(&self.open()?.summary, from, to)
    }

    /// Counts a range that is not empty from the ranks of its ends, whatever lies between them.
    pub(super) fn count_by_rank(
        &self,
        summary: &Summary,
        from: &Key,
        to: &Key,
    ) -> Result<u64, ReadError> {
        Ok(self.rank(summary, to, true)? - self.rank(summary, from, false)?)
    }

    fn posting(&self, summary: &Summary, key: &Key) -> Result<Option<Row>, ReadError> {
        let bytes = table::encode_key(key);
        let Some((number, _)) = self.locate(&summary.postings, &bytes)? else {
            return Ok(None);
        };
        let content = self.block(number, Kind::Postings)?;
        let malformed = || self.malformed(number);
        let found = table::View::new(&content).and_then(|view| view.floor(&bytes));
        let Some(entry) = found.ok_or_else(malformed)? else {
            return Ok(None);
        };
        let first = Key::read(entry.key()).ok_or_else(malformed)?;
        let group = |key: &Key| (key.inbox, key.family, key.number(0));
        if group(&first) != group(key) || key.sub().len() != 16 {
            return Ok(None);
        }
        let chunk = postings::unpack(first.number(8), &content[entry.value]);
        let chunk = chunk.ok_or_else(malformed)?;
        let order = key.number(8);
        let at = chunk.binary_search_by_key(&order, |(order, _)| *order);
        Ok(at.ok().map(|at| posting_row(chunk[at].1)))
    }

    /// A row from its value in the table of rows; `None` is a deleted one. Its body is another
    /// block, perhaps, and is read only if it is wanted.
    pub(crate) fn row(
        &self,
        summary: &Summary,
        number: u32,
        value: &[u8],
        with_body: bool,
    ) -> Result<Option<Row>, ReadError> {
        let malformed = || self.malformed(number);
        let mut input = Input(value);
        let kind = input.byte().ok_or_else(malformed)?;
        if kind == DELETED {
            return Ok(None);
        }
        let header = input.prefixed().ok_or_else(malformed)?;
        let header = Bytes::copy_from_slice(header);
        let body = match kind {
            NO_BODY => None,
            INLINE_BODY | SHARED_BODY if !with_body => None,
            INLINE_BODY => Some(Bytes::copy_from_slice(input.0)),
            SHARED_BODY => {
                let block = input.varint().and_then(|at| u32::try_from(at).ok());
                let block = block
                    .filter(|at| *at < summary.bodies.1)
                    .ok_or_else(malformed)?;
                let slot = input.count().ok_or_else(malformed)?;
                Some(self.shared_body(summary.bodies.0 + block, slot)?)
            }
            _ => return Err(malformed()),
        };
        Ok(Some(Row { header, body }))
    }

    fn shared_body(&self, number: u32, slot: usize) -> Result<Bytes, ReadError> {
        let content = self.block(number, Kind::Bodies)?;
        body_at(&content, slot)
            .map(Bytes::copy_from_slice)
            .ok_or_else(|| self.malformed(number))
    }

    /// The block of a table whose first key is the last at or below `key`, and the
    /// weight of the table before that block.
    pub(crate) fn locate(
        &self,
        section: &Section,
        key: &[u8],
    ) -> Result<Option<(u32, u64)>, ReadError> {
        let top = section.tops.partition_point(|top| &top[..] <= key);
        let Some(top) = top.checked_sub(1).and_then(|top| u32::try_from(top).ok()) else {
            return Ok(None);
        };
        let number = section.index + top;
        let content = self.block(number, Kind::Index)?;
        let found = table::View::new(&content)
            .and_then(|view| view.floor(key))
            .flatten();
        let place = found.and_then(|entry| {
            let mut input = Input(&content[entry.value]);
            Some((u32::try_from(input.varint()?).ok()?, input.varint()?))
        });
        place.map(Some).ok_or_else(|| self.malformed(number))
    }

    /// The content of a block, verified, from the cache or the map.
    pub(crate) fn block(&self, number: u32, kind: Kind) -> Result<Bytes, ReadError> {
        let id = (self.file.handle.id, number);
        let cache = self.cache.as_deref().unwrap_or(&self.file.files.cache);
        if let Some(content) = cache.get(id) {
            return Ok(content);
        }
        let open = self.open()?;
        if self.waits {
            open.request(number, self.readahead);
        } else if !open.is_at_hand(number) {
            return Err(ReadError::Cold);
        }
        self.files().decoded_blocks.fetch_add(1, Ordering::Relaxed);
        let content = open.read(number, kind);
        let content = content.map_err(|reason| self.damaged(Part::Block(number), reason))?;
        let content = Bytes::from(content);
        match kind {
            Kind::Filter | Kind::Index => cache.insert_shared(id, &content),
            _ => cache.insert(id, &content),
        }
        Ok(content)
    }

    pub(crate) fn open(&self) -> Result<Arc<Open>, ReadError> {
        let file = &*self.file;
        match file.handle.opened() {
            Some(open) => Ok(open),
            None if self.waits => {
                let open = file.files.open(&file.handle, &file.path, file.meta.name);
                open.map_err(|error| self.reported(error))
            }
            None => Err(ReadError::Cold),
        }
    }

    /// The block is what was written, but not what a reader of this version expects.
    pub(crate) fn malformed(&self, number: u32) -> ReadError {
        self.damaged(Part::Block(number), MALFORMED)
    }

    fn damaged(&self, part: Part, reason: &'static str) -> ReadError {
        self.reported(ReadError::Damaged {
            segment: self.file.path.clone(),
            part,
            reason,
        })
    }
}

/// A posting as a row: where it stands.
pub(crate) fn posting_row(place: u64) -> Row {
    Row {
        header: Bytes::copy_from_slice(&place.to_be_bytes()),
        body: None,
    }
}

/// One body of a block of them, without decoding the whole table.
fn body_at(content: &[u8], slot: usize) -> Option<&[u8]> {
    let (rest, count) = content.split_last_chunk::<4>()?;
    let table = (u32::from_le_bytes(*count) as usize).checked_mul(20)?;
    let (bodies, table) = rest.split_at(rest.len().checked_sub(table)?);
    let end_of =
        |slot: usize| Some(Input(&table.as_chunks::<20>().0.get(slot)?[16..]).u32()? as usize);
    bodies.get(slot.checked_sub(1).map_or(Some(0), end_of)?..end_of(slot)?)
}

/// The bodies of a block of them: group, order, and where each is in it.
pub(crate) fn bodies(content: &[u8]) -> Option<Vec<(u64, u64, std::ops::Range<usize>)>> {
    let (rest, count) = content.split_last_chunk::<4>()?;
    let table = (u32::from_le_bytes(*count) as usize).checked_mul(20)?;
    let start = rest.len().checked_sub(table)?;
    let mut input = Input(&rest[start..]);
    let mut bodies = Vec::new();
    let mut from = 0;
    while !input.0.is_empty() {
        let (group, order, end) = (input.u64()?, input.u64()?, input.u32()? as usize);
        if end < from || end > start {
            return None;
        }
        bodies.push((group, order, from..end));
        from = end;
    }
    Some(bodies)
}
