//! Frees what a shard no longer needs, at once or in steps.

use crate::reads::SegmentReader;
use std::sync::Arc;

/// Memtables and segments that are no longer needed. Dropping them frees memory and removes files, which
/// takes milliseconds, so a latency-sensitive thread passes them to another thread.
pub struct Retired(pub(super) SegmentReader);

impl Retired {
    /// The size of the files that it still holds.
    #[must_use]
    pub fn file_bytes(&self) -> u64 {
        self.0.segments.iter().map(|it| it.meta().file_bytes).sum()
    }

    /// Frees the memtables, and whole files until their size reaches `bytes`. Returns that size. A file that
    /// still has a reader is removed when the reader is done.
    pub fn free_some(&mut self, bytes: u64) -> u64 {
        self.0.frozen.clear();
        let segments = Arc::make_mut(&mut self.0.segments);
        let mut freed = 0;
        while freed < bytes
            && let Some(segment) = segments.pop()
        {
            freed += segment.meta().file_bytes;
        }
        freed
    }
}
