//! Chooses the shards to flush when memory is over budget. The largest go first, so that segments are
//! as large as possible.
//!
//! Unflushed data is also what a restart replays, so one budget limits both memory and recovery time
//! (decision 28). The budget only starts flushes. If the disk is slower than the writers, [`super::pressure`]
//! refuses writes.

use std::{collections::BTreeMap, sync::atomic::Ordering};

use chat_proto::ids::ShardId;

use super::shard::Shard;
use crate::replication::store::ShardStore;
use crate::runtime::interface::HostSettings;

/// The most shards that are flushed at once when the process is near its memory limit.
const FLUSHED_AT_ONCE: usize = 8;
/// Smaller shards are not flushed for memory, because that would create many tiny segments. The threshold is lower
/// where so many shards would exceed the budget.
const LEAST_BYTES: u64 = 256 * 1024;
/// Followers request a flush only above this multiple of the budget. The leader has the same rows and
/// its own budget, and a request that crosses its flush creates a tiny segment.
const FOLLOWERS_BUDGETS: u64 = 2;
/// The shortest interval between the flush requests of followers.
const FOLLOWERS_ASK_MS: u64 = 1_000;

/// What a flush of a shard would free.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Held {
    bytes: u64,
    shard: ShardId,
    leads: bool,
}

/// What each shard holds in memory. Stopped shards are left out, because flushing others cannot make up
/// for them. So are shards that are blocked on a flush or paused: another flush would free nothing here, and
/// would create a tiny segment on every replica.
pub(crate) fn held<S: ShardStore>(shards: &BTreeMap<ShardId, Shard<S>>) -> Vec<Held> {
    let running = shards.values().filter(|it| it.state.stopped.is_none());
    running
        .filter(|it| !it.state.flushes.is_blocked() && !it.lacks_memory)
        .map(|it| Held {
            bytes: it.state.replica.store().held_bytes(it.state.applied),
            shard: it.state.id,
            leads: it.leader.is_some(),
        })
        .collect()
}

/// The shards to flush when the process is near its memory limit.
pub(crate) fn when_short(held: Vec<Held>, settings: &HostSettings) -> Vec<ShardId> {
    let largest = largest_first(held, settings).take(FLUSHED_AT_ONCE);
    largest.map(|it| it.shard).collect()
}

/// Keeps the hosts of a node within [`HostSettings::memory_bytes`]. Each host is guaranteed an equal
/// share, and may use what the others leave.
#[derive(Debug, Default)]
pub(crate) struct Budget {
    /// The unflushed bytes that this host last published to the other hosts.
    told_bytes: u64,
    followers_ask_from_ms: u64,
}

impl Budget {
    /// The shards to flush now. They are returned again until their memtables are frozen.
    pub(crate) fn over(
        &mut self,
        now_ms: u64,
        held: Vec<Held>,
        settings: &HostSettings,
    ) -> Vec<ShardId> {
        let mut total: u64 = held.iter().map(|it| it.bytes).sum();
        let grown = total.wrapping_sub(self.told_bytes);
        let of_others = settings.held_bytes.fetch_add(grown, Ordering::Relaxed) - self.told_bytes;
        self.told_bytes = total;
        let left = settings.memory_bytes.saturating_sub(of_others);
        let budget = left.max(settings.memory_bytes / settings.hosts);
        if total <= budget {
            return Vec::new();
        }
        let may_ask = now_ms >= self.followers_ask_from_ms;
        let mut flushed = Vec::new();
        for next in largest_first(held, settings) {
            if total <= budget {
                break;
            }
            if next.leads {
                flushed.push(next.shard);
            } else if may_ask && total / FOLLOWERS_BUDGETS > budget {
                self.followers_ask_from_ms = now_ms + FOLLOWERS_ASK_MS;
                flushed.push(next.shard);
            }
            // This counts even if the flush is left to a remote leader, so that no smaller shard is
            // flushed instead.
            total -= next.bytes;
        }
        flushed
    }
}

fn largest_first(mut held: Vec<Held>, settings: &HostSettings) -> impl Iterator<Item = Held> {
    let share = settings.memory_bytes / settings.hosts / held.len().max(1) as u64;
    let least = (settings.flush_bytes / 8).min(LEAST_BYTES).min(share);
    held.retain(|it| it.bytes >= least);
    held.sort_unstable();
    held.into_iter().rev()
}

#[cfg(test)]
mod tests {
    use chat_proto::ids::NodeId;
    use std::sync::Arc;

    use super::*;
    use crate::replication::placement::map::ShardMap;

    /// The shards to flush at a budget of 1,000 KiB. `shards` has the size of each, and whether it leads.
    fn over(budget: &mut Budget, now_ms: u64, shards: &[(u64, bool)]) -> Vec<u16> {
        let settings = node_of(1);
        budget.told_bytes = 0;
        over_in(&settings, budget, now_ms, shards)
    }

    fn node_of(hosts: u64) -> HostSettings {
        HostSettings {
            memory_bytes: 1_000 << 10,
            hosts,
            ..HostSettings::new(NodeId(1), 1, Arc::new(ShardMap::even(1)))
        }
    }

    fn over_in(
        settings: &HostSettings,
        budget: &mut Budget,
        now_ms: u64,
        shards: &[(u64, bool)],
    ) -> Vec<u16> {
        let held = (0..).zip(shards).map(|(number, &(kib, leads))| Held {
            bytes: kib << 10,
            shard: ShardId(number),
            leads,
        });
        let flushed = budget.over(now_ms, held.collect(), settings);
        flushed.iter().map(|shard| shard.0).collect()
    }

    #[test]
    fn the_largest_are_flushed_until_the_rest_fits_however_small_they_are() {
        let led = |kib: [u64; 5]| over(&mut Budget::default(), 0, &kib.map(|kib| (kib, true)));
        assert!(led([300, 400, 300, 0, 0]).is_empty());
        assert_eq!(led([300, 400, 300, 1, 0]), [1]);
        assert_eq!(led([500, 600, 500, 700, 0]), [3, 1]);
        assert_eq!(led([255, 255, 256, 255, 255]), [2, 4]);
        assert_eq!(over(&mut Budget::default(), 0, &[(10, true); 101]), [100]);
    }

    #[test]
    fn a_follower_asks_beyond_twice_the_budget_and_once_a_second() {
        let budget = &mut Budget::default();
        assert!(over(budget, 0, &[(1_500, false), (500, true)]).is_empty());
        let shards = [
            (1_500, false),
            (1_400, false),
            (1_300, true),
            (1_200, false),
        ];
        assert_eq!(over(budget, 10, &shards), [0, 1, 2]);
        assert_eq!(over(budget, 1_009, &shards), [2]);
        assert_eq!(over(budget, 1_010, &shards), [0, 1, 2]);
    }

    /// Equal shares alone would make a busy shard write tiny segments while most of the budget is free.
    #[test]
    fn the_budget_of_a_shard_shrank_with_the_number_of_cores() {
        let (node, mut hosts) = (node_of(3), <[Budget; 2]>::default());
        let mut flushes =
            |host: usize, kib| !over_in(&node, &mut hosts[host], 0, &[(kib, true)]).is_empty();
        assert!(!flushes(0, 900));
        assert!(!flushes(1, 300), "it has its own part for certain");
        assert!(flushes(0, 900) && flushes(1, 400));
        assert!(!flushes(0, 0) && !flushes(1, 1_000));
    }
}
