//! Divides the node's memory among the parts that grow. A setting that is given wins, if the limit allows it.

use std::io;

use anyhow::{Result, ensure};
use logstore::{engine::OutOfMemory, segment::MapLimits};

use crate::base::memory_limit::{self, memory_budget_bytes};
use crate::http::api::MIN_POOL_BYTES;
use crate::settings::Settings;

const MIB: u64 = 1 << 20;
/// The memory of an idle QUIC session, which is the largest kind, with some room for its buffers.
const CONNECTION_BYTES: u64 = 48 << 10;
/// This many WebSocket sessions fit into the smallest memory limit.
pub(super) const MIN_CONNECTIONS: usize = 10_000;
const MAX_CONNECTIONS: usize = 10_000_000;
/// Linux's default of `vm.max_map_count`.
const DEFAULT_MAP_COUNT: usize = 65_530;
/// The smallest memory limit is the first of these, and the second for each shard.
const BASE_BYTES: u64 = 96 * MIB;
const SHARD_BYTES: u64 = 160 << 10;
/// A split cannot be undone, so it asks for what a shard takes under load. That makes 1 GiB with 1,024 shards.
const LOADED_SHARD_BYTES: u64 = 928 << 10;
/// With less than this for each shard, flushes write tiny segments.
const MEMTABLE_BYTES_PER_SHARD: u64 = 256 << 10;
/// With more than this, a start replays more, and merges save little.
const MAX_MEMTABLE_BYTES_PER_SHARD: u64 = 4 * MIB;
/// The memory of a slot in a shard's cache of the rows that most commands read.
const SLOT_BYTES: u64 = 96;
/// The most slots of one shard.
const MAX_SLOTS: u64 = 4_096;
/// Fewer shards than this hold the same users, so they share the memtables and the slots of this many.
const MIN_SIZED_SHARDS: u64 = 64;
/// The entries that a start loads may take this percentage of the limit.
const RECOVERY_PERCENT: u64 = 60;

/// The sizes that follow from the node's memory.
#[derive(Debug)]
pub(super) struct Sizes {
    pub(super) block_cache_bytes: usize,
    pub(super) row_cache_bytes: usize,
    pub(super) cache_slots: usize,
    /// Beyond this, shards are flushed.
    pub(super) memtable_bytes: u64,
    /// Beyond this, writes are refused.
    pub(super) max_unflushed_bytes: u64,
    pub(super) recovery_bytes: u64,
    pub(super) outbound_bytes: usize,
    /// For the bodies of the server API's requests, and as much again for each pool of its work.
    pub(super) api_bytes: usize,
    /// For what waits for the shard threads.
    pub(super) queue_bytes: usize,
    /// For what waits to be sent to other nodes.
    pub(super) peer_bytes: usize,
    pub(super) connections: usize,
}

/// The memory that a node has.
#[derive(Clone, Copy)]
struct Memory {
    /// The process is killed above this.
    limit: u64,
    /// Load is refused by shares of this.
    budget: u64,
    /// Caches and memtables take shares of this.
    target: u64,
}

impl Memory {
    fn of(settings: &Settings) -> Self {
        let (given, request) = (
            settings.edge.memory_bytes,
            settings.edge.memory_request_bytes,
        );
        let budget = memory_budget_bytes(given);
        let has_only_request = given == 0 && request > 0 && !memory_limit::is_limited();
        Self {
            limit: memory_limit::bytes().unwrap_or(u64::MAX),
            budget,
            target: if has_only_request {
                budget.min(request / 4 * 3)
            } else {
                budget
            },
        }
    }
}

pub(super) fn sizes(settings: &Settings, shards: u16) -> Sizes {
    derive(settings, Memory::of(settings), shards.into())
}

/// Full caches and connections together stay below the share of the budget at which the node sheds load.
fn derive(
    settings: &Settings,
    Memory {
        limit,
        budget,
        target,
    }: Memory,
    shards: u64,
) -> Sizes {
    let size = |value: u64| usize::try_from(value).unwrap_or(usize::MAX);
    let (log, edge) = (&settings.log, &settings.edge);
    let cache_bytes = size((target / 16).clamp(8 * MIB, 4_096 * MIB));
    let (shards, sized) = (shards.max(1), shards.max(MIN_SIZED_SHARDS));
    // Larger memtables need fewer merges, but a start has to replay them.
    let wanted = (target / 64)
        .max((shards * MEMTABLE_BYTES_PER_SHARD).max(48 * MIB))
        .min((sized * MAX_MEMTABLE_BYTES_PER_SHARD).min(1_024 * MIB));
    let memtable_bytes = settings
        .shards
        .memory_bytes
        .unwrap_or(wanted.min((target / 8).max(8 * MIB)))
        .min(limit / 6);
    let connections = size(budget / 2 / CONNECTION_BYTES).clamp(MIN_CONNECTIONS, MAX_CONNECTIONS);
    Sizes {
        block_cache_bytes: log.cache_bytes.unwrap_or(cache_bytes),
        row_cache_bytes: log.row_cache_bytes.unwrap_or(cache_bytes),
        cache_slots: 1
            << (target / 32 / shards / SLOT_BYTES)
                .clamp(64, MAX_SLOTS * sized / shards)
                .ilog2(),
        memtable_bytes,
        max_unflushed_bytes: (budget / 2).max(3 * memtable_bytes).min(limit / 2),
        recovery_bytes: limit / 100 * RECOVERY_PERCENT,
        outbound_bytes: edge.outbound_total_bytes.min(size(limit / 6)),
        api_bytes: size((budget / 16).clamp(MIN_POOL_BYTES, 2_048 * MIB)),
        queue_bytes: size(budget / 16),
        peer_bytes: size(budget / 6),
        connections: edge.max_connections.unwrap_or(connections),
    }
}

/// The webhook requests that a node may have in flight beyond each endpoint's usual number. They take about a
/// sixteenth of the memory budget with long messages, and at most a sixteenth of the file descriptors.
pub(super) fn webhook_requests(settings: &Settings) -> usize {
    let descriptors = crate::base::file_descriptors::raise_limit().unwrap_or(u64::MAX);
    let requests = (Memory::of(settings).budget / (128 << 10)).min(descriptors) / 16;
    usize::try_from(requests.min(1 << 20)).unwrap_or(0)
}

/// Refuses a memory limit in which a node with so many shards cannot work. The default is that of this process.
pub(super) fn check(settings: &Settings, shards: u16, limit: Option<u64>) -> Result<()> {
    let needed = fixed_bytes(settings) + u64::from(shards) * SHARD_BYTES;
    require(settings, shards, needed, limit)
}

/// The memory limit that a split to so many shards needs.
pub(super) fn split_bytes(settings: &Settings, shards: u16) -> u64 {
    fixed_bytes(settings) + u64::from(shards) * LOADED_SHARD_BYTES
}

/// Refuses a split for which this process has too little memory.
pub(super) fn check_split(settings: &Settings, shards: u16) -> Result<()> {
    require(settings, shards, split_bytes(settings, shards), None)
}

fn fixed_bytes(settings: &Settings) -> u64 {
    let caches = [settings.log.cache_bytes, settings.log.row_cache_bytes];
    let caches = caches.iter().flatten().sum::<usize>() as u64;
    BASE_BYTES + caches + caches / 2
}

fn require(settings: &Settings, shards: u16, needed: u64, limit: Option<u64>) -> Result<()> {
    let (limit, with) = (
        limit.unwrap_or(Memory::of(settings).limit),
        if fixed_bytes(settings) > BASE_BYTES {
            " and these values of `log.cache_bytes` and `log.row_cache_bytes`"
        } else {
            ""
        },
    );
    ensure!(
        limit >= needed,
        "the memory limit is {} MiB, but with {shards} shards{with} a node needs at least {} MiB: raise the limit",
        limit / MIB,
        needed.div_ceil(MIB)
    );
    Ok(())
}

/// Adds the limit that a start needs to an error, if the WAL does not fit into this one.
pub(super) fn explain(error: anyhow::Error) -> anyhow::Error {
    let mut causes = error
        .chain()
        .filter_map(|it| it.downcast_ref::<io::Error>()?.get_ref());
    let Some(short) = causes.find_map(|it| it.downcast_ref::<OutOfMemory>()) else {
        return error;
    };
    anyhow::anyhow!(
        "replaying its WAL needs a memory limit of at least {} MiB: start the node once with that limit, which flushes the WAL, and then lower it again",
        (short.needed_bytes * 100 / RECOVERY_PERCENT).div_ceil(MIB) + 1
    )
}

/// The number of segments that the kernel lets this process map.
pub(super) fn map_limits() -> MapLimits {
    let text = std::fs::read_to_string("/proc/sys/vm/max_map_count").unwrap_or_default();
    MapLimits::for_map_count(text.trim().parse().unwrap_or(DEFAULT_MAP_COUNT))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(budget: u64, target: u64, shards: u64) -> Sizes {
        let settings = crate::settings::load_partial(&crate::settings::Sources::default()).unwrap();
        derive(
            &settings,
            Memory {
                limit: budget.saturating_add(budget / 3),
                budget,
                target,
            },
            shards,
        )
    }

    #[test]
    fn the_sizes_grow_with_the_memory_between_their_limits() {
        let of = |budget, shards| {
            let sizes = of(budget, budget, shards);
            assert_eq!(sizes.block_cache_bytes, sizes.row_cache_bytes);
            (
                sizes.row_cache_bytes >> 20,
                sizes.memtable_bytes >> 20,
                sizes.connections,
            )
        };
        assert_eq!(of(64 * MIB, 64), (8, 8, 10_000));
        assert_eq!(of(768 * MIB, 64), (48, 48, 10_000));
        assert_eq!(of(768 * MIB, 1_024), (48, 96, 10_000));
        assert_eq!(of(12_288 * MIB, 64), (768, 192, 131_072));
        assert_eq!(of(u64::MAX, 64), (4_096, 256, 10_000_000));
        let memtables = [1, 8, 171, 1_024].map(|shards| of(u64::MAX, shards).1);
        assert_eq!(memtables, [256, 256, 684, 1_024]);
    }

    #[test]
    fn four_shards_get_the_memtables_and_the_slots_of_64() {
        for budget in [192 * MIB, 768 * MIB, 12_288 * MIB] {
            let [few, many] = [4, 64].map(|shards| of(budget, budget, shards));
            assert_eq!(few.memtable_bytes, many.memtable_bytes);
            assert_eq!(4 * few.cache_slots, 64 * many.cache_slots);
        }
    }

    #[test]
    fn a_request_shrinks_the_caches_and_nothing_that_refuses_load() {
        let [without, with] = [12_288, 384].map(|target| of(12_288 * MIB, target * MIB, 64));
        assert_eq!(
            (with.block_cache_bytes >> 20, with.memtable_bytes >> 20),
            (24, 48)
        );
        let refusing = |it: Sizes| {
            (
                it.max_unflushed_bytes,
                it.outbound_bytes,
                it.api_bytes,
                it.queue_bytes,
                it.peer_bytes,
                it.connections,
            )
        };
        assert_eq!(refusing(with), refusing(without));
    }
}
