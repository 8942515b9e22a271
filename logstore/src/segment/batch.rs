//! Looks up many keys or ranges of one segment in a single forward pass, so that neighbouring keys
//! share the reads of the filter, the index and the block.

use super::{
    files::ReadError,
    footer::Section,
    postings,
    reader::{Segment, posting_row},
    table::{Entry, KeyBytes, View, encode_key},
};
use crate::key::{Key, Row, Shape};
use bytes::Bytes;

/// A seek steps over this many entries before it uses the index instead.
const MAX_LINEAR_STEPS: usize = 16;

/// A key together with its encoding, which is made once for all segments.
pub(crate) struct LookupKey {
    pub(crate) key: Key,
    bytes: KeyBytes,
}

impl LookupKey {
    pub(crate) fn new(key: Key) -> Self {
        let bytes = encode_key(&key);
        Self { key, bytes }
    }
}

/// Calls `found` with the index and the row of each key that the segment has, until it returns
/// false. A deleted row is `None`. The keys rise and belong to one family of one inbox.
pub(crate) fn get_many(
    segment: &Segment,
    keys: &[(LookupKey, usize)],
    mut found: impl FnMut(usize, Option<Row>) -> bool,
) -> Result<(), ReadError> {
    let Some((LookupKey { key: first, .. }, _)) = keys.first() else {
        return Ok(());
    };
    let keys = match first.shape() {
        // For a single key, the filter of keys is cheaper than a block of rows.
        Shape::State | Shape::Dedup if keys.len() == 1 => {
            if let Some(row) = segment.get(first)? {
                found(keys[0].1, row);
            }
            return Ok(());
        }
        Shape::Append => {
            let Some(here) = segment.possible_sequences(first.inbox, first.family)? else {
                return Ok(());
            };
            let keys = &keys[keys.partition_point(|(it, _)| it.key.number(0) < *here.start())..];
            &keys[..keys.partition_point(|(it, _)| it.key.number(0) <= *here.end())]
        }
        _ if segment.holds_inbox(first.inbox)? => keys,
        _ => return Ok(()),
    };
    let summary = &segment.open()?.summary;
    let is_posting = first.shape() == Shape::Posting;
    let section = if is_posting {
        &summary.postings
    } else {
        &summary.rows
    };
    let mut cursor = ForwardCursor::new(segment, section);
    for (sought, index) in keys {
        cursor.seek(&sought.bytes)?;
        let row = match &cursor.floor {
            Some(_) if is_posting => cursor
                .place_of(&sought.key)?
                .map(|it| Some(posting_row(it))),
            Some(entry) if entry.key() == &sought.bytes[..] => {
                let value = &cursor.content[entry.value.clone()];
                Some(segment.row(summary, cursor.block, value, true)?)
            }
            _ => None,
        };
        if row.is_some_and(|row| !found(*index, row)) {
            break;
        }
    }
    Ok(())
}

/// Adds to `totals[index]` the segment's postings in each inclusive range. The ranges are sorted by
/// their start and belong to one inbox.
pub(crate) fn count_many(
    segment: &Segment,
    ranges: &[(LookupKey, LookupKey, usize)],
    totals: &mut [u64],
) -> Result<(), ReadError> {
    // Old segments hold no posting that is newer than a recent mark.
    let highest = segment.known_highest_order().unwrap_or(u64::MAX);
    let ranges = ranges.iter().filter(|(from, to, _)| {
        from.key.number(8) <= highest || group_of(&from.key) != group_of(&to.key)
    });
    let Some((first, ..)) = ranges.clone().next() else {
        return Ok(());
    };
    if segment.meta().postings == 0 || !segment.holds_inbox(first.key.inbox)? {
        return Ok(());
    }
    let summary = &segment.open()?.summary;
    let mut cursor = ForwardCursor::new(segment, &summary.postings);
    for (from, to, index) in ranges {
        totals[*index] += match cursor.count(from, to)? {
            Some(count) => count,
            None => segment.count_by_rank(summary, &from.key, &to.key)?,
        };
    }
    Ok(())
}

/// A position in one table that is cheap to move forward.
struct ForwardCursor<'a> {
    segment: &'a Segment,
    section: &'a Section,
    block: u32,
    /// The entries of the block, without its restart points.
    entry_bytes: usize,
    content: Bytes,
    /// The last entry at or below the sought key, and the entry after it in the same block.
    floor: Option<Entry>,
    next: Option<Entry>,
    chunk: Vec<(u64, u64)>,
}

impl<'a> ForwardCursor<'a> {
    fn new(segment: &'a Segment, section: &'a Section) -> Self {
        Self {
            segment,
            section,
            block: 0,
            entry_bytes: 0,
            content: Bytes::new(),
            floor: None,
            next: None,
            chunk: Vec::new(),
        }
    }

    fn malformed(&self) -> ReadError {
        self.segment.malformed(self.block)
    }

    fn is_in_last_block(&self) -> bool {
        self.block + 1 == self.section.first + self.section.blocks
    }

    fn seek(&mut self, key: &[u8]) -> Result<(), ReadError> {
        if self.floor.as_ref().is_some_and(|floor| floor.key() <= key) {
            for _ in 0..MAX_LINEAR_STEPS {
                match &self.next {
                    Some(next) if next.key() > key => return Ok(()),
                    Some(_) => self.step()?,
                    None if self.is_in_last_block() => return Ok(()),
                    None => break,
                }
            }
        }
        let Some((block, _)) = self.segment.locate(self.section, key)? else {
            (self.floor, self.next) = (None, None);
            return Ok(());
        };
        if self.content.is_empty() || block != self.block {
            self.content = self.segment.block(block, self.section.kind)?;
            self.block = block;
        }
        let view = View::new(&self.content).ok_or_else(|| self.malformed())?;
        self.entry_bytes = view.entry_bytes();
        self.next = Some(view.floor(key).flatten().ok_or_else(|| self.malformed())?);
        self.step()
    }

    /// Makes the next entry the current one.
    fn step(&mut self) -> Result<(), ReadError> {
        self.floor.clone_from(&self.next);
        self.next.take_if(|last| last.value.end >= self.entry_bytes);
        let entries = &self.content[..self.entry_bytes];
        let is_valid = |next: &mut Entry| next.step(entries, next.value.end).is_some();
        if self.next.as_mut().is_none_or(is_valid) {
            Ok(())
        } else {
            Err(self.malformed())
        }
    }

    /// Unpacks the current chunk of postings unless its group is below that of `key`. Returns the
    /// first key of the chunk.
    fn unpack_from(&mut self, key: &Key) -> Result<Option<Key>, ReadError> {
        let Some(entry) = &self.floor else {
            return Ok(None);
        };
        let first = Key::read(entry.key()).ok_or_else(|| self.malformed())?;
        if group_of(&first) < group_of(key) {
            return Ok(None);
        }
        let value = &self.content[entry.value.clone()];
        let unpacked = postings::unpack_into(first.number(8), value, &mut self.chunk);
        unpacked
            .map(|()| Some(first))
            .ok_or_else(|| self.malformed())
    }

    /// The place in the posting that was sought last.
    fn place_of(&mut self, key: &Key) -> Result<Option<u64>, ReadError> {
        if key.sub().len() != 16 || self.unpack_from(key)?.is_none() {
            return Ok(None);
        }
        let at = self
            .chunk
            .binary_search_by_key(&key.number(8), |(order, _)| *order);
        Ok(at.ok().map(|at| self.chunk[at].1))
    }

    /// The postings of a range, or `None` if the range may extend beyond one block.
    fn count(&mut self, from: &LookupKey, to: &LookupKey) -> Result<Option<u64>, ReadError> {
        self.seek(&from.bytes)?;
        if self.floor.is_none() {
            let first = self.section.tops.first();
            return Ok(first
                .is_none_or(|first| first[..] > to.bytes[..])
                .then_some(0));
        }
        let mut count = self.count_in_chunk(&from.key, &to.key)?;
        let reaches =
            |next: &Option<Entry>| next.as_ref().is_some_and(|it| it.key() <= &to.bytes[..]);
        while reaches(&self.next) {
            self.step()?;
            count += match &self.floor {
                // A chunk between the first and the last one lies wholly within the range.
                Some(entry) if reaches(&self.next) => {
                    let whole = postings::count(&self.content[entry.value.clone()]);
                    whole.ok_or_else(|| self.malformed())?
                }
                _ => self.count_in_chunk(&from.key, &to.key)?,
            };
        }
        Ok((self.next.is_some() || self.is_in_last_block()).then_some(count))
    }

    fn count_in_chunk(&mut self, from: &Key, to: &Key) -> Result<u64, ReadError> {
        let Some(first) = self.unpack_from(from)? else {
            return Ok(0);
        };
        let key = |order| Key::posting(first.inbox, first.family, first.number(0), order);
        let below = self.chunk.partition_point(|(order, _)| key(*order) < *from);
        let within = self.chunk[below..].partition_point(|(order, _)| key(*order) <= *to);
        Ok(within as u64)
    }
}

fn group_of(key: &Key) -> (u64, u8, u64) {
    (key.inbox, key.family, key.number(0))
}
