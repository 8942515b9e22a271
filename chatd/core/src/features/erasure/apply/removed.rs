//! Writes the ids of removed texts, and hands them to the purge round that begins.

use std::ops::RangeInclusive;

use crate::{
    features::erasure::{
        removed::{ALL_IDS, Ids, Removed, join, key},
        rows::State,
    },
    shard::{
        changes::Changes,
        keys::Values as _,
        view::{Stepped, View},
    },
};

/// Changes the row. A shard without it has not recorded which messages its earlier deletions concerned.
fn update(
    shard: &View<'_>,
    state: &State,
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
    shard: &View<'_>,
    state: &State,
    ids: impl IntoIterator<Item = RangeInclusive<i64>>,
    changes: &mut Changes,
) -> Stepped<()> {
    update(shard, state, changes, |removed| {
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
    shard: &View<'_>,
    state: &State,
    drained: u64,
    changes: &mut Changes,
) -> Stepped<()> {
    update(shard, state, changes, |removed| {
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
