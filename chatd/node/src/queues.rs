//! The lengths of the queues between a node's state machines, and what a full queue refuses.
//!
//! Sessions and other shards retry, so their messages are refused at thresholds below the length of a
//! worker's queue. Completions, such as a finished commit or read, are never refused. Each queue therefore
//! has space for all completions that can be outstanding at once.

use chatd_core::runtime::{MAX_WARMING, ToHost};

use crate::{
    message::ToWorker,
    worker::{COMMITS_IN_FLIGHT, MERGES_IN_FLIGHT},
};

/// Events of sessions in a worker's queue.
const SESSION_EVENTS: usize = 16 * 1024;
/// Above this messages of shards are dropped, too.
const SHARD_EVENTS: usize = 24 * 1024;
/// The slots for single messages that a worker must always accept: disk full, low memory, shutdown, the
/// result of its one scrub or repair job, and the daemon's queries.
const OTHERS: usize = 64;

/// Pieces of segments that wait to be read for others; one more is asked for again.
const PIECES: usize = 256;

/// The queue lengths and admission thresholds of one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Queues {
    /// The length at which a worker's queue refuses session requests as OVERLOADED.
    pub sessions: usize,
    /// The length at which it drops messages that are resent: cross-shard messages and the WAL writer's
    /// requests.
    pub shards: usize,
    /// The whole length of a worker's queue.
    pub worker: usize,
    /// The length of the WAL writer's queue, which holds all that workers may have in flight.
    pub log: usize,
    /// Of the flusher, and of the queue for snapshot transfers.
    pub flusher: usize,
    /// The length of the preparer's queue: one WAL file and one ballast file.
    pub preparer: usize,
    /// Of the merger.
    pub merger: usize,
    /// Of the readers.
    pub readers: usize,
}

impl Queues {
    /// Of a node with so many workers and shards, the system shard among them.
    #[must_use]
    pub const fn new(workers: usize, shards: usize) -> Self {
        let of_worker = shards.div_ceil(workers);
        Self {
            sessions: SESSION_EVENTS,
            shards: SHARD_EVENTS,
            // Commits and merges that are done, reads that are warm, and of each shard one flush, which is entered, to
            // be tried again, or impossible, a piece of what arrives, and a step of its split.
            worker: SHARD_EVENTS
                + COMMITS_IN_FLIGHT
                + MERGES_IN_FLIGHT
                + MAX_WARMING
                + 3 * of_worker
                + OTHERS,
            // Commits; of each shard the segments of a flush, what it gave free, and that it is stuck or
            // has no leader, its creation or retirement, and a step of its split; files that are prepared.
            log: workers * COMMITS_IN_FLIGHT + 6 * shards + 8,
            // A flush, a memtable to free, what was owed after a loss, and a piece for and from others; of
            // each worker a job of the scrub or of a repair.
            flusher: 4 * shards + PIECES + workers,
            preparer: 2,
            merger: workers * MERGES_IN_FLIGHT,
            readers: workers * MAX_WARMING,
        }
    }

    /// Whether a worker's queue with `waiting` events accepts this message. A refused request returns to
    /// its session, and a message that will be resent is dropped.
    #[must_use]
    pub const fn take(&self, to: &ToWorker, waiting: usize) -> bool {
        match to {
            ToWorker::Host(ToHost::Session(_)) => waiting < self.sessions,
            ToWorker::Host(
                ToHost::Peer { .. }
                | ToHost::Shard(_)
                | ToHost::FlushWanted { .. }
                | ToHost::MemoryShort
                | ToHost::DeclinesLeadership(_)
                | ToHost::Gone { .. }
                | ToHost::Moved { .. }
                | ToHost::Left { .. },
            )
            | ToWorker::Segments(..) => waiting < self.shards,
            ToWorker::Host(_)
            | ToWorker::Persisted(_)
            | ToWorker::Flushed(..)
            | ToWorker::RetryFlush(_)
            | ToWorker::FlushBlocked(..)
            | ToWorker::Repair(..)
            | ToWorker::Written(..)
            | ToWorker::Merge(..)
            | ToWorker::Topology(_)
            | ToWorker::Created(_)
            | ToWorker::Fork(..)
            | ToWorker::Retired(_)
            | ToWorker::Finish => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use chat_proto::ids::ShardId;

    use super::*;

    /// A fixed reserve would be too small for thousands of shards on a few threads.
    #[test]
    fn what_is_owed_finds_a_place_however_many_shards_a_worker_has() {
        for (workers, shards) in [(1, 1), (1, 65), (2, 65), (4, 4_096), (1, 4_096)] {
            let queues = Queues::new(workers, shards);
            let owed = COMMITS_IN_FLIGHT + MAX_WARMING + shards.div_ceil(workers);
            assert!(queues.worker >= queues.shards + owed);
            let full = queues.worker - 1;
            let wanted = ToWorker::Host(ToHost::FlushWanted { shard: ShardId(1) });
            assert!(queues.take(&ToWorker::Persisted(Vec::new()), full));
            assert!(!queues.take(&wanted, full));
            assert!(queues.take(&wanted, queues.sessions));
        }
    }
}
