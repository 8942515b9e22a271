//! Records the ids of the messages and edits whose texts were removed, so that a purge round rewrites only
//! the runs that can hold them.
//!
//! The ids are kept as a bounded number of ranges in one row. Ids rise with time, and so do runs, so joining
//! the two closest ranges seldom adds a run. The ranges may cover too much, but never too little.

use std::ops::RangeInclusive;

use prost::Message;

use super::rows::State;
use crate::{
    rows::family,
    shard::{
        changes::Changes,
        keys::{self, Values},
        view::{Stepped, View},
    },
    store::{Key, Unreadable},
};

/// The ids that an erasure or an expiry can affect.
pub(crate) const ALL_IDS: RangeInclusive<i64> = 0..=i64::MAX;

/// Two lists of this many ranges fit into a row.
const MAX_RANGES: usize = 48;

/// The sub-key of [`Removed`] in the settings family.
const REMOVED: u8 = 0x29;

#[derive(Clone, Copy, PartialEq, Eq, Message)]
struct Ids {
    #[prost(int64, tag = "1")]
    first: i64,
    #[prost(int64, tag = "2")]
    last: i64,
    /// The count of the shard's deletions with the newest one in this range.
    #[prost(uint64, tag = "3")]
    deletions: u64,
}

/// Both lists are sorted and disjoint.
#[derive(Clone, PartialEq, Eq, Message)]
struct Removed {
    /// What the next round has to purge.
    #[prost(message, repeated, tag = "1")]
    waiting: Vec<Ids>,
    /// What the last round purges.
    #[prost(message, repeated, tag = "2")]
    round: Vec<Ids>,
}

fn key() -> Key {
    Key::new(keys::SHARD.0, family::SETTINGS, &[REMOVED])
}

/// Changes the row. A shard without it has not recorded which messages its earlier deletions concerned.
fn update(
    (shard, state): (&View<'_>, &State),
    changes: &mut Changes,
    change: impl FnOnce(&mut Removed),
) -> Stepped<()> {
    if !shard.context.rules.writes_segment_format_2() {
        return Ok(());
    }
    let stored = match changes.written(&key())? {
        None => shard.load(&key())?,
        written => written,
    };
    let mut removed = stored.unwrap_or_else(|| {
        let ((first, last), deletions) = (ALL_IDS.into_inner(), state.deletions);
        let all = Ids {
            first,
            last,
            deletions,
        };
        Removed {
            waiting: Vec::from_iter((state.deleted_ms != 0).then_some(all)),
            round: vec![all],
        }
    });
    change(&mut removed);
    changes.put(key(), &removed);
    Ok(())
}

/// Records the ids of the next deletion. `state` does not count that deletion yet.
pub(super) fn record(
    (shard, state): (&View<'_>, &State),
    ids: impl IntoIterator<Item = RangeInclusive<i64>>,
    changes: &mut Changes,
) -> Stepped<()> {
    update((shard, state), changes, |removed| {
        removed.waiting.extend(ids.into_iter().map(|ids| Ids {
            first: *ids.start(),
            last: *ids.end(),
            deletions: state.deletions + 1,
        }));
        join(&mut removed.waiting);
    })
}

/// Gives a new round the waiting ids, and those of a round that it interrupts. The outboxes were drained only
/// of the first `drained` deletions, so later ones wait for the next round too.
pub(super) fn begin_round(
    (shard, state): (&View<'_>, &State),
    drained: u64,
    changes: &mut Changes,
) -> Stepped<()> {
    update((shard, state), changes, |removed| {
        if !state.rewrites_next_flush && !state.has_unplanned_rewrites() {
            removed.round.clear();
        }
        removed.round.extend(&removed.waiting);
        join(&mut removed.round);
        // A count from before a loss of data can be too high, and covers nothing.
        let is_credible = drained <= state.deletions;
        (removed.waiting).retain(|ids| ids.deletions > drained || !is_credible);
    })
}

/// The ids that the current round purges, or `None` if it purges everything.
pub(crate) fn of_round(rows: &impl Values) -> Result<Option<Vec<RangeInclusive<u64>>>, Unreadable> {
    let round = rows.load::<Removed>(&key())?.map(|removed| removed.round);
    let round = round.filter(|round| round.iter().all(|ids| (ids.first..=ids.last) != ALL_IDS));
    let unsigned = |ids: Ids| ids.first.cast_unsigned()..=ids.last.cast_unsigned();
    Ok(round.map(|round| round.into_iter().map(unsigned).collect()))
}

/// Sorts the ranges, and joins those that overlap. Above the limit it also joins the closest ones.
fn join(ranges: &mut Vec<Ids>) {
    ranges.sort_unstable_by_key(|ids| ids.first);
    let gap = |ranges: &[Ids], at: usize| ranges[at].first.saturating_sub(ranges[at - 1].last);
    while let Some(at) = (1..ranges.len()).min_by_key(|at| gap(ranges, *at))
        && (gap(ranges, at) <= 0 || ranges.len() > MAX_RANGES)
    {
        let (later, earlier) = (ranges.remove(at), &mut ranges[at - 1]);
        earlier.last = earlier.last.max(later.last);
        earlier.deletions = earlier.deletions.max(later.deletions);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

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
            let round = waiting.clone();
            let bytes = Removed { waiting, round }.encoded_len();
            prop_assert!(bytes <= keys::MAX_VALUE_BYTES);
        }
    }
}
