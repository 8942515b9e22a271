//! The writes of a run, sorted only as far as somebody looks for them.
//!
//! Most rows are new with each message and read by no later command: events, postings, entries of outboxes. And most
//! that are read were not written: settings, profiles. Sorting the ones and searching for the others was a tenth of
//! applying. So writes stand in a list until a row of their family is asked for.

use std::collections::{BTreeMap, btree_map};

use crate::store::{Key, Value, Write};

/// Where the writes of a family stand: never in both places, so their order is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Family {
    Unwritten,
    Listed,
    Indexed,
}

#[derive(Debug)]
pub(super) struct Written {
    families: [Family; 256],
    listed: Vec<Write>,
    indexed: BTreeMap<Key, Option<Value>>,
}

impl Default for Written {
    fn default() -> Self {
        Self {
            families: [Family::Unwritten; 256],
            listed: Vec::new(),
            indexed: BTreeMap::new(),
        }
    }
}

impl Written {
    pub(super) fn len(&self) -> usize {
        self.listed.len() + self.indexed.len()
    }

    pub(super) fn push(&mut self, write: Write) {
        let family = &mut self.families[usize::from(write.key.family)];
        if *family == Family::Indexed {
            self.indexed.insert(write.key, write.value);
        } else {
            *family = Family::Listed;
            self.listed.push(write);
        }
    }

    /// Comes before rows of `from ..= to` are asked for. Goes through the list once a family at most.
    pub(super) fn index(&mut self, from: &Key, to: &Key) {
        let families = if from.inbox == to.inbox {
            from.family..=to.family
        } else {
            0..=u8::MAX
        };
        for number in families {
            let family = &mut self.families[usize::from(number)];
            if *family == Family::Listed {
                *family = Family::Indexed;
                let writes = self.listed.extract_if(.., |it| it.key.family == number);
                self.indexed.extend(writes.map(|it| (it.key, it.value)));
            }
        }
    }

    /// `Some(None)`: it was deleted.
    pub(super) fn get(&self, key: &Key) -> Option<&Option<Value>> {
        match self.families[usize::from(key.family)] {
            Family::Unwritten => None,
            Family::Listed => unreachable!("a row is asked for before its family is indexed"),
            Family::Indexed => self.indexed.get(key),
        }
    }

    pub(super) fn range(&self, from: &Key, to: &Key) -> btree_map::Range<'_, Key, Option<Value>> {
        self.indexed.range(*from..=*to)
    }

    /// Of two for one row the later counts.
    pub(super) fn into_writes(mut self) -> Vec<Write> {
        let indexed = self.indexed.into_iter();
        self.listed
            .extend(indexed.map(|(key, value)| Write { key, value }));
        self.listed
    }
}
