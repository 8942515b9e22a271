//! Decides what becomes of queued events: deletion after a success, a retry with exponential backoff, a
//! dead letter, its replay, and the purge of a deleted endpoint's queue.
//!
//! The cursor passes events in order. An event whose attempt is slow is therefore leased: it is scheduled
//! like a retry, which its outcome replaces. If its dispatcher is lost, it is due when the lease ends.

use std::collections::BTreeSet;

use super::Queue;
use crate::base::plant::is_planted;
use crate::features::queues::read;
use crate::rpc::service::Reply;
use crate::schema::command::queues::{Outcome, Purge, Replay, Settle};
use crate::schema::rows::family;
use crate::schema::rows::keys::{self, Values as _};
use crate::schema::rows::queue::{
    self, Failure, MAX_BATCH, MAX_SUBSCRIPTIONS, PUSH_QUEUE, QueuedEvent,
};
use crate::schema::view::{Stepped, View};
use crate::shard::changes::Changes;

/// Applies a Settle command.
pub(crate) fn apply(shard: &View<'_>, outcomes: &Settle, changes: &mut Changes) -> Stepped<()> {
    let applied = settle(shard, outcomes, changes)?;
    if outcomes.queue == PUSH_QUEUE {
        super::push::settled(shard, &applied, changes)?;
    }
    Ok(())
}

/// Applies the outcomes, and returns those that were not applied before, each with its event.
fn settle(
    shard: &View<'_>,
    settle: &Settle,
    changes: &mut Changes,
) -> Stepped<Vec<(Outcome, QueuedEvent)>> {
    let mut queue = Queue::open(shard, settle.queue)?;
    if queue.state.retrying > 0 {
        let first = queue::range_from(family::RETRY_BY_TIME, queue.id, queue.state.earliest_ms, 1);
        if let Some((key, _)) = shard.range(&first)?.first() {
            queue.state.earliest_ms = key.number(8);
        }
    }
    let (dead_before, mut seen, mut applied) = (queue.state.dead, BTreeSet::new(), Vec::new());
    for outcome in settle.outcomes.iter().filter(|it| seen.insert(it.number)) {
        let mut outcome = outcome.clone();
        if !shard.context.rules.leases_queued_events() {
            outcome.strip_for_level_3();
        } else if outcome.number <= queue.state.cursor {
            // The first outcome, which may be a lease, has queued the `push.needed` events.
            outcome.native.clear();
        }
        if let Some(event) = record(&mut queue, &outcome, settle.retry_ms, changes)? {
            applied.push((outcome, event));
        }
    }
    let dead = queue.state.dead.saturating_sub(dead_before);
    if !applied.is_empty() {
        if queue.state.retrying + queue.state.dead == 0 {
            queue.state.oldest = queue.state.cursor + 1;
        }
        queue.close(changes);
    }
    changes.reply(Reply::Count(dead));
    Ok(applied)
}

/// Returns the event, or `None` if the outcome is stale or a repetition.
fn record(
    queue: &mut Queue<'_>,
    outcome: &Outcome,
    retry_ms: u64,
    changes: &mut Changes,
) -> Stepped<Option<QueuedEvent>> {
    let (shard, number) = (queue.shard, outcome.number);
    let Some(event) = queue.load_event(number)? else {
        return Ok(None);
    };
    if queue.is_out_of_turn(number)? {
        return Ok(None);
    }
    let is_first = number > queue.state.cursor;
    let forgets = is_planted!(FailedWebhookIsDropped);
    let Some(error) = outcome.error.as_ref().filter(|_| !forgets) else {
        queue.remove(number, &event, changes)?;
        queue.state.advance_to(number);
        return Ok(Some(event));
    };
    let mut failure = Failure {
        since_ms: event.queued_ms,
        ..Failure::default()
    };
    if !is_first {
        let retry = shard.load::<Failure>(&queue.key(family::RETRY, number))?;
        let Some(retry) = retry.filter(|retry| retry.attempts == outcome.attempts) else {
            return Ok(None);
        };
        queue.unschedule(number, &retry, changes);
        // The dispatcher may be asleep until the end of the lease.
        queue.state.version += u64::from(retry.wait_ms > 0);
        failure = retry;
    }
    queue.state.advance_to(number);
    let now_ms = shard.context.ts_ms;
    if outcome.is_lease {
        (failure.wait_ms, failure.due_ms) = (outcome.wait_ms, now_ms + outcome.wait_ms);
        queue.schedule(number, &failure, changes);
        return Ok(Some(event));
    }
    let backoff_ms = queue::backoff_ms(failure.attempts);
    failure.attempts = failure.attempts.saturating_add(1);
    (failure.due_ms, failure.error) = (now_ms, error.clone());
    failure.wait_ms = outcome.wait_ms.min(retry_ms);
    failure.finished.extend(&outcome.finished);
    failure.finished.truncate(MAX_SUBSCRIPTIONS);
    if now_ms.saturating_sub(failure.since_ms) < retry_ms {
        failure.due_ms += backoff_ms.max(failure.wait_ms);
        queue.schedule(number, &failure, changes);
    } else if queue.id == PUSH_QUEUE {
        // A late notification has no value, so it is not kept.
        changes.delete(queue.key(family::QUEUED_EVENT, number));
        queue.state.bytes -= u64::from(event.bytes);
    } else {
        changes.put(queue.key(family::DEAD_LETTER, number), &failure);
        queue.state.dead += 1;
    }
    Ok(Some(event))
}

/// Makes dead letters due now with a new retry period, or deletes them.
pub(crate) fn replay(shard: &View<'_>, replay: &Replay, changes: &mut Changes) -> Stepped<()> {
    let mut queue = Queue::open(shard, replay.queue)?;
    let mut found = 0;
    for number in replay.numbers.iter().copied().collect::<BTreeSet<_>>() {
        let Some(dead) = shard.load::<Failure>(&queue.key(family::DEAD_LETTER, number))? else {
            continue;
        };

        let Some(event) = queue.load_event(number)? else {
            continue;
        };
        found += 1;
        if replay.discard {
            queue.remove(number, &event, changes)?;
            continue;
        }
        changes.delete(queue.key(family::DEAD_LETTER, number));
        queue.state.dead -= 1;
        queue.state.version += 1;
        let retry = Failure {
            attempts: 0,
            since_ms: shard.context.ts_ms,
            due_ms: shard.context.ts_ms,
            ..dead
        };
        queue.schedule(number, &retry, changes);
    }
    if found > 0 {
        queue.close(changes);
    }
    changes.reply(Reply::Count(found));
    Ok(())
}

/// Deletes a batch of an orphaned queue's events, and at last its state.
pub(crate) fn purge(shard: &View<'_>, purge: &Purge, changes: &mut Changes) -> Stepped<()> {
    let mut deleted = 0;
    let mut queue = Queue::open(shard, purge.queue)?;
    if read::is_orphaned(shard.settings(), purge.queue, &queue.state) {
        while deleted < MAX_BATCH as u64 && queue.drop_oldest(changes)? {
            deleted += 1;
        }
        if deleted == 0 {
            changes.delete(keys::of_shard(family::QUEUE, &[purge.queue]));
        } else {
            queue.close(changes);
        }
    }
    changes.reply(Reply::Count(deleted));
    Ok(())
}
