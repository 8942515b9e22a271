//! The rows of a cut, with a cache of those that the masks of nearly every event read.

use std::{cell::RefCell, collections::BTreeMap};

use bytes::Bytes;
use chat_proto::ids::InboxKey;
use logstore_types::erase::RowSource;
use prost::Message as _;

use crate::replication::store::{GroupHead, Key, Range, ReadRows, Row, Unreadable};
use crate::schema::rows::{erasure, family, keys};
use crate::shard::redaction;

/// The most overlays of one inbox that are read in advance. Most events have none, which then takes no lookup.
const MAX_OVERLAYS: usize = 1_024;

/// The overlays of an inbox, or `None` if it has too many.
type Overlays = Option<BTreeMap<Key, Row>>;

pub(super) struct Snapshot<'a, R> {
    rows: &'a R,
    /// It lasts for one page, which bounds it.
    state: RefCell<BTreeMap<Key, Option<Row>>>,
    overlays: RefCell<Option<(u64, Overlays)>>,
}

impl<'a, R: ReadRows> Snapshot<'a, R> {
    pub(super) fn new(rows: &'a R) -> Self {
        Self {
            rows,
            state: RefCell::default(),
            overlays: RefCell::default(),
        }
    }

    /// The row as the next purge round would leave it, without the texts and names that no read shows.
    pub(super) fn redact(&self, key: &Key, row: Row) -> Result<Row, Unreadable> {
        let source = Source {
            rows: self,
            body: &row.body,
            error: RefCell::default(),
        };
        let redacted = redaction::redact(key, &row.header, &source);
        source
            .error
            .into_inner()
            .map_or(Ok(redacted.unwrap_or(row)), Err)
    }

    fn overlay(&self, key: &Key) -> Result<Option<Row>, Unreadable> {
        let mut cached = self.overlays.borrow_mut();
        if cached.as_ref().is_none_or(|(inbox, _)| *inbox != key.inbox) {
            let all = keys::all(InboxKey(key.inbox), family::OVERLAY, &[], MAX_OVERLAYS);
            let all = Some(self.rows.range(&all)?).filter(|it| it.len() < MAX_OVERLAYS);
            *cached = Some((key.inbox, all.map(BTreeMap::from_iter)));
        }
        match &*cached {
            Some((_, Some(all))) => Ok(all.get(key).cloned()),
            _ => self.rows.get(key),
        }
    }

    fn load_state(&self, key: &Key) -> Result<Option<Row>, Unreadable> {
        if *key != erasure::state_key() {
            return self.rows.get(key);
        }
        // A shard sets this in its first purge round.
        let state = erasure::State {
            rewrites_with_privacy: true,
            ..erasure::load_state(self.rows)?
        };
        let header = state.encode_to_vec().into();
        Ok(Some(Row { header, body: None }))
    }
}

impl<R: ReadRows> ReadRows for Snapshot<'_, R> {
    fn get(&self, key: &Key) -> Result<Option<Row>, Unreadable> {
        if key.family == family::OVERLAY {
            return self.overlay(key);
        }
        if key.expires_with_run() {
            return self.rows.get(key);
        }
        if let Some(row) = self.state.borrow().get(key) {
            return Ok(row.clone());
        }
        let row = self.load_state(key)?;
        self.state.borrow_mut().insert(*key, row.clone());
        Ok(row)
    }

    fn range(&self, range: &Range) -> Result<Vec<(Key, Row)>, Unreadable> {
        self.rows.range(range)
    }

    fn count(&self, from: &Key, to: &Key) -> Result<u64, Unreadable> {
        self.rows.count(from, to)
    }

    fn groups(
        &self,
        inbox: InboxKey,
        families: &[u8],
        before: Option<(u64, u64)>,
        limit: usize,
    ) -> Result<Vec<GroupHead>, Unreadable> {
        self.rows.groups(inbox, families, before, limit)
    }
}

/// What the redaction of one row reads. It keeps the first error, because the redaction takes that for a missing row.
struct Source<'a, R> {
    rows: &'a R,
    body: &'a Option<Bytes>,
    error: RefCell<Option<Unreadable>>,
}

impl<R> Source<'_, R> {
    fn note<T>(&self, read: Result<T, Unreadable>) -> Option<T> {
        read.map_err(|error| self.error.replace(Some(error))).ok()
    }
}

impl<R: ReadRows> RowSource for Source<'_, R> {
    fn get(&self, key: &Key) -> Option<Row> {
        self.note(self.rows.get(key))?
    }

    fn range(&self, from: &Key, to: &Key, limit: usize) -> Option<Vec<(Key, Row)>> {
        self.note(self.rows.range(&keys::headers(*from, *to, limit)))
    }

    fn body(&self) -> Option<Bytes> {
        self.body.clone()
    }
}
