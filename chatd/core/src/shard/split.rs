//! Applies the commands of a doubling: its steps in shard 0, and the seal and the Split in every other shard.
//!
//! Invariants:
//! - A shard is sealed only while its outboxes and pending marks are empty, and it adds none while it is sealed.
//! - Within an epoch, a later order replaces an earlier one, and never the reverse.
//! - Only a Split changes a shard's map. It doubles the map once and removes the seal.
//! - A shard keeps half of the keys that it or its parent had.
//! - The attempts of a split never fall, and no step cancels a doubled map. Only a forced recovery takes one back.

use chat_proto::{
    error::Code,
    ids::{InboxKey, ShardId},
};

use super::backup::{self, put_settings};
use super::changes::Changes;
use super::{purge, topology};
use crate::base::plant::is_planted;
use crate::replication::placement::map::SYSTEM;
use crate::replication::store::{Range, Unreadable};
use crate::replication::topology::split::{SplitProgress, SplitStep, Stage};
use crate::schema::command::backup::Backups;
use crate::schema::command::split::Split;
use crate::schema::rows::keys::{self, OutboxState, Values};
use crate::schema::rows::removed::ALL_IDS;
use crate::schema::rows::trimming::{self, OwnKeys, Trimming};
use crate::schema::rows::{Division, family};
use crate::schema::settings::Settings;
use crate::schema::settings::seal::{Phase, SplitOrder};
use crate::schema::view::{Stepped, View, refuse};

/// The work in shard 0 that depends on the current map, and for which a doubling therefore waits.
pub(crate) fn obstacle(rows: &impl Values) -> Result<Option<&'static str>, Unreadable> {
    let jobs: Backups = rows.load(&backup::jobs_key())?.unwrap_or_default();
    Ok(jobs.running().map(|_| "a backup job is running"))
}

pub(crate) fn step(shard: &View<'_>, step: &SplitStep, changes: &mut Changes) -> Stepped<()> {
    let old = topology::load(|range| shard.range(range))?.unwrap_or_default();
    let Some(new) = old.after_step(step) else {
        return Ok(());
    };
    debug_assert!(
        may_follow(&old.split_progress(), &step.next),
        "{step:?} does not follow {:?}",
        old.split
    );
    if new.doublings != old.doublings {
        if obstacle(shard)?.is_some() {
            return Ok(());
        }
        purge::restart_round(shard, changes)?;
    }
    topology::put(&old, new, changes);
    Ok(())
}

fn may_follow(old: &SplitProgress, new: &SplitProgress) -> bool {
    use Stage::{Ended, Preparing, Splitting, Trimming};
    match (old.stage(), new.stage()) {
        (before, after) if before == after => new.attempt >= old.attempt,
        (Ended, Preparing)
        | (Preparing, Splitting | Ended)
        | (Splitting, Trimming)
        | (Trimming, Preparing | Ended) => new.attempt > old.attempt,
        _ => false,
    }
}

pub(crate) fn seal(shard: &View<'_>, order: &SplitOrder, changes: &mut Changes) -> Stepped<()> {
    let is_newer = |it: &&Settings| {
        it.epoch == order.epoch && it.seal.as_ref().is_none_or(|last| order.is_after(last))
    };
    let Some(old) = shard.settings().filter(is_newer) else {
        return Ok(());
    };
    if order.phase() == Phase::Seal && !is_drained(shard)? && !is_planted!(SealsBeforeDrain) {
        return refuse(Code::Conflict, "the shard's outboxes are not empty");
    }
    put_settings(
        Settings {
            seal: Some(Box::new(*order)),
            ..old.clone()
        },
        changes,
    );
    Ok(())
}

fn is_drained(shard: &View<'_>) -> Stepped<bool> {
    for (key, row) in shard.range(&keys::outbox_states())? {
        let state: OutboxState = keys::decode(&key, &row)?;
        if state.confirmed < state.last {
            return Ok(false);
        }
    }
    Ok(shard
        .range(&keys::all(keys::SHARD, family::PENDING_MARK, &[], 1))?
        .is_empty())
}

/// Applies a Split. A parent and its child each do so on the same rows, and the host then hides the other half.
pub(crate) fn split(shard: &View<'_>, split: Split, changes: &mut Changes) -> Stepped<()> {
    let Some(old) = shard.settings().filter(|it| it.epoch + 1 == split.epoch) else {
        return Ok(());
    };
    let (here, map) = (shard.context.shard, old.map().doubled());
    put_settings(
        Settings {
            epoch: map.epoch,
            shards: map.count().into(),
            seal: None,
            ..old.clone()
        },
        changes,
    );
    if here == SYSTEM {
        return Ok(());
    }
    let (first, last) = map.keys_of(here).into_inner();
    debug_assert!(
        [first, last]
            .iter()
            .all(|it| old.map().shard_of(InboxKey(*it)).0 == (here.0 - 1) % old.map().count() + 1),
        "shard {here} would take keys of another parent"
    );
    changes.put(
        trimming::key(),
        &Trimming {
            epoch: map.epoch,
            keys: Some(OwnKeys { first, last }),
            split_at: shard.context.position,
            planned_through: 0,
            has_undivided_queues: false,
        },
    );
    if !old.is_sealed() || is_planted!(SealsBeforeDrain) {
        discard_undelivered(shard, changes)?;
    } else {
        debug_assert!(
            !matches!(is_drained(shard), Ok(false)),
            "the sealed shard {here} has undelivered rows"
        );
    }
    if here > ShardId(old.map().count()) && !is_planted!(ChildKeepsOutboxCounters) {
        delete_all(shard, Division::ParentOnly, changes)?;
    }
    // Queued events and confirmed outbox entries keep texts of the other half in the runs, and this shard will not
    // learn of their deletion.
    purge::schedule_texts(shard, [ALL_IDS], changes)
}

/// Only a data loss lets a shard split without its seal. Its outbox entries and marks were addressed by the old
/// map, so they become part of that loss.
fn discard_undelivered(shard: &View<'_>, changes: &mut Changes) -> Stepped<()> {
    for (key, row) in shard.range(&keys::outbox_states())? {
        let state: OutboxState = keys::decode(&key, &row)?;
        changes.put(
            key,
            &OutboxState {
                confirmed: state.last,
                confirmed_bytes: state.sum_bytes,
                ..state
            },
        );
    }
    delete_all(shard, Division::Emptied, changes)
}

fn delete_all(shard: &View<'_>, division: Division, changes: &mut Changes) -> Stepped<()> {
    for family in family::ALL.iter().filter(|it| it.division == division) {
        let all = Range {
            body_bytes: 0,
            ..keys::all(keys::SHARD, family.number, &[], usize::MAX)
        };
        for (key, _) in shard.range(&all)? {
            changes.delete(key);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
