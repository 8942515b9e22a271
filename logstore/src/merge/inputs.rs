//! Reads the inputs of a merge as one stream in key order.

use crate::{
    filter::KeyFilter,
    key::Key,
    segment::{
        Kind, ReadError, SegmentFiles,
        footer::{Section, Summary},
        inbox::{Head, Record},
        postings,
        reader::Segment,
        runs,
        table::{Entry, View},
    },
};
use bytes::Bytes;
use std::{
    cmp::Reverse,
    collections::{BinaryHeap, binary_heap::PeekMut},
    ops::Range,
    sync::Arc,
};

/// Enough for 64 inputs, some of which are between two parts. Further files are reopened on demand.
pub(super) const MAX_OPEN_FILES: usize = 72;

/// The work that a posting or an inbox record counts for.
const SMALL_ENTRY_BYTES: u64 = 33;

/// The entries of all inputs. For equal keys, the newest input comes first.
pub(super) struct Inputs {
    /// Newest input first.
    scans: Vec<Scan>,
    /// The current key of each scan that has not ended, with the scan's index.
    heap: BinaryHeap<Reverse<(Key, usize)>>,
    /// The last row or posting that was passed.
    passed: Option<Key>,
    keeps: Option<KeyFilter>,
}

/// An entry of an input.
pub(super) enum Item<'a> {
    /// An inbox record, under the lowest key of its inbox. Newer inputs have higher numbers.
    ChainHead { input: usize, head: Option<Head> },
    /// The newest version of a row.
    Row(InputRow<'a>),
    /// The newest version of a posting.
    Posting {
        place: u64,
        segment: &'a Arc<Segment>,
    },
    /// An older version of the row or posting before.
    Shadowed,
    /// An entry that the merge's filter does not keep.
    Foreign,
}

/// A row as its segment stores it.
pub(super) struct InputRow<'a> {
    pub(super) key: &'a [u8],
    pub(super) value: &'a [u8],
    pub(super) segment: &'a Arc<Segment>,
    pub(super) block: u32,
}

impl Inputs {
    pub(super) fn open(
        segments: &[Arc<Segment>],
        files: &SegmentFiles,
        with_chains: bool,
        with_postings: bool,
        keeps: Option<KeyFilter>,
    ) -> Result<Self, ReadError> {
        let files = files.unshared(0, MAX_OPEN_FILES);
        // Inbox records are read only for their chain heads.
        let mut kinds = Vec::from_iter(with_chains.then_some(Kind::Inboxes));
        kinds.push(Kind::Rows);
        kinds.extend(with_postings.then_some(Kind::Postings));
        let (mut scans, mut heap) = (Vec::new(), BinaryHeap::new());
        let first_kept = keeps.as_ref().and_then(|it| it.clamp(1, u64::MAX).next());
        let first_inbox = first_kept.map_or(0, |(first, _)| first);
        let is_needed = |part: &&Arc<Segment>| {
            let (from, to) = (part.meta().min.inbox, part.meta().max.inbox);
            keeps.as_ref().is_none_or(|it| it.overlaps(from, to))
        };
        for (age, run) in runs::newest_first(segments).enumerate() {
            let parts = run.iter().rev().filter(is_needed);
            let parts: Vec<_> = parts.map(|it| it.through(&files)).collect();
            for kind in &kinds {
                let mut scan = Scan::new(segments.len() - age, *kind, parts.clone(), first_inbox);
                heap.extend(scan.next()?.map(|key| Reverse((key, scans.len()))));
                scans.push(scan);
            }
        }
        Ok(Self {
            scans,
            heap,
            passed: None,
            keeps,
        })
    }

    /// The current entry, or `None` at the end.
    pub(super) fn peek(&self) -> Option<(Key, Item<'_>)> {
        let Reverse((key, index)) = self.heap.peek()?;
        let scan = &self.scans[*index];
        if let Some(filter) = &self.keeps {
            let is_kept = match scan.kind {
                Kind::Inboxes => filter.overlaps(key.inbox, key.inbox),
                _ => filter.keeps(key),
            };
            if !is_kept {
                // The stream ends after the last inbox that is kept.
                return filter
                    .overlaps(key.inbox, u64::MAX)
                    .then_some((*key, Item::Foreign));
            }
        }
        let item = match scan.kind {
            Kind::Inboxes => Item::ChainHead {
                input: scan.input,
                head: scan.head,
            },
            _ if self.passed == Some(*key) => Item::Shadowed,
            Kind::Postings => Item::Posting {
                place: scan.chunk[scan.in_chunk].1,
                segment: scan.segment(),
            },
            _ => Item::Row(InputRow {
                key: scan.entry.key(),
                value: &scan.content[scan.entry.value.clone()],
                segment: scan.segment(),
                block: scan.block,
            }),
        };
        Some((*key, item))
    }

    /// Passes the current entry and returns its size.
    pub(super) fn advance(&mut self) -> Result<u64, ReadError> {
        let mut top = self.heap.peek_mut().expect("an entry was peeked");
        let Reverse((key, index)) = *top;
        let scan = &mut self.scans[index];
        if scan.kind != Kind::Inboxes {
            self.passed = Some(key);
        }
        let bytes = match scan.kind {
            Kind::Rows => (scan.entry.key().len() + scan.entry.value.len()) as u64,
            _ => SMALL_ENTRY_BYTES,
        };
        match scan.next()? {
            // Only an inbox that is cut between two parts repeats a key.
            Some(next) if next > key || (next == key && scan.kind == Kind::Inboxes) => {
                *top = Reverse((next, index));
            }
            Some(_) => return Err(scan.malformed()),
            None => drop(PeekMut::pop(top)),
        }
        Ok(bytes)
    }
}

/// A forward scan over one table of all parts of a run. It holds one block.
struct Scan {
    input: usize,
    kind: Kind,
    /// The blocks between inbox 0 and this inbox are skipped.
    first_inbox: u64,
    /// The parts that have not been started, last part first.
    parts: Vec<Arc<Segment>>,
    part: Option<Arc<Segment>>,
    /// The blocks of the current part that have not been read.
    blocks: Range<u32>,
    block: u32,
    content: Bytes,
    /// The bytes of the entries after the current one.
    unread: Range<usize>,
    entry: Entry,
    /// The chain head in the current inbox record.
    head: Option<Head>,
    /// The first key and the postings of the current chunk.
    chunk_key: Key,
    chunk: Vec<(u64, u64)>,
    in_chunk: usize,
}

impl Scan {
    fn new(input: usize, kind: Kind, parts: Vec<Arc<Segment>>, first_inbox: u64) -> Self {
        Self {
            input,
            kind,
            first_inbox,
            parts,
            part: None,
            blocks: 0..0,
            block: 0,
            content: Bytes::new(),
            unread: 0..0,
            entry: Entry::start(),
            head: None,
            chunk_key: Key::first(0, 0),
            chunk: Vec::new(),
            in_chunk: 0,
        }
    }

    fn segment(&self) -> &Arc<Segment> {
        self.part.as_ref().expect("the scan has started")
    }

    const fn section<'a>(&self, summary: &'a Summary) -> &'a Section {
        match self.kind {
            Kind::Inboxes => &summary.inboxes,
            Kind::Postings => &summary.postings,
            _ => &summary.rows,
        }
    }

    fn malformed(&self) -> ReadError {
        self.segment().malformed(self.block)
    }

    /// Moves to the next entry and returns its key.
    fn next(&mut self) -> Result<Option<Key>, ReadError> {
        if let Some((order, _)) = self.chunk.get(self.in_chunk + 1) {
            self.in_chunk += 1;
            let Key { inbox, family, .. } = self.chunk_key;
            let group = self.chunk_key.number(0);
            return Ok(Some(Key::posting(inbox, family, group, *order)));
        }
        while self.unread.is_empty() {
            if !self.read_block()? {
                return Ok(None);
            }
        }
        self.decode().map(Some).ok_or_else(|| self.malformed())
    }

    fn decode(&mut self) -> Option<Key> {
        let entries = &self.content[..self.unread.end];
        self.unread.start = self.entry.step(entries, self.unread.start)?;
        let (key, value) = (self.entry.key(), &entries[self.entry.value.clone()]);
        if self.kind == Kind::Inboxes {
            self.head = Record::decode(value)?.head;
            return Some(Key::first(u64::from_be_bytes(key.try_into().ok()?), 0));
        }
        let key = Key::read(key)?;
        if self.kind == Kind::Postings {
            postings::unpack_into(key.number(8), value, &mut self.chunk)?;
            (self.chunk_key, self.in_chunk) = (key, 0);
        }
        Some(key)
    }

    /// Reads the next block of the table. Returns false at the end of the last part.
    fn read_block(&mut self) -> Result<bool, ReadError> {
        let last_inbox = self
            .entry
            .key()
            .first_chunk()
            .copied()
            .map(u64::from_be_bytes);
        if last_inbox.is_some_and(|it| (1..self.first_inbox).contains(&it)) {
            let (part, key) = (self.segment(), self.first_inbox.to_be_bytes());
            if let Some((block, _)) = part.locate(self.section(&part.open()?.summary), &key)? {
                self.blocks.start = self.blocks.start.max(block);
            }
        }
        while self.blocks.is_empty() {
            self.part = self.parts.pop();
            let Some(part) = &self.part else {
                return Ok(false);
            };
            part.check()?;
            let open = part.open()?;
            let section = self.section(&open.summary);
            self.blocks = section.first..section.first + section.blocks;
        }
        self.block = self.blocks.start;
        self.blocks.start += 1;
        self.content = self.segment().block(self.block, self.kind)?;
        let view = View::new(&self.content).ok_or_else(|| self.malformed())?;
        self.unread = 0..view.entry_bytes();
        self.entry = Entry::start();
        Ok(true)
    }
}
