//! The replicated state of compaction and retention: merge plans, the retention low-water mark, and the time of each
//! flush.
//!
//! A plan is stored under its oldest input and is never deleted, because a replica may execute it
//! at any later time. No command reads the runs themselves, which differ between replicas.
//!
//! Invariants:
//! - Merges and expiries are numbered without gaps, and no field of [`Progress`] but `closed_users` ever falls.
//! - `purged_through <= expired_through <= planned_through`, so only hidden rows are dropped.
//! - Only flushed runs expire, and no merge crosses the low-water mark.

use std::collections::BTreeMap;

use chat_proto::{error::Code, ids::InboxKey};
use prost::Message;

use super::changes::Changes;
use crate::replication::store::{
    Direction, Key, MergePlan, Range, ReadRows, Run, RunId, Unreadable,
};
use crate::schema::command::compaction::{Expire, Merge, RunName};
use crate::schema::rows::family;
use crate::schema::rows::keys::{self, Head, Values};
use crate::schema::rows::progress::progress_key;
use crate::schema::rows::progress::{Progress, progress};
use crate::schema::rows::trimming::{self, OwnKeys, Trimming};
use crate::schema::view::{Stepped, View, refuse};

/// The most runs that one merge reads.
pub(crate) const MAX_INPUTS: usize = 64;

// The first bytes of sub-keys in the settings family.
const PLAN: u8 = 0x11;
const FLUSH_TIME: u8 = 0x12;

/// A planned merge.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct StoredPlan {
    #[prost(message, repeated, tag = "1")]
    inputs: Vec<RunName>,
    #[prost(uint64, optional, tag = "2")]
    expire_ids_before_ms: Option<u64>,
    /// A replica must have flushed this log index first. Otherwise a restart would replay entries
    /// from before the Expire against segments that lack the rows which those entries read.
    #[prost(uint64, tag = "3")]
    pub(crate) after_flush: u64,
    #[prost(uint64, tag = "60")]
    pub(crate) rewrite_through: u64,
    #[prost(uint64, tag = "61")]
    pub(crate) number: u64,
    #[prost(bool, tag = "62")]
    pub(crate) is_format_2: bool,
    #[prost(bool, tag = "63")]
    pub(crate) has_large_parts: bool,
    /// The merge drops the rows of all other keys.
    #[prost(message, optional, tag = "80")]
    pub(crate) keeps: Option<OwnKeys>,
    /// The epoch of the shard's last split before the plan, or 0.
    #[prost(uint32, tag = "81")]
    pub(crate) epoch: u32,
}

impl StoredPlan {
    pub(crate) fn plan(&self) -> MergePlan {
        MergePlan {
            inputs: self.inputs.iter().map(|name| RunId::from(*name)).collect(),
            expire_ids_before_ms: self.expire_ids_before_ms,
        }
    }
}

/// The leader's clock when it proposed the flush of a run. No message in the run is newer.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
struct FlushTime {
    #[prost(uint64, tag = "1")]
    unix_ms: u64,
}

fn run_key(kind: u8, RunId { position, level }: RunId) -> Key {
    let mut sub = [kind; 10];
    sub[1..9].copy_from_slice(&position.to_be_bytes());
    sub[9] = level;
    Key::new(keys::SHARD.0, family::SETTINGS, &sub)
}

fn flush_time_key(position: u64) -> Key {
    run_key(FLUSH_TIME, RunId { position, level: 0 })
}

/// Records the time of a flush. The run ends before the flush's own entry.
pub(crate) fn flush(shard: &View<'_>, changes: &mut Changes) {
    let context = shard.context;
    if context.rules.dates_flushes() {
        let unix_ms = context.ts_ms;
        changes.put(flush_time_key(context.position - 1), &FlushTime { unix_ms });
    }
}

/// Stores a plan. It drops hidden rows if its inputs have expired.
pub(crate) fn merge(shard: &View<'_>, merge: &Merge, changes: &mut Changes) -> Stepped<()> {
    let old = progress(shard)?;
    let mut progress = advance(old, merge.number)?;
    let mut stored = StoredPlan {
        inputs: merge.inputs.clone(),
        rewrite_through: merge.rewrite_through,
        number: merge.number,
        is_format_2: shard.context.rules.writes_segment_format_2(),
        has_large_parts: shard.context.rules.merges_into_large_parts(),
        ..StoredPlan::default()
    };
    let plan = stored.plan();
    let is_valid = |output: &RunId| {
        let has_expired = |run: &RunId| run.position <= progress.expired_through;
        plan.inputs.len() <= MAX_INPUTS
            && output.position < shard.context.position
            && has_expired(&plan.inputs[0]) == has_expired(output)
    };
    let Some(output) = plan.output().filter(is_valid) else {
        return refuse(
            Code::InvalidArgument,
            "a merge needs 1 to 64 flushed runs in order, all on one side of the retention floor",
        );
    };
    if merge.rewrite_through > 0 {
        stored.after_flush = merge.rewrite_through;
        keep_latest_time(shard, &plan.inputs, output, changes)?;
    } else if output.position <= progress.expired_through {
        stored.expire_ids_before_ms = Some(progress.ids_before_ms);
        stored.after_flush = progress.expired_at;
        progress.purged_through = progress.purged_through.max(output.position);
    } else {
        keep_latest_time(shard, &plan.inputs, output, changes)?;
    }
    let trimming = trimming::load(shard)?;
    stored.epoch = trimming.epoch;
    if plan.inputs.iter().any(|run| trimming.needs(run.position)) {
        // A restart must not replay the Split against runs that lack the other half.
        stored.after_flush = stored.after_flush.max(trimming.split_at);
        stored.keeps = trimming.keys;
        if merge.trims {
            changes.put(
                trimming::key(),
                &Trimming {
                    planned_through: output.position,
                    ..trimming
                },
            );
        }
    }
    for input in plan.inputs.iter().rev().skip(1) {
        changes.delete(flush_time_key(input.position));
    }
    progress.planned_through = progress.planned_through.max(output.position);
    changes.put(run_key(PLAN, plan.inputs[0]), &stored);
    check_step(&old, &progress);
    put_progress(&progress, changes);
    Ok(())
}

/// Dates a merge's output by the latest flush of its inputs. A slow clock may have dated the newest
/// input, and the messages of the others must not expire by that date.
fn keep_latest_time(
    shard: &View<'_>,
    inputs: &[RunId],
    output: RunId,
    changes: &mut Changes,
) -> Stepped<()> {
    let mut latest_ms = None;
    for input in inputs {
        let time: Option<FlushTime> = shard.load(&flush_time_key(input.position))?;
        latest_ms = latest_ms.max(time.map(|time| time.unix_ms));
    }
    if let Some(unix_ms) = latest_ms {
        changes.put(flush_time_key(output.position), &FlushTime { unix_ms });
    }
    Ok(())
}

/// Raises the retention low-water mark. The caller hides the runs before it applies the next entry.
pub(crate) fn expire(shard: &View<'_>, expire: &Expire, changes: &mut Changes) -> Stepped<()> {
    let old = progress(shard)?;
    let mut progress = advance(old, expire.number)?;
    if !(progress.expired_through + 1..shard.context.position).contains(&expire.through) {
        return refuse(
            Code::InvalidArgument,
            "the retention floor can only rise, and only to a flushed run",
        );
    }
    progress.expired_through = expire.through;
    progress.expired_at = shard.context.position;
    progress.planned_through = progress.planned_through.max(expire.through);
    progress.ids_before_ms = progress.ids_before_ms.max(expire.ids_before_ms);
    check_step(&old, &progress);
    put_progress(&progress, changes);
    Ok(())
}

/// Changes the number of users who are being erased.
pub(crate) fn count_closed_users(shard: &View<'_>, by: i32, changes: &mut Changes) -> Stepped<()> {
    let mut progress = progress(shard)?;
    progress.closed_users = progress.closed_users.saturating_add_signed(by);
    put_progress(&progress, changes);
    Ok(())
}

fn advance(progress: Progress, number: u64) -> Stepped<Progress> {
    if number != progress.number + 1 {
        return refuse(
            Code::InvalidArgument,
            "the shard's runs have changed since this was planned",
        );
    }
    Ok(Progress { number, ..progress })
}

/// Makes reads and commands allow for missing messages, as in a shard that has expired some. It hides nothing, because no
/// run is as old as the first log entry.
pub(crate) fn count_as_expiring(shard: &View<'_>, changes: &mut Changes) -> Stepped<()> {
    let mut progress = progress(shard)?;
    if progress.expired_through == 0 {
        (
            progress.expired_through,
            progress.purged_through,
            progress.expired_at,
        ) = (1, 1, 1);
        progress.planned_through = progress.planned_through.max(1);
        put_progress(&progress, changes);
    }
    Ok(())
}

fn check_step(old: &Progress, new: &Progress) {
    debug_assert!(
        new.number == old.number + 1
            && new.planned_through >= old.planned_through
            && new.expired_through >= old.expired_through
            && new.purged_through >= old.purged_through
            && new.ids_before_ms >= old.ids_before_ms,
        "{new:?} does not follow {old:?}"
    );
}

fn put_progress(progress: &Progress, changes: &mut Changes) {
    debug_assert!(
        progress.purged_through <= progress.expired_through
            && progress.expired_through <= progress.planned_through
            && progress.expired_through <= progress.expired_at,
        "only hidden rows are dropped, and only flushed runs are hidden: {progress:?}"
    );
    changes.put(progress_key(), progress);
}

/// The plans whose first input is one of these runs or a later level of one. The key is that input.
///
/// A read visits every segment, so each page is as long as the list of runs. The next page skips the executed
/// plans before the next run. The work is therefore linear in the runs and the plans among them.
pub(crate) fn plans_of(
    store: &impl ReadRows,
    runs: &[Run],
) -> Result<BTreeMap<RunId, StoredPlan>, Unreadable> {
    let mut plans = BTreeMap::new();
    let (Some(oldest), Some(newest)) = (runs.first(), runs.last()) else {
        return Ok(plans);
    };
    let (position, level, limit) = (newest.id.position, u8::MAX, runs.len() + MAX_INPUTS);
    let (mut from, to) = (oldest.id, run_key(PLAN, RunId { position, level }));
    loop {
        let rows = store.range(&keys::headers(run_key(PLAN, from), to, limit))?;
        for (key, row) in &rows {
            let (position, level) = (key.number(1), key.sub()[9]);
            let first = RunId { position, level };
            let run = runs[runs.partition_point(|run| run.id.position < position)].id;
            if first >= run {
                plans.insert(first, keys::decode(key, row)?);
            }
            from = first.max(run);
        }
        if rows.len() < limit {
            return Ok(plans);
        }
    }
}

/// The log index of each run with the time of its flush, oldest first.
pub(crate) fn flush_times(store: &impl ReadRows) -> Result<Vec<(u64, u64)>, Unreadable> {
    let all = keys::all(keys::SHARD, family::SETTINGS, &[FLUSH_TIME], usize::MAX);
    let rows = store.range(&all)?;
    rows.iter()
        .map(|(key, row)| {
            let time: FlushTime = keys::decode(key, row)?;
            Ok((key.number(1), time.unix_ms))
        })
        .collect()
}

/// The time before which all messages of the shard have expired, or 0. It is that of the newest expired run's flush,
/// unless a later flush shows that the clock was ahead then.
pub(crate) fn expired_before_ms(store: &impl ReadRows) -> Result<u64, Unreadable> {
    let through = progress(store)?.expired_through;
    let mut times = flush_times(store)?;
    times.retain(|(position, _)| *position >= through);
    let is_dated = through > 0
        && times
            .first()
            .is_some_and(|(position, _)| *position == through);
    let earliest_ms = times.into_iter().map(|(_, ms)| ms).min();
    Ok(earliest_ms.filter(|_| is_dated).unwrap_or(0))
}

/// The range that finds an inbox's first event from `inbox_seq` on.
pub(crate) fn first_event(inbox: InboxKey, inbox_seq: u64) -> Range {
    Range {
        from: keys::event(inbox, inbox_seq),
        to: keys::event(inbox, u64::MAX),
        direction: Direction::Rising,
        limit: 1,
        body_bytes: 0,
    }
}

/// The number of an inbox's oldest event, given the first one that is stored.
pub(crate) fn oldest_from(first: Option<&Key>, head: &Head) -> u64 {
    let first = first.map_or(head.seq.saturating_add(1), |key| key.number(0));
    first.max(head.oldest())
}

/// The number of the oldest event that an inbox still has, or of its next event if it has none.
pub(crate) fn oldest_event(
    store: &impl ReadRows,
    inbox: InboxKey,
    head: &Head,
) -> Result<u64, Unreadable> {
    if progress(store)?.expired_through == 0 {
        return Ok(head.oldest());
    }
    let rows = store.range(&first_event(inbox, 0))?;
    Ok(oldest_from(rows.first().map(|(key, _)| key), head))
}

#[cfg(test)]
mod tests;
