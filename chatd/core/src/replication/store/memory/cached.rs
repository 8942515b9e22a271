//! The non-blocking view of the in-memory store.

use std::cell::Cell;

use chat_proto::ids::InboxKey;

use super::MemoryStore;
use crate::replication::store::{CachedRead, GroupHead, Key, Range, ReadRows, Row, Unreadable};

/// A view of a [`MemoryStore`] that fails reads of uncached inboxes, and remembers that it did.
#[derive(Debug)]
pub struct MemoryCachedRead<'a> {
    store: &'a MemoryStore,
    missed_cache: Cell<bool>,
}

impl<'a> MemoryCachedRead<'a> {
    pub(super) fn new(store: &'a MemoryStore) -> Self {
        Self {
            store,
            missed_cache: Cell::new(false),
        }
    }

    fn meet(&self, inbox: InboxKey) -> Result<(), Unreadable> {
        if self.store.is_cold(inbox) {
            self.missed_cache.set(true);
            return Err(Unreadable(format!("inbox {:016x} is cold", inbox.0)));
        }
        Ok(())
    }
}

impl ReadRows for MemoryCachedRead<'_> {
    fn get(&self, key: &Key) -> Result<Option<Row>, Unreadable> {
        self.meet(InboxKey(key.inbox))?;
        self.store.get(key)
    }

    fn range(&self, range: &Range) -> Result<Vec<(Key, Row)>, Unreadable> {
        self.meet(InboxKey(range.from.inbox))?;
        self.store.range(range)
    }

    fn count(&self, from: &Key, to: &Key) -> Result<u64, Unreadable> {
        self.meet(InboxKey(from.inbox))?;
        self.store.count(from, to)
    }

    fn groups(
        &self,
        inbox: InboxKey,
        families: &[u8],
        before: Option<(u64, u64)>,
        limit: usize,
    ) -> Result<Vec<GroupHead>, Unreadable> {
        self.meet(inbox)?;
        self.store.groups(inbox, families, before, limit)
    }
}

impl CachedRead for MemoryCachedRead<'_> {
    fn missed_cache(&self) -> bool {
        self.missed_cache.get()
    }
}
