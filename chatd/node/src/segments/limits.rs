//! Limits the snapshots that a node receives: their number, bandwidth, memory and disk space. All
//! workers of the node share these counters.

use std::sync::{
    Arc,
    atomic::{AtomicU32, AtomicU64, Ordering::Relaxed},
};

use bytes::Bytes;
use chatd_core::replication::topology::MoveLimits;

/// Unused bandwidth is saved for this long, so that the pauses for verifying a file and between two moves
/// do not lower the average rate.
const BURST_MS: u64 = 500;
/// One transfer needs this much memory to run at full speed.
const MIN_MEMORY_BYTES: u64 = 8 << 20;

/// A node's limits for incoming snapshots, and their current use.
#[derive(Debug)]
pub struct ReceiveLimits {
    transfers: AtomicU32,
    running: AtomicU32,
    bytes_per_second: AtomicU64,
    /// The time up to which the bandwidth is spent, in microseconds.
    spent_until_us: AtomicU64,
    /// The bytes of the pieces that wait for the disk, and the value above which no more are requested.
    held_bytes: AtomicU64,
    memory_bytes: u64,
    /// The free disk space that a snapshot must leave, so that it never stops the node's writes.
    pub(super) reserve_bytes: u64,
}

/// One of the node's concurrent transfers. Dropping it lets another one run.
#[derive(Debug)]
pub(super) struct Permit(Arc<ReceiveLimits>);

impl Drop for Permit {
    fn drop(&mut self) {
        self.0.running.fetch_sub(1, Relaxed);
    }
}

/// A piece that counts in [`ReceiveLimits::held_bytes`] until it is dropped.
struct Held(Bytes, Arc<ReceiveLimits>);

impl AsRef<[u8]> for Held {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.1.held_bytes.fetch_sub(self.0.len() as u64, Relaxed);
    }
}

impl ReceiveLimits {
    pub(crate) fn new(reserve_bytes: u64, memory_bytes: u64) -> Arc<Self> {
        Arc::new(Self {
            transfers: AtomicU32::new(MoveLimits::DEFAULT.moves_per_node),
            running: AtomicU32::new(0),
            bytes_per_second: AtomicU64::new(MoveLimits::DEFAULT.bytes_per_second),
            spent_until_us: AtomicU64::new(0),
            held_bytes: AtomicU64::new(0),
            memory_bytes: memory_bytes.max(MIN_MEMORY_BYTES),
            reserve_bytes,
        })
    }

    /// The memory of the pieces that have arrived and are not written yet.
    #[must_use]
    pub fn held_bytes(&self) -> u64 {
        self.held_bytes.load(Relaxed)
    }

    pub(super) fn has_memory(&self) -> bool {
        self.held_bytes() <= self.memory_bytes
    }

    /// Counts a piece, or drops it beyond twice the memory. Pieces behind a lost one must fit into the memory
    /// itself, so that the lost ones still find room and requests go on.
    pub(super) fn hold(self: &Arc<Self>, piece: Bytes, is_in_order: bool) -> Option<Bytes> {
        let bytes = piece.len() as u64;
        let most = self.memory_bytes * if is_in_order { 2 } else { 1 };
        let add = |held: u64| Some(held + bytes).filter(|it| *it <= most);
        self.held_bytes.try_update(Relaxed, Relaxed, add).ok()?;
        Some(Bytes::from_owner(Held(piece, Arc::clone(self))))
    }

    /// Changes the limits. Transfers that run keep their permits.
    pub(super) fn set(&self, transfers: u32, bytes_per_second: u64) {
        self.transfers.store(transfers.max(1), Relaxed);
        self.bytes_per_second
            .store(bytes_per_second.max(1), Relaxed);
    }

    /// A permit, if one is free or the transfer must not wait for one.
    pub(super) fn permit(self: &Arc<Self>, is_urgent: bool) -> Option<Permit> {
        let most = self.transfers.load(Relaxed);
        let take = |running: u32| (is_urgent || running < most).then_some(running + 1);
        self.running.try_update(Relaxed, Relaxed, take).ok()?;
        Some(Permit(Arc::clone(self)))
    }

    /// Spends bandwidth on a request.
    ///
    /// # Errors
    /// The time at which the next request may leave.
    pub(super) fn spend(&self, now_ms: u64, bytes: u64) -> Result<(), u64> {
        let cost_us = bytes * 1_000_000 / self.bytes_per_second.load(Relaxed);
        let saved_since_us = now_ms.saturating_sub(BURST_MS) * 1_000;
        let spend = |until_us: u64| {
            (until_us <= now_ms * 1_000).then(|| until_us.max(saved_since_us) + cost_us)
        };
        let spent = self.spent_until_us.try_update(Relaxed, Relaxed, spend);
        spent.map(drop).map_err(|until_us| until_us.div_ceil(1_000))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_leave_at_the_set_rate_after_a_short_burst() {
        let limits = ReceiveLimits::new(0, 0);
        limits.set(2, 1_000_000);
        let (mut now_ms, mut bytes) = (60_000, 0);
        while now_ms < 70_000 {
            match limits.spend(now_ms, 1_000) {
                Ok(()) => bytes += 1_000,
                Err(due_ms) => now_ms = due_ms,
            }
        }
        assert_eq!(bytes, 10_000_000 + BURST_MS * 1_000);
    }

    #[test]
    fn a_transfer_waits_for_a_permit_unless_it_is_urgent() {
        let limits = ReceiveLimits::new(0, 0);
        limits.set(2, 1_000_000);
        let mut permits = vec![limits.permit(false), limits.permit(false)];
        assert!(limits.permit(false).is_none());
        permits.push(limits.permit(true));
        assert!(permits.iter().all(Option::is_some));
        permits.pop();
        assert!(limits.permit(false).is_none());
        permits.pop();
        assert!(limits.permit(false).is_some());
    }
}
