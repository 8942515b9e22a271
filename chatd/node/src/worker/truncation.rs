//! Truncates the logs of a worker's shards after their flushes, and keeps what lagging replicas need.
//!
//! A short lag is covered by the entries that every replica keeps. A snapshot transfer pins the log at its
//! snapshot, from a budget of its own, so that the receiver can continue from the log. A pin is released when
//! it exceeds that budget, or when WAL space or memory is short. The transfer then needs another round.

use std::collections::BTreeMap;

use chat_proto::ids::ShardId;
use chatd_core::base::plant;
use logstore::shard::Shard;

use super::state::{FromWorker, MEMORY_PART, Worker};
use crate::message::ToLog;

/// The most of one shard's log that is kept for lagging replicas.
const KEPT_BYTES: u64 = 8 * 1024 * 1024;
/// The most flushed entries that the transfers of one worker pin together, in bytes and as a fraction of
/// the WAL.
const PINNED_BYTES: u64 = 64 * 1024 * 1024;
const PINNED_PART: u64 = 8;
/// Pins give way when less than this fraction of the WAL is free. Requests are slowed from a quarter.
const FREE_PART: u64 = 3;

/// The size of the entries after `position` that segments hold too.
fn flushed_bytes_after(shard: &Shard, position: u64) -> u64 {
    let log = shard.log();
    let unflushed = log.bytes_after(shard.flushed());
    log.bytes_after(position).saturating_sub(unflushed)
}

/// Truncates the log up to `position`, and tells the WAL.
fn truncate(shard: &mut Shard, position: u64, out: &mut Vec<FromWorker>) {
    // The log is empty if it was truncated below the flushed index.
    if let Some(term) = shard.log().term(position) {
        shard.log_mut().compact_to(position, term);
        out.push(FromWorker::Log(ToLog::Compacted {
            key: shard.key(),
            position,
            term,
        }));
    }
}

impl Worker {
    /// The logs that transfers pin now, each with the index after which its entries must stay.
    pub(super) fn pins(&self, now_ms: u64) -> BTreeMap<ShardId, u64> {
        let mut pins = BTreeMap::new();
        for (id, position) in self.outgoing.pins(now_ms) {
            let shard = self.host.store(id).map(|store| store.shard());
            if shard.is_some_and(|it| position < it.flushed() && it.log().term(position).is_some())
            {
                let lowest = pins.entry(id).or_insert(position);
                *lowest = position.min(*lowest);
            }
        }
        let capacity = self.wal_space.capacity();
        if pins.is_empty()
            || self.wal_space.free() < capacity / FREE_PART
            || plant::truncates_pinned_log()
        {
            return BTreeMap::new();
        }
        let settings = self.host.settings();
        let memory_bytes = settings.max_memory_bytes / MEMORY_PART / settings.hosts;
        let most = (capacity / PINNED_PART).min(PINNED_BYTES).min(memory_bytes) / pins.len() as u64;
        pins.retain(|id, position| {
            let store = self.host.store(*id);
            store.is_some_and(|store| flushed_bytes_after(store.shard(), *position) <= most)
        });
        pins
    }

    /// Compacts the log below the flushed index once no other replica needs it. The log is also compacted
    /// when it is too large or too old to keep for an absent replica, which then gets a snapshot.
    pub(super) fn compact(&mut self, now_ms: u64, out: &mut Vec<FromWorker>) {
        let mut pins = self.pins(now_ms);
        if std::mem::take(&mut self.is_memory_short) {
            pins.clear();
        }
        let host = &mut self.host;
        let keeps = self.kept.len().max(1) as u64;
        let most = (self.kept_bytes / keeps).min(KEPT_BYTES);
        let pinning = std::mem::take(&mut self.pinning);
        self.kept.retain(|id| {
            let everywhere = host.min_matched_index(*id);
            let Some(store) = host.store_mut(*id) else {
                return false;
            };
            let shard = store.shard_mut();
            let position = shard.flushed();
            if let Some(&pin) = pins.get(id) {
                // The entries before the pin count as kept ones.
                let before = flushed_bytes_after(shard, 0) - flushed_bytes_after(shard, pin);
                if before > most || (before > 0 && pinning.contains(id)) {
                    truncate(shard, pin, out);
                }
                return true;
            }
            // What is not flushed stays in any case.
            let is_much = |shard: &Shard| flushed_bytes_after(shard, 0) > most;
            // Entries that every replica has need neither be kept in memory nor be loaded by a start.
            if (shard.log().first_position()..position).contains(&everywhere) && is_much(shard) {
                truncate(shard, everywhere, out);
            }
            let may_wait = !is_much(shard) && !pinning.contains(id);
            if everywhere < position && may_wait {
                return true;
            }
            truncate(shard, position, out);
            false
        });
    }
}
