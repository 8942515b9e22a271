//! Records the ids of the messages and edits whose texts were removed, so that a purge round rewrites only
//! the runs that can hold them.
//!
//! The ids are kept as a bounded number of ranges in one row. Ids rise with time, and so do runs, so joining
//! the two closest ranges seldom adds a run. The ranges may cover too much, but never too little.

use std::ops::RangeInclusive;

use prost::Message;

use super::family;
use super::keys::{self, Values};
use crate::replication::store::{Key, Unreadable};

/// The ids that an erasure or an expiry can affect.
pub(crate) const ALL_IDS: RangeInclusive<i64> = 0..=i64::MAX;

/// Two lists of this many ranges and [`ALL_IDS`] fit into a row.
const MAX_RANGES: usize = 47;

/// The sub-key of [`Removed`] in the settings family.
const REMOVED: u8 = 0x29;

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct Ids {
    #[prost(int64, tag = "1")]
    pub(crate) first: i64,
    #[prost(int64, tag = "2")]
    pub(crate) last: i64,
    /// The shard's count of deletions as of the newest deletion in this range.
    #[prost(uint64, tag = "3")]
    pub(crate) deletions: u64,
}

impl Ids {
    fn is_all(&self) -> bool {
        (self.first..=self.last) == ALL_IDS
    }
}

/// The removed ids of a shard. Both lists are sorted and disjoint, apart from [`ALL_IDS`] at their end.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Removed {
    /// The ids that the next round has to purge.
    #[prost(message, repeated, tag = "1")]
    pub(crate) waiting: Vec<Ids>,
    /// The ids that the last round purges.
    #[prost(message, repeated, tag = "2")]
    pub(crate) round: Vec<Ids>,
    /// The next round rewrites every run, even one that is clean on the leader.
    #[prost(bool, tag = "3")]
    pub(crate) awaits_full_round: bool,
    /// The last round rewrites every run.
    #[prost(bool, tag = "4")]
    pub(crate) is_full_round: bool,
}

pub(crate) fn key() -> Key {
    Key::new(keys::SHARD.0, family::SETTINGS, &[REMOVED])
}

/// The ids that the current round purges, or `None` if it purges everything.
pub(crate) fn of_round(rows: &impl Values) -> Result<Option<Vec<RangeInclusive<u64>>>, Unreadable> {
    let round = rows.load::<Removed>(&key())?.map(|removed| removed.round);
    let round = round.filter(|round| !round.iter().any(Ids::is_all));
    let unsigned = |ids: Ids| ids.first.cast_unsigned()..=ids.last.cast_unsigned();
    Ok(round.map(|round| round.into_iter().map(unsigned).collect()))
}

/// Whether the current round skips no run.
pub(crate) fn is_full_round(rows: &impl Values) -> Result<bool, Unreadable> {
    Ok(rows
        .load::<Removed>(&key())?
        .is_some_and(|it| it.is_full_round))
}

/// Sorts the ranges, and joins those that overlap. Above the limit it also joins the closest ones.
///
/// [`ALL_IDS`] stays apart. If it took the count of each later deletion, no round of a busy shard would end it.
pub(crate) fn join(ranges: &mut Vec<Ids>) {
    let all = ranges.extract_if(.., |ids| ids.is_all());
    let all = all.max_by_key(|ids| ids.deletions);
    ranges.sort_unstable_by_key(|ids| ids.first);
    let gap = |ranges: &[Ids], at: usize| ranges[at].first.saturating_sub(ranges[at - 1].last);
    while let Some(at) = (1..ranges.len()).min_by_key(|at| gap(ranges, *at))
        && (gap(ranges, at) <= 0 || ranges.len() > MAX_RANGES)
    {
        let later = ranges.remove(at);
        let earlier = &mut ranges[at - 1];
        earlier.last = earlier.last.max(later.last);
        earlier.deletions = earlier.deletions.max(later.deletions);
    }
    ranges.extend(all);
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_later_deletion_does_not_keep_all_ids_waiting() {
        let ids = |first, last, deletions| Ids {
            first,
            last,
            deletions,
        };
        let mut waiting = vec![ids(0, i64::MAX, 1), ids(7, 7, 3), ids(0, i64::MAX, 2)];
        join(&mut waiting);
        assert_eq!(waiting, [ids(7, 7, 3), ids(0, i64::MAX, 2)]);
    }

    proptest! {
        #[test]
        fn joined_ranges_fit_into_a_row_and_cover_each_deletion(
            added in prop::collection::vec((1..i64::MAX / 2, 0..40_u32), 1..200),
        ) {
            let added = Vec::from_iter(added.into_iter().zip(u64::MAX - 200..).map(|((first, bits), deletions)| {
                Ids { first, last: first + (first >> 20 >> bits), deletions }
            }));
            let mut waiting = Vec::new();
            for ids in &added {
                waiting.push(*ids);
                join(&mut waiting);
            }
            for ids in &added {
                let covers = |it: &Ids| it.first <= ids.first && ids.last <= it.last && ids.deletions <= it.deletions;
                prop_assert!(waiting.iter().any(covers));
            }
            prop_assert!(waiting.is_sorted_by(|a, b| a.last < b.first));
            waiting.push(Ids { first: 0, last: i64::MAX, deletions: u64::MAX });
            let round = waiting.clone();
            let bytes = Removed { waiting, round, awaits_full_round: true, is_full_round: true }.encoded_len();
            prop_assert!(bytes <= keys::MAX_VALUE_BYTES);
        }
    }
}
