//! Derives the number of threads from the cores and the memory budget.

use crate::base::memory_limit::memory_budget_bytes;
use crate::settings::Settings;

/// The memory budget for each pair of a flush thread and a compaction thread. A job builds its indexes in memory.
const BACKGROUND_BYTES: u64 = 1 << 30;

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

fn background_for(shard_threads: usize, budget_bytes: u64) -> u16 {
    let count = (shard_threads as u64 / 2).min(budget_bytes / BACKGROUND_BYTES);
    u16::try_from(count.max(1)).unwrap_or(u16::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_background_threads_follow_the_shard_threads_within_the_memory_budget() {
        let nodes = [(1, 64), (3, 64), (8, 64), (8, 2), (8, 0)];
        let counts = nodes.map(|(threads, gib)| background_for(threads, gib << 30));
        assert_eq!(counts, [1, 1, 4, 2, 1]);
    }
}
