//! Shows a benchmark what the shards ask of the storage engine. The daemon sets no observer.

use std::sync::OnceLock;

use chatd_core::replication::store::{Key, LogEntry, MergePlan, Range, Write};

/// The function that a process has chosen. It gets the number of the shard, on that shard's thread.
pub static OBSERVER: OnceLock<fn(u16, Access<'_>)> = OnceLock::new();

/// A change of a shard, or a read that has succeeded.
#[derive(Clone, Copy, Debug)]
pub enum Access<'a> {
    /// New entries of the log.
    Append(&'a [LogEntry]),
    /// The writes of the entry at a log index.
    Apply(u64, &'a [Write]),
    /// The flush entry at a log index.
    Freeze(u64),
    /// The start of a merge.
    Merge(&'a MergePlan),
    /// A read of rows by their keys.
    Get(&'a [Key]),
    /// A read of a range.
    Range(&'a Range),
    /// A count of the postings in each range.
    Count(&'a [(Key, Key)]),
    /// A page of an inbox's conversations, with the other arguments of `ReadRows::groups`.
    Groups(u64, &'a [u8], Option<(u64, u64)>, usize),
}

pub(crate) fn observe(shard: u16, access: Access<'_>) {
    if let Some(observer) = OBSERVER.get() {
        observer(shard, access);
    }
}
