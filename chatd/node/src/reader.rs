//! The jobs that read segments for a worker on other threads: prefetches, and the scans of searches and exports.
//!
//! A prefetch loads the blocks for a read that would block. Its result is discarded, and the worker repeats the read
//! against its current state. It sees segments and frozen memtables, but not later writes. A page that depends on those
//! writes may still be partly uncached, and the worker then blocks for the rest.

use chat_proto::ids::ShardId;
use chatd_core::replication::store::Unreadable;
use chatd_core::runtime::ToHost;
use chatd_core::runtime::dispatch::lookup::Lookup;
use chatd_core::runtime::dispatch::scan::{Newest, Scan};
use logstore::reads::SegmentReader;

use crate::{message::ToWorker, rows::Rows};

/// The cache of one scan. It holds the blocks of shared bodies, which many rows refer to.
const SCAN_CACHE_BYTES: usize = 8 << 20;
/// An export reads most blocks in their order, so one request to the disk fetches many of them.
const EXPORT_READAHEAD_BYTES: u64 = 256 << 10;

/// A job for a reader or a search thread.
pub struct Read {
    /// Whose rows.
    pub shard: ShardId,
    /// As the host numbered it.
    pub ticket: u64,
    /// What is read.
    pub work: Work,
    /// The shard's layers when it was asked for.
    pub segments: SegmentReader,
}

/// The kinds of job.
pub enum Work {
    /// A lookup that is run for what it brings into memory.
    Prefetch(Box<Lookup>),
    /// A scan, with its rows in the active memtable.
    Scan(Box<Scan>, Result<Newest, Unreadable>),
}

impl Read {
    /// Runs the blocking read, and returns the message that tells the worker of its completion.
    #[must_use]
    pub fn run(self) -> (ShardId, ToWorker) {
        let (shard, ticket) = (self.shard, self.ticket);
        let done = match self.work {
            Work::Prefetch(lookup) => {
                lookup.warm(&Rows::new(self.segments.rows()));
                ToHost::Warmed { shard, ticket }
            }
            Work::Scan(scan, newest) => {
                let segments = self.segments.with_own_cache(SCAN_CACHE_BYTES);
                let (older, unexported) = match &*scan {
                    Scan::Search(_) => (segments.clone(), segments),
                    Scan::Cut(page) => {
                        let cut = page.runs();
                        let segments = segments.with_readahead(EXPORT_READAHEAD_BYTES);
                        let above =
                            |after| segments.between(after, cut.through, cut.expired_through);
                        (above(0), above(cut.since))
                    }
                };
                let [older, unexported] = [&older, &unexported].map(|it| Rows::new(it.rows()));
                let scanned = newest.and_then(|it| scan.run(it, &older, &unexported));
                ToHost::Scanned {
                    shard,
                    ticket,
                    scanned,
                }
            }
        };
        // Maps and memtables that only this read still held go before it is told.
        drop(self.segments);
        (shard, ToWorker::Host(done))
    }
}
