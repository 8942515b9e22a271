//! Schedules removed texts for the next purge round, and hands their ids to the round that begins.

use std::ops::RangeInclusive;

use super::changes::Changes;
use crate::replication::topology::placement::Placement;
use crate::schema::rows::erasure::{self, State, state_key};
use crate::schema::rows::keys::{self, Values as _};
use crate::schema::rows::removed::{ALL_IDS, Ids, Removed, join, key};
use crate::schema::view::{Stepped, View};

/// Changes the row. A shard without it has not recorded which messages its earlier deletions concerned.
fn update_row(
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
            ..Removed::default()
        }
    });
    change(&mut removed);
    changes.put(key(), &removed);
    Ok(())
}

/// Records the ids of the next deletion. `state` does not count that deletion yet.
pub(crate) fn record_ids(
    shard: &View<'_>,
    state: &State,
    ids: impl IntoIterator<Item = RangeInclusive<i64>>,
    changes: &mut Changes,
) -> Stepped<()> {
    update_row(shard, state, changes, |removed| {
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
pub(crate) fn begin_round(
    shard: &View<'_>,
    state: &State,
    drained: u64,
    changes: &mut Changes,
) -> Stepped<()> {
    update_row(shard, state, changes, |removed| {
        if !state.rewrites_next_flush && !state.has_unplanned_rewrites() {
            removed.round.clear();
            removed.is_full_round = false;
        }
        removed.is_full_round |= std::mem::take(&mut removed.awaits_full_round);
        removed.round.extend(&removed.waiting);
        join(&mut removed.round);
        // A count from before a loss of data can be too high, and covers nothing.
        let is_credible = drained <= state.deletions;
        (removed.waiting).retain(|ids| ids.deletions > drained || !is_credible);
    })
}

/// Records that the texts with these ids were deleted or replaced, so that the next round rewrites the runs
/// that hold them.
pub(crate) fn schedule_texts(
    shard: &View<'_>,
    ids: impl IntoIterator<Item = RangeInclusive<i64>>,
    changes: &mut Changes,
) -> Stepped<()> {
    let mut state = erasure::load_state(shard)?;
    record_ids(shard, &state, ids, changes)?;
    state.count_deletion(shard.context.ts_ms);
    changes.put(state_key(), &state);
    Ok(())
}

/// Makes the next round rewrite every run of a replicated shard with erasures. At feature level 4, a hiding copied the
/// counts of reactions, which only some replicas may have rewritten by then. A rewrite makes those rows equal.
pub(super) fn schedule_full_round(shard: &View<'_>, changes: &mut Changes) -> Stepped<()> {
    let state = erasure::load_state(shard)?;
    let placement: Option<Placement> = shard.load(&keys::placement())?;
    if !state.has_erasures || placement.is_some_and(|it| it.voters.len() == 1) {
        return Ok(());
    }
    schedule_texts(shard, [ALL_IDS], changes)?;
    update_row(shard, &state, changes, |it| it.awaits_full_round = true)
}

/// Makes reads look for deleted groups from now on, and the next round purge the texts up to an id.
pub(crate) fn schedule_group(shard: &View<'_>, through: i64, changes: &mut Changes) -> Stepped<()> {
    // Some rows with the group's name have no id, and outlive its events.
    let has_names = shard.context.rules.purges_group_names();
    let ids = if has_names { ALL_IDS } else { 0..=through };
    schedule_texts(shard, [ids], changes)?;
    let state: State = changes.written(&state_key())?.unwrap_or_default();
    changes.put(
        state_key(),
        &State {
            has_erasures: true,
            has_deleted_groups: true,
            ..state
        },
    );
    Ok(())
}

/// In shard 0, replaces an unfinished round when the map doubles. That round knows neither the new shards nor the
/// texts that each shard has of its sibling.
pub(super) fn restart_round(shard: &View<'_>, changes: &mut Changes) -> Stepped<()> {
    let mut ledger = erasure::load_ledger(shard)?;
    if ledger.ended_round < ledger.round {
        ledger.abandoned_round = ledger.round;
        ledger.round += 1;
        changes.put(erasure::ledger_key(erasure::LEDGER, &[]), &ledger);
    }
    Ok(())
}
