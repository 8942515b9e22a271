//! An ordered map that is compact for mostly ascending keys.
//!
//! Adjacent events, postings and outbox entries differ only in their last eight bytes. The map stores such
//! keys as a run, which is one full key and a sorted list of suffixes. A row then
//! takes a quarter of the memory. Known limit: keys that arrive in descending order gain nothing.

use super::inboxes::Inboxes;
use crate::key::{Key, MAX_SUB};

/// Rows of a run, which an insertion may have to move. At the bound another one begins.
const MAX_RUN: usize = 128;

pub(super) struct Runs<V> {
    /// By the first key of each. No key lies between two rows of a run.
    runs: Inboxes<Run<V>>,
    list_bytes: u64,
}

enum Run<V> {
    One(V),
    #[expect(clippy::box_collection, reason = "a single row is smaller than a Vec")]
    Many(Box<Vec<(u64, V)>>),
}

impl<V> Default for Runs<V> {
    fn default() -> Self {
        Self {
            runs: Inboxes::default(),
            list_bytes: 0,
        }
    }
}

impl<V: Copy> Runs<V> {
    /// Sets a row to what `write` makes of the one that is there.
    pub(super) fn update(&mut self, key: Key, mut write: impl FnMut(Option<V>) -> V) {
        if let Some((first, run)) = self.runs.floor_mut(&key) {
            let at = match run.search(first, &key) {
                Ok(at) => return *run.row_mut(at) = write(Some(*run.row(at))),
                Err(at) => at,
            };
            if run.len() < MAX_RUN && have_one_stem(first, &key) {
                self.list_bytes -= run.list_bytes();
                run.insert(first, at, (ending(&key), write(None)));
                self.list_bytes += run.list_bytes();
                return;
            }
            if let Run::Many(rows) = run
                && at < rows.len()
            {
                let next = with_ending(first, rows[at].0);
                let rest = Run::Many(Box::new(rows.split_off(at)));
                self.list_bytes += rest.list_bytes();
                self.runs.insert(next, rest);
            }
        }
        self.runs.insert(key, Run::One(write(None)));
    }

    pub(super) fn get(&self, key: &Key) -> Option<&V> {
        let (first, run) = self.runs.floor(key)?;
        Some(run.row(run.search(first, key).ok()?))
    }

    /// Rows from `from` to `to`, both included.
    pub(super) fn range(&self, from: Key, to: Key) -> impl DoubleEndedIterator<Item = (Key, &V)> {
        let before = self.runs.floor(&from);
        let start = before.map_or(from, |(first, _)| *first);
        let runs = self.runs.range(start.min(to), to);
        runs.flat_map(move |(first, run)| {
            let start = run.search(first, &from).unwrap_or_else(|at| at);
            let end = run.search(first, &to).map_or_else(|at| at, |at| at + 1);
            (start..end).map(|at| (run.key(first, at), run.row(at)))
        })
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (Key, &V)> {
        let runs = self.runs.iter();
        runs.flat_map(|(first, run)| (0..run.len()).map(|at| (run.key(first, at), run.row(at))))
    }

    pub(super) fn bytes(&self) -> u64 {
        self.runs.bytes() + self.list_bytes
    }
}

impl<V: Copy> Run<V> {
    /// As a binary search of a slice.
    fn search(&self, first: &Key, key: &Key) -> Result<usize, usize> {
        match self {
            Self::Many(rows) if have_one_stem(first, key) => {
                let ending = ending(key);
                if rows.last().is_some_and(|last| last.0 < ending) {
                    return Err(rows.len());
                }
                rows.binary_search_by_key(&ending, |row| row.0)
            }
            // Only a key of another length can lie between the rows.
            Self::Many(rows)
                if first.sub().len() != key.sub().len() && have_one_family(first, key) =>
            {
                Err(rows.partition_point(|row| with_ending(first, row.0) < *key))
            }
            _ if key == first => Ok(0),
            _ if key < first => Err(0),
            _ => Err(self.len()),
        }
    }

    fn insert(&mut self, first: &Key, at: usize, row: (u64, V)) {
        match self {
            Self::One(only) => *self = Self::Many(Box::new(vec![(ending(first), *only), row])),
            Self::Many(rows) => rows.insert(at, row),
        }
    }

    fn len(&self) -> usize {
        match self {
            Self::One(_) => 1,
            Self::Many(rows) => rows.len(),
        }
    }

    fn key(&self, first: &Key, at: usize) -> Key {
        match self {
            Self::One(_) => *first,
            Self::Many(rows) => with_ending(first, rows[at].0),
        }
    }

    fn row(&self, at: usize) -> &V {
        match self {
            Self::One(only) => only,
            Self::Many(rows) => &rows[at].1,
        }
    }

    fn row_mut(&mut self, at: usize) -> &mut V {
        match self {
            Self::One(only) => only,
            Self::Many(rows) => &mut rows[at].1,
        }
    }

    fn list_bytes(&self) -> u64 {
        match self {
            Self::One(_) => 0,
            Self::Many(rows) => {
                (size_of::<Vec<V>>() + rows.capacity() * size_of::<(u64, V)>()) as u64
            }
        }
    }
}

fn have_one_family(a: &Key, b: &Key) -> bool {
    (a.inbox, a.family) == (b.inbox, b.family)
}

/// Whether both have an ending, and differ in nothing else.
fn have_one_stem(a: &Key, b: &Key) -> bool {
    let stems = a
        .sub()
        .split_last_chunk::<8>()
        .zip(b.sub().split_last_chunk::<8>());
    have_one_family(a, b) && stems.is_some_and(|((a, _), (b, _))| a == b)
}

fn ending(key: &Key) -> u64 {
    key.number(key.sub().len() - 8)
}

fn with_ending(key: &Key, ending: u64) -> Key {
    let (mut sub, len) = ([0; MAX_SUB], key.sub().len());
    sub[..len].copy_from_slice(key.sub());
    sub[len - 8..len].copy_from_slice(&ending.to_be_bytes());
    Key::new(key.inbox, key.family, &sub[..len])
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::{collection::vec, prelude::*, sample::select};
    use std::collections::BTreeMap;

    /// Of several lengths, so that they fall between the rows of each other's runs.
    fn key() -> impl Strategy<Value = Key> {
        let lengths = select(&[0, 7, 8, 8, 8, 9, 16][..]);
        (
            select(&[0, 0, 1, 1, 1, 2, 5, u64::MAX][..]),
            select(&[1, 1, 64][..]),
            0..600_u64,
            0..3_u64,
            lengths,
        )
            .prop_map(|(inbox, family, high, low, len)| {
                Key::new(inbox, family, &Key::posting(0, 0, high, low).sub()[..len])
            })
    }

    proptest! {
        #[test]
        fn it_answers_as_an_ordered_map(
            rising in 0..300_u64,
            keys in vec(key(), 0..200),
            ranges in vec((key(), key()), 20),
        ) {
            let (mut runs, mut model) = (Runs::default(), BTreeMap::new());
            let rising = (0..rising).map(|number| Key::append(0, 1, 2 * number));
            for (value, key) in rising.chain(keys).enumerate() {
                let before = model.insert(key, value);
                runs.update(key, |old| {
                    assert_eq!(old, before);
                    value
                });
            }
            let all = || model.iter().map(|(key, value)| (*key, value));
            prop_assert!(runs.iter().eq(all()));
            prop_assert!(all().all(|(key, value)| runs.get(&key) == Some(value)));
            for (from, to) in ranges {
                let within = || all().filter(|(key, _)| (from..=to).contains(key));
                prop_assert_eq!(runs.get(&from), model.get(&from));
                prop_assert!(runs.range(from, to).eq(within()));
                prop_assert!(runs.range(from, to).rev().eq(within().rev()));
            }
            prop_assert!(runs.runs.iter().all(|(_, run)| run.len() <= MAX_RUN));
            prop_assert_eq!(runs.list_bytes, runs.runs.iter().map(|it| it.1.list_bytes()).sum::<u64>());
        }
    }

    #[test]
    fn rows_that_count_up_fill_their_runs() {
        let mut runs = Runs::default();
        for number in 0..4 * MAX_RUN as u64 {
            runs.update(Key::append(1, 32, number), |_| number);
            runs.update(Key::posting(1, 40, 7, number * 1_000), |_| number);
        }
        assert_eq!(runs.runs.iter().count(), 8);
        assert_eq!(runs.list_bytes, 8 * (24 + 16 * MAX_RUN as u64));
    }
}
