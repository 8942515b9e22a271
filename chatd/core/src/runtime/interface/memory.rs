//! The memory that the hosts of a node use together.

use std::sync::{
    Mutex, PoisonError,
    atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
};

use chat_proto::ids::ShardId;

/// For how long a shard keeps its turn after its last step, so that its flush can free the memory.
const TURN_MS: u64 = 5_000;

/// The bytes of each part, in the order of [`MemoryUse::PARTS`].
pub(crate) type Parts = [u64; MemoryUse::PARTS.len()];

/// The memory that a node's hosts use, by part. Each host adds its share on every tick.
#[derive(Debug, Default)]
pub struct MemoryUse {
    parts: [AtomicU64; Self::PARTS.len()],
    is_exhausted: AtomicBool,
    /// The shard that may apply an oversized entry while memory is short, and until when.
    turn: Mutex<Option<(ShardId, u64)>>,
    missing_bytes: AtomicU64,
}

impl MemoryUse {
    /// The names of the parts.
    pub const PARTS: [&str; 5] = ["memtables", "logs", "proposals", "outboxes", "row_cache"];

    /// The bytes of each part.
    #[must_use]
    pub fn bytes(&self) -> Parts {
        self.parts.each_ref().map(|it| it.load(Relaxed))
    }

    /// Records whether the process is about to reach the memory limit at which it would be killed.
    pub fn set_exhausted(&self, is_exhausted: bool) {
        self.is_exhausted.store(is_exhausted, Relaxed);
        if !is_exhausted {
            self.missing_bytes.store(0, Relaxed);
        }
    }

    /// Whether the process is about to reach the memory limit at which it would be killed.
    #[must_use]
    pub fn is_exhausted(&self) -> bool {
        self.is_exhausted.load(Relaxed)
    }

    /// The further memory that a shard needs for its oversized entries, while it waits for that.
    #[must_use]
    pub fn missing_bytes(&self) -> Option<u64> {
        Some(self.missing_bytes.load(Relaxed)).filter(|it| *it > 0)
    }

    pub(crate) fn report_missing(&self, bytes: u64) {
        self.missing_bytes.fetch_max(bytes, Relaxed);
    }

    /// Takes or renews the turn, unless another shard of the node has it.
    pub(crate) fn take_turn(&self, shard: ShardId, now_ms: u64) -> bool {
        let mut turn = self.turn.lock().unwrap_or_else(PoisonError::into_inner);
        let is_free = turn.is_none_or(|(holder, until_ms)| holder == shard || now_ms >= until_ms);
        if is_free {
            *turn = Some((shard, now_ms + TURN_MS));
        }
        is_free
    }

    /// Replaces one host's share.
    pub(crate) fn replace(&self, share: &mut Parts, new: Parts) {
        for ((part, old), new) in self.parts.iter().zip(share).zip(new) {
            part.fetch_add(new.wrapping_sub(std::mem::replace(old, new)), Relaxed);
        }
    }
}
