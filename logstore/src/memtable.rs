//! The rows of one shard that have not been flushed to a segment, sorted by key.
//!
//! Small values are copied into the memtable's own chunks. A body is a range of a log entry's payload,
//! whose buffer is shared. The memtable holds one reference to each such buffer, so another thread can
//! flush a frozen memtable while the log advances.
//!
//! The rows are kept by inbox. A list of groups or a count needs no index, because it scans only one inbox,
//! and flushes bound the memtable's size (16 MiB by default).

use crate::key::{BodyRef, Key, Row, Shape, Write};
use bytes::Bytes;
use headers::{HeaderAt, Headers};
use runs::Runs;

mod headers;
mod inboxes;
mod runs;

/// The number of recent bodies that are searched, so that the rows of a fan-out share one. A miss costs
/// only 40 bytes.
const RECENT_BODIES: usize = 4;

#[derive(Default)]
pub(crate) struct Memtable {
    rows: Runs<StoredRow>,
    row_count: usize,
    headers: Headers,
    bodies: Vec<Body>,
    /// By position.
    payloads: Vec<(u64, Bytes)>,
    payload_bytes: u64,
}

#[derive(Clone, Copy)]
struct StoredRow {
    /// Of a deleted row the place that its next header may take.
    header: HeaderAt,
    deleted: bool,
    /// 0: none; else one more than the place in `bodies`.
    body: u32,
}

#[derive(Clone, Copy)]
struct Body {
    at: BodyRef,
    payload: u32,
}

/// A borrowed view of a memtable row.
#[derive(Clone, Copy)]
pub(crate) struct Seen<'a> {
    table: &'a Memtable,
    slot: &'a StoredRow,
}

impl<'a> Seen<'a> {
    /// `None`: deleted.
    pub(crate) fn header(&self) -> Option<&'a [u8]> {
        (!self.slot.deleted).then(|| self.table.headers.get(self.slot.header))
    }

    /// A small number for the row's body. Rows with equal numbers have equal bodies.
    pub(crate) fn body_number(&self) -> Option<usize> {
        Some(self.slot.body.checked_sub(1)? as usize)
    }

    pub(crate) fn body_ref(&self) -> Option<BodyRef> {
        Some(self.table.bodies[self.body_number()?].at)
    }

    pub(crate) fn body(&self) -> Option<Bytes> {
        let body = self.table.bodies[self.body_number()?];
        let start = body.at.offset as usize;
        let payload = &self.table.payloads[body.payload as usize].1;
        Some(payload.slice(start..start + body.at.len as usize))
    }

    pub(crate) fn row(&self) -> Option<Row> {
        Some(Row {
            header: Bytes::copy_from_slice(self.header()?),
            body: self.body(),
        })
    }
}

impl Memtable {
    /// Enters the writes of log entries, each newer than all that is here or the last of it.
    /// `payload` gives the payload of an entry that is still in the log.
    ///
    /// # Panics
    /// If a write breaks the rules of its family's shape, or names a body that is
    /// not in the log: the state machine above is wrong then, and what it would
    /// have stored could not be read back.
    pub(crate) fn apply(&mut self, writes: Vec<Write>, payload: impl Fn(u64) -> Option<Bytes>) {
        self.keep_payloads(&writes, payload);
        for Write { key, value } in writes {
            check_shape(
                &key,
                value.as_ref().map(|value| (&value.header, value.body)),
            );
            let deleted = value.is_none();
            let (header, body) = match value {
                None => (Bytes::new(), 0),
                Some(value) => {
                    let body = value.body.map_or(0, |at| self.body(at));
                    (value.header, body)
                }
            };
            self.rows.update(key, |old| StoredRow {
                header: match old {
                    None => {
                        self.row_count += 1;
                        self.headers.push(&header)
                    }
                    Some(old) if deleted => old.header,
                    Some(old) => self.headers.replace(old.header, &header),
                },
                deleted,
                body,
            });
        }
    }

    /// Keeps the entries in which these bodies stand, each once.
    fn keep_payloads(&mut self, writes: &[Write], payload: impl Fn(u64) -> Option<Bytes>) {
        let last = self.payloads.last().map_or(0, |(position, _)| *position);
        let values = writes.iter().filter_map(|write| write.value.as_ref());
        let positions = values.filter_map(|value| Some(value.body?.position));
        let mut new: Vec<_> = positions.filter(|position| *position > last).collect();
        new.sort_unstable();
        new.dedup();
        for position in new {
            let bytes = payload(position).expect("the body's entry is still in the log");
            self.payload_bytes += bytes.len() as u64;
            self.payloads.push((position, bytes));
        }
    }

    fn body(&mut self, at: BodyRef) -> u32 {
        let recent = self.bodies.iter().enumerate().rev().take(RECENT_BODIES);
        if let Some((index, _)) = recent.into_iter().find(|(_, body)| body.at == at) {
            return number(index + 1);
        }
        let kept = |(position, _): &(u64, Bytes)| *position;
        let index = self.payloads.binary_search_by_key(&at.position, kept);
        let index = index.expect("bodies of older entries were written with them");
        let end = at.offset as usize + at.len as usize;
        assert!(
            end <= self.payloads[index].1.len(),
            "a body beyond its entry's payload"
        );
        self.bodies.push(Body {
            at,
            payload: number(index),
        });
        number(self.bodies.len())
    }

    /// Looks up a row. `None` means that the memtable lacks the key, and a row without a header is a
    /// tombstone.
    pub(crate) fn get(&self, key: &Key) -> Option<Seen<'_>> {
        self.rows.get(key).map(|slot| Seen { table: self, slot })
    }

    /// Rows from `from` to `to`, both included, deleted ones too.
    pub(crate) fn range<'a>(
        &'a self,
        from: &Key,
        to: &Key,
    ) -> impl DoubleEndedIterator<Item = (Key, Seen<'a>)> + use<'a> {
        let rows = self.rows.range(*from, *to);
        rows.map(|(key, slot)| (key, Seen { table: self, slot }))
    }

    /// All rows, rising.
    pub(crate) fn rows(&self) -> Vec<(Key, Seen<'_>)> {
        let mut rows = Vec::with_capacity(self.row_count);
        let add = |(key, slot)| rows.push((key, Seen { table: self, slot }));
        self.rows.iter().for_each(add);
        rows
    }

    /// The groups of a posting family of an inbox with the highest order of each,
    /// in the order of their numbers: one seek a group, not one step a row.
    pub(crate) fn groups(&self, inbox: u64, family: u8) -> Vec<(u64, u64)> {
        let mut groups = Vec::new();
        let from = Key::first(inbox, family);
        let mut to = Key::last(inbox, family);
        while let Some((key, _)) = self.rows.range(from, to).next_back() {
            let group = key.number(0);
            groups.push((group, key.number(8)));
            let Some(below) = group.checked_sub(1) else {
                break;
            };
            to = Key::posting(inbox, family, below, u64::MAX);
        }
        groups.reverse();
        groups
    }

    /// Inboxes from `from` to `to` that have rows of an append family, with the
    /// lowest and the highest sequence of them: two seeks an inbox.
    pub(crate) fn spans(&self, from: u64, to: u64, family: u8, limit: usize) -> Vec<Span> {
        let mut spans = Vec::new();
        let mut next = Some(from);
        while let Some(inbox) = next.filter(|inbox| *inbox <= to && spans.len() < limit) {
            let Some((key, _)) = self
                .rows
                .range(Key::first(inbox, family), Key::last(to, u8::MAX))
                .next()
            else {
                break;
            };
            let found = key.inbox;
            next = if key.family > family {
                found.checked_add(1)
            } else {
                Some(found)
            };
            if found == inbox && key.family == family {
                let highest = self.rows.range(key, Key::last(inbox, family)).next_back();
                let last = highest.map_or(0, |(key, _)| key.number(0));
                spans.push(Span {
                    inbox,
                    first: key.number(0),
                    last,
                });
                next = inbox.checked_add(1);
            }
        }
        spans
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.own_bytes() + self.payload_bytes
    }

    /// Without the payloads that it shares with the log.
    pub(crate) fn own_bytes(&self) -> u64 {
        let lists = size_of_val(&self.bodies[..]) + size_of_val(&self.payloads[..]);
        self.rows.bytes() + self.headers.bytes() + lists as u64
    }
}

/// The sequence numbers that an inbox has in one append family.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    /// The inbox key.
    pub inbox: u64,
    /// The lowest sequence number.
    pub first: u64,
    /// The highest sequence number.
    pub last: u64,
}

fn number(index: usize) -> u32 {
    u32::try_from(index).expect("a memtable is flushed long before four billion bodies")
}

fn check_shape(key: &Key, value: Option<(&Bytes, Option<BodyRef>)>) {
    match key.shape() {
        Shape::State => {}
        Shape::Append => assert_eq!(key.sub().len(), 8, "an append row without a sequence"),
        Shape::Dedup => assert_eq!(key.sub().len(), 24, "a dedup row without scope and id"),
        Shape::Posting => {
            assert_eq!(key.sub().len(), 16, "a posting without group and order");
            let (header, body) = value.expect("postings are not deleted one by one");
            assert!(
                header.len() == 8 && body.is_none(),
                "a posting is one number"
            );
        }
    }
    let header = value.map_or(0, |(header, _)| header.len());
    assert!(
        header <= crate::key::MAX_HEADER,
        "a header of {header} bytes"
    );
}

#[cfg(test)]
mod tests;
