//! An ordered map that finds a key's inbox by hash.
//!
//! Nearly all reads and writes concern one inbox, and most inboxes have a few keys. Those are a sorted list, so a
//! lookup touches a few cache lines instead of several nodes of one large tree.

use crate::key::Key;
use foldhash::HashMap;
use std::collections::{BTreeMap, BTreeSet};

/// An inbox with more keys has a tree.
const MAX_LISTED: usize = 16;
/// What a key in a tree costs with its value. Nodes are little more than half full.
const TREE_KEY_BYTES: u64 = 112;
/// What an inbox costs in the hash table and in the ordered set.
const INBOX_BYTES: u64 = 104;

pub(super) struct Inboxes<V> {
    by_hash: HashMap<u64, Inbox<V>>,
    ordered: BTreeSet<u64>,
    bytes: u64,
}

/// One of the two is empty.
struct Inbox<V> {
    list: Vec<(Key, V)>,
    tree: BTreeMap<Key, V>,
}

impl<V> Default for Inboxes<V> {
    fn default() -> Self {
        Self {
            by_hash: HashMap::default(),
            ordered: BTreeSet::new(),
            bytes: 0,
        }
    }
}

impl<V> Inboxes<V> {
    /// Adds a key that the map lacks.
    pub(super) fn insert(&mut self, key: Key, value: V) {
        let inbox = self.by_hash.entry(key.inbox).or_insert_with(|| {
            self.ordered.insert(key.inbox);
            self.bytes += INBOX_BYTES;
            Inbox {
                list: Vec::new(),
                tree: BTreeMap::new(),
            }
        });
        self.bytes -= inbox.bytes();
        if inbox.list.len() == MAX_LISTED {
            inbox.tree.extend(std::mem::take(&mut inbox.list));
        }
        if inbox.tree.is_empty() {
            // Doubling would leave a third of a memtable's memory unused.
            if inbox.list.len() == inbox.list.capacity() {
                inbox.list.reserve_exact(3);
            }
            inbox.list.insert(inbox.listed_up_to(&key), (key, value));
        } else {
            inbox.tree.insert(key, value);
        }
        self.bytes += inbox.bytes();
    }

    /// The last entry at or below a key, within its inbox.
    pub(super) fn floor(&self, key: &Key) -> Option<(&Key, &V)> {
        let inbox = self.by_hash.get(&key.inbox)?;
        match inbox.list[..inbox.listed_up_to(key)].last() {
            Some((key, value)) => Some((key, value)),
            None => inbox.tree.range(..=key).next_back(),
        }
    }

    pub(super) fn floor_mut(&mut self, key: &Key) -> Option<(&Key, &mut V)> {
        let inbox = self.by_hash.get_mut(&key.inbox)?;
        let end = inbox.listed_up_to(key);
        match inbox.list[..end].last_mut() {
            Some((key, value)) => Some((&*key, value)),
            None => inbox.tree.range_mut(..=key).next_back(),
        }
    }

    /// The entries from `from` to `to`, both included. `from` must not be above `to`.
    pub(super) fn range(&self, from: Key, to: Key) -> impl DoubleEndedIterator<Item = (&Key, &V)> {
        let later = (from.inbox < to.inbox).then(|| self.ordered.range(from.inbox + 1..=to.inbox));
        let inboxes = std::iter::once(from.inbox).chain(later.into_iter().flatten().copied());
        let inboxes = inboxes.filter_map(|inbox| self.by_hash.get(&inbox));
        inboxes.flat_map(move |inbox| {
            let start = inbox.list.partition_point(|(key, _)| *key < from);
            let listed = inbox.list[start..inbox.listed_up_to(&to)].iter();
            let listed = listed.map(|(key, value)| (key, value));
            listed.chain(inbox.tree.range(from..=to))
        })
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&Key, &V)> {
        self.ordered.iter().flat_map(|inbox| {
            let Inbox { list, tree } = &self.by_hash[inbox];
            list.iter().map(|(key, value)| (key, value)).chain(tree)
        })
    }

    pub(super) const fn bytes(&self) -> u64 {
        self.bytes
    }
}

impl<V> Inbox<V> {
    /// The number of listed keys at or below a key.
    fn listed_up_to(&self, key: &Key) -> usize {
        self.list.partition_point(|(listed, _)| listed <= key)
    }

    fn bytes(&self) -> u64 {
        let list_bytes = self.list.capacity() * size_of::<(Key, V)>();
        list_bytes as u64 + self.tree.len() as u64 * TREE_KEY_BYTES
    }
}
