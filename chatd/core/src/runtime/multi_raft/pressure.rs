//! Keeps a node's shards below [`HostSettings::max_memory_bytes`] when flushes alone do not.
//!
//! Above it, leaders refuse writes, and a follower takes no entries while its flush runs. A running flush needs no
//! entry, so this cannot deadlock. After a start, the shards replay their logs in turns and are flushed in between,
//! because the logs may be from a time with more memory.

use std::collections::{BTreeMap, BTreeSet};

use chat_proto::ids::ShardId;

use super::shard::Shard;
use crate::replication::placement::map::SYSTEM;
use crate::replication::store::ShardStore;
use crate::runtime::interface::HostSettings;
use crate::runtime::interface::memory::Parts;

/// The bytes of memory that rows take for each byte of a short message's entry.
const ROWS_PER_ENTRY_BYTE: u64 = 8;
/// After this time, one more shard replays if it can. The earlier ones may be unable to flush, for lack of a quorum or
/// of disk space.
const MAX_TURN_MS: u64 = 2_000;

/// One host's share of the node's memory.
#[derive(Debug, Default)]
pub(crate) struct Pressure {
    share: Parts,
    /// The memory that the rows of the shards which have had their turn are expected to take.
    expected_bytes: u64,
    /// When the last turn began, while a shard waits for its own.
    turn_began_ms: Option<u64>,
}

impl Pressure {
    /// Publishes this host's share. Returns whether the node must refuse writes.
    pub(crate) fn measure<S: ShardStore>(
        &mut self,
        shards: &BTreeMap<ShardId, Shard<S>>,
        settings: &HostSettings,
    ) -> bool {
        let mut share = Parts::default();
        let [memtables, logs, proposals, outboxes, row_cache] = &mut share;
        for Shard { state, leader, .. } in shards.values() {
            let (unflushed, cached) = state.replica.store().row_bytes();
            *memtables += unflushed;
            *logs += state.log_bytes();
            *row_cache += cached + state.cache.bytes() as u64;
            if let Some(leader) = leader {
                *proposals += (leader.proposals.bytes() + leader.backpressure.bytes()) as u64;
                *outboxes += leader.outbox.bytes() as u64;
            }
        }
        settings.memory.replace(&mut self.share, share);
        let [memtables, logs, proposals, ..] = settings.memory.bytes();
        memtables + logs + proposals > settings.max_memory_bytes || settings.memory.is_exhausted()
    }

    /// Decides whether a new shard waits for its turn.
    pub(crate) fn add<S: ShardStore>(
        &mut self,
        now_ms: u64,
        shard: &mut Shard<S>,
        settings: &HostSettings,
    ) {
        let bytes = estimate_rows(shard, settings);
        shard.awaits_turn =
            bytes > 0 && shard.state.id != SYSTEM && self.expected_bytes > replay_budget(settings);
        if shard.awaits_turn {
            self.turn_began_ms = Some(now_ms);
        } else {
            self.expected_bytes += bytes;
        }
    }

    /// Lets as many waiting shards replay as fit. Returns whether any still waits.
    pub(crate) fn begin_turns<S: ShardStore>(
        &mut self,
        now_ms: u64,
        shards: &mut BTreeMap<ShardId, Shard<S>>,
        settings: &HostSettings,
        dirty: &mut BTreeSet<ShardId>,
    ) -> bool {
        self.expected_bytes = 0;
        let Some(mut began_ms) = self.turn_began_ms else {
            return false;
        };
        // A leader does not wait for the followers beside it, whose own leaders may be waiting in the same way.
        let mut all = 0;
        let mut led = 0;
        let mut waits = false;
        for is_waiting in [false, true] {
            for shard in shards
                .values_mut()
                .filter(|it| it.awaits_turn == is_waiting && it.state.stopped.is_none())
            {
                let replica = &shard.state.replica;
                let leads = replica.is_leader();
                if is_waiting {
                    let is_overdue = now_ms >= began_ms + MAX_TURN_MS
                        && !settings.memory.is_exhausted()
                        && (replica.leader().is_some() || replica.has_pending_change());
                    let used = if leads { led } else { all };
                    if used > replay_budget(settings) && !is_overdue {
                        waits = true;
                        continue;
                    }
                    (shard.awaits_turn, began_ms) = (false, now_ms);
                    dirty.insert(shard.state.id);
                }
                let bytes = estimate_rows(shard, settings);
                all += bytes;
                led += if leads { bytes } else { 0 };
            }
        }
        self.turn_began_ms = waits.then_some(began_ms);
        waits
    }
}

const fn replay_budget(settings: &HostSettings) -> u64 {
    settings.max_memory_bytes / 3 / settings.hosts
}

/// The memory of a shard's rows once it has applied its log.
fn estimate_rows<S: ShardStore>(shard: &Shard<S>, settings: &HostSettings) -> u64 {
    let store = shard.state.replica.store();
    let unapplied = store.bytes_after(shard.state.applied) * ROWS_PER_ENTRY_BYTE;
    store.row_bytes().0 + unapplied.min(settings.flush_bytes)
}
