//! The timer queue of a host's shards.

use std::collections::{BTreeMap, BTreeSet};

use chat_proto::ids::ShardId;

/// The interval at which background work is due.
const STEP_MS: u64 = 40;

/// Rounds a deadline of background work down, so that many shards share a wake-up and a sync.
pub(super) const fn align(deadline_ms: u64) -> u64 {
    deadline_ms / STEP_MS * STEP_MS
}

/// One deadline for each shard, so that a pass updates only the shards that it touched.
#[derive(Debug, Default)]
pub(super) struct Timers {
    due_ms: BTreeMap<ShardId, u64>,
    order: BTreeSet<(u64, ShardId)>,
}

impl Timers {
    /// Sets a shard's deadline. `None` clears it.
    pub(super) fn set(&mut self, shard: ShardId, due_ms: Option<u64>) {
        let old = self.due_ms.get(&shard).copied();
        if old == due_ms {
            return;
        }
        if let Some(old) = old {
            self.order.remove(&(old, shard));
        }
        match due_ms {
            Some(due) => {
                self.due_ms.insert(shard, due);
                self.order.insert((due, shard));
            }
            None => {
                self.due_ms.remove(&shard);
            }
        }
    }

    /// Takes a shard whose deadline has passed, and clears that deadline until it is [set](Self::set)
    /// again.
    pub(super) fn pop_due(&mut self, now_ms: u64) -> Option<ShardId> {
        let (_, shard) = self
            .order
            .first()
            .copied()
            .filter(|(due, _)| *due <= now_ms)?;
        self.set(shard, None);
        Some(shard)
    }

    /// The earliest deadline of any shard.
    pub(super) fn first_ms(&self) -> Option<u64> {
        self.order.first().map(|(due, _)| *due)
    }
}

/// A tick of Raft, in ms.
pub const TICK_MS: u64 = 50;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_is_due_once_at_the_time_that_was_set_last() {
        let (one, two) = (ShardId(1), ShardId(2));
        let mut timers = Timers::default();
        timers.set(one, Some(10));
        timers.set(two, Some(5));
        timers.set(one, Some(3));
        assert_eq!((timers.first_ms(), timers.pop_due(2)), (Some(3), None));
        assert_eq!(timers.pop_due(10), Some(one));
        assert_eq!(timers.pop_due(10), Some(two));
        assert_eq!((timers.pop_due(10), timers.first_ms()), (None, None));
        timers.set(two, Some(5));
        timers.set(two, None);
        assert_eq!(timers.first_ms(), None);
    }
}
