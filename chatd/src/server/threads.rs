//! Derives the number of threads from the cores and the memory budget.

use crate::base::memory_limit::memory_budget_bytes;
use crate::settings::Settings;

/// The memory budget for each pair of a flush thread and a compaction thread. A job builds its indexes in memory.
const BACKGROUND_BYTES: u64 = 1 << 30;
const MAX_BACKGROUND: u64 = 8;
/// The memory budget for each QUIC endpoint of an address, whose buffers take up to 27 MiB.
const ENDPOINT_BYTES: u64 = 512 << 20;
const MAX_ENDPOINTS: u64 = 8;

/// The number of shard threads.
pub(super) fn shards(settings: &Settings) -> usize {
    match settings.shards.threads {
        // Sockets need cores too: see docs/decisions/0008.
        0 => std::thread::available_parallelism().map_or(1, |cores| (cores.get() / 2).max(1)),
        threads => threads,
    }
}

/// The number of flush threads, and of compaction threads.
pub(super) fn background(settings: &Settings) -> u16 {
    background_for(
        shards(settings),
        memory_budget_bytes(settings.edge.memory_bytes),
    )
}

/// The number of QUIC endpoints of an address, on a node with so many socket threads.
pub(super) fn quic_endpoints(settings: &Settings, workers: usize) -> u8 {
    let count =
        (workers as u64).min(memory_budget_bytes(settings.edge.memory_bytes) / ENDPOINT_BYTES);
    u8::try_from(count.clamp(1, MAX_ENDPOINTS)).unwrap_or(1)
}

fn background_for(shard_threads: usize, budget_bytes: u64) -> u16 {
    let count = (shard_threads as u64 / 2).min(budget_bytes / BACKGROUND_BYTES);
    u16::try_from(count.clamp(1, MAX_BACKGROUND)).unwrap_or(u16::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_background_threads_follow_the_shard_threads_within_the_memory_budget() {
        let nodes = [(1, 64), (3, 64), (8, 64), (8, 2), (8, 0), (32, 64)];
        let counts = nodes.map(|(threads, gib)| background_for(threads, gib << 30));
        assert_eq!(counts, [1, 1, 4, 2, 1, 8]);
    }
}
