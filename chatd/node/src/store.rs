//! Implements the core's storage traits for one shard on top of `logstore`.
//!
//! Entries are readable after `append`, but not yet durable. The host reports them to Raft as persisted
//! only after the WAL thread has synced them.

use std::ops::RangeInclusive;

use chat_proto::ids::{InboxKey, ShardId};
use chatd_core::base::rules::Rules;
use chatd_core::replication::store::{
    GroupHead, HardState, Key, LogEntry, RaftLog, Range, ReadRows, Row, Run, RunId, ShardStore,
    Unreadable, Write,
};
use chatd_core::replication::topology::placement::PlacedReplica;
use chatd_core::shard::redaction;
use logstore::{log_index::LogIndex, segment::Format, shard::Shard};

use crate::observer::{Access, observe};
use crate::rows::{RowReads, Rows};

/// The format that a flush or a merge writes, as its log entry has decided.
pub(crate) fn segment_format(is_format_2: bool) -> Format {
    if is_format_2 {
        Format::V2(redaction::subject)
    } else {
        Format::V1
    }
}

/// The log and state of one local replica, with the shard's initial voters.
pub struct RaftStore {
    shard: Shard,
    voters: Vec<PlacedReplica>,
    applies: fn(ShardId, u64),
    reads: RowReads,
}

impl RaftStore {
    /// Joins them. `applies` hears of each position before its rows are written.
    #[must_use]
    pub fn new(shard: Shard, voters: Vec<PlacedReplica>, applies: fn(ShardId, u64)) -> Self {
        Self {
            reads: RowReads::new(shard.key().shard),
            shard,
            voters,
            applies,
        }
    }

    /// The engine's shard, for flushes and walks.
    #[must_use]
    pub fn shard(&self) -> &Shard {
        &self.shard
    }

    /// The engine's shard, to install what a flush wrote.
    pub fn shard_mut(&mut self) -> &mut Shard {
        &mut self.shard
    }

    /// The engine's shard, to retire it.
    #[must_use]
    pub fn into_shard(self) -> Shard {
        self.shard
    }

    /// How many rows of a family were read through this store, from any layer or cache.
    #[must_use]
    pub fn row_reads(&self, family: u8) -> u64 {
        self.reads.of(family).get()
    }

    fn rows(&self) -> Rows<'_> {
        Rows::counted(self.shard.rows(), &self.reads)
    }

    fn log(&self) -> &LogIndex {
        self.shard.log()
    }
}

impl ReadRows for RaftStore {
    fn get(&self, key: &Key) -> Result<Option<Row>, Unreadable> {
        self.rows().get(key)
    }

    fn range(&self, range: &Range) -> Result<Vec<(Key, Row)>, Unreadable> {
        self.rows().range(range)
    }

    fn count(&self, from: &Key, to: &Key) -> Result<u64, Unreadable> {
        self.rows().count(from, to)
    }

    fn get_many(&self, keys: &[Key], body_bytes: usize) -> Result<Vec<Option<Row>>, Unreadable> {
        self.rows().get_many(keys, body_bytes)
    }

    fn count_many(&self, ranges: &[(Key, Key)]) -> Result<Vec<u64>, Unreadable> {
        self.rows().count_many(ranges)
    }

    fn groups(
        &self,
        inbox: InboxKey,
        families: &[u8],
        before: Option<(u64, u64)>,
        limit: usize,
    ) -> Result<Vec<GroupHead>, Unreadable> {
        self.rows().groups(inbox, families, before, limit)
    }
}

impl ShardStore for RaftStore {
    type CachedRead<'a> = Rows<'a>;

    fn cached(&self) -> Rows<'_> {
        Rows::counted(self.shard.at_hand(), &self.reads)
    }

    fn append(&mut self, entries: &[LogEntry]) {
        observe(self.shard.key().shard, Access::Append(entries));
        self.shard
            .log_mut()
            .append(entries.iter().cloned())
            .expect("Raft appends without gaps, behind its commit");
    }

    fn set_hard_state(&mut self, state: HardState) {
        self.shard.log_mut().set_hard_state(state);
    }

    fn apply(&mut self, position: u64, writes: Vec<Write>) {
        (self.applies)(ShardId(self.shard.key().shard), position);
        assert!(
            position > self.shard.flushed(),
            "what segments hold is applied again"
        );
        assert!(
            position <= self.last_position(),
            "what is in no log is applied"
        );
        observe(self.shard.key().shard, Access::Apply(position, &writes));
        self.shard.apply(position, writes);
    }

    fn flushed(&self) -> u64 {
        self.shard.flushed()
    }

    fn freeze(&mut self, position: u64, rules: Rules) -> bool {
        let format = segment_format(rules.writes_segment_format_2());
        let is_frozen = self.shard.freeze_in(position, format);
        if is_frozen {
            observe(self.shard.key().shard, Access::Freeze(position));
        }
        is_frozen
    }

    fn runs_about(&self, ids: &[RangeInclusive<u64>]) -> Vec<RunId> {
        self.shard.runs_about(ids)
    }

    fn runs(&self) -> Vec<Run> {
        self.shard.runs()
    }

    fn hide_through(&mut self, position: u64) {
        self.shard.hide_through(position);
    }

    fn hide_inboxes(&mut self, tombstones: chatd_core::replication::store::InboxFloors) {
        self.shard.hide_inboxes(tombstones);
    }

    fn show_only(&mut self, filter: chatd_core::replication::store::KeyFilter) {
        self.shard.show_only(filter);
    }

    fn unflushed_bytes(&self) -> u64 {
        self.shard.memtable_bytes()
    }

    fn held_bytes(&self, applied: u64) -> u64 {
        self.shard.held_bytes(applied)
    }

    fn row_bytes(&self) -> (u64, u64) {
        (
            self.shard.unflushed_row_bytes(),
            self.shard.cached_row_bytes(),
        )
    }

    fn log_bytes(&self) -> u64 {
        self.log().bytes()
    }
}

impl RaftLog for RaftStore {
    fn hard_state(&self) -> HardState {
        let HardState { term, vote, commit } = self.log().hard_state();
        // Segments hold only what was committed, whatever the hard state says.
        let commit = commit
            .max(self.log().compacted().0)
            .max(self.shard.flushed());
        HardState { term, vote, commit }
    }

    fn voters(&self) -> &[PlacedReplica] {
        &self.voters
    }

    fn first_position(&self) -> u64 {
        self.log().first_position()
    }

    fn last_position(&self) -> u64 {
        self.log().last_position()
    }

    fn term(&self, position: u64) -> Option<u64> {
        self.log().term(position)
    }

    fn entry(&self, position: u64) -> Option<LogEntry> {
        self.log().entry(position)
    }

    fn bytes_after(&self, position: u64) -> u64 {
        self.log().bytes_after(position)
    }

    fn entries(&self, from: u64, to: u64, max_bytes: u64) -> Vec<LogEntry> {
        self.log().entries(from, to, max_bytes)
    }
}

#[cfg(test)]
mod tests;
