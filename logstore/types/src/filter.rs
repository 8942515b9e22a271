//! The rows that a shard keeps after a split.

use crate::key::Key;
use std::ops::RangeInclusive;

/// Selects rows by their keys alone, so that reads and merges agree.
#[derive(Clone, Debug)]
pub struct KeyFilter {
    inboxes: RangeInclusive<u64>,
    keeps_shard_row: fn(&Key, &RangeInclusive<u64>) -> bool,
}

impl KeyFilter {
    /// Keeps the rows of `inboxes`. The function decides the rows of inbox 0, and is given that range. It must
    /// keep all or none of an append or posting family, because those are counted without reading their keys.
    #[must_use]
    pub const fn new(
        inboxes: RangeInclusive<u64>,
        keeps_shard_row: fn(&Key, &RangeInclusive<u64>) -> bool,
    ) -> Self {
        Self {
            inboxes,
            keeps_shard_row,
        }
    }

    /// Whether the row is kept.
    #[must_use]
    #[inline]
    pub fn keeps(&self, key: &Key) -> bool {
        match key.inbox {
            0 => (self.keeps_shard_row)(key, &self.inboxes),
            inbox => self.inboxes.contains(&inbox),
        }
    }

    /// The first and last inbox of each stretch of `from..=to` that may have kept rows, in rising order. There
    /// are at most two: inbox 0, and a part of the filter's range.
    pub fn clamp(&self, from: u64, to: u64) -> impl DoubleEndedIterator<Item = (u64, u64)> + use<> {
        let (first, last) = (*self.inboxes.start(), *self.inboxes.end());
        [(from, 0), (from.max(first).max(1), to.min(last))]
            .into_iter()
            .filter(|(from, to)| from <= to)
    }

    /// Whether an inbox of `from..=to` may have kept rows.
    #[must_use]
    pub fn overlaps(&self, from: u64, to: u64) -> bool {
        self.clamp(from, to).next().is_some()
    }
}
