//! Records the shard and log index that a host is working on, outside the host, so that a crash report
//! can name them after a panic.

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};

use chat_proto::ids::ShardId;

/// The current shard and log index of a host.
///
/// The host's thread writes it. It is read by that thread while it panics, or by others after it has
/// exited, so relaxed ordering is enough.
#[derive(Debug, Default)]
pub struct PanicContext {
    /// The shard's number plus one, or 0 outside any shard.
    shard: AtomicU32,
    position: AtomicU64,
    served: AtomicBool,
}

/// A value read from a [`PanicContext`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShardPosition {
    /// The shard that is stepped.
    pub shard: ShardId,
    /// The log index being applied, or else the last applied one.
    pub position: u64,
    /// Whether the shard already led before this step, so that the step is not part of start-up.
    pub served: bool,
}

impl PanicContext {
    /// Records that a step of a shard begins.
    pub fn enter(&self, place: ShardPosition) {
        self.shard
            .store(u32::from(place.shard.0) + 1, Ordering::Relaxed);
        self.position.store(place.position, Ordering::Relaxed);
        self.served.store(place.served, Ordering::Relaxed);
    }

    /// Records the log index that is being applied.
    pub fn apply(&self, position: u64) {
        self.position.store(position, Ordering::Relaxed);
    }

    /// Records that the step has ended.
    pub fn leave(&self) {
        self.shard.store(0, Ordering::Relaxed);
    }

    /// The current shard and log index, or `None` outside any shard.
    #[must_use]
    pub fn place(&self) -> Option<ShardPosition> {
        let shard = self.shard.load(Ordering::Relaxed).checked_sub(1)?;
        Some(ShardPosition {
            shard: ShardId(u16::try_from(shard).expect("a shard's number was put in")),
            position: self.position.load(Ordering::Relaxed),
            served: self.served.load(Ordering::Relaxed),
        })
    }
}
