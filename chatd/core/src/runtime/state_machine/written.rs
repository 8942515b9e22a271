//! The pending writes of the entries being applied, indexed lazily.
//!
//! Most written rows (events, postings, outbox entries) are not read by a later command, and most rows that
//! are read (settings, profiles) were not written. Keeping all writes sorted would take about a tenth of
//! the time to apply. The writes are therefore a list, and a family is indexed only when one of its rows is
//! read.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    ops::RangeInclusive,
};

use crate::replication::store::{Key, Value, Write};

/// Maps each key of one family to the position of its last write in the list.
type Index = BTreeMap<Key, usize>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Family {
    Unwritten,
    Listed,
    /// The family has an index, at this place in `indexes`.
    Indexed(u8),
}

#[derive(Debug)]
pub(super) struct Written {
    families: [Family; 256],
    list: Vec<Write>,
    indexes: Vec<Index>,
}

impl Default for Written {
    fn default() -> Self {
        Self {
            families: [Family::Unwritten; 256],
            list: Vec::new(),
            indexes: Vec::new(),
        }
    }
}

impl Written {
    pub(super) fn len(&self) -> usize {
        self.list.len()
    }

    /// Whether any row of a family was written.
    pub(super) fn has_family(&self, family: u8) -> bool {
        self.families[usize::from(family)] != Family::Unwritten
    }

    pub(super) fn reserve(&mut self, writes: usize) {
        self.list.reserve(writes);
    }

    #[inline]
    pub(super) fn push(&mut self, write: Write) {
        match &mut self.families[usize::from(write.key.family)] {
            Family::Indexed(index) => match self.indexes[usize::from(*index)].entry(write.key) {
                Entry::Occupied(at) => self.list[*at.get()].value = write.value,
                Entry::Vacant(at) => {
                    at.insert(self.list.len());
                    self.list.push(write);
                }
            },
            family => {
                *family = Family::Listed;
                self.list.push(write);
            }
        }
    }

    /// Looks up the last write of a row. `Some(None)` means that it was deleted.
    pub(super) fn get(&mut self, key: &Key) -> Option<&Option<Value>> {
        self.index_family(key.family);
        let at = self.index_of(key.family)?.get(key)?;
        Some(&self.list[*at].value)
    }

    /// Indexes the families of a range. It must be called before [`Self::range`].
    pub(super) fn index(&mut self, from: &Key, to: &Key) {
        families(from, to).for_each(|family| self.index_family(family));
    }

    /// The rows of `from ..= to`, family by family.
    pub(super) fn range(
        &self,
        from: &Key,
        to: &Key,
    ) -> impl Iterator<Item = (&Key, &Option<Value>)> {
        families(from, to)
            .filter_map(|family| self.index_of(family))
            .flat_map(move |index| index.range(from..=to))
            .map(|(key, at)| (key, &self.list[*at].value))
    }

    /// Returns the writes. Of two writes to one row, the later one counts.
    pub(super) fn into_writes(self) -> Vec<Write> {
        self.list
    }

    /// Indexes a family unless it has an index, so the list is scanned at most once for each family.
    fn index_family(&mut self, number: u8) {
        let family = &mut self.families[usize::from(number)];
        if *family == Family::Listed {
            *family = Family::Indexed(u8::try_from(self.indexes.len()).expect("one a family"));
            let writes = self
                .list
                .iter()
                .zip(0..)
                .filter(|(it, _)| it.key.family == number);
            let mut index = Index::new();
            index.extend(writes.map(|(it, at)| (it.key, at)));
            self.indexes.push(index);
        }
    }

    fn index_of(&self, family: u8) -> Option<&Index> {
        match self.families[usize::from(family)] {
            Family::Unwritten => None,
            Family::Listed => unreachable!("a row is asked for before its family is indexed"),
            Family::Indexed(index) => Some(&self.indexes[usize::from(index)]),
        }
    }
}

fn families(from: &Key, to: &Key) -> RangeInclusive<u8> {
    if from.inbox == to.inbox {
        from.family..=to.family
    } else {
        0..=u8::MAX
    }
}
