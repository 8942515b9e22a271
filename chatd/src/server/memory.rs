//! Sizes the caches, the memtables and the number of connections for the node's memory. A setting that is given always wins.

use logstore::segment::MapLimits;

use crate::{overload::monitor::memory_budget_bytes, settings::Settings};

const MIB: u64 = 1 << 20;
/// The memory of an idle QUIC session, which is the largest kind, with some room for its buffers.
const CONNECTION_BYTES: u64 = 48 << 10;
/// This many WebSocket sessions fit into the smallest memory limit.
pub(super) const MIN_CONNECTIONS: usize = 10_000;
const MAX_CONNECTIONS: usize = 10_000_000;
/// Linux's default of `vm.max_map_count`.
const DEFAULT_MAP_COUNT: usize = 65_530;

/// The sizes that follow from the memory budget.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Sizes {
    pub(super) block_cache_bytes: usize,
    pub(super) row_cache_bytes: usize,
    pub(super) memtable_bytes: u64,
    pub(super) connections: usize,
}

pub(super) fn sizes(settings: &Settings) -> Sizes {
    let derived = derive(memory_budget_bytes(settings.edge.memory_bytes));
    let (log, edge) = (&settings.log, &settings.edge);
    Sizes {
        block_cache_bytes: log.cache_bytes.unwrap_or(derived.block_cache_bytes),
        row_cache_bytes: log.row_cache_bytes.unwrap_or(derived.row_cache_bytes),
        memtable_bytes: settings
            .shards
            .memory_bytes
            .unwrap_or(derived.memtable_bytes),
        connections: edge.max_connections.unwrap_or(derived.connections),
    }
}

/// Full caches and connections together stay below the share of the budget at which the node sheds load.
fn derive(budget_bytes: u64) -> Sizes {
    let size = |value: u64| usize::try_from(value).unwrap_or(usize::MAX);
    let cache_bytes = size((budget_bytes / 16).clamp(8 * MIB, 4_096 * MIB));
    let connections = budget_bytes / 2 / CONNECTION_BYTES;
    Sizes {
        block_cache_bytes: cache_bytes,
        row_cache_bytes: cache_bytes,
        // Larger memtables need fewer merges, but a start has to replay them.
        memtable_bytes: (budget_bytes / 64).clamp(48 * MIB, 256 * MIB),
        connections: size(connections).clamp(MIN_CONNECTIONS, MAX_CONNECTIONS),
    }
}

/// The number of segments that the kernel lets this process map.
pub(super) fn map_limits() -> MapLimits {
    let text = std::fs::read_to_string("/proc/sys/vm/max_map_count").unwrap_or_default();
    MapLimits::for_map_count(text.trim().parse().unwrap_or(DEFAULT_MAP_COUNT))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sizes_grow_with_the_memory_between_their_limits() {
        let of = |budget_bytes| {
            let sizes = derive(budget_bytes);
            assert_eq!(sizes.block_cache_bytes, sizes.row_cache_bytes);
            (
                sizes.row_cache_bytes >> 20,
                sizes.memtable_bytes >> 20,
                sizes.connections,
            )
        };
        assert_eq!(of(64 * MIB), (8, 48, 10_000));
        assert_eq!(of(12_288 * MIB), (768, 192, 131_072));
        assert_eq!(of(u64::MAX), (4_096, 256, 10_000_000));
    }
}
