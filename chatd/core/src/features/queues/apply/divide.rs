//! Divides the queues after a split. Both shards inherit every event, and each deletes those of the other in bounded
//! steps. A queue has nothing due until that is done. Events keep their numbers, and so their ids and their order.

use super::Queue;
use crate::schema::command::split::DivideQueues;
use crate::schema::rows::queue::{self, QueuedEvent, Share};
use crate::schema::rows::trimming::{self, Trimming};
use crate::schema::rows::{family, keys};
use crate::schema::view::{Stepped, View};
use crate::shard::changes::Changes;

/// The most events that one command examines.
pub(crate) const EVENTS_PER_STEP: usize = 1024;

/// Takes the first step, if the command has just split the shard.
pub(crate) fn begin(shard: &View<'_>, changes: &mut Changes) -> Stepped<()> {
    let Some(trimming) = changes.written::<Trimming>(&trimming::key())? else {
        return Ok(());
    };
    let mut queues = open_all(shard)?;
    for Queue { state, .. } in &mut queues {
        state.undivided_from = state.oldest.max(1);
        if shard.context.shard.0 > shard.map().count() {
            state.dropped = 0;
        }
    }
    let own = Share {
        map: shard.map().doubled(),
        shard: shard.context.shard,
    };
    step(queues, &own, trimming, changes)
}

/// Applies a DivideQueues command.
pub(crate) fn resume(shard: &View<'_>, _: &DivideQueues, changes: &mut Changes) -> Stepped<()> {
    let mut queues = open_all(shard)?;
    queues.retain(|it| it.state.undivided_from > 0);
    let own = Share {
        map: shard.map(),
        shard: shard.context.shard,
    };
    step(queues, &own, trimming::load(shard)?, changes)
}

fn open_all<'a>(shard: &'a View<'a>) -> Stepped<Vec<Queue<'a>>> {
    let mut states = shard.range(&queue::all_states())?;
    if !super::credentials::has_tenants(shard) {
        states.truncate(8 * queue::MAX_ENDPOINTS);
    }
    states
        .iter()
        .map(|(key, _)| Queue::open(shard, key.number(0)))
        .collect()
}

fn step(
    mut queues: Vec<Queue<'_>>,
    own: &Share,
    mut trimming: Trimming,
    changes: &mut Changes,
) -> Stepped<()> {
    // A healthy endpoint does not wait for the backlog of another.
    queues.sort_by_key(|it| it.state.bytes);
    let mut budget = EVENTS_PER_STEP;
    trimming.has_undivided_queues = false;
    for mut queue in queues {
        if budget > 0 {
            // Policies can have thousands of empty queues, and each takes a read.
            let least = usize::from(queue.state.is_in_policy);
            budget -= divide(&mut queue, own, budget, changes)?.max(least);
        }
        trimming.has_undivided_queues |= queue.state.undivided_from > 0;
        queue.close(changes);
    }
    changes.put(trimming::key(), &trimming);
    Ok(())
}

/// Examines up to `limit` events, and returns their number.
fn divide(
    queue: &mut Queue<'_>,
    own: &Share,
    limit: usize,
    changes: &mut Changes,
) -> Stepped<usize> {
    let page = queue::range_from(
        family::QUEUED_EVENT,
        queue.id,
        queue.state.undivided_from,
        limit,
    );
    let rows = queue.shard.range(&page)?;
    let mut is_done = rows.len() < limit;
    for (key, row) in &rows {
        let (number, event) = (key.number(8), keys::decode::<QueuedEvent>(key, row)?);
        if event.doublings == own.map.doublings() {
            is_done = true;
        } else if !own.has(&event) {
            queue.remove(number, &event, changes)?;
            queue.state.gaps += u64::from(number > queue.state.cursor);
        }
        queue.state.undivided_from = number + 1;
    }
    if is_done {
        queue.state.undivided_from = 0;
        queue.state.version += 1;
    }
    Ok(rows.len())
}
