//! Adapts the storage engine's rows to the core's read interface, for blocking and non-blocking reads on a
//! shard thread and for reader threads.

use chat_proto::ids::InboxKey;
use chatd_core::replication::store::{
    CachedRead, GroupHead, Key, Range, ReadRows, Row, Unreadable,
};
use logstore::reads::{self, ReadError};
use std::{cell::Cell, slice};

use crate::observer::{Access, observe};

/// How many rows of each family were read from a shard. A lookup that finds no row counts as one.
pub(crate) struct RowReads {
    shard: u16,
    families: Box<[Cell<u64>; 256]>,
}

impl RowReads {
    pub(crate) fn new(shard: u16) -> Self {
        let families = Box::new([const { Cell::new(0) }; 256]);
        Self { shard, families }
    }

    pub(crate) fn of(&self, family: u8) -> &Cell<u64> {
        &self.families[usize::from(family)]
    }
}

/// A read-only view of one shard's rows in the storage engine.
pub struct Rows<'a> {
    rows: reads::Rows<'a>,
    missed_cache: Cell<bool>,
    reads: Option<&'a RowReads>,
}

impl<'a> Rows<'a> {
    pub(crate) fn new(rows: reads::Rows<'a>) -> Self {
        Self {
            rows,
            missed_cache: Cell::new(false),
            reads: None,
        }
    }

    /// A view that adds its reads to `reads`.
    pub(crate) fn counted(rows: reads::Rows<'a>, reads: &'a RowReads) -> Self {
        Self {
            reads: Some(reads),
            ..Self::new(rows)
        }
    }

    fn note(&self, family: u8, rows: usize) {
        if let Some(reads) = self.reads {
            reads.of(family).update(|sum| sum + rows.max(1) as u64);
        }
    }

    fn finish<T>(&self, access: Access<'_>, read: Result<T, ReadError>) -> Result<T, Unreadable> {
        match (&read, self.reads) {
            (Ok(_), Some(reads)) => observe(reads.shard, access),
            (Err(ReadError::Cold), _) => self.missed_cache.set(true),
            _ => {}
        }
        read.map_err(|error| Unreadable(error.to_string()))
    }
}

impl ReadRows for Rows<'_> {
    fn get(&self, key: &Key) -> Result<Option<Row>, Unreadable> {
        self.note(key.family, 1);
        self.finish(Access::Get(slice::from_ref(key)), self.rows.get(key))
    }

    fn range(&self, range: &Range) -> Result<Vec<(Key, Row)>, Unreadable> {
        let Range { from, to, .. } = range;
        let rows = self
            .rows
            .range_within(from, to, range.direction, range.limit, range.body_bytes);
        self.finish(Access::Range(range), rows)
            .inspect(|rows| self.note(from.family, rows.len()))
    }

    fn count(&self, from: &Key, to: &Key) -> Result<u64, Unreadable> {
        self.note(from.family, 1);
        self.finish(Access::Count(&[(*from, *to)]), self.rows.count(from, to))
    }

    fn get_many(&self, keys: &[Key], body_bytes: usize) -> Result<Vec<Option<Row>>, Unreadable> {
        keys.iter().for_each(|key| self.note(key.family, 1));
        self.finish(Access::Get(keys), self.rows.get_many(keys, body_bytes))
    }

    fn count_many(&self, ranges: &[(Key, Key)]) -> Result<Vec<u64>, Unreadable> {
        ranges.iter().for_each(|(key, _)| self.note(key.family, 1));
        self.finish(Access::Count(ranges), self.rows.count_many(ranges))
    }

    fn groups(
        &self,
        inbox: InboxKey,
        families: &[u8],
        before: Option<(u64, u64)>,
        limit: usize,
    ) -> Result<Vec<GroupHead>, Unreadable> {
        let heads = self.rows.groups(inbox.0, families, before, limit);
        let heads = self.finish(Access::Groups(inbox.0, families, before, limit), heads)?;
        heads.iter().for_each(|head| self.note(head.family, 1));
        let head = |head: reads::GroupHead| GroupHead {
            group: head.group,
            order: head.order,
        };
        Ok(heads.into_iter().map(head).collect())
    }
}

impl CachedRead for Rows<'_> {
    fn missed_cache(&self) -> bool {
        self.missed_cache.get()
    }
}
