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

use crate::replication::store::{Direction, Key, Range, ReadRows, Row, Unreadable};
use crate::rpc::search::query::Filter;

/// The rows that are read at once, and the most that the shard thread copies from its memtable.
pub(super) const ROWS: usize = 1_024;
/// The bytes of bodies that are read at once.
const BODY_BYTES: usize = 1 << 20;

/// The job of a search thread.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scans {
    pub(super) filter: Filter,
    pub(super) scans: Vec<Scan>,
    /// No further scan is begun after this many bytes.
    pub(super) bytes: usize,
}

/// The rows of one log that are scanned. Their keys have one prefix, and end with a number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Scan {
    /// The keys without their number.
    pub(super) prefix: Key,
    /// The positions are `first .. before`.
    pub(super) first: u64,
    pub(super) before: u64,
    /// The position and the number of each row, by falling position. Without this list, all rows are read, and a
    /// row's position is its number.
    pub(super) listed: Option<Vec<(u64, u64)>>,
    /// The scan ends with the row that reaches this many bytes.
    pub(super) bytes: usize,
    /// The scan ends with this many candidates.
    pub(super) wanted: usize,
}

/// A row with a matching text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Candidate {
    pub(super) position: u64,
    /// The number in the row's key.
    pub(super) seq: u64,
    pub(super) conversation: ConversationId,
    /// The id of the message or of the edit.
    pub(super) id: MsgId,
    /// The message, if the row is an edit.
    pub(super) target: Option<MsgId>,
}

/// The result of one scan.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scanned {
    /// By falling position.
    pub(super) candidates: Vec<Candidate>,
    /// All positions from this one on are scanned.
    pub(super) floor: u64,
    /// The id in the last row.
    pub(super) reached: Option<i64>,
    /// The id in the last row that was not imported.
    pub(super) reached_live: Option<i64>,
    pub(super) rows: u64,
    pub(super) bytes: usize,
}

impl Scans {
    /// Copies the rows of the leading scans from the memtable that no other thread can see.
    pub(crate) fn newest(
        &self,
        memtable: &impl ReadRows,
    ) -> Result<Vec<Vec<(Key, Row)>>, Unreadable> {
        let (mut all, mut copied) = (Vec::new(), 0);
        for scan in &self.scans {
            let mut rows = Vec::new();
            if let Some(listed) = &scan.listed {
                for key in listed.iter().map(|it| scan.key(it.1)) {
                    rows.extend(memtable.get(&key)?.map(|row| (key, row)));
                }
            } else {
                rows = memtable.range(&scan.range(scan.before, scan.bytes))?;
            }
            copied += rows.len();
            all.push(rows);
            if copied >= ROWS {
                break;
            }
        }
        Ok(all)
    }

    /// Runs the leading scans, and at least one. Their [newest](Self::newest) rows replace the `older` ones.
    pub(crate) fn run(
        &self,
        newest: Vec<Vec<(Key, Row)>>,
        older: &impl ReadRows,
    ) -> Result<Vec<Scanned>, Unreadable> {
        let (query, mut all, mut bytes) = (self.filter.parse().unwrap_or_default(), Vec::new(), 0);
        for (scan, newest) in self.scans.iter().zip(newest) {
            let scanned = Scanned {
                floor: scan.before,
                ..Scanned::default()
            };
            let mut scanner = Scanner {
                filter: &self.filter,
                query: &query,
                scan,
                scanned,
            };
            match &scan.listed {
                Some(listed) => scanner.read_listed(listed, newest, older)?,
                None => scanner.read_range(newest, older)?,
            }
            bytes += scanner.scanned.bytes;
            all.push(scanner.scanned);
            if bytes >= self.bytes {
                break;
            }
        }
        Ok(all)
    }
}

impl Scan {
    fn key(&self, number: u64) -> Key {
        let sub = [self.prefix.sub(), &number.to_be_bytes()].concat();
        Key::new(self.prefix.inbox, self.prefix.family, &sub)
    }

    fn range(&self, before: u64, body_bytes: usize) -> Range {
        Range {
            from: self.key(self.first),
            to: self.key(before - 1),
            direction: Direction::Falling,
            limit: ROWS,
            body_bytes,
        }
    }
}

/// A scan in progress.
struct Scanner<'a> {
    filter: &'a Filter,
    query: &'a Query,
    scan: &'a Scan,
    scanned: Scanned,
}

impl Scanner<'_> {
    fn batch_bytes(&self) -> usize {
        BODY_BYTES.min(self.scan.bytes - self.scanned.bytes)
    }

    fn read_listed(
        &mut self,
        mut listed: &[(u64, u64)],
        newest: Vec<(Key, Row)>,
        older: &impl ReadRows,
    ) -> Result<(), Unreadable> {
        let mut newest = BTreeMap::from_iter(newest);
        while !listed.is_empty() {
            let keys: Vec<_> = listed.iter().map(|it| self.scan.key(it.1)).collect();
            let rows = older.get_many(&keys, self.batch_bytes())?;
            let (read, rest) = listed.split_at(rows.len());
            for ((row, key), &(position, seq)) in rows.into_iter().zip(keys).zip(read) {
                if let Some(row) = newest.remove(&key).or(row)
                    && !self.take(position, seq, &row)?
                {
                    return Ok(());
                }
            }
            listed = rest;
        }
        self.scanned.floor = self.scan.first;
        Ok(())
    }

    fn read_range(
        &mut self,
        newest: Vec<(Key, Row)>,
        older: &impl ReadRows,
    ) -> Result<(), Unreadable> {
        let scan = self.scan;
        let position = |key: &Key| key.number(scan.prefix.sub().len());
        // The memtable may have further rows, which the next scan gets.
        let end = newest
            .get(ROWS - 1)
            .map_or(scan.first, |(key, _)| position(key));
        let mut newest = newest.into_iter().peekable();
        while self.scanned.floor > end {
            let mut rows = older.range(&scan.range(self.scanned.floor, self.batch_bytes()))?;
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
                if !self.take(position(&key), position(&key), &row)? {
                    return Ok(());
                }
            }
            self.scanned.floor = lowest;
        }
        Ok(())
    }

    /// Scans a row, and returns whether the scan continues.
    fn take(&mut self, position: u64, seq: u64, row: &Row) -> Result<bool, Unreadable> {
        let header = Header::decode(&row.header)
            .map_err(|it| Unreadable(format!("event {:?}: {it}", self.scan.key(seq))))?;
        let candidate = self.candidate(position, seq, &header, row);
        let scanned = &mut self.scanned;
        scanned.candidates.extend(candidate);
        scanned.rows += 1;
        scanned.bytes += row.header.len() + row.body.as_ref().map_or(0, bytes::Bytes::len);
        (scanned.floor, scanned.reached) = (position, Some(header.msg_id.0));
        if !header.msg_id.is_imported() {
            scanned.reached_live = scanned.reached;
        }
        Ok(scanned.bytes < self.scan.bytes && scanned.candidates.len() < self.scan.wanted)
    }

    fn candidate(&self, position: u64, seq: u64, header: &Header, row: &Row) -> Option<Candidate> {
        let body = body::open(row.body.as_ref().filter(|_| self.filter.admits(header))?).ok()?;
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
            !self.filter.attachments || matches!(content.kind, Some(content::Kind::Media(_)));
        (is_wanted && self.query.matches(&content)).then_some(Candidate {
            position,
            seq,
            conversation: header.conversation,
            id: header.msg_id,
            target,
        })
    }
}
