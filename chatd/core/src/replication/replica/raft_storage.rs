//! Adapts a shard's log to the `Storage` trait of the `raft` crate, and converts between their types.

use raft::{
    GetEntriesContext, RaftState, StorageError,
    eraftpb::{self, ConfState, Entry, EntryType, Snapshot},
};

use super::{Committed, Content, Members, membership_batch};
use crate::base::plant::is_planted;
use crate::replication::store::{HardState, LogEntry, RaftLog, ShardStore};

/// Implements `raft::Storage` for a shard's log and members.
pub(super) struct RaftStorage<L>(pub(super) L, pub(super) Members);

impl<L: RaftLog> raft::Storage for RaftStorage<L> {
    fn initial_state(&self) -> raft::Result<RaftState> {
        let HardState { term, vote, commit } = self.0.hard_state();
        let hard_state = eraftpb::HardState {
            term,
            vote,
            commit,
            ..Default::default()
        };
        let mut members = ConfState::default();
        members.set_voters(self.1.voters().iter().map(|it| it.replica).collect());
        members.set_learners(self.1.learners().iter().map(|it| it.replica).collect());
        Ok(RaftState::new(hard_state, members))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _context: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        if low < self.0.first_position() {
            return Err(StorageError::Compacted.into());
        }
        if high > self.0.last_position() + 1 {
            return Err(StorageError::Unavailable.into());
        }
        let max_bytes = max_size.into().unwrap_or(u64::MAX);
        let entries = self.0.entries(low, high, max_bytes);
        Ok(entries.into_iter().map(to_raft).collect())
    }

    fn term(&self, position: u64) -> raft::Result<u64> {
        let error = if position < self.0.first_position() {
            StorageError::Compacted
        } else {
            StorageError::Unavailable
        };
        self.0.term(position).ok_or_else(|| error.into())
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.0.first_position())
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.0.last_position())
    }

    fn snapshot(&self, _position: u64, _to: u64) -> raft::Result<Snapshot> {
        // Snapshots are transferred outside Raft, for the followers that `Replica::behind` reports.
        Err(StorageError::SnapshotTemporarilyUnavailable.into())
    }
}

/// Returns the index of the last membership entry that is not flushed, or 0.
///
/// Raft is safe only while a candidate's configuration is at most one change behind its log. A crash
/// can keep entries and lose the commit index that came with them, so this also raises that index to
/// the second-to-last change. A leader proposes a change only after the previous one is committed.
pub(super) fn recover_commit(store: &mut impl ShardStore) -> u64 {
    let unflushed = (store.flushed() + 1).max(store.first_position())..=store.last_position();
    let is_change = |position: &u64| store.entry(*position).is_some_and(|it| it.kind != 0);
    let mut changes = unflushed.rev().filter(is_change);
    let last = changes.next();
    let commit = changes.next().unwrap_or(0);
    let state = store.hard_state();
    if commit > state.commit && !is_planted!(LeavesTwoChangesUncommitted) {
        store.set_hard_state(HardState { commit, ..state });
    }
    last.unwrap_or(0)
}

/// Converts a log entry to Raft's type. The log stores Raft's entry types as 0, 1 and 2.
pub(super) fn to_raft(entry: LogEntry) -> Entry {
    Entry {
        index: entry.position,
        term: entry.term,
        entry_type: match entry.kind {
            1 => EntryType::EntryConfChange,
            2 => EntryType::EntryConfChangeV2,
            _ => EntryType::EntryNormal,
        },
        data: entry.payload,
        ..Default::default()
    }
}

pub(super) fn log_entry(entry: Entry) -> LogEntry {
    let kind = match entry.get_entry_type() {
        EntryType::EntryNormal => 0,
        EntryType::EntryConfChange => 1,
        EntryType::EntryConfChangeV2 => 2,
    };
    LogEntry {
        position: entry.index,
        term: entry.term,
        kind,
        payload: entry.data,
    }
}

pub(super) fn hard_state(state: &eraftpb::HardState) -> HardState {
    HardState {
        term: state.term,
        vote: state.vote,
        commit: state.commit,
    }
}

/// Classifies a committed entry by its content.
pub(super) fn committed(entry: LogEntry) -> Committed {
    let content = match entry.kind {
        0 if !entry.payload.is_empty() => Content::Commands(entry.payload),
        0 => Content::Nothing,
        2 => membership_batch(&entry.payload).map_or(Content::Unknown, Content::Members),
        _ => Content::Unknown,
    };
    Committed {
        position: entry.position,
        term: entry.term,
        content,
    }
}
