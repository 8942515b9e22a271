//! Pauses a replica that follows or replays its log, whose rows no admission has limited.
//!
//! While memory is full, it applies nothing until its flush has ended. Versions up to 0.1.5 also wrote oversized
//! entries, whose rows cannot be flushed before the entry ends. While memory is short, one shard of the node applies
//! such entries at a time, and none does while the process is near its limit.

use crate::replication::store::ShardStore;
use crate::runtime::replica_state::ReplicaState;
use crate::runtime::replica_state::unfinished::Unfinished;
use crate::runtime::shared::Shared;

/// The memory of a row in a memtable.
const MEMORY_PER_ROW: u64 = 128;
/// An entry is oversized once it has written this multiple of the limit.
const OVERSIZED_FACTOR: usize = 4;

/// Whether a replica that does not serve must apply nothing more until memory is free.
pub(crate) fn lacks_memory<S: ShardStore>(state: &ReplicaState<S>, shared: &Shared) -> bool {
    let settings = &shared.settings;
    if shared.is_memory_full && !state.flushes.is_idle() {
        return true;
    }
    let is_oversized = |it: &&Unfinished| it.rows > OVERSIZED_FACTOR * settings.entry_rows();
    let Some(entry) = state.unfinished.as_ref().filter(is_oversized) else {
        return false;
    };
    if settings.memory.is_exhausted() {
        // The rest of the log is assumed to be like the applied part of this entry.
        let applied_bytes = entry.applied_bytes().max(1);
        let left_bytes = state
            .replica
            .store()
            .bytes_after(state.applied)
            .saturating_sub(applied_bytes);
        let left_rows = left_bytes.saturating_mul(entry.rows as u64) / applied_bytes;
        settings
            .memory
            .report_missing(left_rows.max(1).saturating_mul(MEMORY_PER_ROW));
        return true;
    }
    let [memtables, ..] = settings.memory.bytes();
    memtables > settings.max_memory_bytes / 3
        && !settings.memory.take_turn(state.id, shared.now.mono_ms)
}
