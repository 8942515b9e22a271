//! The storage interface of a host: one shard's Raft log and rows. `chat-node` implements it with
//! `logstore`, and tests with in-memory maps.

use std::ops::RangeInclusive;

use chat_proto::ids::InboxKey;

use super::topology::placement::PlacedReplica;
use crate::base::rules::Rules;

#[cfg(any(test, feature = "memory-store"))]
pub mod memory;

pub use logstore_types::{
    entry::{HardState, LogEntry},
    erase::InboxFloors,
    filter::KeyFilter,
    key::{BodyRef, Direction, Key, Row, Value, Write},
    run::{MergePlan, Run, RunId},
};

/// A bounded read of at most `limit` rows in `from ..= to`. It stops after the row with which the
/// bodies reach `body_bytes`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Range {
    /// The lowest key.
    pub from: Key,
    /// The highest key, inclusive.
    pub to: Key,
    /// The order in which the rows are read.
    pub direction: Direction,
    /// The most rows to read.
    pub limit: usize,
    /// The byte limit for bodies. With 0 the rows come without bodies, and [`usize::MAX`] is no limit.
    pub body_bytes: usize,
}

/// A read that needs the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UncachedRead {
    /// A read of one row.
    Row(Key),
    /// A read of a range of rows.
    Range(Range),
}

/// A conversation of an inbox, with its newest message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupHead {
    /// The conversation: the id of a peer, of the inbox's owner or of a group.
    pub group: u64,
    /// The highest message id of the conversation in this inbox.
    pub order: u64,
}

/// The most frozen memtables that wait to become segments. A further flush waits.
pub const MAX_FROZEN: usize = 2;

/// The error for a row that cannot be read or verified. The caller must never treat the row as absent.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("stored data cannot be read: {0}")]
pub struct Unreadable(pub String);

/// Read access to rows. It is implemented by a [`ShardStore`], by its [cached view](CachedRead), and by the
/// view of its segments that reader threads use.
pub trait ReadRows {
    /// Reads a row.
    ///
    /// # Errors
    /// [`Unreadable`] if it may exist but cannot be verified.
    fn get(&self, key: &Key) -> Result<Option<Row>, Unreadable>;

    /// Reads rows in order.
    ///
    /// # Errors
    /// [`Unreadable`] if one may exist but cannot be verified.
    fn range(&self, range: &Range) -> Result<Vec<(Key, Row)>, Unreadable>;

    /// Counts the rows of a posting family in `from ..= to` without reading them.
    ///
    /// # Errors
    /// [`Unreadable`] if one may exist but cannot be verified.
    fn count(&self, from: &Key, to: &Key) -> Result<u64, Unreadable>;

    /// Reads the rows of `keys`, in their order. If the bodies exceed `body_bytes`, the result may
    /// cover only some leading keys, and always at least one. A store with several runs visits each
    /// run once for all keys.
    ///
    /// # Errors
    /// [`Unreadable`] if one may exist but cannot be verified.
    fn get_many(&self, keys: &[Key], body_bytes: usize) -> Result<Vec<Option<Row>>, Unreadable> {
        let mut rows = Vec::with_capacity(keys.len());
        let mut bytes = 0;
        for key in keys {
            let row = self.get(key)?;
            let body = row.as_ref().and_then(|row| row.body.as_ref());
            bytes += body.map_or(0, |body| body.len());
            rows.push(row);
            if bytes > body_bytes {
                break;
            }
        }
        Ok(rows)
    }

    /// [`count`](Self::count) for each of `ranges`. A store with several runs visits each run once.
    ///
    /// # Errors
    /// [`Unreadable`] if a row may exist but cannot be verified.
    fn count_many(&self, ranges: &[(Key, Key)]) -> Result<Vec<u64>, Unreadable> {
        let counts = ranges.iter().map(|(from, to)| self.count(from, to));
        counts.collect()
    }

    /// Lists the conversations of an inbox over its posting `families`, newest first. The list starts below `before`,
    /// which is a pair of `order` and `group`.
    ///
    /// # Errors
    /// [`Unreadable`] if one may exist but cannot be verified.
    fn groups(
        &self,
        inbox: InboxKey,
        families: &[u8],
        before: Option<(u64, u64)>,
        limit: usize,
    ) -> Result<Vec<GroupHead>, Unreadable>;
}

/// A view of the rows that never blocks on the disk. A read of uncached data returns [`Unreadable`],
/// and the view remembers that.
pub trait CachedRead: ReadRows {
    /// Whether any read met uncached data. If so, all results must be discarded.
    fn missed_cache(&self) -> bool;
}

/// A shard's Raft log, including entries that are not yet synced. The replica itself waits for the
/// sync.
pub trait RaftLog {
    /// The latest hard state. Its `commit` covers everything in segments, even if a lower value was
    /// written.
    fn hard_state(&self) -> HardState;

    /// The voters that hold until the shard has a `Placement` row. A replica that joins later has none.
    fn voters(&self) -> &[PlacedReplica];

    /// The index of the log's first entry, or of its next one if it is empty.
    fn first_position(&self) -> u64;

    /// The index of the log's last entry, or one before the first if the log is empty.
    fn last_position(&self) -> u64;

    /// The term of the entry at a log index, which may be the one before the first.
    fn term(&self, position: u64) -> Option<u64>;

    /// The entry at a log index, if it is in the log.
    fn entry(&self, position: u64) -> Option<LogEntry>;

    /// The payload bytes of the entries after `position`.
    fn bytes_after(&self, position: u64) -> u64;

    /// Returns entries from `from .. to`, all of which must be in the log: the first, and as many more as stay within
    /// `max_bytes` of payload.
    fn entries(&self, from: u64, to: u64, max_bytes: u64) -> Vec<LogEntry>;
}

/// One shard's Raft log and state on this node.
pub trait ShardStore: RaftLog + ReadRows {
    /// The view of the rows that never blocks on the disk.
    type CachedRead<'a>: CachedRead
    where
        Self: 'a;

    /// Returns a view for one read that must not block. With cached data it costs about as much as a
    /// plain read.
    fn cached(&self) -> Self::CachedRead<'_>;

    /// Makes entries readable. An entry at an existing index truncates the log from there.
    fn append(&mut self, entries: &[LogEntry]);

    /// Records the hard state, which goes to the disk with the same write as the entries.
    fn set_hard_state(&mut self, state: HardState);

    /// Applies the writes of the entry at `position`, and of earlier entries that are not applied yet. Of two writes to
    /// one row, the later counts. The log index never falls, and a long entry comes in several calls.
    fn apply(&mut self, position: u64, writes: Vec<Write>);

    /// The highest log index that is in segments. After a restart, applying resumes after it.
    fn flushed(&self) -> u64;

    /// Freezes the memtable up to `position - 1`, to be written as segments. Repeating an earlier
    /// freeze changes nothing and returns true. Returns false if two frozen memtables already wait.
    /// `rules` are those of the entry at `position`, and decide the format.
    fn freeze(&mut self, position: u64, rules: Rules) -> bool;

    /// The runs that may hold a row about a message with an id in one of the ranges, oldest first.
    fn runs_about(&self, ids: &[RangeInclusive<u64>]) -> Vec<RunId>;

    /// The runs that hold the flushed state, oldest first.
    fn runs(&self) -> Vec<Run>;

    /// Hides the events and postings of the runs up to this log index from all reads.
    fn hide_through(&mut self, position: u64);

    /// Deletes the rows that inboxes had when the memtable was frozen at these log indexes.
    fn hide_inboxes(&mut self, tombstones: InboxFloors);

    /// Hides all rows that the filter does not keep.
    fn show_only(&mut self, filter: KeyFilter);

    /// Bytes applied since the last freeze.
    fn unflushed_bytes(&self) -> u64;

    /// Bytes of memory that one more flush would free, of rows and of entries up to `applied`.
    fn held_bytes(&self, applied: u64) -> u64;

    /// The memory of all memtables without the log's entries, and that of cached rows.
    fn row_bytes(&self) -> (u64, u64) {
        (self.unflushed_bytes(), 0)
    }

    /// Bytes of the log that no segment holds yet.
    fn log_bytes(&self) -> u64;
}
