//! A per-shard cache of small state rows, which also remembers the keys that the shard does not have.
//!
//! Without it, each read of a flushed row would decompress and verify a block, and each read of an absent
//! one would probe the filter of every segment. Writes go through the cache, so a hit needs no memtable
//! either. A snapshot empties the cache. A rewrite does not, so readers must mask the rows that it redacts.
//!
//! The cache has two generations. When the young one is full, it replaces the old one.

use crate::key::{Key, Row, Shape, Write};
use bytes::Bytes;
use foldhash::HashMap;
use smallvec::SmallVec;
use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

/// The rows of a generation if no budget is set.
const DEFAULT_GENERATION: usize = 512;
/// The rows of a generation, however small the budget is.
const MIN_GENERATION: usize = 28;

/// The average memory of a row, with the unused slots of its hash table.
const ROW_BYTES: usize = 200;

/// Rows with larger headers are not kept.
const HEADER_BYTES: usize = 128;

/// The header of a row, or `None` if the shard has no such row.
type Cached = Option<SmallVec<u8, 32>>;

/// The bytes that the shards of a node share evenly. Each cache holds one reference.
pub(crate) type RowBudget = Arc<AtomicUsize>;

#[derive(Default)]
pub(crate) struct HotRows {
    young: HashMap<Key, Cached>,
    old: HashMap<Key, Cached>,
    budget: RowBudget,
}

impl HotRows {
    pub(crate) fn new(budget: RowBudget) -> Self {
        Self {
            budget,
            ..Self::default()
        }
    }

    /// Whether rows of this family are cached. An overlay would stay visible after its run has expired.
    pub(crate) fn covers(key: &Key) -> bool {
        key.shape() == Shape::State && !key.expires_with_run()
    }

    /// `Some(None)` means that the shard is known not to have the row.
    pub(crate) fn get(&mut self, key: &Key) -> Option<Option<Row>> {
        let row = |cached: &Cached| {
            let header = Bytes::copy_from_slice(cached.as_ref()?);
            Some(Row { header, body: None })
        };
        if let Some(cached) = self.young.get(key) {
            return Some(row(cached));
        }
        let cached = self.old.remove(key)?;
        let found = row(&cached);
        self.keep(*key, cached);
        Some(found)
    }

    /// Remembers the result of a read that missed the cache.
    pub(crate) fn insert(&mut self, key: Key, row: Option<&Row>) {
        if row.is_none_or(|row| row.body.is_none() && row.header.len() <= HEADER_BYTES) {
            self.keep(key, row.map(|row| SmallVec::from(&row.header[..])));
        }
    }

    /// Follows a write. A deleted row is forgotten, because most are queue entries that nobody reads again.
    pub(crate) fn write(&mut self, Write { key, value }: &Write) {
        match value {
            _ if !Self::covers(key) => {}
            Some(value) if value.body.is_none() && value.header.len() <= HEADER_BYTES => {
                self.keep(*key, Some(SmallVec::from(&value.header[..])));
            }
            _ => {
                self.young.remove(key);
                self.old.remove(key);
            }
        }
    }

    /// An outdated version may stay in the old generation, which is dropped before the young one.
    fn keep(&mut self, key: Key, cached: Cached) {
        if self.young.insert(key, cached).is_none() && self.young.len() >= self.generation() {
            self.old = std::mem::take(&mut self.young);
        }
    }

    fn generation(&self) -> usize {
        let shards = (Arc::strong_count(&self.budget) - 1).max(1);
        match self.budget.load(Relaxed) {
            0 => DEFAULT_GENERATION,
            bytes => (bytes / shards / 2 / ROW_BYTES).max(MIN_GENERATION),
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        (self.young.capacity() + self.old.capacity()) * size_of::<(Key, Cached)>()
    }

    pub(crate) fn clear(&mut self) {
        self.young.clear();
        self.old.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::Value;

    fn key(inbox: u64) -> Key {
        Key::new(inbox, 1, b"")
    }

    fn put(hot: &mut HotRows, inbox: u64, header: Option<Vec<u8>>) {
        let value = header.map(|header| Value {
            header: header.into(),
            body: None,
        });
        let key = key(inbox);
        hot.write(&Write { key, value });
    }

    #[test]
    fn the_shards_share_the_budget_and_keep_what_is_asked_for() {
        let budget = RowBudget::new(AtomicUsize::new(4_000 * ROW_BYTES));
        let [mut hot, _other] = [(); 2].map(|()| HotRows::new(budget.clone()));
        let mut most = 0;
        for at in 0..10_000 {
            assert_eq!(hot.get(&key(0)).is_some(), at > 0);
            hot.insert(key(at), None);
            most = most.max(hot.young.len() + hot.old.len());
        }
        assert!((1_990..=2_000).contains(&most), "{most} rows");
        assert_eq!(hot.get(&key(9_999)), Some(None));
        assert_eq!(hot.get(&key(5)), None);
        hot.clear();
        assert_eq!(hot.get(&key(0)), None);
    }

    #[test]
    fn no_generation_serves_a_version_that_a_write_has_replaced() {
        for newer in [None, Some(vec![2]), Some(vec![2; HEADER_BYTES + 1])] {
            for others in [0, DEFAULT_GENERATION as u64] {
                let mut hot = HotRows::default();
                put(&mut hot, 0, Some(vec![1]));
                (1..=others).for_each(|at| hot.insert(key(at), None));
                put(&mut hot, 0, newer.clone());
                let cached = hot.get(&key(0)).map(|row| row.unwrap().header.to_vec());
                assert_eq!(cached, newer.clone().filter(|it| it.len() == 1));
            }
        }
    }

    #[test]
    fn rows_with_bodies_or_long_headers_are_not_kept() {
        let mut hot = HotRows::default();
        let row = |header: usize, body: Option<&'static [u8]>| {
            let header = vec![0; header].into();
            Some(Row {
                header,
                body: body.map(Into::into),
            })
        };
        hot.insert(Key::new(1, 1, b""), row(HEADER_BYTES + 1, None).as_ref());
        hot.insert(Key::new(2, 1, b""), row(1, Some(b"body")).as_ref());
        hot.insert(Key::new(3, 1, b""), row(HEADER_BYTES, None).as_ref());
        let kept = |hot: &mut HotRows, at| hot.get(&Key::new(at, 1, b"")).is_some();
        assert!(!kept(&mut hot, 1) && !kept(&mut hot, 2) && kept(&mut hot, 3));
    }
}
