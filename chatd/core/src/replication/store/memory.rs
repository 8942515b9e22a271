//! An in-memory shard store for tests.
//!
//! It loses the same data as the store on disk. [`MemoryStore::restarted`] discards the entries that
//! [`MemoryStore::persist`] has not covered, and the rows that [`MemoryStore::flush_done`] has not.
//!
//! Known limits: every row stays in memory, the log is never compacted, and there are no snapshots. It
//! reports no runs, so nothing is merged or expires.

mod cached;

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet, VecDeque},
};

use bytes::Bytes;
use chat_proto::ids::{InboxKey, ReplicaId};

use super::{
    Direction, GroupHead, HardState, InboxFloors, Key, KeyFilter, LogEntry, MAX_FROZEN, RaftLog,
    Range, ReadRows, Row, Run, ShardStore, Unreadable, Write,
};
use crate::replication::topology::placement::PlacedReplica;

pub use cached::MemoryCachedRead;

/// One shard's log and rows in memory. The log starts at index 1.
#[derive(Clone, Debug, Default)]
pub struct MemoryStore {
    voters: Vec<PlacedReplica>,
    log: Vec<LogEntry>,
    hard_state: HardState,
    /// The part of the log that is durable.
    synced: Vec<LogEntry>,
    synced_hard_state: HardState,
    rows: BTreeMap<Key, Row>,
    filter: Option<KeyFilter>,
    applied: u64,
    last_written: Vec<Key>,
    frozen: VecDeque<(u64, BTreeMap<Key, Row>)>,
    segments: BTreeMap<Key, Row>,
    flushed: u64,
    unflushed_bytes: u64,
    log_bytes: u64,
    unreadable: Option<Key>,
    /// The inboxes that count as uncached until a blocking read touches them.
    cold: RefCell<BTreeSet<InboxKey>>,
}

impl MemoryStore {
    /// An empty shard whose only voter is this replica.
    #[must_use]
    pub fn new(voter: ReplicaId) -> Self {
        Self::with_voters(&[voter])
    }

    /// An empty shard with these voters.
    #[must_use]
    pub fn with_voters(voters: &[ReplicaId]) -> Self {
        let placed = |voter: &ReplicaId| PlacedReplica {
            replica: voter.0,
            node: voter.0,
        };
        Self {
            voters: voters.iter().map(placed).collect(),
            ..Self::default()
        }
    }

    /// Makes these entries and this hard state durable, so that they survive a restart.
    pub fn persist(&mut self, entries: &[LogEntry], hard_state: Option<HardState>) {
        if let Some(first) = entries.first() {
            let before = first.position.saturating_sub(1);
            self.synced
                .truncate(usize::try_from(before).unwrap_or(usize::MAX));
            self.synced.extend_from_slice(entries);
        }
        if let Some(hard_state) = hard_state {
            self.synced_hard_state = hard_state;
        }
    }

    /// Completes the flush of the oldest frozen memtable. Returns false if there is none.
    pub fn flush_done(&mut self) -> bool {
        let Some((position, rows)) = self.frozen.pop_front() else {
            return false;
        };
        self.segments = rows;
        self.flushed = position - 1;
        self.count_log();
        true
    }

    fn count_log(&mut self) {
        let newer = self.log.iter().rev();
        let newer = newer.take_while(|entry| entry.position > self.flushed);
        self.log_bytes = newer.map(|entry| entry.payload.len() as u64).sum();
    }

    /// Returns the store as a new process finds it: the entries and the hard state that were persisted, and the rows
    /// that were flushed. Applying resumes after [`ShardStore::flushed`].
    #[must_use]
    pub fn restarted(mut self) -> Self {
        self.log.clone_from(&self.synced);
        self.hard_state = self.synced_hard_state;
        // Segments hold only what was committed, which the hard state may not say yet.
        self.hard_state.commit = self.hard_state.commit.max(self.flushed);
        self.rows = self.segments.clone();
        self.filter = None;
        self.applied = self.flushed;
        self.frozen.clear();
        self.unflushed_bytes = 0;
        self.count_log();
        self
    }

    /// Removes all postings, as retention does.
    pub fn drop_postings(&mut self) {
        let is_kept = |key: &Key| key.shape() != logstore_types::key::Shape::Posting;
        self.rows.retain(|key, _| is_kept(key));
    }

    /// Makes one row unreadable, as a corrupt block does. `None` repairs it.
    pub fn damage(&mut self, key: Option<Key>) {
        self.unreadable = key;
    }

    /// Evicts an inbox from the simulated cache, until a blocking read loads it again.
    pub fn cool(&self, inbox: InboxKey) {
        self.cold.borrow_mut().insert(inbox);
    }

    /// Whether a read of an inbox would have to wait.
    #[must_use]
    pub fn is_cold(&self, inbox: InboxKey) -> bool {
        self.cold.borrow().contains(&inbox)
    }

    /// Replaces rows outside the log, as a rewrite does.
    #[cfg(test)]
    pub(crate) fn overwrite(&mut self, rows: impl IntoIterator<Item = (Key, Row)>) {
        self.rows.extend(rows);
    }

    /// All rows, in order.
    pub fn rows(&self) -> impl Iterator<Item = (&Key, &Row)> {
        self.rows.iter()
    }

    /// The log.
    #[must_use]
    pub fn log(&self) -> &[LogEntry] {
        &self.log
    }

    /// The highest log index that was applied.
    #[must_use]
    pub const fn applied(&self) -> u64 {
        self.applied
    }

    /// The highest log index that was persisted.
    #[must_use]
    pub fn synced(&self) -> u64 {
        self.synced.last().map_or(0, |entry| entry.position)
    }

    fn at(&self, position: u64) -> Option<&LogEntry> {
        self.log
            .get(usize::try_from(position.checked_sub(1)?).ok()?)
    }

    fn readable(&self, from: &Key, to: &Key) -> Result<(), Unreadable> {
        self.cold.borrow_mut().remove(&InboxKey(from.inbox));
        match &self.unreadable {
            Some(key) if from <= key && key <= to => Err(Unreadable(format!("row {key:?}"))),
            _ => Ok(()),
        }
    }
}

impl ReadRows for MemoryStore {
    fn get(&self, key: &Key) -> Result<Option<Row>, Unreadable> {
        self.readable(key, key)?;
        Ok(self.rows.get(key).cloned())
    }

    fn range(&self, range: &Range) -> Result<Vec<(Key, Row)>, Unreadable> {
        self.readable(&range.from, &range.to)?;
        if range.from > range.to {
            return Ok(Vec::new());
        }
        let rows = self.rows.range(range.from..=range.to);
        let rows: Box<dyn Iterator<Item = _>> = match range.direction {
            Direction::Rising => Box::new(rows),
            Direction::Falling => Box::new(rows.rev()),
        };
        let mut found = Vec::new();
        let mut bytes = 0;
        for (key, row) in rows.take(range.limit) {
            let mut row = row.clone();
            row.body = row.body.filter(|_| range.body_bytes > 0);
            bytes += row.body.as_ref().map_or(0, Bytes::len);
            found.push((*key, row));
            if range.body_bytes > 0 && bytes >= range.body_bytes {
                break;
            }
        }
        Ok(found)
    }

    fn count(&self, from: &Key, to: &Key) -> Result<u64, Unreadable> {
        self.readable(from, to)?;
        Ok(if from > to {
            0
        } else {
            self.rows.range(*from..=*to).count() as u64
        })
    }

    fn groups(
        &self,
        inbox: InboxKey,
        families: &[u8],
        before: Option<(u64, u64)>,
        limit: usize,
    ) -> Result<Vec<GroupHead>, Unreadable> {
        let mut highest = BTreeMap::new();
        for &family in families {
            let from = Key::new(inbox.0, family, &[]);
            let to = Key::new(inbox.0, family, &[0xff; 32]);
            self.readable(&from, &to)?;
            for key in self.rows.range(from..=to).map(|(key, _)| key) {
                let (group, order) = key.sub().split_at(8);
                let order = number(order);
                let best = highest.entry(number(group)).or_insert(order);
                *best = order.max(*best);
            }
        }
        let mut heads: Vec<_> = highest
            .into_iter()
            .map(|(group, order)| GroupHead { group, order })
            .filter(|head| before.is_none_or(|before| (head.order, head.group) < before))
            .collect();
        heads.sort_unstable_by_key(|head| std::cmp::Reverse((head.order, head.group)));
        heads.truncate(limit);
        Ok(heads)
    }
}

impl ShardStore for MemoryStore {
    type CachedRead<'a> = MemoryCachedRead<'a>;

    fn cached(&self) -> MemoryCachedRead<'_> {
        MemoryCachedRead::new(self)
    }

    fn append(&mut self, entries: &[LogEntry]) {
        for entry in entries {
            assert!(
                (1..=self.last_position() + 1).contains(&entry.position),
                "position {} leaves a hole",
                entry.position
            );
            assert!(entry.position > self.applied, "an applied entry is cut");
            if entry.position <= self.last_position() {
                self.log.retain(|old| old.position < entry.position);
                self.count_log();
            }
            self.log_bytes += entry.payload.len() as u64;
            self.log.push(entry.clone());
        }
    }

    fn set_hard_state(&mut self, state: HardState) {
        self.hard_state = state;
    }

    fn apply(&mut self, position: u64, writes: Vec<Write>) {
        assert!(
            position >= self.applied && position > self.flushed,
            "position {position} is applied after {}",
            self.applied
        );
        self.last_written.clear();
        self.last_written.extend(writes.iter().map(|it| it.key));
        for Write { key, value } in writes {
            let is_shown = self.filter.as_ref().is_none_or(|it| it.keeps(&key));
            let Some(value) = value.filter(|_| is_shown) else {
                self.rows.remove(&key);
                continue;
            };
            assert!(
                value.header.len() <= 4096,
                "a header of {}",
                value.header.len()
            );
            let body = value.body.map(|place| {
                let entry = self.at(place.position);
                let entry = entry.expect("only entries of the log are applied");
                slice(&entry.payload, place.offset, place.len)
            });
            self.unflushed_bytes +=
                48 + (value.header.len() + body.as_ref().map_or(0, Bytes::len)) as u64;
            self.rows.insert(
                key,
                Row {
                    header: value.header,
                    body,
                },
            );
        }
        self.applied = position;
    }

    fn flushed(&self) -> u64 {
        self.flushed
    }

    fn freeze(&mut self, position: u64, _: crate::base::rules::Rules) -> bool {
        let frozen = self.frozen.back().map_or(self.flushed + 1, |last| last.0);
        if position <= frozen {
            return true;
        }
        if self.frozen.len() >= MAX_FROZEN {
            return false;
        }
        self.frozen.push_back((position, self.rows.clone()));
        self.unflushed_bytes = 0;
        true
    }

    fn runs(&self) -> Vec<Run> {
        Vec::new()
    }

    fn runs_about(&self, _: &[std::ops::RangeInclusive<u64>]) -> Vec<super::RunId> {
        Vec::new()
    }

    fn hide_through(&mut self, position: u64) {
        assert_eq!(position, 0, "this store has no runs that could expire");
    }

    /// Only the flush that was just applied can have added a tombstone, so the rows that it did not write are exactly
    /// the older ones.
    fn hide_inboxes(&mut self, tombstones: InboxFloors) {
        for (inbox, _) in tombstones.iter().filter(|(_, at)| at + 1 == self.applied) {
            let is_kept = |key: &Key| key.inbox != inbox || self.last_written.contains(key);
            self.rows.retain(|key, _| is_kept(key));
        }
    }

    fn show_only(&mut self, filter: KeyFilter) {
        self.rows.retain(|key, _| filter.keeps(key));
        self.filter = Some(filter);
    }

    fn unflushed_bytes(&self) -> u64 {
        self.unflushed_bytes
    }

    fn held_bytes(&self, _applied: u64) -> u64 {
        self.unflushed_bytes
    }

    fn log_bytes(&self) -> u64 {
        self.log_bytes
    }
}

fn slice(payload: &Bytes, offset: u32, len: u32) -> Bytes {
    let from = offset as usize;
    payload.slice(from..from + len as usize)
}

fn number(bytes: &[u8]) -> u64 {
    bytes
        .iter()
        .take(8)
        .fold(0, |number, byte| number << 8 | u64::from(*byte))
}

impl RaftLog for MemoryStore {
    fn hard_state(&self) -> HardState {
        self.hard_state
    }

    fn voters(&self) -> &[PlacedReplica] {
        &self.voters
    }

    fn first_position(&self) -> u64 {
        1
    }

    fn last_position(&self) -> u64 {
        self.log.last().map_or(0, |entry| entry.position)
    }

    fn term(&self, position: u64) -> Option<u64> {
        if position == 0 {
            return Some(0);
        }
        self.at(position).map(|entry| entry.term)
    }

    fn entry(&self, position: u64) -> Option<LogEntry> {
        self.at(position).cloned()
    }

    fn bytes_after(&self, position: u64) -> u64 {
        let entries = (position + 1..=self.last_position()).filter_map(|at| self.at(at));
        entries.map(|entry| entry.payload.len() as u64).sum()
    }

    fn entries(&self, from: u64, to: u64, max_bytes: u64) -> Vec<LogEntry> {
        let mut bytes = 0;
        let entries = (from..to).map_while(|position| self.at(position));
        let fit = entries.take_while(|entry| {
            let is_first = bytes == 0;
            bytes += entry.payload.len() as u64 + 1;
            is_first || bytes <= max_bytes
        });
        fit.cloned().collect()
    }
}

#[cfg(test)]
mod tests;
