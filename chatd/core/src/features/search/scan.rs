//! Scans the rows of a log for matching texts, on a search thread. It returns only positions and ids, and
//! knows nothing of deletions or of who may read.

use std::collections::BTreeMap;

use chat_proto::{
    body,
    event::Header,
    frame::{self, content, operation},
    ids::{ConversationId, MsgId},
    search::Query,
};
use prost::Message as _;

use super::message::Search;
use crate::store::{Direction, Key, Range, ReadRows, Row, Unreadable};

/// The stored bytes that one page covers for a query of up to two terms.
pub(super) const PAGE_BYTES: usize = if cfg!(test) { 4 << 10 } else { 4 << 20 };
/// The rows that are read at once, and the most that the shard thread copies from its memtable.
pub(super) const ROWS: usize = 1_024;
/// The bytes of bodies that are read at once.
const BODY_BYTES: usize = 1 << 20;

/// The rows that a search thread scans. Their keys have one prefix, and end with a position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scan {
    pub(super) search: Box<Search>,
    /// The keys without their position.
    pub(super) prefix: Key,
    /// The positions are `first .. before`.
    pub(super) first: u64,
    pub(super) before: u64,
    /// The bytes that are left for the page.
    pub(super) bytes: usize,
    /// The scan ends with this many candidates.
    pub(super) wanted: usize,
}

/// A row with a matching text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Candidate {
    pub(super) position: u64,
    pub(super) conversation: ConversationId,
    /// The id of the message or of the edit.
    pub(super) id: MsgId,
    /// The message, if the row is an edit.
    pub(super) target: Option<MsgId>,
}

/// The result of a [`Scan`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scanned {
    /// By falling position.
    pub(super) candidates: Vec<Candidate>,
    /// All positions from this one on are scanned.
    pub(super) floor: u64,
    /// The id in the last row.
    pub(super) reached: i64,
    pub(super) bytes: usize,
}

impl Scan {
    /// The newest rows. The caller reads them from the memtable that no other thread can see.
    #[must_use]
    pub fn newest(&self) -> Range {
        self.range(self.before, usize::MAX)
    }

    fn range(&self, before: u64, body_bytes: usize) -> Range {
        let key = |position: u64| {
            let sub = [self.prefix.sub(), &position.to_be_bytes()].concat();
            Key::new(self.prefix.inbox, self.prefix.family, &sub)
        };
        Range {
            from: key(self.first),
            to: key(before - 1),
            direction: Direction::Falling,
            limit: ROWS,
            body_bytes,
        }
    }

    /// Scans the [newest](Self::newest) rows together with the `older` ones, which they replace.
    ///
    /// # Errors
    /// [`Unreadable`] if a row cannot be read or verified.
    pub fn run(
        &self,
        newest: Vec<(Key, Row)>,
        older: &impl ReadRows,
    ) -> Result<Scanned, Unreadable> {
        let position = |key: &Key| key.number(self.prefix.sub().len());
        let mut scanned = Scanned {
            floor: self.before,
            ..Scanned::default()
        };
        // The memtable may have further rows, which the next scan gets.
        let end = newest
            .get(ROWS - 1)
            .map_or(self.first, |(key, _)| position(key));
        let (query, mut newest) = (
            self.search.parse().unwrap_or_default(),
            newest.into_iter().peekable(),
        );
        while scanned.floor > end {
            let mut rows = older.range(&self.range(scanned.floor, BODY_BYTES))?;
            let lowest = rows.last().map_or(end, |(key, _)| position(key).max(end));
            rows.retain(|(key, _)| position(key) >= lowest);
            if newest.peek().is_some() {
                let mut merged: BTreeMap<_, _> = rows.into_iter().collect();
                merged.extend(std::iter::from_fn(|| {
                    newest.next_if(|(key, _)| position(key) >= lowest)
                }));
                rows = merged.into_iter().rev().collect();
            }
            for (key, row) in rows {
                scanned.bytes += row.header.len() + row.body.as_ref().map_or(0, bytes::Bytes::len);
                let header = Header::decode(&row.header)
                    .map_err(|it| Unreadable(format!("event {key:?}: {it}")))?;
                (scanned.floor, scanned.reached) = (position(&key), header.msg_id.0);
                scanned
                    .candidates
                    .extend(self.candidate(&query, scanned.floor, &header, &row));
                if scanned.bytes >= self.bytes || scanned.candidates.len() >= self.wanted {
                    return Ok(scanned);
                }
            }
            scanned.floor = lowest;
        }
        Ok(scanned)
    }

    fn candidate(
        &self,
        query: &Query,
        position: u64,
        header: &Header,
        row: &Row,
    ) -> Option<Candidate> {
        let body = body::open(row.body.as_ref().filter(|_| self.search.admits(header))?).ok()?;
        let (content, target) = match body.scheme {
            body::SCHEME_MESSAGE => (frame::Message::decode(body.content).ok()?.content?, None),
            body::SCHEME_OPERATION => {
                let edit = frame::Operation::decode(body.content).ok()?;
                let operation::Kind::Edited(edited) = edit.kind? else {
                    return None;
                };
                (edited.content?, Some(MsgId(edit.target)))
            }
            _ => return None,
        };
        let is_wanted =
            !self.search.attachments || matches!(content.kind, Some(content::Kind::Media(_)));
        (is_wanted && query.matches(&content)).then_some(Candidate {
            position,
            conversation: header.conversation,
            id: header.msg_id,
            target,
        })
    }
}
