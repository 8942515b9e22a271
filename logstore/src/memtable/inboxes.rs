//! An ordered map that finds a key's inbox by hash.
//!
//! Nearly all reads and writes concern one inbox, and most inboxes have a few keys. Those are a sorted list, so a
//! lookup touches a few cache lines instead of several nodes of one large tree.

use crate::key::Key;
use foldhash::HashMap;
use smallvec::SmallVec;
use std::{collections::BTreeMap, mem};

/// A message leaves fewer keys than these, and so needs no allocation.
const INLINE_KEYS: usize = 6;
/// An inbox with more keys has a tree.
const MAX_LISTED: usize = 32;
/// The inboxes that share an allocation.
const CHUNK: usize = 32;
/// What a key in a tree costs with its value. Nodes are little more than half full.
const TREE_KEY_BYTES: u64 = 112;
/// What an inbox costs in the hash table and in the ordered map.
const INDEX_BYTES: u64 = 56;

pub(super) struct Inboxes<V> {
    /// Both maps give the number of an inbox in `chunks`.
    by_hash: HashMap<u64, usize>,
    ordered: BTreeMap<u64, usize>,
    chunks: Vec<Vec<Inbox<V>>>,
    bytes: u64,
}

/// One of the two is empty.
struct Inbox<V> {
    list: SmallVec<(Key, V), INLINE_KEYS>,
    tree: BTreeMap<Key, V>,
}

impl<V> Default for Inboxes<V> {
    fn default() -> Self {
        Self {
            by_hash: HashMap::default(),
            ordered: BTreeMap::new(),
            chunks: Vec::new(),
            bytes: 0,
        }
    }
}

impl<V> Inboxes<V> {
    /// Adds a key that the map lacks.
    pub(super) fn insert(&mut self, key: Key, value: V) {
        let at = *self.by_hash.entry(key.inbox).or_insert_with(|| {
            let at = self.ordered.len();
            self.ordered.insert(key.inbox, at);
            if at.is_multiple_of(CHUNK) {
                self.chunks.push(Vec::with_capacity(CHUNK));
            }
            self.chunks[at / CHUNK].push(Inbox {
                list: SmallVec::new(),
                tree: BTreeMap::new(),
            });
            self.bytes += INDEX_BYTES + size_of::<Inbox<V>>() as u64;
            at
        });
        let inbox = &mut self.chunks[at / CHUNK][at % CHUNK];
        self.bytes -= inbox.bytes();
        if inbox.tree.is_empty() && inbox.list.len() < MAX_LISTED {
            inbox.list.insert(inbox.listed_up_to(&key), (key, value));
        } else {
            inbox.tree.extend(mem::take(&mut inbox.list));
            inbox.tree.insert(key, value);
        }
        self.bytes += inbox.bytes();
    }

    fn inbox(&self, at: usize) -> &Inbox<V> {
        &self.chunks[at / CHUNK][at % CHUNK]
    }

    /// The last entry at or below a key, within its inbox.
    pub(super) fn floor(&self, key: &Key) -> Option<(&Key, &V)> {
        let inbox = self.inbox(*self.by_hash.get(&key.inbox)?);
        match inbox.list[..inbox.listed_up_to(key)].last() {
            Some((key, value)) => Some((key, value)),
            None => inbox.tree.range(..=key).next_back(),
        }
    }

    pub(super) fn floor_mut(&mut self, key: &Key) -> Option<(&Key, &mut V)> {
        let at = *self.by_hash.get(&key.inbox)?;
        let inbox = &mut self.chunks[at / CHUNK][at % CHUNK];
        let end = inbox.listed_up_to(key);
        match inbox.list[..end].last_mut() {
            Some((key, value)) => Some((&*key, value)),
            None => inbox.tree.range_mut(..=key).next_back(),
        }
    }

    /// The entries from `from` to `to`, both included. `from` must not be above `to`.
    pub(super) fn range(&self, from: Key, to: Key) -> impl DoubleEndedIterator<Item = (&Key, &V)> {
        let later = (from.inbox < to.inbox).then(|| self.ordered.range(from.inbox + 1..=to.inbox));
        let later = later.into_iter().flatten().map(|(_, at)| at);
        let inboxes = self.by_hash.get(&from.inbox).into_iter().chain(later);
        inboxes.flat_map(move |at| {
            let inbox = self.inbox(*at);
            let start = inbox.list.partition_point(|(key, _)| *key < from);
            let listed = inbox.list[start..inbox.listed_up_to(&to)].iter();
            let listed = listed.map(|(key, value)| (key, value));
            listed.chain(inbox.tree.range(from..=to))
        })
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&Key, &V)> {
        self.ordered.values().flat_map(|at| {
            let Inbox { list, tree } = self.inbox(*at);
            list.iter().map(|(key, value)| (key, value)).chain(tree)
        })
    }

    pub(super) const fn bytes(&self) -> u64 {
        self.bytes
    }
}

impl<V> Inbox<V> {
    /// The memory of its own allocations.
    fn bytes(&self) -> u64 {
        let listed = usize::from(self.list.spilled()) * self.list.capacity();
        (listed * size_of::<(Key, V)>()) as u64 + self.tree.len() as u64 * TREE_KEY_BYTES
    }

    /// The number of listed keys at or below a key.
    fn listed_up_to(&self, key: &Key) -> usize {
        self.list.partition_point(|(listed, _)| listed <= key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_size_follows_an_inbox_from_its_list_to_its_tree() {
        let mut inboxes = Inboxes::default();
        let fixed = INDEX_BYTES + size_of::<Inbox<u64>>() as u64;
        for number in 0..2 * MAX_LISTED as u64 {
            inboxes.insert(Key::append(1, 32, number), number);
            assert_eq!(inboxes.bytes(), fixed + inboxes.inbox(0).bytes());
        }
        assert_eq!(
            inboxes.bytes(),
            fixed + 2 * MAX_LISTED as u64 * TREE_KEY_BYTES
        );
    }
}
